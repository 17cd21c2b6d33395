//! Tests of disk job ordering and peer message routing.

use std::time::Duration;

use super::disk::{DatabaseDone, DatabaseJob, DiskEvent, DiskQueue, Lane, LogDone, LogJob};
use super::peers::{Attempt, Dialed, PeerAction, Peers, Posted, Stream};
use crate::config::Config;
use crate::id::{CallId, MemberId};
use crate::member::io::{DialRefusal, Input, PeerChange};
use crate::message::{RaftMessage, SnapshotMark};
use crate::state::Recovered;
use crate::storage::backend::Chunk;
use crate::storage::database::{
    DatabaseNumber, DatabaseSize, DatabaseTask, DatabaseTaskId, DatabaseWrite, PinId, SnapshotTask,
};
use crate::storage::log::{HardState, LogDurable, LogNumber, LogReceipt, LogWrite, Staged};
use crate::storage::schema::DatabaseImage;

fn save(number: u64, sync: bool) -> Staged {
    let hard_state = Some(HardState { term: 1, vote: 1, commit: number });
    let write = LogWrite::Save { entries: Vec::new(), hard_state, sync };
    Staged::new(LogNumber(number), write, Vec::new())
}

fn write(number: u64) -> DatabaseWrite {
    DatabaseWrite {
        number: DatabaseNumber(number),
        consistent_index: number,
        consistent_term: 1,
        changes: Vec::new(),
    }
}

/// Performs a log job as if on a disk that never fails.
fn written(job: Option<LogJob>) -> LogDone {
    let Some(LogJob::Write { staged, arrived }) = job else { panic!("{job:?}") };
    let last = staged.last().expect("there is one").number();
    let release = |staged: Staged| staged.release(LogReceipt::for_test(last));
    let durable: Vec<LogDurable> = staged.into_iter().map(release).collect();
    LogDone::Written { durable, installs: arrived.is_some() }
}

/// The numbers of the log writes reported as durable.
fn durable(events: &mut Vec<DiskEvent>) -> Vec<u64> {
    let number = |event| match event {
        DiskEvent::Deliver(Input::LogDurable(durable)) => Some(durable.number().0),
        _ => None,
    };
    events.drain(..).filter_map(number).collect()
}

#[test]
fn the_log_does_not_wait_for_the_database() {
    let mut queue = DiskQueue::default();
    queue.database_task(DatabaseTaskId(1), DatabaseTask::Defragment);
    let copying = queue.next_database();
    assert!(matches!(copying, Some(DatabaseJob::Task(..))));
    let mut events = Vec::new();
    queue.log(save(1, true));
    queue.log(save(2, true));
    let done = written(queue.next_log());
    queue.log_done(done, &mut events);
    assert_eq!(durable(&mut events), [1, 2], "both went together, while the copy goes on");
}

#[test]
fn a_lone_commit_index_waits_for_the_next_write_or_shutdown() {
    let mut queue = DiskQueue::default();
    queue.log(save(1, false));
    assert!(!queue.is_due(Lane::Log));
    queue.log(save(2, true));
    let Some(LogJob::Write { staged, .. }) = queue.next_log() else { panic!("it is due") };
    assert_eq!(staged.len(), 2);
    queue.log(save(3, false));
    assert!(!queue.is_due(Lane::Log));
    queue.begin_shutdown();
    assert!(queue.is_due(Lane::Log));
}

/// A queue that has received the snapshot at `index`.
fn with_arrived(index: u64) -> DiskQueue {
    let mut queue = DiskQueue::default();
    let mut message = raft::eraftpb::Message::default();
    message.mut_snapshot().mut_metadata().index = index;
    let message = RaftMessage(Box::new(message));
    let id = CallId(1);
    let from = MemberId(2);
    queue.receive(super::disk::Incoming { id, from, message });
    queue.receive_chunk(id, Chunk { bytes: bytes::Bytes::new(), is_last: true });
    let next = queue.next_database();
    let Some(DatabaseJob::Receive { message, .. }) = next else { panic!("{next:?}") };
    assert_eq!(message.snapshot_index(), index);
    let state =
        Recovered::load(&DatabaseImage::initial(), &Config::default()).expect("rows of ours");
    let mut events = Vec::new();
    queue.database_done(DatabaseDone::Received(id, Ok(Box::new(state))), &mut events);
    assert!(events.iter().any(|event| matches!(event, DiskEvent::Answer { is_saved: true, .. })));
    queue
}

