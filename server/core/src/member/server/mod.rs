//! A member after its bootstrap. `Server` drives raft, applies entries, routes inputs to the parts,
//! and performs the actions that they return (`parts`). No part may name `Server`.
//!
//! A step handles the input, fires due timers, and then settles: it processes raft's readies,
//! applies a bounded slice of committed entries, and serves their waiters, until no work remains.

mod apply;
mod concurrency;
mod observers;
mod parts;
mod peers;
mod range_streams;
mod request;
mod results;
mod search;
mod snapshots;
mod start;
mod streams;

use std::time::Duration;

use self::concurrency::Concurrency;
use self::range_streams::RangeStreams;
use self::snapshots::Snapshots;
pub(super) use self::start::{Database, Start};
use super::auth::logins::Logins;
use super::auth::token_waiters::TokenWaiters;
use super::clients::pending_requests::{PendingRequests, WaitReason};
use super::clients::streams::Streams;
use super::cluster::Cluster;
use super::identity::RequestIds;
use super::io::{Credentials, Input, Note, Output, Outputs, PeerHeader};
use super::leases::expiry::LeaseScan;
use super::leases::tasks::LeaseTasks;
use super::maintenance::Maintenance;
use super::part::Calls;
use super::part::facts::response_header;
use super::part::waiters::{ProposalWaiter, ReadWaiter, WorkWaiter};
use super::persistence::DatabaseQueue;
use super::raft::applied::AppliedPosition;
use super::raft::consensus::{Consensus, MAX_SIZE_PER_MESSAGE, ReadState};
use super::raft::leadership::Leadership;
use super::raft::linger::Linger;
use super::raft::proposals::{Held, Proposals};
use super::raft::reads::{ReadAction, Reads};
use super::shutdown::Shutdown;
use super::watch::{Retained, WatchHub};
use super::work::{PendingWork, WorkId};
use crate::api::ApiError;
use crate::config::{CompatVersion, Config};
use crate::id::{ClusterId, MemberId};
use crate::membership::Identity;
use crate::mvcc::units_of;
use crate::planted::Defect;
use crate::proto::etcdserverpb as pb;
use crate::state::{Command, Forked, Proposal, State};
use crate::storage::log::EntryKind;
use crate::time::{Monotonic, Now};

/// A member after its bootstrap. `Member` reads the public fields for metrics and white-box checks.
pub(super) struct Server {
    pub config: Config,
    identity: Identity,
    /// Generates the IDs of proposals and of read index requests.
    ids: RequestIds,
    lease_ids: RequestIds,
    pub schedule: Schedule,
    pub shutdown: Shutdown,

    // Raft, the replicated state and its persistence.
    pub consensus: Consensus,
    leadership: Leadership,
    pub state: State,
    pub applied: AppliedPosition,
    large_entry: Option<LargeEntry>,
    pub persistence: DatabaseQueue,
    pub snapshots: Snapshots,

    // Requests in progress.
    pub waiting: Waiting,
    streams: Streams,
    calls: Calls,
    concurrency: Concurrency,

    // The parts.
    pub leases: LeaseTasks,
    /// The leader's search for expired leases.
    pub expiry: LeaseScan,
    /// The watch streams and their watchers.
    pub hub: WatchHub,
    /// The compacted history that watchers are still owed.
    retained: Retained,
    logins: Logins,
    pub cluster: Cluster,
    pub maintenance: Maintenance,
}

/// The queues in which requests wait for a token, for raft or for a worker.
pub struct Waiting {
    /// The queue that each client request is in.
    pub pending_requests: PendingRequests,
    token_waiters: TokenWaiters,
    pub proposals: Proposals<ProposalWaiter>,
    pub reads: Reads<ReadWaiter>,
    range_streams: RangeStreams,
    work: PendingWork<WorkWaiter>,
}

impl Waiting {
    pub fn new(config: &Config) -> Waiting {
        let timeout = config.request_timeout();
        Waiting {
            pending_requests: PendingRequests::default(),
            token_waiters: TokenWaiters::new(timeout),
            proposals: Proposals::new(timeout),
            reads: Reads::new(timeout, config.thrifty_reads.then(Linger::default), config.planted),
            range_streams: RangeStreams::default(),
            work: PendingWork::new(),
        }
    }
}

/// The next entry to apply, if it is too large for a step.
#[derive(Debug)]
pub(super) enum LargeEntry {
    Running(WorkId),
    Done(Box<Forked>),
}

