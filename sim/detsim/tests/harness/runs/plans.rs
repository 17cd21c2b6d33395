//! Tests of how a run's replay script (its plan) records `repeat` blocks, `# pin` comments, and
//! faults that are still active when a `run` statement ends.

use super::*;

#[test]
fn a_failure_in_a_repeat_names_its_round_and_its_plan_fails_alike() {
    let first = run_text("cluster n1 n2\nstart all\nrepeat 3\nkill n1\nend\n");
    let (_, explanation) = finding(&first);
    assert!(explanation.starts_with("line 4, round 2 of 3: `kill n1`"), "{explanation}");
    let end = "kill n1\n# The run stopped at the next line.\nkill n1\nkill n1\ncheck process\n";
    assert!(first.plan.ends_with(end), "{}", first.plan);
    assert_eq!(run_text(&first.plan).trace_hash, first.trace_hash);
}

#[test]
fn what_a_pinned_line_does_is_pinned_in_the_plan() {
    let plan = run_text(
        "cluster n1 n2 n3\nstart all # pin\nnemesis pause every=1s for=1s # pin\n\
         at 100ms reset n1 | n2\nrun 2.5s\n",
    )
    .observed
    .plan;
    let pinned = plan.lines().filter(|line| line.ends_with(" # pin"));
    let words: Vec<_> = pinned.filter_map(|line| line.split(' ').nth(2)).collect();
    assert_eq!(words, ["n2", "pause", "resume"], "{plan}");
}

#[test]
fn a_nemesis_ends_its_fault_with_its_run() {
    for kind in ["partition", "flapping", "pause", "kill"] {
        let text = format!(
            "cluster n1 n2 n3\nstart all\nnemesis {kind} every=1.5s for=1s\nrun 2s\nwait 5s\n"
        );
        let first = run_text(&text);
        assert!(first.history.healed.is_some_and(|at| at.0 < 2_000_000_000), "{}", first.plan);
        assert_eq!(run_text(&first.plan).trace_hash, first.trace_hash, "{kind}");
    }
}

#[test]
fn a_repeated_workload_writes_no_element_twice() {
    let script =
        &script("cluster n1\nstart all\nrepeat 2\nworkload append\nrun 2s\ncheck all\nend\n");
    let record = run(&Setup { scenario: "test", script, seed: 1 }, &mut loop_world(script, 1));
    assert_eq!(record.findings, []);
    assert!(record.plan.contains(" prefix=2a"), "{}", record.plan);
}
