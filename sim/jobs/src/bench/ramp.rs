//! Finds a cluster's saturation point. A ramp, which is a rising request rate, gives a first
//! estimate. Runs at constant rates then narrow it down.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::engine::{Case, Choice, Context, Loaded, interrupt};
use detsim::language::Script;
use detsim::language::ast::{Action, Line, Named, Statement};
use detsim::language::value::Value;
use detsim::measure::benchmark::Run;
use detsim::measure::saturation::{self, Backlog, RETRIAL_FACTOR, develops, trial_time};
use detsim::run::measure::{backlog, idle_latency, measurement, period};
use detsim_outcomes::run_summary::RunSummary;
use detsim_record::{Ending, RunRecord, Verdict};

use super::{cost, usual_error};

/// A constant load begins this long after the faults that precede it, so that elections are over.
const RECOVERY: Duration = Duration::from_secs(10);
/// An unclear trial is not repeated for longer if that would cost more CPU seconds than this. Such a
/// run would also need gigabytes of memory.
const RETRIAL_CPU_S_MAX: f64 = 30.0;
/// The usual cost of a search in trials at its first rate, without and with longer ones.
const TRIALS: (f64, f64) = (3.0, 6.0);
/// Substrings of the errors that overload can cause. Any other frequent error means that the
/// measurement is not valid. Clients see only these texts. `leader` covers the errors about a lost
/// or changed leader, because overload can cause elections.
const OVERLOAD_ERRORS: [&str; 4] =
    ["deadline exceeded", "timed out", "too many requests", "leader"];

/// Why the saturation point was not found.
pub(super) struct Unconfirmed {
    pub verdict: Verdict,
    /// A sentence for the user.
    pub why: String,
}

/// What the trials at constant rates have shown so far, in requests per second.
#[derive(Default)]
struct Bounds {
    sustained: Option<u64>,
    overloading: Option<u64>,
}

impl fmt::Display for Bounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.sustained, self.overloading) {
            (Some(low), Some(high)) => {
                write!(f, "The cluster saturates between {low}/s and {high}/s.")
            }
            (Some(low), None) => write!(f, "The cluster saturates above {low}/s."),
            (None, Some(high)) => write!(f, "The cluster saturates below {high}/s."),
            (None, None) => f.write_str("No constant load had been measured yet."),
        }
    }
}

/// The first ramp of a script.
pub(super) struct Ramp {
    /// The scenario up to the ramp's `run` statement, without the ramp's workload, its warm-up, and
    /// the faults that are scheduled for it.
    setup: Loaded,
    workload: Named,
    rates: RangeInclusive<u64>,
    /// The total time of the `warm-up` statements between the workload and its `run`.
    warm_up: Duration,
    /// The time of that `run` statement.
    time: Duration,
}

impl Ramp {
    /// Finds the first ramp of a scenario. `None` if it has no ramp, if no `run` statement follows
    /// the ramp, or if the ramp is inside a `repeat`.
    pub fn of(scenario: &Loaded) -> Option<Ramp> {
        let mut rest = scenario.script.lines.iter();
        let mut setup = Vec::new();
        let (workload, from, to) = loop {
            let line = rest.next()?;
            if let Some(Statement::Workload(workload)) = &line.statement
                && let Some(&Value::Ramp(from, to)) = workload.settings.get("rate")
            {
                // A trial at a constant rate of 0 would send no request.
                break (workload, from.max(1), to.max(1));
            }
            setup.push(line.clone());
        };
        let mut warm_up = Duration::ZERO;
        let time = loop {
            let line = rest.next()?;
            match line.statement {
                Some(Statement::Run(time)) => break time,
                Some(Statement::WarmUp(time)) => warm_up += time,
                _ => setup.push(line.clone()),
            }
        };
        // The faults that were scheduled since the previous `run` belong to the ramp.
        for line in setup.iter_mut().rev() {
            match line.statement {
                Some(Statement::Run(_)) => break,
                Some(Statement::At(..) | Statement::Nemesis(_)) => *line = Line::default(),
                _ => {}
            }
        }
        let ramp = Ramp {
            setup: scenario.with_script(Script { lines: setup }),
            workload: workload.clone(),
            rates: from.min(to)..=from.max(to),
            warm_up,
            time,
        };
        // If the ramp is inside a `repeat`, the setup leaves that block open, and does not parse.
        let trial = ramp.constant(from, time).to_string();
        scenario.registry.parse("", &trial).is_ok().then_some(ramp)
    }