/// When the next step is due.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// The next timer deadline, as of the last step.
    wake_at: Monotonic,
    /// Requests are being batched; the next step hands them all to raft.
    is_gathering: bool,
}

impl Schedule {
    pub fn next_deadline(&self) -> Monotonic {
        if self.is_gathering { Monotonic::ZERO } else { self.wake_at }
    }
}

/// The maximum number of entries applied in one step. The value is a chosen margin, which trades
/// throughput for the delay of other inputs.
const APPLY_SLICE: usize = 1_000;
/// A leader that has not ticked for more heartbeat intervals than this may have been deposed.
/// etcd's `ensureLeadership` has the same threshold.
const MISSED_TICKS_MAX: u32 = 3;

impl Server {
    pub fn cluster_id(&self) -> ClusterId {
        self.identity.cluster
    }

    /// The headers that this member sends to peers.
    pub fn peer_header(&self, to: Option<MemberId>) -> PeerHeader {
        PeerHeader {
            from: self.id(),
            to,
            cluster: self.cluster_id(),
            version: self.config.compat.server_version().to_owned(),
            min_cluster_version: crate::version::Version::MIN_CLUSTER.to_string(),
            peer_urls: self.config.initial_advertise_peer_urls.clone(),
        }
    }

    pub fn id(&self) -> MemberId {
        self.identity.member
    }

    fn header(&self, revision: i64) -> pb::ResponseHeader {
        response_header(self.identity, self.consensus.term(), revision)
    }

    /// Handles an input when more are ready, so that requests can share a batch. Any other input or
    /// a due timer ends the batch.
    pub fn gather(&mut self, now: Now, input: Input, out: &mut Outputs) {
        if !matches!(input, Input::Request { .. }) || self.schedule.wake_at <= now.monotonic {
            return self.step(now, input, out);
        }
        self.schedule.is_gathering = true;
        self.process(now, input, out);
    }

    /// Handles an input, after handing any gathered requests to raft.
    pub fn step(&mut self, now: Now, input: Input, out: &mut Outputs) {
        // Flush gathered requests first, before this input can change the leader.
        if self.schedule.is_gathering {
            self.schedule.is_gathering = false;
            self.start_reads(now, out);
            self.settle(now, out);
        }
        if !self.shutdown.is_stopping() {
            self.process(now, input, out);
        }
    }

    /// Requests a read index for waiting readers, unless more are being gathered.
    fn start_reads(&mut self, now: Now, out: &mut Outputs) {
        if !self.schedule.is_gathering {
            let action = self.waiting.reads.start(now.monotonic);
            self.perform_read_actions(action, now, out);
        }
    }

    /// Accepts an input, fires the due timers, and settles. While requests are being gathered,
    /// timers and settling wait for the step that ends the batch, unless raft has a ready or the
    /// member is stopping.
    fn process(&mut self, now: Now, input: Input, out: &mut Outputs) {
        let since_tick = now.monotonic.since(self.consensus.last_tick());
        if self.consensus.is_leader()
            && since_tick > MISSED_TICKS_MAX * self.consensus.tick_interval
        {
            self.leadership.doubt(now.monotonic);
        }
        if self.state.auth.is_enabled() || !self.waiting.token_waiters.is_empty() {
            self.await_token(input, now, out);
        } else {
            self.accept(now, input, out);
        }
        if self.schedule.is_gathering && !self.shutdown.is_stopping() && !self.consensus.has_ready()
        {
            // The step that ends the gathering is due at once, and settles the whole batch.
            return;
        }
        if self.schedule.wake_at <= now.monotonic {
            self.fire_timers(now, out);
        }
        self.settle(now, out);
        self.schedule.wake_at = self.next_timer();
    }

