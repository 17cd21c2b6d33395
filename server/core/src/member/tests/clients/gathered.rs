//! Requests that come in one step of the node, and are batched with `Member::gather`.

use raft::eraftpb::MessageType;

use crate::api::Request;
use crate::id::RequestId;
use crate::member::io::{CallOptions, Input, Output};
use crate::member::tests::cluster::Cluster;
use crate::proto::etcdserverpb as pb;

/// What a follower sends for five such requests and the inputs `next`, which all come at once, by
/// kind and number of entries.
fn sent(request: &Request, next: Vec<Input>) -> Vec<(MessageType, usize)> {
    let mut cluster = Cluster::ready(3);
    let follower = (cluster.leader().expect("elected") + 1) % 3;
    let now = cluster.time();
    let host = cluster.host_mut(follower);
    let outputs = host.step(now, (1_000..1_005).map(|id| asked(id, request)).chain(next));
    assert!(host.node.next_deadline() > now.monotonic, "nothing is left lying");
    let sent = outputs.into_iter().filter_map(|output| match output {
        Output::Send { message, .. } => Some((message.0.msg_type, message.0.entries.len())),
        _ => None,
    });
    sent.collect()
}

fn asked(id: u64, request: &Request) -> Input {
    let request = Box::new(request.clone());
    let options = CallOptions::default();
    Input::Request { id: RequestId(id), request, options }
}

fn put(bytes: usize) -> Request {
    let key = "k".into();
    let value = vec![0; bytes].into();
    Request::Put(pb::PutRequest { key, value, ..pb::PutRequest::default() })
}

#[test]
fn writes_share_a_proposal_of_bounded_size() {
    assert_eq!(sent(&put(1), Vec::new()), [(MessageType::MsgPropose, 5)]);
    let large = [2, 2, 1].map(|entries| (MessageType::MsgPropose, entries));
    assert_eq!(sent(&put(600_000), Vec::new()), large);
}

#[test]
fn gathered_requests_are_flushed_before_an_input_of_another_kind() {
    let next = vec![Input::Cancel(RequestId(1_002)), asked(1_005, &put(1))];
    assert_eq!(sent(&put(1), next), [5, 1].map(|entries| (MessageType::MsgPropose, entries)));
}

#[test]
fn gathered_reads_share_one_read_index() {
    let read = Request::Range(pb::RangeRequest { key: "k".into(), ..Default::default() });
    assert_eq!(sent(&read, Vec::new()), [(MessageType::MsgReadIndex, 1)]);
}
