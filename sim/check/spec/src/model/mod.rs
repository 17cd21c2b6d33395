//! A sequential model of etcd: keys with their history, revisions, compaction and leases. It
//! answers every key-value and lease request as the contract specifies, and is written from the
//! contract alone.
//!
//! A model is one cluster's state. It has no clock, members or log; a lease expiry is a command
//! like any other. Every request can be undone, so that the search can backtrack.

mod access;
mod lease;
mod queues;
mod range;
mod refusal;
mod store;
#[cfg(test)]
mod tests;
mod txn;
pub mod users;
mod validate;

use detsim_record::{
    Blob, Body, Call, Command, DeleteRange, History, Imported, KeyValue, Put, Range, RangeReply,
    Restored, Settings, SortTarget,
};

use crate::requests::edit_ranges;
pub use access::Access;
pub use detsim_record::Span;
use lease::Leases;
pub use lease::{Lease, TTL_MAX_S};
use queues::Queues;
pub(crate) use range::{by_target, shown, stream_refusal};
pub use refusal::{NOT_PRIMARY, Refusal, with_code};
pub use store::Change;
use store::Store;

/// The successful replies that the model allows for a request. They differ only in ties, which are
/// keys with equal sort values: in their order, and in which of them a limit drops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The revision in the header.
    pub revision: i64,
    /// One allowed body: the one in which ties are in the order of their keys.
    pub body: Body,
    /// One list for each range in the body that is not sorted by key. The list has the range's
    /// pairs with their values, followed by the ties that the range's limit has dropped.
    pub(crate) sorted: Vec<Vec<KeyValue>>,
}

impl Answer {
    /// Builds an answer from a body whose ranges still have all their values, and all ties beyond
    /// their limits. Applies `limit` and `keys_only` to the body.
    fn new(call: &Call, revision: i64, mut body: Body) -> Answer {
        let mut sorted = Vec::new();
        edit_ranges(call, &mut body, &mut |range, reply| {
            if range.sort_target != SortTarget::Key {
                sorted.push(reply.kvs.clone());
            }
            // `more` is set only if the limit is positive, so the cast is exact.
            if reply.more {
                reply.kvs.truncate(range.limit as usize);
            }
            if range.keys_only {
                reply.kvs.iter_mut().for_each(|kv| *kv = shown(range, kv));
            }
        });
        Answer { revision, body, sorted }
    }
}

/// A checkpoint for `Model::undo`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    changes: usize,
    lease_steps: usize,
    /// The store's revision when the checkpoint was taken.
    pub revision: i64,
    compact_revision: i64,
}

/// The keys and leases of one cluster, with the whole history of the keys.
#[derive(Clone, Debug)]
pub struct Model {
    settings: Settings,
    revision: i64,
    compact_revision: i64,
    store: Store,
    queues: Queues,
    leases: Leases,
    /// The number of changes in the store when the current request began. It has a meaning only
    /// during `apply`.
    changes_before_request: usize,
}

impl Model {
    /// An empty store: revision 1, nothing compacted.
    pub fn new(settings: &Settings) -> Model {
        Model {
            settings: settings.clone(),
            revision: 1,
            compact_revision: -1,
            store: Store::default(),
            queues: Queues::default(),
            leases: Leases::default(),
            changes_before_request: 0,
        }
    }

    /// The state before the first operation of a cluster's history. The store is empty unless the
    /// cluster was restored from a snapshot whose content is known.
    pub fn of(history: &History) -> Model {
        let restored =
            history.origin.as_ref().and_then(|it| Model::restored(&history.settings, it));
        restored.unwrap_or_else(|| Model::new(&history.settings))
    }

    /// The state after a restore, if the snapshot's content is known.
    pub fn restored(settings: &Settings, restored: &Restored) -> Option<Model> {
        let mut model = Model::new(settings);
        model.import(restored.content.as_ref()?);
        model.bump(restored.bumped);
        Some(model)
    }

    /// Whether the model can answer the call: it covers key-value and lease requests only.
    pub fn covers(call: &Call) -> bool {
        matches!(
            call,
            Call::Range(_)
                | Call::Put(_)
                | Call::DeleteRange(_)
                | Call::Txn(_)
                | Call::Compact { .. }
                | Call::LeaseGrant { .. }
                | Call::LeaseRevoke { .. }
                | Call::LeaseKeepAlive { .. }
                | Call::LeaseTimeToLive { .. }
                | Call::LeaseLeases
        )
    }

    /// The newest revision.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The revision of the last compaction; -1 if there was none.
    pub fn compact_revision(&self) -> i64 {
        self.compact_revision
    }

