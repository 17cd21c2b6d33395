//! Tests with a correct server, and with each way in which one can go wrong.

use detsim_record::{
    App, Blob, Body, ClientId, Compare, Event, FaultEvent, Finding, MemberIndex, MemberName,
    Operator, Outcome, Put, Range, RangeReply, Target, Txn, TxnOp, TxnReply, Watch, WatchMessage,
};

use super::*;
use crate::check::tests::script::{Script, found_one, kv, put, us};
use crate::check::{Selection, all};

const SERVER: MemberIndex = MemberIndex(3);

/// The history of a server that has set `k` to 1, 2 and 3 at the revisions 2 to 4, and then gives
/// more answers. A proxy has forwarded these writes into a namespace, and somebody else has then
/// written `other` at revision 5.
fn history_of(is_proxy: bool, more: impl Fn(&mut Script)) -> History {
    let (mut cluster, mut served) = (Script::new(), Script::new());
    for number in 1..=3 {
        served.put(10 * number, 10 * number + 5, "k", &number.to_string(), number as i64 + 1);
        cluster.put(
            10 * number + 1,
            10 * number + 4,
            "ns/k",
            &number.to_string(),
            number as i64 + 1,
        );
    }
    cluster.put(40, 45, "ns/other", "1", 5);
    more(&mut served);
    for operation in &mut served.history.operations {
        (operation.member, operation.client) = (SERVER, ClientId(1));
        if let Some(Outcome::Ok(reply)) = &mut operation.outcome {
            reply.header.cluster_id = if is_proxy { 1 } else { 2 };
        }
    }
    let mut history = cluster.history;
    history.members.extend(["server", "client"].map(|it| MemberName(it.to_owned())));
    history.apps = [3, 4].map(|it| App { host: Some(MemberIndex(it)), ..App::default() }).into();
    history.apps[0].clients = (0..3).map(ClientId).collect();
    history.ended = served.history.ended;
    history.between_apps = Some(Box::new(served.history));
    history
}

/// The rules that are violated in [`history_of`].
fn found(is_proxy: bool, more: impl Fn(&mut Script)) -> Vec<String> {
    let mut history = history_of(is_proxy, more);
    history.append_served();
    let reports = all(&history, None, &Selection::of(&[Checker::Linearizability, Checker::App]));
    let findings = Vec::from_iter(reports.into_iter().flat_map(|it| it.findings));
    for cited in findings.iter().map(|finding| finding.operations.last().unwrap()) {
        assert_eq!(history.operations[cited.0 as usize].member, SERVER);
    }
    findings.into_iter().map(|it| it.rule.name().to_owned()).collect()
}

/// The rules that a store and a proxy violate.
fn of_both(more: impl Fn(&mut Script)) -> [String; 2] {
    [false, true].map(|is_proxy| found(is_proxy, &more).join(" "))
}

fn read(key: &str, pair: Option<(&str, i64)>, revision: i64) -> [String; 2] {
    of_both(|it| _ = it.get(50, 55, key, pair.map(|it| kv(key, it.0, 2, it.1, it.1 - 1)), revision))
}

#[test]
fn a_read_shows_the_latest_acknowledged_change() {
    assert_eq!(read("k", Some(("3", 4)), 5), ["", ""]);
    assert_eq!(read("k", Some(("3", 4)), 4), ["", ""]);
    assert_eq!(read("k", Some(("2", 3)), 3), ["stale-read"; 2]);
    assert_eq!(read("k", None, 5), ["stale-read"; 2]);
    assert_eq!(read("k", Some(("9", 4)), 5), ["wrong-reply"; 2]);
}

#[test]
fn a_concurrent_or_serializable_read_may_be_older() {
    let old = || Some(kv("k", "2", 2, 3, 2));
    assert_eq!(of_both(|it| _ = it.get(33, 55, "k", old(), 3)), ["", ""]);
    let range = Range { key: Blob::text("k"), serializable: true, ..Default::default() };
    let at = |revision| {
        of_both(|it| _ = it.ok(50, 55, Call::Range(range.clone()), revision, found_one(old())))
    };
    assert_eq!(at(3), ["", ""]);
    assert_eq!(at(4), ["stale-read"; 2]);
}

