//! The lock and election services, built on keys and leases as a client could build them
//! (contract-api.md, section 10).
//!
//! Each contender has a key under a common prefix, attached to a lease, and waits until all older
//! keys are deleted. The member sees this in its local state, which includes everything older than
//! the contender's key. Before answering a contender that has waited, it confirms that state with a
//! read index. Clients renew their own leases, also while waiting.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::Server;
use super::observers::Observers;
use crate::api::{ApiError, CallError, Response};
use crate::id::RequestId;
use crate::lease::LeaseId;
use crate::member::clients::lock_keys::{
    compare_created, get_op, keys_of, leave, oldest_of, ops, proclaim,
};
use crate::member::clients::streams::Owner;
use crate::member::io::{Credentials, Outputs};
use crate::member::part::facts::completed;
use crate::member::part::waiters::{Answer, ContenderStep, ProposalWaiter, ReadWaiter, Search};
use crate::planted::Defect;
use crate::proto::mvccpb::KeyValue;
use crate::proto::{etcdserverpb as pb, v3electionpb, v3lockpb};
use crate::state::{Command, Proposal};
use crate::storage::log::EntryKind;
use crate::time::Now;
use pb::request_op::Request as Op;
use pb::response_op::Response as OpResponse;

/// The TTL of the lease granted to a client that supplies none: the default of a session in etcd's
/// client.
const TTL_SECONDS: i64 = 60;

/// The lock or election that a client contends for.
#[derive(Clone, Debug)]
pub enum Primitive {
    Lock,
    /// Leadership of an election, with the value to proclaim.
    Election(Bytes),
}

/// A pending `Lock` or `Campaign` request.
#[derive(Debug)]
struct Contender {
    credentials: Credentials,
    owner: Owner,
    primitive: Primitive,
    name: Bytes,
    lease: LeaseId,
    key: Bytes,
    /// The create revision of its key; 0 until the key exists.
    created: i64,
    /// The header for the response to the client.
    header: Option<pb::ResponseHeader>,
    /// The newest of the older keys, whose deletion the contender waits for.
    behind: Option<Bytes>,
    /// Whether the contender has waited, for another key or for a worker. Entries that were applied
    /// meanwhile may have deleted its key, so it must confirm the key with a read index before it
    /// wins.
    needs_read_index: bool,
    /// The key already existed, so another request may be waiting with it.
    is_shared: bool,
    /// The client canceled while the put of its key was in flight.
    is_canceled: bool,
}

/// The state of the lock and election services.
#[derive(Debug, Default)]
pub struct Concurrency {
    contenders: BTreeMap<RequestId, Contender>,
    /// Waiting contenders, by the key whose deletion they wait for.
    waiting: BTreeSet<(Bytes, RequestId)>,
    pub observers: Observers,
}

impl Server {
    /// Starts a `Lock` or `Campaign` request. If `lease` is 0, a new lease is granted first.
    pub(super) fn contend(
        &mut self,
        client: RequestId,
        (name, lease): (Bytes, LeaseId),
        primitive: Primitive,
        credentials: &Credentials,
        now: Now,
        out: &mut Outputs,
    ) {
        let needs_lease = lease == 0;
        let lease = if needs_lease { self.lease_ids.next_lease_id() } else { lease };
        // The key ends with the lease ID as Go's `%x` prints it, with a sign.
        let hex = format!("{}{:x}", if lease < 0 { "-" } else { "" }, lease.unsigned_abs());
        let (prefix, _) = keys_of(&name);
        let key = [&prefix, hex.as_bytes()].concat().into();
        let contender = Contender {
            credentials: credentials.clone(),
            // With an invalid token the contender is anonymous, and its first step is refused.
            owner: self.callers().owner_of(credentials).unwrap_or_default(),
            primitive,
            name,
            lease,
            key,
            created: 0,
            header: None,
            behind: None,
            needs_read_index: false,
            is_shared: false,
            is_canceled: false,
        };
        self.concurrency.contenders.insert(client, contender);
        if needs_lease {
            let grant = pb::LeaseGrantRequest { ttl: TTL_SECONDS, id: lease };
            self.propose_step(client, ContenderStep::Grant, Command::LeaseGrant(grant), now, out);
        } else {
            self.enter(client, now, out);
        }
    }

