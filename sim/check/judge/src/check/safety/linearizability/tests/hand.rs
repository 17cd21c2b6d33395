//! Handwritten histories: a valid and an invalid one for each rule.

use detsim_record::{Blob, Body, Call, Command, OpId, Put, Range, Txn, TxnOp};

use super::*;
use crate::check::tests::script::{Script, found_one, get, kv, put};

/// Rules found by search, then by witness if a log was written.
fn rules(script: &Script) -> (Vec<String>, Vec<String>) {
    let by_rule = |report: CheckReport| -> Vec<String> {
        report.findings.into_iter().map(|finding| finding.rule.name().to_owned()).collect()
    };
    let alone = check(&script.history, None, 100_000);
    assert!(!alone.report.undecided);
    let with_log = check(&script.history, Some(&script.internals), 100_000);
    (by_rule(alone.report), by_rule(with_log.report))
}

fn rule(rule: &str) -> Vec<String> {
    vec![rule.to_owned()]
}

#[test]
fn a_read_may_see_either_side_of_a_concurrent_write() {
    for (found, revision) in [(None, 1), (Some(kv("a", "1", 2, 2, 1)), 2)] {
        let mut script = Script::new();
        let write = script.put(10, 30, "a", "1", 2);
        script.get(15, 20, "a", found, revision);
        script.log(25, write);
        assert_eq!(rules(&script), (vec![], vec![]));
    }
}

#[test]
fn a_read_after_a_write_must_see_it() {
    let mut script = Script::new();
    let write = script.put(10, 20, "a", "1", 2);
    script.get(30, 40, "a", None, 1);
    script.log(15, write);
    assert_eq!(rules(&script), (rule("stale-read"), rule("stale-read")));
    let outcome = check(&script.history, Some(&script.internals), 1_000);
    assert_eq!(
        outcome.report.findings[0].explanation,
        "op 1 (get a) returned revision 1, although op 0 (put a = 1) had returned revision 2 and \
         had completed 0.010 ms before op 1 began"
    );
    assert_eq!(outcome.report.findings[0].operations, [OpId(0), OpId(1)]);
}

#[test]
fn a_wrong_read_does_not_put_a_later_one_out_of_order() {
    let mut script = Script::new();
    let first = script.put(10, 20, "a", "1", 2);
    let wrong = script.get(30, 40, "a", Some(kv("a", "x", 2, 2, 1)), 2);
    script.get(50, 60, "a", Some(kv("a", "1", 2, 2, 1)), 2);
    let compact = Call::Compact { revision: 1, physical: false };
    let compaction = script.ok(70, 80, compact, 2, Body::Compact);
    let second = script.put(90, 100, "a", "2", 3);
    for (at, op) in [(15, first), (75, compaction), (95, second)] {
        script.log(at, op);
    }
    let findings = check(&script.history, Some(&script.internals), 1_000).report.findings;
    assert_eq!(findings.len(), 1, "{findings:?}");
    assert!(findings[0].operations.contains(&wrong));
}

#[test]
fn two_reads_may_not_go_back_in_time() {
    let mut script = Script::new();
    let write = script.put(10, 90, "a", "1", 2);
    script.get(20, 30, "a", Some(kv("a", "1", 2, 2, 1)), 2);
    script.get(40, 50, "a", None, 1);
    script.log(15, write);
    assert_eq!(rules(&script), (rule("stale-read"), rule("stale-read")));
}

#[test]
fn a_read_of_a_write_not_yet_invoked_is_a_future_read() {
    let mut script = Script::new();
    script.get(10, 20, "a", Some(kv("a", "1", 2, 2, 1)), 2);
    let write = script.put(30, 40, "a", "1", 2);
    script.log(35, write);
    let (searched, witnessed) = rules(&script);
    assert_eq!(searched.len(), 1);
    assert_eq!(witnessed, rule("real-time-order"));
}

#[test]
fn an_acknowledged_write_that_is_not_in_the_log_is_lost() {
    let mut script = Script::new();
    let first = script.put(10, 20, "a", "1", 2);
    script.put(30, 40, "a", "2", 3);
    script.log(15, first);
    assert_eq!(rules(&script), (vec![], rule("lost-write")));
    script.get(50, 60, "a", Some(kv("a", "1", 2, 2, 1)), 2);
    assert_eq!(
        rules(&script),
        (rule("stale-read"), [rule("stale-read"), rule("lost-write")].concat())
    );
}

