//! Tests of what a command says when its budget is too small, and of tests that are gone.

use super::{FAILS, PASSES, Workdir, team};

/// No budget of a test is enough for it.
const ENDLESS: &str = "cluster n1\nstart all\nworkload register rate=1/s\nrun 9000h\n";

#[test]
fn a_scenario_that_does_not_fit_is_undecided_and_a_failure_that_is_not_retried_stays_red() {
    let workdir = team("night-budget");
    // It fails with the first seed, which later nightly runs use only for the retry.
    workdir.write("ci/bad.scenario", &format!("seed 1\n{FAILS}"));
    workdir.night(7, &["Night 1: red"]);
    workdir.write("ci/bad.scenario", &format!("seed 1\n{ENDLESS}"));
    let parts = [
        "did not fit into the budget",
        "Ongoing failure: expect/answer in ci/bad.scenario",
        "The budget left no time to retry it",
        "the whole command took",
    ];
    workdir.check("nightly ci --budget 1ms -j 2", 7, &parts);
    workdir.write("ci/bad.scenario", &format!("seed 1\n{PASSES}"));
    workdir.night(0, &["Night 3: green", "Resolved: expect/answer"]);
}

#[test]
fn a_test_that_is_gone_is_red_until_it_returns_or_is_muted_once() {
    let workdir = Workdir::new("night-gone");
    let night = |names: &str, code, part: &str| {
        workdir.check(&format!("nightly {names} --seeds 1"), code, &[part]);
    };
    for name in ["a.scenario", "b.scenario"] {
        workdir.write(name, PASSES);
    }
    night("a.scenario b.scenario", 0, "green");
    night("a.scenario", 6, "New failure: gone in b.scenario");
    night("a.scenario", 6, "Ongoing failure: gone in b.scenario");
    night("a.scenario b.scenario", 0, "Resolved: gone in b.scenario");
    workdir.write("detsim-muted.txt", "gone in a.scenario");
    night("b.scenario", 0, "1 muted failure");
    workdir.write("detsim-muted.txt", "");
    night("b.scenario", 0, "green, no failure");
}

#[test]
fn a_red_night_is_no_baseline_however_fast_it_was() {
    let workdir = Workdir::new("night-red-baseline");
    workdir.write("load.scenario", "cluster n1\nstart all\nworkload kv rate=50/s\nrun 1s\n");
    for (other, sync, code) in [(PASSES, 8, 0), (FAILS, 1, 7), (PASSES, 8, 0), (PASSES, 20, 7)] {
        workdir.write("other.scenario", other);
        let line =
            format!("nightly load.scenario other.scenario --seeds 1 --shrink 0s --sync {sync}ms");
        let printed = workdir.check(&line, code, &[]);
        assert_eq!(printed.contains("worse than in nightly run 1"), sync == 20, "{printed}");
    }
}
