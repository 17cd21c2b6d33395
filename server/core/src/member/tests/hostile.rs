//! Requests with extreme or nonsensical values: each is answered, and the member keeps serving.
//! Malformed raft messages are dropped.

use bytes::Bytes;
use raft::eraftpb::{Entry, Message, MessageType};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::cluster::Cluster;
use super::{get, put, value};
use crate::api::Request;
use crate::id::{ClusterId, MemberId, RequestId, StreamId};
use crate::member::bootstrap::encode_metadata;
use crate::member::io::{CallOptions, Input, Output, StreamKind, StreamMessage};
use crate::message::RaftMessage;
use crate::proto::etcdserverpb as pb;
use crate::proto::etcdserverpb::compare::TargetUnion;
use crate::proto::etcdserverpb::request_op::Request as Op;
use crate::proto::etcdserverpb::watch_request::RequestUnion;
use crate::storage::log::LogImage;

struct Draws(ChaCha8Rng);

impl Draws {
    fn new(seed: u64) -> Draws {
        Draws(ChaCha8Rng::seed_from_u64(seed))
    }

    fn below(&mut self, end: usize) -> usize {
        self.0.next_u32() as usize % end
    }

    fn flag(&mut self) -> bool {
        self.below(2) == 0
    }

    /// A small number or a boundary value.
    fn number(&mut self) -> i64 {
        match self.below(8) {
            0 => i64::MAX,
            1 => i64::MIN,
            2 => -1,
            3 => 1 << self.below(63),
            4 => 0,
            _ => self.below(30) as i64,
        }
    }

    fn key(&mut self) -> Bytes {
        const KEYS: [&[u8]; 7] = [b"", b"\0", b"a", b"a\0", b"b", b"\xff", b"\xff\xff"];
        Bytes::from_static(KEYS[self.below(KEYS.len())])
    }

    fn range(&mut self) -> pb::RangeRequest {
        pb::RangeRequest {
            key: self.key(),
            range_end: self.key(),
            limit: self.number(),
            revision: self.number(),
            sort_order: self.number() as i32,
            sort_target: self.number() as i32,
            serializable: self.flag(),
            keys_only: self.flag(),
            count_only: self.flag(),
            min_mod_revision: self.number(),
            max_mod_revision: self.number(),
            min_create_revision: self.number(),
            max_create_revision: self.number(),
        }
    }

    fn put(&mut self) -> pb::PutRequest {
        pb::PutRequest {
            key: self.key(),
            value: self.key(),
            lease: self.number(),
            prev_kv: self.flag(),
            ignore_value: self.flag(),
            ignore_lease: self.flag(),
        }
    }

    fn delete(&mut self) -> pb::DeleteRangeRequest {
        let key = self.key();
        let range_end = self.key();
        pb::DeleteRangeRequest { key, range_end, prev_kv: self.flag() }
    }

    fn compare(&mut self) -> pb::Compare {
        let union = match self.below(6) {
            0 => Some(TargetUnion::Version(self.number())),
            1 => Some(TargetUnion::CreateRevision(self.number())),
            2 => Some(TargetUnion::ModRevision(self.number())),
            3 => Some(TargetUnion::Value(self.key())),
            4 => Some(TargetUnion::Lease(self.number())),
            _ => None,
        };
        pb::Compare {
            result: self.number() as i32,
            target: self.number() as i32,
            key: self.key(),
            range_end: self.key(),
            target_union: union,
        }
    }

    fn operations(&mut self, depth: usize) -> Vec<pb::RequestOp> {
        let operation = |draws: &mut Draws| match draws.below(5) {
            0 => Some(Op::RequestRange(draws.range())),
            1 => Some(Op::RequestPut(draws.put())),
            2 => Some(Op::RequestDeleteRange(draws.delete())),
            3 if depth > 0 => Some(Op::RequestTxn(Box::new(draws.txn(depth - 1)))),
            _ => None,
        };
        (0..self.below(3)).map(|_| pb::RequestOp { request: operation(self) }).collect()
    }