#[test]
fn only_a_proxy_must_agree_with_the_cluster() {
    assert_eq!(read("other", None, 4), ["", "stale-read"]);
    assert_eq!(read("own", Some(("1", 5)), 5), ["", "wrong-reply"]);
    assert_eq!(of_both(|it| _ = it.put(50, 55, "k", "4", 6)), ["", "lost-write"]);
}

#[test]
fn every_field_of_a_proxys_answer_is_compared_with_the_model() {
    let edits: [fn(&mut RangeReply); 6] = [
        |reply| reply.kvs[0].version += 1,
        |reply| reply.kvs[0].create_revision += 1,
        |reply| reply.kvs[0].lease = 7,
        |reply| reply.kvs.reverse(),
        |reply| reply.count += 1,
        |reply| reply.more = true,
    ];
    let listed = |edit: fn(&mut RangeReply)| {
        of_both(|served| {
            let range =
                Range { key: Blob::text("a"), range_end: Blob::text("z"), ..Range::default() };
            let kvs = vec![kv("k", "3", 2, 4, 3), kv("other", "1", 5, 5, 1)];
            let mut reply = RangeReply { kvs, count: 2, more: false };
            edit(&mut reply);
            served.ok(50, 55, Call::Range(range), 5, Body::Range(reply));
        })
    };
    assert_eq!(listed(|_| {}), ["", ""]);
    for edit in edits {
        assert_eq!(listed(edit), ["", "wrong-reply"]);
    }
}

#[test]
fn the_answer_to_a_write_through_a_proxy_is_compared_with_the_model() {
    let lacks_previous = |served: &mut Script| {
        let Call::Put(last) = &mut served.history.operations[2].call else { unreachable!() };
        last.prev_kv = true;
    };
    assert_eq!(of_both(lacks_previous), ["", "wrong-reply"]);
}

#[test]
fn a_store_may_delete_keys_that_no_client_has_seen_and_in_any_order() {
    let watched = |second: &[&str]| {
        found(false, |served| {
            for keys in [&["y", "x"], second] {
                let watch =
                    Watch { key: Blob::text("x"), range_end: Blob::text("z"), ..Watch::default() };
                let op = served.invoke(50, Call::Watch(watch));
                served.watched(
                    op,
                    51,
                    WatchMessage { revision: 4, created: true, ..Default::default() },
                );
                let deleted = |key: &&str| Event {
                    is_delete: true,
                    kv: kv(key, "old", 1, 5, 0),
                    prev_kv: None,
                };
                let events = keys.iter().map(deleted).collect();
                served.watched(op, 52, WatchMessage { revision: 5, events, ..Default::default() });
            }
        })
    };
    assert_eq!(watched(&["y", "x"]), [""; 0]);
    assert_eq!(watched(&["y"]), ["atomic"]);
}

/// The finding for a read that misses the write of 30 to 35 microseconds, if the server loses power
/// at `power_lost`, and starts at 45. The cluster's timeline is unknown.
fn missed_after_restart(is_proxy: bool, power_lost: u64) -> Finding {
    let old = || Some(kv("k", "2", 2, 3, 2));
    let history = history_of(is_proxy, |served| _ = served.get(50, 55, "k", old(), 3));
    let mut script = Script { history, ..Script::default() };
    script.nemesis_event(power_lost, SERVER.0, &[FaultEvent::PowerLost(SERVER)]);
    script.nemesis_event(45, SERVER.0, &[FaultEvent::Started(SERVER)]);
    check(&script.history, &Served::all(&script.history)[0], None).findings.remove(0)
}

#[test]
fn only_a_server_with_its_own_data_loses_a_write_in_a_restart() {
    assert_eq!(missed_after_restart(false, 40).rule.name(), "lost-write");
    assert_eq!(missed_after_restart(true, 40).rule.name(), "stale-read");
}

#[test]
fn only_a_power_loss_after_a_write_is_blamed_for_its_loss() {
    assert!(missed_after_restart(false, 40).explanation.contains("the power failed"));
    assert!(!missed_after_restart(false, 5).explanation.contains("the power failed"));
}

