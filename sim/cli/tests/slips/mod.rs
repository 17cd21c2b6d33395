//! Tests that an ordinary slip gives an error or a result that is not green, without any option.

mod files;
mod limits;
mod property;

use super::rehearsals::detcd;
use super::{Workdir, has_sandbox};

const THREE: &str = "cluster n1 n2 n3\nstart all\n";
const LOAD: &str = "workload register clients=2 rate=20/s\n";
const RUN: &str = "run it.scenario --seed 1 --shrink 0s";

/// Asserts the result of a scenario, and that it passes once `word` is accepted in either way.
#[track_caller]
fn assert_strict(workdir: &Workdir, line: &str, text: &str, ends: (i32, &str), word: &str) {
    workdir.write("it.scenario", text);
    workdir.check(line, ends.0, &[ends.1]);
    workdir.check(&format!("{line} --accept {word}"), 0, &["passed"]);
    workdir.write("it.scenario", &format!("option accept={word}\n{text}"));
    workdir.check(line, 0, &["passed"]);
}

#[test]
fn a_history_is_checked_without_a_check_line_which_can_only_narrow_the_checks() {
    let workdir = Workdir::new("slips-check");
    let loss = format!("{THREE}{LOAD}run 2s\nkill all\nstart n1 n2 wipe\nrun 3s\nexpect leader\n");
    workdir.write("it.scenario", &loss);
    workdir.check(RUN, 1, &["lost-write"]);
    workdir.write("it.scenario", &format!("{THREE}put k v\ncheck linearizability\n"));
    workdir.check(&format!("{RUN} --json"), 0, &["no `check` statement names these checkers"]);
}

#[test]
fn a_scenario_that_tests_less_than_it_says_is_undecided() {
    let workdir = Workdir::new("slips-omissions");
    let restore = "save b via=leader\npartition n3 | n1 n2\nstop n1 n2\n\
                   restore n1 n2 wipe from=b\nstart n1 n2\nheal\n";
    let cycles = format!("{LOAD}repeat 2\nrun 1s\nconverge\nend\n");
    for (lines, word, said) in [
        ("heal\n", "no-effect", "`heal` did nothing"),
        ("kill n3\ndisk n3 lose-snapshot\nstart n3\n", "no-effect", "has no such file"),
        ("nemesis kill every=999ms..1h\nrun 1s\n", "no-effect", "never fired"),
        (&cycles, "no-load", "`run 1s` had no load in line 6, because `converge` in line 7"),
        (&format!("{LOAD}run 1s\nsettle\nrun 1s\n"), "no-load", "start the workload again"),
        ("workload register clients=1 rate=5000/s\nrun 1s\n", "no-load", "raise `clients=`"),
        ("workload watch writers=1 rate=5000/s\nrun 1s\n", "no-load", "raise `writers=`"),
        (&format!("{restore}converge\n"), "left-out", "has left out n3"),
        ("partition n3 | n1 n2\nconverge\n", "left-out", "`converge except n3`"),
        ("pause n3\nconverge\n", "left-out", "n3, which is paused"),
        ("disk n3 hang\nconverge\n", "left-out", "has left out n3"),
        ("flags n1 max-txn-ops=5\n", "no-effect", "add `restart n1`"),
        (
            &format!("{LOAD}run 1s\nkill n1\nexpect outage < 1s\n"),
            "no-effect",
            "no time has passed",
        ),
    ] {
        let text = format!("{THREE}put k v\n{lines}");
        assert_strict(&workdir, RUN, &text, (6, said), word);
        if word == "left-out" {
            workdir.write("it.scenario", &text.replace("converge", "converge except n3"));
            workdir.check(&format!("{RUN} --fail-on remarks"), 0, &[]);
        }
    }
    workdir.write("it.scenario", &format!("{THREE}repeat 2\n{LOAD}run 1s\nconverge\nend\n"));
    workdir.check(&format!("{RUN} --fail-on remarks"), 0, &[]);
}

#[test]
fn converge_does_not_overlook_a_voter_that_never_ran() {
    let text = "cluster n1 n2 n3\nstart n1 n2\nconverge\n";
    assert_strict(&Workdir::new("slips-voter"), RUN, text, (6, "n3, which was never"), "left-out");
}

