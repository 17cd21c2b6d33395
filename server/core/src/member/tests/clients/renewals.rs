//! Keep-alive streams under overload and across leader changes.

use crate::api::{ApiError, Request};
use crate::id::StreamId;
use crate::member::io::{Input, StreamItem, StreamKind, StreamMessage};
use crate::member::leases::tasks::RENEWALS_MAX;
use crate::member::tests::SECOND;
use crate::member::tests::cluster::Cluster;
use crate::proto::etcdserverpb as pb;

fn renew(cluster: &mut Cluster, id: StreamId, leases: usize) {
    for lease in 1..=leases as i64 {
        let message = Box::new(StreamMessage::KeepAlive(pb::LeaseKeepAliveRequest { id: lease }));
        cluster.input(0, Input::StreamMessage { id, message });
    }
}

#[test]
fn many_renewals_behind_one_that_waits_are_answered_in_order() {
    let mut cluster = Cluster::ready(1);
    cluster.ask(0, Request::LeaseGrant(pb::LeaseGrantRequest { id: 1, ttl: 2 })).expect("a lease");
    cluster.host_mut(0).is_hung = true;
    cluster.run(3 * SECOND);
    let id = cluster.open_with(0, StreamKind::KeepAlive, u64::MAX);
    renew(&mut cluster, id, 100_000);
    assert!(!cluster.items.contains_key(&id), "the first waits for the end of its lease");
    cluster.host_mut(0).is_hung = false;
    cluster.run(SECOND);
    let answered = cluster.items[&id].iter().map(|item| match item {
        StreamItem::KeepAlive(response) => response.id,
        other => panic!("{other:?}"),
    });
    assert!(answered.eq(1..=100_000));
}

#[test]
fn a_client_that_does_not_read_is_throttled_and_then_loses_its_stream() {
    let mut cluster = Cluster::ready(1);
    let id = cluster.open_with(0, StreamKind::KeepAlive, 1);
    renew(&mut cluster, id, 3);
    assert_eq!(cluster.items[&id].len(), 1);
    cluster.input(0, Input::StreamWindow { id, bytes: 200 });
    assert_eq!(cluster.items[&id].len(), 3);
    renew(&mut cluster, id, RENEWALS_MAX);
    assert_eq!(cluster.ends.get(&id), None);
    renew(&mut cluster, id, 200);
    assert_eq!(cluster.ends.get(&id), Some(&Err(ApiError::TooManyRequests)));
}

/// Three members with lease 1 and the given leader.
fn led_by(leader: usize) -> Cluster {
    let mut cluster = Cluster::ready(3);
    let target_id = cluster.host(leader).member().id().expect("running").0;
    let old = cluster.leader().expect("elected");
    cluster.ask(old, Request::MoveLeader(pb::MoveLeaderRequest { target_id })).expect("moved");
    cluster.ask(0, Request::LeaseGrant(pb::LeaseGrantRequest { id: 1, ttl: 60 })).expect("a lease");
    cluster
}

#[test]
fn a_removed_leader_renews_no_lease() {
    let mut cluster = led_by(0);
    let stream = cluster.open(0, StreamKind::KeepAlive);
    renew(&mut cluster, stream, 1);
    let id = cluster.host(0).member().id().expect("running").0;
    cluster.ask(0, Request::MemberRemove(pb::MemberRemoveRequest { id })).expect("removed");
    renew(&mut cluster, stream, 1);
    cluster.run(2 * SECOND);
    assert_eq!(cluster.items[&stream].len(), 1, "only the renewal before the removal");
    assert_eq!(cluster.ends[&stream], Err(ApiError::Stopped));
}

#[test]
fn a_forwarded_renewal_goes_to_the_new_leader_when_the_old_one_is_silent() {
    let mut cluster = led_by(1);
    cluster.calls_hang = true;
    cluster.isolate(1);
    let stream = cluster.open(0, StreamKind::KeepAlive);
    renew(&mut cluster, stream, 1);
    cluster.run(4 * SECOND);
    let items = cluster.items.remove(&stream).unwrap_or_default();
    assert!(matches!(&items[..], [StreamItem::KeepAlive(it)] if it.ttl == 60), "{items:?}");
}
