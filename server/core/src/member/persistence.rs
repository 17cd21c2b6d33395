//! The member's database writes: the rows that entries change, together with the consistent index,
//! which is the index of the last entry that the database includes.
//!
//! Changes are collected for `--backend-batch-interval`, and issued as one write.
//! The backlog of writes that are not yet durable is bounded: when it is full, applying pauses, and
//! eventually clients get `too many requests`.
//!
//! Pages that a compaction frees can be reused only after their commit. etcd applies nothing during
//! a commit, but this member does. When it catches up or its disk is slow, new rows could be
//! written before earlier compactions have freed their pages. The file would grow to its quota, and
//! it never shrinks by itself. `Reclaim` limits this growth.

use std::collections::VecDeque;
use std::time::Duration;

use super::io::{Output, Outputs};
use super::raft::consensus::Consensus;
use crate::config::Config;
use crate::message::SnapshotMark;
use crate::planted::{Defect, Planted, Stash};
use crate::state::State;
use crate::storage::database::{
    BucketChange, DatabaseNumber, DatabaseReceipt, DatabaseSize, DatabaseWrite, concat_changes,
};
use crate::storage::schema;
use crate::time::Monotonic;

/// The backlog at which applying pauses. The limits are chosen margins: higher ones ride out a
/// longer stall of the disk, and take more memory.
const BACKLOG_BYTES_MAX: u64 = 64 * 1024 * 1024;
const BACKLOG_CHANGES_MAX: usize = 100_000;
/// Deleted rows have a limit of their own, because a commit also holds their pages in memory.
const BACKLOG_DELETED_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// While a compaction is unfinished, new rows may take the space left below the quota, divided by
/// this number. A higher number keeps the file smaller, and makes entries wait for the compaction
/// sooner.
const ROOM_SHARES: u64 = 8;
/// To delete a row, a commit copies the rest of its B-tree leaf. The estimate for that is one page,
/// or `LEAF_OTHER_ROWS` rows of the same size if that is more.
const LEAF_BYTES: u64 = 4096;
const LEAF_OTHER_ROWS: u64 = 3;

/// The limits on the database's growth, from the start of a compaction until all its removals of
/// old versions are committed.
#[derive(Clone, Copy, Debug)]
struct Reclaim {
    /// The space that the rows needed when the compaction started.
    start_bytes: u64,
    /// The limit on growth beyond `start_bytes`, and also on the bytes that one commit copies.
    spare_bytes: u64,
    /// The write that contains the last removal, once that is known.
    last_write: Option<DatabaseNumber>,
}

/// An amount of data, in bytes and rows.
#[derive(Clone, Copy, Debug, Default)]
struct Load {
    /// The size of the keys and values in the changes.
    bytes: u64,
    /// The number of rows that are put or deleted.
    changes: usize,
    /// The size of the rows that are deleted.
    deleted_bytes: u64,
    /// The size of the rows that are put.
    added_bytes: u64,
    /// An estimate of the bytes that are copied to delete rows.
    copied_bytes: u64,
}

impl Load {
    fn of(change: &BucketChange) -> Load {
        let value = change.value.as_ref().map_or(0, |value| value.len());
        let deleted_bytes = change.deleted_bytes;
        let bytes = (change.key.len() + value) as u64;
        let (added_bytes, copied_bytes) = match change.value {
            Some(_) => (bytes, 0),
            None => (0, LEAF_BYTES.max(LEAF_OTHER_ROWS * deleted_bytes)),
        };
        Load { bytes, changes: 1, deleted_bytes, added_bytes, copied_bytes }
    }

    fn add(&mut self, other: Load) {
        self.bytes += other.bytes;
        self.changes += other.changes;
        self.deleted_bytes += other.deleted_bytes;
        self.added_bytes += other.added_bytes;
        self.copied_bytes += other.copied_bytes;
    }
}

/// A write that is not yet durable.
#[derive(Debug)]
struct InFlight {
    number: DatabaseNumber,
    consistent_index: u64,
    load: Load,
}

/// The batch of changed rows that is being collected, and the writes that are not yet durable.
#[derive(Debug, Default)]
pub(super) struct DatabaseQueue {
    defect: Planted,
    batch_interval: Duration,
    batch_limit: usize,
    /// The index of the last entry that the replicated state includes.
    consistent_index: u64,
    consistent_term: u64,
    /// The consistent index of the last write issued.
    written_index: u64,
    /// The consistent index of the last receipt.
    durable_index: u64,
    /// The current batch.
    collected: Vec<BucketChange>,
    /// Where the last entry's changes begin in `collected`. Only planted defects use this.
    last_entry_at: usize,
    /// The size of the current batch.
    load: Load,
    /// When the current batch began.
    batch_since: Option<Monotonic>,
    /// The next write must include raft's configuration.
    has_conf_changed: bool,
    /// Write the batch without waiting for more changes.
    is_urgent: bool,
    /// The index and term that a planted defect claims to have applied.
    claimed_ahead: Stash<(u64, u64)>,
    /// The number of the last write issued.
    last_number: u64,
    in_flight: VecDeque<InFlight>,
    /// The database's size as of the last receipt.
    size: DatabaseSize,
    reclaim: Option<Reclaim>,
}

