//! Handwritten watches: a valid one, and a violation of each guarantee.
//!
//! Long because each guarantee has its own cases, on one small store.

use detsim_record::{
    Blob, Body, Call, DeleteRange, Effect, Event, Fault, FaultEvent, FaultKind, KeyValue, LinkEnd,
    MemberIndex, Put, RaftState, Severity, Txn, TxnOp, TxnOpReply, TxnReply, Watch, WatchMessage,
};

use super::*;
use crate::check::safety::linearizability;
use crate::check::tests::script::{self, Script, begins, follower, kv, us};

fn check(
    history: &History,
    internals: Option<&Internals>,
    timeline: Option<&Timeline>,
) -> CheckReport {
    super::check(history, internals, timeline, &Health::of(history, internals, &[]))
}

/// A store in which `a` and `b` are put, `a` again, both in one transaction, and `a` is deleted, at
/// revisions 2 to 6.
fn store() -> Script {
    let mut script = Script::new();
    script.put(10, 11, "a", "1", 2);
    script.put(20, 21, "b", "2", 3);
    script.put(30, 31, "a", "3", 4);
    let put = |key: &str, value: &str| {
        TxnOp::Put(Put { key: Blob::text(key), value: Blob::text(value), ..Put::default() })
    };
    let call =
        Call::Txn(Box::new(Txn { success: vec![put("b", "4"), put("a", "5")], ..Txn::default() }));
    let done = TxnOpReply::Put { revision: 5, prev_kv: None };
    let body = Body::Txn(TxnReply { succeeded: true, responses: vec![done.clone(), done] });
    script.ok(40, 41, call, 5, body);
    let call = Call::DeleteRange(DeleteRange { key: Blob::text("a"), ..DeleteRange::default() });
    script.ok(50, 51, call, 6, Body::DeleteRange { deleted: 1, prev_kvs: Vec::new() });
    script
}

fn all() -> Watch {
    Watch {
        key: Blob::text("a"),
        range_end: Blob::text("\0"),
        start_revision: 2,
        ..Watch::default()
    }
}

fn created(revision: i64) -> WatchMessage {
    WatchMessage { created: true, revision, ..WatchMessage::default() }
}

fn batch(events: &[Event]) -> WatchMessage {
    let revision = events.iter().map(|event| event.kv.mod_revision).max().unwrap_or(0);
    WatchMessage { revision, events: events.to_vec(), ..WatchMessage::default() }
}

fn reported(revision: i64) -> WatchMessage {
    WatchMessage { revision, progress: true, ..WatchMessage::default() }
}

fn event(kv: KeyValue) -> Event {
    Event { is_delete: false, kv, prev_kv: None }
}

fn deleted(key: &str, revision: i64) -> Event {
    let kv = KeyValue { key: Blob::text(key), mod_revision: revision, ..KeyValue::default() };
    Event { is_delete: true, kv, prev_kv: None }
}

/// The five batches of a watch on everything.
fn batches() -> Vec<WatchMessage> {
    let at_5 = [event(kv("b", "4", 3, 5, 2)), event(kv("a", "5", 2, 5, 3))];
    vec![
        batch(&[event(kv("a", "1", 2, 2, 1))]),
        batch(&[event(kv("b", "2", 3, 3, 1))]),
        batch(&[event(kv("a", "3", 2, 4, 2))]),
        batch(&at_5),
        batch(&[deleted("a", 6)]),
    ]
}

fn watch(mut script: Script, watch: Watch, messages: Vec<WatchMessage>) -> CheckReport {
    let op = script.invoke(5, Call::Watch(watch));
    for (index, message) in messages.into_iter().enumerate() {
        script.watched(op, 60 + index as u64, message);
    }
    let timeline = linearizability::check(&script.history, None, 100_000).timeline;
    let timeline = timeline.expect("the store is linearizable");
    check(&script.history, Some(&script.internals), Some(&timeline))
}

fn rules_of(messages: Vec<WatchMessage>) -> Vec<String> {
    rules(watch(store(), all(), messages))
}

fn rules(report: CheckReport) -> Vec<String> {
    report.findings.into_iter().map(|finding| finding.rule.name().to_owned()).collect()
}

