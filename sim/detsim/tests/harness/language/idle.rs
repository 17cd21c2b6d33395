//! Tests that scenario statements that can never take effect are rejected.

use detsim::language::parse;
use detsim::language::refuse_idle;
use detsim::run::VOCABULARY;

/// The errors for `text`, placed after `cluster n1 n2 n3` and `start all`.
fn check(text: &str) -> String {
    let text = format!("cluster n1 n2 n3\nstart all\n{text}");
    let script = parse("test", &text, VOCABULARY).expect("it can be read");
    let errors = refuse_idle("test", &script, VOCABULARY).err().unwrap_or_default();
    errors.iter().map(ToString::to_string).collect::<Vec<String>>().join("\n")
}

#[test]
fn a_fault_that_comes_after_the_end_of_its_run_is_refused() {
    assert_eq!(
        check("at 40s kill n1\nrun 5s\ncheck all\n"),
        "test:3:1: `at 40s` is never reached, because `run 5s` in line 4 ends first: run \
         longer, or use an earlier time"
    );
    assert_eq!(check("at 4s kill n1\nrun 5s\nat 1s start n1\nrun 2s\n"), "");
    assert_eq!(
        check("run 5s\nat 2s kill n1\nwait 9s\n"),
        "test:4:1: `at` is relative to the next `run`, and no `run` follows: put one below it"
    );
    // A plan may be shortened on purpose.
    assert_eq!(check("seed 7\nat 40s kill n1\nrun 5s\n"), "");
}

#[test]
fn a_nemesis_that_can_never_fire_is_refused() {
    assert_eq!(
        check("nemesis kill every=20s..30s\nrun 10s\n"),
        "test:3:1: `nemesis kill` never fires, because it waits at least 20s and `run 10s` \
         in line 4 ends first: run longer, or use `every=2.5s..5s`"
    );
    assert_eq!(check("nemesis kill every=2s..30s\nrun 10s\n"), "");
    assert!(check("nemesis kill\nwait 60s\n").starts_with("test:3:1: a nemesis fires during"));
}

#[test]
fn a_workload_that_has_no_time_is_refused() {
    assert_eq!(
        check("workload register\ncheck all\nrun 5s\n"),
        "test:3:1: `workload register` has no time to send requests before `check all` in line \
         4: put `run 10s` between them"
    );
    assert!(check("run 5s\nworkload register\n").contains("before the end of the script"));
    assert_eq!(check("workload register\nconverge\ncheck all\n"), "");
}

#[test]
fn a_cluster_that_is_never_started_is_refused() {
    let script = parse("test", "cluster n1\nrun 5s\ncheck all\n", VOCABULARY).expect("legal");
    let errors = refuse_idle("test", &script, VOCABULARY).expect_err("nobody runs");
    assert_eq!(
        errors[0].to_string(),
        "test:2:1: no member runs, because the script never starts one: put `start all` below \
         `cluster`"
    );
}