#[test]
fn every_operation_behind_an_acknowledged_revision_is_reported_and_no_put_as_a_stale_read() {
    let mut script = Script::new();
    script.put(10, 20, "a", "1", 2);
    script.put(30, 40, "a", "2", 3);
    script.get(50, 60, "a", Some(kv("a", "1", 2, 2, 1)), 2);
    script.get(70, 80, "a", Some(kv("a", "1", 2, 2, 1)), 2);
    script.put(90, 100, "b", "1", 3);
    assert_eq!(rules(&script).0, ["stale-read", "stale-read", "wrong-revision"]);
}

#[test]
fn concurrent_puts_with_one_revision_are_no_stale_read() {
    let mut script = Script::new();
    script.put(10, 40, "a", "1", 2);
    script.put(20, 30, "b", "1", 2);
    assert_eq!(rules(&script).0, rule("wrong-revision"));
}

#[test]
fn a_write_takes_effect_at_most_once() {
    let mut script = Script::new();
    let write = script.invoke(10, put("a", "1"));
    script.unknown(write, 20);
    script.get(30, 40, "a", Some(kv("a", "1", 2, 3, 2)), 3);
    script.log(12, write);
    script.log(13, write);
    let (searched, witnessed) = rules(&script);
    assert_eq!(searched.len(), 1);
    assert_eq!(witnessed, rule("double-write"));
}

#[test]
fn an_unknown_write_may_take_effect_late_or_never() {
    for effect in [false, true] {
        let mut script = Script::new();
        let write = script.invoke(10, put("a", "1"));
        script.unknown(write, 20);
        script.get(30, 40, "a", None, 1);
        if effect {
            script.get(50, 60, "a", Some(kv("a", "1", 2, 2, 1)), 2);
            script.log(45, write);
        } else {
            script.entry(45, Command::TermStart, None);
        }
        assert_eq!(rules(&script), (vec![], vec![]));
    }
}

#[test]
fn a_failed_write_must_not_take_effect() {
    let mut script = Script::new();
    let write = script.invoke(10, put("a", "1"));
    script.fail(write, 20, "etcdserver: too many requests");
    script.get(30, 40, "a", Some(kv("a", "1", 2, 2, 1)), 2);
    script.log(15, write);
    let (searched, witnessed) = rules(&script);
    assert_eq!(searched.len(), 1);
    assert_eq!(witnessed, ["failed-write-applied", "aborted-read"]);
}

#[test]
fn a_failed_transaction_that_changes_nothing_may_be_applied_late() {
    let mut script = Script::new();
    let reading = Txn {
        success: vec![TxnOp::Range(Range { key: Blob::text("a"), ..Range::default() })],
        ..Txn::default()
    };
    let nested = Txn { success: vec![TxnOp::Txn(reading)], ..Txn::default() };
    let read = script.invoke(10, Call::Txn(Box::new(nested)));
    script.fail(read, 20, "context deadline exceeded");
    let write = script.put(30, 40, "a", "1", 2);
    script.log(35, write);
    script.log(50, read);
    let later = script.put(60, 70, "a", "2", 3);
    script.log(65, later);
    assert_eq!(rules(&script), (vec![], vec![]));
}

#[test]
fn a_write_at_the_limit_of_the_quota_may_take_effect() {
    let mut script = Script::new();
    let write = script.invoke(10, put("a", "1"));
    script.fail(write, 20, "etcdserver: mvcc: database space exceeded");
    script.get(30, 40, "a", Some(kv("a", "1", 2, 2, 1)), 2);
    script.log(15, write);
    assert_eq!(rules(&script), (vec![], vec![]));
}

#[test]
fn a_logged_write_without_an_operation_is_reported() {
    let mut script = Script::new();
    script.entry(5, Command::Client(put("a", "1")), None);
    script.get(10, 20, "a", Some(kv("a", "1", 2, 2, 1)), 2);
    let (searched, witnessed) = rules(&script);
    assert_eq!(searched.len(), 1);
    assert_eq!(witnessed, ["unowed-write", "unwritten-value"]);
}

