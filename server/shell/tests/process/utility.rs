//! Tests of the minor commands of `detcdutl`.

use std::path::Path;
use std::time::{Duration, Instant};

use scripts::peers;

use super::ask;
use crate::support::member::{Cluster, Scratch, command, detcd, detcdutl};

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_defragmented_database_is_smaller_and_has_the_same_hash() {
    let scratch = Scratch::new("defrag");
    let mut member = Cluster::new(&scratch, &["n1"]).start(0, &detcd());
    member.wait_until_ready();
    member.post("/v3/kv/put", &format!(r#"{{"key":"YQ==","value":"{}"}}"#, "eHh4".repeat(100_000)));
    // The large value is in the file from here on.
    member.post("/v3/maintenance/defragment", "{}");
    member.post("/v3/kv/put", r#"{"key":"YQ==","value":"Yg=="}"#);
    member.post("/v3/kv/compaction", r#"{"revision":3,"physical":true}"#);
    member.post("/v3/kv/put", r#"{"key":"Yg==","value":"Yg=="}"#);
    member.terminate();
    let directory = scratch.path("n1").display().to_string();
    let file = format!("{directory}/member/snap/db");
    let size = || std::fs::metadata(&file).expect("it is there").len();
    let hashes = |tool| {
        ["simple", "json", "fields", "table"].map(|form| ask(tool, &["hashkv", &file, "-w", form]))
    };
    let own = detcdutl();
    let large = size();
    let before = hashes(&own);
    let printed = ask(&own, &["defrag", "--data-dir", &directory]);
    assert!(size() < large, "{} of {large}", size());
    assert_eq!(hashes(&own), before);
    let theirs = peers::tool("etcdutl");
    assert_eq!(printed, ask(&theirs, &["defrag", "--data-dir", &directory]));
    // etcdutl 3.5 has no `hashkv` command.
    if peers::minor() != "3.5" {
        assert_eq!(before, hashes(&theirs));
    }
}

#[test]
fn the_tool_prints_its_version_and_shell_completions() {
    let version = ask(&detcdutl(), &["version"]);
    let minor = peers::minor();
    assert!(version.starts_with(&format!("etcdutl version: {minor}.")), "{version}");
    assert!(version.ends_with(&format!("\nAPI version: {minor}\n")), "{version}");
    for shell in ["bash", "zsh", "fish", "powershell"] {
        assert!(ask(&detcdutl(), &["completion", shell]).contains("bump-revision"), "{shell}");
    }
}

/// A tool's exit code and standard error.
fn outcome(tool: &Path, scratch: &Scratch, line: &str) -> (Option<i32>, String) {
    let output = command(tool).args(line.split_whitespace()).current_dir(scratch.path("")).output();
    let output = output.expect("the tool runs");
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_bbolt_file_of_another_program_is_not_restored() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/database/foreign/db");
    let scratch = Scratch::new("foreign");
    std::fs::copy(file, scratch.path("db")).unwrap();
    let restore = |tool: &Path, into: &str| {
        outcome(tool, &scratch, &format!("snapshot restore db --skip-hash-check --data-dir {into}"))
    };
    let (code, printed) = restore(&detcdutl(), "ours");
    assert_eq!(code, Some(1), "{printed}");
    assert!(
        printed.contains("lacks buckets") && printed.contains("failed to find a bucket"),
        "{printed}"
    );
    let theirs = peers::tool("etcdutl");
    assert_eq!(restore(&theirs, "theirs").0, code);
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn usage_errors_have_the_texts_and_exit_codes_of_etcdutl() {
    let minor = peers::minor();
    let theirs = peers::of_release("etcdutl", &minor);
    let scratch = Scratch::new("usage");
    let mut member = Cluster::new(&scratch, &["n1"]).start(0, &detcd());
    member.wait_until_ready();
    member.terminate();
    let cases = [
        ("3.5", ",snapshot,x,--bad,version -x,version -w x,defrag --data-dir"),
        ("3.5", "snapshot status,snapshot status a b,snapshot status a --bad=1"),
        ("3.5", "snapshot restore a --bump-revision -1,snapshot restore a --skip-hash-check=x"),
        ("3.5", "snapshot status n1/member/snap/db -w json -w x"),
        ("3.6", "defrag,migrate,hashkv,hashkv a b,hashkv a --rev x,completion,completion x"),
        ("3.6", "snapshot restore,hashkv n1/member/snap/db -w protobuf"),
        ("3.7", "version --timeout x,version --timeout 1m"),
    ];
    let cases = cases.iter().filter(|(since, _)| **since <= *minor);
    for line in cases.flat_map(|(_, lines)| lines.split(',')) {
        let error = |tool: &Path| {
            let (code, text) = outcome(tool, &scratch, line);
            (code, text.lines().next().map(|first| first.replace("detcdutl", "etcdutl")))
        };
        assert_eq!(error(&detcdutl()), error(&theirs), "{line}");
    }
}

#[test]
fn a_locked_database_is_awaited_until_the_timeout() {
    let scratch = Scratch::new("locked");
    let mut member = Cluster::new(&scratch, &["n1"]).start(0, &detcd());
    member.wait_until_ready();
    let defrag = |timeout| {
        outcome(&detcdutl(), &scratch, &format!("defrag --data-dir n1 --timeout {timeout}"))
    };
    std::thread::scope(|scope| {
        // Owned here, so that a failed assertion stops the member and frees the other thread.
        let mut member = member;
        let unlimited = scope.spawn(|| defrag("0"));
        let began = Instant::now();
        let (code, error) = defrag("500ms");
        assert!(code == Some(1) && error.contains("timeout"), "{code:?} {error}");
        assert!(began.elapsed() >= Duration::from_millis(500));
        member.terminate();
        assert_eq!(unlimited.join().expect("it ends").0, Some(0));
    });
}

#[test]
fn a_restore_takes_a_memory_map_size() {
    let scratch = Scratch::new("map-size");
    let mut member = Cluster::new(&scratch, &["n1"]).start(0, &detcd());
    member.wait_until_ready();
    member.terminate();
    for (given, used) in [("1048576", "1048576"), ("0", "10737418240")] {
        let line = format!(
            "snapshot restore n1/member/snap/db --skip-hash-check=true --data-dir {} \
             --initial-memory-map-size {given}",
            given.len()
        );
        let (code, log) = outcome(&detcdutl(), &scratch, &line);
        assert!(code == Some(0) && log.contains(used), "{code:?} {log}");
    }
}
