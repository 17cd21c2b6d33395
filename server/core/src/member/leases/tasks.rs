//! Lease renewals and time-to-live requests. Only the leader can serve them; other members forward
//! them (contract-api.md, section 4).
//!
//! Each request is a task. The leader confirms its leadership (only if it has missed ticks), waits
//! until it has applied its current commit index, and responds. The wait ensures that it knows
//! every lease whose grant was acknowledged, so a renewal of a lease that it already knows may skip
//! the wait. Other members call the leader, and retry after a pause until the request timeout.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use prost::Message as _;

use super::expiry::checkpoint;
use crate::api::{ApiError, Response};
use crate::auth::{AuthStore, Caller};
use crate::config::{CompatVersion, Config};
use crate::id::{CallId, MemberId, RequestId, StreamId};
use crate::lease::{LeaseId, Lessor, RenewError};
use crate::member::io::{
    Note, Output, Outputs, PeerAnswer, PeerCall, PeerCallError, PeerResult, StreamItem,
};
use crate::member::part::calls::{peer_refusal, status};
use crate::member::part::waiters::{Answer, ReadWaiter};
use crate::member::part::{Action, Calls, Facts};
use crate::member::window::Window;
use crate::membership::Membership;
use crate::planted::Defect;
use crate::proto::etcdserverpb as pb;
use crate::time::Monotonic;

/// How long the leader waits for the commit index to be applied before the request fails: etcd's
/// `applyTimeout`.
const APPLY_WAIT: Duration = Duration::from_secs(1);
/// The pause before a task is retried, as in etcd's `LeaseRenew`.
const CALL_PAUSE: Duration = Duration::from_millis(50);
/// The pause between two listings of a lease with many keys, so that each gets a step of its own.
const LISTING_PAUSE: Duration = Duration::from_millis(1);

/// The limit on queued renewals per stream: ten for each of 100,000 leases, since clients resend
/// renewals that are not answered soon. Unit tests reach a lower limit in less time.
pub const RENEWALS_MAX: usize = if cfg!(test) { 100_000 } else { 1_000_000 };

/// The origin of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Requester {
    /// A keep-alive stream on this member, whose renewals are answered in order.
    Stream(StreamId),
    /// A client's `LeaseTimeToLive` request.
    Client(RequestId, Caller),
    /// A follower that forwards a request.
    Peer(CallId),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseRequest {
    Renew,
    TimeToLive { keys: bool },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaseStage {
    /// Not started, or to be restarted.
    Start,
    /// Waiting for a read index to confirm leadership.
    Confirming,
    /// Waiting for this index to be applied, until this deadline.
    Applying(u64, Monotonic),
    /// The lease has expired; waiting for its revocation.
    Expiring,
    /// Waiting for the entry that clears the lease's checkpoint. Otherwise a later leader could
    /// expire the lease early despite an acknowledged renewal.
    Clearing,
    /// Waiting for this leader's response.
    Calling(CallId, MemberId),
    /// Waiting to retry.
    Pausing(Monotonic),
}

#[derive(Clone, Debug)]
struct Task {
    requester: Requester,
    request: LeaseRequest,
    lease: LeaseId,
    /// When the request times out.
    until: Monotonic,
    stage: LeaseStage,
    /// The header as of the task's start, so that its revision is never newer than the renewal.
    header: pb::ResponseHeader,
    /// This member has begun to serve the task itself instead of forwarding it. It does so for a
    /// client's task, the only kind for which this field is read, only while it is the leader.
    began_as_leader: bool,
}

/// A keep-alive stream.
#[derive(Debug, Default)]
struct Renewals {
    /// The requests that have not begun.
    queue: VecDeque<LeaseId>,
    /// Renewals pause while the window is exhausted.
    window: Window,
    /// A request is in progress.
    is_busy: bool,
}

/// Tasks in progress, and the queued requests of keep-alive streams.
#[derive(Debug, Default)]
pub struct LeaseTasks {
    tasks: BTreeMap<u64, Task>,
    next_id: u64,
    streams: BTreeMap<StreamId, Renewals>,
    /// When the keys of a lease with more than `step_keys_max` keys may next be listed.
    listing_at: Monotonic,
    /// See `Config::step_keys_max`.
    step_keys_max: usize,
    /// Whether a known lease is renewed without waiting for the commit index to be applied. For a
    /// forwarded renewal, `prompt_renewals` must be set as well.
    renews_at_once: bool,
    /// See `Config::prompt_renewals`.
    prompt_renewals: bool,
    pub counts: LeaseCounts,
}

/// Counters of lease operations since the process began.
#[derive(Debug, Default)]
pub struct LeaseCounts {
    pub granted: u64,
    pub renewed: u64,
    pub revoked: u64,
}

/// The state that a lease task borrows while it runs.
pub struct LeaseView<'a> {
    pub facts: &'a Facts,
    pub lessor: &'a mut Lessor,
    /// Decides whether a client may see a lease's keys.
    pub auth: &'a AuthStore,
    /// Supplies the leader's URLs.
    pub membership: &'a Membership,
    pub calls: &'a mut Calls,
    pub is_defragmenting: bool,
}

