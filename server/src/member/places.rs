//! Where each client's request waits. A client that gives up costs one look-up, however many
//! others wait, and the member keeps nothing of a request that was answered.

use std::collections::BTreeMap;

use super::io::{Output, Outputs};
use super::server::{ProposalWaiter, Reader, Server, WorkWaiter};
use super::work::WorkId;
use crate::api::{ApiError, CallError, Response};
use crate::id::{CallId, RequestId};
use crate::planted::Defect;
use crate::storage::database::DatabaseTaskId;
use crate::time::Now;

/// What a request waits for. `contests` also tracks clients that contend for a lock or an
/// election, because their keys must be removed when they give up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// That its token is known here.
    Arrival,
    /// The result of an entry.
    Proposal(u64),
    /// A read index.
    Read(u64),
    /// Work on a view.
    Work(WorkId),
    /// The leader's answer.
    Call(CallId),
    /// A task of the leases.
    Lease(u64),
    /// The removal of old versions.
    Compaction,
    /// Another leader.
    Transfer,
    /// A task of the database.
    Task(DatabaseTaskId),
}

/// The place of each request that waits: one, for a request that goes on leaves the one before.
#[derive(Debug, Default)]
pub(super) struct Places(BTreeMap<RequestId, Place>);

impl Places {
    /// A client's request waits here from now on.
    pub(super) fn enter(&mut self, client: Option<RequestId>, place: Place) {
        if let Some(client) = client {
            self.0.insert(client, place);
        }
    }

    /// How many wait.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}

impl ProposalWaiter {
    /// The client that is forgotten when it gives up.
    pub(super) fn client(&self) -> Option<RequestId> {
        match self {
            ProposalWaiter::Client(client) => Some(*client),
            ProposalWaiter::NoSpace(client) => *client,
            ProposalWaiter::Downgrade(asked) => asked.client(),
            ProposalWaiter::Login(login) => Some(login.client),
            ProposalWaiter::Errand(errand) => errand.forgotten_with(),
            ProposalWaiter::PeerPromote(_)
            | ProposalWaiter::Publish
            | ProposalWaiter::Compactor
            | ProposalWaiter::Nobody => None,
        }
    }
}

impl Reader {
    /// The client that is forgotten when it gives up.
    pub(super) fn client(&self) -> Option<RequestId> {
        match self {
            Reader::Range(client, ..)
            | Reader::Txn(client, ..)
            | Reader::MemberList(client)
            | Reader::Contest(client)
            | Reader::ElectionLeader(client, ..) => Some(*client),
            Reader::Login(login) => Some(login.client),
            Reader::Downgrade(asked) => asked.client(),
            Reader::Observer(_)
            | Reader::RangeStream(_)
            | Reader::DowngradeEnabled(_)
            | Reader::LeaseTask(_)
            | Reader::LeaseScan
            | Reader::CorruptionCheck => None,
        }
    }
}

impl WorkWaiter {
    /// The client that is forgotten when it gives up.
    pub(super) fn client(&self) -> Option<RequestId> {
        match self {
            WorkWaiter::Client(client) | WorkWaiter::Password(client, ..) => Some(*client),
            WorkWaiter::Login(login) => Some(login.client),
            WorkWaiter::PeerHashKv(_) | WorkWaiter::CorruptionCheck => None,
        }
    }
}

impl Server {
    /// Answers a client.
    pub(super) fn reply(
        &mut self,
        id: RequestId,
        result: Result<Response, ApiError>,
        out: &mut Outputs,
    ) {
        self.answer(id, result.map_err(Into::into), out);
    }

    /// The same, where what went wrong may be no error of the API.
    pub(super) fn answer(
        &mut self,
        id: RequestId,
        result: Result<Response, CallError>,
        out: &mut Outputs,
    ) {
        self.places.0.remove(&id);
        out.push(Output::Reply { id, result: Box::new(result) });
    }

    /// Nobody waits for this request any more. What it began may still have its effect.
    pub(super) fn cancel(&mut self, id: RequestId, now: Now, out: &mut Outputs) {
        match self.places.0.remove(&id) {
            Some(place @ Place::Read(_)) if self.config.defect().is(Defect::ReadKept) => {
                self.places.enter(Some(id), place);
            }
            Some(Place::Read(number)) => self.reads.forget(number),
            Some(Place::Proposal(entry)) => drop(self.proposals.take(entry)),
            Some(Place::Arrival) => self.arrivals.forget(id),
            Some(Place::Work(work)) => drop(self.work.waiting.remove(&work)),
            Some(Place::Call(call)) => drop(self.forwarded.remove(&call)),
            Some(Place::Lease(task)) => self.leases.forget(task),
            Some(Place::Compaction) => self.removal.forget(id),
            Some(Place::Transfer) => {
                self.transfers.retain(|transfer| transfer.request != Some(id));
            }
            Some(Place::Task(task)) => self.tasks.forget(task),
            None => {}
        }
        self.contest_cancel(id, now, out);
    }
}