fn with_created(batches: Vec<WatchMessage>) -> Vec<WatchMessage> {
    let mut messages = vec![created(2)];
    messages.extend(batches);
    messages
}

#[test]
fn a_watch_that_delivers_everything_passes() {
    let mut messages = with_created(batches());
    messages.push(reported(6));
    assert_eq!(rules_of(messages), Vec::<String>::new());
}

#[test]
fn a_watch_from_a_negative_revision_is_refused() {
    let from_below =
        |message| rules(watch(store(), Watch { start_revision: -1, ..all() }, message));
    assert_eq!(from_below(vec![created(6)]), ["not-refused"]);
    let cancel_reason = "etcdserver: mvcc: required revision has been compacted".to_owned();
    let refusal = WatchMessage { canceled: true, cancel_reason, ..created(6) };
    assert_eq!(from_below(vec![refusal]), [""; 0]);
}

#[test]
fn catching_up_may_take_several_revisions_at_once() {
    let events: Vec<Event> = batches().into_iter().flat_map(|batch| batch.events).collect();
    assert_eq!(rules_of(with_created(vec![batch(&events)])), Vec::<String>::new());
}

#[test]
fn created_comes_first_and_nothing_follows_a_cancellation() {
    assert_eq!(rules_of(batches()), ["created-first"]);
    let cancel = WatchMessage { revision: 6, canceled: true, ..WatchMessage::default() };
    let mut messages = with_created(vec![cancel]);
    messages.extend(batches().into_iter().take(1));
    assert_eq!(rules_of(messages), ["cancel-reason", "after-cancel"]);
}

#[test]
fn order_and_repetition_are_noticed() {
    let mut swapped = batches();
    swapped.swap(1, 2);
    assert_eq!(rules_of(with_created(swapped)), ["reliable", "header", "ordered"]);
    let mut repeated = batches();
    repeated.insert(1, repeated[0].clone());
    assert_eq!(rules_of(with_created(repeated)), ["unique"]);
    let mut turned = batches();
    turned[3].events.reverse();
    assert_eq!(rules_of(with_created(turned)), ["ordered"]);
}

#[test]
fn gaps_are_noticed_at_the_start_and_in_the_middle() {
    let mut headless = batches();
    headless.remove(0);
    assert_eq!(rules_of(with_created(headless)), ["resumable"]);
    let mut holed = batches();
    holed.remove(2);
    assert_eq!(rules_of(with_created(holed)), ["reliable"]);
}

#[test]
fn a_revision_comes_in_one_response() {
    let mut split = batches();
    let rest = split[3].events.split_off(1);
    split.insert(4, batch(&rest));
    assert_eq!(rules_of(with_created(split.clone())), ["atomic", "atomic"]);
    split[3].fragment = true;
    let fragmented = Watch { fragment: true, ..all() };
    let report = watch(store(), fragmented.clone(), with_created(split));
    assert_eq!(rules(report), Vec::<String>::new());
    let mut unfinished = batches();
    unfinished[0].fragment = true;
    assert_eq!(rules(watch(store(), fragmented, with_created(unfinished))), ["atomic"]);
}

#[test]
fn progress_promises_that_all_before_it_was_delivered() {
    let mut messages = with_created(batches());
    messages.insert(3, reported(4));
    assert_eq!(rules_of(messages), ["bookmarkable", "bookmarkable"]);
    let mut messages = with_created(batches());
    messages.insert(4, reported(4));
    assert_eq!(rules_of(messages), Vec::<String>::new());
    let late = Watch { start_revision: 5, ..all() };
    let report = watch(store(), late, vec![created(2), reported(3)]);
    assert_eq!(rules(report), ["bookmarkable"]);
}

#[test]
fn a_creation_may_overtake_the_progress_of_a_shared_stream_if_no_event_is_skipped() {
    let found = |stream, start_revision, progress| {
        let asked = Watch { stream, start_revision, ..all() };
        rules(watch(store(), asked, vec![created(3), reported(progress)]))
    };
    assert!(found(1, 6, 3).is_empty() && found(1, 0, 2).is_empty());
    assert_eq!(found(1, 2, 3), ["overtaken-progress"]);
    for (stream, start_revision, progress) in [(0, 6, 3), (1, 6, 4), (0, 2, 3)] {
        assert_eq!(found(stream, start_revision, progress), ["bookmarkable"]);
    }
}