    /// Proposes a contender's step with its client's credentials.
    fn propose_step(
        &mut self,
        client: RequestId,
        step: ContenderStep,
        command: Command,
        now: Now,
        out: &mut Outputs,
    ) {
        let Some(contender) = self.concurrency.contenders.get(&client) else { return };
        let credentials = contender.credentials.clone();
        self.propose_step_as(client, step, command, &credentials, now, out);
    }

    /// Proposes a step with the given credentials.
    pub(super) fn propose_step_as(
        &mut self,
        client: RequestId,
        step: ContenderStep,
        command: Command,
        credentials: &Credentials,
        now: Now,
        out: &mut Outputs,
    ) {
        let waiter = ProposalWaiter::ContenderStep(client, step);
        if let Err(error) = self.write_for(waiter, client, command, credentials, now, out) {
            self.fail_relayed(client, error, out);
        }
    }

    /// Handles a step that was applied or has failed.
    pub(super) fn step_done(
        &mut self,
        client: RequestId,
        step: ContenderStep,
        answer: Answer,
        now: Now,
        out: &mut Outputs,
    ) {
        if matches!(step, ContenderStep::NoSpace) {
            return self.fail_relayed(client, ApiError::NoSpace, out);
        }
        let response = match completed(answer, self.header(0)) {
            Ok(response) => response,
            Err(error) => return self.fail_relayed(client, error, out),
        };
        match (step, response) {
            (ContenderStep::Grant, _) => self.enter(client, now, out),
            (ContenderStep::GrantToProclaim(next), _) => {
                let (command, credentials) = *next;
                let step = ContenderStep::Proclaim;
                self.propose_step_as(client, step, command, &credentials, now, out);
            }
            (ContenderStep::Enter, Response::Txn(txn)) => self.entered(client, txn, now, out),
            (ContenderStep::Update, Response::Txn(txn)) if txn.succeeded => {
                self.check_predecessor(client, now, out);
            }
            (ContenderStep::Unlock, Response::DeleteRange(deleted)) => {
                let response = v3lockpb::UnlockResponse { header: deleted.header };
                self.reply(client, Ok(Response::Unlock(response)), out);
            }
            (ContenderStep::Proclaim, Response::Txn(txn)) if txn.succeeded => {
                let response = v3electionpb::ProclaimResponse { header: txn.header };
                self.reply(client, Ok(Response::Proclaim(response)), out);
            }
            (ContenderStep::Resign, Response::Txn(txn)) => {
                let response = v3electionpb::ResignResponse { header: txn.header };
                self.reply(client, Ok(Response::Resign(response)), out);
            }
            // The comparison of an update or a proclamation failed, so the key is gone.
            _ => self.fail_relayed(client, ApiError::ElectionNotLeader, out),
        }
    }

    /// Creates the contender's key unless it exists.
    fn enter(&mut self, client: RequestId, now: Now, out: &mut Outputs) {
        let Some(contender) = self.concurrency.contenders.get(&client) else { return };
        let key = contender.key.clone();
        let value = match &contender.primitive {
            Primitive::Lock => Bytes::new(),
            Primitive::Election(value) => value.clone(),
        };
        let lease = contender.lease;
        let put = pb::PutRequest { key: key.clone(), value, lease, ..pb::PutRequest::default() };
        // Like etcd's client, a lock also reads the current holder's key.
        let get_holder = match contender.primitive {
            Primitive::Lock => Some(Op::RequestRange(oldest_of(&contender.name))),
            Primitive::Election(_) => None,
        };
        let txn = pb::TxnRequest {
            compare: vec![compare_created(key.clone(), 0)],
            success: ops([Op::RequestPut(put)].into_iter().chain(get_holder.clone())),
            failure: ops([get_op(key)].into_iter().chain(get_holder)),
        };
        self.propose_step(client, ContenderStep::Enter, Command::Txn(txn), now, out);
    }

