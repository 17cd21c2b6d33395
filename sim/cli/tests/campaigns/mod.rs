//! Tests of what all commands that run cases have in common: their formats, signals and resumption.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::process::ExitStatusExt;
use std::process::Child;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Deserializer, Value};

use super::rehearsals::detcd;
use super::{Workdir, eventually, has_sandbox, interrupt, text};

const GOOD: &str = "cluster n1\nstart all\nput k v\nget k; expect value=v\ncheck all\n";

fn workdir(name: &str) -> Workdir {
    let workdir = Workdir::new(name);
    let bad = GOOD.replace("value=v", "value=w");
    let endless = "cluster n1 n2 n3\nstart all\nwait 9000h\ncheck all\n";
    for (name, text) in [("good", GOOD), ("bad", &bad), ("endless", endless)] {
        workdir.write(name, text);
    }
    workdir
}

fn spawn(workdir: &Workdir, line: &str) -> Child {
    workdir.detsim(&Vec::from_iter(line.split(' '))).spawn().unwrap()
}

fn read(workdir: &Workdir, file: &str) -> String {
    fs::read_to_string(workdir.0.join(file)).unwrap_or_default()
}

fn read_json(workdir: &Workdir, file: &str) -> Value {
    serde_json::from_str(&read(workdir, file)).unwrap()
}

/// Interrupts a command as soon as `has_begun` returns true, and returns its standard output.
fn interrupted(workdir: &Workdir, line: &str, has_begun: impl Fn() -> bool) -> String {
    let child = spawn(workdir, line);
    let has_begun = eventually(has_begun);
    interrupt(&child);
    let output = child.wait_with_output().unwrap();
    assert!(has_begun && output.status.code() == Some(130), "{output:?}");
    text(&output.stdout)
}

#[test]
fn json_is_all_of_the_output_and_junit_agrees_with_the_exit_code() {
    let workdir = workdir("formats");
    for (line, code) in [
        ("run good --seed 1", 0),
        ("run bad --seed 1 --check-determinism", 7),
        ("replay bad --seed 1 --bundle bad.bundle", 7),
        ("replay good --seed 1 --bundle good.bundle", 0),
        ("check good.bundle", 0),
        ("check good.bundle bad.bundle", 7),
        ("check good.bundle missing", 2),
        ("sweep good --seeds 1..2 --shard 1/2 --out half", 0),
        ("merge half", 5),
        ("nightly bad --seeds 1 --shrink 0s", 7),
        ("enumerate crash/first-start --members n1 --at 3", 0),
        ("enumerate good --ending names", 6),
        ("bench --zones a=1 --load 20/s --time 2s --seeds 1..1 --out base", 0),
        ("bench --zones a=1 --load 20/s --time 2s --seeds 1..1 --baseline base/figures.json", 6),
        ("bench --outages --zones a=1 --load 20/s,watchers=0 --seeds 1..1 --fail-on caveats", 0),
        ("rehearse --backup good", 8),
        ("bisect good ./unbuilt --failure-rate 95%", 125),
        #[cfg(target_os = "linux")]
        ("serve bad", 7),
    ] {
        let child = spawn(&workdir, &format!("{line} --json --junit it.xml"));
        let output = child.wait_with_output().unwrap();
        let all = format!("{line}\n{}{}", text(&output.stdout), text(&output.stderr));
        assert_eq!(output.status.code(), Some(code), "{all}");
        let values: Result<Vec<Value>, _> =
            Deserializer::from_slice(&output.stdout).into_iter().collect();
        assert!(values.is_ok_and(|values| !values.is_empty() || code == 6), "{all}");
        let xml = read(&workdir, "it.xml");
        assert_eq!(xml.contains("<failure") || xml.contains("<error"), code != 0, "{all}{xml}");
        fs::remove_file(workdir.0.join("it.xml")).unwrap();
    }
}

#[test]
fn a_check_of_determinism_leaves_no_directory() {
    let workdir = workdir("no-directory");
    workdir.check("run good --seed 1 --check-determinism", 0, &["identical events"]);
    assert!(!workdir.0.join("detsim-out").exists());
}

#[test]
fn a_baseline_that_the_shell_has_emptied_is_refused_with_that_reason() {
    let workdir = workdir("emptied");
    workdir.write("base", "");
    workdir.check("bench good --baseline base --json", 2, &["A shell empties the file"]);
}

#[test]
fn a_long_run_shows_its_progress_and_is_abandoned_at_a_signal() {
    let workdir = workdir("interrupted");
    let mut child = spawn(&workdir, "run good endless --seed 1 -j1 --junit it.xml");
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    let progress = lines.by_ref().take(4).find(|line| line.contains("; a run has reached "));
    interrupt(&child);
    let output = child.wait_with_output().unwrap();
    assert!(progress.unwrap().starts_with("1 of 2 runs, 0 findings"));
    let table = text(&output.stdout);
    assert_eq!(output.status.code(), Some(130), "{table}");
    assert!(table.contains("good") && !table.contains("endless"), "{table}");
    assert!(table.contains("interrupted: "), "{table}");
    assert!(read(&workdir, "it.xml").contains("tests=\"2\" failures=\"1\""));
    assert!(workdir.0.join("detsim-out/run/1/index.html").is_file());
    let summary = read_json(&workdir, "detsim-out/run/1/summary.json");
    assert!(summary["interrupted"] == true && summary["verdict"] == "undecided", "{summary}");
}