impl LeaseTasks {
    pub fn new(config: &Config) -> LeaseTasks {
        let renews_at_once = config.fast_lease_keep_alive && config.compat >= CompatVersion::V3_7;
        LeaseTasks {
            renews_at_once,
            prompt_renewals: config.prompt_renewals,
            step_keys_max: config.step_keys_max,
            ..LeaseTasks::default()
        }
    }

    pub fn stream_count(&self) -> usize {
        self.streams.len()
    }

    /// Drops a task whose client canceled.
    pub fn forget(&mut self, id: u64) {
        self.tasks.remove(&id);
    }

    /// Counts the grant or revocation that an applied entry made, if any.
    pub fn count_applied(&mut self, answer: &Answer, out: &mut Outputs) {
        match answer {
            Ok(Some(Response::LeaseGrant(lease))) => {
                self.counts.granted += 1;
                out.push(Output::Note(Note::Granted(lease.ttl)));
            }
            Ok(Some(Response::LeaseRevoke(_))) => self.counts.revoked += 1,
            _ => {}
        }
    }

    /// Opens a keep-alive stream.
    pub fn open(&mut self, stream: StreamId, window_bytes: u64) {
        let window = Window::new(window_bytes);
        self.streams.insert(stream, Renewals { window, ..Renewals::default() });
    }

    pub fn close(&mut self, stream: StreamId) {
        self.streams.remove(&stream);
        self.tasks.retain(|_, task| task.requester != Requester::Stream(stream));
    }

    /// Queues a renewal from a client's stream.
    pub fn keep_alive(&mut self, stream: StreamId, lease: LeaseId) -> Option<Action> {
        let renewals = self.streams.get_mut(&stream)?;
        if renewals.queue.len() >= RENEWALS_MAX {
            return Some(Action::EndStream(stream, Err(ApiError::TooManyRequests.into())));
        }
        renewals.queue.push_back(lease);
        Some(Action::Renew(stream))
    }

    /// Grows a stream's flow-control window.
    pub fn grow_window(&mut self, stream: StreamId, bytes: u64) -> Option<Action> {
        let renewals = self.streams.get_mut(&stream)?;
        renewals.window.grow(bytes);
        Some(Action::Renew(stream))
    }

    /// Takes a stream's next renewal, if it may begin. The caller must `add` it or end the stream.
    pub fn next_renewal(&mut self, stream: StreamId) -> Option<LeaseId> {
        let renewals = self.streams.get_mut(&stream)?;
        if renewals.is_busy || !renewals.window.is_open() {
            return None;
        }
        let lease = renewals.queue.pop_front()?;
        renewals.is_busy = true;
        Some(lease)
    }

