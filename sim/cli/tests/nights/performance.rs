//! Tests of performance expectations and of the performance history in nightly runs.

use super::Workdir;

/// Does a nightly run of one measured scenario. `setup` is its sync latency and its election
/// timeout.
fn night(workdir: &Workdir, setup: (&str, u32), limits: &str, code: i32, parts: &[&str]) -> String {
    let (sync, election) = setup;
    let scenario = format!(
        "cluster n1 n2 n3 election-timeout={election}\ndisk all sync-latency={sync} usual\n\
         start all\nexpect all ready\nworkload kv rate=60/s\nwarm-up 200ms\nrun 1s\n{limits}\n\
         check all\n"
    );
    workdir.write("load.scenario", &scenario);
    workdir.check("nightly load.scenario --seeds 2 --shrink 0s", code, parts)
}

#[test]
fn a_muted_limit_hides_neither_a_much_worse_value_nor_a_later_limit() {
    let workdir = Workdir::new("night-limits");
    let limits = "expect p99 put < 20ms\nkill leader\nrun 3s\nexpect outage < 2500ms";
    let first = night(&workdir, ("15ms..16ms", 500), limits, 7, &["New failure: expect/latency"]);
    let muted = "expect/latency in load.scenario";
    workdir.write("detsim-muted.txt", muted);
    night(&workdir, ("15ms..16ms", 500), limits, 0, &["Night 2: green, 1 muted failure"]);
    let later = ["New failure: expect/outage", "Muted failures\n  expect/latency"];
    night(&workdir, ("15ms..16ms", 3_000), limits, 7, &later);
    let worse = ["Worse failure: expect/latency", "than when the failure was muted"];
    night(&workdir, ("100ms..200ms", 500), limits, 7, &worse);

    // The printed line contains the measured value, so it works without the archive.
    let line = first.lines().find(|line| line.contains("# seen in night 1")).unwrap();
    workdir.write("detsim-muted.txt", line);
    for (sync, code) in [("15ms..16ms", 0), ("100ms..200ms", 7)] {
        std::fs::remove_dir_all(workdir.0.join("detsim-archive")).unwrap();
        night(&workdir, (sync, 500), "expect p99 put < 20ms", code, &["Night 1: "]);
    }
}

#[test]
fn a_slowdown_of_a_fifth_is_red_from_its_first_night_until_it_is_fixed_or_muted() {
    let workdir = Workdir::new("night-regression");
    let with = |sync, code, parts: &[&str]| night(&workdir, (sync, 500), "", code, parts);
    for number in 1..=3 {
        with("4ms..6ms", 0, &[&format!("Night {number}: green, no failure"), "write p50"]);
    }
    let cause =
        "became worse in nightly run 4, when the scenario changed (it had `sync-latency=4ms..6ms`";
    with("5ms..7ms", 7, &["New failure: performance/regression", "write p50 went from", cause]);
    let printed = with("5ms..7ms", 7, &["Ongoing failure", "than in nightly run 1", cause]);
    let command = printed.lines().find_map(|line| line.strip_prefix("  detsim ")).unwrap();
    workdir.check(command, 7, &["This is a regression"]);
    with("4ms..6ms", 0, &["Resolved: performance/regression"]);
    workdir.check(command, 0, &["no significant difference"]);

    // Muting a regression accepts the figures of the previous nightly run, but no worse ones.
    with("5ms..7ms", 7, &["Recurring failure"]);
    workdir.write("detsim-muted.txt", "performance/regression in load.scenario");
    with("5ms..7ms", 0, &["Night 8: green, no failure", "Accepted as the new baseline"]);
    with("7ms..9ms", 7, &["than in nightly run 7"]);

    // An improvement becomes the new baseline.
    with("1ms..2ms", 0, &[]);
    with("4ms..6ms", 7, &["than in nightly run 10"]);

    // Figures of another simulation version cannot serve as a baseline.
    let file = "detsim-archive/nights/00011.json";
    workdir.write(file, &workdir.read(file).replace("\"simulation\": ", "\"simulation\": 99"));
    with("7ms..9ms", 0, &["Night 12: green"]);
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn twenty_nights_without_a_change_raise_no_alarm() {
    let workdir = Workdir::new("night-unchanged");
    for _ in 0..20 {
        night(&workdir, ("1ms..9ms", 500), "kill leader\nrun 3s", 0, &["green, no failure"]);
    }
}