#[test]
fn remaining_chunks_are_dropped_after_a_failed_receive() {
    let mut queue = DiskQueue::default();
    let id = CallId(1);
    let from = MemberId(2);
    let message = RaftMessage(Box::default());
    let chunk = || Chunk { bytes: bytes::Bytes::new(), is_last: false };
    queue.receive(super::disk::Incoming { id, from, message });
    let mut events = Vec::new();
    queue.receive_chunk(id, chunk());
    queue.next_database().expect("it waits");
    queue.database_done(DatabaseDone::Taken(id), &mut events);
    assert!(matches!(events[..], [DiskEvent::Taken(CallId(1))]));
    queue.receive_chunk(id, chunk());
    queue.receive_chunk(id, chunk());
    queue.next_database().expect("it waits");
    queue.database_done(DatabaseDone::Received(id, Err("full".to_owned())), &mut events);
    assert!(matches!(events[2], DiskEvent::Answer { is_saved: false, .. }));
    queue.receive_chunk(id, chunk());
    queue.abandon(id);
    assert!(queue.next_database().is_none());
}

#[test]
fn an_install_is_reported_only_after_the_database_is_replaced() {
    let mut queue = with_arrived(20);
    queue.write(write(1));
    let mark = SnapshotMark { index: 20, term: 1, conf_state: None };
    let install = LogWrite::Snapshot(Box::new(mark));
    queue.log(Staged::new(LogNumber(1), install, Vec::new()));
    queue.log(save(2, true));
    queue.write(write(2));
    assert!(!queue.is_due(Lane::Database), "its record comes first, and voids what waited");
    let mut events = Vec::new();
    let done = written(queue.next_log());
    queue.log_done(done, &mut events);
    assert!(events.is_empty());
    queue.log(save(3, true));
    assert!(!queue.is_due(Lane::Log), "nothing overtakes it");
    assert!(matches!(queue.next_database(), Some(DatabaseJob::Install(20))));
    queue.database_done(DatabaseDone::Installed, &mut events);
    assert_eq!(durable(&mut events), [1, 2]);
    let Some(DatabaseJob::Commit(writes)) = queue.next_database() else { panic!("it waits") };
    assert_eq!(writes, [write(2)]);
    assert!(queue.is_due(Lane::Log));
}

#[test]
fn an_install_keeps_the_commits_that_a_waiting_backup_must_see() {
    let mut queue = with_arrived(20);
    queue.write(write(1));
    queue.snapshot(SnapshotTask::Pin(PinId(1)));
    let mark = SnapshotMark { index: 20, term: 1, conf_state: None };
    queue.log(Staged::new(LogNumber(1), LogWrite::Snapshot(Box::new(mark)), Vec::new()));
    let Some(DatabaseJob::Commit(writes)) = queue.next_database() else { panic!("it was dropped") };
    assert_eq!(writes, [write(1)]);
}

#[test]
fn an_install_keeps_the_commits_that_a_waiting_hash_must_see() {
    let mut queue = with_arrived(20);
    queue.write(write(1));
    queue.database_task(DatabaseTaskId(1), DatabaseTask::Hash);
    let mark = SnapshotMark { index: 20, term: 1, conf_state: None };
    queue.log(Staged::new(LogNumber(1), LogWrite::Snapshot(Box::new(mark)), Vec::new()));
    let Some(DatabaseJob::Commit(writes)) = queue.next_database() else { panic!("it was dropped") };
    assert_eq!(writes, [write(1)]);
}

#[test]
fn unpinning_cancels_queued_jobs_and_their_events() {
    let mut queue = DiskQueue::default();
    queue.snapshot(SnapshotTask::Pin(PinId(1)));
    queue.snapshot(SnapshotTask::Pin(PinId(2)));
    assert!(matches!(queue.next_database(), Some(DatabaseJob::Pin(PinId(1)))));
    queue.snapshot(SnapshotTask::Unpin(PinId(1)));
    queue.snapshot(SnapshotTask::Unpin(PinId(2)));
    let mut events = Vec::new();
    queue.database_done(DatabaseDone::Pinned(PinId(1), SnapshotMark::default()), &mut events);
    assert!(events.is_empty());
    assert!(matches!(queue.next_database(), Some(DatabaseJob::Unpin(PinId(1)))));
    assert!(matches!(queue.next_database(), Some(DatabaseJob::Unpin(PinId(2)))));
    queue.write(write(1));
    let receipt = write(1).committed(DatabaseSize::default());
    queue.database_done(DatabaseDone::Committed(receipt), &mut events);
    assert_eq!(events.len(), 1);
}

const PEER: MemberId = MemberId(2);