impl DatabaseQueue {
    /// Creates the queue from the database's position and size at startup.
    pub fn new(config: &Config, mark: &SnapshotMark, size: DatabaseSize) -> DatabaseQueue {
        let mut queue = DatabaseQueue {
            defect: config.planted,
            batch_interval: config.backend_batch_interval,
            batch_limit: config.backend_batch_limit,
            ..DatabaseQueue::default()
        };
        queue.replaced(mark, size);
        queue
    }

    /// Resets the queue after the database was replaced, discarding unwritten changes.
    pub fn replaced(&mut self, mark: &SnapshotMark, size: DatabaseSize) {
        self.size = size;
        self.reclaim = None;
        self.collected.clear();
        self.load = Load::default();
        self.batch_since = None;
        self.has_conf_changed = false;
        self.is_urgent = false;
        self.in_flight.clear();
        self.advance(mark.index, mark.term);
        self.written_index = mark.index;
        self.durable_index = mark.index;
    }

    /// The term of the last entry that the state includes.
    pub fn consistent_term(&self) -> u64 {
        self.consistent_term
    }

    /// Planted defect: the next write records a consistent index that is not yet durable in the
    /// log.
    pub fn run_ahead(&mut self, index: u64, term: u64) {
        self.claimed_ahead.update(|claimed| *claimed = (index, term));
        self.is_urgent = true;
    }

    /// Index of the last entry that the state includes. Replaying entries up to it has no effect.
    pub fn consistent_index(&self) -> u64 {
        self.consistent_index
    }

    /// The last index that the database is known to cover.
    pub fn durable_index(&self) -> u64 {
        self.durable_index
    }

    /// Marks the start of an entry's changes.
    pub fn begin_entry(&mut self) {
        self.last_entry_at = self.collected.len();
    }

    /// Advances the consistent index after an entry was applied. That alone causes no write.
    pub fn advance(&mut self, index: u64, term: u64) {
        self.consistent_index = index;
        self.consistent_term = term;
    }

    /// Includes raft's configuration in the next write.
    pub fn record_conf_state(&mut self) {
        self.has_conf_changed = true;
    }

    /// Writes the batch at the end of this step, as when a compaction starts.
    pub fn flush_soon(&mut self) {
        self.is_urgent = true;
    }

    /// Adds a changed row to the batch.
    pub fn record(&mut self, change: BucketChange) {
        self.load.add(Load::of(&change));
        self.collected.push(change);
    }

    /// Moves the replicated state's changed rows into the batch.
    pub fn record_rows(&mut self, state: &mut State) {
        let changes = state.take_rows();
        for change in &changes {
            self.load.add(Load::of(change));
        }
        self.collected = concat_changes(std::mem::take(&mut self.collected), changes);
    }

    /// The size of all changes that are not yet durable.
    fn backlog(&self) -> Load {
        let mut backlog = self.load;
        for write in &self.in_flight {
            backlog.add(write.load);
        }
        backlog
    }

    /// Whether applying must pause until a write becomes durable. It never pauses while no write is
    /// in flight, because no receipt would end the pause.
    pub fn is_full(&self) -> bool {
        let backlog = self.backlog();
        let is_full = backlog.bytes >= BACKLOG_BYTES_MAX
            || backlog.changes >= BACKLOG_CHANGES_MAX
            || backlog.deleted_bytes >= BACKLOG_DELETED_BYTES_MAX;
        is_full && !self.in_flight.is_empty()
    }

    /// Starts limiting growth, because a compaction has rows to remove. A file that has reached its
    /// quota gets no limit, since it needs a defragmentation anyway.
    pub fn begin_removal(&mut self, quota: u64) {
        if let Some(reclaim) = &mut self.reclaim {
            // An earlier compaction's limits stay, and now last until this one is committed too.
            reclaim.last_write = None;
        } else if self.size.total_bytes < quota {
            let start_bytes = self.needed_bytes();
            let spare_bytes = quota.saturating_sub(start_bytes) / ROOM_SHARES;
            self.reclaim = Some(Reclaim { start_bytes, spare_bytes, last_write: None });
        }
    }

    /// Records that the current batch contains the last removal of all compactions so far.
    pub fn end_removal(&mut self) {
        if let Some(reclaim) = &mut self.reclaim {
            reclaim.last_write = Some(DatabaseNumber(self.last_number + 1));
        }
    }

    /// Whether an entry of this size must wait for the pages that a compaction is freeing.
    pub fn awaits_removal(&self, bytes: u64) -> bool {
        self.reclaim.is_some_and(|reclaim| {
            self.needed_bytes() + bytes > reclaim.start_bytes + reclaim.spare_bytes
        })
    }