    /// Dispatches an input that does not have to wait for its token.
    fn accept(&mut self, now: Now, input: Input, out: &mut Outputs) {
        match input {
            Input::Request { id, request, options } => {
                self.logins.touch(&options.credentials, &self.state.auth, now, out);
                self.request(id, *request, &options, now, out);
            }
            Input::Cancel(id) => self.cancel(id, now, out),
            Input::StreamOpen { id, kind, options, window_bytes } => {
                self.stream_open(id, kind, &options, window_bytes, now, out);
            }
            Input::StreamMessage { id, message } => self.stream_message(id, *message, now, out),
            Input::StreamWindow { id, bytes } => self.stream_window(id, bytes, now, out),
            Input::StreamClose(id) => self.stream_close(id, out),
            Input::Raft { from, message } => self.raft_message(from, message, out),
            Input::PeerDial { id, header } => {
                self.cluster.peers.dialed(
                    id,
                    &header,
                    &self.facts(now),
                    &self.state.membership,
                    out,
                );
            }
            Input::DialRefused { peer, refusal } => self.dial_refused(peer, refusal, out),
            Input::PeerActive(peer) => self.peer_active(peer, now, out),
            Input::PeerUnreachable(peer) => {
                self.cluster.peers.mark_inactive(peer, out);
                self.consensus.report_unreachable(peer);
            }
            Input::MessageLost(peer) => self.consensus.report_unreachable(peer),
            Input::SnapshotStatus { peer, delivered } => {
                self.snapshot_status(peer, delivered, now, out);
            }
            Input::DatabaseDurable(receipt) => self.persistence.received(receipt),
            Input::DatabaseTaskDone { id, answer } => self.task_done(id, answer, now, out),
            Input::SnapshotDone(mark) => self.snapshot_saved(&mark, now, out),
            Input::SnapshotPinned { pin, mark } => {
                self.snapshot_pinned(pin, &mark, out);
                self.maintenance.exports.pinned(pin, out);
            }
            Input::SnapshotRead { pin, chunk } => {
                let actions =
                    self.maintenance.exports.chunk_read(pin, *chunk, self.config.compat, out);
                self.perform_all(actions, now, out);
            }
            Input::SnapshotArrived { from, message, state } => {
                self.snapshot_arrived(from, message, *state, now, out);
            }
            Input::PeerCall { id, call } => self.peer_call(id, call, now, out),
            Input::PeerCallDone { id, result } => self.peer_call_done(id, *result, now, out),
            Input::LogDurable(durable) => self.consensus.durable(durable, now.monotonic, out),
            Input::WorkDone(done) => self.work_done(*done, now, out),
            // Only the bootstrap resolves names; it may have given up on this one.
            Input::Resolved(_) | Input::Deadline => {}
            Input::Shutdown => self.begin_shutdown(now, out),
        }
    }

    /// Fires the timers that are due.
    fn fire_timers(&mut self, now: Now, out: &mut Outputs) {
        self.consensus.tick_if_due(now.monotonic);
        self.consensus.release_heartbeats(now.monotonic);
        while let Some(expired) = self.waiting.proposals.expire(now.monotonic) {
            // etcd's `Propose` blocks while there is no leader, and then returns its context's
            // error instead of one of etcd's own timeout errors.
            let error = if expired.was_held {
                ApiError::DeadlineExceeded
            } else {
                self.timeout_error(expired.since)
            };
            self.fail_proposal(expired.waiter, error, now, out);
        }
        if self.waiting.reads.next_deadline().is_some_and(|at| at <= now.monotonic) {
            let actions = self.waiting.reads.timer(now.monotonic, out);
            self.perform_read_actions(actions, now, out);
        }
        self.admit_waiters(now, out);
        self.part_timers(now, out);
        if self.shutdown.has_lingered(now.monotonic) {
            self.stop_removed(out);
        }
    }

    /// When the next step is due. Timers that tolerate delay wait for the next tick: publishing,
    /// transfer timeouts, stopping a removed member, and most maintenance. The storage version
    /// cannot wait: it must change before the snapshot that a new cluster version forces.
    fn next_timer(&self) -> Monotonic {
        if self.may_apply() {
            return Monotonic::ZERO;
        }
        let deadlines = [
            self.consensus.withheld_until(),
            self.removal_deadline(),
            self.persistence.next_deadline(),
            self.waiting.proposals.next_deadline(),
            self.waiting.reads.next_deadline(),
            self.waiting.token_waiters.next_deadline(),
            self.hub.next_deadline(),
            self.leases.next_deadline(),
            self.expiry.next_deadline(&self.state.lessor),
            self.cluster.promotions.next_deadline(),
            self.cluster.storage.next_deadline(),
            self.cluster.versions.next_deadline(self.consensus.is_leader()),
        ];
        deadlines.into_iter().flatten().fold(self.consensus.next_tick(), Monotonic::min)
    }

