//! Tests of clusters that are restored from snapshots of real etcd.

use detsim::loop_world;
use detsim::run::{Setup, run};
use detsim_record::Verdict;

use super::script;

/// A snapshot with keys, deletions, leases and an alarm.
const SAVED: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/database/3.6/snapshot.db");

/// A snapshot with a key, a lease and users, and with authentication enabled.
const GUARDED: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/database/guarded/snapshot.db");

fn ran(options: &str, file: &str, lines: &str) -> detsim_record::RunRecord {
    let text = format!(
        "{options}\ncluster n1 n2 n3 token=drill\nbackup yours file={file}\n\
         restore n1 n2 n3 from=yours\nstart all\nexpect all ready\n{lines}"
    );
    let script = script(&text);
    run(&Setup { scenario: "import", script: &script, seed: 1 }, &mut loop_world(&script, 1))
}

#[test]
fn a_cluster_restored_from_a_real_etcd_snapshot_is_fully_checked() {
    let lines = "put k v; expect any\n\
                 alarm-disarm\n\
                 workload mixed\n\
                 run 3s\n\
                 kill all\n\
                 start all\n\
                 converge\n\
                 check all\n";
    let record = ran("", SAVED, lines);
    assert_eq!(record.verdict, Verdict::Passed, "{:?} {}", record.findings, record.reason);
    let is_checked = |what: &str| record.checked.iter().any(|line| line.contains(what));
    assert!(
        is_checked("members' full states compared with a reference model"),
        "{:?}",
        record.checked
    );
    assert!(is_checked("linearizable in the order of the raft log, in restored cluster 1"));
}

#[test]
fn clients_act_as_root_if_the_snapshot_enables_auth() {
    for options in ["", "option wire=bytes"] {
        let lines = "get leased; expect any\nworkload mixed\nrun 2s\nconverge\ncheck all\n";
        let record = ran(options, GUARDED, lines);
        assert_eq!(record.verdict, Verdict::Passed, "{:?} {}", record.findings, record.reason);
        let answered = record.history.operations.iter().filter(|it| it.outcome.is_some());
        assert!(answered.count() > 20);
    }
}

#[test]
fn the_error_for_an_invalid_snapshot_names_the_file() {
    let script = script(
        "cluster n1\nbackup yours file=/dev/null\n\
         restore n1 from=yours\nstart n1\nwait 1s\n",
    );
    let record =
        run(&Setup { scenario: "import", script: &script, seed: 1 }, &mut loop_world(&script, 1));
    assert_eq!(record.verdict, Verdict::Harness);
    assert!(record.findings[0].explanation.contains("/dev/null: "), "{:?}", record.findings);
}