    fn txn(&mut self, depth: usize) -> pb::TxnRequest {
        let compare = (0..self.below(3)).map(|_| self.compare()).collect();
        let success = self.operations(depth);
        let failure = self.operations(depth);
        pb::TxnRequest { compare, success, failure }
    }

    /// A request that changes neither membership nor users.
    fn request(&mut self) -> Request {
        match self.below(16) {
            0..3 => Request::Range(self.range()),
            3..5 => Request::Put(self.put()),
            5 => Request::DeleteRange(self.delete()),
            6..9 => Request::Txn(self.txn(3)),
            9 => {
                let revision = self.number();
                let physical = self.flag();
                Request::Compact(pb::CompactionRequest { revision, physical })
            }
            10 => {
                let ttl = self.number();
                let id = self.number();
                Request::LeaseGrant(pb::LeaseGrantRequest { ttl, id })
            }
            11 => Request::LeaseRevoke(pb::LeaseRevokeRequest { id: self.number() }),
            12 => {
                let id = self.number();
                let keys = self.flag();
                Request::LeaseTimeToLive(pb::LeaseTimeToLiveRequest { id, keys })
            }
            13 => Request::HashKv(pb::HashKvRequest { revision: self.number() }),
            14 => Request::MoveLeader(pb::MoveLeaderRequest { target_id: self.number() as u64 }),
            _ => Request::MemberPromote(pb::MemberPromoteRequest { id: self.number() as u64 }),
        }
    }

    fn watch(&mut self) -> pb::WatchRequest {
        let union = match self.below(5) {
            0 => RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: self.number() }),
            1 => RequestUnion::ProgressRequest(pb::WatchProgressRequest {}),
            _ => RequestUnion::CreateRequest(pb::WatchCreateRequest {
                key: self.key(),
                range_end: self.key(),
                start_revision: self.number(),
                progress_notify: self.flag(),
                filters: vec![self.number() as i32],
                prev_kv: self.flag(),
                watch_id: self.number(),
                fragment: self.flag(),
            }),
        };
        pb::WatchRequest { request_union: (self.below(9) > 0).then_some(union) }
    }
}

fn ask_on_a_stream(cluster: &mut Cluster, draws: &mut Draws, watch: StreamId, leases: StreamId) {
    let message = Box::new(StreamMessage::Watch(draws.watch()));
    cluster.input(0, Input::StreamMessage { id: watch, message });
    let keep_alive = pb::LeaseKeepAliveRequest { id: draws.number() };
    let message = Box::new(StreamMessage::KeepAlive(keep_alive));
    cluster.input(0, Input::StreamMessage { id: leases, message });
}

#[test]
fn every_hostile_request_is_answered() {
    for seed in 0..40 {
        println!("seed {seed}");
        let mut cluster = Cluster::ready(1);
        let mut draws = Draws::new(seed);
        for _ in 0..20 {
            let watch = cluster.open(0, StreamKind::Watch);
            let leases = cluster.open(0, StreamKind::KeepAlive);
            for _ in 0..20 {
                ask_on_a_stream(&mut cluster, &mut draws, watch, leases);
                // Refused or not, there is an answer.
                let _ = cluster.ask(0, draws.request());
            }
        }
        cluster.ask(0, put("k", "v")).expect("it serves");
        assert_eq!(cluster.ask(0, get("k")).map(value), Ok(Some("v".to_owned())));
    }
}

/// A cluster, a follower, and an empty append from the leader that continues the follower's log.
fn with_append() -> (Cluster, usize, Message) {
    let cluster = Cluster::ready(3);
    let leader = cluster.leader().expect("elected");
    let follower = (leader + 1) % 3;
    let view = cluster.host(follower).member().raft_view().unwrap();
    let append = Message {
        msg_type: MessageType::MsgAppend,
        from: view.leader.0,
        to: cluster.host(follower).member().id().unwrap().0,
        term: view.term,
        log_term: view.term,
        index: view.last_index,
        ..Message::default()
    };
    (cluster, follower, append)
}