/// The actions that `change` produces, except for log lines about streams.
fn after(
    peers: &mut Peers<u32>,
    change: impl FnOnce(&mut Peers<u32>, &mut Vec<PeerAction<u32>>),
) -> Vec<PeerAction<u32>> {
    let mut actions = Vec::new();
    change(peers, &mut actions);
    actions.retain(|it| !matches!(it, PeerAction::LogLine(line) if line.message.contains("TCP")));
    actions
}

/// The inputs that `actions` deliver. Panics on any other action.
fn inputs(actions: &[PeerAction<u32>]) -> Vec<&Input> {
    let inputs = actions.iter().map(|action| match action {
        PeerAction::Deliver(input) => &**input,
        other => panic!("{other:?}"),
    });
    inputs.collect()
}

fn added() -> (Peers<u32>, Vec<Attempt>) {
    let mut peers = Peers::default();
    let urls = vec!["http://a:2380".to_owned(), "http://b:2380".to_owned()];
    let actions = after(&mut peers, |it, out| it.change(PeerChange::Add { id: PEER, urls }, out));
    let attempts = actions.into_iter().map(|action| match action {
        PeerAction::Dial { attempt, url, pause } => {
            assert_eq!((&*url, pause.is_zero()), ("http://a:2380", true));
            attempt
        }
        other => panic!("{other:?}"),
    });
    let attempts = attempts.collect();
    (peers, attempts)
}

fn message(kind: raft::eraftpb::MessageType) -> RaftMessage {
    let message = raft::eraftpb::Message { msg_type: kind, ..Default::default() };
    RaftMessage(Box::new(message))
}

#[test]
fn both_streams_are_dialed_and_retried_at_the_next_url_after_a_delay() {
    let (mut peers, attempts) = added();
    assert_eq!([attempts[0].stream, attempts[1].stream], Stream::ALL);
    let actions = after(&mut peers, |it, out| it.dialed(attempts[0], Dialed::Failed, out));
    let [PeerAction::Dial { attempt, url, pause }] = &actions[..] else { panic!("{actions:?}") };
    assert_eq!((&**url, pause.as_millis()), ("http://b:2380", 100));
    assert!(!peers.is_dialing(&attempts[0]) && peers.is_dialing(attempt));
    let late = after(&mut peers, |it, out| it.dialed(attempts[0], Dialed::Up(7), out));
    assert!(matches!(late[..], [PeerAction::Close(7)]), "nobody waits for it any more");
}

#[test]
fn a_broken_stream_is_redialed_at_once_unless_it_was_just_dialed() {
    for (read_ms, pause_ms) in [(0, 100), (30, 70), (5_000, 0)] {
        let (mut peers, attempts) = added();
        after(&mut peers, |it, out| it.dialed(attempts[0], Dialed::Up(1), out));
        let actions =
            after(&mut peers, |it, out| it.broken(1, Duration::from_millis(read_ms), out));
        let [PeerAction::Dial { pause, .. }, ..] = &actions[..] else { panic!("{actions:?}") };
        assert_eq!(pause.as_millis(), pause_ms);
    }
}

#[test]
fn a_peer_without_urls_is_dialed_once_it_has_one() {
    let mut peers = Peers::default();
    let add = PeerChange::Add { id: PEER, urls: Vec::new() };
    assert!(after(&mut peers, |it, out| it.change(add, out)).is_empty());
    let update = PeerChange::Update { id: PEER, urls: vec!["http://a:2380".to_owned()] };
    let actions = after(&mut peers, |it, out| it.change(update, out));
    assert!(matches!(actions[..], [PeerAction::Dial { .. }, PeerAction::Dial { .. }]));
}

#[test]
fn a_removed_member_stops_dialing() {
    let (mut peers, attempts) = added();
    let refused = Dialed::Refused(DialRefusal::Removed);
    let actions = after(&mut peers, |it, out| it.dialed(attempts[0], refused, out));
    assert!(matches!(inputs(&actions)[..], [Input::DialRefused { .. }]));
}

