//! Locks and elections: what clients could do by themselves with keys and leases, done for them
//! (contract-api.md, section 10).
//!
//! Whoever contends has a key under a common prefix, bound to a lease, and waits until all older
//! ones are gone. The member learns of that from its own state, which has everything that is older
//! than the key; before it tells somebody who has waited, it asks the leader whether that state is
//! still true. Leases are their clients' to renew, also while they wait.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::Server;
use super::apply::Answer;
use super::io::{Credentials, Outputs};
use super::observers::Observers;
use super::server::{ProposalWaiter, ReadWaiter};
use crate::api::{ApiError, CallError, Response};
use crate::id::RequestId;
use crate::lease::LeaseId;
use crate::proto::etcdserverpb as pb;
use crate::proto::mvccpb::KeyValue;
use crate::proto::{v3electionpb, v3lockpb};
use crate::state::Command;
use crate::time::Now;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request as Op;
use pb::response_op::Response as OpResponse;

/// The lease of who brings none.
const TTL_SECONDS: i64 = 60;

/// What is contended for.
#[derive(Clone, Debug)]
pub(super) enum Primitive {
    Lock,
    /// A leader's office, and what the leader proclaims.
    Office(Bytes),
}

/// A client that contends.
#[derive(Debug)]
struct Contender {
    credentials: Credentials,
    primitive: Primitive,
    name: Bytes,
    lease: LeaseId,
    key: Bytes,
    /// The revision at which its key came to be; 0 before.
    created: i64,
    header: Option<pb::ResponseHeader>,
    /// The youngest of the older keys: it waits for the end of that one.
    behind: Option<Bytes>,
    /// The key was there before, and may be waited with by another request.
    is_shared: bool,
    /// The client has gone while its key was on its way.
    is_left: bool,
}

/// All of them, by the requests that they are.
#[derive(Debug, Default)]
pub(super) struct Contenders {
    all: BTreeMap<RequestId, Contender>,
    /// Who waits for the end of which key.
    waiting: BTreeSet<(Bytes, RequestId)>,
    pub observers: Observers,
}

/// What an entry was proposed for.
#[derive(Debug)]
pub(super) enum ContenderStep {
    Grant(RequestId),
    Enter(RequestId),
    /// The key of who contends was there before, with another value.
    Update(RequestId),
    Unlock(RequestId),
    /// The lease of a leader that names none, and what is proclaimed once it is there.
    GrantToProclaim(RequestId, Box<(Command, Credentials)>),
    Proclaim(RequestId),
    Resign(RequestId),
}

impl ContenderStep {
    pub(super) fn client(&self) -> RequestId {
        match self {
            ContenderStep::Grant(id) | ContenderStep::Enter(id) | ContenderStep::Update(id) => *id,
            ContenderStep::Unlock(id) | ContenderStep::Proclaim(id) | ContenderStep::Resign(id) => {
                *id
            }
            ContenderStep::GrantToProclaim(id, _) => *id,
        }
    }

    /// The client with whom it is forgotten. A key that is on its way has to be taken back.
    pub(super) fn forgotten_with(&self) -> Option<RequestId> {
        let is_kept = matches!(self, ContenderStep::Grant(_) | ContenderStep::Enter(_));
        (!is_kept).then(|| self.client())
    }
}

/// The keys of all who contend for something.
pub(super) fn keys_of(name: &[u8]) -> (Bytes, Bytes) {
    ([name, b"/"].concat().into(), [name, b"0"].concat().into())
}

/// Whether a key is one of `keys_of`. Every write asks this, so nothing is copied.
pub(super) fn is_key_of(name: &[u8], key: &[u8]) -> bool {
    key.strip_prefix(name).is_some_and(|rest| rest.starts_with(b"/"))
}

