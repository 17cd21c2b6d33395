//! Transactions of the log that are nested deeper than those of this member's clients.

use bytes::Bytes;
use raft::eraftpb::{Entry, Message, MessageType};

use super::cluster::Cluster;
use super::{get, value};
use crate::auth::Caller;
use crate::member::io::Input;
use crate::message::RaftMessage;
use crate::proto::etcdserverpb as pb;
use crate::state::{Command, Proposal};
use pb::request_op::Request as Op;

/// An entry with a put below so many transactions whose comparisons fail.
fn entry(levels: usize) -> Bytes {
    let ops = |op| vec![pb::RequestOp { request: Some(op) }];
    let put = pb::PutRequest { key: "k".into(), value: "deep".into(), ..Default::default() };
    let mut txn = pb::TxnRequest { success: ops(Op::RequestPut(put)), ..Default::default() };
    for _ in 0..levels {
        let target_union = Some(pb::compare::TargetUnion::Version(9));
        let compare = vec![pb::Compare { key: "k".into(), target_union, ..Default::default() }];
        let failure = ops(Op::RequestTxn(Box::new(txn)));
        txn = pb::TxnRequest { compare, success: Vec::new(), failure };
    }
    Proposal { id: 1, caller: Caller::default(), command: Command::Txn(txn) }.encode().into()
}

#[test]
fn the_deepest_transaction_that_is_read_is_applied() {
    let mut cluster = Cluster::ready(3);
    let leader = cluster.leader().expect("elected");
    let id = |place| cluster.host(place).member.id().expect("running");
    let (from, to) = (id((leader + 1) % 3), id(leader));
    let message = RaftMessage(
        Message {
            msg_type: MessageType::MsgPropose,
            from: from.0,
            to: to.0,
            entries: vec![Entry { data: entry(512), ..Entry::default() }].into(),
            ..Message::default()
        }
        .into(),
    );
    cluster.input(leader, Input::Raft { from, message });
    assert_eq!(value(cluster.ask(0, get("k")).expect("a read")).as_deref(), Some("deep"));
    assert!(Proposal::decode(&entry(513)).is_err());
}