#[test]
fn each_message_uses_the_best_available_stream() {
    use raft::eraftpb::MessageType::{MsgAppend, MsgHeartbeat};
    let (mut peers, _) = added();
    let way = |peers: &mut Peers<u32>, kind| {
        let actions = after(peers, |it, out| it.send(PEER, message(kind), out));
        match actions.into_iter().next() {
            Some(PeerAction::Write { stream, .. }) => Some(stream),
            Some(PeerAction::Post { .. }) => None,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(way(&mut peers, MsgAppend), None, "a request of its own");
    let active = after(&mut peers, |it, out| it.accepted(PEER, Stream::Message, 1, out));
    assert!(matches!(inputs(&active)[..], [Input::PeerActive(PEER)]));
    assert_eq!(way(&mut peers, MsgAppend), Some(1));
    assert!(after(&mut peers, |it, out| it.accepted(PEER, Stream::Append, 2, out)).is_empty());
    assert_eq!((way(&mut peers, MsgAppend), way(&mut peers, MsgHeartbeat)), (Some(2), Some(1)));
    let replaced = after(&mut peers, |it, out| it.accepted(PEER, Stream::Append, 3, out));
    assert!(matches!(replaced[..], [PeerAction::Close(2)]));
    let lost = after(&mut peers, |it, out| it.broken(3, Duration::ZERO, out));
    assert!(matches!(inputs(&lost)[..], [Input::PeerUnreachable(PEER)]));
    assert_eq!(way(&mut peers, MsgAppend), Some(1));
}

#[test]
fn four_messages_are_posted_at_a_time_and_64_wait() {
    let (mut peers, _) = added();
    let heartbeat = || message(raft::eraftpb::MessageType::MsgHeartbeat);
    let send = |peers: &mut Peers<u32>| after(peers, |it, out| it.send(PEER, heartbeat(), out));
    let mut numbers = Vec::new();
    for _ in 0..4 {
        let [PeerAction::Post { number, .. }] = send(&mut peers)[..] else { panic!("posted") };
        numbers.push(number);
    }
    for _ in 0..64 {
        assert!(send(&mut peers).is_empty());
    }
    let dropped = send(&mut peers);
    assert!(matches!(inputs(&dropped)[..], [Input::PeerUnreachable(PEER)]));
    let next = after(&mut peers, |it, out| it.posted(numbers[0], Posted::Accepted, out));
    assert!(matches!(next[0], PeerAction::Post { .. }));
    assert!(matches!(inputs(&next[1..])[..], [Input::PeerActive(PEER)]));
    assert!(!peers.is_posting(numbers[0]));
}

#[test]
fn a_stale_failed_post_does_not_deactivate_a_reconnected_peer() {
    let (mut peers, attempts) = added();
    let send = |peers: &mut Peers<u32>| {
        let message = message(raft::eraftpb::MessageType::MsgHeartbeat);
        let sent = after(peers, |it, out| it.send(PEER, message, out));
        let [PeerAction::Post { number, .. }] = sent[..] else { panic!("posted") };
        number
    };
    let before = send(&mut peers);
    after(&mut peers, |it, out| it.dialed(attempts[0], Dialed::Up(1), out));
    let later = send(&mut peers);
    let lost = after(&mut peers, |it, out| it.posted(before, Posted::Failed, out));
    assert!(matches!(inputs(&lost)[..], [Input::MessageLost(PEER)]));
    let lost = after(&mut peers, |it, out| it.posted(later, Posted::Failed, out));
    assert!(matches!(inputs(&lost)[..], [Input::PeerUnreachable(PEER)]));
}

#[test]
fn a_stale_refusal_of_a_post_is_delivered_only_for_a_removal() {
    for refusal in [DialRefusal::ClusterIdMismatch, DialRefusal::Removed] {
        let (mut peers, attempts) = added();
        let message = message(raft::eraftpb::MessageType::MsgHeartbeat);
        let sent = after(&mut peers, |it, out| it.send(PEER, message, out));
        let [PeerAction::Post { number, .. }] = sent[..] else { panic!("posted") };
        after(&mut peers, |it, out| it.dialed(attempts[0], Dialed::Up(1), out));
        let refused = Posted::Refused(refusal);
        let ended = after(&mut peers, |it, out| it.posted(number, refused, out));
        let is_delivered = matches!(inputs(&ended)[..], [Input::DialRefused { .. }, ..]);
        assert_eq!(is_delivered, refusal == DialRefusal::Removed);
    }
}

#[test]
fn a_post_may_end_after_its_peer_was_removed_and_added_again() {
    let (mut peers, _) = added();
    let message = message(raft::eraftpb::MessageType::MsgHeartbeat);
    let sent = after(&mut peers, |it, out| it.send(PEER, message, out));
    let [PeerAction::Post { number, .. }] = sent[..] else { panic!("posted") };
    after(&mut peers, |it, out| it.change(PeerChange::Remove(PEER), out));
    let urls = vec!["http://a:2380".to_owned()];
    after(&mut peers, |it, out| it.change(PeerChange::Remote { id: PEER, urls }, out));
    let ended = after(&mut peers, |it, out| it.posted(number, Posted::Accepted, out));
    assert!(matches!(inputs(&ended)[..], [Input::PeerActive(PEER)]));
}