/// The oldest key of a contest, or the youngest that is older than a revision.
fn first_of(name: &[u8], before: Option<i64>) -> pb::RangeRequest {
    let (key, range_end) = keys_of(name);
    let order = match before {
        None => pb::range_request::SortOrder::Ascend,
        Some(_) => pb::range_request::SortOrder::Descend,
    };
    pb::RangeRequest {
        key,
        range_end,
        limit: 1,
        sort_order: order as i32,
        sort_target: pb::range_request::SortTarget::Create as i32,
        max_create_revision: before.map_or(0, |revision| revision - 1),
        ..pb::RangeRequest::default()
    }
}

/// Whether a key is still the one that was made at a revision; at 0, whether it is not there.
fn is_created_at(key: Bytes, revision: i64) -> pb::Compare {
    pb::Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Create as i32,
        key,
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..pb::Compare::default()
    }
}

fn ops(all: impl IntoIterator<Item = Op>) -> Vec<pb::RequestOp> {
    all.into_iter().map(|op| pb::RequestOp { request: Some(op) }).collect()
}

/// Deletes a key, unless it is another's by now.
fn leave(key: Bytes, created: i64) -> Command {
    let delete = pb::DeleteRangeRequest { key: key.clone(), ..pb::DeleteRangeRequest::default() };
    Command::Txn(pb::TxnRequest {
        compare: vec![is_created_at(key, created)],
        success: ops([Op::RequestDeleteRange(delete)]),
        failure: Vec::new(),
    })
}

/// Writes a new value, unless the key is another's by now.
fn proclaim(key: Bytes, created: i64, value: Bytes, lease: LeaseId) -> Command {
    let put = pb::PutRequest { key: key.clone(), value, lease, ..pb::PutRequest::default() };
    Command::Txn(pb::TxnRequest {
        compare: vec![is_created_at(key, created)],
        success: ops([Op::RequestPut(put)]),
        failure: Vec::new(),
    })
}

fn got(key: Bytes) -> Op {
    Op::RequestRange(pb::RangeRequest { key, ..pb::RangeRequest::default() })
}

impl Server {
    /// A client contends for something.
    pub(super) fn contend(
        &mut self,
        client: RequestId,
        (name, lease): (Bytes, LeaseId),
        primitive: Primitive,
        credentials: &Credentials,
        now: Now,
        out: &mut Outputs,
    ) {
        let is_without = lease == 0;
        let lease = if is_without { self.ids.next_lease_id() } else { lease };
        let hex = format!("{}{:x}", if lease < 0 { "-" } else { "" }, lease.unsigned_abs());
        let key = [&keys_of(&name).0, hex.as_bytes()].concat().into();
        let contender = Contender {
            credentials: credentials.clone(),
            primitive,
            name,
            lease,
            key,
            created: 0,
            header: None,
            behind: None,
            is_shared: false,
            is_left: false,
        };
        self.concurrency.all.insert(client, contender);
        if is_without {
            let grant = pb::LeaseGrantRequest { ttl: TTL_SECONDS, id: lease };
            self.propose_step(ContenderStep::Grant(client), Command::LeaseGrant(grant), now, out);
        } else {
            self.enter(client, now, out);
        }
    }

    /// Proposes a step of a contest, by the rights of its client.
    fn propose_step(
        &mut self,
        purpose: ContenderStep,
        command: Command,
        now: Now,
        out: &mut Outputs,
    ) {
        let client = purpose.client();
        let Some(contender) = self.concurrency.all.get(&client) else { return };
        let credentials = contender.credentials.clone();
        self.propose_step_as(purpose, command, &credentials, now, out);
    }

    /// Proposes something of a client that waits.
    pub(super) fn propose_step_as(
        &mut self,
        purpose: ContenderStep,
        command: Command,
        credentials: &Credentials,
        now: Now,
        out: &mut Outputs,
    ) {
        let (client, waiter) = (purpose.client(), ProposalWaiter::ContenderStep(purpose));
        if let Err(error) = self.write_for(waiter, client, command, credentials, now, out) {
            self.lose(client, error, out);
        }
    }

