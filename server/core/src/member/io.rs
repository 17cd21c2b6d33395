//! A member's inputs and outputs: two closed enums.
//!
//! The driver (the production shell or a simulated world) owns sockets, files, clocks and threads.
//! It must follow these rules, which the `driver` module implements:
//!
//! * Perform log writes in order, and confirm them with receipts.
//! * Perform database writes and tasks in order.
//! * Deliver peer messages in order for each sender and kind of stream.
//! * Deliver no client input before `Output::Ready`. Connections may wait until then
//!   (contract-cluster.md, section 2.7). Only the requests of health checks may come earlier.
//! * Step the member by `Member::next_deadline`, which may be now. Other inputs may come first.
//!
//! Long because the two enums and their payload types are read side by side.

use std::iter::repeat_n;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;

pub use super::work::{SLICE_BUDGET, STEP_BUDGET};
use super::work::{Work, WorkDone};
use crate::api::{CallError, Request, Response};
use crate::id::{CallId, ClusterId, MemberId, RequestId, StreamId};
use crate::membership::MemberInfo;
use crate::message::{RaftMessage, SnapshotMark};
use crate::proto::etcdserverpb as pb;
use crate::proto::v3electionpb;
use crate::report::{LogLine, Stop};
use crate::state::Recovered;
use crate::storage::database::{
    DatabaseAnswer, DatabaseReceipt, DatabaseTask, DatabaseTaskId, DatabaseWrite, PinId,
    SnapshotTask,
};
use crate::storage::log::{LogDurable, LogEntry, Staged};

/// The first address of a host, or the resolver's reason for having none: `no such host`.
pub type Resolution = Result<IpAddr, String>;

/// Options from a call's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct CallOptions {
    /// Metadata `hasleader: true`: fail at once when no leader is known.
    pub require_leader: bool,
    /// The caller's credentials.
    pub credentials: Credentials,
}

/// How a caller is identified.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum Credentials {
    /// Anonymous.
    #[default]
    None,
    /// An auth token of this cluster, without the `Bearer` prefix.
    Token(Bytes),
    /// The common name of a verified client certificate.
    Certificate(String),
    /// The server process itself, as in a health check. Acts as root.
    Process,
}

/// A streaming method that a client opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StreamKind {
    /// `Watch.Watch`.
    Watch,
    /// `Lease.LeaseKeepAlive`.
    KeepAlive,
    /// `Maintenance.Snapshot`.
    Snapshot,
    /// `KV.RangeStream`.
    Range,
    /// `Election.Observe`.
    Observe,
}

/// A message from the client on an open stream.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum StreamMessage {
    Watch(pb::WatchRequest),
    KeepAlive(pb::LeaseKeepAliveRequest),
    Range(pb::RangeRequest),
    Snapshot(pb::SnapshotRequest),
    Observe(v3electionpb::LeaderRequest),
}

/// A message to the client on an open stream.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum StreamItem {
    Watch(pb::WatchResponse),
    KeepAlive(pb::LeaseKeepAliveResponse),
    Range(pb::RangeStreamResponse),
    Snapshot(pb::SnapshotResponse),
    Observe(v3electionpb::LeaderResponse),
}

/// A request to a peer other than a raft message, from a member or a joiner: etcd's peer HTTP paths
/// (contract-cluster.md, section 5.1).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum PeerCall {
    /// `GET /members`.
    Members,
    /// `GET /version`.
    Version,
    /// `GET /downgrade/enabled`.
    DowngradeEnabled,
    /// `POST /members/promote/<id>`, with the token of the client that asked for it.
    Promote(MemberId, Option<Bytes>),
    /// `POST /leases`: renew a lease at the leader.
    LeaseKeepAlive(pb::LeaseKeepAliveRequest),
    /// `POST /leases/internal`: ask the leader for a lease's remaining time.
    LeaseTimeToLive(pb::LeaseTimeToLiveRequest),
    /// `GET /members/hashkv`.
    HashKv {
        /// The caller's cluster, checked when present.
        cluster: Option<ClusterId>,
        /// The revision to hash.
        revision: i64,
    },
}

