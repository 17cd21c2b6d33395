//! Requests that are too large for a step. The host asserts the budget of every step.

use pb::request_op::Request as Op;

use crate::api::{ApiError, Request, Response};
use crate::config::CompatVersion;
use crate::id::StreamId;
use crate::member::io::{Input, STEP_BUDGET, StreamItem, StreamKind, StreamMessage};
use crate::member::tests::cluster::Cluster;
use crate::member::tests::{SECOND, get, put, serializable, value};
use crate::member::work::WorkQueue;
use crate::proto::etcdserverpb as pb;

const KEYS: i64 = STEP_BUDGET as i64 + 1_000;
const LEASE: i64 = 7;

fn txn(ops: impl IntoIterator<Item = Op>) -> Request {
    let success = ops.into_iter().map(|op| pb::RequestOp { request: Some(op) }).collect();
    Request::Txn(pb::TxnRequest { success, ..Default::default() })
}

fn all() -> pb::RangeRequest {
    pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() }
}

fn delete_all() -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: false }
}

/// Members with databases, which hold `KEYS` keys of one lease.
fn filled(members: usize) -> Cluster {
    let mut cluster = Cluster::new(members);
    for config in &mut cluster.configs {
        (config.compat, config.max_txn_ops) = (CompatVersion::V3_7, 1_000);
        (config.snapshot_count, config.snapshot_catchup_entries) = (10, 5);
    }
    cluster.start_all();
    cluster.ask(0, Request::LeaseGrant(pb::LeaseGrantRequest { id: LEASE, ttl: 600 })).unwrap();
    for first in (0..KEYS).step_by(1_000) {
        let put = |number| {
            let key = format!("k{number:05}").into();
            let value = "v".into();
            Op::RequestPut(pb::PutRequest { key, value, lease: LEASE, ..Default::default() })
        };
        cluster.ask(0, txn((first..first + 1_000).map(put))).unwrap();
    }
    cluster
}

fn count(cluster: &mut Cluster, index: usize) -> i64 {
    match cluster.ask(index, Request::Range(pb::RangeRequest { count_only: true, ..all() })) {
        Ok(Response::Range(range)) => range.count,
        other => panic!("{other:?}"),
    }
}

fn leased(cluster: &mut Cluster) -> Vec<bytes::Bytes> {
    let request = pb::LeaseTimeToLiveRequest { id: LEASE, keys: true };
    match cluster.ask(0, Request::LeaseTimeToLive(request)) {
        Ok(Response::LeaseTimeToLive(lease)) => lease.keys,
        other => panic!("{other:?}"),
    }
}

fn queues(cluster: &Cluster) -> Vec<WorkQueue> {
    cluster.host(0).held_work.iter().flatten().map(|work| work.queue).collect()
}

#[test]
fn a_leader_keeps_leading_and_serving_while_a_large_deletion_runs() {
    let mut cluster = filled(3);
    let leader = cluster.leader().unwrap();
    let stream = cluster.open_with(leader, StreamKind::Watch, u64::MAX >> 2);
    let create =
        pb::WatchCreateRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
    let message = Box::new(StreamMessage::Watch(pb::WatchRequest { request_union }));
    cluster.input(leader, Input::StreamMessage { id: stream, message });
    // This compaction would still be removing versions while the store is forked.
    let revision = cluster.host(leader).member().revision().unwrap();
    cluster
        .ask(leader, Request::Compact(pb::CompactionRequest { revision, physical: false }))
        .unwrap();

    cluster.host_mut(leader).held_work = Some(Vec::new());
    let deletion = cluster.request(leader, Request::DeleteRange(delete_all()));
    let later = [put("k00000", "later"), get("k00001")].map(|it| cluster.request(leader, it));
    cluster.run(3 * SECOND);
    assert_eq!(cluster.leader(), Some(leader));
    assert_eq!(cluster.ask(leader, serializable("k00001")).map(value), Ok(Some("v".into())));
    assert!(cluster.replies.is_empty(), "later entries and linearizable reads wait");

    cluster.host_mut(leader).release_work();
    cluster.run(SECOND);
    let Some(Ok(Response::DeleteRange(deleted))) = cluster.replies.remove(&deletion) else {
        panic!()
    };
    assert_eq!((deleted.deleted, deleted.header.unwrap().revision), (KEYS, revision + 1));
    assert_eq!(cluster.replies.remove(&later[1]).unwrap().map(value), Ok(None));
    let events = cluster.items[&stream].iter().map(|item| match item {
        StreamItem::Watch(response) => response.events.len() as i64,
        other => panic!("{other:?}"),
    });
    assert_eq!(events.collect::<Vec<_>>(), [0, KEYS, 1]);
    assert_eq!(leased(&mut cluster), [""; 0]);
    cluster.restart(leader);
    assert_eq!(count(&mut cluster, leader), 1, "the deletion reached the database");
}

