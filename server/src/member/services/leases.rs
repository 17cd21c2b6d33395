//! Lease renewals and time-to-live requests. Only the leader can serve them; other members forward
//! them (contract-api.md, section 4).
//!
//! Each request is a task. The leader confirms its leadership (only if it has missed ticks), waits
//! until it has applied the commit index as of the request's arrival, and responds. Other members
//! call the leader, and retry after a pause until the request timeout.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use prost::Message as _;

use crate::api::{ApiError, Response};
use crate::auth::Caller;
use crate::config::CompatVersion;
use crate::id::{CallId, MemberId, RequestId, StreamId};
use crate::lease::{LeaseId, RenewError};
use crate::member::Server;
use crate::member::clients::pending_requests::WaitReason;
use crate::member::cluster::peers::refuse;
use crate::member::io::{
    Credentials, Output, Outputs, PeerAnswer, PeerCall, PeerCallError, StreamItem,
};
use crate::member::server::ReadWaiter;
use crate::planted::Defect;
use crate::proto::etcdserverpb as pb;
use crate::time::{Monotonic, Now};

const APPLY_WAIT: Duration = Duration::from_secs(1);
const CALL_PAUSE: Duration = Duration::from_millis(50);
/// Between two lists of a crowded lease's keys, so that each has its own turn of the loop.
const LISTING_PAUSE: Duration = Duration::from_millis(1);

/// The limit on queued renewals per stream: ten for each of 100,000 leases, since clients resend
/// renewals that are not answered soon.
pub(in crate::member) const RENEWALS_MAX: usize = 1_000_000;

/// The origin of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Requester {
    /// A keep-alive stream on this member, whose renewals are answered in order.
    Stream(StreamId),
    /// `LeaseTimeToLive` of a client.
    Client(RequestId, Caller),
    /// A follower.
    Peer(CallId),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaseRequest {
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
    question: LeaseRequest,
    lease: LeaseId,
    until: Monotonic,
    stage: LeaseStage,
    /// Taken when the task began, so that its revision is never newer than the renewal.
    header: pb::ResponseHeader,
    /// This member started the task as the leader.
    led: bool,
}

/// A keep-alive stream.
#[derive(Debug, Default)]
struct Renewals {
    /// The requests that have not begun.
    queue: VecDeque<LeaseId>,
    /// The remaining flow-control window, in bytes. Renewals pause while it is exhausted.
    window: i64,
    /// A request is in progress.
    is_busy: bool,
    /// `keep_alive_resume` is running. Prevents recursion when requests complete at once,
    /// which would grow the stack with the queue.
    is_beginning: bool,
}

/// Tasks in progress, and the queued requests of keep-alive streams.
#[derive(Debug, Default)]
pub(in crate::member) struct LeaseTasks {
    tasks: BTreeMap<u64, Task>,
    next: u64,
    streams: BTreeMap<StreamId, Renewals>,
    /// When the keys of a crowded lease may next be listed.
    listing_at: Monotonic,
}

impl LeaseTasks {
    pub(in crate::member) fn stream_count(&self) -> usize {
        self.streams.len()
    }

    /// Drops a task whose client canceled.
    pub(in crate::member) fn forget(&mut self, id: u64) {
        self.tasks.remove(&id);
    }
}

enum Answer {
    Renewed(i64),
    TimeToLive(pb::LeaseTimeToLiveResponse),
    Failed(ApiError),
}

impl Server {
    /// Handles a client's `LeaseTimeToLive` request.
    pub(in crate::member) fn lease_time_to_live(
        &mut self,
        id: RequestId,
        caller: Caller,
        request: pb::LeaseTimeToLiveRequest,
        now: Now,
        out: &mut Outputs,
    ) {
        let question = LeaseRequest::TimeToLive { keys: request.keys };
        self.lease_task(Requester::Client(id, caller), question, request.id, now, out);
    }

    pub(in crate::member) fn keep_alive_open(&mut self, stream: StreamId, window_bytes: u64) {
        let window = i64::try_from(window_bytes).unwrap_or(i64::MAX);
        self.waiting.leases.streams.insert(stream, Renewals { window, ..Renewals::default() });
    }

