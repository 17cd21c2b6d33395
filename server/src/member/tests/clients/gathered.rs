//! Requests batched with `Member::gather`.

use raft::eraftpb::MessageType;

use crate::api::Request;
use crate::id::RequestId;
use crate::member::io::{CallOptions, Input, Output, Outputs};
use crate::member::tests::cluster::Cluster;
use crate::proto::etcdserverpb as pb;
use crate::time::Monotonic;

/// What a follower sends for five such requests, by kind and number of entries.
fn sent(request: &Request, next: Input) -> Vec<(MessageType, usize)> {
    let mut cluster = Cluster::ready(3);
    let follower = (cluster.leader().expect("elected") + 1) % 3;
    let (now, mut out) = (cluster.time(), Outputs::new());
    let member = &mut cluster.host_mut(follower).member;
    for id in (1_000..1_005).map(RequestId) {
        let (request, options) = (Box::new(request.clone()), CallOptions::default());
        member.gather(now, Input::Request { id, request, options }, &mut out);
    }
    assert_eq!(member.next_deadline(), Some(Monotonic::ZERO), "nothing is left lying");
    assert!(!out.drain().any(|output| matches!(output, Output::Send { .. })));
    member.gather(now, next, &mut out);
    assert!(member.next_deadline() > Some(now.monotonic));
    let sent = out.drain().filter_map(|output| match output {
        Output::Send { message, .. } => Some((message.0.msg_type, message.0.entries.len())),
        _ => None,
    });
    sent.collect()
}

fn put(bytes: usize) -> Request {
    let (key, value) = ("k".into(), vec![0; bytes].into());
    Request::Put(pb::PutRequest { key, value, ..pb::PutRequest::default() })
}

#[test]
fn writes_share_a_proposal_of_bounded_size() {
    assert_eq!(sent(&put(1), Input::Deadline), [(MessageType::MsgPropose, 5)]);
    let large = [2, 2, 1].map(|entries| (MessageType::MsgPropose, entries));
    assert_eq!(sent(&put(600_000), Input::Deadline), large);
}

#[test]
fn gathered_requests_are_flushed_before_an_input_of_another_kind() {
    assert_eq!(sent(&put(1), Input::Cancel(RequestId(1_002))), [(MessageType::MsgPropose, 5)]);
}

#[test]
fn gathered_reads_share_one_read_index() {
    let read = Request::Range(pb::RangeRequest { key: "k".into(), ..Default::default() });
    assert_eq!(sent(&read, Input::Deadline), [(MessageType::MsgReadIndex, 1)]);
}