    /// Whether more removals may join the backlog. The whole backlog may become a single commit,
    /// whose copied leaves must fit into the spare space. As in `is_full`, nothing waits while no
    /// write is in flight.
    pub fn accepts_removals(&self) -> bool {
        let fits = |reclaim: Reclaim| self.backlog().copied_bytes <= reclaim.spare_bytes;
        self.in_flight.is_empty() || (!self.is_full() && self.reclaim.is_none_or(fits))
    }

    /// Whether the batch must be written now. Starts the batch timer if there are new changes.
    pub fn poll_due(&mut self, now: Monotonic) -> bool {
        if self.load.changes > 0 {
            self.batch_since.get_or_insert(now);
        }
        let is_old = self.batch_since.is_some_and(|since| now >= since.after(self.batch_interval));
        is_old
            || self.is_urgent
            || self.load.changes >= self.batch_limit
            || self.load.bytes >= BACKLOG_BYTES_MAX
    }

    pub fn next_deadline(&self) -> Option<Monotonic> {
        self.batch_since.map(|since| since.after(self.batch_interval))
    }

    /// Handles a receipt for durable writes.
    pub fn received(&mut self, receipt: DatabaseReceipt) {
        assert!(receipt.up_to().0 <= self.last_number, "only an issued write becomes durable");
        while let Some(&InFlight { number, consistent_index, .. }) = self.in_flight.front()
            && number <= receipt.up_to()
        {
            assert!(
                number < receipt.up_to() || consistent_index == receipt.consistent_index(),
                "a receipt confirms the consistent index that was written"
            );
            self.in_flight.pop_front();
            // The size is taken inside the loop, so that a late receipt for a database that has
            // been replaced does not change it.
            self.size = receipt.size();
            self.reclaim.take_if(|reclaim| reclaim.last_write == Some(number));
        }
        self.durable_index = self.durable_index.max(receipt.consistent_index());
    }

    /// Records the database's size after a defragmentation.
    pub fn resized(&mut self, size: DatabaseSize) {
        self.size = size;
    }

    /// An estimate of the bytes that the rows occupy once the backlog is committed. The pages that
    /// the last commit freed do not count, because the next commit can reuse them.
    fn needed_bytes(&self) -> u64 {
        self.size.in_use_bytes.saturating_sub(self.size.freed_bytes) + self.backlog().added_bytes
    }

    /// The database's size: the size in the last receipt plus an estimate for later changes. New
    /// rows fill free pages first.
    pub fn size(&self) -> DatabaseSize {
        let total_bytes = self.size.total_bytes.max(self.needed_bytes());
        let in_use_bytes = total_bytes.min(self.size.in_use_bytes + self.backlog().added_bytes);
        DatabaseSize { total_bytes, in_use_bytes, freed_bytes: 0 }
    }

    /// Writes everything that the database lacks, even if that is only the consistent index.
    pub fn write_changes(&mut self, consensus: &Consensus, out: &mut Outputs) {
        self.write(Defect::ApplyCiBeforeData, consensus, out);
    }

    /// Like `write_changes`, before a defragmentation.
    pub fn write_before_copy(&mut self, consensus: &Consensus, out: &mut Outputs) {
        self.write(Defect::BackendDefragCi, consensus, out);
    }

    /// Issues the batch. If the defect `withholding` is planted, the last entry's changes stay
    /// behind.
    fn write(&mut self, withholding: Defect, consensus: &Consensus, out: &mut Outputs) {
        let conf_state = self.has_conf_changed.then(|| consensus.conf_state());
        let defect = self.defect;
        // Planted defects break the two invariants that are asserted below.
        let may_fall = defect.is(Defect::WalCiAhead);
        let withholds = defect.is(Defect::ApplyCiBeforeData) || defect.is(Defect::BackendDefragCi);
        let (index, term) = (self.consistent_index, self.consistent_term)
            .max(self.claimed_ahead.read(|claimed| *claimed));
        if self.collected.is_empty() && index <= self.written_index && conf_state.is_none() {
            return;
        }
        assert!(index >= self.written_index || may_fall, "the consistent index only rises");
        self.batch_since = None;
        self.is_urgent = false;
        self.has_conf_changed = false;
        self.written_index = index;
        self.last_number += 1;
        let number = DatabaseNumber(self.last_number);
        let load = std::mem::take(&mut self.load);
        assert!(
            load.changes == self.collected.len() || withholds,
            "the backlog counts every collected row"
        );
        self.in_flight.push_back(InFlight { number, consistent_index: index, load });
        // The next batch will be about as large, plus the rows for the index, term and
        // configuration.
        let usual = self.collected.len().min(self.batch_limit);
        let empty = Vec::with_capacity(usual + 3);
        let mut changes = std::mem::replace(&mut self.collected, empty);
        if defect.is(withholding) {
            self.collected = changes.split_off(self.last_entry_at.min(changes.len()));
            self.last_entry_at = 0;
        }
        changes.extend(schema::consistent(index, term));
        changes.extend(conf_state.as_ref().map(schema::conf_state));
        out.push(Output::Database(DatabaseWrite {
            number,
            consistent_index: index,
            consistent_term: term,
            changes,
        }));
    }
}