    /// Queues a renewal from a client's stream.
    pub(in crate::member) fn keep_alive(
        &mut self,
        stream: StreamId,
        lease: LeaseId,
        now: Now,
        out: &mut Outputs,
    ) {
        let Some(renewals) = self.waiting.leases.streams.get_mut(&stream) else { return };
        if renewals.queue.len() >= RENEWALS_MAX {
            return self.keep_alive_fail(stream, ApiError::TooManyRequests, out);
        }
        renewals.queue.push_back(lease);
        self.keep_alive_resume(stream, now, out);
    }

    pub(in crate::member) fn keep_alive_window(
        &mut self,
        stream: StreamId,
        bytes: u64,
        now: Now,
        out: &mut Outputs,
    ) {
        let Some(renewals) = self.waiting.leases.streams.get_mut(&stream) else { return };
        renewals.window = renewals.window.saturating_add_unsigned(bytes);
        self.keep_alive_resume(stream, now, out);
    }

    /// Starts a stream's queued requests in order, until one has to wait.
    fn keep_alive_resume(&mut self, stream: StreamId, now: Now, out: &mut Outputs) {
        while let Some(renewals) = self.waiting.leases.streams.get_mut(&stream)
            && !renewals.is_busy
            && !renewals.is_beginning
            && renewals.window > 0
            && let Some(lease) = renewals.queue.pop_front()
        {
            (renewals.is_busy, renewals.is_beginning) = (true, true);
            let credentials = self.streams.credentials(stream).unwrap_or(&Credentials::None);
            if let Err(error) = self.may_keep_alive(credentials, lease) {
                return self.keep_alive_fail(stream, error, out);
            }
            self.lease_task(Requester::Stream(stream), LeaseRequest::Renew, lease, now, out);
            if let Some(renewals) = self.waiting.leases.streams.get_mut(&stream) {
                renewals.is_beginning = false;
            }
        }
    }

    fn keep_alive_fail(&mut self, stream: StreamId, error: ApiError, out: &mut Outputs) {
        self.stream_close(stream, out);
        out.push(Output::StreamEnd { id: stream, result: Err(error.into()) });
    }

    pub(in crate::member) fn keep_alive_close(&mut self, stream: StreamId) {
        self.waiting.leases.streams.remove(&stream);
        self.waiting.leases.tasks.retain(|_, task| task.requester != Requester::Stream(stream));
    }

    pub(in crate::member) fn peer_keep_alive(
        &mut self,
        id: CallId,
        request: &pb::LeaseKeepAliveRequest,
        now: Now,
        out: &mut Outputs,
    ) {
        self.lease_task(Requester::Peer(id), LeaseRequest::Renew, request.id, now, out);
    }

    pub(in crate::member) fn peer_time_to_live(
        &mut self,
        id: CallId,
        request: pb::LeaseTimeToLiveRequest,
        now: Now,
        out: &mut Outputs,
    ) {
        let question = LeaseRequest::TimeToLive { keys: request.keys };
        self.lease_task(Requester::Peer(id), question, request.id, now, out);
    }

    fn lease_task(
        &mut self,
        requester: Requester,
        question: LeaseRequest,
        lease: LeaseId,
        now: Now,
        out: &mut Outputs,
    ) {
        let until = now.monotonic.after(self.request_timeout());
        let id = self.waiting.leases.next;
        self.waiting.leases.next += 1;
        if let Requester::Client(client, _) = &requester {
            self.waiting.pending_requests.enter(Some(*client), WaitReason::Lease(id));
        }
        let header = self.header(self.state.store.revision());
        let task = Task {
            requester,
            question,
            lease,
            until,
            stage: LeaseStage::Start,
            header,
            led: false,
        };
        self.waiting.leases.tasks.insert(id, task);
        self.lease_advance(id, now, out);
    }

