//! Ranges streamed in chunks (contract-api.md, section 2.5).

use crate::api::ApiError;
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
    // A sort target without an order is ignored, although it would sort a unary range.
    let by_value = pb::RangeRequest { sort_target: 4, ..all() };
    let by_value = ask(&mut cluster, 1 << 20, by_value);
    assert_eq!(chunks(&cluster, by_value).iter().sum::<usize>(), 101);
    let sorted = pb::RangeRequest { sort_order: 2, ..all() };
    let sorted = ask(&mut cluster, 1 << 20, sorted);
    assert_eq!(cluster.ends[&sorted], Err(ApiError::RangeStreamSort));
}
