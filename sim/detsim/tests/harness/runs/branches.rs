//! Tests that the statement `from 7.3s draw 5` reseeds a run at that time and changes nothing else.

use detsim::loop_world;
use detsim::run::{Setup, run};
use detsim::world::Simulation;
use detsim_record::RunRecord;

use super::script;

const SCENARIO: &str = "cluster n1 n2 n3 snapshot-count=50|100\n\
    start all\n\
    workload register clients=4 rate=50/s\n\
    nemesis kill targets=leader every=1s..2s for=1s..2s\n\
    run 10s\n\
    heal\n\
    converge\n\
    check all\n";

/// Runs the scenario with `lines` prepended. Also returns its event trace.
fn traced(lines: &str) -> (RunRecord, Vec<String>) {
    let script = script(&format!("{lines}{SCENARIO}"));
    let mut world = loop_world(&script, 7);
    world.keep_trace();
    let record = run(&Setup { scenario: "test", script: &script, seed: 7 }, &mut world);
    (record, world.trace())
}

/// The time at which two traces diverge, in seconds.
fn parts_at(one: &[String], other: &[String]) -> f64 {
    let differs = one.iter().zip(other).find(|(one, other)| one != other);
    let (line, _) = differs.expect("they part");
    line.split_whitespace().next().and_then(|at| at.parse().ok()).expect("it begins with its time")
}

#[test]
fn a_trace_does_not_print_the_file_of_a_stored_row() {
    let script = script(
        "option stored-values=uncached\ncluster n1\nstart all\nexpect all ready\n\
         put k v size=2KB\nwait 1s\nput k w\nwait 1s\nwatch k rev=2 for=1s\n",
    );
    let mut world = loop_world(&script, 7);
    world.keep_trace();
    run(&Setup { scenario: "test", script: &script, seed: 7 }, &mut world);
    let trace = world.trace();
    assert!(trace.iter().any(|line| line.contains("StoredRow")));
    assert!(trace.iter().all(|line| line.len() < 10_000));
}

#[test]
fn a_run_is_the_same_until_it_branches() {
    let (_, usual) = traced("");
    for kind in ["network", "disk", "clocks", "workload", "faults"] {
        let (_, other) = traced(&format!("from 4s draw 1 of={kind}\n"));
        let parted = parts_at(&usual, &other);
        assert!((4.0..9.0).contains(&parted), "{kind}: {parted}");
    }
    let number = |number: u32| traced(&format!("from 4s draw {number}\n")).0.trace_hash;
    assert_ne!(number(1), number(2));
}

#[test]
fn an_unreached_branch_changes_nothing_and_is_reported() {
    let (usual, _) = traced("");
    let (record, _) = traced("from 1h draw 1\n");
    assert_eq!(record.trace_hash, usual.trace_hash);
    let reported = "`from 1h draw 1` was never reached: the run ended first";
    assert!(record.reason.starts_with(reported), "{}", record.reason);
}

#[test]
fn a_branch_after_the_last_draw_changes_nothing() {
    let (usual, _) = traced("");
    // No faults are drawn after the nemesis' `run` has ended.
    let (record, _) = traced("from 10.5s draw 1 of=faults\n");
    assert_eq!(record.trace_hash, usual.trace_hash);
}

#[test]
fn until_stops_a_run_early_and_it_is_still_checked() {
    let (usual, events) = traced("");
    let (record, fewer) = traced("option until=4s\n");
    let same = events.iter().zip(&fewer).take_while(|(one, other)| one == other).count();
    let last = &fewer[same - 1];
    assert!(last.trim_start().starts_with("3.9") || last.trim_start().starts_with("4."), "{last}");
    assert!(record.simulated_ns < 12_000_000_000 && record.operations < usual.operations);
    assert!(
        record.checked.iter().any(|line| line.contains("linearizable")),
        "{:?}",
        record.checked
    );
    assert!(record.plan.contains(" until=4s\n"));
}

#[test]
fn the_plan_of_a_branch_replays_it() {
    let (record, _) = traced("from 4s draw 1\nfrom 6s draw 2 of=disk,network\n");
    assert!(record.plan.contains("\nfrom 4s draw 1\nfrom 6s draw 2 of=disk,network\n"));
    let plan = script(&record.plan);
    let again = run(&Setup { scenario: "plan", script: &plan, seed: 7 }, &mut loop_world(&plan, 7));
    assert_eq!(again.trace_hash, record.trace_hash);
}

#[test]
fn a_repeated_nemesis_draws_new_faults() {
    let phase = "nemesis pause every=1s..2s for=100ms..200ms\nrun 3s\nheal\n";
    let script = script(&format!("cluster n1 n2 n3\nstart all\nwait 5s\n{phase}{phase}"));
    let setup = Setup { scenario: "test", script: &script, seed: 7 };
    let plan = run(&setup, &mut loop_world(&script, 7)).observed.plan;
    let first_faults = plan.split("run 3s").filter_map(|phase| phase.split_once("\nat "));
    let times: Vec<_> = first_faults.map(|(_, fault)| fault.split(' ').next()).collect();
    assert_ne!(times[0], times[1], "{plan}");
}

#[test]
fn all_seeds_give_the_same_run_until_reseed() {
    let traced_with = |text: &str, seed| {
        let script = script(text);
        let mut world = loop_world(&script, seed);
        world.keep_trace();
        let record = run(&Setup { scenario: "test", script: &script, seed }, &mut world);
        (record, world.trace())
    };
    let scenario = SCENARIO.replace("nemesis", "wait 4s\nreseed\nnemesis");
    let (record, one) = traced_with(&scenario, 1);
    let (_, other) = traced_with(&scenario, 2);
    let parted = parts_at(&one, &other);
    assert!((4.0..5.0).contains(&parted), "{parted}");
    assert_eq!(traced_with(&record.plan, 1).0.trace_hash, record.trace_hash);
}
