//! Makes and keeps the runs without faults with which `expect reconciled` compares a run.

use std::sync::{Arc, Mutex};

use detsim::language::Script;
use detsim::run::kubernetes::{Learned, Reference, WithoutFaults};
use detsim_outcomes::run_summary::RunSummary;
use detsim_record::{Ending, RunRecord};

use crate::engine::workers::lock;
use crate::engine::{Case, Loaded};

/// What the runs without faults in one world have shown. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct References(Arc<Mutex<Vec<Learned>>>);

impl References {
    /// The reference for the `script` of a case. The first case that needs it makes the runs.
    pub fn of(&self, case: &Case<'_>, script: &Script) -> Reference {
        let Some(without_faults) = WithoutFaults::of(script) else { return Reference::default() };
        if let Some(known) = lock(&self.0).iter().find_map(|it| without_faults.reference(it)) {
            return known;
        }
        let choice = &case.world().for_references();
        let mut seeds = 1..;
        let runs: [RunRecord; 2] = without_faults.scripts().map(|script| {
            let scenario = &Loaded::generated(script, case.scenario.registry);
            Case { scenario, seed: seeds.next().expect("it has no end"), choice }.run()
        });
        let failed = runs.iter().find(|run| !run.verdict.is_green());
        let why = |run| {
            format!("a run without faults has not passed: {}", RunSummary::of(run).explanation)
        };
        let learned = without_faults.learn([&runs[0].observed, &runs[1].observed], failed.map(why));
        let reference = without_faults.reference(&learned).expect("they are its own runs");
        if !runs.iter().any(|run| matches!(run.execution.ending, Ending::Abandoned(_))) {
            lock(&self.0).push(learned);
        }
        reference
    }
}