/// The successful response to a `PeerCall`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum PeerAnswer {
    /// The response to `Members`.
    Members {
        /// The answering cluster.
        cluster: ClusterId,
        /// Ascending by id.
        members: Vec<MemberInfo>,
    },
    /// The response to `Version`.
    Version {
        /// The server version, `X.Y.Z`.
        server: String,
        /// The cluster version, `X.Y.0` or `not_decided`.
        cluster: String,
    },
    /// The response to `DowngradeEnabled`.
    DowngradeEnabled(bool),
    /// The response to `Promote`: the members after the promotion.
    Promoted(Vec<MemberInfo>),
    /// The response to `LeaseKeepAlive`.
    LeaseKeepAlive(pb::LeaseKeepAliveResponse),
    /// The response to `LeaseTimeToLive`.
    LeaseTimeToLive(pb::LeaseTimeToLiveResponse),
    /// The response to `HashKv`.
    HashKv(pb::HashKvResponse),
}

/// The outcome of a `PeerCall`.
pub type PeerResult = Result<PeerAnswer, PeerCallError>;

/// Why a `PeerCall` failed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum PeerCallError {
    /// The request timed out or the connection failed.
    Unreachable(String),
    /// The peer answered with this status and body.
    Refused {
        /// HTTP status.
        status: u16,
        /// Body, without its final newline.
        body: String,
    },
}

/// The headers that a peer sends when it dials a raft stream or posts a message
/// (contract-cluster.md, section 5.2).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PeerHeader {
    /// `X-Server-From`.
    pub from: MemberId,
    /// `X-Raft-To`; absent on POSTs.
    pub to: Option<MemberId>,
    /// `X-Etcd-Cluster-ID`.
    pub cluster: ClusterId,
    /// `X-Server-Version`.
    pub version: String,
    /// `X-Min-Cluster-Version`.
    pub min_cluster_version: String,
    /// `X-PeerURLs`.
    pub peer_urls: Vec<String>,
}

/// Why a raft stream was refused (contract-cluster.md, section 5.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DialRefusal {
    /// 412 `incompatible version`.
    IncompatibleVersion,
    /// 412 `cluster ID mismatch`.
    ClusterIdMismatch,
    /// 410 `removed member`: final for the dialer.
    Removed,
    /// 404 `error sender not found`.
    SenderNotFound,
    /// 412 `to field mismatch`.
    ToMismatch,
    /// The peer's handler is not serving (it is bootstrapping or stopping).
    NotServing,
}