#[test]
fn a_script_that_fails_or_cannot_run_is_not_green() {
    if !has_sandbox() {
        return;
    }
    let workdir = Workdir::new("slips-scripts");
    let text = "cluster n1\napp a cmd=./it.sh\nstart all a\nput k v\nexpect a exits\n";
    workdir.executable("it.sh", "#!/bin/sh\nexit 3\n");
    assert_strict(&workdir, RUN, text, (6, "exit with code 3: add `code=0`"), "no-effect");
    workdir.executable("it.sh", "#!/bin/sh\r\nexit 0\r\n");
    workdir.check(RUN, 2, &["line 1 of ./it.sh ends with CRLF"]);
    workdir.executable("it.sh", "#!/bin/sh\nexit 0\n");
    workdir.write("it.scenario", &text.replace("./it.sh", "\"./it.sh $endpoints\""));
    workdir.check(RUN, 2, &["write `${endpoints}`"]);
}

#[test]
fn converge_asks_a_member_that_has_founded_its_own_cluster() {
    let workdir = Workdir::new("slips-foreign");
    let text = |peers: &str| format!("{THREE}member n4\nstart n4 token=b {peers}\nconverge\n");
    workdir.write("it.scenario", &text("initial-cluster=n4=${n4.peer}"));
    workdir.check(RUN, 0, &[]);
    workdir.write("it.scenario", &text("initial-cluster=n4=${n4.peer},n5=http://10.0.0.9:2380"));
    workdir.check(RUN, 6, &["n4 not ready, no leader"]);
    workdir.write(
        "it.scenario",
        &workdir.read("it.scenario").replace("converge", "converge except n4"),
    );
    workdir.check(RUN, 0, &[]);
}

#[test]
fn a_key_that_a_workload_shares_is_pointed_out() {
    let workdir = Workdir::new("slips-key");
    let text = format!("{THREE}put marker 1\nworkload mixed keys=2\nrun 5s\n");
    let said = "`marker` is among the keys that `workload mixed` may change";
    workdir.write("it.scenario", &text);
    workdir.check(RUN, 0, &[said]);
    workdir.write("it.scenario", &format!("{text}get marker; expect value=2\n"));
    let printed = workdir.check(RUN, 7, &[]);
    assert!(printed.lines().any(|line| line.contains("expected value=2") && line.contains(said)));
}

#[test]
fn a_placeholder_that_nothing_replaces_is_an_error() {
    let workdir = Workdir::new("slips-placeholders");
    for (lines, name) in [
        ("repeat 2\nget k${rund}; expect none\nend\n", "rund"),
        ("repeat 2\nget k$round; expect none\nend\n", "round"),
        ("repeat 2\nget k{round}; expect none\nend\n", "round"),
        ("repeat 2\nget k$(round); expect none\nend\n", "round"),
        ("get ${n1.peer}; expect none\n", "n1.peer"),
        ("expect n1 no-log=\"${n4.peer}\"\n", "n4.peer"),
    ] {
        let word = format!("placeholder={name}");
        assert_strict(&workdir, RUN, &format!("{THREE}{lines}"), (2, &word), &word);
    }
}

