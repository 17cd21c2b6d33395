//! Tests the catalog of etcd's known bugs, and that only findings with evidence are labelled.

mod neighbours;
mod traces;

use detsim_record::{
    Blob, Body, Call, Compare, ConcurrencyCall, Contender, DeleteRange, FaultEvent, MemberIndex,
    Operator, ProcessExit, Put, ServerProcess, Target, Txn, TxnOp, Verdict, Watch, WatchMessage,
};

use super::*;
use crate::check::tests::script::{Script, us};

const S: u64 = 1_000_000;

fn release(text: &str) -> Release {
    Release::parse(text).unwrap()
}

/// Judges a history of three members of a release by one checker, accepting one defect.
fn judged(script: Script, (version, checker, defect): (&str, &str, &str)) -> RunRecord {
    let mut run = detsim_record::Observed {
        history: script.history,
        internals: script.internals,
        ..Default::default()
    };
    let process =
        |member| ServerProcess { member, release: Release::parse(version), ..Default::default() };
    run.history.processes = MemberIndex::below(3).map(process).collect();
    (run.policy.checkers, run.policy.accepted) = (vec![checker.into()], vec![defect.into()]);
    crate::judge(run, &[])
}

/// Asserts that a history fails without a label if its first member is detcd, although the other
/// members have the defect.
#[track_caller]
fn needs_the_bug_on_the_first_member(script: Script, checker: &str, defect: &str) {
    let mut run = judged(script, ("3.7.5", checker, defect));
    assert_eq!(run.verdict, Verdict::Accepted);
    run.history.processes[0].release = None;
    let run = crate::judge(run.observed, &[]);
    assert!(run.labels.is_empty() && !run.findings.is_empty(), "{:?}", run.labels);
}

#[test]
fn a_skipped_entry_needs_a_crash_of_that_member_during_a_write() {
    let verdict = |member, at, requested| {
        let mut script = Script::new();
        script.put(10, 20, "a", "1", 2);
        script.nemesis_event(at, member, &[FaultEvent::Ended(MemberIndex(member))]);
        let exit = ProcessExit {
            at: us(at),
            member: MemberIndex(member),
            requested,
            ..Default::default()
        };
        script.history.exits.extend(requested.then_some(exit));
        script.get(9 * S, 9 * S + 1, "a", None, 1);
        judged(script, ("3.5.0", "linearizability", "13766")).verdict
    };
    assert_eq!(verdict(0, 30, false), Verdict::Accepted);
    assert_eq!(verdict(1, 30, false), Verdict::Safety);
    assert_eq!(verdict(0, 5 * S, false), Verdict::Safety);
    assert_eq!(verdict(0, 30, true), Verdict::Safety);
}

#[test]
fn a_skipped_entry_explains_one_revision_and_no_older_key() {
    let verdict = |key, revision| {
        let mut script = Script::new();
        script.put(10, 20, "old", "1", 2);
        script.put(5 * S, 5 * S + 1, "a", "1", 3);
        script.put(5 * S + 2, 5 * S + 3, "b", "1", 4);
        script.nemesis_event(5 * S + 4, 0, &[FaultEvent::Ended(MemberIndex(0))]);
        script.get(9 * S, 9 * S + 1, key, None, revision);
        judged(script, ("3.5.0", "linearizability", "13766")).verdict
    };
    assert_eq!(verdict("b", 3), Verdict::Accepted);
    assert_eq!([verdict("b", 2), verdict("old", 3), verdict("old", 4)], [Verdict::Safety; 3]);
}

/// The transaction by which a contender joins the queue of a lock.
fn enqueue(contender: &Contender) -> Call {
    let (key, operator, target) = (contender.key(), Operator::Equal, Target::Create(0));
    let put = TxnOp::Put(Put { key: key.clone(), lease: contender.lease, ..Put::default() });
    let compare = vec![Compare { key, range_end: Blob::default(), operator, target }];
    Call::Txn(Box::new(Txn { compare, success: vec![put], failure: Vec::new() }))
}