    /// Advances a task as far as possible.
    fn lease_advance(&mut self, id: u64, now: Now, out: &mut Outputs) {
        let Some(task) = self.waiting.leases.tasks.get(&id).cloned() else { return };
        if now.monotonic >= task.until {
            let error = match task.stage {
                _ if self.consensus.leader().is_none() => ApiError::NoLeader,
                _ => ApiError::Timeout,
            };
            return self.lease_finish(id, Answer::Failed(error), now, out);
        }
        let asks_client = matches!(task.requester, Requester::Client(..));
        if task.led && asks_client && !self.consensus.is_leader() {
            return self.lease_finish(id, Answer::Failed(ApiError::LeaderChanged), now, out);
        }
        let stage = match task.stage {
            LeaseStage::Start => self.lease_start(&task, now, out),
            LeaseStage::Applying(index, _) if self.applied.index() >= index => {
                return self.lease_answer_locally(id, &task, now, out);
            }
            LeaseStage::Applying(_, until) if now.monotonic >= until => {
                let answer = Answer::Failed(ApiError::TimeoutWaitAppliedIndex);
                return self.lease_finish(id, answer, now, out);
            }
            LeaseStage::Expiring if !self.state.lessor.exists(task.lease) => {
                return self.lease_finish(id, Answer::Renewed(0), now, out);
            }
            LeaseStage::Clearing
                if !self.state.lessor.is_checkpointed(task.lease, now.monotonic) =>
            {
                return self.lease_answer_locally(id, &task, now, out);
            }
            LeaseStage::Expiring | LeaseStage::Clearing if !self.consensus.is_leader() => {
                LeaseStage::Start
            }
            LeaseStage::Pausing(until) if now.monotonic >= until => LeaseStage::Start,
            // The lease could expire at the new leader before the call to the old one times out.
            LeaseStage::Calling(_, callee)
                if task.question == LeaseRequest::Renew
                    && self.consensus.leader().is_some_and(|leader| leader != callee) =>
            {
                LeaseStage::Start
            }
            other => other,
        };
        if stage == task.stage {
            return;
        }
        if let Some(task) = self.waiting.leases.tasks.get_mut(&id) {
            task.stage = stage;
            task.led |= matches!(stage, LeaseStage::Confirming | LeaseStage::Applying(..));
        }
        match stage {
            LeaseStage::Confirming => self.register_read(ReadWaiter::LeaseTask(id), now, out),
            LeaseStage::Start | LeaseStage::Applying(..) => self.lease_advance(id, now, out),
            _ => {}
        }
    }

    /// The first stage of a task, which depends on this member's role.
    fn lease_start(&mut self, task: &Task, now: Now, out: &mut Outputs) -> LeaseStage {
        if self.consensus.is_leader() {
            if self.leadership.is_doubtful() {
                return LeaseStage::Confirming;
            }
            if task.question == LeaseRequest::Renew && self.renews_at_once(task.lease) {
                return LeaseStage::Applying(0, now.monotonic);
            }
            let is_racing = self.config.defect().is(Defect::LeaseGrantRace);
            let index = if is_racing { 0 } else { self.consensus.commit() };
            return LeaseStage::Applying(index, now.monotonic.after(APPLY_WAIT));
        }
        let pause = LeaseStage::Pausing(now.monotonic.after(CALL_PAUSE));
        if matches!(task.requester, Requester::Peer(_)) {
            // This leads to a refusal; the peer finds the leader by itself.
            return LeaseStage::Applying(0, now.monotonic);
        }
        let Some(leader) = self.consensus.leader() else {
            return pause;
        };
        let call = match task.question {
            LeaseRequest::Renew => {
                PeerCall::LeaseKeepAlive(pb::LeaseKeepAliveRequest { id: task.lease })
            }
            LeaseRequest::TimeToLive { keys } => {
                PeerCall::LeaseTimeToLive(pb::LeaseTimeToLiveRequest { id: task.lease, keys })
            }
        };
        self.call_member(leader, call, out).map_or(pause, |call| LeaseStage::Calling(call, leader))
    }

    /// Whether the lease is renewed without waiting for the commit index to be applied.
    fn renews_at_once(&self, lease: LeaseId) -> bool {
        let is_on = self.config.fast_lease_keep_alive;
        is_on && self.config.compat >= CompatVersion::V3_7 && self.state.lessor.exists(lease)
    }

