//! Known defects of a world's servers.

use detsim::world::{Bypass, Exit, KnownDefect, Symptoms, Trigger};
use detsim_record::{ExitCause, FaultKind, MemberIndex, RunRecord, Verdict};

use super::{FakeWorld, run_in};

const EXIT: &[&str] = &["process/unexpected-exit"];
const PAUSE: Trigger = Trigger::Fault(&[FaultKind::Pause]);

/// Runs a script in which `n1` exits soon after it starts. The defects are named `a` and `b`.
fn with_known(bypasses: &[Bypass], text: &str) -> RunRecord {
    let mut world = FakeWorld::new(1);
    world.dies = Some((MemberIndex(0), Exit { code: 2, reason: "awake".to_owned() }));
    let named = ["a", "b"].into_iter().zip(bypasses);
    world.known = named.map(|(name, &bypass)| KnownDefect { name, bypass, what: name }).collect();
    run_in(text, 1, &mut world)
}

#[test]
fn a_known_defect_is_allowed_only_after_its_triggers_in_their_order() {
    let run = |after, faults: &str| {
        let text = format!("cluster n1 n2 n3\nstart n2 n3\n{faults}start n1\nwait 1s\n");
        with_known(&[Bypass::Allow(Symptoms { findings: EXIT, after })], &text)
    };
    let known = run(&[PAUSE], "pause n2\nresume n2\n");
    assert_eq!((known.verdict, known.expected.len()), (Verdict::Passed, 1));
    assert!(known.not_checked.contains(&"known and found: a".to_owned()));
    assert_eq!(run(&[PAUSE], "").verdict, Verdict::Crash);
    let faults = "kill n3\nwait 1s\npause n2\nresume n2\n";
    assert_eq!(run(&[Trigger::Exit, PAUSE], faults).verdict, Verdict::Passed);
    assert_eq!(run(&[Trigger::Compaction, PAUSE], faults).verdict, Verdict::Crash);
    assert_eq!(run(&[Trigger::LoneExit], faults).verdict, Verdict::Crash);
    let faults = "pause n2\nresume n2\nwait 1s\nkill n3\n";
    assert_eq!(run(&[Trigger::Exit, PAUSE], faults).verdict, Verdict::Crash);
}

#[test]
fn what_follows_from_wrong_data_is_allowed_with_it() {
    let text = "cluster n1 n2 n3\nstart all\nwait 1s\nexpect n1 running\n";
    let symptoms = Symptoms { findings: EXIT, after: &[] };
    assert_eq!(with_known(&[Bypass::Corrupt(symptoms)], text).verdict, Verdict::Passed);
    assert_ne!(with_known(&[Bypass::Allow(symptoms)], text).verdict, Verdict::Passed);
}

#[test]
fn a_known_exit_reason_does_not_fail_the_run() {
    let text = "cluster n1\nstart all\nwait 1s\n";
    let run = |reason| with_known(&[Bypass::Exit(reason)], text).verdict;
    assert_eq!((run("awake"), run("asleep")), (Verdict::Passed, Verdict::Crash));
}

#[test]
fn an_exit_that_is_known_after_a_cause_needs_that_cause_and_is_healed_like_it() {
    let run = |fault: &str| {
        let text = format!("cluster n1\nstart all\n{fault}\nwait 6ms\nheal\nkill n1\n");
        with_known(&[Bypass::ExitAfter(ExitCause::IoError, "awake")], &text)
    };
    let known = run("disk n1 read-error");
    assert_eq!(known.history.nemesis_events.iter().filter(|it| it.what == "start n1").count(), 2);
    assert!(known.history.exits[0].expected);
    assert!(!run("disk n1 full").history.exits[0].expected);
}

#[test]
fn a_reproduced_defect_fails_the_run_although_another_looks_the_same() {
    let run = |bypasses: &[Bypass], names: &str| {
        with_known(bypasses, &format!("option reproduce={names}\ncluster n1\nstart all\nwait 1s\n"))
    };
    let allow = Bypass::Allow(Symptoms { findings: EXIT, after: &[] });
    for names in ["a", "c,b", "all"] {
        assert_eq!(run(&[allow, allow], names).verdict, Verdict::Crash, "{names}");
    }
    assert_eq!(run(&[Bypass::Exit("awake")], "a").verdict, Verdict::Crash);
    let other = run(&[allow, allow], "c");
    assert_eq!(other.verdict, Verdict::Passed);
    assert!(other.not_checked.iter().any(|it| it.starts_with("`c`: it is no known defect")));
}
