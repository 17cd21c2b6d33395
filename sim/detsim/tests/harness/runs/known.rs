//! Tests of how runs report and accept known bugs of etcd.

use detsim::world::Exit;
use detsim_record::{MemberIndex, Release, RunRecord, Verdict};

use super::{FakeWorld, run_in};

/// Runs a script in which `n1` exits soon after it starts, as with the known bug `unread-meta`.
fn on(release: &str, options: &str, fault: &str, rest: &str) -> RunRecord {
    let mut world = FakeWorld::new(1);
    world.dies = Some((MemberIndex(0), Exit { code: 2, reason: "invalid database".to_owned() }));
    world.release = Release::parse(release);
    let text = format!("{options}\ncluster n1\nstart all\ndisk n1 {fault}\nwait 1s\n{rest}\n");
    run_in(&text, 1, &mut world)
}

const ACCEPT: &str = "option accept=unread-meta";

#[test]
fn a_known_defect_fails_the_run_and_names_the_release_with_its_fix() {
    let record = on("3.5.0", "", "read-error", "");
    assert_eq!(record.verdict, Verdict::Crash);
    let [label] = &record.labels[..] else { panic!("{:?}", record.labels) };
    assert_eq!((&*label.defect, label.fixed_in.as_deref()), ("unread-meta", Some("3.5.8")));
}

#[test]
fn a_defect_is_accepted_only_with_its_evidence_on_a_release_that_has_it() {
    let verdict = |release, options, fault| on(release, options, fault, "").verdict;
    assert_eq!(verdict("3.5.0", ACCEPT, "read-error"), Verdict::Accepted);
    assert_eq!(verdict("3.5.0", ACCEPT, "full"), Verdict::Crash);
    assert_eq!(verdict("3.5.8", ACCEPT, "read-error"), Verdict::Crash);
    assert_eq!(verdict("3.5.0", "option accept=unfixed", "read-error"), Verdict::Crash);
    assert_eq!(verdict("3.4.0", "option accept=unfixed", "read-error"), Verdict::Accepted);
    assert_eq!(
        verdict("3.4.0", "option accept=unfixed reproduce=all", "read-error"),
        Verdict::Crash
    );
}

#[test]
fn accepting_a_defect_waives_no_expectation() {
    assert_eq!(on("3.5.0", ACCEPT, "read-error", "expect n1 running").signature, "expect/running");
}

#[test]
fn a_newer_release_inherits_the_unfixed_defects_and_the_run_says_so() {
    let avoided = on("3.8.0-alpha.0", "", "full", "workload mixed\nrun 1ms").avoided.join("\n");
    assert!(
        avoided.starts_with("etcd 3.8.0 is assumed to have the known bugs that 3.7"),
        "{avoided}"
    );
    assert!(avoided.contains("`avoid=keys-only`, because of etcd's known bug 22209"), "{avoided}");
}

#[test]
fn workarounds_name_parameters_that_exist() {
    use detsim::defects::{DEFECTS, Workaround};
    for defect in DEFECTS {
        let Some(Workaround::Avoid(word)) = defect.workaround else { continue };
        let is_legal = |kind| {
            let text = format!("cluster n1\nworkload {kind} avoid={word}\n");
            detsim::run::Registry::BUILT_IN.parse("", &text).is_ok()
        };
        assert!(is_legal("mixed") || is_legal("watch"), "{word}");
    }
}
