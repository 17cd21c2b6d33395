//! Follows a ramp with constant loads, until they enclose the saturation point.

use std::ops::RangeInclusive;
use std::time::Duration;

use detsim::language::Script;
use detsim::language::ast::Statement;
use detsim::language::value::Value;
use detsim::measure::benchmark::Run;
use detsim::measure::saturation::{self, trial_time};
use detsim::run::measure::{backlog_grows, idle_latency, measurement};
use detsim_campaign::job::run_in;
use detsim_campaign::library::Loaded;
use detsim_campaign::worlds::Choice;
use detsim_record::{RunRecord, Verdict};
use detsim_results::run_summary::RunSummary;

/// The first ramp of a script.
pub(super) struct Ramp {
    /// The script up to the ramp's `run`, without the faults of that `run`.
    script: Script,
    /// The index of the workload's line.
    workload: usize,
    rates: RangeInclusive<u64>,
    warm_up: Duration,
    time: Duration,
}

impl Ramp {
    /// `None` if the script has no ramp, or only in a `repeat`.
    pub fn of(script: &Script) -> Option<Ramp> {
        let (workload, rates) = script.lines.iter().enumerate().find_map(|(index, line)| {
            let Statement::Workload(named) = line.statement.as_ref()? else { return None };
            let &Value::Ramp(from, to) = named.settings.get("rate")? else { return None };
            Some((index, from.min(to).max(1)..=from.max(to).max(1)))
        })?;
        let mut lines = script.lines[..workload].to_vec();
        let mut warm_up = Duration::ZERO;
        for line in &script.lines[workload..] {
            match line.statement {
                Some(Statement::At(..) | Statement::Nemesis(_)) => continue,
                Some(Statement::WarmUp(time)) => warm_up += time,
                _ => {}
            }
            lines.push(line.clone());
            if let Some(Statement::Run(time)) = line.statement {
                let script = Script { lines };
                let is_whole = detsim_campaign::library::read("", &script.to_string()).is_ok();
                return is_whole.then_some(Ramp { script, workload, rates, warm_up, time });
            }
        }
        None
    }

    fn constant(&self, rate: u64, time: Duration) -> Script {
        let mut script = self.script.clone();
        let Some(Statement::Workload(named)) = &mut script.lines[self.workload].statement else {
            unreachable!("it was found there")
        };
        named.settings.0.retain(|(name, _)| name != "rate");
        named.settings.0.push(("rate".to_owned(), Value::Rate(rate)));
        script.lines.last_mut().expect("it has a `run`").statement = Some(Statement::Run(time));
        script
    }

    /// Adds the saturation point to the figures of the ramp's run.
    ///
    /// # Errors
    ///
    /// The verdict of a constant load that has not passed, and a sentence on it.
    pub fn confirm(
        &self,
        choice: &Choice,
        ramp: &RunRecord,
        run: &mut Run,
    ) -> Result<(), (Verdict, String)> {
        let time = self.time.max(trial_time(idle_latency(&ramp.history, self.warm_up)));
        let found = saturation::search(self.rates.clone(), saturation::guess(&run.ramp), |rate| {
            let record =
                run_in(choice, &Loaded::new(&ramp.scenario, self.constant(rate, time)), ramp.seed);
            if !record.verdict.is_green() {
                let why = RunSummary::of(&record).explanation;
                return Err((
                    record.verdict,
                    format!("The saturation point is unknown. At a constant {rate}/s: {why}"),
                ));
            }
            let grows = backlog_grows(&record.history, self.warm_up);
            if grows || rate == *self.rates.end() {
                run.utilizations = measurement(&record.history).utilizations;
            }
            Ok(grows)
        })?;
        run.saturates(found);
        Ok(())
    }
}