    /// Continues once the contender's key exists. `txn` is the result of `enter`: its first
    /// response is a range if the key already existed, and otherwise that of the put.
    fn entered(&mut self, client: RequestId, txn: pb::TxnResponse, now: Now, out: &mut Outputs) {
        let Some(contender) = self.concurrency.contenders.get_mut(&client) else { return };
        let existing = match txn.responses.first().and_then(|first| first.response.as_ref()) {
            Some(OpResponse::ResponseRange(range)) => range.kvs.first(),
            _ => None,
        };
        let revision = txn.header.as_ref().map_or(0, |header| header.revision);
        contender.created = existing.map_or(revision, |kv| kv.create_revision);
        contender.is_shared = existing.is_some();
        contender.header = txn.header;
        if contender.is_canceled {
            return self.withdraw(client, now, out);
        }
        // A repeated campaign keeps its place in the queue, but its value replaces the old one.
        if let Primitive::Election(value) = &contender.primitive
            && let Some(existing) = existing
            && existing.value != *value
        {
            let command =
                proclaim(contender.key.clone(), contender.created, value.clone(), contender.lease);
            return self.propose_step(client, ContenderStep::Update, command, now, out);
        }
        self.check_predecessor(client, now, out);
    }

    /// Checks that the client may still read the other contenders' keys. As in etcd, a refused
    /// client's key is kept, so a retry with a new token has the same place in the queue.
    fn may_read_contenders(
        &mut self,
        client: RequestId,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApiError> {
        let Some(contender) = self.concurrency.contenders.get(&client) else { return Ok(()) };
        self.logins.touch(&contender.credentials, &self.state.auth, now, out);
        self.callers().may_observe(&contender.credentials, &contender.name)
    }

    /// Waits behind the preceding contender, or proceeds if there is none.
    fn check_predecessor(&mut self, client: RequestId, now: Now, out: &mut Outputs) {
        if let Err(error) = self.may_read_contenders(client, now, out) {
            return self.fail_relayed(client, error, out);
        }
        let Some(contender) = self.concurrency.contenders.get(&client) else { return };
        let name = contender.name.clone();
        let created = contender.created;
        let work = self.search(Search::Predecessor(client, created), &name, now, out);
        if let Some(contender) = self.concurrency.contenders.get_mut(&client) {
            contender.needs_read_index |= work.is_some();
        }
    }

    /// Handles the result of a search for the newest older key. The search may have read an earlier
    /// revision. Older keys can only disappear, so its result holds unless the key that it found
    /// has been deleted since.
    pub(super) fn predecessor_found(
        &mut self,
        client: RequestId,
        predecessor: Option<KeyValue>,
        now: Now,
        out: &mut Outputs,
    ) {
        if predecessor.as_ref().is_some_and(|kv| !self.still_exists(&kv.key, kv.create_revision)) {
            return self.check_predecessor(client, now, out);
        }
        let Some(contender) = self.concurrency.contenders.get_mut(&client) else { return };
        // Planted defect: a contender waits only once, although older keys remain.
        let skips = contender.behind.is_some() && self.config.planted.is(Defect::LockSkipsOlder);
        match predecessor {
            Some(KeyValue { key, .. }) if !skips => {
                contender.behind = Some(key.clone());
                contender.needs_read_index = true;
                self.concurrency.waiting.insert((key, client));
            }
            // In the remaining cases no older key is left, so the contender is first.
            _ if contender.needs_read_index => {
                self.register_read(ReadWaiter::Contender(client), now, out)
            }
            _ => self.win(client, out),
        }
    }

    /// Continues once this member has applied the read index taken when the client became first.
    pub(super) fn contender_confirmed(&mut self, client: RequestId, now: Now, out: &mut Outputs) {
        if let Err(error) = self.may_read_contenders(client, now, out) {
            return self.fail_relayed(client, error, out);
        }
        let Some(contender) = self.concurrency.contenders.get(&client) else { return };
        // A contender whose key was deleted has lost its place in the queue. If another call with
        // the same lease has created the key again, the new key is behind contenders that this call
        // has not waited for.
        if !self.still_exists(&contender.key, contender.created) {
            let error = match contender.primitive {
                Primitive::Lock => ApiError::MutexSessionExpired,
                Primitive::Election(_) => ApiError::ElectionNotLeader,
            };
            return self.fail_relayed(client, error, out);
        }
        // A lock reports the revision at which it was acquired, and a campaign that of its own put.
        let header = self.header(self.state.store.revision());
        let Some(contender) = self.concurrency.contenders.get_mut(&client) else { return };
        if let Primitive::Lock = contender.primitive {
            contender.header = Some(header);
        }
        self.win(client, out);
    }

    /// Tells a client that it holds the lock or leads the election.
    fn win(&mut self, client: RequestId, out: &mut Outputs) {
        let Some(contender) = self.concurrency.contenders.remove(&client) else { return };
        let Contender { key, header, name, lease, created: rev, .. } = contender;
        let response = match contender.primitive {
            Primitive::Lock => Response::Lock(v3lockpb::LockResponse { header, key }),
            Primitive::Election(_) => {
                let leader = Some(v3electionpb::LeaderKey { name, key, rev, lease });
                Response::Campaign(v3electionpb::CampaignResponse { header, leader })
            }
        };
        self.reply(client, Ok(response), out);
    }

    /// Fails any request of these services with a relayed error, which keeps its text but loses its
    /// code. If the request is a contender, it is forgotten, and its key is kept.
    pub(super) fn fail_relayed(&mut self, client: RequestId, error: ApiError, out: &mut Outputs) {
        let contender = self.concurrency.contenders.remove(&client);
        if contender.is_none_or(|contender| !contender.is_canceled) {
            self.answer(client, Err(CallError::Relayed(error)), out);
        }
    }

    /// Deletes the key of a client that has stopped waiting. A key that already existed is kept if
    /// the client never waited behind another key, because an earlier request with the same lease
    /// may hold the lock with it.
    fn withdraw(&mut self, client: RequestId, now: Now, out: &mut Outputs) {
        let Some(contender) = self.concurrency.contenders.remove(&client) else { return };
        let has_waited = contender.behind.is_some();
        if let Some(behind) = contender.behind {
            self.concurrency.waiting.remove(&(behind, client));
        }
        if has_waited || !contender.is_shared {
            let command = leave(contender.key, contender.created);
            let id = self.ids.next_id();
            let caller = contender.owner.caller(&self.state.auth);
            let data = Proposal { id, caller, command }.encode().into();
            self.propose(id, EntryKind::Normal, data, ProposalWaiter::Unawaited, now, out);
        }
    }

    /// Handles a contender's cancellation. If its key does not exist yet, `entered` withdraws it
    /// later.
    pub(super) fn contender_cancel(&mut self, client: RequestId, now: Now, out: &mut Outputs) {
        let Some(contender) = self.concurrency.contenders.get_mut(&client) else { return };
        contender.is_canceled = true;
        if contender.created > 0 {
            self.withdraw(client, now, out);
        }
    }

    /// Fails a contender whose read index request failed.
    pub(super) fn contender_unconfirmed(
        &mut self,
        client: RequestId,
        error: ApiError,
        now: Now,
        out: &mut Outputs,
    ) {
        self.withdraw(client, now, out);
        self.fail_relayed(client, error, out);
    }

    /// Wakes the contenders that wait for keys which the last entry deleted.
    pub(super) fn contenders_advance(&mut self, now: Now, out: &mut Outputs) {
        if self.concurrency.waiting.is_empty() {
            return;
        }
        let changes = self.state.store.last_changes().iter();
        let deleted = changes.filter(|change| change.is_delete()).map(|change| change.owned_key());
        let mut woken = Vec::new();
        for key in deleted {
            let from = self.concurrency.waiting.range((key.clone(), RequestId(0))..);
            woken.extend(from.take_while(|(behind, _)| *behind == key).cloned());
        }
        for (key, client) in woken {
            self.concurrency.waiting.remove(&(key, client));
            self.check_predecessor(client, now, out);
        }
    }

    /// Rechecks all waiting contenders after the store was replaced.
    pub(super) fn contenders_recheck(&mut self, now: Now, out: &mut Outputs) {
        for (_, client) in std::mem::take(&mut self.concurrency.waiting) {
            self.check_predecessor(client, now, out);
        }
    }

    /// Fails all contenders when the member stops.
    pub(super) fn fail_all_contenders(&mut self, error: ApiError, out: &mut Outputs) {
        self.concurrency.waiting.clear();
        for (client, contender) in std::mem::take(&mut self.concurrency.contenders) {
            if !contender.is_canceled {
                self.reply(client, Err(error), out);
            }
        }
    }

    /// `Unlock`: any client that knows the key may release the lock.
    pub(super) fn unlock(
        &mut self,
        client: RequestId,
        key: Bytes,
        credentials: &Credentials,
        now: Now,
        out: &mut Outputs,
    ) {
        if key.is_empty() {
            return self.fail_relayed(client, ApiError::EmptyKey, out);
        }
        let delete = pb::DeleteRangeRequest { key, ..pb::DeleteRangeRequest::default() };
        let command = Command::DeleteRange(delete);
        self.propose_step_as(client, ContenderStep::Unlock, command, credentials, now, out);
    }

    /// `Proclaim` if there is a value, otherwise `Resign`.
    pub(super) fn proclaim_or_resign(
        &mut self,
        client: RequestId,
        leader: Option<v3electionpb::LeaderKey>,
        value: Option<Bytes>,
        credentials: &Credentials,
        now: Now,
        out: &mut Outputs,
    ) {
        let Some(v3electionpb::LeaderKey { key, rev, lease, .. }) = leader else {
            return self.fail_relayed(client, ApiError::ElectionLeaderMissing, out);
        };
        if key.is_empty() {
            return self.fail_relayed(client, ApiError::EmptyKey, out);
        }
        let (step, command) = match value {
            // Without a lease, the leader's key would never expire.
            Some(value) if lease == 0 => {
                let grant =
                    pb::LeaseGrantRequest { ttl: TTL_SECONDS, id: self.lease_ids.next_lease_id() };
                let next = Box::new((proclaim(key, rev, value, grant.id), credentials.clone()));
                (ContenderStep::GrantToProclaim(next), Command::LeaseGrant(grant))
            }
            Some(value) => (ContenderStep::Proclaim, proclaim(key, rev, value, lease)),
            None => (ContenderStep::Resign, leave(key, rev)),
        };
        self.propose_step_as(client, step, command, credentials, now, out);
    }

    /// Answers a `Leader` request with the oldest key of the election, if there is one.
    pub(super) fn reply_with_leader(
        &mut self,
        client: RequestId,
        revision: i64,
        kv: Option<KeyValue>,
        out: &mut Outputs,
    ) {
        if kv.is_none() {
            return self.fail_relayed(client, ApiError::ElectionNoLeader, out);
        }
        let response = v3electionpb::LeaderResponse { header: Some(self.header(revision)), kv };
        self.reply(client, Ok(Response::Leader(response)), out);
    }
}