/// Opens a stream with a watcher of all keys that wants their previous values.
fn watch_all(cluster: &mut Cluster, window_bytes: u64, start_revision: i64) -> StreamId {
    let id = cluster.open_with(0, StreamKind::Watch, window_bytes);
    let pb::RangeRequest { key, range_end, .. } = all();
    let create = pb::WatchCreateRequest {
        key,
        range_end,
        start_revision,
        prev_kv: true,
        ..Default::default()
    };
    let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
    let message = Box::new(StreamMessage::Watch(pb::WatchRequest { request_union }));
    cluster.input(0, Input::StreamMessage { id, message });
    id
}

/// How many events a stream has got, how many of them have a previous value, and whether a
/// compaction has canceled its watcher.
fn heard(cluster: &Cluster, id: StreamId) -> (i64, i64, bool) {
    let responses = cluster.items[&id].iter().map(|item| match item {
        StreamItem::Watch(response) => response,
        other => panic!("{other:?}"),
    });
    let events = responses.clone().flat_map(|response| &response.events);
    let with_previous = events.clone().filter(|event| event.prev_kv.is_some());
    let is_compacted = responses.clone().any(|response| response.compact_revision > 0);
    (events.count() as i64, with_previous.count() as i64, is_compacted)
}

#[test]
fn compactions_take_no_events_from_watchers_that_wait_for_a_large_revision() {
    let mut cluster = filled(1);
    let deleted_at = cluster.host(0).member().revision().unwrap() + 1;
    let compact = |revision| Request::Compact(pb::CompactionRequest { revision, physical: false });
    let prompt = watch_all(&mut cluster, u64::MAX >> 2, 0);
    let [slow, stuck] = [(); 2].map(|()| watch_all(&mut cluster, 1, 0));
    // These are applied at once behind the deletion.
    cluster.host_mut(0).held_work = Some(Vec::new());
    let later = [compact(deleted_at), put("k", "1"), put("k", "2"), put("k", "3")];
    for request in [Request::DeleteRange(delete_all())].into_iter().chain(later) {
        cluster.request(0, request);
    }
    cluster.request(0, compact(deleted_at + 2));
    cluster.run(SECOND);
    cluster.host_mut(0).release_work();
    cluster.run(SECOND);
    let everything = (KEYS + 3, KEYS + 2, false);
    assert_eq!(heard(&cluster, prompt), everything);

    let late = watch_all(&mut cluster, u64::MAX >> 2, deleted_at);
    cluster.input(0, Input::StreamWindow { id: slow, bytes: u64::MAX >> 2 });
    cluster.run(SECOND);
    assert_eq!(heard(&cluster, slow), everything);
    assert_eq!(heard(&cluster, late), (0, 0, true), "a new watcher gets no compacted history");

    cluster.run(30 * SECOND);
    cluster.input(0, Input::StreamWindow { id: stuck, bytes: u64::MAX >> 2 });
    cluster.run(SECOND);
    assert_eq!(heard(&cluster, stuck), (0, 0, true), "the history is not kept forever");
}

#[test]
fn a_large_transaction_moves_keys_between_leases_or_fails_without_effect() {
    let mut cluster = filled(1);
    let put = |key: &'static str, lease| {
        Op::RequestPut(pb::PutRequest { key: key.into(), lease, ..Default::default() })
    };
    let deletion =
        Op::RequestDeleteRange(pb::DeleteRangeRequest { key: "k00002".into(), ..delete_all() });
    let failing = txn([deletion.clone(), put("a", LEASE + 1)]);
    assert_eq!(cluster.ask(0, failing), Err(ApiError::LeaseNotFound));
    assert_eq!(count(&mut cluster, 0), KEYS);
    let ops = [deletion, put("a", LEASE), put("k00000", 0), Op::RequestRange(all())];
    let Ok(Response::Txn(done)) = cluster.ask(0, txn(ops)) else { panic!() };
    let Some(pb::response_op::Response::ResponseRange(rest)) = &done.responses[3].response else {
        panic!()
    };
    assert_eq!(rest.count, 2);
    assert_eq!(leased(&mut cluster), ["a", "k00001"]);
}