/// Everything that can happen to a member.
#[derive(Debug)]
pub enum Input {
    /// A unary client request arrived.
    Request {
        /// Chosen by the driver; the reply carries it.
        id: RequestId,
        /// The call.
        request: Box<Request>,
        /// The call's metadata.
        options: CallOptions,
    },
    /// The client canceled a unary request and no longer waits for the reply.
    Cancel(RequestId),
    /// A client opened a stream.
    StreamOpen {
        /// Chosen by the driver.
        id: StreamId,
        /// Which method.
        kind: StreamKind,
        /// The call's metadata.
        options: CallOptions,
        /// The initial flow-control window.
        window_bytes: u64,
    },
    /// A message from the client of a stream.
    StreamMessage {
        /// The stream.
        id: StreamId,
        /// The message.
        message: Box<StreamMessage>,
    },
    /// The client consumed bytes, which grows the stream's flow-control window.
    StreamWindow {
        /// The stream.
        id: StreamId,
        /// Bytes drained.
        bytes: u64,
    },
    /// The client closed or lost the stream.
    StreamClose(StreamId),
    /// A raft message from a peer whose stream or POST passed `Input::PeerDial`'s checks.
    Raft {
        /// The sender.
        from: MemberId,
        /// The message.
        message: RaftMessage,
    },
    /// A peer dials a raft stream, or posts; answered with `Output::DialAnswer`.
    PeerDial {
        /// Chosen by the driver.
        id: CallId,
        /// The peer's headers.
        header: Box<PeerHeader>,
    },
    /// A peer refused a stream that this member dialed, or a message that it posted.
    DialRefused {
        /// The peer that refused.
        peer: MemberId,
        /// The reason.
        refusal: DialRefusal,
    },
    /// The peer can be reached: the first success after a failure.
    PeerActive(MemberId),
    /// A message to the peer was lost or its connection failed.
    PeerUnreachable(MemberId),
    /// A message sent while the peer was unreachable was lost. The peer is reachable now.
    MessageLost(MemberId),
    /// The outcome of sending a snapshot to a peer.
    SnapshotStatus {
        /// The receiver.
        peer: MemberId,
        /// Whether the peer received it.
        delivered: bool,
    },
    /// A request arrived on the peer port; answered with `Output::PeerAnswer`.
    PeerCall {
        /// Chosen by the driver.
        id: CallId,
        /// The request.
        call: PeerCall,
    },
    /// An `Output::PeerCall` completed.
    PeerCallDone {
        /// The ID from the output.
        id: CallId,
        /// The response.
        result: Box<PeerResult>,
    },
    /// An `Output::Resolve` completed.
    Resolved(Box<Resolution>),
    /// A staged log write is durable.
    LogDurable(LogDurable),
    /// Database writes are durable.
    DatabaseDurable(DatabaseReceipt),
    /// An `Output::DatabaseTask` completed.
    DatabaseTaskDone {
        /// The ID from the output.
        id: DatabaseTaskId,
        /// The result.
        answer: DatabaseAnswer,
    },
    /// The raft snapshot at this mark is saved: first its file, then its record in the log.
    SnapshotDone(Box<SnapshotMark>),
    /// The database is pinned.
    SnapshotPinned {
        /// The ID from the output.
        pin: PinId,
        /// The log position recorded in the pinned database.
        mark: Box<SnapshotMark>,
    },
    /// The result of reading the next chunk of a pinned database.
    SnapshotRead {
        /// The ID from the output.
        pin: PinId,
        /// The next message of the `Maintenance.Snapshot` stream.
        chunk: Box<Result<pb::SnapshotResponse, String>>,
    },
    /// A peer's snapshot and its database have been fully received.
    SnapshotArrived {
        /// The sender.
        from: MemberId,
        /// The raft snapshot message.
        message: RaftMessage,
        /// The state loaded from the database.
        state: Box<Recovered>,
    },
    /// An `Output::Work` completed.
    WorkDone(Box<WorkDone>),
    /// `Member::next_deadline` was reached.
    Deadline,
    /// Stop gracefully: hand over leadership, then stop.
    Shutdown,
}

/// A change to the transport's set of peers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum PeerChange {
    /// Dial raft streams to this member, and keep them open.
    Add {
        /// The peer.
        id: MemberId,
        /// Tried in turn.
        urls: Vec<String>,
    },
    /// An unknown member has contacted this one. Until it is added, messages to it are POSTed and
    /// no streams are dialed.
    Remote {
        /// The ID that it claims.
        id: MemberId,
        /// The URLs that it claims, tried in turn.
        urls: Vec<String>,
    },
    /// A peer's URLs changed.
    Update {
        /// The peer.
        id: MemberId,
        /// Tried in turn.
        urls: Vec<String>,
    },
    /// Disconnect from a peer.
    Remove(MemberId),
}