    /// Alternates between raft's readies, held proposals and committed entries, until no work is
    /// left or the step's budget is spent.
    fn settle(&mut self, now: Now, out: &mut Outputs) {
        let mut entries_left = APPLY_SLICE;
        while !self.shutdown.is_stopping() {
            self.pump(now, out);
            if self.consensus.has_ready() {
                // Serving readers started another round, whose request must not wait for a tick.
                continue;
            }
            if self.waiting.proposals.has_held() && self.may_propose() {
                let mut batch = self.waiting.proposals.take_held(MAX_SIZE_PER_MESSAGE as usize);
                self.send_proposals(&mut batch, now, out);
                continue;
            }
            if entries_left == 0 || !out.has_budget() || !self.may_apply() {
                break;
            }
            entries_left -= self.apply_slice(entries_left, now, out);
        }
        if !self.shutdown.is_stopping() {
            self.snapshot_and_compact(now, out);
            if self.persistence.poll_due(now.monotonic) {
                self.persistence.write_changes(&self.consensus, out);
            }
            self.cluster.publish.announce_ready(&self.state.membership, out);
            // Production does not assert this, because its next step would process a leftover
            // ready.
            if cfg!(any(test, feature = "planted")) {
                assert!(!self.consensus.has_ready(), "a step processes all of raft's readies");
            }
        }
        self.after_settling(now, out);
    }

    /// Whether committed entries are waiting and nothing blocks applying them.
    fn may_apply(&self) -> bool {
        self.consensus.has_to_apply()
            && !self.persistence.is_full()
            && !self.maintenance.tasks.is_defragmenting()
            && !self.awaits_large_entry()
            && !self.awaits_removal()
    }

    /// Processes raft's readies, without applying entries.
    fn pump(&mut self, now: Now, out: &mut Outputs) {
        let changes = self.consensus.pump(now.monotonic, out);
        self.hub.set_header(self.header(0));
        // Handle a leader change first, so that the old leader's confirmations are ignored.
        if changes.is_role_or_leader_new {
            self.role_changed(now, out);
        }
        for ReadState { context, index } in changes.read_states {
            out.push(Output::Note(Note::ReadConfirmed { context, index }));
            let applied = self.applied.index();
            let actions = self.waiting.reads.confirmed(context, index, applied, now.monotonic, out);
            self.perform_read_actions(actions, now, out);
        }
        self.send_snapshots(now, out);
    }

    /// Cleans up at the end of a step, and fails all waiters if the member is stopping.
    fn after_settling(&mut self, now: Now, out: &mut Outputs) {
        self.state.store.archive();
        // Account for the store reads of locks and elections.
        out.spend(self.state.store.take_units());
        for id in self.hub.take_ended() {
            self.streams.remove(id);
        }
        if let Some(stop) = self.shutdown.stop_reason() {
            let is_clean = stop.exit_code == 0;
            if is_clean {
                self.persistence.write_changes(&self.consensus, out);
            }
            self.fail_all_waiters(ApiError::Stopped, now, out);
        }
    }

    /// Applies up to `limit` entries within the step's budget, and serves their waiters. Returns
    /// the number of entries that it has visited.
    fn apply_slice(&mut self, limit: usize, now: Now, out: &mut Outputs) -> usize {
        let mut count = 0;
        while count < limit
            && out.has_budget()
            && !self.shutdown.is_stopping()
            && !self.awaits_large_entry()
            && !self.awaits_removal()
            && let Some(entry) = self.consensus.next_to_apply()
        {
            // Each entry costs one unit of the budget in addition to its bytes, even if it is
            // empty.
            out.spend(1 + units_of(entry.data.len()));
            self.apply(entry, now, out);
            count += 1;
        }
        self.consensus.applied_to(self.applied.index());
        self.admit_waiters(now, out);
        let actions = self.waiting.reads.applied(self.applied.index(), now.monotonic);
        self.perform_read_actions(actions, now, out);
        self.advance_all_leases(now, out);
        count
    }

    /// Handles a change of role or leader.
    fn role_changed(&mut self, now: Now, out: &mut Outputs) {
        let leader = self.consensus.leader();
        let is_leader = self.consensus.is_leader();
        let has_stepped_down = self.leadership.set_leading(is_leader);
        if has_stepped_down && !self.config.planted.is(Defect::LeaseCkptAfterDemote) {
            self.state.lessor.demote();
        }
        let is_leader_new = self.leadership.set_leader(leader, now.monotonic);
        if !is_leader_new {
            return;
        }
        // As in etcd, pending reads fail when a new leader is known, not when the old one is lost.
        if leader.is_some() {
            if self.config.planted.is(Defect::LeaseStaleRevoke) && !is_leader {
                let actions = self.expiry.revoke_stale();
                self.perform_all(actions, now, out);
            }
            let actions = self.waiting.reads.leader_changed(now.monotonic);
            self.perform_read_actions(actions, now, out);
        }
        self.advance_all_leases(now, out);
        self.transfer_timers(now, out);
    }

