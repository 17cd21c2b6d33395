//! Tests that the checker of serializable reads allows stale results and rejects wrong ones.

use detsim_record::{
    Blob, Body, DeleteRange, Put, Range, RangeReply, Txn, TxnOp, TxnOpReply, TxnReply,
};

use super::*;
use crate::check::safety::linearizability;
use crate::check::tests::script::{Script, found_one, kv};

fn local(key: &str, revision: i64) -> Call {
    Call::Range(Range { key: Blob::text(key), serializable: true, revision, ..Range::default() })
}

/// `a` is put at revisions 2 and 3 by 21 us.
fn store() -> Script {
    let mut script = Script::new();
    script.put(10, 11, "a", "1", 2);
    script.put(20, 21, "a", "2", 3);
    script
}

fn rules(script: &Script) -> Vec<String> {
    let outcome = linearizability::check(&script.history, None, 10_000);
    assert!(outcome.timeline.is_some());
    let report = check(&script.history, outcome.timeline.as_ref(), &Floors::of(&script.history));
    report.findings.into_iter().map(|finding| finding.rule.name().to_owned()).collect()
}

#[test]
fn a_local_read_may_be_old() {
    let mut script = store();
    let op = script.invoke_at(1, 30, local("a", 0));
    script.answer(op, 31, 2, found_one(Some(kv("a", "1", 2, 2, 1))));
    assert_eq!(rules(&script), Vec::<String>::new());
}

#[test]
fn a_local_read_may_not_be_wrong() {
    let mut script = store();
    let op = script.invoke_at(1, 30, local("a", 0));
    script.answer(op, 31, 2, found_one(Some(kv("a", "2", 2, 3, 2))));
    assert_eq!(rules(&script), ["wrong-local-read"]);
}

#[test]
fn a_local_read_sees_only_what_is_committed() {
    let mut script = store();
    let never = script.invoke_at(1, 30, local("b", 0));
    script.answer(never, 31, 4, found_one(None));
    let early = script.invoke_at(1, 12, local("b", 0));
    script.answer(early, 13, 3, found_one(None));
    assert_eq!(rules(&script), ["wrong-local-read", "wrong-local-read"]);
}

#[test]
fn a_refusal_does_not_bound_when_a_revision_was_created() {
    let mut script = store();
    // The put and the refusal overlap, and either may have come first.
    let put = Put { key: Blob::text("a"), value: Blob::text("3"), ..Put::default() };
    let put = script.invoke_at(1, 30, Call::Put(put));
    let absent = Put { key: Blob::text("b"), ignore_value: true, ..Put::default() };
    let refused = script.invoke_at(2, 37, Call::Put(absent));
    let early = script.invoke_at(3, 33, local("b", 0));
    script.answer(early, 35, 4, found_one(None));
    script.answer(put, 40, 4, Body::Put { prev_kv: None });
    script.fail(refused, 41, "etcdserver: key not found");
    assert_eq!(rules(&script), Vec::<String>::new());
}

#[test]
fn a_compaction_may_apply_from_its_invocation_whatever_its_reply_revision() {
    let mut script = store();
    let compact = script.invoke_at(1, 30, Call::Compact { revision: 3, physical: false });
    let refused = script.invoke_at(2, 31, local("a", 2));
    script.fail(refused, 32, "etcdserver: mvcc: required revision has been compacted");
    script.put(33, 34, "a", "3", 4);
    script.answer(compact, 40, 4, Body::Compact);
    assert_eq!(rules(&script), Vec::<String>::new());
}

#[test]
fn a_historical_local_read_returns_the_requested_revision() {
    let mut script = store();
    let good = script.invoke_at(1, 30, local("a", 2));
    script.answer(good, 31, 3, found_one(Some(kv("a", "1", 2, 2, 1))));
    assert_eq!(rules(&script), Vec::<String>::new());
    let bad = script.invoke_at(2, 30, local("a", 3));
    script.answer(bad, 31, 2, found_one(Some(kv("a", "1", 2, 2, 1))));
    assert_eq!(rules(&script), ["wrong-local-read"]);
}

#[test]
fn only_the_branch_taken_is_checked_against_the_revision() {
    let later = Range { key: Blob::text("a"), serializable: true, revision: 3, ..Range::default() };
    let read = |success: Vec<TxnOp>, failure: Vec<TxnOp>| {
        Call::Txn(Box::new(Txn { success, failure, ..Txn::default() }))
    };
    let reply = RangeReply { kvs: vec![kv("a", "2", 2, 3, 2)], more: false, count: 1 };
    let responses = vec![TxnOpReply::Range { revision: 2, reply }];
    let mut script = store();
    let op = script.invoke_at(1, 30, read(Vec::new(), vec![TxnOp::Range(later.clone())]));
    script.answer(op, 31, 2, Body::Txn(TxnReply { succeeded: true, responses: Vec::new() }));
    assert_eq!(rules(&script), Vec::<String>::new());
    let op = script.invoke_at(2, 30, read(vec![TxnOp::Range(later)], Vec::new()));
    script.answer(op, 31, 2, Body::Txn(TxnReply { succeeded: true, responses }));
    assert_eq!(rules(&script), ["wrong-local-read"]);
}

#[test]
fn a_local_read_shows_which_write_of_unknown_outcome_came_first() {
    // Two unanswered writes take revisions 4 and 6; `a` is deleted between them.
    let after = |a, b| {
        let mut script = store();
        for (member, key) in [(1, "a"), (2, "b")] {
            let (key, value) = (Blob::text(key), Blob::text("late"));
            script.invoke_at(member, 22, Call::Put(Put { key, value, ..Put::default() }));
        }
        let delete = DeleteRange { key: Blob::text("a"), ..DeleteRange::default() };
        let deleted = Body::DeleteRange { deleted: 1, prev_kvs: Vec::new() };
        script.ok(30, 31, Call::DeleteRange(delete), 5, deleted);
        script.put(40, 41, "c", "1", 7);
        for (key, found) in [("a", a), ("b", b)] {
            let op = script.invoke_at(1, 50, local(key, 0));
            script.answer(op, 51, 7, found_one(found));
        }
        rules(&script)
    };
    let at = |key, revision| Some(kv(key, "late", revision, revision, 1));
    assert_eq!(after(None, at("b", 6)), Vec::<String>::new());
    assert_eq!(after(at("a", 6), at("b", 4)), Vec::<String>::new());
}

#[test]
fn a_local_read_is_refused_only_for_what_was_compacted() {
    let mut script = store();
    let refused = script.invoke_at(1, 30, local("a", 2));
    script.fail(refused, 31, "etcdserver: mvcc: required revision has been compacted");
    assert_eq!(rules(&script), ["wrong-local-read"]);
    script.ok(22, 23, Call::Compact { revision: 3, physical: false }, 3, Body::Compact);
    assert_eq!(rules(&script), Vec::<String>::new());
}

#[test]
fn a_read_that_has_failed_does_not_count_as_checked() {
    let mut script = store();
    let op = script.invoke(30, local("a", 0));
    script.fail(op, 31, "etcdserver: no leader");
    let timeline = linearizability::check(&script.history, None, 10_000).timeline;
    let report = check(&script.history, timeline.as_ref(), &Floors::of(&script.history));
    assert!(report.checked.is_empty() && report.obligations.is_empty(), "{report:?}");
}