    /// Adds a task. Returns its ID, which the caller must pass to `advance`.
    pub fn add(
        &mut self,
        requester: Requester,
        request: LeaseRequest,
        lease: LeaseId,
        facts: &Facts,
    ) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        let until = facts.now.after(facts.request_timeout);
        let header = facts.header();
        self.tasks.insert(
            id,
            Task {
                requester,
                request,
                lease,
                until,
                stage: LeaseStage::Start,
                header,
                began_as_leader: false,
            },
        );
        id
    }

    /// The IDs of all tasks, oldest first.
    pub fn ids(&self) -> Vec<u64> {
        self.tasks.keys().copied().collect()
    }

    /// Advances a task as far as possible.
    pub fn advance(
        &mut self,
        id: u64,
        view: &mut LeaseView<'_>,
        out: &mut Outputs,
    ) -> Option<Action> {
        let task = self.tasks.get(&id)?.clone();
        let facts = view.facts;
        if facts.now >= task.until {
            let error = if facts.leader.is_none() { ApiError::NoLeader } else { ApiError::Timeout };
            return self.finish(id, Outcome::Failed(error), view.auth, out);
        }
        let is_from_client = matches!(task.requester, Requester::Client(..));
        // A client's time-to-live request fails if the leader that began it is deposed, because the
        // remaining time that it knows is no longer valid.
        if task.began_as_leader && is_from_client && !facts.is_leader {
            return self.finish(id, Outcome::Failed(ApiError::LeaderChanged), view.auth, out);
        }
        let stage = match task.stage {
            LeaseStage::Start => self.start(&task, view, out),
            LeaseStage::Applying(index, _) if facts.applied >= index => {
                return self.answer_locally(id, &task, view, out);
            }
            LeaseStage::Applying(_, until) if facts.now >= until => {
                let outcome = Outcome::Failed(ApiError::TimeoutWaitAppliedIndex);
                return self.finish(id, outcome, view.auth, out);
            }
            LeaseStage::Expiring if !view.lessor.exists(task.lease) => {
                return self.finish(id, Outcome::Renewed(0), view.auth, out);
            }
            // This also holds once the lease has expired or the lessor is demoted, and
            // `answer_locally` handles both cases.
            LeaseStage::Clearing if !view.lessor.must_clear_checkpoint(task.lease, facts.now) => {
                return self.answer_locally(id, &task, view, out);
            }
            // A deposed leader's proposal may be lost, so the task starts again with the next
            // leader.
            LeaseStage::Expiring | LeaseStage::Clearing if !facts.is_leader => LeaseStage::Start,
            LeaseStage::Pausing(until) if facts.now >= until => LeaseStage::Start,
            // The lease could expire at the new leader before the call to the old one times out.
            LeaseStage::Calling(_, callee)
                if self.prompt_renewals
                    && task.request == LeaseRequest::Renew
                    && facts.leader.is_some_and(|leader| leader != callee) =>
            {
                LeaseStage::Start
            }
            other => other,
        };
        if stage == task.stage {
            return None;
        }
        if let Some(task) = self.tasks.get_mut(&id) {
            task.stage = stage;
            task.began_as_leader |=
                matches!(stage, LeaseStage::Confirming | LeaseStage::Applying(..));
        }
        match stage {
            LeaseStage::Confirming => Some(Action::Read(ReadWaiter::LeaseTask(id))),
            // These two stages may be over at once. The others wait for a later input.
            LeaseStage::Start | LeaseStage::Applying(..) => self.advance(id, view, out),
            _ => None,
        }
    }

    /// Returns the first stage of a task, which depends on this member's role. If that stage is
    /// `Calling`, this function has sent the call to the leader.
    fn start(&self, task: &Task, view: &mut LeaseView<'_>, out: &mut Outputs) -> LeaseStage {
        let facts = view.facts;
        let pause = LeaseStage::Pausing(facts.now.after(CALL_PAUSE));
        // Index 0 is always applied, so a task in this stage is answered at once.
        let answer_now = LeaseStage::Applying(0, facts.now);
        let is_forwarded = matches!(task.requester, Requester::Peer(_));
        if facts.is_leader {
            if facts.is_doubtful {
                return LeaseStage::Confirming;
            }
            let is_renewal = task.request == LeaseRequest::Renew;
            // Without `prompt_renewals`, a client's renewal waits for the end of a defragmentation.
            if is_renewal && view.is_defragmenting && !self.prompt_renewals && !is_forwarded {
                return pause;
            }
            let is_fast =
                self.renews_at_once && is_renewal && (self.prompt_renewals || !is_forwarded);
            if is_fast && view.lessor.exists(task.lease) {
                return answer_now;
            }
            let is_racing = facts.defect.is(Defect::LeaseGrantRace);
            let index = if is_racing { 0 } else { facts.commit };
            return LeaseStage::Applying(index, facts.now.after(APPLY_WAIT));
        }
        if is_forwarded {
            // A request is not forwarded twice. `answer_locally` refuses it, and the peer finds the
            // leader by itself.
            return answer_now;
        }
        let Some(leader) = facts.leader.and_then(|id| view.membership.get(id)) else {
            return pause;
        };
        let call = match task.request {
            LeaseRequest::Renew => {
                PeerCall::LeaseKeepAlive(pb::LeaseKeepAliveRequest { id: task.lease })
            }
            LeaseRequest::TimeToLive { keys } => {
                PeerCall::LeaseTimeToLive(pb::LeaseTimeToLiveRequest { id: task.lease, keys })
            }
        };
        let call = view.calls.call_member(leader, call, out);
        call.map_or(pause, |call| LeaseStage::Calling(call, leader.id))
    }

    /// The leader answers from its own lessor.
    fn answer_locally(
        &mut self,
        id: u64,
        task: &Task,
        view: &mut LeaseView<'_>,
        out: &mut Outputs,
    ) -> Option<Action> {
        let lessor = &mut *view.lessor;
        let lease = task.lease;
        let now = view.facts.now;
        let outcome = match task.request {
            LeaseRequest::Renew if lessor.must_clear_checkpoint(lease, now) => {
                self.wait(id, LeaseStage::Clearing);
                return checkpoint(&[(lease, 0)], view.facts);
            }
            LeaseRequest::Renew => match lessor.renew(lease, now) {
                Ok(ttl_seconds) => {
                    self.counts.renewed += 1;
                    Outcome::Renewed(ttl_seconds)
                }
                Err(RenewError::NotFound) => Outcome::Renewed(0),
                Err(RenewError::Expired) => return self.wait(id, LeaseStage::Expiring),
                Err(RenewError::NotPrimary) => return self.not_primary(id, task, now),
            },
            // Only the primary lessor tracks deadlines, so no other can tell the remaining time.
            LeaseRequest::TimeToLive { .. } if !lessor.is_primary() => match task.requester {
                Requester::Client(..) if lessor.exists(lease) => {
                    Outcome::Failed(ApiError::LeaderChanged)
                }
                _ => return self.not_primary(id, task, now),
            },
            LeaseRequest::TimeToLive { keys } => {
                if keys && lessor.key_count(lease) > self.step_keys_max {
                    if now < self.listing_at {
                        return self.wait(id, LeaseStage::Pausing(self.listing_at));
                    }
                    self.listing_at = now.after(LISTING_PAUSE);
                }
                let mut response = not_found(lease, view.facts);
                if let Some(left) = lessor.time_to_live(lease, now) {
                    response.ttl = left.ttl_seconds;
                    response.granted_ttl = left.granted_seconds;
                    if keys {
                        response.keys = lessor.keys(lease);
                    }
                }
                Outcome::TimeToLive(response)
            }
        };
        self.finish(id, outcome, view.auth, out)
    }

    /// Handles a task that finds this member's lessor demoted: refuses a peer, and otherwise
    /// retries.
    fn not_primary(&mut self, id: u64, task: &Task, now: Monotonic) -> Option<Action> {
        if let Requester::Peer(call) = task.requester {
            self.tasks.remove(&id);
            return Some(Action::Emit(peer_refusal(
                call,
                status::BAD_REQUEST,
                "not a primary lessor",
            )));
        }
        self.wait(id, LeaseStage::Pausing(now.after(CALL_PAUSE)))
    }

    /// Leaves a task waiting in a stage, which needs no action.
    fn wait(&mut self, id: u64, stage: LeaseStage) -> Option<Action> {
        self.tasks.get_mut(&id).expect("only an unfinished task waits").stage = stage;
        None
    }

    /// Records that a task's read index is applied. The caller must `advance` the task.
    pub fn confirmed(&mut self, id: u64, facts: &Facts) {
        let applying = LeaseStage::Applying(facts.commit, facts.now.after(APPLY_WAIT));
        self.end_confirming(id, if facts.is_leader { applying } else { LeaseStage::Start });
    }

    /// Records that a task's read index request failed. The task starts again without a pause.
    pub fn unconfirmed(&mut self, id: u64) {
        // This pause is already over, so the next `advance` restarts the task.
        self.end_confirming(id, LeaseStage::Pausing(Monotonic::ZERO));
    }

    fn end_confirming(&mut self, id: u64, next: LeaseStage) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        assert_eq!(task.stage, LeaseStage::Confirming, "a task waits for its read index");
        task.stage = next;
    }

    /// Handles the result of a call, if a task made that call to the leader.
    pub fn answered(
        &mut self,
        call: CallId,
        result: PeerResult,
        facts: &Facts,
        auth: &AuthStore,
        out: &mut Outputs,
    ) -> Option<Action> {
        let is_caller =
            |task: &Task| matches!(task.stage, LeaseStage::Calling(id, _) if id == call);
        let (&id, task) = self.tasks.iter().find(|(_, task)| is_caller(task))?;
        assert!(!matches!(task.requester, Requester::Peer(_)), "a request is forwarded only once");
        let is_not_found =
            matches!(result, Err(PeerCallError::Refused { status: status::NOT_FOUND, .. }));
        let outcome = match (task.request, result) {
            (LeaseRequest::Renew, Ok(PeerAnswer::LeaseKeepAlive(response))) => {
                Outcome::Renewed(response.ttl)
            }
            (LeaseRequest::TimeToLive { .. }, Ok(PeerAnswer::LeaseTimeToLive(mut response))) => {
                response.header = Some(facts.header());
                Outcome::TimeToLive(response)
            }
            (LeaseRequest::Renew, _) if is_not_found => Outcome::Renewed(0),
            (LeaseRequest::TimeToLive { .. }, _) if is_not_found => {
                Outcome::TimeToLive(not_found(task.lease, facts))
            }
            // The callee is unreachable, no longer leads, or gave no usable answer. The task is
            // retried until it times out.
            _ => return self.wait(id, LeaseStage::Pausing(facts.now.after(CALL_PAUSE))),
        };
        self.finish(id, outcome, auth, out)
    }

    /// Removes a task, and sends the outcome to its requester.
    fn finish(
        &mut self,
        id: u64,
        outcome: Outcome,
        auth: &AuthStore,
        out: &mut Outputs,
    ) -> Option<Action> {
        let task = self.tasks.remove(&id).expect("a task finishes once");
        Some(match task.requester {
            Requester::Stream(stream) => self.answer_stream(stream, &task, outcome, out),
            Requester::Client(client, caller) => {
                Action::Reply(client, outcome.for_client(&caller, auth))
            }
            Requester::Peer(call) => Action::Emit(outcome.for_peer(call, task.lease)),
        })
    }

    fn answer_stream(
        &mut self,
        stream: StreamId,
        task: &Task,
        outcome: Outcome,
        out: &mut Outputs,
    ) -> Action {
        let ttl = match outcome {
            Outcome::Renewed(ttl) => ttl,
            Outcome::TimeToLive(_) => unreachable!("a stream only renews leases"),
            Outcome::Failed(error) => return Action::EndStream(stream, Err(error.into())),
        };
        let response =
            pb::LeaseKeepAliveResponse { header: Some(task.header), id: task.lease, ttl };
        let bytes = response.encoded_len() as u64;
        let item = Box::new(StreamItem::KeepAlive(response));
        out.push(Output::StreamItem { id: stream, item, bytes });
        let renewals = self.streams.get_mut(&stream).expect("no task outlives its stream");
        assert!(renewals.is_busy, "a stream has one renewal in progress at a time");
        renewals.window.charge(bytes);
        renewals.is_busy = false;
        Action::Renew(stream)
    }

    pub fn next_deadline(&self) -> Option<Monotonic> {
        let tasks = self.tasks.values().map(|task| match task.stage {
            LeaseStage::Applying(_, at) | LeaseStage::Pausing(at) => at.min(task.until),
            _ => task.until,
        });
        tasks.min()
    }

    /// Fails all tasks when the member stops.
    pub fn fail_all(&mut self, error: ApiError) -> Vec<Action> {
        self.streams.clear();
        let fail = |task: Task| match task.requester {
            Requester::Client(request, _) => Some(Action::Reply(request, Err(error))),
            Requester::Peer(call) => {
                Some(Action::Emit(peer_refusal(call, status::BAD_REQUEST, error.text())))
            }
            // The stream has ended.
            Requester::Stream(_) => None,
        };
        std::mem::take(&mut self.tasks).into_values().filter_map(fail).collect()
    }
}