#[test]
fn only_progress_that_a_creation_has_overtaken_may_precede_a_compaction_error() {
    let found = |stream, progress| {
        let mut store = store();
        store.ok(60, 61, Call::Compact { revision: 4, physical: false }, 6, Body::Compact);
        let asked = Watch { key: Blob::text("c"), stream, ..all() };
        let error = WatchMessage { canceled: true, compact_revision: 4, ..WatchMessage::default() };
        rules(watch(store, asked, vec![created(5), reported(progress), error]))
    };
    assert_eq!(found(1, 5), [""; 0]);
    assert_eq!(found(0, 5), ["cancel-reason"]);
    assert_eq!(found(1, 6), ["cancel-reason"]);
}

#[test]
fn events_must_match_the_timeline() {
    let mut wrong = batches();
    wrong[2].events[0].kv.value = Blob::text("x");
    assert_eq!(rules_of(with_created(wrong)), ["wrong-event"]);
    let mut reborn = batches();
    reborn[2].events[0].kv.version = 1;
    assert_eq!(rules_of(with_created(reborn)), ["is-create", "wrong-event"]);
}

#[test]
fn filters_hold() {
    let mut messages = with_created(batches());
    let only_deletes = Watch { no_put: true, ..all() };
    let report = watch(store(), only_deletes.clone(), std::mem::take(&mut messages));
    assert!(rules(report).iter().all(|rule| rule == "filter"));
    let report = watch(store(), only_deletes, vec![created(2), batch(&[deleted("a", 6)])]);
    assert_eq!(rules(report), Vec::<String>::new());
    let one = Watch { range_end: Blob::default(), ..all() };
    let messages = with_created(batches().into_iter().take(2).collect());
    assert_eq!(rules(watch(store(), one, messages)), ["filter"]);
}

#[test]
fn prev_kv_must_be_the_previous_version() {
    let wants = Watch { prev_kv: true, start_revision: 3, ..all() };
    let mut messages: Vec<WatchMessage> = batches().into_iter().skip(1).collect();
    messages[1].events[0].prev_kv = Some(kv("a", "1", 2, 2, 1));
    messages[2].events[0].prev_kv = Some(kv("b", "2", 3, 3, 1));
    messages[2].events[1].prev_kv = Some(kv("a", "3", 2, 4, 2));
    messages[3].events[0].prev_kv = Some(kv("a", "5", 2, 5, 3));
    let run = |messages| rules(watch(store(), wants.clone(), with_created(messages)));
    assert_eq!(run(messages.clone()), Vec::<String>::new());
    let mut wrong = messages.clone();
    wrong[1].events[0].prev_kv = Some(kv("a", "0", 2, 2, 1));
    assert_eq!(run(wrong), ["prev-kv"]);
    let mut missing = messages.clone();
    missing[3].events[0].prev_kv = None;
    assert_eq!(run(missing), ["prev-kv"]);
    let unwanted = watch(store(), Watch { start_revision: 3, ..all() }, with_created(messages));
    assert_eq!(rules(unwanted), ["prev-kv"; 4]);
}

#[test]
fn an_event_may_lack_its_previous_value_only_after_the_client_has_canceled() {
    for (canceled, broken) in [(60, vec![]), (70, vec!["prev-kv"])] {
        let mut script = store();
        let wants = Watch { prev_kv: true, start_revision: 4, ..all() };
        let op = script.ok(5, canceled, Call::Watch(wants), 4, Body::WatchClosed);
        script.watched(op, 59, created(1));
        script.watched(op, 61, batches().remove(2));
        let timeline = linearizability::check(&script.history, None, 100_000).timeline;
        assert_eq!(rules(check(&script.history, None, timeline.as_ref())), broken);
    }
}

#[test]
fn headers_name_revisions_that_exist_and_never_go_back() {
    assert_eq!(rules_of(vec![created(9)]), ["header"]);
    let mut messages = with_created(batches());
    messages[1].revision = 4;
    assert_eq!(rules_of(messages), ["header"]);
}

