//! The MVCC store, to which every member applies log entries identically. This file has reads,
//! compaction and history. Puts, deletes and transactions are in `apply`.

use std::borrow::Cow;
use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use super::change::Change;
use super::compaction::{Compaction, CompactionBudget};
use super::counts::StoreCounts;
use super::fork::LeaseMove;
use super::hash::CompactionHash;
use super::history_digest::HistoryDigest;
use super::keys::KeyRange;
use super::range::{self, Counting};
use super::state::{NEVER_COMPACTED, StoreState};
use super::txn;
use super::view::View;
use super::written::{Written, WrittenLog};
use crate::api::ApiError;
use crate::config::{Archiving, CompatVersion, Config};
use crate::digest::{Digest, Part};
use crate::planted::{Defect, Planted};
use crate::proto::etcdserverpb as pb;

/// All keys with their uncompacted history.
#[derive(Debug)]
pub struct Store {
    pub(super) state: StoreState,
    /// The changes of the newest request that made any.
    pub(super) last_changes: Vec<Change>,
    /// The compactions that have rows left to remove, oldest first.
    pub(super) compactions: VecDeque<Compaction>,
    pub(super) finished_compact_revision: i64,
    /// The wrapping sum of the digests of all live keys.
    pub(super) live_digest: u64,
    pub(super) history_digest: HistoryDigest,
    pub(super) written: WrittenLog,
    /// The keys whose lease has changed, or `None` until `start_recording_moves` is called.
    pub(super) moves: Option<Vec<LeaseMove>>,
    /// The length of the longest value ever stored, for cost bounds.
    pub(super) value_bytes_max: usize,
    /// Whether older changes are archived once the store is loaded from a database.
    pub(super) is_archiving: bool,
    /// The work (see `cost`) done since the last `take_units`. It is a `Cell` because reads, which
    /// take `&self`, add to it too.
    units: Cell<u64>,
    pub(crate) counts: StoreCounts,
}

impl Default for Store {
    fn default() -> Store {
        Store::new()
    }
}

impl Store {
    /// An empty store, at revision 1, that keeps all values in memory.
    pub fn new() -> Store {
        Store {
            state: StoreState::empty(),
            last_changes: Vec::new(),
            compactions: VecDeque::new(),
            finished_compact_revision: NEVER_COMPACTED,
            live_digest: 0,
            history_digest: HistoryDigest::default(),
            written: WrittenLog::default(),
            moves: None,
            value_bytes_max: 0,
            is_archiving: false,
            units: Cell::new(0),
            counts: StoreCounts::default(),
        }
    }

    /// An empty store that has a planted defect.
    pub fn with_defect(defect: Planted) -> Store {
        let mut store = Store::new();
        store.state.defect = defect;
        store
    }

    /// An empty store for a member with this configuration.
    pub fn from_config(config: &Config) -> Store {
        let mut store = Store::with_defect(config.planted).archiving(config.archiving);
        store.state.checks_puts_first = config.compat == CompatVersion::V3_5;
        store
    }

    /// Sets the archiving limits, or turns archiving off. They take effect only in a store that is
    /// then restored from a database.
    #[must_use]
    pub fn archiving(mut self, archiving: Option<Archiving>) -> Store {
        self.state.log.sizes = archiving.unwrap_or(Archiving::DEFAULT);
        Store { is_archiving: archiving.is_some(), ..self }
    }

    /// Drops the values of some older changes from memory (see `log`). A step must then load such a
    /// value from the database's file before it reads it (see `pins`).
    pub fn archive(&mut self) {
        self.state.log.archive(&mut self.state.keys);
    }

    /// Why a value could not be read from the database's file, if a request has failed for that.
    pub fn read_failure(&self) -> Option<&str> {
        self.state.read_failure.get().map(String::as_str)
    }

    /// The planted defect.
    pub(crate) fn defect(&self) -> Planted {
        self.state.defect
    }