#[test]
fn a_lease_with_many_keys_is_revoked_for_good() {
    let mut cluster = filled(1);
    let revoke = Request::LeaseRevoke(pb::LeaseRevokeRequest { id: LEASE });
    assert!(matches!(cluster.ask(0, revoke.clone()), Ok(Response::LeaseRevoke(_))));
    cluster.run(SECOND);
    cluster.restart(0);
    assert_eq!(count(&mut cluster, 0), 0);
    assert_eq!(cluster.ask(0, revoke), Err(ApiError::LeaseNotFound));
}

#[test]
fn a_snapshot_overtakes_a_large_entry() {
    let mut cluster = filled(3);
    let leader = cluster.leader().unwrap();
    let slow = (leader + 1) % 3;
    cluster.host_mut(slow).held_work = Some(Vec::new());
    cluster.ask(leader, Request::DeleteRange(delete_all())).unwrap();
    assert_eq!(cluster.host(slow).held_work.as_ref().map(Vec::len), Some(1));
    cluster.isolate(slow);
    for _ in 0..40 {
        cluster.ask(leader, put("k", "v")).unwrap();
        cluster.run(SECOND / 10);
    }
    cluster.cut.clear();
    cluster.run(3 * SECOND);
    assert_eq!(cluster.host(slow).outbox.installs, 1);
    cluster.ask(slow, put("k1", "v")).expect("it applies again without its worker");
    cluster.host_mut(slow).release_work();
    assert_eq!(count(&mut cluster, slow), 2);
}

#[test]
fn reads_queue_by_their_cost_and_are_skipped_once_their_client_has_left() {
    let mut cluster = filled(1);
    cluster.host_mut(0).held_work = Some(Vec::new());
    let small = pb::RangeRequest { range_end: "k00100".into(), ..all() };
    cluster.ask(0, txn([Op::RequestRange(small)])).expect("it is served in the step");
    let page = Request::Range(pb::RangeRequest { limit: 500, ..all() });
    let lists = txn([Op::RequestRange(all()), Op::RequestRange(all())]);
    let [_, left, lists] = [page, Request::Range(all()), lists].map(|it| cluster.request(0, it));
    assert_eq!(
        queues(&cluster),
        [WorkQueue::ShortReads, WorkQueue::LongReads, WorkQueue::LongReads]
    );
    cluster.input(0, Input::Cancel(left));
    let work = cluster.host_mut(0).held_work.as_mut().unwrap().remove(1);
    assert!(work.run().result.is_err());
    cluster.host_mut(0).release_work();
    cluster.settle();
    let Some(Ok(Response::Txn(lists))) = cluster.replies.remove(&lists) else { panic!() };
    assert_eq!(lists.responses.len(), 2);
    assert_ne!(lists.header.unwrap().member_id, 0);
}

#[test]
fn a_stream_of_many_keys_is_whole_and_counted() {
    let mut cluster = filled(1);
    for limit in [0, KEYS - 100] {
        let id = cluster.open_with(0, StreamKind::Range, 1 << 30);
        let message = Box::new(StreamMessage::Range(pb::RangeRequest { limit, ..all() }));
        cluster.input(0, Input::StreamMessage { id, message });
        assert_eq!(cluster.ends[&id], Ok(()));
        let chunks = cluster.items[&id].iter().map(|item| match item {
            StreamItem::Range(chunk) => chunk.range_response.as_ref().unwrap(),
            other => panic!("{other:?}"),
        });
        let keys = chunks.clone().flat_map(|chunk| &chunk.kvs).map(|kv| &kv.key);
        let sent = if limit == 0 { KEYS } else { limit };
        assert!(keys.eq(&(0..sent).map(|number| format!("k{number:05}")).collect::<Vec<_>>()));
        let last = chunks.clone().next_back().unwrap();
        assert_eq!((last.count, last.more), (KEYS, limit > 0));
    }
}

#[test]
fn large_values_are_applied_and_compacted_over_several_steps() {
    let mut cluster = Cluster::ready(1);
    let value = vec![7; 1 << 20].into();
    let put = Request::Put(pb::PutRequest { key: "k".into(), value, ..Default::default() });
    for _ in 0..30 {
        cluster.ask(0, put.clone()).unwrap();
    }
    // The database has not committed these puts yet, so they are applied again.
    cluster.restart(0);
    assert!(cluster.host(0).outbox.spent_max >= STEP_BUDGET / 2, "bytes are counted");
    cluster.host_mut(0).outbox.spent_max = 0;
    cluster
        .ask(0, Request::Compact(pb::CompactionRequest { revision: 31, physical: true }))
        .unwrap();
    assert!(cluster.host(0).outbox.spent_max >= STEP_BUDGET / 4, "bytes are counted");
}