#[test]
fn only_a_full_batch_may_have_an_older_header() {
    let with_batches_of = |revisions| {
        let (mut script, mut messages) = (store(), batches());
        script.history.settings.watch_batch_revisions = revisions;
        messages[0].revision = 6;
        messages[1] = batch(&[messages[1].events.clone(), messages.remove(2).events].concat());
        messages[2].revision = 6;
        rules(watch(script, all(), with_created(messages)))
    };
    assert_eq!(with_batches_of(2), [""; 0]);
    assert_eq!(with_batches_of(3), ["header"]);
}

#[test]
fn a_watch_may_start_before_its_created_revision() {
    // The `created` revision may be read after further writes.
    let mut messages = with_created(batches());
    messages[0].revision = 4;
    assert_eq!(rules_of(messages), Vec::<String>::new());
    // A watch from now may start at any revision its member had not returned before the request.
    let from_now = |requested: u64| {
        let mut script = store();
        let op = script.invoke(requested, Call::Watch(Watch { start_revision: 0, ..all() }));
        let messages = std::iter::once(created(5)).chain(batches().into_iter().skip(2));
        for (index, message) in messages.enumerate() {
            script.watched(op, 60 + index as u64, message);
        }
        let timeline = linearizability::check(&script.history, None, 100_000).timeline;
        rules(check(&script.history, None, timeline.as_ref()))
    };
    assert_eq!(from_now(25), Vec::<String>::new());
    assert_eq!(from_now(35), ["resumable"; 3]);
}

#[test]
fn a_watch_from_now_may_report_progress_from_before_its_creation_if_it_starts_there() {
    let found = |requested: u64, rest: &[WatchMessage]| {
        let mut script = store();
        let op = script.invoke(requested, Call::Watch(Watch { start_revision: 0, ..all() }));
        for (at, message) in (60..).zip([created(5), reported(3)].iter().chain(rest)) {
            script.watched(op, at, message.clone());
        }
        let timeline = linearizability::check(&script.history, None, 100_000).timeline;
        rules(check(&script.history, None, timeline.as_ref()))
    };
    assert_eq!(found(25, &batches()[2..]), [""; 0]);
    assert_eq!(found(35, &[]), ["bookmarkable"], "its member had already reported revision 4");
    assert!(!found(25, &batches()[4..]).is_empty(), "it has skipped revisions 4 and 5");
}

#[test]
fn a_cancellation_needs_a_reason() {
    let compacted = |revision| WatchMessage {
        canceled: true,
        compact_revision: revision,
        ..WatchMessage::default()
    };
    let run = |script: Script, start_revision, message| {
        let start = Watch { start_revision, ..all() };
        rules(watch(script, start, vec![created(6), message]))
    };
    assert_eq!(run(store(), 2, compacted(4)), ["cancel-reason"]);
    let with_compaction = || {
        let mut script = store();
        script.ok(52, 53, Call::Compact { revision: 4, physical: false }, 6, Body::Compact);
        script
    };
    assert_eq!(run(with_compaction(), 2, compacted(4)), Vec::<String>::new());
    assert_eq!(run(with_compaction(), 4, compacted(4)), ["cancel-reason"]);
    let refused = |text: &str| WatchMessage {
        created: true,
        canceled: true,
        revision: 6,
        cancel_reason: text.to_owned(),
        ..WatchMessage::default()
    };
    let alone = |watched: Watch, message| rules(watch(store(), watched, vec![message]));
    let empty = Watch { key: Blob::text("c"), range_end: Blob::text("a"), ..all() };
    assert_eq!(alone(empty, refused("mvcc: watcher range is empty")), Vec::<String>::new());
    assert_eq!(alone(all(), refused("mvcc: watcher range is empty")), ["cancel-reason"]);
}

#[test]
fn acknowledged_changes_are_delivered_after_healing() {
    let mut script = store();
    script.history.settings.recovery_within_ms = 1;
    script.history.healed = Some(us(100));
    script.history.survivors = MemberIndex::below(3).collect();
    script.history.ended = us(2_000);
    let complete = with_created(batches());
    let mut partial = complete.clone();
    partial.pop();
    assert_eq!(rules(watch(script.clone(), all(), complete)), Vec::<String>::new());
    let report = watch(script, all(), partial);
    assert_eq!(report.findings[0].severity, Severity::Liveness);
    assert_eq!(rules(report), ["undelivered"]);
}

