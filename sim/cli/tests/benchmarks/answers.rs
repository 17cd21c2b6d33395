//! Tests of the sentences in which `bench` states its result and the uncertainty of that result.

use super::{Measured, Workdir};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/disks");

fn bench(workdir: &Workdir, options: &str) -> Measured {
    let line =
        format!("bench --load reads=0% --time 1s --load warm-up=200ms --seeds 1..1 {options}");
    Measured::of(workdir, &line, "")
}

#[test]
fn the_answer_comes_before_the_tables_and_those_before_the_plots() {
    let workdir = Workdir::new("answer-first");
    let printed = bench(&workdir, "--sync 5ms --load 200/s --out report").printed;
    let sentences = ["The load holds", "at the median", "The bottleneck", "Assumed: "];
    for (report, rest) in [
        (printed, &["median of 1 run"][..]),
        (workdir.read("report/index.html"), &["<table", "<svg"]),
    ] {
        let positions = Vec::from_iter(sentences.iter().chain(rest).map(|it| report.find(it)));
        assert!(positions[0].is_some() && positions.is_sorted(), "{positions:?} in {report}");
    }
}

#[test]
fn a_sync_takes_longer_with_more_bytes() {
    let workdir = Workdir::new("bytes");
    let load = "--zones a=1 --sync 1ms --rtt local=100us --load 10/s,size=1MB";
    bench(&workdir, load).says(0, "disks of 125MB/s").has("put.p50_ns", 9e6..12e6);
    bench(&workdir, &format!("{load} --disk bandwidth=1GB")).has("put.p50_ns", 2e6..4e6);
    bench(&workdir, "--zones a=1 --sync 1ms --rtt local=100us").has("put.p50_ns", 1e6..1.3e6);
}

#[test]
fn the_bottleneck_is_what_a_write_waits_for_most() {
    let workdir = Workdir::new("bottleneck");
    for (options, change) in [
        ("--sync 10ms --rtt 1ms", "a disk that syncs faster"),
        ("--sync 1ms --rtt 20ms", "shorter round trips"),
        ("--load 500/s --rtt 40ms --disk iops=500", "shorter round trips"),
        ("--load reads=100%", "shorter round trips"),
        ("--sync 1ms --zones a=1 --load 10/s,size=1MB", "more disk bandwidth"),
    ] {
        bench(&workdir, options).says(0, &format!("The most useful change is {change}"));
    }
}

#[test]
fn an_assumed_input_is_named_if_a_plausible_value_changes_the_answer() {
    let workdir = Workdir::new("sensitivity");
    let median = |measured: &Measured| measured.all("put.p50_ns")[0];
    for (options, range, other, matters) in [
        ("--rtt 2ms", "syncs of 0.1 to 8 ms", "--sync 8ms", true),
        ("--rtt 80ms", "syncs of 0.1 to 8 ms", "--sync 8ms", false),
        ("--sync 1ms", "local round trips of 0.1 ms", "--rtt local=100us", true),
        ("--sync 20ms", "local round trips of 0.1 ms", "--rtt local=100us", false),
        ("--zones a=1 --load 4/s,size=1MB", "disks of 60MB/s", "--disk bandwidth=60MB", true),
        ("--zones a=1 --load 50/s", "disks of 60MB/s", "--disk bandwidth=60MB", false),
        ("--zones a=1 --load 500/s", "a limit of 500 IOPS", "--disk iops=500", true),
        ("--zones a=1 --load 50/s", "a limit of 500 IOPS", "--disk iops=500", false),
    ] {
        let assumed = bench(&workdir, options);
        let given = bench(&workdir, &format!("{options} {other}"));
        let change = (median(&given) / median(&assumed) - 1.0).abs();
        assert_eq!(change > 0.25, matters, "{options} {other}: {change}");
        assert_eq!(assumed.printed.contains(range), matters, "{}", assumed.printed);
        let doubts = given.printed.lines().filter(|line| !line.contains("Given: "));
        assert!(!String::from_iter(doubts).contains(range), "{}", given.printed);
    }
}

#[test]
fn bad_input_is_not_taken_for_an_overload() {
    let workdir = Workdir::new("bench-refused");
    for (options, reason) in [("--flag no-such=1", "no-such"), ("--load 5/s,size=5MB", "larger")] {
        let printed = bench(&workdir, options).printed;
        let (answer, _) = printed.split_once("How far to trust").unwrap();
        assert!(answer.contains(reason) && !answer.contains("keep up"), "{printed}");
    }
}

#[test]
fn a_short_run_gets_a_warning_and_a_slow_request_is_no_outage() {
    let workdir = Workdir::new("short");
    let slow = "bench --zones a=1 --sync 300ms --load clients=1,reads=0% --seeds 1..1 --time";
    Measured::of(&workdir, &format!("{slow} 700ms"), "").says(0, "ten commits of the database");
    let long = Measured::of(&workdir, &format!("{slow} 5s --flag snapshot-count=5"), "");
    long.has("put.p50_ns", 300e6..1e9).has("outage_ns", 0.0..1.0);
    assert!(!long.printed.contains("too short") && !long.printed.contains("utage"));
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn the_processor_is_fitted_to_a_real_benchmark_only_if_it_limits_that() {
    let workdir = Workdir::new("fit");
    let etcd = scripts::peers::etcd();
    let real = format!(
        "--server etcd={} --zones a=1 --cores 1 --disk {FIXTURES}/fio-all.json --load clients=200",
        etcd.display()
    );
    let fit = format!("{real} --cores {FIXTURES}/benchmark.txt");
    bench(&workdir, &format!("{fit} --rtt local=100us"))
        .says(0, "The processor that fits")
        .says(0, "more or faster cores")
        .has("put.achieved_per_s", 15_000.0..17_000.0);
    bench(&workdir, &format!("{fit} --rtt local=200ms")).says(0, "no speed was fitted");
    bench(&workdir, &format!("{real} --cores {FIXTURES}/fio.json")).says(2, "`Requests/sec:`");
}