fn deliver(cluster: &mut Cluster, message: Message) {
    let to = cluster.index_of(MemberId(message.to)).expect("a member");
    let from = MemberId(message.from);
    let message = RaftMessage(Box::new(message));
    cluster.input(to, Input::Raft { from, message });
}

/// All are of an earlier term, so raft itself would ignore them too.
#[test]
fn malformed_raft_messages_are_dropped_before_raft_sees_them() {
    let (mut cluster, follower, append) = with_append();
    assert!(append.term > 1);
    let stale = Message { term: 1, log_term: 1, ..append };
    let last = append.index;
    let entry = |index| Entry { term: 1, index, ..Entry::default() };
    let with = |index| Message { entries: vec![entry(index)].into(), ..stale.clone() };
    let of_kind = |msg_type| Message { msg_type, ..stale.clone() };
    let before = cluster.host(follower).member().raft_view();
    deliver(&mut cluster, with(last + 1));
    assert!(!cluster.has_line(follower, "malformed"));
    for (message, invariant) in [
        (with(last), "entries follow their append's index"),
        (Message { index: 1 << 63, ..stale.clone() }, "terms and indexes are below 2^63"),
        (of_kind(MessageType::MsgPropose), "a forwarded request has entries and no term"),
        (of_kind(MessageType::MsgSnapshot), "a snapshot has an index"),
    ] {
        assert!(!cluster.has_line(follower, invariant));
        deliver(&mut cluster, message);
        assert!(cluster.has_line(follower, invariant), "{invariant}");
        assert_eq!(cluster.host(follower).member().raft_view(), before);
    }
    cluster.ask(follower, put("k", "v")).expect("it serves");
}

#[test]
fn only_messages_with_the_members_own_id_reach_raft() {
    let (mut cluster, follower, append) = with_append();
    cluster.isolate(follower);
    for (to, term) in [(append.to ^ 1, append.term), (append.to, append.term + 1)] {
        let message =
            RaftMessage(Box::new(Message { to, term: append.term + 1, ..append.clone() }));
        cluster.input(follower, Input::Raft { from: MemberId(append.from), message });
        assert_eq!(cluster.host(follower).member().raft_view().unwrap().term, term);
    }
}

#[test]
fn a_log_that_raft_cannot_start_from_stops_the_member() {
    let refusal = |change: fn(&mut LogImage)| {
        let mut cluster = Cluster::ready(1);
        cluster.kill(0);
        change(cluster.host_mut(0).log.as_mut().expect("kept"));
        cluster.start(0);
        cluster.host(0).stop.clone().expect("it stops").reason
    };
    let nameless = refusal(|log| log.metadata = encode_metadata(MemberId(0), ClusterId(1)));
    assert_eq!(nameless, "cannot use none as id");
    assert!(refusal(|log| log.hard_state.term = 1 << 63).ends_with("is too large"));
}

#[test]
fn a_burst_of_costly_requests_is_answered_over_several_turns_in_order() {
    let mut cluster = Cluster::ready(1);
    for id in 1..=2_000 {
        cluster.ask(0, Request::LeaseGrant(pb::LeaseGrantRequest { id, ttl: 600 })).unwrap();
    }
    let list = |id| Input::Request {
        id: RequestId(id),
        request: Box::new(Request::LeaseLeases(pb::LeaseLeasesRequest {})),
        options: CallOptions::default(),
    };
    let now = cluster.time();
    let host = cluster.host_mut(0);
    host.node.queues.inputs.extend((0..200).map(list));
    for (ids, is_behind) in [(0..80, true), (80..160, true), (160..200, false)] {
        let replies = host.step(now, []).into_iter().filter_map(|output| match output {
            Output::Reply { id, .. } => Some(id.0),
            _ => None,
        });
        assert_eq!(replies.collect::<Vec<_>>(), ids.collect::<Vec<_>>());
        assert_eq!(host.node.is_behind(), is_behind);
    }
}