    /// The leader answers from its own lessor.
    fn lease_answer_locally(&mut self, id: u64, task: &Task, now: Now, out: &mut Outputs) {
        match task.question {
            LeaseRequest::Renew if self.state.lessor.is_checkpointed(task.lease, now.monotonic) => {
                self.propose_checkpoint(&[(task.lease, 0)]);
                self.set_stage(id, LeaseStage::Clearing);
            }
            LeaseRequest::Renew => match self.renew_counted(task.lease, now.monotonic) {
                Ok(ttl_seconds) => {
                    self.lease_finish(id, Answer::Renewed(ttl_seconds), now, out);
                }
                Err(RenewError::NotFound) => {
                    self.lease_finish(id, Answer::Renewed(0), now, out);
                }
                Err(RenewError::Expired) => self.set_stage(id, LeaseStage::Expiring),
                Err(RenewError::NotPrimary) => self.lease_not_primary(id, task, now, out),
            },
            LeaseRequest::TimeToLive { .. } if !self.state.lessor.is_primary() => {
                match task.requester {
                    Requester::Client(..) if self.state.lessor.exists(task.lease) => {
                        self.lease_finish(id, Answer::Failed(ApiError::LeaderChanged), now, out);
                    }
                    _ => self.lease_not_primary(id, task, now, out),
                }
            }
            LeaseRequest::TimeToLive { keys: true } if !self.takes_listing(task.lease, now) => {
                self.set_stage(id, LeaseStage::Pausing(self.waiting.leases.listing_at));
            }
            LeaseRequest::TimeToLive { keys } => {
                let mut response = pb::LeaseTimeToLiveResponse {
                    header: Some(self.header(self.state.store.revision())),
                    id: task.lease,
                    ttl: -1,
                    granted_ttl: 0,
                    keys: Vec::new(),
                };
                if let Some(left) = self.state.lessor.time_to_live(task.lease, now.monotonic) {
                    response.ttl = left.ttl_seconds;
                    response.granted_ttl = left.granted_seconds;
                    if keys {
                        response.keys = self.state.lessor.keys(task.lease);
                    }
                }
                self.lease_finish(id, Answer::TimeToLive(response), now, out);
            }
        }
    }

    /// Whether the keys of a lease may be listed now. If they are many, the next such list waits.
    fn takes_listing(&mut self, lease: LeaseId, now: Now) -> bool {
        let listing_at = &mut self.waiting.leases.listing_at;
        if self.state.lessor.key_count(lease) <= self.config.step_keys_max {
            return true;
        }
        let is_free = *listing_at <= now.monotonic;
        if is_free {
            *listing_at = now.monotonic.after(LISTING_PAUSE);
        }
        is_free
    }

    fn lease_not_primary(&mut self, id: u64, task: &Task, now: Now, out: &mut Outputs) {
        if let Requester::Peer(call) = task.requester {
            self.waiting.leases.tasks.remove(&id);
            return refuse(call, 400, "not a primary lessor", out);
        }
        self.set_stage(id, LeaseStage::Pausing(now.monotonic.after(CALL_PAUSE)));
    }

    fn set_stage(&mut self, id: u64, stage: LeaseStage) {
        if let Some(task) = self.waiting.leases.tasks.get_mut(&id) {
            task.stage = stage;
        }
    }

    pub(in crate::member) fn lease_confirmed(&mut self, id: u64, now: Now, out: &mut Outputs) {
        let until = now.monotonic.after(APPLY_WAIT);
        let stage = if self.consensus.is_leader() {
            LeaseStage::Applying(self.consensus.commit(), until)
        } else {
            LeaseStage::Start
        };
        self.set_stage(id, stage);
        self.lease_advance(id, now, out);
    }

    pub(in crate::member) fn lease_unconfirmed(&mut self, id: u64) {
        self.set_stage(id, LeaseStage::Pausing(Monotonic::ZERO));
    }

    /// Handles the result of a call to the leader.
    pub(in crate::member) fn lease_answer(
        &mut self,
        call: CallId,
        result: Result<PeerAnswer, PeerCallError>,
        now: Now,
        out: &mut Outputs,
    ) {
        let calling = self
            .waiting
            .leases
            .tasks
            .iter()
            .find(|(_, task)| matches!(task.stage, LeaseStage::Calling(id, _) if id == call));
        let Some((&id, task)) = calling else { return };
        let lease = task.lease;
        let answer = match result {
            Ok(PeerAnswer::LeaseKeepAlive(response)) => Answer::Renewed(response.ttl),
            Ok(PeerAnswer::LeaseTimeToLive(mut response)) => {
                response.header = Some(self.header(self.state.store.revision()));
                Answer::TimeToLive(response)
            }
            Err(PeerCallError::Refused { status: 404, .. }) => match task.question {
                LeaseRequest::Renew => Answer::Renewed(0),
                LeaseRequest::TimeToLive { .. } => {
                    Answer::TimeToLive(pb::LeaseTimeToLiveResponse {
                        header: Some(self.header(self.state.store.revision())),
                        id: lease,
                        ttl: -1,
                        ..pb::LeaseTimeToLiveResponse::default()
                    })
                }
            },
            _ => {
                return self.set_stage(id, LeaseStage::Pausing(now.monotonic.after(CALL_PAUSE)));
            }
        };
        self.lease_finish(id, answer, now, out);
    }