#[test]
fn the_statistics_of_a_sweep_say_that_it_was_interrupted() {
    let workdir = workdir("interrupted-sweep");
    let has_runs = || read(&workdir, "out/sweep.jsonl").lines().count() > 3;
    interrupted(&workdir, "sweep good -j1 --out out", has_runs);
    assert_eq!(read_json(&workdir, "out/sweep.json")["interrupted"], true);
    workdir.check("merge out --out merged", 5, &[]);
    assert_eq!(
        read_json(&workdir, "merged/sweep.json")["gaps"][0],
        "the shard in out did not finish"
    );
    workdir.check("sweep good --seeds 1..2 --out out --resume", 0, &[]);
    assert_eq!(read_json(&workdir, "out/sweep.json")["interrupted"], false);
}

#[test]
fn a_step_of_an_interrupted_rehearsal_is_undecided_though_its_runs_have_passed() {
    if !has_sandbox() {
        return;
    }
    let workdir = workdir("interrupted-rehearsal");
    let options = "--members 1 --seeds 1..10000 -j1 --out out --json --junit it.xml";
    let line = format!("rehearse --server {} {options}", detcd());
    let printed =
        interrupted(&workdir, &line, || workdir.0.join("out/first-start-2.html").exists());
    let report: Value = serde_json::from_str(&printed).unwrap();
    assert_eq!(report["steps"][0]["outcome"], "undecided", "{printed}");
    assert!(read(&workdir, "it.xml").contains("<failure type=\"first-start\""));
}

#[test]
fn a_signal_also_ends_the_programs_that_a_command_waits_for() {
    if cfg!(not(target_os = "linux")) {
        return super::skip("detsim finds its descendants through Linux's /proc");
    }
    let workdir = workdir("descendants");
    workdir.executable("slow", "#!/bin/sh\nsleep 600 &\necho $! >pid\nwait\n");
    let mut child = spawn(&workdir, "run good --world process --server etcd=./slow");
    assert!(eventually(|| read(&workdir, "pid").ends_with('\n')));
    kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
    assert_eq!(child.wait().unwrap().signal(), Some(Signal::TERM.as_raw()));
    // A zombie has no executable.
    let executable = format!("/proc/{}/exe", read(&workdir, "pid").trim());
    assert!(eventually(|| fs::read_link(&executable).is_err()));
}

#[test]
fn a_killed_shard_goes_on_with_the_same_command_and_with_no_other() {
    for command in ["sweep good --seeds 1..600", "nightly good --seeds 600"] {
        let workdir = workdir("killed-shard");
        let line = format!("{command} --shard 1/2 -j1 --out out");
        let lines = || read(&workdir, "out/sweep.jsonl").matches('\n').count();
        let mut child = spawn(&workdir, &line);
        assert!(eventually(|| lines() > 3));
        child.kill().and_then(|()| child.wait()).unwrap();
        let resumed = format!("resuming after {} runs", lines() - 1);
        workdir.check(&line.replace("600", "602"), 2, &["an unfinished command"]);
        workdir.check(&line.replace("good", "bad"), 2, &["cannot be resumed"]);
        workdir.check(&line, 0, &[&resumed]);
        assert_eq!(lines(), 302, "a header, each seed once, and the end");
        // The program has changed, so its old results must not be resumed.
        workdir.check(&line, 2, &["already contains files"]);
    }
}

#[test]
fn an_interrupted_night_is_red_until_it_is_resumed() {
    let workdir = workdir("interrupted-night");
    let line = "nightly good --seeds 300 -j1 --out out";
    interrupted(&workdir, line, || read(&workdir, "out/sweep.jsonl").lines().count() > 3);
    assert!(read(&workdir, "out/night.md").contains("Night 1: red"));
    assert!(read(&workdir, "out/night.xml").contains("<failure"));
    let unfinished = read(&workdir, "out/unfinished.json");
    workdir.check(&format!("{line} --fail-on caveats"), 2, &["an unfinished command"]);
    workdir.check(line, 0, &["resuming after", "Night 1: green"]);
    // Pretend that the command was killed after its sweep, while it retried earlier failures.
    workdir.write("out/unfinished.json", &unfinished);
    workdir.check("merge out", 5, &["out did not finish"]);
}

#[test]
fn the_night_after_an_interrupted_one_knows_its_failure() {
    let workdir = workdir("interrupted-failure");
    let has_runs = || read(&workdir, "out/sweep.jsonl").lines().count() > 3;
    let child = spawn(&workdir, "nightly bad --budget 1h --shrink 0s -j1 --out out");
    assert!(eventually(has_runs));
    interrupt(&child);
    let report = text(&child.wait_with_output().unwrap().stdout);
    assert!(report.contains("the night was interrupted and 1 new failure"), "{report}");
    workdir.check("nightly bad --seeds 1 --shrink 0s", 7, &["Night 2: red, 1 ongoing failure"]);
}

#[test]
fn the_options_that_test_internals_are_listed_only_on_request() {
    let workdir = Workdir::new("options");
    let listed = |line| workdir.check(line, 0, &["client-timeout="]).lines().count();
    assert_eq!(listed("list options --all"), listed("list options") + 9);
}

#[test]
fn neither_json_nor_an_old_junit_report_is_greener_than_the_command() {
    let workdir = workdir("greener");
    let ended = |line: &str| spawn(&workdir, line).wait_with_output().unwrap();
    workdir.write("idle", "cluster n1\nstart n1\ncheck watch\n");
    for command in ["run", "sweep"] {
        let output =
            ended(&format!("{command} idle --seeds 1..1 --fail-on caveats --json --junit it.xml"));
        let first: Value =
            Deserializer::from_slice(&output.stdout).into_iter().next().unwrap().unwrap();
        assert_eq!(first["verdict"], "undecided", "{command}");
    }
    assert!(workdir.0.join("it.xml").exists());
    assert_eq!(ended("run missing --junit it.xml").status.code(), Some(2));
    assert!(!workdir.0.join("it.xml").exists());
}