/// The result of a task, before it is encoded for its requester.
enum Outcome {
    /// The lease's new TTL in seconds; 0 if the lease does not exist.
    Renewed(i64),
    TimeToLive(pb::LeaseTimeToLiveResponse),
    Failed(ApiError),
}

impl Outcome {
    /// The response to a client, who must be allowed to read the keys that it lists.
    fn for_client(self, caller: &Caller, auth: &AuthStore) -> Result<Response, ApiError> {
        let response = match self {
            Outcome::TimeToLive(response) => response,
            Outcome::Failed(error) => return Err(error),
            Outcome::Renewed(_) => unreachable!("a unary request renews no lease"),
        };
        // Root may read every key, so its keys need no check. An empty range end means one key.
        if auth.require_root(caller).is_err() {
            response.keys.iter().try_for_each(|key| auth.may_read(caller, key, b""))?;
        }
        Ok(Response::LeaseTimeToLive(response))
    }

    fn for_peer(self, call: CallId, id: LeaseId) -> Output {
        let answer = match self {
            Outcome::Renewed(0) => return peer_refusal(call, status::NOT_FOUND, "lease not found"),
            Outcome::Renewed(ttl) => {
                PeerAnswer::LeaseKeepAlive(pb::LeaseKeepAliveResponse { header: None, id, ttl })
            }
            Outcome::TimeToLive(response) => PeerAnswer::LeaseTimeToLive(response),
            // A forwarded request can fail only by timing out.
            Outcome::Failed(_) => {
                let text = "waiting for node to catch up its applied index has timed out";
                return peer_refusal(call, status::REQUEST_TIMEOUT, text);
            }
        };
        Output::PeerAnswer { id: call, result: Ok(answer) }
    }
}

/// The time-to-live response for a lease that does not exist.
fn not_found(id: LeaseId, facts: &Facts) -> pb::LeaseTimeToLiveResponse {
    pb::LeaseTimeToLiveResponse { header: Some(facts.header()), id, ttl: -1, ..Default::default() }
}
