//! Tracks where each client request waits. A cancellation costs one lookup regardless of the number
//! of pending requests, and an answered request leaves no state behind.

use std::collections::BTreeMap;

use super::database_tasks::DatabaseTasks;
use super::range_streams::RangeStreams;
use crate::api::{ApiError, CallError, Response};
use crate::config::Config;
use crate::id::RequestId;
use crate::member::Server;
use crate::member::auth::token_waiters::TokenWaiters;
use crate::member::cluster::promotions::Promotions;
use crate::member::io::{Output, Outputs};
use crate::member::maintenance::removal::Removal;
use crate::member::raft::linger::Linger;
use crate::member::raft::proposals::Proposals;
use crate::member::raft::reads::Reads;
use crate::member::raft::transfer::Transfers;
use crate::member::server::{ProposalWaiter, ReadWaiter, WorkWaiter};
use crate::member::services::leases::LeaseTasks;
use crate::member::work::{PendingWork, WorkId};
use crate::planted::Defect;
use crate::storage::database::DatabaseTaskId;
use crate::time::Now;

/// What a request waits for. `concurrency` also tracks clients that contend for a lock or an
/// election, because their keys must be removed when they give up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::member) enum WaitReason {
    /// The entry that issued its token.
    Arrival,
    /// The result of an entry.
    Proposal(u64),
    /// A read index.
    Read(u64),
    /// Work on a view.
    Work(WorkId),
    /// The leader's answer to a promotion.
    Promotion,
    /// A lease task.
    Lease(u64),
    /// The removal of old versions.
    Compaction,
    /// A leadership transfer.
    Transfer,
    /// A database task.
    Task(DatabaseTaskId),
}

/// What each pending request waits for. A request is in one queue at a time.
#[derive(Debug, Default)]
pub(in crate::member) struct PendingRequests(BTreeMap<RequestId, WaitReason>);

impl PendingRequests {
    /// Records what a client's request now waits for.
    pub(in crate::member) fn enter(&mut self, client: Option<RequestId>, reason: WaitReason) {
        if let Some(client) = client {
            self.0.insert(client, reason);
        }
    }

    /// The number of pending requests.
    pub(in crate::member) fn len(&self) -> usize {
        self.0.len()
    }
}

/// All unanswered requests, in one queue per wait reason.
pub(in crate::member) struct Waiting {
    /// The queue that each client request is in.
    pub pending_requests: PendingRequests,
    pub token_waiters: TokenWaiters,
    pub proposals: Proposals<ProposalWaiter>,
    pub reads: Reads<ReadWaiter>,
    pub range_streams: RangeStreams,
    pub work: PendingWork,
    pub promotions: Promotions,
    pub leases: LeaseTasks,
    pub removal: Removal,
    pub transfers: Transfers,
    pub tasks: DatabaseTasks,
}

impl Waiting {
    pub(in crate::member) fn new(config: &Config) -> Waiting {
        let timeout = config.request_timeout();
        Waiting {
            pending_requests: PendingRequests::default(),
            token_waiters: TokenWaiters::new(timeout),
            proposals: Proposals::new(timeout),
            reads: Reads::new(timeout, config.thrifty_reads.then(Linger::default), config.defect()),
            range_streams: RangeStreams::default(),
            work: PendingWork::default(),
            promotions: Promotions::default(),
            leases: LeaseTasks::default(),
            removal: Removal::default(),
            transfers: Transfers::default(),
            tasks: DatabaseTasks::default(),
        }
    }