/// An internal event of the member, for white-box checkers and metrics.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Note {
    /// A client request was given a raft request ID and proposed.
    Proposed {
        /// The request.
        request: RequestId,
        /// `header.ID` of its entry.
        entry_id: u64,
    },
    /// An entry was applied.
    Applied {
        /// The entry, which may be compacted from the log by the end of the step.
        entry: LogEntry,
        /// The store's revision afterwards.
        revision: i64,
        /// Digest of the replicated state afterwards (keys, leases, alarms, members).
        digest: u64,
    },
    /// The replicated state was loaded from a database, at startup or from a snapshot.
    Loaded {
        /// The last index that the state includes.
        index: u64,
        /// The term of the entry at that index.
        term: u64,
        /// The store's revision.
        revision: i64,
        /// Digest of the replicated state.
        digest: u64,
        /// The voters, in ascending order.
        voters: Vec<MemberId>,
        /// The learners, in ascending order.
        learners: Vec<MemberId>,
    },
    /// A configuration change took effect.
    Configured {
        /// The entry's index.
        index: u64,
        /// The voters after the change, in ascending order.
        voters: Vec<MemberId>,
        /// The learners after the change, in ascending order.
        learners: Vec<MemberId>,
    },
    /// The member requested a read index.
    ReadAsked {
        /// The request's ID.
        context: u64,
    },
    /// A quorum confirmed a read index.
    ReadConfirmed {
        /// The request's ID.
        context: u64,
        /// The index.
        index: u64,
    },
    /// The role, the term or the leader changed.
    Role {
        /// The new term.
        term: u64,
        /// The known leader, 0 for none.
        leader: MemberId,
        /// The new role.
        role: Role,
    },
    /// A lease was granted with this TTL, in seconds.
    Granted(i64),
    /// A compaction has removed its old versions, this long after it was applied.
    Compacted(Duration),
}

/// A raft role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    Follower,
    PreCandidate,
    Candidate,
    Leader,
}

/// Everything a member can do to the world.
#[derive(Debug)]
pub enum Output {
    /// The answer to a unary request.
    Reply {
        /// The request.
        id: RequestId,
        /// The response or the error.
        result: Box<Result<Response, CallError>>,
    },
    /// A message on a client's stream.
    StreamItem {
        /// The stream.
        id: StreamId,
        /// The message.
        item: Box<StreamItem>,
        /// The bytes charged to the stream's window.
        bytes: u64,
    },
    /// The member ended a client's stream.
    StreamEnd {
        /// The stream.
        id: StreamId,
        /// The status, or success.
        result: Result<(), CallError>,
    },
    /// A raft message to send now.
    Send {
        /// The receiver.
        to: MemberId,
        /// The message.
        message: RaftMessage,
    },
    /// A log write, with the messages that must wait for it. `Input::LogDurable` follows if
    /// `Staged::is_awaited`.
    Log(Staged),
    /// A database write; `Input::DatabaseDurable` follows.
    Database(DatabaseWrite),
    /// Work on the whole database; `Input::DatabaseTaskDone` follows.
    DatabaseTask {
        /// Chosen by the member.
        id: DatabaseTaskId,
        /// The work to perform.
        task: DatabaseTask,
    },
    /// A snapshot to save or send.
    Snapshot(SnapshotTask),
    /// The transport's peers changed.
    Peers(PeerChange),
    /// The answer to `Input::PeerDial`.
    DialAnswer {
        /// The dial.
        id: CallId,
        /// Accepted, or why not.
        result: Result<(), DialRefusal>,
    },
    /// Send a request to a peer; `Input::PeerCallDone` follows.
    PeerCall {
        /// Chosen by the member.
        id: CallId,
        /// One peer URL.
        url: String,
        /// The request.
        call: PeerCall,
        /// Give up after this long.
        timeout: Duration,
    },
    /// The answer to `Input::PeerCall`.
    PeerAnswer {
        /// The call.
        id: CallId,
        /// The answer, or an HTTP refusal.
        result: PeerResult,
    },
    /// Resolve a host name; `Input::Resolved` follows. There is one lookup at a time.
    Resolve(String),
    /// Work on an immutable view, to be run outside the step.
    Work(Box<Work>),
    /// A line for the member's log.
    LogLine(LogLine),
    /// The member serves clients from now on.
    Ready,
    /// The member has stopped and accepts no further input.
    Stop(Stop),
    /// A report of internal state, for white-box checkers, metrics and the log of roles.
    Note(Note),
    /// The same events on several streams.
    Broadcast(Box<Broadcast>),
}

/// Watch responses that differ in their watch ids alone, so that their events are encoded once.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Broadcast {
    /// A header and events.
    pub response: pb::WatchResponse,
    /// The recipients, in order.
    pub recipients: Vec<Recipient>,
}

/// One watcher of a `Broadcast`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Recipient {
    /// The watcher's stream.
    pub stream: StreamId,
    /// The watcher's ID on the stream.
    pub watch_id: i64,
    /// The bytes charged to the stream's window.
    pub bytes: u64,
}

