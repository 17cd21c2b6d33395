//! Migration of a data directory to another version, with the same output and result as `etcdutl`.

use std::path::Path;
use std::process::Command;

use scripts::peers;

use crate::support::member::{Cluster, Scratch, command, detcd, detcdutl};

/// A tool's exit code and output, without timestamps and source locations.
fn run(tool: &Path, arguments: &[&str]) -> String {
    let output = command(tool).args(arguments).output().expect("the tool runs");
    let printed = [output.stdout, output.stderr].concat();
    let line = |line: &str| {
        let columns = line.split('\t').filter(|column| {
            let file = column.split(':').next().unwrap_or_default();
            !column.starts_with("20") && !file.ends_with(".go") && !file.ends_with(".rs")
        });
        columns.collect::<Vec<_>>().join(" ").replace("\": ", "\":").replace(", \"", ",\"")
    };
    // Drop bbolt's log lines and the stack traces of errors.
    let is_own = |line: &String| {
        let levels = ["info ", "warn ", "error ", "Error: "];
        levels.iter().any(|level| line.starts_with(level)) && !line.starts_with("info bbolt")
    };
    let printed = String::from_utf8_lossy(&printed);
    let lines: Vec<String> = printed.lines().map(line).filter(is_own).collect();
    format!("{} -> {:?} {lines:#?}", arguments.join(" "), output.status.code())
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn migrate_changes_the_storage_version() {
    if peers::minor() == "3.5" {
        return; // etcdutl 3.5 has no `migrate` command.
    }
    let etcdutl = peers::tool("etcdutl");
    let scratch = Scratch::new("migrate");
    let mut member = Cluster::new(&scratch, &["n1"]).start(0, &detcd());
    member.wait_until_ready();
    member.post("/v3/kv/put", r#"{"key":"YQ==","value":"Yg=="}"#);
    member.terminate();
    let printed = |tool: &Path| {
        let data_dir = scratch.path("moved");
        let copied = Command::new("cp").arg("-a").args([&scratch.path("n1"), &data_dir]).status();
        assert!(copied.expect("cp runs").success());
        let at = format!("--data-dir={}", data_dir.display());
        let mut printed = Vec::new();
        for target in ["3", "x.y", "3.4", "4.0", "3.7", "3.6", "3.5", "3.5", "3.6"] {
            printed.push(run(tool, &["migrate", &at, "--target-version", target]));
            let database = data_dir.join("member/snap/db");
            let file = database.to_string_lossy();
            let status = Command::new(&etcdutl).args(["snapshot", "status", &*file]).output();
            let status = status.expect("the tool runs").stdout;
            printed.push(String::from_utf8_lossy(&status).into_owned());
        }
        printed.push(run(tool, &["migrate", &at, "--target-version=3.9", "--force"]));
        std::fs::remove_dir_all(&data_dir).expect("it is there");
        printed.push(run(tool, &["migrate", &at, "--target-version=3.5"]));
        printed
    };
    assert_eq!(printed(&detcdutl()), printed(&etcdutl));
}