    /// Every change of a key, in order.
    pub fn changes(&self) -> &[Change] {
        self.store.changes()
    }

    /// The changes of the revisions `first..=last`.
    pub fn changes_between(&self, first: i64, last: i64) -> &[Change] {
        self.store.changes_between(first, last)
    }

    /// The changes of the revisions `first..=last` whose keys are in `span`.
    pub fn changes_in<'a>(
        &'a self,
        span: Span<'_>,
        first: i64,
        last: i64,
    ) -> impl Iterator<Item = &'a Change> {
        self.store.changes_in(span, first, last)
    }

    /// The changes of one revision.
    pub fn changes_at(&self, revision: i64) -> &[Change] {
        self.changes_between(revision, revision)
    }

    /// A key as it was after `revision`.
    pub fn get_at(&self, key: &Blob, revision: i64) -> Option<&KeyValue> {
        self.change_at(key, revision)?.live()
    }

    /// The last change of a key up to `revision`.
    pub fn change_at(&self, key: &Blob, revision: i64) -> Option<&Change> {
        self.store.change_at(key, revision)
    }

    /// The keys of a span as they were after `revision`, ascending.
    pub fn range_at<'a>(
        &'a self,
        span: Span<'_>,
        revision: i64,
    ) -> impl Iterator<Item = &'a KeyValue> {
        self.store.range_at(span, revision)
    }

    /// All live keys, ascending.
    pub fn live(&self) -> impl Iterator<Item = &KeyValue> {
        self.store.live()
    }

    /// All leases, in the order of their IDs.
    pub fn leases(&self) -> impl Iterator<Item = (i64, &Lease)> {
        self.leases.iter()
    }

    /// The lease with this ID, if it exists.
    pub fn lease(&self, id: i64) -> Option<&Lease> {
        self.leases.get(id)
    }

    /// Every reason to refuse the request in the current state, in the order checked. If several
    /// apply, the server may return any of them.
    pub fn refusals(&self, call: &Call) -> Vec<Refusal> {
        if let Err(refusal) = validate::validate(call, self.settings.max_txn_ops) {
            return vec![refusal];
        }
        let mut refusals = Vec::new();
        match call {
            // Outside a transaction, etcd reads a negative revision as the newest.
            Call::Range(range) => refusals.extend(self.revision_refusal(range.revision.max(0))),
            Call::Put(put) => self.add_put_refusals(put, &mut refusals),
            Call::Txn(txn) => self.add_txn_refusals(txn, &mut refusals),
            &Call::Compact { revision, .. } => refusals.extend(self.compact_refusal(revision)),
            Call::LeaseGrant { id, .. } if self.leases.get(*id).is_some() => {
                refusals.push(Refusal::LeaseExists);
            }
            Call::LeaseRevoke { id } if self.leases.get(*id).is_none() => {
                refusals.push(Refusal::LeaseNotFound);
            }
            // The state is no reason to refuse a delete, or a renewal or a read of leases. etcd
            // reports an unknown lease in the reply to such a call.
            _ => {}
        }
        refusals
    }

    /// Executes a request. A refused request changes nothing. A grant must name its lease, because
    /// the model chooses no IDs: see [`resolved`](crate::outcomes::resolved).
    ///
    /// # Errors
    ///
    /// With the error that etcd would return.
    ///
    /// # Panics
    ///
    /// When the model does not cover the request.
    pub fn apply(&mut self, call: &Call) -> Result<Answer, Refusal> {
        if let Some(&refusal) = self.refusals(call).first() {
            return Err(refusal);
        }
        self.changes_before_request = self.store.changes().len();
        let body = match call {
            Call::Put(put) => Body::Put { prev_kv: self.put(put) },
            Call::DeleteRange(delete) => {
                let (deleted, prev_kvs) = self.delete_range(delete);
                Body::DeleteRange { deleted, prev_kvs }
            }
            Call::Txn(txn) if !txn.has_only_ranges() => self.execute_txn(txn),
            &Call::Compact { revision, .. } => {
                self.compact_revision = revision;
                Body::Compact
            }
            &Call::LeaseGrant { id, ttl_s } => {
                let ttl_s = ttl_s.max(self.settings.lease_ttl_min_s);
                self.leases.grant(id, ttl_s);
                Body::LeaseGrant { id, ttl_s }
            }
            &Call::LeaseRevoke { id } => {
                self.revoke(id);
                Body::LeaseRevoke
            }
            read => self.read(read, self.revision),
        };
        self.revision = self.pending_revision();
        Ok(Answer::new(call, self.revision, body))
    }

    /// Executes a log entry. Returns the result of [`Model::apply`] if the entry is a request about
    /// keys or leases, or the expiry of a lease. A restore or an import changes the state too, but
    /// has no result.
    pub fn apply_command(&mut self, command: &Command) -> Option<Result<Answer, Refusal>> {
        match command {
            Command::Client(call) if Model::covers(call) => Some(self.apply(call)),
            Command::LeaseExpired { id } => Some(self.apply(&Call::LeaseRevoke { id: *id })),
            Command::Restored { bumped, .. } => {
                self.bump(*bumped);
                None
            }
            Command::Imported(imported) => {
                self.import(imported);
                None
            }
            Command::Client(_)
            | Command::TermStart
            | Command::ConfChange { .. }
            | Command::Attributes { .. }
            | Command::ClusterVersion(_)
            | Command::Downgrade(_)
            | Command::LeaseCheckpoints(_)
            | Command::Internal { .. }
            | Command::Undecoded => None,
        }
    }

    /// Loads a snapshot's content into an empty store.
    pub fn import(&mut self, imported: &Imported) {
        for &(id, ttl_s) in &imported.leases {
            self.leases.grant(id, ttl_s);
        }
        for change in imported.changes.iter() {
            self.store.import(&change.kv, change.is_delete);
        }
        for kv in self.store.live().filter(|kv| kv.lease != 0) {
            self.leases.reattach(&kv.key, 0, kv.lease);
        }
        self.revision = imported.revision;
        self.compact_revision = imported.compact_revision;
    }

    /// Copies the changes of keys that `other` has made after this model's revision, up to
    /// `revision`. Leases and the compact revision are left as they are.
    pub fn follow(&mut self, other: &Model, revision: i64) {
        for change in other.changes_between(self.revision + 1, revision) {
            self.store.import(&change.kv, change.is_delete);
        }
        self.revision = revision;
    }

    /// Raises the revision and compacts everything below it, as a restore with `--bump-revision`
    /// does.
    fn bump(&mut self, by: i64) {
        if by > 0 {
            self.revision = bumped_revision(self.revision, by);
            self.compact_revision = self.revision;
        }
    }

    /// The reply to a read of the keys at `revision` and of the current leases. The compact
    /// revision is not checked. A transaction must have only ranges, because any other operation is
    /// missing from the reply.
    ///
    /// # Panics
    ///
    /// If the call is neither a range, a transaction nor a read of leases.
    pub fn read_at(&self, call: &Call, revision: i64) -> Answer {
        Answer::new(call, revision, self.read(call, revision))
    }

    /// A checkpoint of the current state.
    pub fn mark(&self) -> Checkpoint {
        Checkpoint {
            changes: self.store.changes().len(),
            lease_steps: self.leases.steps(),
            revision: self.revision,
            compact_revision: self.compact_revision,
        }
    }

    /// Undoes the one request executed since [`Model::mark`] took the checkpoint.
    pub fn undo(&mut self, to: Checkpoint) {
        // A revoked lease must exist again before its keys can be attached to it.
        while self.leases.steps() > to.lease_steps {
            self.leases.undo();
        }
        while self.store.changes().len() > to.changes {
            let undone = self.store.undo();
            self.leases.reattach(&undone.key, undone.lease, undone.restored_lease);
        }
        self.queues.truncate(to.changes);
        self.revision = to.revision;
        self.compact_revision = to.compact_revision;
    }

    /// The store's revision including the changes that the current request has made so far.
    fn pending_revision(&self) -> i64 {
        self.revision + i64::from(self.store.changes().len() > self.changes_before_request)
    }

    /// The body of [`Model::read_at`].
    fn read(&self, call: &Call, revision: i64) -> Body {
        match call {
            Call::Range(range) => Body::Range(self.range_as_of(range, revision)),
            Call::Txn(txn) => Body::Txn(self.read_txn(txn, revision)),
            &Call::LeaseKeepAlive { id } => {
                let ttl_s = self.leases.get(id).map_or(0, |lease| lease.ttl_s);
                Body::LeaseKeepAlive { id, ttl_s }
            }
            &Call::LeaseTimeToLive { id, keys } => self.time_to_live(id, keys),
            Call::LeaseLeases => {
                Body::LeaseLeases { ids: self.leases.iter().map(|(id, _)| id).collect() }
            }
            other => panic!("{other:?} is no read of keys or leases"),
        }
    }

    /// The reply to `LeaseTimeToLive`. The model has no clock, so a lease that exists has all of
    /// its TTL left. etcd reports an unknown lease with a TTL of -1, and not with an error.
    fn time_to_live(&self, id: i64, wants_keys: bool) -> Body {
        let Some(lease) = self.leases.get(id) else {
            return Body::LeaseTimeToLive { id, ttl_s: -1, granted_ttl_s: 0, keys: Vec::new() };
        };
        let attached = if wants_keys { lease.keys.iter().cloned().collect() } else { Vec::new() };
        Body::LeaseTimeToLive { id, ttl_s: lease.ttl_s, granted_ttl_s: lease.ttl_s, keys: attached }
    }

    /// Why keys cannot be read at a revision, if they cannot. 0 stands for the newest revision.
    fn revision_refusal(&self, revision: i64) -> Option<Refusal> {
        match revision {
            0 => None,
            revision if revision > self.revision => Some(Refusal::FutureRevision),
            revision if revision < self.compact_revision => Some(Refusal::Compacted),
            _ => None,
        }
    }

    fn add_put_refusals(&self, put: &Put, refusals: &mut Vec<Refusal>) {
        if put.lease != 0 && self.leases.get(put.lease).is_none() {
            refusals.push(Refusal::LeaseNotFound);
        }
        if (put.ignore_value || put.ignore_lease) && self.store.find(&put.key).is_none() {
            refusals.push(Refusal::KeyNotFound);
        }
    }

    fn compact_refusal(&self, revision: i64) -> Option<Refusal> {
        if revision <= self.compact_revision {
            Some(Refusal::Compacted)
        } else if revision > self.revision {
            Some(Refusal::FutureRevision)
        } else {
            None
        }
    }

    /// The reply to a range, as if `now` were the newest revision.
    fn range_as_of(&self, range: &Range, now: i64) -> RangeReply {
        let revision = if range.revision > 0 { range.revision } else { now };
        if revision == self.revision {
            self.range_of_live(range)
        } else {
            range::reply(range, self.store.range_at(range.span(), revision))
        }
    }

    /// The reply to a range in a transaction. Unless the range names a revision, it sees the
    /// transaction's earlier writes.
    fn range_in_txn(&self, range: &Range) -> RangeReply {
        if range.revision > 0 {
            range::reply(range, self.store.range_at(range.span(), range.revision))
        } else {
            self.range_of_live(range)
        }
    }

    /// The reply to a range of the live keys. `Queues` answers some ranges without a scan.
    fn range_of_live(&self, range: &Range) -> RangeReply {
        self.queues
            .reply(range, &self.store)
            .unwrap_or_else(|| range::reply(range, self.store.range(range.span())))
    }

    /// Executes a put. Returns the previous pair if it was requested.
    fn put(&mut self, put: &Put) -> Option<KeyValue> {
        let found = self.store.find(&put.key);
        let before = found.map(|key| self.store.last(key));
        let old_lease = before.map_or(0, |kv| kv.lease);
        let value = match before {
            Some(kv) if put.ignore_value => kv.value.clone(),
            _ => put.value.clone(),
        };
        let lease = if put.ignore_lease { old_lease } else { put.lease };
        let prev_kv = before.filter(|_| put.prev_kv).cloned();
        self.store.put(&put.key, found, value, lease, self.revision + 1);
        self.leases.reattach(&put.key, old_lease, lease);
        prev_kv
    }

    /// Executes a deletion. Returns the number of deleted keys, and their pairs if requested.
    fn delete_range(&mut self, delete: &DeleteRange) -> (i64, Vec<KeyValue>) {
        let span = delete.span();
        let found: Vec<KeyValue> = self.store.range(span).cloned().collect();
        for kv in &found {
            self.delete(&kv.key, kv.lease);
        }
        let deleted = found.len() as i64;
        (deleted, if delete.prev_kv { found } else { Vec::new() })
    }

    /// Removes a lease, and deletes its keys in ascending order within one revision.
    fn revoke(&mut self, id: i64) {
        let lease = self.leases.get(id).expect("only a lease that exists is revoked");
        for key in lease.keys.clone() {
            self.delete(&key, id);
        }
        self.leases.remove(id);
    }

    fn delete(&mut self, key: &Blob, lease: i64) {
        self.store.delete(key, self.revision + 1);
        self.leases.reattach(key, lease, 0);
    }
}

/// The revision after a restore with a revision bump. A store that was never written has no row for
/// revision 1, so its bump starts from 0.
pub fn bumped_revision(revision: i64, by: i64) -> i64 {
    if revision == 1 && by != 0 { by } else { revision + by }
}
