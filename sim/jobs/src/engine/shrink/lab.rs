//! Does the runs of one shrink on all cores, within a budget of CPU time.

use std::sync::Mutex;
use std::time::Duration;

use detsim::language::{Script, Vocabulary};
use detsim_record::{Ending, RunRecord};

use crate::engine::budget;
use crate::engine::case::{Case, Probe};
use crate::engine::library::Loaded;
use crate::engine::workers::{Pool, lock};
use crate::engine::worlds::Choice;

/// One run to do.
#[derive(Clone, Copy)]
pub struct Experiment<'a> {
    pub script: &'a Script,
    pub seed: u64,
    pub choice: &'a Choice,
}

pub struct Lab<'a> {
    /// The scenario from which all scripts derive.
    pub scenario: &'a Loaded,
    /// The CPU time after which one run is abandoned.
    pub cpu_time_max: Duration,
    /// The CPU time that is left for all runs together.
    pub cpu_time_left: Duration,
    pub pool: Pool,
}

impl Lab<'_> {
    pub fn vocabulary(&self) -> Vocabulary {
        self.scenario.registry.vocabulary()
    }

    /// Whether more than `reserve` is left of the budget, and no signal has arrived.
    pub fn has_time(&self, reserve: Duration) -> bool {
        // On a busy machine, the command's real time ends first.
        let left = self.cpu_time_left.min(budget::left_at_most().unwrap_or(Duration::MAX));
        left > reserve && self.pool.has_time()
    }

    /// Does the experiments that are still needed when their turn comes, and leaves `reserve` of the
    /// budget. Returns what `read` makes of each record, in order. A run that the budget has cut
    /// short has no result.
    pub fn run<T: Send>(
        &mut self,
        experiments: &[Experiment<'_>],
        reserve: Duration,
        is_needed: impl Fn(usize) -> bool + Sync,
        read: impl Fn(usize, RunRecord) -> T + Sync,
    ) -> Vec<T> {
        let left = Mutex::new(self.cpu_time_left);
        let (scenario, cpu_time_max) = (self.scenario, self.cpu_time_max);
        let work = |(index, &Experiment { script, seed, choice }): (usize, &Experiment<'_>)| {
            let cpu_time = cpu_time_max.min(lock(&left).saturating_sub(reserve));
            if cpu_time.is_zero() || !is_needed(index) {
                return None;
            }
            let case = Case { scenario: &scenario.with_script(script.clone()), seed, choice };
            let record = case.run_with(Probe { cpu_time: Some(cpu_time), ..Probe::default() });
            let mut left = lock(&left);
            *left = left.saturating_sub(Duration::from_nanos(record.cpu_ns));
            // The other workers need not wait while this record is read.
            drop(left);
            let is_cut_short = (cpu_time < cpu_time_max || budget::is_spent())
                && matches!(record.execution.ending, Ending::Abandoned(_));
            (!is_cut_short).then(|| read(index, record))
        };
        // No run counts as a finding, because the display shows the size of the script instead.
        let results = self.pool.map(experiments.iter().enumerate(), work, |_| false);
        self.cpu_time_left = *lock(&left);
        results.into_iter().flatten().collect()
    }

    /// What `read` makes of a script's record with each of the seeds. `None` if time runs out.
    pub fn sample<T: Send>(
        &mut self,
        (script, choice): (&Script, &Choice),
        seeds: &[u64],
        read: impl Fn(&RunRecord) -> T + Sync,
    ) -> Option<Vec<T>> {
        let all = Vec::from_iter(seeds.iter().map(|&seed| Experiment { script, seed, choice }));
        let results = self.run(&all, Duration::ZERO, |_| true, |_, record| read(&record));
        (results.len() == all.len()).then_some(results)
    }
}