    /// Builds the script that runs the ramp's workload at a constant `rate` for `time`.
    fn constant(&self, rate: u64, time: Duration) -> Script {
        let mut script = self.setup.script.clone();
        let statements = self.setup.script.statements();
        let started = statements
            .skip_while(|statement| !matches!(statement, Statement::Do(Action::Start(_))));
        // Any action after the first start may be a fault.
        if started.skip(1).any(|statement| matches!(statement, Statement::Do(_))) {
            script.lines.push(Statement::Wait(RECOVERY).into());
        }
        let mut workload = self.workload.clone();
        workload.settings.set("rate", Value::Rate(rate));
        script.lines.extend(
            [Statement::Workload(workload), Statement::WarmUp(self.warm_up), Statement::Run(time)]
                .map(Line::from),
        );
        script
    }

    /// Builds the trial of a `rate`. It lasts `time` with its warm-up, in which the backlog counts too.
    /// If the user has asked for more than the `least` time, it is longer by the difference.
    fn trial(&self, rate: u64, time: Duration, least: Duration) -> Script {
        let measured = time.saturating_sub(self.warm_up).max(time / 2);
        self.constant(rate, measured + self.time.saturating_sub(least)).lenient()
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
        context: &Context,
        choice: &Choice,
        ramp_record: &RunRecord,
        run: &mut Run,
    ) -> Result<(), Unconfirmed> {
        let least = trial_time(idle_latency(&ramp_record.history, self.warm_up));
        let guess = saturation::guess(&run.ramp);
        let cost_of = |rate, time| cost::seconds(&self.trial(rate, time, least), choice);
        let may_repeat = |rate| cost_of(rate, RETRIAL_FACTOR * least) <= RETRIAL_CPU_S_MAX;
        let first = guess.clamp(*self.rates.start(), *self.rates.end());
        let seconds = cost_of(first, least) * if may_repeat(first) { TRIALS.1 } else { TRIALS.0 };
        if let Some(warning) = cost::warning("The search for the saturation point", seconds) {
            context.monitor.note(&warning);
        }
        let mut bounds = Bounds::default();
        let found = saturation::search(self.rates.clone(), guess, |rate| {
            let mut last_trial = None;
            let backlog = develops(least, may_repeat(rate), |time| {
                // Free the previous record before the next one grows, because each can be large.
                last_trial = None;
                let trial = self.setup.with_script(self.trial(rate, time, least));
                let record = last_trial
                    .insert(Case { scenario: &trial, seed: ramp_record.seed, choice }.run());
                if interrupt::is_requested() {
                    let why =
                        format!("The search for the saturation point was interrupted. {bounds}");
                    return Err(Unconfirmed { verdict: Verdict::Undecided, why });
                }
                self.backlog(record, least).map_err(|Unconfirmed { verdict, why }| Unconfirmed {
                    verdict,
                    why: format!("The saturation point is unknown. At a constant {rate}/s: {why}"),
                })
            })?;
            let is_overloaded = backlog != Backlog::Steady;
            *(if is_overloaded { &mut bounds.overloading } else { &mut bounds.sustained }) =
                Some(rate);
            context.monitor.note(&bounds.to_string());
            if is_overloaded {
                // Each overloading rate is lower than the earlier ones.
                run.may_level_off = backlog == Backlog::Rising && !may_repeat(rate);
                run.utilizations =
                    last_trial.and_then(|record| measurement(&record.history).utilizations);
            }
            Ok(is_overloaded)
        })?;
        run.set_saturation(found);
        Ok(())
    }
}
