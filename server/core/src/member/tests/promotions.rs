//! Promotions sent to a follower while the leader is unreachable.

use super::SECOND;
use super::cluster::Cluster;
use crate::api::{ApiError, Request};
use crate::member::io::Input;
use crate::proto::etcdserverpb as pb;

/// Returns three voters with an in-sync learner, the leader's index, and the promotion request.
fn with_learner() -> (Cluster, usize, Request) {
    let mut cluster = Cluster::ready(3);
    let (index, id) = cluster.add(true);
    cluster.start(index);
    cluster.run(4 * SECOND);
    let leader = cluster.leader().expect("elected");
    (cluster, leader, Request::MemberPromote(pb::MemberPromoteRequest { id: id.0 }))
}

fn has_learner(cluster: &Cluster, index: usize) -> bool {
    cluster.host(index).member().members().iter().any(|member| member.is_learner)
}

#[test]
fn a_promotion_reaches_the_next_leader() {
    // One of the two followers becomes the leader itself.
    for offset in [1, 2] {
        let (mut cluster, leader, promote) = with_learner();
        let follower = (leader + offset) % 3;
        cluster.kill(leader);
        cluster.ask(follower, promote).expect("promoted");
        assert!(!has_learner(&cluster, follower));
    }
}

#[test]
fn a_promotion_waits_for_a_leader_until_the_request_timeout() {
    let (mut cluster, leader, promote) = with_learner();
    let follower = (leader + 1) % 3;
    cluster.isolate(follower);
    let requested_at = cluster.now;
    assert_eq!(cluster.ask(follower, promote.clone()), Err(ApiError::Timeout));
    assert_eq!(cluster.ask(follower, promote), Err(ApiError::NoLeader));
    assert_eq!(cluster.now - requested_at, 2 * cluster.configs[follower].request_timeout());
}

#[test]
fn a_cancelled_promotion_is_not_retried() {
    let (mut cluster, leader, promote) = with_learner();
    let follower = (leader + 1) % 3;
    cluster.kill(leader);
    let id = cluster.request(follower, promote);
    cluster.input(follower, Input::Cancel(id));
    cluster.run(8 * SECOND);
    assert!(has_learner(&cluster, follower));
    assert_eq!(cluster.replies.get(&id), None);
}