    /// The revision of the last request that changed something.
    pub fn revision(&self) -> i64 {
        self.state.revision
    }

    /// The last compaction's revision, -1 before any.
    pub fn compact_revision(&self) -> i64 {
        self.state.compact_revision
    }

    /// A read-only view of the current state, which is taken in constant time.
    pub fn view(&self) -> View {
        View { state: self.state.clone() }
    }

    /// Makes imminent reads of these keys faster, and has no other effect.
    pub fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        if !self.state.keys.is_small() {
            self.state.keys.prefetch(keys);
        }
    }

    /// Serves a range request from the current state; the header has only the revision.
    ///
    /// # Errors
    ///
    /// If the revision is compacted or in the future, or the sort option is unknown.
    /// `Stopped` if a stored value cannot be read. `read_failure` then says why, and the member
    /// must stop.
    pub fn range(&self, request: &pb::RangeRequest) -> Result<pb::RangeResponse, ApiError> {
        self.range_counting(request, Counting::Range)
    }

    /// Like `range`, with a choice of what is counted.
    ///
    /// # Errors
    ///
    /// As `range`.
    pub fn range_counting(
        &self,
        request: &pb::RangeRequest,
        counting: Counting,
    ) -> Result<pb::RangeResponse, ApiError> {
        let mut units = 0;
        self.counts.add_range();
        let response = range::range(&self.state, request, counting, &mut units);
        self.spend(units);
        response
    }

    /// Serves a read-only transaction from the current state.
    ///
    /// # Errors
    ///
    /// If a range of the chosen branch has a compacted or future revision, or an unknown sort
    /// option.
    /// `Stopped` if a stored value cannot be read. `read_failure` then says why, and the member
    /// must stop.
    ///
    /// # Panics
    ///
    /// If the transaction is not read-only.
    pub fn read_txn(&self, request: &pb::TxnRequest) -> Result<pb::TxnResponse, ApiError> {
        let mut units = 0;
        let response = txn::read(&self.state, request, &mut units);
        if let Ok(response) = &response {
            self.counts.add_read(response);
        }
        self.spend(units);
        response
    }

    /// Makes everything older than `revision` unreadable; `compact_within` removes it.
    ///
    /// # Errors
    ///
    /// If the revision is already compacted, or in the future.
    pub fn compact(&mut self, revision: i64) -> Result<pb::CompactionResponse, ApiError> {
        let previous = self.state.compact_revision;
        if revision <= previous {
            return Err(ApiError::Compacted);
        }
        if revision > self.state.revision {
            return Err(ApiError::FutureRevision);
        }
        self.begin_compaction(Compaction::new(previous, revision));
        self.written.add(|| Written::Scheduled(revision));
        Ok(pb::CompactionResponse { header: self.state.header() })
    }

    /// Raises the compacted revision, and queues the removal of what that makes unreadable.
    pub(super) fn begin_compaction(&mut self, compaction: Compaction) {
        let revision = compaction.revision();
        assert!(revision > self.state.compact_revision, "the compacted revision only rises");
        assert!(
            revision <= self.state.revision || self.defect().is(Defect::MvccRevFromRows),
            "only a revision that was reached is compacted"
        );
        self.history_digest.keep_newest(self.state.log.count_after(revision));
        self.state.compact_revision = revision;
        self.state.log.begin_era(self.state.revision);
        self.compactions.push_back(compaction);
    }

    /// Continues physical compaction until the budget is spent. Returns whether all compactions are
    /// finished.
    pub fn compact_within(&mut self, budget: &mut CompactionBudget) -> bool {
        while let Some(compaction) = self.compactions.front_mut() {
            if budget.is_spent() {
                return false;
            }
            let mut on_removed = |change: &Change| {
                self.counts.compacted += 1;
                self.written.add(|| Written::Removed(change.clone()));
            };
            if compaction.advance(&mut self.state, budget, &mut on_removed) {
                let revision = compaction.revision();
                let hash = compaction.hash();
                self.compactions.pop_front();
                self.finish_compaction(revision, hash);
            }
        }
        let finished = self.finished_compact_revision;
        let scheduled = self.state.compact_revision;
        assert_eq!(finished, scheduled, "every scheduled compaction is queued until it finishes");
        true
    }

    fn finish_compaction(&mut self, revision: i64, hash: Option<CompactionHash>) {
        assert!(revision > self.finished_compact_revision, "compactions finish in order");
        self.finished_compact_revision = revision;
        self.written.add(|| Written::Finished(revision));
        let Some(hash) = hash else { return };
        let hashes = Arc::make_mut(&mut self.state.hashes);
        hashes.push(hash);
        if hashes.len() > CompactionHash::KEPT {
            hashes.remove(0);
        }
    }

    /// Starts recording changes for `take_written`. Recording is off by default.
    pub fn start_recording(&mut self) {
        self.written.begin();
    }

    /// The changes since the last call, in order: puts and deletes, removals by compaction, and the
    /// start and end of each compaction.
    pub fn take_written(&mut self) -> Vec<Written> {
        self.written.take()
    }

    /// The revision of the physical compaction in progress, if any.
    pub fn compacting(&self) -> Option<i64> {
        self.compactions.front().map(Compaction::revision)
    }

    /// The last compaction whose removal is complete, -1 for none: a physical compaction waits
    /// until this reaches its revision.
    pub fn finished_compact_revision(&self) -> i64 {
        self.finished_compact_revision
    }

    /// The hashes of the last finished compactions, ascending by revision.
    pub fn compaction_hashes(&self) -> &[CompactionHash] {
        &self.state.hashes
    }

    /// The changes of the newest request that made any, in order. A restored store has none until
    /// its first write.
    pub fn last_changes(&self) -> &[Change] {
        &self.last_changes
    }

    /// The changes of main revision `from_revision` and later, in order. Those before the
    /// compacted revision are no longer complete and are left out.
    pub fn events(&self, from_revision: i64) -> impl Iterator<Item = Cow<'_, Change>> {
        self.state.events(from_revision)
    }

    /// The put that a reader at `revision` finds under `key`; none if compacted.
    pub fn kv_at(&self, key: &[u8], revision: i64) -> Option<Cow<'_, Change>> {
        self.state.kv_at(key, revision)
    }

    /// How many keys are in the index. A deleted key counts until a physical compaction has removed
    /// its history.
    pub fn key_count(&self) -> usize {
        self.state.keys.len()
    }

    /// How many keys exist now.
    pub fn live_count(&self) -> u64 {
        self.state.keys.live()
    }

    /// Whether a key exists now.
    pub fn is_live(&self, key: &[u8]) -> bool {
        self.state.live(key).is_some()
    }

    /// Digest of the logical state: the live keys, all changes after the compacted revision with
    /// what they replaced, and the two revisions. Equal on members whose states are equal,
    /// however far physical compaction has come on each, and however they got there.
    pub fn digest(&self) -> u64 {
        Digest::of(Part::Store)
            .u64(self.live_digest)
            .u64(self.history_digest.sum().into())
            .i64(self.state.revision)
            .i64(self.state.compact_revision)
            .finish()
    }

    /// Adds work to the total that `take_units` returns.
    pub(super) fn spend(&self, units: u64) {
        self.units.set(self.units.get() + units);
    }

    /// The units (see `cost`) spent since the last call.
    pub fn take_units(&self) -> u64 {
        self.units.take()
    }

    /// The keys of a range that exist now, ascending.
    pub(super) fn live_keys(&self, range: KeyRange<'_>) -> Vec<Bytes> {
        if let KeyRange::One(key) = range {
            self.spend(1);
            return self.state.live(key).map(Change::owned_key).into_iter().collect();
        }
        let mut units = 0;
        let live = self.state.live_range(range, self.state.revision, &mut units);
        let keys = live.map(|change| change.owned_key()).collect();
        self.spend(units);
        keys
    }
}
