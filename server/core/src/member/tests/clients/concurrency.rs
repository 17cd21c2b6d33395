//! Locks and elections (contract-api.md, section 10).

use std::time::Duration;

use crate::api::{ApiError, Request, Response};
use crate::id::RequestId;
use crate::member::io::{Input, StreamItem, StreamKind, StreamMessage};
use crate::member::tests::cluster::Cluster;
use crate::member::tests::{get, value};
use crate::proto::etcdserverpb as pb;
use crate::proto::{v3electionpb, v3lockpb};

const SECOND: Duration = Duration::from_secs(1);

fn lock(lease: i64) -> Request {
    Request::Lock(v3lockpb::LockRequest { name: "l".into(), lease })
}

fn unlock(key: &'static str) -> Request {
    Request::Unlock(v3lockpb::UnlockRequest { key: key.into() })
}

fn campaign(lease: i64, value: &'static str) -> Request {
    Request::Campaign(v3electionpb::CampaignRequest {
        name: "e".into(),
        lease,
        value: value.into(),
    })
}

fn grant(cluster: &mut Cluster, id: i64, ttl: i64) {
    let grant = Request::LeaseGrant(pb::LeaseGrantRequest { id, ttl });
    cluster.ask(0, grant).expect("a lease");
}

/// The lock's key, if the request has acquired the lock.
fn locked(cluster: &mut Cluster, id: RequestId) -> Option<String> {
    match cluster.replies.remove(&id)? {
        Ok(Response::Lock(response)) => Some(String::from_utf8_lossy(&response.key).into_owned()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_lock_is_granted_in_request_order() {
    let mut cluster = Cluster::ready(3);
    for lease in 1..=3 {
        grant(&mut cluster, lease, 600);
    }
    let first = cluster.request(0, lock(1));
    cluster.run(SECOND);
    let second = cluster.request(1, lock(2));
    cluster.run(SECOND);
    let third = cluster.request(2, lock(3));
    cluster.run(SECOND);
    assert_eq!(locked(&mut cluster, first).as_deref(), Some("l/1"));
    assert_eq!((locked(&mut cluster, second), locked(&mut cluster, third)), (None, None));
    let again = cluster.request(1, lock(1));
    cluster.run(SECOND);
    assert_eq!(locked(&mut cluster, again).as_deref(), Some("l/1"), "it has it");
    cluster.ask(2, unlock("l/1")).expect("whoever knows the key may");
    cluster.run(SECOND);
    assert_eq!(locked(&mut cluster, second).as_deref(), Some("l/2"));
    assert_eq!(locked(&mut cluster, third), None);
    // The holder dies, and with it its lease.
    cluster.ask(0, Request::LeaseRevoke(pb::LeaseRevokeRequest { id: 2 })).expect("revoked");
    cluster.run(SECOND);
    assert_eq!(locked(&mut cluster, third).as_deref(), Some("l/3"));
    assert_eq!(cluster.ask(0, unlock("")), Err(ApiError::EmptyKey));
}

#[test]
fn a_canceled_contender_leaves_no_key_and_blocks_no_successor() {
    let mut cluster = Cluster::ready(1);
    for lease in 1..=3 {
        grant(&mut cluster, lease, 600);
    }
    let requests: Vec<RequestId> = (1..=3).map(|lease| cluster.request(0, lock(lease))).collect();
    cluster.input(0, Input::Cancel(requests[1]));
    cluster.run(SECOND);
    assert_eq!(value(cluster.ask(0, get("l/2")).expect("a read")), None);
    cluster.ask(0, unlock("l/1")).expect("unlocked");
    cluster.run(SECOND);
    assert_eq!(locked(&mut cluster, requests[2]).as_deref(), Some("l/3"));
    assert!(!cluster.replies.contains_key(&requests[1]));
}

#[test]
fn canceling_a_repeated_campaign_keeps_the_leaders_key() {
    let mut cluster = Cluster::ready(1);
    grant(&mut cluster, 1, 600);
    cluster.ask(0, campaign(1, "one")).expect("nobody else wants it");
    cluster.host_mut(0).is_hung = true;
    let again = cluster.request(0, campaign(1, "one"));
    cluster.input(0, Input::Cancel(again));
    cluster.host_mut(0).is_hung = false;
    cluster.run(SECOND);
    assert_eq!(value(cluster.ask(0, get("e/1")).expect("a read")).as_deref(), Some("one"));
    assert!(!cluster.replies.contains_key(&again));
}

#[test]
fn a_contender_whose_lease_expires_gets_an_error() {
    let mut cluster = Cluster::ready(3);
    grant(&mut cluster, 1, 600);
    grant(&mut cluster, 2, 5);
    cluster.ask(0, lock(1)).expect("nobody has it");
    let waiting = cluster.request(1, lock(2));
    cluster.run(20 * SECOND);
    assert_eq!(value(cluster.ask(0, get("l/2")).expect("a read")), None);
    cluster.ask(0, unlock("l/1")).expect("unlocked");
    cluster.run(SECOND);
    assert_eq!(cluster.replies.remove(&waiting), Some(Err(ApiError::MutexSessionExpired)));
    assert_eq!(cluster.ask(0, lock(99)), Err(ApiError::LeaseNotFound));
}

#[test]
fn a_call_whose_key_was_deleted_does_not_win_even_if_the_key_is_back() {
    let check = |contend: fn(i64) -> Request, error, is_back: bool| {
        let mut cluster = Cluster::ready(1);
        (1..=3).for_each(|lease| grant(&mut cluster, lease, 600));
        let [_, canceled, overtaken, next] = [1, 2, 2, 3].map(|it| cluster.request(0, contend(it)));
        cluster.run(SECOND);
        cluster.input(0, Input::Cancel(canceled));
        cluster.run(SECOND);
        let last = is_back.then(|| cluster.request(0, contend(2)));
        let revoke = |cluster: &mut Cluster, id| {
            cluster.ask(0, Request::LeaseRevoke(pb::LeaseRevokeRequest { id })).expect("revoked");
            cluster.run(SECOND);
        };
        revoke(&mut cluster, 1);
        assert_eq!(cluster.replies.remove(&overtaken), Some(Err(error)));
        assert!(cluster.replies[&next].is_ok());
        if let Some(last) = last {
            assert!(!cluster.replies.contains_key(&last));
            revoke(&mut cluster, 3);
            assert!(cluster.replies[&last].is_ok());
        }
    };
    for is_back in [false, true] {
        check(lock, ApiError::MutexSessionExpired, is_back);
        check(|lease| campaign(lease, "v"), ApiError::ElectionNotLeader, is_back);
    }
}

#[test]
fn observers_are_notified_of_each_leader() {
    let mut cluster = Cluster::ready(3);
    let name = || v3electionpb::LeaderRequest { name: "e".into() };
    assert_eq!(cluster.ask(0, Request::Leader(name())), Err(ApiError::ElectionNoLeader));
    let observer = cluster.open(2, StreamKind::Observe);
    let message = Box::new(StreamMessage::Observe(name()));
    cluster.input(2, Input::StreamMessage { id: observer, message });
    grant(&mut cluster, 1, 600);
    grant(&mut cluster, 2, 600);
    let Ok(Response::Campaign(elected)) = cluster.ask(0, campaign(1, "one")) else { panic!() };
    let leader = elected.leader.expect("a key");
    let next = cluster.request(1, campaign(2, "two"));
    cluster.run(SECOND);
    let proclaim = |leader, value: &'static str| {
        let value = value.into();
        Request::Proclaim(v3electionpb::ProclaimRequest { leader, value })
    };
    cluster.ask(1, proclaim(Some(leader.clone()), "more")).expect("it leads");
    // The same candidate again: its value changes.
    cluster.ask(0, campaign(1, "again")).expect("it leads");
    let resign = Request::Resign(v3electionpb::ResignRequest { leader: Some(leader.clone()) });
    cluster.ask(0, resign.clone()).expect("it led");
    cluster.ask(0, resign).expect("that is no mistake");
    assert_eq!(cluster.ask(0, proclaim(Some(leader), "late")), Err(ApiError::ElectionNotLeader));
    assert_eq!(cluster.ask(0, proclaim(None, "")), Err(ApiError::ElectionLeaderMissing));
    cluster.run(SECOND);
    assert!(matches!(cluster.replies.remove(&next), Some(Ok(Response::Campaign(_)))));
    let observed = cluster.items[&observer].iter().map(|item| match item {
        StreamItem::Observe(response) => {
            let value = &response.kv.as_ref().expect("a leader").value;
            String::from_utf8_lossy(value).into_owned()
        }
        other => panic!("{other:?}"),
    });
    assert_eq!(observed.collect::<Vec<_>>(), ["one", "more", "again", "two"]);
}

#[test]
fn a_proclamation_without_a_lease_gets_one_that_expires() {
    let mut cluster = Cluster::ready(1);
    grant(&mut cluster, 1, 600);
    let Ok(Response::Campaign(won)) = cluster.ask(0, campaign(1, "one")) else { panic!("lost") };
    let leader = won.leader.map(|leader| v3electionpb::LeaderKey { lease: 0, ..leader });
    let proclaim = v3electionpb::ProclaimRequest { leader, value: "two".into() };
    cluster.ask(0, Request::Proclaim(proclaim)).expect("it leads");
    assert_eq!(value(cluster.ask(0, get("e/1")).expect("a read")).as_deref(), Some("two"));
    cluster.run(62 * SECOND);
    assert_eq!(value(cluster.ask(0, get("e/1")).expect("a read")), None);
}

/// One member, whose workers search the keys of every lock and election.
fn with_small_steps() -> Cluster {
    let mut cluster = Cluster::new(1);
    cluster.configs[0].step_keys_max = 1;
    cluster.start_all();
    for lease in 1..=3 {
        grant(&mut cluster, lease, 600);
    }
    cluster
}

#[test]
fn a_contender_whose_key_is_deleted_during_a_search_does_not_get_the_lock() {
    let mut cluster = with_small_steps();
    cluster.ask(0, lock(1)).expect("it is free");
    cluster.host_mut(0).held_work = Some(Vec::new());
    let expired = cluster.request(0, lock(2));
    cluster.run(SECOND);
    assert_eq!(cluster.host(0).held_work.as_ref().map(Vec::len), Some(1));
    cluster.ask(0, Request::LeaseRevoke(pb::LeaseRevokeRequest { id: 2 })).expect("revoked");
    cluster.ask(0, unlock("l/1")).expect("it is held");
    cluster.host_mut(0).release_work();
    cluster.run(SECOND);
    assert_eq!(cluster.replies.remove(&expired), Some(Err(ApiError::MutexSessionExpired)));
}

#[test]
fn an_observer_gets_each_value_of_its_leader_without_a_search() {
    let mut cluster = with_small_steps();
    let Ok(Response::Campaign(elected)) = cluster.ask(0, campaign(1, "one")) else { panic!() };
    let observer = cluster.open(0, StreamKind::Observe);
    let message = StreamMessage::Observe(v3electionpb::LeaderRequest { name: "e".into() });
    cluster.input(0, Input::StreamMessage { id: observer, message: Box::new(message) });
    cluster.run(SECOND);
    cluster.host_mut(0).held_work = Some(Vec::new());
    for value in ["two", "three"] {
        let request =
            v3electionpb::ProclaimRequest { leader: elected.leader.clone(), value: value.into() };
        cluster.ask(0, Request::Proclaim(request)).expect("it leads");
    }
    assert_eq!(cluster.items[&observer].len(), 3);
}
