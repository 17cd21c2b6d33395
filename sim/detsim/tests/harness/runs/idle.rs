//! Tests of statements that match no member, and of options that statements enable implicitly.

use detsim::loop_world;
use detsim::run::{Setup, run};
use detsim_record::{RunRecord, Verdict};

use super::script;

pub fn simulate(text: &str) -> RunRecord {
    let script = script(text);
    run(&Setup { scenario: "test", script: &script, seed: 1 }, &mut loop_world(&script, 1))
}

#[test]
fn a_fault_or_an_expectation_that_finds_nobody_is_unmet() {
    for (statements, why) in [
        ("kill minority", "`minority` selects no member"),
        ("clock followers freeze", "`followers` selects no member"),
        ("expect followers ready", "`followers` selects no member"),
        ("put k w via=follower", "`follower` selects no member"),
        ("let old = n1\nrestart rest", "`rest` selects no member"),
        ("kill n1\nlet old = any", "`any` selects no member"),
        ("kill n1\nkill leader", "has had no leader"),
        ("kill n1\nstop all", "none of these members was running"),
        ("pause n1\npause all", "all of these members were down or paused"),
        ("pause n1\nstart n1", "n1 is paused"),
        ("partition n1 | rest", "there is no link between its sides"),
        ("defragment-offline n1", "n1 runs"),
        ("kill n1\nexpect members n1 via=n1", "the member list is unknown"),
        ("resign e lease=7", "lease 7 has not won this election"),
    ] {
        let record = simulate(&format!("cluster n1\nstart n1\nput k v\n{statements}\n"));
        assert_eq!(record.verdict, Verdict::Unmet, "{statements}");
        let given = &record.findings[0].explanation;
        assert!(given.contains(why), "{statements}: {given}");
    }
}

#[test]
fn a_needless_repair_or_a_scheduled_fault_that_finds_nobody_leaves_the_run_undecided() {
    for (statements, why) in [
        ("start all", "none of these members was down"),
        ("resume all", "none of these members was paused"),
        ("heal", "no fault was injected"),
        ("heal n1 | clients", "there was no partition"),
        ("disk n1 recover", "no disk had a fault"),
        ("kill-at n1 never", "no `kill-at` was armed"),
        ("alarm-disarm", "no alarm was active"),
        ("at 1s start n1\nrun 2s", "none of these members was down"),
        ("at 1s kill minority\nrun 2s", "did nothing"),
        ("at 1s put k w via=follower\nrun 2s", "did nothing"),
        ("at 1s resign e lease=7\nrun 2s", "did nothing"),
        ("at 1s resolve p.test to=follower\nrun 2s", "did nothing"),
        ("nemesis partition every=1s\nrun 2s", "never fired"),
        ("expect same-data all", "compared a member with itself"),
        ("kill n1\nexpect no-leader", "none of these members was running"),
    ] {
        let record = simulate(&format!("cluster n1\nstart n1\nput k v\n{statements}\n"));
        assert_eq!(record.verdict, Verdict::Undecided, "{statements}: {:?}", record.findings);
        assert!(record.reason.contains(why), "{statements}: {}", record.reason);
        assert_eq!(record.execution.omissions.len(), 1, "{statements}");
    }
}

#[test]
fn a_cluster_without_names_need_not_recover() {
    let text = "cluster n1 n2 n3 initial-advertise-peer-urls=http://${name}.test:2380\nstart all\n";
    assert_eq!(simulate(&format!("{text}converge\ncheck all\n")).verdict, Verdict::Undecided);
    assert_eq!(simulate(&format!("{text}heal\nconverge\ncheck all\n")).verdict, Verdict::Passed);
}

#[test]
fn converge_is_undecided_if_its_client_may_not_write() {
    let users = "user add root password=root\nuser grant root root\nauth enable";
    let script =
        script(&format!("cluster n1 bcrypt-cost=4\nstart n1\n{users}\nconverge\ncheck all\n"));
    let record =
        run(&Setup { scenario: "test", script: &script, seed: 1 }, &mut loop_world(&script, 1));
    assert_eq!(record.verdict, Verdict::Undecided, "{:?}", record.findings);
    assert!(
        record.reason.contains("`login` as a user who may write that key"),
        "{}",
        record.reason
    );
}

#[test]
fn streamed_ranges_get_members_that_have_the_method_or_are_skipped() {
    let with = |flags| {
        let script =
            script(&format!("cluster n1 {flags}\nstart n1\nworkload mixed streams=50%\nrun 1s\n"));
        run(&Setup { scenario: "test", script: &script, seed: 1 }, &mut loop_world(&script, 1))
    };
    assert!(with("").plan.contains("cluster n1 compat-version=3.7"));
    assert_eq!(with("compat-version=3.6").verdict, Verdict::Skipped);
}