    /// Takes a request out of its queue.
    fn forget(&mut self, id: RequestId) {
        match self.pending_requests.0.remove(&id) {
            Some(WaitReason::Read(number)) => self.reads.forget(number),
            Some(WaitReason::Proposal(entry)) => drop(self.proposals.give_up(entry)),
            Some(WaitReason::Arrival) => self.token_waiters.forget(id),
            Some(WaitReason::Work(work)) => drop(self.work.take(work)),
            Some(WaitReason::Promotion) => self.promotions.forget(id),
            Some(WaitReason::Lease(task)) => self.leases.forget(task),
            Some(WaitReason::Compaction) => self.removal.forget(id),
            Some(WaitReason::Transfer) => self.transfers.forget(id),
            Some(WaitReason::Task(task)) => self.tasks.forget(task),
            None => {}
        }
    }
}

impl ProposalWaiter {
    /// The client whose cancellation drops this waiter.
    pub(in crate::member) fn client(&self) -> Option<RequestId> {
        match self {
            ProposalWaiter::Client(client) => Some(*client),
            ProposalWaiter::NoSpace(client) => *client,
            ProposalWaiter::Downgrade(pending) => pending.client(),
            ProposalWaiter::Login(login) => Some(login.client),
            ProposalWaiter::ContenderStep(purpose) => purpose.cancelled_with(),
            ProposalWaiter::PeerPromote(_)
            | ProposalWaiter::Publish
            | ProposalWaiter::Compactor
            | ProposalWaiter::Unawaited => None,
        }
    }
}

impl ReadWaiter {
    /// The client whose cancellation drops this waiter.
    pub(in crate::member) fn client(&self) -> Option<RequestId> {
        match self {
            ReadWaiter::Range(client, ..)
            | ReadWaiter::Txn(client, ..)
            | ReadWaiter::MemberList(client)
            | ReadWaiter::Contender(client)
            | ReadWaiter::ElectionLeader(client, ..) => Some(*client),
            ReadWaiter::Login(login) => Some(login.client),
            ReadWaiter::Downgrade(pending) => pending.client(),
            ReadWaiter::Observer(_)
            | ReadWaiter::RangeStream(_)
            | ReadWaiter::DowngradeEnabled(_)
            | ReadWaiter::LeaseTask(_)
            | ReadWaiter::LeaseScan
            | ReadWaiter::CorruptionCheck => None,
        }
    }
}

impl WorkWaiter {
    /// The client whose cancellation drops this waiter.
    pub(in crate::member) fn client(&self) -> Option<RequestId> {
        match self {
            WorkWaiter::Client(client) | WorkWaiter::Password(client, ..) => Some(*client),
            WorkWaiter::Login(login) => Some(login.client),
            WorkWaiter::Search(search) => search.client(),
            WorkWaiter::Watchers
            | WorkWaiter::PeerHashKv(_)
            | WorkWaiter::CorruptionCheck
            | WorkWaiter::LargeEntry
            | WorkWaiter::RangeStream(_) => None,
        }
    }
}

impl Server {
    /// Answers a client.
    pub(in crate::member) fn reply(
        &mut self,
        id: RequestId,
        result: Result<Response, ApiError>,
        out: &mut Outputs,
    ) {
        let is_lost = self.config.defect().is(Defect::ApiLostCode);
        let error = |error| if is_lost { CallError::Relayed(error) } else { CallError::Api(error) };
        self.answer(id, result.map_err(error), out);
    }

    /// Like `reply`, but also takes errors that are not API errors.
    pub(in crate::member) fn answer(
        &mut self,
        id: RequestId,
        result: Result<Response, CallError>,
        out: &mut Outputs,
    ) {
        self.waiting.pending_requests.0.remove(&id);
        out.push(Output::Reply { id, result: Box::new(result) });
    }

    /// Drops a canceled request. It may still take effect.
    pub(in crate::member) fn cancel(&mut self, id: RequestId, now: Now, out: &mut Outputs) {
        let is_kept = self.config.defect().is(Defect::ReadKept)
            && matches!(self.waiting.pending_requests.0.get(&id), Some(WaitReason::Read(_)));
        if !is_kept {
            self.waiting.forget(id);
        }
        self.contender_cancel(id, now, out);
    }
}