impl Broadcast {
    /// An `Output::StreamItem` for each recipient, for a transport that encodes nothing.
    pub fn into_items(self) -> impl Iterator<Item = Output> {
        let responses = repeat_n(self.response, self.recipients.len());
        self.recipients.into_iter().zip(responses).map(|(to, response)| to.item(response))
    }
}

impl Recipient {
    fn item(&self, response: pb::WatchResponse) -> Output {
        let response = pb::WatchResponse { watch_id: self.watch_id, ..response };
        let item = Box::new(StreamItem::Watch(response));
        Output::StreamItem { id: self.stream, item, bytes: self.bytes }
    }
}

/// Collects a step's outputs and counts its cost.
#[derive(Debug, Default)]
pub struct Outputs {
    items: Vec<Output>,
    spent: u64,
    /// The largest part of `spent` that was passed to `exempt`.
    exempt: u64,
}

impl Outputs {
    /// Creates an empty buffer.
    pub fn new() -> Outputs {
        Outputs::default()
    }

    /// Adds a watch response for each recipient.
    pub(super) fn broadcast(&mut self, response: pb::WatchResponse, recipients: &[Recipient]) {
        match recipients {
            [] => {}
            [only] => self.push(only.item(response)),
            _ => {
                let broadcast = Broadcast { response, recipients: recipients.to_vec() };
                self.push(Output::Broadcast(Box::new(broadcast)));
            }
        }
    }

    /// Adds an output.
    #[inline]
    pub fn push(&mut self, output: Output) {
        self.items.push(output);
    }

    /// Adds a line for the log.
    pub(super) fn log(&mut self, line: LogLine) {
        self.push(Output::LogLine(line));
    }

    /// Adds lines for the log.
    pub(super) fn extend_lines(&mut self, lines: impl IntoIterator<Item = LogLine>) {
        self.items.extend(lines.into_iter().map(Output::LogLine));
    }

    /// Adds to the step's cost. `STEP_BUDGET` defines the unit.
    pub fn spend(&mut self, units: u64) {
        self.spent += units;
    }

    /// Units spent since the last `take_spent`.
    pub fn spent(&self) -> u64 {
        self.spent
    }

    /// Whether the step may begin another slice of work. A slice is not interrupted, so half of the
    /// budget is kept for the last one and for the rest of the step.
    pub(super) fn has_budget(&self) -> bool {
        self.spent < STEP_BUDGET / 2
    }

    /// Whether a request that costs at most `units` may run in this step.
    pub(super) fn affords(&self, units: u64) -> bool {
        self.has_budget() && units <= SLICE_BUDGET
    }

    /// Records that the step spends `units` on work that cannot be split: one revision,
    /// the checks of one request, or a list of all leases. Only the largest such piece of a step is
    /// exempt from `STEP_BUDGET`; the others count.
    pub(super) fn exempt(&mut self, units: u64) {
        self.exempt = self.exempt.max(units);
    }

    /// Returns the units that count against `STEP_BUDGET`, and begins the next step's count.
    pub fn take_spent(&mut self) -> u64 {
        std::mem::take(&mut self.spent).saturating_sub(std::mem::take(&mut self.exempt))
    }

    /// Takes the outputs in the order they were made.
    pub fn drain(&mut self) -> std::vec::Drain<'_, Output> {
        self.items.drain(..)
    }

    /// Whether there are no outputs.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Inputs and outputs are moved several times per step; a larger move calls `memcpy`.
    const BYTES_MAX: usize = 128;

    #[test]
    fn member_inputs_and_outputs_are_send() {
        fn passes<T: Send>() {}
        passes::<(Input, Output, crate::member::Member)>();
    }

    #[test]
    fn inputs_and_outputs_are_small_enough_to_be_moved() {
        assert!(size_of::<Input>() <= BYTES_MAX, "inputs take {} bytes", size_of::<Input>());
        assert!(size_of::<Output>() <= BYTES_MAX, "outputs take {} bytes", size_of::<Output>());
    }
}