#[test]
fn a_refusal_must_be_justified_within_its_interval() {
    let grant = Call::LeaseGrant { id: 7, ttl_s: 10 };
    let attach = Call::Put(detsim_record::Put {
        lease: 7,
        key: detsim_record::Blob::text("a"),
        ..Default::default()
    });
    for (invoked, good) in [(15, true), (25, false)] {
        let mut script = Script::new();
        let body = Body::LeaseGrant { id: 7, ttl_s: 10 };
        let granted = script.ok(10, 20, grant.clone(), 1, body);
        let refused = script.invoke(invoked, attach.clone());
        script.fail(refused, 30, "etcdserver: requested lease not found");
        // Only an expiry could explain the late refusal, and the log has none.
        script.log(18, granted);
        let (searched, witnessed) = rules(&script);
        assert_eq!(searched, Vec::<String>::new());
        assert_eq!(witnessed, if good { vec![] } else { rule("wrong-reply") });
    }
}

#[test]
fn an_invalid_request_must_not_succeed() {
    let mut script = Script::new();
    script.ok(10, 20, get(""), 1, crate::check::tests::script::found_one(None));
    script.entry(5, Command::TermStart, None);
    let (searched, witnessed) = rules(&script);
    assert_eq!((searched, witnessed), (rule("wrong-reply"), rule("wrong-reply")));
}

#[test]
fn a_read_of_a_refused_write_cites_that_write() {
    let mut script = Script::new();
    let refused = script.invoke(10, put("a", "1"));
    script.fail(refused, 20, "etcdserver: too many requests");
    let read = script.get(30, 40, "a", Some(kv("a", "1", 2, 2, 1)), 2);
    let findings = check(&script.history, None, 1_000).report.findings;
    assert_eq!(
        (findings[0].rule.name(), &findings[0].operations[..]),
        ("aborted-read", &[refused, read][..])
    );
}

#[test]
fn a_write_is_lost_only_if_it_is_missing() {
    let mut script = Script::new();
    script.put(10, 20, "a", "1", 2);
    script.put(30, 40, "b", "1", 2);
    assert_eq!(rules(&script).0, ["wrong-revision"]);
    script.get(50, 60, "a", None, 2);
    assert_eq!(rules(&script).0, ["lost-write", "wrong-revision"]);
    script.get(70, 80, "a", Some(kv("a", "1", 2, 2, 1)), 2);
    assert_eq!(rules(&script).0, ["stale-read", "wrong-revision"]);
}

#[test]
fn an_anomaly_is_found_although_the_search_gives_up() {
    let mut script = Script::new();
    script.put(10, 20, "a", "1", 2);
    script.get(30, 40, "a", Some(kv("a", "never", 2, 2, 1)), 2);
    let report = check(&script.history, None, 0).report;
    assert!(report.undecided && report.findings[0].rule.name() == "unwritten-value", "{report:?}");
}

#[test]
fn a_read_must_see_what_a_serializable_read_has_shown() {
    let mut script = Script::new();
    let write = script.invoke(10, put("a", "1"));
    script.unknown(write, 20);
    script.log(15, write);
    let local = Range { key: Blob::text("a"), serializable: true, ..Range::default() };
    script.ok(30, 40, Call::Range(local), 2, found_one(Some(kv("a", "1", 2, 2, 1))));
    script.get(50, 60, "a", None, 1);
    assert_eq!(rules(&script).1, rule("stale-read"));
}

#[test]
fn wrong_answers_cite_the_refused_write_after_which_they_began() {
    let mut script = Script::new();
    let leased = Put { key: Blob::text("a"), lease: 7, ..Put::default() };
    let refused = script.invoke(10, Call::Put(leased));
    script.fail(refused, 20, "etcdserver: requested lease not found");
    script.log(15, refused);
    let next = script.put(30, 40, "b", "1", 3);
    script.log(35, next);
    let report = check(&script.history, Some(&script.internals), 1_000).report;
    assert_eq!(report.findings[0].operations, [refused, next]);
}
