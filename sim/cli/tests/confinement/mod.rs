//! Tests that detsim changes no file, server or key that it did not create.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use super::{Workdir, text};

const CLUSTER: &str = "cluster n1 heartbeat-interval=20 election-timeout=200";
const PASSED: &str = " 1  passed";
const FILES: [&str; 2] = ["0.wal", "0.db"];

/// Runs a scenario on real etcd, and asserts what it prints. In the scenario, `THEIRS` stands for a
/// directory of the user's, which must stay unchanged. A directory that happens to have the name of
/// detsim's first temporary directory must stay unchanged too.
fn assert_confined(test: &str, scenario: &str, expected: &str) {
    let etcd = scripts::peers::etcd();
    let workdir = Workdir::new(test);
    let theirs = workdir.0.join("theirs");
    fs::create_dir(&theirs).unwrap();
    FILES.iter().for_each(|file| fs::write(theirs.join(file), "theirs").unwrap());
    let scenario = scenario.replace("THEIRS", theirs.to_str().unwrap());
    fs::write(workdir.0.join("it"), &scenario).unwrap();
    let script = "cp -r theirs detsim-$$-0 && ln -s detsim-$$-0 namesake && exec \"$@\"";
    let mut shell = Command::new("sh");
    shell.args(["-c", script, "sh", env!("CARGO_BIN_EXE_detsim")]);
    shell.args("run it --seed 1 --shrink 0s --world process --server".split(' '));
    shell.arg(format!("etcd={}", etcd.display())).current_dir(&workdir.0);
    let output = shell.env("TMPDIR", &workdir.0).env("ETCD_WAL_DIR", &theirs).output().unwrap();
    let printed = text(&output.stdout) + &text(&output.stderr);
    assert!(printed.contains(expected), "{scenario} lacks `{expected}`:\n{printed}");
    assert!(is_intact(&theirs) && is_intact(&workdir.0.join("namesake")), "{scenario}");
}

fn is_intact(directory: &Path) -> bool {
    FILES.iter().all(|file| fs::read(directory.join(file)).is_ok_and(|it| it == b"theirs"))
        && fs::read_dir(directory).unwrap().count() == FILES.len()
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn the_paths_of_a_member_are_on_its_own_disk() {
    for flags in [
        "data-dir=THEIRS log-outputs=stderr,THEIRS/logs/etcd.log",
        "wal-dir=../../../theirs",
        "wal-dir=THEIRS",
        "data-dir=\"\" name=THEIRS/n initial-cluster=THEIRS/n=${n1.peer}",
    ] {
        let scenario = format!(
            "option accept=no-effect\n\
             {CLUSTER}\nstart n1 {flags}\nexpect n1 ready\nput k v\nkill n1\n\
             disk n1 tear-tail\nstart n1 wipe {flags}\nexpect n1 ready\nget k; expect none\n\
             expect finding linearizability/lost-write\n"
        );
        assert_confined("member-paths", &scenario, PASSED);
    }
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn snapshots_and_tools_stay_in_the_world() {
    let paths = "data-dir=THEIRS/data wal-dir=../../../theirs/wal";
    let scenario = format!(
        "{CLUSTER} {paths}\nstart n1\nexpect n1 ready\nput k v\nsave b\n\
         kill n1\nrestore n1 wipe from=b {paths}\n\
         defragment-offline n1\nstart n1\nexpect n1 ready\nget k; expect value=v\n"
    );
    assert_confined("tool-paths", &scenario, PASSED);
    let scenario =
        format!("{CLUSTER}\nstart n1\nsave THEIRS/0; expect any\nbackup THEIRS/0 truncate\n");
    assert_confined("tool-paths", &scenario, "No such file");
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn what_cannot_be_confined_is_refused() {
    let stranger = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = format!("listen-client-urls=http://{}", stranger.local_addr().unwrap());
    for (flag, why) in [
        ("config-file=THEIRS/etcd.yaml", "would override the flags"),
        ("listen-metrics-urls=unix://THEIRS/socket", "a Unix socket could be"),
        ("log-outputs=file://THEIRS/log", "read it as a URL"),
        (&taken, "a program that this run has not started"),
    ] {
        assert_confined("refused-paths", &format!("{CLUSTER} {flag}\nstart n1\nput k v\n"), why);
    }
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn no_link_is_followed() {
    for (link, action) in [
        ("disk", "start n1 wipe"),
        ("disk/data", "start n1"),
        ("disk/data/member/wal", "disk n1 tear-tail"),
    ] {
        let command = format!("cd detsim-*/n1 && mv {link} old && ln -s THEIRS {link}");
        let scenario = format!(
            "{CLUSTER}\napp a cmd=\"sh -c '{command}'\"\nstart n1\nexpect n1 ready\nkill n1\n\
             start a\nexpect a exits code=0\n{action}\n"
        );
        assert_confined("links", &scenario, "is a symbolic link");
    }
}

#[test]
fn a_directory_with_other_files_takes_no_output() {
    let workdir = Workdir::new("taken-directories");
    fs::write(workdir.0.join("it"), "cluster n1\nstart all\nput k v\ncheck all\n").unwrap();
    fs::create_dir(workdir.0.join("nights")).unwrap();
    for line in [
        "run it --out .",
        "sweep it --seeds 1..2 --out .",
        "nightly it --seeds 1 --archive . --out nights",
    ] {
        let output = workdir.run(&line.split(' ').collect::<Vec<_>>());
        assert!(text(&output.stderr).contains(" files"), "{line}: {output:?}");
        assert_eq!(fs::read_dir(&workdir.0).unwrap().count(), 2, "{line}");
    }
}

#[test]
fn workloads_write_only_keys_with_their_prefix() {
    let workdir = Workdir::new("prefixes");
    let run = |workload: &str| {
        let scenario = format!(
            "cluster n1\nstart all\nput /a v\nput z v\nworkload {workload}\nrun 20s\nsettle\n\
             get /a; expect value=v\nget z; expect value=v\n"
        );
        fs::write(workdir.0.join("it"), scenario).unwrap();
        workdir.run(&["run", "it", "--seed", "1", "--shrink", "0s"])
    };
    let kinds = detsim::workload::KINDS.iter().map(|kind| kind.name);
    for workload in kinds.filter(|it| *it != "auth").chain(["mixed deletes=90%"]) {
        let output = run(workload);
        assert!(text(&output.stdout).contains(PASSED), "{workload}: {output:?}");
    }
    assert!(text(&run("mixed writes=anywhere").stdout).contains("expect/answer"));
}