    /// What was proposed is applied, or will not be.
    pub(super) fn step_done(
        &mut self,
        purpose: ContenderStep,
        answer: Answer,
        now: Now,
        out: &mut Outputs,
    ) {
        let client = purpose.client();
        let response = match self.completed(answer) {
            Ok(response) => response,
            Err(error) => return self.lose(client, error, out),
        };
        match (purpose, response) {
            (ContenderStep::Grant(_), _) => self.enter(client, now, out),
            (ContenderStep::GrantToProclaim(_, next), _) => {
                let (command, credentials) = *next;
                self.propose_step_as(
                    ContenderStep::Proclaim(client),
                    command,
                    &credentials,
                    now,
                    out,
                );
            }
            (ContenderStep::Enter(_), Response::Txn(txn)) => self.entered(client, txn, now, out),
            (ContenderStep::Update(_), Response::Txn(txn)) if txn.succeeded => {
                self.look(client, now, out);
            }
            (ContenderStep::Unlock(_), Response::DeleteRange(deleted)) => {
                let header = deleted.header;
                self.reply(client, Ok(Response::Unlock(v3lockpb::UnlockResponse { header })), out);
            }
            (ContenderStep::Proclaim(_), Response::Txn(txn)) if txn.succeeded => {
                let response = v3electionpb::ProclaimResponse { header: txn.header };
                self.reply(client, Ok(Response::Proclaim(response)), out);
            }
            (ContenderStep::Resign(_), Response::Txn(txn)) => {
                let response = v3electionpb::ResignResponse { header: txn.header };
                self.reply(client, Ok(Response::Resign(response)), out);
            }
            _ => self.lose(client, ApiError::ElectionNotLeader, out),
        }
    }

    /// Puts the key of who contends, unless it is there.
    fn enter(&mut self, client: RequestId, now: Now, out: &mut Outputs) {
        let Some(contender) = self.concurrency.all.get(&client) else { return };
        let key = contender.key.clone();
        let value = match &contender.primitive {
            Primitive::Lock => Bytes::new(),
            Primitive::Office(value) => value.clone(),
        };
        let lease = contender.lease;
        let put = pb::PutRequest { key: key.clone(), value, lease, ..pb::PutRequest::default() };
        let owner = match contender.primitive {
            Primitive::Lock => Some(Op::RequestRange(first_of(&contender.name, None))),
            Primitive::Office(_) => None,
        };
        let txn = pb::TxnRequest {
            compare: vec![is_created_at(key.clone(), 0)],
            success: ops([Op::RequestPut(put)].into_iter().chain(owner.clone())),
            failure: ops([got(key)].into_iter().chain(owner)),
        };
        self.propose_step(ContenderStep::Enter(client), Command::Txn(txn), now, out);
    }

    /// The key is there.
    fn entered(&mut self, client: RequestId, txn: pb::TxnResponse, now: Now, out: &mut Outputs) {
        let Some(contender) = self.concurrency.all.get_mut(&client) else { return };
        let own = match txn.responses.first().and_then(|first| first.response.as_ref()) {
            Some(OpResponse::ResponseRange(range)) => range.kvs.first(),
            _ => None,
        };
        let revision = txn.header.as_ref().map_or(0, |header| header.revision);
        contender.created = own.map_or(revision, |own| own.create_revision);
        contender.is_shared = own.is_some();
        contender.header = txn.header;
        if contender.is_left {
            return self.withdraw(client, now, out);
        }
        if let (Primitive::Office(value), Some(own)) = (&contender.primitive, own)
            && own.value != *value
        {
            let command =
                proclaim(contender.key.clone(), contender.created, value.clone(), contender.lease);
            return self.propose_step(ContenderStep::Update(client), command, now, out);
        }
        self.look(client, now, out);
    }