    /// Performs the actions that the read loop returned.
    fn perform_read_actions(
        &mut self,
        actions: impl IntoIterator<Item = ReadAction<ReadWaiter>>,
        now: Now,
        out: &mut Outputs,
    ) {
        for action in actions {
            match action {
                ReadAction::Ask => {
                    let context = if self.config.planted.is(Defect::ReadReuseCtx) {
                        self.identity.member.0
                    } else {
                        self.ids.next_id()
                    };
                    self.waiting.reads.requested(context);
                    out.push(Output::Note(Note::ReadAsked { context }));
                    self.consensus.read_index(context, now.monotonic);
                }
                ReadAction::Serve { batch, started } => {
                    self.leadership.confirm(started);
                    if self.config.planted.is(Defect::ReadLeaseWallclock) {
                        self.extend_read_lease(started, now);
                    }
                    self.state.store.prefetch(batch.values().filter_map(|reader| match reader {
                        ReadWaiter::Range(_, _, range) => Some(&range.key[..]),
                        _ => None,
                    }));
                    for reader in batch.into_values() {
                        self.serve_read(reader, now, out);
                    }
                }
                ReadAction::Fail(batch, error) => {
                    for reader in batch.into_values() {
                        self.fail_read(reader, error, now, out);
                    }
                }
            }
        }
    }

    /// Builds a proposal for an internal command, which runs as root.
    fn internal_proposal(&mut self, command: Command) -> Proposal {
        let defect = self.config.planted;
        // Planted defects: the command runs without a user.
        let is_nobody = defect.is(Defect::AuthRevokeDenied)
            || (defect.is(Defect::AuthLeaseVersion) && self.config.compat == CompatVersion::V3_5);
        let credentials = if is_nobody { Credentials::None } else { Credentials::Process };
        let caller = self.callers().caller_of(&credentials).expect("only a token can be invalid");
        Proposal { id: self.ids.next_id(), caller, command }
    }

    /// Proposes an entry under its ID. It is held back without a leader, or while gathering.
    fn propose(
        &mut self,
        id: u64,
        kind: EntryKind,
        data: bytes::Bytes,
        waiter: ProposalWaiter,
        now: Now,
        out: &mut Outputs,
    ) {
        self.waiting.pending_requests.enter(waiter.client(), WaitReason::Proposal(id));
        self.waiting.proposals.register(id, data.clone(), waiter, now.monotonic);
        if self.may_propose() {
            self.send_proposals(&mut [Held { id, kind, data }], now, out);
        } else {
            self.waiting.proposals.hold(id, kind);
        }
    }

    fn may_propose(&self) -> bool {
        self.consensus.leader().is_some() && !self.schedule.is_gathering
    }

    /// Hands proposals to raft. If raft drops them, their waiters fail.
    fn send_proposals(&mut self, batch: &mut [Held], now: Now, out: &mut Outputs) {
        let entries =
            batch.iter_mut().map(|proposal| (proposal.kind, std::mem::take(&mut proposal.data)));
        if self.consensus.propose(entries).is_err() {
            for proposal in batch {
                if let Some(waiter) = self.waiting.proposals.give_up(proposal.id) {
                    self.fail_proposal(waiter, ApiError::ProposalDropped, now, out);
                }
            }
        }
    }

    /// Chooses among etcd's timeout errors (contract-cluster.md, section 4.6).
    fn timeout_error(&self, since: Monotonic) -> ApiError {
        // etcd assumes that an election begins at most two election timeouts before it ends.
        let election = Duration::from_millis(2 * self.config.election_timeout_ms);
        if self.leadership.was_elected_within(since, election) {
            return ApiError::TimeoutLeaderFailure;
        }
        let connected_since = |peer: MemberId| self.cluster.peers.is_active_since(peer, since);
        let is_disconnected = match self.consensus.leader() {
            None => false,
            Some(leader) if leader == self.id() => {
                let voters = || self.state.membership.voters();
                let connected =
                    voters().filter(|voter| voter.id == leader || connected_since(voter.id));
                let quorum = voters().count() / 2 + 1;
                connected.count() < quorum
            }
            Some(leader) => !connected_since(leader),
        };
        if is_disconnected { ApiError::TimeoutConnectionLost } else { ApiError::Timeout }
    }

    fn is_learner(&self) -> bool {
        self.state.membership.get(self.id()).is_some_and(|member| member.is_learner)
    }
}