#[test]
fn a_silently_severed_watch_need_not_deliver() {
    let report = |at: u64, fault_event: FaultEvent| {
        let mut script = store();
        script.history.settings.recovery_within_ms = 1;
        script.history.healed = Some(us(100));
        script.history.survivors = MemberIndex::below(3).collect();
        script.history.ended = us(2_000);
        script.nemesis_event(at, 0, &[fault_event]);
        let mut partial = with_created(batches());
        partial.pop();
        rules(watch(script, all(), partial))
    };
    let half_open = |from: LinkEnd, to: LinkEnd| {
        let (kind, members, links) = (FaultKind::HalfOpen, Vec::new(), vec![(from, to)]);
        let fault = Fault { id: 0, kind, members, links, rate_ppm: None };
        FaultEvent::Happens { fault, effect: Effect::new() }
    };
    assert_eq!(report(70, FaultEvent::PowerLost(MemberIndex(0))), Vec::<String>::new());
    assert_eq!(report(70, half_open(None, Some(MemberIndex(0)))), Vec::<String>::new());
    assert_eq!(report(70, half_open(Some(MemberIndex(0)), None)), ["undelivered"]);
    assert_eq!(report(70, begins(0, FaultKind::Pause, 0)), ["undelivered"]);
    assert_eq!(report(1, FaultEvent::PowerLost(MemberIndex(0))), ["undelivered"]);
}

#[test]
fn progress_requests_must_be_answered() {
    let mut script = store();
    script.history.settings.recovery_within_ms = 1_000;
    script.history.healed = Some(us(100));
    script.history.survivors = vec![MemberIndex(0)];
    script.history.ended = us(20_000_000);
    let asking = Watch { request_progress_ms: 100, ..all() };
    let report = watch(script.clone(), asking.clone(), with_created(batches()));
    assert_eq!(rules(report), ["progress-unanswered"]);
    let mut behind = script.clone();
    for revision in 7..300 {
        behind.put(100 + 2 * revision, 101 + 2 * revision, "z", "1", revision as i64);
    }
    for (revisions, rule) in [(1, None), (1_000, Some("progress-unanswered"))] {
        behind.history.settings.watch_batch_revisions = revisions;
        let filtered = Watch { start_revision: 1, no_put: true, no_delete: true, ..asking.clone() };
        let report = watch(behind.clone(), filtered, with_created(Vec::new()));
        assert_eq!(rules(report), Vec::from_iter(rule), "batches of {revisions}");
    }
    let mut shared = script.clone();
    let ahead = shared.invoke(6, Call::Watch(Watch { start_revision: 100, stream: 1, ..all() }));
    shared.watched(ahead, 100, with_created(Vec::new()).remove(0));
    for (stream, rule) in [(1, None), (2, Some("progress-unanswered"))] {
        let beside = Watch { stream, ..asking.clone() };
        let report = watch(shared.clone(), beside, with_created(batches()));
        assert_eq!(rules(report), Vec::from_iter(rule), "stream {stream}");
    }
    let op = script.invoke(5, Call::Watch(asking));
    for (index, message) in with_created(batches()).into_iter().enumerate() {
        script.watched(op, 60 + index as u64, message);
    }
    for second in 1..20 {
        script.watched(op, second * 1_000_000, reported(6));
    }
    script.history.ended = us(20_000_000);
    let timeline = linearizability::check(&script.history, None, 100_000).timeline;
    assert_eq!(rules(check(&script.history, None, timeline.as_ref())), Vec::<String>::new());
}

#[test]
fn without_a_timeline_messages_are_checked_against_each_other() {
    let mut script = store();
    let op = script.invoke(5, Call::Watch(all()));
    let mut messages = with_created(batches());
    messages.insert(2, messages[1].clone());
    messages.swap(3, 4);
    for (index, message) in messages.into_iter().enumerate() {
        script.watched(op, 60 + index as u64, message);
    }
    let report = check(&script.history, None, None);
    assert!(report.not_checked[0].text.starts_with("whether events match the writes"));
    assert_eq!(rules(report), ["unique", "header", "ordered"]);
}

