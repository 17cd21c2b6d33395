//! Finds a cluster's saturation point. A ramp, which is a rising request rate, gives a first
//! estimate. Runs at constant rates then narrow it down.

use std::ops::RangeInclusive;
use std::time::Duration;

use detsim::language::Script;
use detsim::language::ast::{Action, Line, Named, Statement};
use detsim::language::value::Value;
use detsim::measure::benchmark::Run;
use detsim::measure::saturation::{self, Backlog, keeps_growing, trial_time};
use detsim::run::measure::{backlog, idle_latency, measurement, period};
use detsim_campaign::{Choice, Loaded, run_in};
use detsim_record::{Ending, RunRecord, Verdict};
use detsim_results::run_summary::RunSummary;

use super::usual_error;

/// A constant load begins this long after the faults that precede it, so that elections are over.
const RECOVERY: Duration = Duration::from_secs(10);
/// Substrings of the errors that overload can cause. Any other frequent error means that the
/// measurement is not valid.
const OVERLOAD_ERRORS: [&str; 4] =
    ["deadline exceeded", "timed out", "too many requests", "leader"];

/// Why the saturation point was not found.
pub(super) struct Unconfirmed {
    pub verdict: Verdict,
    /// A sentence for the user.
    pub why: String,
}

/// The first ramp of a script.
pub(super) struct Ramp {
    /// The scenario up to the ramp's `run` statement, without the ramp's workload, its warm-up, and
    /// the faults that are scheduled for it.
    setup: Loaded,
    workload: Named,
    rates: RangeInclusive<u64>,
    warm_up: Duration,
    time: Duration,
}

impl Ramp {
    /// Finds the ramp of a scenario. `None` if it has no ramp, or has one only inside a `repeat`.
    pub fn of(scenario: &Loaded) -> Option<Ramp> {
        let mut lines = Vec::new();
        // The indices of the lines that schedule faults for the next `run`.
        let mut scheduled = Vec::new();
        // The ramp's workload with its first and last rate, once its line has been passed.
        let mut ramp = None;
        let mut warm_up = Duration::ZERO;
        for next in &scenario.script.lines {
            match (&next.statement, &ramp) {
                (Some(Statement::Workload(named)), None) => match named.settings.get("rate") {
                    Some(&Value::Ramp(from, to)) => ramp = Some((named, from.max(1), to.max(1))),
                    _ => lines.push(next.clone()),
                },
                (Some(Statement::WarmUp(time)), Some(_)) => warm_up += *time,
                (Some(Statement::At(..) | Statement::Nemesis(_)), _) => {
                    scheduled.push(lines.len());
                    lines.push(next.clone());
                }
                (Some(Statement::Run(_)), None) => {
                    scheduled.clear();
                    lines.push(next.clone());
                }
                (&Some(Statement::Run(time)), &Some((workload, from, to))) => {
                    for index in scheduled {
                        lines[index] = Line::default();
                    }
                    let ramp = Ramp {
                        setup: scenario.with_script(Script { lines }),
                        workload: workload.clone(),
                        rates: from.min(to)..=from.max(to),
                        warm_up,
                        time,
                    };
                    // If the ramp is inside a `repeat`, the setup leaves that block open.
                    let trial = ramp.constant(from, time).to_string();
                    return scenario.registry.parse("", &trial).is_ok().then_some(ramp);
                }
                _ => lines.push(next.clone()),
            }
        }
        None
    }

    /// Builds the script that runs the ramp's workload at a constant `rate` for `time`.
    fn constant(&self, rate: u64, time: Duration) -> Script {
        let mut script = self.setup.script.clone();
        let statements = self.setup.script.statements().map(|(_, statement)| statement);
        let started = statements
            .skip_while(|statement| !matches!(statement, Statement::Do(Action::Start(_))));
        // Any action after the first start may be a fault.
        if started.skip(1).any(|statement| matches!(statement, Statement::Do(_))) {
            script.lines.push(Statement::Wait(RECOVERY).into());
        }
        let mut workload = self.workload.clone();
        workload.settings.0.retain(|(name, _)| name != "rate");
        workload.settings.0.push(("rate".to_owned(), Value::Rate(rate)));
        script.lines.extend(
            [Statement::Workload(workload), Statement::WarmUp(self.warm_up), Statement::Run(time)]
                .map(Line::from),
        );
        script
    }

    /// Measures the backlog of requests in a run at a constant rate. A run that was stopped early
    /// for lack of memory still counts if it has lasted for the `least` time.
    fn backlog(&self, record: &RunRecord, least: Duration) -> Result<Backlog, Unconfirmed> {
        let measured = period(&record.history, record.history.ended);
        let is_long_enough = record.verdict == Verdict::Undecided
            && matches!(record.execution.ending, Ending::CutShort(_))
            && measured.end.since(measured.start) >= least;
        if !record.verdict.is_green() && !is_long_enough {
            let why = RunSummary::of(record).explanation;
            return Err(Unconfirmed { verdict: record.verdict, why });
        }
        if let Some(error) = usual_error(&record.history)
            && !OVERLOAD_ERRORS.iter().any(|part| error.contains(part))
        {
            let why = format!("requests fail with `{error}`.");
            return Err(Unconfirmed { verdict: Verdict::Undecided, why });
        }
        Ok(backlog(&record.history, self.warm_up))
    }

    /// Adds the saturation point to the figures of the ramp's run, with the utilizations of the
    /// last trial that was overloaded.
    ///
    /// # Errors
    ///
    /// If a run at a constant rate fails for another reason than overload.
    pub fn confirm(
        &self,
        choice: &Choice,
        ramp: &RunRecord,
        run: &mut Run,
    ) -> Result<(), Unconfirmed> {
        let least = trial_time(idle_latency(&ramp.history, self.warm_up));
        let guess = saturation::guess(&run.ramp);
        let found = saturation::search(self.rates.clone(), guess, |rate| {
            let mut last = None;
            let grows = keeps_growing(least, |time| {
                // If the user has asked for more than the least time, each trial is longer by the
                // difference.
                let time = time + self.time.saturating_sub(least);
                // Free the previous record before the next one grows, because each can be large.
                last = None;
                let trial = self.setup.with_script(self.constant(rate, time));
                let record = last.insert(run_in(choice, &trial, ramp.seed));
                self.backlog(record, least).map_err(|Unconfirmed { verdict, why }| Unconfirmed {
                    verdict,
                    why: format!("The saturation point is unknown. At a constant {rate}/s: {why}"),
                })
            })?;
            if grows {
                run.utilizations =
                    last.and_then(|record| measurement(&record.history).utilizations);
            }
            Ok(grows)
        })?;
        run.set_saturation(found);
        Ok(())
    }
}
