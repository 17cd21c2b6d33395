//! Logged transactions that are nested deeper than this member accepts from its own clients.

use std::collections::VecDeque;

use bytes::Bytes;
use prost::Message as _;
use raft::eraftpb::{Entry, Message, MessageType};

use crate::api::Request;
use crate::auth::Caller;
use crate::member::io::Input;
use crate::member::tests::cluster::Cluster;
use crate::member::tests::{get, value};
use crate::message::RaftMessage;
use crate::proto::etcdserverpb as pb;
use crate::state::{Command, Proposal};
use pb::request_op::Request as Op;

// Protobuf field numbers.
const SUCCESS: u8 = 2;
const FAILURE: u8 = 3;
const REQUEST_TXN: u8 = 4;
const TXN: u8 = 6;

fn put(key: &'static str, lease: i64) -> pb::RequestOp {
    let put = pb::PutRequest { key: key.into(), value: "deep".into(), lease, ..Default::default() };
    pb::RequestOp { request: Some(Op::RequestPut(put)) }
}

/// An entry that puts `before`, runs `innermost` inside `levels` transactions whose comparisons
/// fail, and puts `after`. It is encoded from the inside out, since `prost` would recurse.
fn entry(levels: usize, innermost: pb::RequestOp) -> Bytes {
    let txn =
        |compare, success, failure| pb::TxnRequest { compare, success, failure }.encode_to_vec();
    let target_union = Some(pb::compare::TargetUnion::Version(1));
    let compare = pb::Compare { key: "before".into(), target_union, ..Default::default() };
    let level = txn(vec![compare], vec![put("untaken", 0)], vec![]);
    let mut data = VecDeque::from(txn(vec![], vec![innermost], vec![]));
    for _ in 0..levels {
        wrap(&mut data, &[], REQUEST_TXN);
        wrap(&mut data, &level, FAILURE);
    }
    wrap(&mut data, &[], REQUEST_TXN);
    wrap(&mut data, &txn(vec![], vec![put("before", 0)], vec![]), SUCCESS);
    data.extend(txn(vec![], vec![put("after", 0)], vec![]));
    let header = Proposal { id: 1, caller: Caller::default(), command: Command::NoOp }.encode();
    wrap(&mut data, &header, TXN);
    Vec::from(data).into()
}

/// Wraps a message as the last field of another.
fn wrap(data: &mut VecDeque<u8>, others: &[u8], field: u8) {
    let mut prefix = [others, &[field << 3 | 2]].concat();
    prost::encode_length_delimiter(data.len(), &mut prefix).expect("a vector grows");
    prefix.into_iter().rev().for_each(|byte| data.push_front(byte));
}

/// Commits an entry as a peer's proposal.
fn commit(cluster: &mut Cluster, data: Bytes) {
    let leader = cluster.leader().expect("elected");
    let id = |index| cluster.host(index).member().id().expect("running");
    let from = id((leader + 1) % 3);
    let to = id(leader);
    let message = RaftMessage(
        Message {
            msg_type: MessageType::MsgPropose,
            from: from.0,
            to: to.0,
            entries: vec![Entry { data, ..Entry::default() }].into(),
            ..Message::default()
        }
        .into(),
    );
    cluster.input(leader, Input::Raft { from, message });
}

fn written(cluster: &mut Cluster) -> Vec<&'static str> {
    let keys = ["before", "k", "untaken", "after"].into_iter();
    keys.filter(|key| value(cluster.ask(0, get(key)).expect("a read")).is_some()).collect()
}

#[test]
fn a_transaction_of_any_depth_is_applied_in_one_revision() {
    for levels in [3, 100, 200, 20_000] {
        let mut cluster = Cluster::ready(3);
        commit(&mut cluster, entry(levels, put("k", 0)));
        assert_eq!(cluster.host(0).stop, None);
        assert_eq!(written(&mut cluster), ["before", "k", "after"]);
        assert_eq!(cluster.host(0).member().revision(), Some(2));
    }
}

#[test]
fn a_deep_transaction_that_fails_has_no_effect() {
    let mut cluster = Cluster::ready(3);
    commit(&mut cluster, entry(600, put("k", 7)));
    assert!(written(&mut cluster).is_empty(), "there is no such lease");
}

#[test]
fn alarms_refuse_a_deep_transaction() {
    for alarm in [pb::AlarmType::Nospace, pb::AlarmType::Corrupt] {
        let mut cluster = Cluster::ready(3);
        let action = pb::alarm_request::AlarmAction::Activate.into();
        let raise = pb::AlarmRequest { action, member_id: 1, alarm: alarm.into() };
        cluster.ask(0, Request::Alarm(raise)).expect("raised");
        commit(&mut cluster, entry(600, put("k", 0)));
        assert_eq!(cluster.host(0).member().revision(), Some(1));
    }
}

#[test]
fn depth_adds_nothing_to_the_cost() {
    let cost = |levels| {
        Proposal::decode(&entry(levels, put("the dearest", 0))).map(|it| it.command.cost())
    };
    assert_eq!(cost(600), cost(3));
}

#[test]
fn a_deep_transaction_needs_permission_for_its_innermost_operation() {
    let mut cluster = crate::member::tests::auth::users::guarded(3, |_| {});
    for (key, revisions) in [("x", 0), ("a", 1)] {
        let mut txn = pb::TxnRequest { success: vec![put(key, 0)], ..Default::default() };
        for _ in 0..200 {
            let success = vec![pb::RequestOp { request: Some(Op::RequestTxn(Box::new(txn))) }];
            txn = pb::TxnRequest { success, ..Default::default() };
        }
        let caller = Caller { user: "anna".to_owned(), revision: u64::MAX };
        let before = cluster.host(0).member().revision().expect("running");
        let proposal = Proposal { id: 1, caller, command: Command::Txn(txn) };
        commit(&mut cluster, proposal.encode().into());
        assert_eq!(cluster.host(0).member().revision(), Some(before + revisions), "{key}");
    }
}