    /// Each look at the keys of others is a read, by the rights that the client has then. As with
    /// etcd, the key of who is refused stays: it has its place if it comes with a new token.
    fn may_look(&mut self, client: RequestId, now: Now, out: &mut Outputs) -> Result<(), ApiError> {
        let Some(contender) = self.concurrency.all.get(&client) else { return Ok(()) };
        self.logins.touch(&contender.credentials, &self.state.auth, now, out);
        self.may_observe(&contender.credentials, &contender.name)
    }

    /// Whether somebody is before this client.
    fn look(&mut self, client: RequestId, now: Now, out: &mut Outputs) {
        if let Err(error) = self.may_look(client, now, out) {
            return self.lose(client, error, out);
        }
        let Some(contender) = self.concurrency.all.get_mut(&client) else { return };
        let before = self.state.store.range(&first_of(&contender.name, Some(contender.created)));
        let before = before.ok().and_then(|range| range.kvs.into_iter().next());
        let has_waited = contender.behind.is_some();
        match before {
            Some(KeyValue { key, .. }) => {
                contender.behind = Some(key.clone());
                self.concurrency.waiting.insert((key, client));
            }
            None if has_waited => self.register_read(ReadWaiter::Contender(client), now, out),
            None => self.win(client, out),
        }
    }

    /// Everything that was committed when this client had nobody before it is applied here.
    pub(super) fn contender_confirmed(&mut self, client: RequestId, now: Now, out: &mut Outputs) {
        if let Err(error) = self.may_look(client, now, out) {
            return self.lose(client, error, out);
        }
        let header = self.header(self.state.store.revision());
        let Some(contender) = self.concurrency.all.get_mut(&client) else { return };
        if let Primitive::Lock = contender.primitive {
            let own =
                pb::RangeRequest { key: contender.key.clone(), ..pb::RangeRequest::default() };
            let own = self.state.store.range(&own);
            if own.is_ok_and(|range| range.kvs.is_empty()) {
                return self.lose(client, ApiError::MutexSessionExpired, out);
            }
            contender.header = Some(header);
        }
        self.win(client, out);
    }

    fn win(&mut self, client: RequestId, out: &mut Outputs) {
        let Some(contender) = self.concurrency.all.remove(&client) else { return };
        let Contender { key, header, name, lease, created: rev, .. } = contender;
        let response = match contender.primitive {
            Primitive::Lock => Response::Lock(v3lockpb::LockResponse { header, key }),
            Primitive::Office(_) => {
                let leader = Some(v3electionpb::LeaderKey { name, key, rev, lease });
                Response::Campaign(v3electionpb::CampaignResponse { header, leader })
            }
        };
        self.reply(client, Ok(response), out);
    }

    /// The client is told what its member was told as its own client: the text, without the code.
    pub(super) fn lose(&mut self, client: RequestId, error: ApiError, out: &mut Outputs) {
        let contender = self.concurrency.all.remove(&client);
        if contender.is_none_or(|contender| !contender.is_left) {
            self.answer(client, Err(CallError::Relayed(error)), out);
        }
    }

    /// Takes back the key of a client that does not wait any longer. One that was there before
    /// stays, unless the client has waited with it.
    fn withdraw(&mut self, client: RequestId, now: Now, out: &mut Outputs) {
        let Some(contender) = self.concurrency.all.remove(&client) else { return };
        let has_waited = contender.behind.is_some();
        if let Some(behind) = contender.behind {
            self.concurrency.waiting.remove(&(behind, client));
        }
        if has_waited || !contender.is_shared {
            let command = leave(contender.key, contender.created);
            self.submit(command, ProposalWaiter::Nobody, now, out);
        }
    }

    /// The client has given up.
    pub(super) fn contender_cancel(&mut self, client: RequestId, now: Now, out: &mut Outputs) {
        let Some(contender) = self.concurrency.all.get_mut(&client) else { return };
        contender.is_left = true;
        if contender.created > 0 {
            self.withdraw(client, now, out);
        }
    }