#[test]
fn a_finding_cites_the_write_and_not_another_request_with_its_revision() {
    let history = history_of(false, |served| {
        let nothing = Body::DeleteRange { deleted: 0, prev_kvs: Vec::new() };
        let delete = detsim_record::DeleteRange { key: Blob::text("absent"), ..Default::default() };
        served.ok(46, 49, Call::DeleteRange(delete), 5, nothing);
        served.put(47, 48, "k", "4", 5);
        served.get(50, 55, "k", Some(kv("k", "3", 2, 4, 3)), 5);
    });
    let finding = check(&history, &Served::all(&history)[0], None).findings.remove(0);
    let first = history.operations.len() as u32;
    assert_eq!(finding.operations, [OpId(first + 4), OpId(first + 5)]);
}

#[test]
fn a_write_needs_a_new_revision() {
    assert_eq!(of_both(|it| _ = it.put(50, 55, "k", "3", 4)), ["wrong-revision"; 2]);
}

#[test]
fn a_write_of_unknown_outcome_may_show_or_not() {
    for (value, revision) in [("3", 4), ("4", 5)] {
        let rules = found(false, |served| {
            served.invoke(46, put("k", "4"));
            served.get(50, 55, "k", Some(kv("k", value, 2, revision, 0)), revision);
        });
        assert_eq!(rules, [""; 0]);
    }
}

#[test]
fn a_transaction_takes_the_right_branch() {
    let compared = |revision, succeeded| {
        of_both(|served| {
            let (key, range_end, target) =
                (Blob::text("k"), Blob::default(), Target::Mod(revision));
            let compare = vec![Compare { key, range_end, operator: Operator::Equal, target }];
            let call = Call::Txn(Box::new(Txn { compare, ..Txn::default() }));
            served.ok(50, 55, call, 5, Body::Txn(TxnReply { succeeded, responses: Vec::new() }));
        })
    };
    assert_eq!(compared(4, true), ["", ""]);
    assert_eq!(compared(3, true), ["stale-read"; 2]);
    assert_eq!(compared(4, false), ["", "wrong-reply"]);
}

#[test]
fn a_store_may_leave_out_the_response_of_a_put() {
    let rules = found(false, |served| {
        let (key, range_end, target) = (Blob::text("k"), Blob::default(), Target::Mod(4));
        let success = vec![TxnOp::Put(Put { key: key.clone(), ..Put::default() })];
        let compare = vec![Compare { key, range_end, operator: Operator::Equal, target }];
        let call = Call::Txn(Box::new(Txn { compare, success, ..Txn::default() }));
        served.ok(50, 55, call, 5, Body::Txn(TxnReply { succeeded: true, responses: Vec::new() }));
        served.get(60, 65, "k", Some(kv("k", "", 2, 5, 0)), 5);
    });
    assert_eq!(rules, [""; 0]);
}

#[test]
fn a_watch_delivers_each_change_once_in_order_and_in_the_end() {
    let watched = |revisions: &[i64], seconds: u64| {
        of_both(|served| {
            let op =
                served.invoke(1, Call::Watch(Watch { key: Blob::text("k"), ..Watch::default() }));
            served.watched(
                op,
                2,
                WatchMessage { revision: 1, created: true, ..Default::default() },
            );
            for &revision in revisions {
                let kv = kv("k", &(revision - 1).to_string(), 2, revision, revision - 1);
                let events = vec![Event { is_delete: false, kv, prev_kv: None }];
                served.watched(op, 50, WatchMessage { revision, events, ..Default::default() });
            }
            served.history.ended = us(seconds * 1_000_000);
        })
    };
    assert_eq!(watched(&[2, 3, 4], 60), ["", ""]);
    assert_eq!(watched(&[2, 3], 1), ["", ""]);
    assert_eq!(watched(&[2, 3], 60), ["undelivered"; 2]);
    assert_eq!(watched(&[3, 4], 1), ["resumable"; 2]);
    for wrong in [&[2, 4][..], &[2, 4, 3]] {
        assert_eq!(watched(wrong, 1), ["reliable"; 2], "{wrong:?}");
    }
    assert_eq!(watched(&[2, 3, 3, 4], 1), ["unique"; 2]);
}
