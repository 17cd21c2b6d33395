//! Runs a scenario and checks its record. The runner and the checkers do not depend on each other,
//! so that they cannot share a mistake. This module is the only place that uses both.

pub use detsim_harness::run::*;
use detsim_judge::check::attribute_entries;
use detsim_record::{Observed, RunRecord};
use detsim_world::World;

use crate::situations::note_situations;

/// Runs and checks a scenario that uses only built-in workloads, nemeses and checkers. The world
/// must be fresh, and made for the same seed.
pub fn run(setup: &Setup<'_>, world: &mut dyn World) -> RunRecord {
    run_with(&Registry::BUILT_IN, setup, world)
}

/// Like [`run`], for a scenario that may use what `registry` adds.
pub fn run_with(registry: &Registry, setup: &Setup<'_>, world: &mut dyn World) -> RunRecord {
    judge(registry, record(registry, setup, world, &mut |world, until| world.advance(until)))
}

/// Executes a scenario, and returns what happened.
///
/// This replaces the runner's function of the same name, and adds two things to its result: the
/// client request behind each entry of the Raft log, and the situations that applications have met.
pub fn record(
    registry: &Registry,
    setup: &Setup<'_>,
    world: &mut dyn World,
    advance: &mut Advance<'_>,
) -> Observed {
    record_against(kubernetes::Reference::default(), registry, setup, world, advance)
}

/// Like [`record`], with the objects that `expect reconciled` requires.
pub fn record_against(
    reference: kubernetes::Reference,
    registry: &Registry,
    setup: &Setup<'_>,
    world: &mut dyn World,
    advance: &mut Advance<'_>,
) -> Observed {
    let mut record =
        detsim_harness::run::record_against(reference, registry, setup, world, advance);
    attribute_entries(&record.history, &mut record.internals);
    note_situations(&mut record);
    record
}

/// Runs the built-in checkers and those of `registry` on a run, and gives it its verdict.
#[must_use]
pub fn judge(registry: &Registry, observed: Observed) -> RunRecord {
    detsim_judge::judge(observed, registry.own_checks())
}