/// Revision 7 is unobserved. A put of unknown outcome explains it, but so may one to a key
/// outside the watch.
#[test]
fn a_doubtful_change_need_not_be_delivered() {
    let later = |is_seen: bool, has_rival: bool| {
        let mut script = store();
        if has_rival {
            script.invoke(54, script::put("A", "6"));
        }
        let op = script.invoke(55, script::put("b", "6"));
        script.unknown(op, 90);
        script.put(70, 71, "c", "7", 8);
        if is_seen {
            let found = Some(kv("b", "6", 3, 7, 3));
            script.get(75, 76, "b", found, 8);
        }
        let mut messages = with_created(batches());
        messages.push(batch(&[event(kv("c", "7", 8, 8, 1))]));
        let op = script.invoke(5, Call::Watch(all()));
        for (index, message) in messages.into_iter().enumerate() {
            script.watched(op, 60 + 10 * index as u64, message);
        }
        let timeline = linearizability::check(&script.history, None, 100_000).timeline;
        rules(check(&script.history, None, Some(&timeline.expect("the store is linearizable"))))
    };
    assert_eq!(later(false, true), Vec::<String>::new());
    assert_eq!([later(true, true), later(false, false)], [["reliable"]; 2]);
}

#[test]
fn a_key_that_its_transaction_has_deleted_is_put_without_a_previous_value() {
    let old = kv("b", "4", 3, 5, 2);
    for (prev_kv, broken) in [(None, vec![]), (Some(old.clone()), vec!["prev-kv"])] {
        let (mut script, key, range_end) = (store(), Blob::text("b"), Blob::text("\0"));
        let delete = DeleteRange { key: key.clone(), range_end, ..DeleteRange::default() };
        let put = Put { key, value: Blob::text("6"), ..Put::default() };
        let success = vec![TxnOp::DeleteRange(delete), TxnOp::Put(put)];
        let responses = vec![
            TxnOpReply::DeleteRange { revision: 7, deleted: 1, prev_kvs: Vec::new() },
            TxnOpReply::Put { revision: 7, prev_kv: None },
        ];
        let call = Call::Txn(Box::new(Txn { success, ..Txn::default() }));
        script.ok(55, 56, call, 7, Body::Txn(TxnReply { succeeded: true, responses }));
        let gone = Event { prev_kv: Some(old.clone()), ..deleted("b", 7) };
        let events = batch(&[gone, Event { prev_kv, ..event(kv("b", "6", 7, 7, 1)) }]);
        let wants = Watch { prev_kv: true, start_revision: 7, ..all() };
        assert_eq!(rules(watch(script, wants, with_created(vec![events]))), broken);
    }
}

/// A doubtful change need not count in the version or `prev_kv` of the key's next event either.
#[test]
fn a_doubtful_change_need_not_be_the_previous_value() {
    let with = |before: KeyValue, is_delete: bool| {
        let mut script = store();
        script.invoke(54, script::put("A", "6"));
        let op = script.invoke(55, script::put("b", "6"));
        script.unknown(op, 90);
        let mut last = event(kv("b", "7", 3, 8, 3));
        if is_delete {
            last = deleted("b", 8);
            let key = Blob::text("b");
            let call = Call::DeleteRange(DeleteRange { key, ..DeleteRange::default() });
            let body = Body::DeleteRange { deleted: 1, prev_kvs: Vec::new() };
            script.ok(70, 71, call, 8, body);
        } else {
            script.put(70, 71, "b", "7", 8);
        }
        last.prev_kv = Some(before);
        let asking = Watch { prev_kv: true, start_revision: 8, ..all() };
        let op = script.invoke(72, Call::Watch(asking));
        for (index, message) in [created(8), batch(&[last])].into_iter().enumerate() {
            script.watched(op, 80 + index as u64, message);
        }
        let timeline = linearizability::check(&script.history, None, 100_000).timeline;
        rules(check(&script.history, None, Some(&timeline.expect("the store is linearizable"))))
    };
    for is_delete in [false, true] {
        assert_eq!(with(kv("b", "4", 3, 5, 2), is_delete), Vec::<String>::new());
        // No order explains this, so the rule depends on which one is taken.
        assert_eq!(with(kv("b", "2", 3, 3, 1), is_delete).len(), 1);
    }
}

