//! Read index requests from peers to the leader.

use std::time::Duration;

use raft::eraftpb::{Entry, Message, MessageType};

use crate::api::Request;
use crate::id::MemberId;
use crate::member::io::{Input, Output};
use crate::member::tests::cluster::Cluster;
use crate::message::RaftMessage;
use crate::proto::etcdserverpb as pb;

fn step(cluster: &mut Cluster, leader: usize, message: &Message) -> Vec<Message> {
    let now = cluster.time();
    let from = MemberId(message.from);
    let message = RaftMessage(Box::new(message.clone()));
    let outputs = cluster.host_mut(leader).step(now, [Input::Raft { from, message }]);
    let sent = outputs.into_iter().filter_map(|output| match output {
        Output::Send { message, .. } => Some(*message.0),
        _ => None,
    });
    sent.collect()
}

/// The leader's index, and a message to it from the member `further` positions after it.
fn to_leader(
    cluster: &Cluster,
    further: usize,
    size: usize,
    msg_type: MessageType,
) -> (usize, Message) {
    let leader = cluster.leader().expect("elected");
    let id = |index: usize| cluster.host(index % size).member().id().unwrap().0;
    let entries = vec![Entry { data: b"question".to_vec().into(), ..Entry::default() }].into();
    let from = id(leader + further);
    let to = id(leader);
    (leader, Message { msg_type, from, to, entries, ..Message::default() })
}

#[test]
fn a_request_repeated_with_the_same_id_is_confirmed_separately() {
    let mut cluster = Cluster::ready(5);
    let (leader, question) = to_leader(&cluster, 1, 5, MessageType::MsgReadIndex);
    let term = cluster.host(leader).member().raft_view().unwrap().term;
    let mut ask = || step(&mut cluster, leader, &question).swap_remove(0).context;
    let first = ask();
    let second = ask();
    assert_ne!(first, second);
    for context in [first, second] {
        let answers = [2, 3].into_iter().flat_map(|further| {
            let (_, received) = to_leader(&cluster, further, 5, MessageType::MsgHeartbeatResponse);
            step(&mut cluster, leader, &Message { term, context: context.clone(), ..received })
        });
        let answers = answers.filter(|it| it.msg_type == MessageType::MsgReadIndexResp);
        let answers: Vec<_> = answers.map(|it| (it.to, it.entries[0].data.to_vec())).collect();
        assert_eq!(answers, [(question.from, b"question".to_vec())]);
    }
}

#[test]
fn with_three_voters_only_followers_are_answered_directly() {
    let mut cluster = Cluster::ready(3);
    let (leader, question) = to_leader(&cluster, 1, 3, MessageType::MsgReadIndex);
    let view = cluster.host(leader).member().raft_view().unwrap();
    let answer = Message {
        msg_type: MessageType::MsgReadIndexResp,
        from: question.to,
        to: question.from,
        term: view.term,
        index: view.commit,
        ..question.clone()
    };
    assert_eq!(step(&mut cluster, leader, &question), [answer]);
    for from in [question.to, 77] {
        let sent = step(&mut cluster, leader, &Message { from, ..question.clone() });
        let kinds: Vec<_> = sent.iter().map(|it| it.msg_type).collect();
        assert_eq!(kinds, [MessageType::MsgHeartbeat; 2]);
    }
}

/// The milliseconds that each of three reads at a busy leader takes after it silently lost the
/// follower `further` places after it.
fn read_times(thrifty_reads: bool, further: usize) -> [u128; 3] {
    let mut cluster = Cluster::new(3);
    cluster.configs.iter_mut().for_each(|config| config.thrifty_reads = thrifty_reads);
    cluster.start_all();
    let leader = cluster.leader().expect("elected");
    let read = |cluster: &mut Cluster| {
        let range = Request::Range(pb::RangeRequest { key: "k".into(), ..Default::default() });
        let began = cluster.now;
        let id = cluster.request(leader, range);
        while !cluster.replies.contains_key(&id) {
            cluster.run(Duration::from_millis(1));
        }
        assert!(cluster.replies[&id].is_ok());
        (cluster.now - began).as_millis()
    };
    read(&mut cluster);
    cluster.cut.push((leader, (leader + further) % 3));
    [(); 3].map(|()| read(&mut cluster))
}

#[test]
fn a_thrifty_leader_relies_on_one_follower_and_soon_replaces_it() {
    let mut times = [1, 2].map(|further| read_times(true, further));
    times.sort_unstable();
    assert_eq!(times, [[0, 0, 0], [5, 0, 0]]);
    assert_eq!([1, 2].map(|further| read_times(false, further)), [[0; 3]; 2]);
}