#[test]
fn a_second_holder_is_known_only_if_its_turn_had_come_and_its_key_was_created_again() {
    // A positive step creates the key of that lease, and a negative one deletes it. A call of lease
    // 2 begins before the step at `begins`, and succeeds after the last one.
    let is_known = |version, begins: u64, steps: &[i64]| {
        let contender = |lease: i64| Contender { name: Blob::text("l"), lease: lease.abs() };
        let grants = (1..=3).map(|id| Call::LeaseGrant { id, ttl_s: 60 });
        let writes = steps.iter().map(|&step| match contender(step) {
            it if step > 0 => enqueue(&it),
            it => Call::DeleteRange(DeleteRange { key: it.key(), ..DeleteRange::default() }),
        });
        let mut script = Script::new();
        for (index, call) in (0..).zip(grants.chain(writes)) {
            if index == 3 + begins {
                let lock = Call::Concurrency(Box::new(ConcurrencyCall::Lock(contender(2))));
                let body = Body::Acquired { key: contender(2).key(), create_revision: None };
                script.ok(10 * index, S, lock, 1 + steps.len() as i64, body);
            }
            let op = script.invoke(10 * index + 1, call);
            script.log(10 * index + 2, op);
        }
        let run = judged(script, (version, "log", "unfixed"));
        let mut findings = run.checks.iter().flat_map(|it| &it.findings);
        let is_known = run.verdict == Verdict::Accepted;
        assert!(is_known || findings.all(|it| it.rule.name() == "wrong-owner"), "{steps:?}");
        assert!(is_known || run.verdict == Verdict::Safety, "{steps:?}");
        is_known
    };
    assert!(is_known("3.7.5", 1, &[1, 2, 3, -2, 2, -1]));
    assert!(!is_known("detcd", 1, &[1, 2, 3, -2, 2, -1]));
    assert!(!is_known("3.7.5", 1, &[1, 2, 3, -2, 2]), "the first holder has not left");
    assert!(!is_known("3.7.5", 1, &[1, 2, 3, -2, -1]), "its key is gone");
    assert!(!is_known("3.7.5", 2, &[1, 3, 2, -1]), "it has jumped the queue");
    assert!(!is_known("3.7.5", 4, &[1, 2, 3, -2, 2, -1]), "it never had the older key");
}

#[test]
fn many_accepted_findings_hide_no_other_of_their_rule() {
    let verdict = |last_start| {
        let mut script = Script::new();
        script.put(1, 2, "a", "1", 2);
        for (at, start_revision) in (10..).zip([50; 9].into_iter().chain([last_start])) {
            let watch = Watch { key: Blob::text("a"), start_revision, ..Watch::default() };
            let op = script.invoke(at, Call::Watch(watch));
            let message = || WatchMessage { revision: 2, ..WatchMessage::default() };
            script.watched(op, at, WatchMessage { created: true, ..message() });
            script.watched(op, at, WatchMessage { progress: true, ..message() });
        }
        judged(script, ("3.6.0", "watch", "20221")).verdict
    };
    assert_eq!([verdict(50), verdict(1)], [Verdict::Accepted, Verdict::Safety]);
}

#[test]
fn a_defect_is_known_from_its_first_release_until_its_fix() {
    let has = |text| of_releases(&[release(text)]).iter().any(|it| it.name == "20418");
    assert!(["3.4.20", "3.4.41", "3.5.0", "3.5.27", "3.6.8"].into_iter().all(has));
    assert!(!["3.4.19", "3.4.42", "3.5.28", "3.6.9", "3.7.0", "3.8.0"].into_iter().any(has));
}

#[test]
fn the_fix_may_be_in_a_later_minor_version() {
    let fix = |name, of| DEFECTS.iter().find(|it| it.name == name)?.fixed_after(release(of));
    assert_eq!(fix("20418", "3.4.20"), Release::parse("3.4.42"));
    assert_eq!(fix("20707", "3.4.20"), Release::parse("3.5.24"));
    assert_eq!(fix("18667", "3.5.0"), Release::parse("3.7.0"));
    assert_eq!([fix("15247", "3.5.0"), fix("15247", "3.8.0")], [None, None]);
}

#[test]
fn the_guide_has_the_table() {
    let span = |affected: &Affected| match affected.fixed {
        Some(fixed) => format!("{} to 3.{}.{}", affected.first, affected.first.minor, fixed - 1),
        None => format!("3.{}", affected.first.minor),
    };
    let guide = include_str!("../../../../../../docs/real-etcd.md");
    for Defect { name, what, releases, fix, .. } in DEFECTS {
        let what = what.split(" (etcd-io").next().unwrap();
        let releases = releases.iter().map(span).collect::<Vec<_>>().join(", ");
        let row = format!("| `{name}` | {what} | {releases} | {fix} |");
        assert!(guide.contains(&row), "{row}");
    }
}
