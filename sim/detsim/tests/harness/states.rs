//! Tests that the states of a sweep's matrix are read from what happened, and overlap only in time.

use detsim::swarm::states::{STATES, overlaps};

use crate::exemptions::simulate;

const WRITES: &str = "workload register rate=200/s timeout=50ms";

fn met(lines: &str) -> Vec<String> {
    let flags = "snapshot-count=5 snapshot-catchup-entries=1 strict-reconfig-check=false";
    let timing = "heartbeat-interval=20 election-timeout=100";
    overlaps(&simulate(
        &format!("cluster n1 n2 n3 {flags} {timing}\nstart all\nmove-leader n1\n{lines}\n"),
        1,
    ))
}

#[test]
fn each_state_has_a_cause_and_a_calm_run_has_none() {
    assert_eq!(met(&format!("{WRITES}\nwatch r0 as=w\nwait 300ms")), [""; 0]);
    let mut untested = Vec::from_iter(STATES.iter().map(|state| state.name));
    // A write stays in flight while the clients cannot reach n3.
    let write = "partition n3 | clients\nat 0s put k v via=n3 timeout=10s\nrun 1ms";
    for (lines, expected) in [
        ("partition n2 | n3\nwait 10ms", "partition"),
        (
            "partition n1 | n2 n3\nput a 1 via=n1 timeout=1s; expect any\nreset n1 | n2 n3\nheal n1 | n2 n3\nwait 1s",
            "partition minority-leader election uncommitted-tail",
        ),
        (
            "kill n2\nrepeat 110\nput a 1\nend\nwait 200ms\nstart n2\nwait 1s",
            "restart snapshot-transfer",
        ),
        ("member n4\nwait 100ms\nmember-add n4 learner\nwait 10ms", "learner membership-change"),
        ("put a 1\nsave b\ncompact physical\ndefragment", "backup compaction defragmentation"),
        (
            "watch a as=w via=n2\npause n2\nput a 1\nwait 200ms\nresume n2\nwait 50ms",
            "lagging-watcher stall",
        ),
        ("disk n2 sync-latency=2ms\nclock n2 drift=+10ppm\nwait 10ms", "disk-fault wrong-clock"),
    ] {
        let mut states = met(&format!("{write}\n{lines}"));
        states.retain(|name| !name.contains('+'));
        assert_eq!(states.join(" "), expected, "{lines}");
        untested.retain(|name| !expected.contains(name));
    }
    assert_eq!(untested, [""; 0]);
}

#[test]
fn a_pair_counts_only_at_one_moment_and_during_writes() {
    let has_met = |load: &str, between: &str| {
        let lines =
            format!("{load}\npartition n2 | n3\nwait 100ms\n{between}\npause n2\nwait 100ms\nheal");
        met(&lines).contains(&"partition+stall".to_owned())
    };
    assert!(has_met(WRITES, ""));
    assert!(!has_met(WRITES, "heal"));
    assert!(!has_met("", ""));
}
