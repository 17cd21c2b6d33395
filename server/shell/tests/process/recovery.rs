//! Tests of the differences at startup between detcd and etcd (`tests/conformance/differences`).

use std::path::Path;
use std::process::Command;

use scripts::peers;

use crate::support::member::{Cluster, Scratch, detcd};

const PUT: &str = r#"{"key":"YQ==","value":"Yg=="}"#;

/// Replaces a directory by a copy of another.
fn copy(scratch: &Scratch, from: &str, to: &str) {
    let _ = std::fs::remove_dir_all(scratch.path(to));
    let copied = Command::new("cp").arg("-a").args([scratch.path(from), scratch.path(to)]).status();
    assert!(copied.expect("cp runs").success());
}

/// Runs the member for a few puts.
fn write(cluster: &Cluster, program: &Path) {
    let mut member = cluster.start(0, program);
    member.wait_until_ready();
    (0..5).for_each(|_| drop(member.post("/v3/kv/put", PUT)));
    member.terminate();
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_database_ahead_of_its_log_is_refused() {
    let etcd = peers::etcd();
    let scratch = Scratch::new("ahead");
    let mut cluster = Cluster::new(&scratch, &["n1"]);
    write(&cluster, &etcd);
    copy(&scratch, "n1/member/wal", "old-wal");
    write(&cluster, &etcd);
    copy(&scratch, "old-wal", "n1/member/wal");
    copy(&scratch, "n1", "damaged");
    let assert_refused = |cluster: &Cluster, program: &Path, reason| {
        copy(&scratch, "damaged", "n1");
        let log = cluster.start(0, program).wait_for_its_end();
        assert!(log.contains(reason), "{log}");
    };
    assert_refused(&cluster, &detcd(), "database is ahead of the raft log");
    cluster.flags.push("--force-new-cluster".to_owned());
    assert_refused(&cluster, &detcd(), "database is ahead of the raft log");
    if peers::minor() != "3.5" {
        assert_refused(&cluster, &etcd, "exceeds the last WAL entry index");
    }
}

#[test]
#[ignore = "needs etcd 3.7: .ci/full server-tests-3.7"]
fn a_log_with_the_v2_entries_of_3_5_leads_to_the_same_state() {
    assert_eq!(peers::minor(), "3.7", "earlier versions apply these entries");
    let [oldest, older, etcd] = ["3.5", "3.6", "3.7"].map(|minor| peers::of_release("etcd", minor));
    let scratch = Scratch::new("v2-entries");
    let cluster = Cluster::new(&scratch, &["n1"]);
    write(&cluster, &oldest);
    let mut member = cluster.start(0, &older);
    member.wait_until_ready();
    member.wait_until(|member| member.get("/version").contains(r#""storage":"3.6.0""#));
    member.terminate();
    copy(&scratch, "n1", "upgraded");
    let [theirs, ours] = [etcd, detcd()].map(|program| {
        copy(&scratch, "upgraded", "n1");
        let mut member = cluster.start(0, &program);
        member.wait_until_ready();
        let log = member.log();
        assert_eq!(log.contains("dropping legacy v2 WAL request"), program != detcd(), "{log}");
        ["kv/range", "cluster/member/list", "maintenance/hashkv"].map(|path| {
            let answer = member.post(&format!("/v3/{path}"), r#"{"key":"YQ=="}"#);
            assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
            answer.split_once("\r\n\r\n").expect("it has a body").1.replace(' ', "")
        })
    });
    assert_eq!(ours, theirs);
}
