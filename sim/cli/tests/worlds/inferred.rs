//! Tests that checkers use the state inferred from a sandboxed `detcd`'s WAL, log and Status.

use std::path::Path;

use super::{Workdir, printed, skip};

/// What `run --json` prints for a script.
fn run(name: &str, script: &str) -> Option<String> {
    let detcd = Path::new(env!("CARGO_BIN_EXE_detsim")).with_file_name("detcd");
    if !detcd.exists() {
        skip("detcd is not built");
        return None;
    }
    let workdir = Workdir::new(name);
    std::fs::write(workdir.0.join("it.scenario"), script).unwrap();
    let world = format!("--world sandbox --server detcd={}", detcd.display());
    let run = printed(&workdir, &format!("run it.scenario --seed 1 --shrink 0s --json {world}"));
    if run.contains("--world process") {
        skip(run.trim());
        return None;
    }
    Some(run)
}

#[test]
fn the_log_of_the_wals_is_the_witness_though_a_leaders_tail_was_overwritten() {
    let script = "cluster n1 n2 n3\nstart all\nexpect all ready\nlet old = leader\n\
                  let other = follower\nput a 1\npartition old | rest\n\
                  put a 2 via=old timeout=1s; expect any\nwait 5s\nput a 3 via=other\nheal\n\
                  wait 5s\nget a via=old; expect value=3\ncheck all\n";
    let Some(run) = run("witness-of-wals", script) else { return };
    for expected in [
        "\"verdict\":\"passed\"",
        "linearizable in the order of the raft log",
        "role changes",
        "replicas: state at every applied index: this world records no internal state",
        "raft: votes, commit indices",
    ] {
        assert!(run.contains(expected), "`{expected}` is missing:\n{run}");
    }
}

#[test]
fn a_request_that_a_leader_leaves_unanswered_hangs() {
    let script = "option without-exemption=paused\ncluster n1\nstart all\nwait 12s\npause n1\n\
                  get k timeout=8s; expect any\ncheck all\n";
    let Some(run) = run("hang-in-the-sandbox", script) else { return };
    assert!(run.contains("\"signature\":\"responsiveness/hangs\""), "{run}");
}
