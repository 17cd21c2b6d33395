//! Other members that ask a leader for a read index.

use raft::eraftpb::{Entry, Message, MessageType};

use super::cluster::Cluster;
use crate::id::MemberId;
use crate::member::io::{Input, Output, Outputs};
use crate::message::RaftMessage;

fn step(cluster: &mut Cluster, leader: usize, message: &Message) -> Vec<Message> {
    let (now, mut out) = (cluster.time(), Outputs::new());
    let (from, message) = (MemberId(message.from), RaftMessage(Box::new(message.clone())));
    cluster.host_mut(leader).member.step(now, Input::Raft { from, message }, &mut out);
    let sent = out.drain().filter_map(|output| match output {
        Output::Send { message, .. } => Some(*message.0),
        _ => None,
    });
    sent.collect()
}

#[test]
fn a_question_that_is_repeated_under_its_id_is_another() {
    let mut cluster = Cluster::ready(3);
    let leader = cluster.leader().expect("elected");
    let id = |place: usize| cluster.host(place).member.id().unwrap().0;
    let (to, asks, other) = (id(leader), id((leader + 1) % 3), id((leader + 2) % 3));
    let term = cluster.host(leader).member.raft_view().unwrap().term;
    let mut question = Message { from: asks, to, ..Message::default() };
    question.msg_type = MessageType::MsgReadIndex;
    question.entries = vec![Entry { data: b"question".to_vec().into(), ..Entry::default() }].into();
    let mut ask = || step(&mut cluster, leader, &question).swap_remove(0).context;
    let (first, second) = (ask(), ask());
    assert_ne!(first, second);
    let mut answer = |context| {
        let mut heard = Message { from: other, to, term, context, ..Message::default() };
        heard.msg_type = MessageType::MsgHeartbeatResponse;
        let answers = step(&mut cluster, leader, &heard).into_iter();
        let answers = answers.filter(|it| it.msg_type == MessageType::MsgReadIndexResp);
        answers.map(|it| (it.to, it.entries[0].data.to_vec())).collect::<Vec<_>>()
    };
    assert_eq!(answer(first), [(asks, b"question".to_vec())]);
    assert_eq!(answer(second), [(asks, b"question".to_vec())]);
}
