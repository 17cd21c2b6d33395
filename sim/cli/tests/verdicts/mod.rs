//! Regression tests: scenarios that once got the wrong verdict. Each file explains the right one.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use detsim::Json;
use detsim_record::RunRecord;

use super::{Workdir, has_sandbox, text};

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/verdicts");

/// Runs a scenario of this directory, and asserts its exit code and a part of what it prints.
fn assert_ends(workdir: &Workdir, name: &str, options: &str, (code, words): (i32, &str)) {
    let file = format!("{DIRECTORY}/{name}.scenario");
    let mut arguments = vec!["run", &file, "--seed", "1", "--shrink", "0s"];
    arguments.extend(options.split_whitespace());
    let output = workdir.run(&arguments);
    let printed = text(&output.stdout) + &text(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{name} {options}:\n{printed}");
    assert!(printed.contains(words), "{name} {options} lacks `{words}`:\n{printed}");
}

fn on(etcd: &Path) -> String {
    format!("--world sandbox --server etcd={}", etcd.display())
}

#[test]
fn verdicts_are_right_on_simulated_members_and_on_etcd() {
    let workdir = Workdir::new("verdicts");
    let etcd = scripts::peers::compared();
    let real = etcd.map(|etcd| format!("{} --accept unfixed", on(&etcd)));
    for options in std::iter::once(String::new()).chain(real) {
        for (name, expected) in [
            ("read-right-after-write", (1, "linearizability/stale-read")),
            ("kill-hides-loss", (1, "linearizability/lost-write")),
            ("pause-hides-lease", (1, "leases/expired-early")),
            ("revoke-hides-lease", (1, "leases/expired-early")),
            ("alarms/power-loss-hits-probe", (0, "passed")),
            ("alarms/quota-set-by-restart", (0, "passed")),
            ("alarms/limit-set-by-restart", (0, "passed")),
            ("refused-txn-hides-rot", (1, "safety ")),
            ("list-lacks-lease", (1, "leases/expired-early")),
            ("nobody-reads-after-loss", (1, "linearizability/lost-write")),
            ("alarms/alarm-outlasts-restart", (0, "passed")),
            ("alarms/corrupt-alarm-keeps-lease", (0, "passed")),
            ("alarms/distant-clients", (0, "passed")),
            ("alarms/joiner-founds-cluster", (0, "passed")),
            ("alarms/forced-cluster-compacts", (0, "passed")),
            ("status-is-no-read", (1, "linearizability/lost-write")),
            ("lease-lost", (1, "leases/expired-early")),
            ("undecided/until", (6, "the run was ended before `put k v`")),
            ("undecided/no-answer", (6, "no request succeeded")),
            ("no-check", (1, "linearizability/lost-write")),
            ("undecided/idle-checker", (6, "`check watch` checked nothing")),
            ("alarms/quota-raised", (0, "passed")),
            ("user-is-lost", (1, "authorization/wrong-reply")),
            ("alarms/operator-raises-no-space", (0, "passed")),
            ("alarms/minimum-ttl-differs", (0, "passed")),
            ("alarms/narrow-link", (0, "passed")),
            ("late-expiry-without-converge", (0, "passed")),
        ] {
            assert_ends(&workdir, name, &options, expected);
        }
    }
}

#[test]
#[ignore = "needs old releases of etcd: .ci/full old-releases"]
fn accepting_the_defects_of_an_old_release_hides_no_other_failure() {
    let etcd = scripts::peers::of_release("etcd", "3.5.0");
    let workdir = Workdir::new("old-verdicts");
    let options = format!("{} --accept unfixed,13766,14370,14685,17780", on(&etcd));
    for (name, expected) in [
        ("kill-hides-loss", (1, "linearizability/lost-write")),
        ("restart-is-no-crash", (1, "linearizability/")),
        // The same bug makes the member refuse a token that it has just issued.
        ("late-expiry-without-converge", (1, "leases/expired-late")),
    ] {
        assert_ends(&workdir, name, &options, expected);
    }
}

#[test]
#[ignore = "needs old releases of etcd: .ci/full old-releases"]
fn each_bug_of_etcd_gets_its_own_label_alone_and_nothing_unrelated_hides_it() {
    let workdir = Workdir::new("track-record");
    let table = include_str!("../../../../scenarios/etcd/README.md");
    for row in table.lines().filter_map(|line| line.strip_prefix("| #")) {
        let cells: Vec<&str> = row.split('|').map(|it| it.trim().trim_matches('`')).collect();
        let [issue, name, release, ..] = cells[..] else { panic!("too few cells: {row}") };
        let etcd = scripts::peers::of_release("etcd", release);
        let failure = (1..=10).find_map(|seed| {
            let out = format!("{issue}-{seed}");
            let line =
                format!("run etcd/{name} --seed {seed} --shrink 0s --out {out} {}", on(&etcd));
            let has_failed = !workdir.run(&Vec::from_iter(line.split(' '))).status.success();
            has_failed.then(|| workdir.0.join(format!("{out}/etcd/{name}-{seed}.json")))
        });
        let saved = std::fs::read_to_string(failure.expect(name)).expect(name);
        let record = RunRecord::from_json(&saved).unwrap();
        let labels = BTreeSet::from_iter(record.labels.iter().map(|it| it.defect.as_str()));
        assert_eq!(Vec::from_iter(labels), [issue], "{name}");
        assert_eq!(detsim::invariance::hidden_by(&record), [""; 0], "{name}");
    }
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn what_no_server_of_a_run_has_is_known_before_it_begins() {
    let etcd = scripts::peers::etcd();
    let workdir = Workdir::new("obstacles");
    for late in [
        "stall n1 function=misspelt longest=1s",
        "restart n1 compat-version=3.5\nrestart n1 compat-version=3.6",
    ] {
        let script = format!("cluster n1\nstart n1\nput k v\n{late}\ncheck all\n");
        std::fs::write(workdir.0.join("late.scenario"), script).unwrap();
        let line = format!("run late.scenario --seed 1 {}", on(&etcd));
        let output = workdir.run(&Vec::from_iter(line.split(' ')));
        assert_eq!(output.status.code(), Some(6));
        assert!(text(&output.stdout).contains("The run was skipped"), "{}", text(&output.stdout));
    }
}

#[test]
fn neither_a_requested_stop_nor_an_unsupported_call_hides_a_failure() {
    if !has_sandbox() {
        return;
    }
    let workdir = Workdir::new("stand-ins");
    for (program, definition) in [("stand-in", "-DSUPPORTED"), ("unsupported", "-DUNSUPPORTED")] {
        let mut cc = Command::new("cc");
        cc.args(["-w", definition, &format!("{DIRECTORY}/stand-in.c"), "-o", program]);
        assert!(cc.current_dir(&workdir.0).status().unwrap().success());
    }
    let lost = (1, "linearizability/lost-write");
    assert_ends(&workdir, "skip-hides-loss", "", lost);
    assert_ends(&workdir, "app-fails-on-stop", "", (4, "after SIGTERM"));
    let stand_in = on(Path::new("./stand-in"));
    assert_ends(&workdir, "member-fails-on-stop", &stand_in, (4, "process/unexpected-exit"));
    if let Some(etcd) = scripts::peers::compared() {
        let options = format!("{} --server etcd=./unsupported", on(&etcd));
        assert_ends(&workdir, "member-skip-hides-loss", &options, lost);
    }
}

#[test]
fn a_setting_is_read_however_the_server_lets_it_be_written() {
    if !has_sandbox() {
        return;
    }
    let workdir = Workdir::new("spellings");
    let in_file = |line| format!("config-file=/e.yaml\nfile n1 /e.yaml line=\"{line}\"");
    for flags in [
        "ETCD_MAX_TXN_OPS=0x10".to_owned(),
        in_file("max-txn-ops: 16"),
        in_file(r##"name: \"n1\"# ours\nmax-txn-ops: 0x10"##),
    ] {
        let lines = "start n1\nput k v\nget k; expect value=w\ncheck all\n";
        workdir.write("it", &format!("option exact-flags\ncluster n1 {flags}\n{lines}"));
        let line = format!("run it --seed 1 --shrink 0s --server {}", super::rehearsals::detcd());
        workdir.check(&line, 7, &["expected value=w"]);
        let run = RunRecord::from_json(&workdir.read("detsim-out/run/latest/it-1.json")).unwrap();
        assert_eq!(run.history.processes[0].settings.max_txn_ops, 16, "{flags}");
    }
}