    /// It cannot be told whether this client's turn has come.
    pub(super) fn contender_unconfirmed(
        &mut self,
        client: RequestId,
        error: ApiError,
        now: Now,
        out: &mut Outputs,
    ) {
        self.withdraw(client, now, out);
        self.lose(client, error, out);
    }

    /// Entries were applied: some keys may be gone for which somebody waits.
    pub(super) fn contenders_advance(&mut self, now: Now, out: &mut Outputs) {
        if self.concurrency.waiting.is_empty() {
            return;
        }
        let changes = self.state.store.last_changes().iter();
        let deleted = changes.filter(|change| change.is_delete()).map(|change| change.owned_key());
        let mut free = Vec::new();
        for key in deleted {
            let from = self.concurrency.waiting.range((key.clone(), RequestId(0))..);
            free.extend(from.take_while(|(behind, _)| *behind == key).cloned());
        }
        for next in free {
            self.concurrency.waiting.remove(&next);
            self.look(next.1, now, out);
        }
    }

    /// The store is another: whoever waits looks again.
    pub(super) fn contenders_recheck(&mut self, now: Now, out: &mut Outputs) {
        for (_, client) in std::mem::take(&mut self.concurrency.waiting) {
            self.look(client, now, out);
        }
    }

    /// The member stops.
    pub(super) fn contenders_fail(&mut self, error: ApiError, out: &mut Outputs) {
        self.concurrency.waiting.clear();
        for (client, contender) in std::mem::take(&mut self.concurrency.all) {
            if !contender.is_left {
                self.reply(client, Err(error), out);
            }
        }
    }

    /// `Unlock`: whoever knows the key may end the lock.
    pub(super) fn unlock(
        &mut self,
        client: RequestId,
        key: Bytes,
        credentials: &Credentials,
        now: Now,
        out: &mut Outputs,
    ) {
        if key.is_empty() {
            return self.lose(client, ApiError::EmptyKey, out);
        }
        let delete = pb::DeleteRangeRequest { key, ..pb::DeleteRangeRequest::default() };
        let command = Command::DeleteRange(delete);
        self.propose_step_as(ContenderStep::Unlock(client), command, credentials, now, out);
    }

    /// `Proclaim` and `Resign`: what a leader says, or that it is one no more.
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
            return self.lose(client, ApiError::ElectionLeaderMissing, out);
        };
        if key.is_empty() {
            return self.lose(client, ApiError::EmptyKey, out);
        }
        let (purpose, command) = match value {
            // Without a lease the office would outlast its holder for ever.
            Some(value) if lease == 0 => {
                let grant =
                    pb::LeaseGrantRequest { ttl: TTL_SECONDS, id: self.ids.next_lease_id() };
                let next = Box::new((proclaim(key, rev, value, grant.id), credentials.clone()));
                (ContenderStep::GrantToProclaim(client, next), Command::LeaseGrant(grant))
            }
            Some(value) => (ContenderStep::Proclaim(client), proclaim(key, rev, value, lease)),
            None => (ContenderStep::Resign(client), leave(key, rev)),
        };
        self.propose_step_as(purpose, command, credentials, now, out);
    }

    /// The oldest key of an election.
    pub(super) fn leader_of(&self, name: &[u8]) -> Option<KeyValue> {
        self.state.store.range(&first_of(name, None)).ok()?.kvs.into_iter().next()
    }

    /// `Leader`, once this member knows what was committed when it was asked.
    pub(super) fn reply_with_leader(&mut self, client: RequestId, name: &[u8], out: &mut Outputs) {
        match self.leader_of(name) {
            Some(kv) => {
                let header = Some(self.header(self.state.store.revision()));
                let response = v3electionpb::LeaderResponse { header, kv: Some(kv) };
                self.reply(client, Ok(Response::Leader(response)), out);
            }
            None => self.lose(client, ApiError::ElectionNoLeader, out),
        }
    }
}