    fn lease_finish(&mut self, id: u64, answer: Answer, now: Now, out: &mut Outputs) {
        let Some(task) = self.waiting.leases.tasks.remove(&id) else { return };
        match task.requester {
            Requester::Stream(stream) => self.keep_alive_answer(stream, &task, answer, now, out),
            Requester::Client(request, caller) => {
                let result = match answer {
                    Answer::TimeToLive(response) => self.may_read_lease_keys(&caller, response),
                    Answer::Failed(error) => Err(error),
                    Answer::Renewed(_) => Err(ApiError::UnknownMethod),
                };
                self.reply(request, result, out);
            }
            Requester::Peer(call) => match answer {
                Answer::Renewed(0) => refuse(call, 404, "lease not found", out),
                Answer::Renewed(ttl) => {
                    let response = pb::LeaseKeepAliveResponse { header: None, id: task.lease, ttl };
                    let result = Ok(PeerAnswer::LeaseKeepAlive(response));
                    out.push(Output::PeerAnswer { id: call, result });
                }
                Answer::TimeToLive(response) => {
                    let result = Ok(PeerAnswer::LeaseTimeToLive(response));
                    out.push(Output::PeerAnswer { id: call, result });
                }
                Answer::Failed(_) => refuse(
                    call,
                    408,
                    "waiting for node to catch up its applied index has timed out",
                    out,
                ),
            },
        }
    }

    /// Checks that the caller may read the keys listed in the response.
    fn may_read_lease_keys(
        &self,
        caller: &Caller,
        response: pb::LeaseTimeToLiveResponse,
    ) -> Result<Response, ApiError> {
        if self.state.auth.require_root(caller).is_err() {
            for key in &response.keys {
                self.state.auth.may_read(caller, key, b"")?;
            }
        }
        Ok(Response::LeaseTimeToLive(response))
    }

    fn keep_alive_answer(
        &mut self,
        stream: StreamId,
        task: &Task,
        answer: Answer,
        now: Now,
        out: &mut Outputs,
    ) {
        let ttl = match answer {
            Answer::Renewed(ttl) => ttl,
            Answer::TimeToLive(_) => 0,
            Answer::Failed(error) => return self.keep_alive_fail(stream, error, out),
        };
        let response =
            pb::LeaseKeepAliveResponse { header: Some(task.header), id: task.lease, ttl };
        let bytes = response.encoded_len() as u64;
        let item = Box::new(StreamItem::KeepAlive(response));
        out.push(Output::StreamItem { id: stream, item, bytes });
        let Some(renewals) = self.waiting.leases.streams.get_mut(&stream) else { return };
        renewals.window = renewals.window.saturating_sub_unsigned(bytes);
        renewals.is_busy = false;
        self.keep_alive_resume(stream, now, out);
    }

    /// Advances all tasks after entries were applied or the leader changed.
    pub(in crate::member) fn lease_progress(&mut self, now: Now, out: &mut Outputs) {
        if self.waiting.leases.tasks.is_empty() {
            return;
        }
        let ids: Vec<u64> = self.waiting.leases.tasks.keys().copied().collect();
        for id in ids {
            self.lease_advance(id, now, out);
        }
    }

    pub(in crate::member) fn lease_timers(&mut self, now: Now, out: &mut Outputs) {
        self.lease_progress(now, out);
        self.expiry_timers(now, out);
    }

    pub(in crate::member) fn lease_deadline(&self) -> Option<Monotonic> {
        let tasks = self.waiting.leases.tasks.values().map(|task| match task.stage {
            LeaseStage::Applying(_, at) | LeaseStage::Pausing(at) => at.min(task.until),
            _ => task.until,
        });
        tasks.chain(self.expiry_deadline()).min()
    }

    pub(in crate::member) fn lease_fail_all(&mut self, error: ApiError, out: &mut Outputs) {
        for (_, task) in std::mem::take(&mut self.waiting.leases.tasks) {
            match task.requester {
                Requester::Client(request, _) => self.reply(request, Err(error), out),
                Requester::Peer(call) => refuse(call, 400, error.text(), out),
                // The stream has ended.
                Requester::Stream(_) => {}
            }
        }
        self.waiting.leases.streams.clear();
    }
}