#[test]
fn a_variable_that_the_server_ignores_is_not_green() {
    if !has_sandbox() {
        return;
    }
    let workdir = Workdir::new("slips-variables");
    let line = format!("{RUN} --server {}", detcd());
    for (name, ends) in [
        ("ETCD_QUOTA_BACKEND_BYTE", (2, "did you mean `ETCD_QUOTA_BACKEND_BYTES`")),
        ("ECTD_MAX_WALS", (2, "did you mean `ETCD_MAX_WALS`")),
        ("SNAPSHOT_COUNT", (2, "did you mean `snapshot-count`")),
        // etcd 3.7 has dropped this flag.
        ("ETCD_EXPERIMENTAL_COMPACTION_BATCH_LIMIT", (6, "_LIMIT` is ignored by")),
    ] {
        let text = format!("cluster n1 {name}=100\nstart all\nput k v\n");
        assert_strict(&workdir, &line, &text, ends, &format!("variable={name}"));
    }
    let known = "compat-version=3.6 ETCD_EXPERIMENTAL_COMPACTION_BATCH_LIMIT=100 GOGC=50";
    workdir.write("it.scenario", &format!("cluster n1 {known}\nstart all\nput k v\n"));
    workdir.check(&line, 0, &[]);

    let unit =
        "[Service]\nEnvironment=ETCD_QUOTA_BACKEND_BYTE=1\nExecStart=/usr/bin/etcd --name a\n";
    workdir.write("etcd.service", unit);
    for (command, code) in [("nightly --seeds 1 --faults 1s", 7), ("rehearse --only settings", 7)] {
        let line = format!("{command} etcd.service --server {}", detcd());
        workdir.check(&line, code, &["ETCD_QUOTA_BACKEND_BYTE"]);
        workdir.check(&format!("{line} --accept variable=ETCD_QUOTA_BACKEND_BYTE"), 0, &[]);
    }
}

#[test]
fn a_panic_fails_the_run_although_the_application_goes_on() {
    if !has_sandbox() {
        return;
    }
    let workdir = Workdir::new("slips-panic");
    for (output, settings) in [("panic: nil map", "restart=1s"), ("ERROR Observed a panic", "")] {
        let text = format!(
            "cluster n1\napp a cmd=\"echo {output}\" {settings}\nstart all a\nput k v\n\
             expect a log=panic\n"
        );
        let text = format!("option lenient\n{text}");
        assert_strict(&workdir, RUN, &text, (4, "app/panic"), "panic");
    }
}

#[test]
fn a_misnamed_scenario_in_a_directory_is_an_error() {
    let workdir = Workdir::new("slips-names");
    let text = format!("# Passes.\n{THREE}put k v\n");
    std::fs::create_dir(workdir.0.join("ci")).unwrap();
    for name in ["a.scenario", "a.scenario~", ".a.scenario.swp"] {
        workdir.write(&format!("ci/{name}"), &text);
    }
    workdir.write("ci/README.md", &format!("# Tests\n\nAn example:\n\n```\n{text}```\n"));
    workdir.check("run ci --seed 1", 0, &[]);
    for name in ["b.senario", "b.Scenario", "b.scenario.txt", "b.txt", "b"] {
        let file = format!("ci/{name}");
        workdir.write(&file, &text);
        for command in ["run ci --seed 1", "nightly ci --seeds 1"] {
            workdir.check(command, 2, &[&format!("{file} looks like a scenario")]);
        }
        workdir.check(&format!("run ci --seed 1 --accept file=./{file}"), 0, &[]);
        std::fs::remove_file(workdir.0.join(file)).unwrap();
    }
}

#[test]
fn generated_statements_give_no_remarks() {
    let workdir = Workdir::new("slips-generated");
    let printed =
        workdir.check("sweep --seeds 14..20 --faults 100ms --json --fail-on remarks", 0, &[]);
    assert!(printed.contains("never fired"), "it is listed as not checked: {printed}");
}

#[test]
fn a_benchmark_repeats_the_values_that_it_was_given() {
    let workdir = Workdir::new("slips-units");
    let bench = "bench --zones a=1 --load 10/s --time 1s --seeds 1..1";
    workdir.check(&format!("{bench} --preload 1"), 0, &["rate=10/s", "a database of 1 byte"]);
    for (option, said) in
        [("--sync 2m", "sync-latency=120s"), ("--disk bandwidth=125", "125 bytes/s")]
    {
        let output = workdir.run(&Vec::from_iter(format!("{bench} {option}").split(' ')));
        let printed = super::text(&output.stdout);
        assert!(printed.contains(said) && !output.status.success(), "{printed}");
    }
}

#[test]
fn a_benchmark_may_end_before_its_first_scrape() {
    let workdir = Workdir::new("short-benchmark");
    let scenario = "cluster n1\nstart all\nexpect all ready\nworkload kv rate=100/s\nrun 300ms\n";
    workdir.write("it.scenario", scenario);
    workdir.check("bench it.scenario --seeds 1..10", 0, &["10 passed"]);
}
