//! Tests of how the runner starts, ends and replays `stall` faults, which delay single threads.

use detsim::capability::{Capabilities, Capability};
use detsim_record::{FaultKind, RunRecord, Verdict};

use super::{FakeWorld, run_in, run_text};

fn with_stalls(text: &str, seed: u64) -> RunRecord {
    let mut world = FakeWorld::new(seed);
    world.capabilities = Capabilities::of(&[Capability::Stalls]);
    let record = run_in(text, seed, &mut world);
    assert_eq!(record.verdict, Verdict::Passed, "{}", record.reason);
    record
}

/// The periods in which threads were stalled, in milliseconds after the first stall began.
fn stalled(record: &RunRecord) -> Vec<(u128, u128)> {
    let mut faults = record.history.facts().faults.lasting.clone();
    faults.retain(|it| it.fault.kind == FaultKind::Stall);
    let since = |at: detsim_record::Time| at.since(faults[0].from).as_millis();
    faults.iter().map(|it| (since(it.from), since(it.to))).collect()
}

#[test]
fn a_stall_outlasts_its_process_and_ends_when_told_or_healed() {
    let text = "option accept=no-effect\ncluster n1 n2 n3\nstart all\n\
        at 1s stall n1 longest=1ms\nat 2s kill n1\nat 3s start n1\nat 4s stall n1 never\n\
        at 5s stall n2 function=\"a.(*b).C\" longest=1s\nrun 6s\nheal\nwait 1s\nput k v\n";
    assert_eq!(stalled(&with_stalls(text, 1)), [(0, 3_000), (4_000, 5_000)]);
}

#[test]
fn the_nemesis_covers_most_of_a_run_and_its_plan_replays() {
    let text = "cluster n1 n2 n3\nstart all\nnemesis stall\nrun 200s\nheal\nput k v\n";
    let record = with_stalls(text, 1);
    let covered: u128 = stalled(&record).iter().map(|(from, to)| to - from).sum();
    assert!(covered > 180_000, "{covered}");
    for drawn in [" one-in=300 longest=5ms", " call-sites=10 salt=", " functions=30 salt="] {
        assert!(record.plan.contains(drawn), "{drawn} in {}", record.plan);
    }
    assert_eq!(with_stalls(&record.plan, 1).history.nemesis_events, record.history.nemesis_events);
}

#[test]
fn a_world_without_threads_skips_it() {
    let record = run_text("cluster n1\nstart all\nstall n1 longest=1ms\nput k v\n");
    assert_eq!(record.verdict, Verdict::Skipped);
    assert!(record.reason.contains("cannot stall single threads"), "{}", record.reason);
}
