//! Ranges streamed in chunks (contract-api.md, section 2.5).

use crate::api::{ApiError, Request, Response};
use crate::config::CompatVersion;
use crate::id::StreamId;
use crate::member::io::{Input, StreamItem, StreamKind, StreamMessage};
use crate::member::tests::cluster::Cluster;
use crate::member::tests::put;
use crate::proto::etcdserverpb as pb;

fn ask(cluster: &mut Cluster, window: u64, request: pb::RangeRequest) -> StreamId {
    let id = cluster.open_with(0, StreamKind::Range, window);
    let message = Box::new(StreamMessage::Range(request));
    cluster.input(0, Input::StreamMessage { id, message });
    id
}

fn all() -> pb::RangeRequest {
    pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..pb::RangeRequest::default() }
}

/// The number of keys in each chunk.
fn chunks(cluster: &Cluster, id: StreamId) -> Vec<usize> {
    let items = cluster.items.get(&id).into_iter().flatten();
    let chunk = |item: &StreamItem| match item {
        StreamItem::Range(chunk) => chunk.range_response.as_ref().map_or(0, |it| it.kvs.len()),
        other => panic!("{other:?}"),
    };
    items.map(chunk).collect()
}

fn last(cluster: &Cluster, id: StreamId) -> pb::RangeResponse {
    match cluster.items[&id].last() {
        Some(StreamItem::Range(chunk)) => chunk.range_response.clone().expect("it holds one"),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_range_is_streamed_at_one_revision_under_flow_control() {
    let mut cluster = Cluster::new(1);
    cluster.configs[0].compat = CompatVersion::V3_7;
    cluster.start_all();
    for number in 0..100 {
        let key: &'static str = format!("k{number:03}").leak();
        cluster.ask(0, put(key, "v")).expect("put");
    }
    let whole = ask(&mut cluster, 1 << 20, all());
    assert_eq!(chunks(&cluster, whole), [10, 20, 40, 30]);
    assert_eq!(cluster.ends[&whole], Ok(()));
    let end = last(&cluster, whole);
    assert_eq!((end.count, end.more, end.header.map(|it| it.revision)), (100, false, Some(101)));

    let slow = ask(&mut cluster, 1, all());
    assert_eq!(chunks(&cluster, slow), [10], "there is no window for more");
    cluster.ask(0, put("k500", "later")).expect("put");
    cluster.input(0, Input::StreamWindow { id: slow, bytes: 1 << 20 });
    assert_eq!(chunks(&cluster, slow).iter().sum::<usize>(), 100, "what came later is not seen");

    let limited = ask(&mut cluster, 1 << 20, pb::RangeRequest { limit: 15, ..all() });
    assert_eq!(chunks(&cluster, limited), [10, 5]);
    let end = last(&cluster, limited);
    assert_eq!((end.count, end.more), (101, true));
    let counted = ask(&mut cluster, 1 << 20, pb::RangeRequest { count_only: true, ..all() });
    assert_eq!((chunks(&cluster, counted), last(&cluster, counted).count), (vec![0], 101));
    let future = ask(&mut cluster, 1 << 20, pb::RangeRequest { revision: 1_000, ..all() });
    assert_eq!(cluster.ends[&future], Err(ApiError::FutureRevision));
    let sorted = pb::RangeRequest { sort_order: 2, ..all() };
    let sorted = ask(&mut cluster, 1 << 20, sorted);
    assert_eq!(cluster.ends[&sorted], Err(ApiError::RangeStreamSort));
}

#[test]
fn a_sort_target_without_an_order_sorts_a_stream_as_it_sorts_a_range() {
    let mut cluster = Cluster::new(1);
    cluster.configs[0].compat = CompatVersion::V3_7;
    cluster.start_all();
    // The keys are written out of order, and twenty of them twice.
    for number in 0..120 {
        let key = format!("k{:03}", number * 37 % 100).leak();
        cluster.ask(0, put(key, format!("{:03}", number * 11 % 120).leak())).expect("put");
    }
    for (sort_target, limit) in (1..=4).flat_map(|it| [0, 3, 50, 100].map(|limit| (it, limit))) {
        let request = pb::RangeRequest { sort_target, limit, ..all() };
        let Ok(Response::Range(range)) = cluster.ask(0, Request::Range(request.clone())) else {
            panic!("the range is served")
        };
        assert!(!range.kvs.is_sorted_by_key(|kv| &kv.key) || limit == 3);
        let id = ask(&mut cluster, 1 << 20, request);
        assert_eq!((last(&cluster, id), &cluster.ends[&id]), (range, &Ok(())));
    }
}