/// A watch gets `messages` progress notifications from a member that lost its leader at 100 µs.
fn requiring_leader(watch: Watch, messages: u64, outcome: Option<&str>) -> Vec<String> {
    requiring_leader_in(store(), watch, messages, outcome)
}

fn requiring_leader_in(
    mut script: Script,
    watch: Watch,
    messages: u64,
    outcome: Option<&str>,
) -> Vec<String> {
    script.history.settings.recovery_within_ms = 1;
    script.internals.raft =
        vec![follower(1, 0), follower(2, 1), follower(100, 0), follower(900, 0)];
    let op = script.invoke(60, Call::Watch(watch));
    for (index, message) in with_created(batches()).into_iter().enumerate() {
        script.watched(op, 61 + index as u64, message);
    }
    for at in 0..messages {
        script.watched(op, 200 + 300 * at, reported(6));
    }
    if let Some(text) = outcome {
        script.fail(op, 3_000, text);
    }
    let timeline = linearizability::check(&script.history, None, 100_000).timeline;
    rules(check(&script.history, Some(&script.internals), timeline.as_ref()))
}

#[test]
fn a_require_leader_watch_ends_after_a_long_time_without_a_leader() {
    let strict = Watch { require_leader: true, ..all() };
    let no_leader = Some("etcdserver: no leader");
    assert_eq!(requiring_leader(strict.clone(), 3, no_leader), Vec::<String>::new());
    assert_eq!(requiring_leader(strict.clone(), 3, None), Vec::<String>::new());
    assert_eq!(requiring_leader(strict.clone(), 5, None), ["kept-without-leader"]);
    assert_eq!(requiring_leader(all(), 5, None), Vec::<String>::new());
    assert_eq!(requiring_leader(all(), 3, no_leader), ["cancel-reason"]);
    // A slow client may be reading responses that were sent earlier.
    let slow = Watch { drain_bytes_per_s: 1, ..strict };
    assert_eq!(requiring_leader(slow, 5, None), Vec::<String>::new());
}

#[test]
fn a_clock_fault_excuses_an_open_require_leader_watch_only_while_it_delays_timers() {
    let found = |fault: FaultEvent, ended: u64| {
        let mut script = store();
        script.nemesis_event(10, 0, &[fault]);
        script.nemesis_event(ended, 0, &[script::ends(0)]);
        requiring_leader_in(script, Watch { require_leader: true, ..all() }, 5, None).len()
    };
    let frozen = || script::drifts(0, 0, -1_000_000);
    assert_eq!((found(frozen(), 500), found(frozen(), 300)), (0, 1));
    assert_eq!(found(begins(0, FaultKind::Clock, 0), 2_000), 1, "the wall clock runs no timer");
}

#[test]
fn a_watch_must_not_end_with_no_leader_while_its_member_has_one() {
    let found = |stream, states: Vec<RaftState>| {
        let mut script = store();
        let watch = Watch { require_leader: true, stream, ..all() };
        let op = script.invoke(60, Call::Watch(watch));
        script.fail(op, 70, "etcdserver: no leader");
        script.internals.raft = states;
        rules(check(&script.history, Some(&script.internals), None))
    };
    assert_eq!(found(0, vec![follower(1, 1)]), ["cancel-reason"]);
    assert_eq!(found(0, vec![follower(1, 1), follower(65, 0)]), Vec::<String>::new());
    assert_eq!(found(0, vec![follower(1, 0), follower(65, 1)]), Vec::<String>::new());
    // The shared stream may have been closed before the watch joined it.
    assert_eq!(found(2, vec![follower(0, 0), follower(50, 1)]), Vec::<String>::new());
    assert_eq!(found(2, vec![follower(0, 1)]), ["cancel-reason"]);
}

#[test]
fn the_basis_of_the_check_is_reported_as_checked() {
    let report = watch(store(), all(), [vec![created(6)], batches()].concat());
    assert!(report.checked[1].starts_with("6 events of watches, against "), "{report:?}");
    assert!(!report.not_checked.iter().any(|it| it.text.contains("against")), "{report:?}");
}
