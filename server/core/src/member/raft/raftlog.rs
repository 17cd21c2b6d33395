//! The in-memory raft log that raft-rs reads. Durability is up to the driver: entries appear here
//! as soon as they are staged, and raft-rs tracks the persisted index itself.
//!
//! Entries follow a base: the index and term of the last entry discarded by a snapshot or by
//! compaction.

use std::cell::RefCell;
use std::collections::VecDeque;

use litemap::LiteMap;
use raft::eraftpb::{ConfState, Entry, EntryType, HardState, Snapshot};
use raft::{Error, GetEntriesContext, RaftState, Storage, StorageError};

use crate::message::{ENTRY_OVERHEAD_BYTES, SnapshotMark};
use crate::storage::log::{EntryKind, LogEntry};

/// Snapshots for peers that need compacted entries. raft-rs asks for one when it is about to send
/// it, and retries later if none is available.
#[derive(Debug, Default)]
struct Exchange {
    /// Peers that need a snapshot, without duplicates.
    requested: Vec<u64>,
    /// The snapshots available, by peer.
    offered: LiteMap<u64, Snapshot>,
}

/// Consecutive entries above a base.
#[derive(Debug, Default)]
pub(in crate::member) struct RaftLog {
    hard_state: HardState,
    /// Raft's initial configuration. Empty if the log holds all configuration changes, which are
    /// then replayed (contract-cluster.md, section 4.1).
    conf_state: ConfState,
    base_index: u64,
    base_term: u64,
    entries: VecDeque<LogEntry>,
    /// The size of the entries' data.
    bytes: u64,
    /// The size of all entries that it has ever had.
    appended_bytes: u64,
    /// In a `RefCell` because `Storage::snapshot` takes `&self`.
    exchange: RefCell<Exchange>,
}

impl RaftLog {
    /// A log whose entries follow `base` without a gap. The default mark stands for no snapshot.
    pub fn new(
        hard_state: HardState,
        conf_state: ConfState,
        base: &SnapshotMark,
        entries: Vec<LogEntry>,
    ) -> RaftLog {
        for (entry, index) in entries.iter().zip(base.index + 1..) {
            assert_eq!(entry.index, index, "the log follows its base and has no gaps");
        }
        let bytes = size_of_all(&entries);
        RaftLog {
            bytes,
            appended_bytes: bytes,
            hard_state,
            conf_state,
            base_index: base.index,
            base_term: base.term,
            entries: entries.into(),
            exchange: RefCell::default(),
        }
    }

    pub fn hard_state(&self) -> &HardState {
        &self.hard_state
    }

    pub(super) fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    /// The index that the first entry follows.
    pub fn base(&self) -> u64 {
        self.base_index
    }

    /// The index of the last entry, or the base if there is none.
    pub fn last(&self) -> u64 {
        self.base_index + self.entries.len() as u64
    }

    /// Appends entries, first truncating the log at the index of the first one. The entries must be
    /// consecutive, begin above the base, and leave no gap after the last entry.
    pub fn append(&mut self, entries: &[LogEntry]) {
        let Some(first) = entries.first() else { return };
        assert!(first.index > self.base_index, "entry {} is above the base", first.index);
        assert!(first.index <= self.last() + 1, "no gap before {}", first.index);
        let kept = (first.index - self.base_index) as usize - 1;
        self.bytes -= size_of_all(self.entries.range(kept..));
        self.entries.truncate(kept);
        let bytes = size_of_all(entries);
        self.bytes += bytes;
        self.appended_bytes += bytes;
        self.entries.extend(entries.iter().cloned());
        let last = self.entries.back().map(|last| last.index);
        assert_eq!(last, Some(self.last()), "appended entries are consecutive");
    }

    /// The entry at an index, if the log holds it.
    pub fn get(&self, index: u64) -> Option<&LogEntry> {
        let at = index.checked_sub(self.base_index + 1)?;
        self.entries.get(at as usize)
    }

    /// The entries after `index`.
    pub fn after(&self, index: u64) -> impl Iterator<Item = &LogEntry> {
        self.entries.iter().skip(index.saturating_sub(self.base_index) as usize)
    }

    /// The size of the entries' data.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The size of all entries that it has ever had.
    pub fn appended_bytes(&self) -> u64 {
        self.appended_bytes
    }

    /// The highest index up to which the log can be compacted so that the entries up to `end` still
    /// have `bytes` bytes. It is the base if they have fewer.
    pub fn base_for(&self, end: u64, bytes: u64) -> u64 {
        if self.bytes <= bytes {
            return self.base_index;
        }
        let mut kept = self.bytes - size_of_all(self.after(end));
        let mut base = self.base_index;
        for entry in self.entries.iter().take_while(|entry| entry.index <= end) {
            kept -= entry.data.len() as u64;
            if kept < bytes {
                break;
            }
            base = entry.index;
        }
        base
    }

    /// Discards entries up to an index. Returns whether there were any.
    pub fn compact(&mut self, index: u64) -> bool {
        let index = index.min(self.last());
        let Some(entry) = self.get(index) else { return false };
        assert_eq!(entry.index, index, "an entry's position follows from its index");
        self.base_term = entry.term;
        let count = (index - self.base_index) as usize;
        self.bytes -= size_of_all(self.entries.range(..count));
        self.entries.drain(..count);
        self.base_index = index;
        true
    }

    /// Replaces all entries with a snapshot.
    pub fn install(&mut self, index: u64, term: u64) {
        assert!(index >= self.base_index, "a snapshot never precedes the log that it replaces");
        self.entries.clear();
        self.bytes = 0;
        self.base_index = index;
        self.base_term = term;
    }

    /// Peers for which no snapshot was available since the last call, in ascending order.
    pub(super) fn take_requested(&self) -> Vec<u64> {
        let mut requested = std::mem::take(&mut self.exchange.borrow_mut().requested);
        requested.sort_unstable();
        requested
    }

    /// The next time raft-rs asks for a snapshot for this peer, it gets this one.
    pub fn offer(&self, to: u64, snapshot: Snapshot) {
        self.exchange.borrow_mut().offered.insert(to, snapshot);
    }

    /// Withdraws the offer for a peer.
    pub fn withdraw(&self, to: u64) {
        self.exchange.borrow_mut().offered.remove(&to);
    }
}

impl Storage for RaftLog {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.conf_state.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.base_index {
            return Err(Error::Store(StorageError::Compacted));
        }
        assert!(low <= high && high <= self.last() + 1, "raft reads only entries that it has");
        let at = |index: u64| (index - self.base_index) as usize - 1;
        let slice = self.entries.range(at(low)..at(high));
        let Some(max_size) = max_size.into() else { return Ok(slice.map(to_raft_entry).collect()) };
        let mut size = 0;
        let mut entries = Vec::new();
        for entry in slice {
            size += entry.data.len() + ENTRY_OVERHEAD_BYTES;
            // raft-rs needs at least one entry, however large.
            if size as u64 > max_size && !entries.is_empty() {
                break;
            }
            entries.push(to_raft_entry(entry));
        }
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.base_index {
            return Ok(self.base_term);
        }
        if index < self.base_index {
            return Err(Error::Store(StorageError::Compacted));
        }
        self.get(index).map(|entry| entry.term).ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.base_index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, _request_index: u64, to: u64) -> raft::Result<Snapshot> {
        let mut exchange = self.exchange.borrow_mut();
        match exchange.offered.remove(&to) {
            Some(snapshot) if snapshot.get_metadata().index >= self.base_index => Ok(snapshot),
            _ => {
                if !exchange.requested.contains(&to) {
                    exchange.requested.push(to);
                }
                Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable))
            }
        }
    }
}

fn size_of_all<'e>(entries: impl IntoIterator<Item = &'e LogEntry>) -> u64 {
    entries.into_iter().map(|entry| entry.data.len() as u64).sum()
}

pub(super) fn to_raft_kind(kind: EntryKind) -> EntryType {
    match kind {
        EntryKind::Normal => EntryType::EntryNormal,
        EntryKind::ConfChange => EntryType::EntryConfChange,
    }
}

fn to_raft_entry(entry: &LogEntry) -> Entry {
    let entry_type = to_raft_kind(entry.kind);
    let data = entry.data.clone();
    Entry { entry_type, term: entry.term, index: entry.index, data, ..Entry::default() }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn entry(index: u64, term: u64) -> LogEntry {
        LogEntry { kind: EntryKind::Normal, term, index, data: Bytes::new() }
    }

    fn log() -> RaftLog {
        let entries = vec![entry(11, 2), entry(12, 2), entry(13, 3)];
        let base = SnapshotMark { index: 10, term: 1, conf_state: None };
        RaftLog::new(HardState::default(), ConfState::default(), &base, entries)
    }

    fn indices(log: &RaftLog, low: u64, high: u64) -> Result<Vec<u64>, Error> {
        let entries = log.entries(low, high, None, GetEntriesContext::empty(false))?;
        Ok(entries.iter().map(|entry| entry.index).collect())
    }

    const COMPACTED: Error = Error::Store(StorageError::Compacted);

    #[test]
    fn a_log_begins_after_its_snapshot() {
        let log = log();
        assert_eq!((log.first_index(), log.last_index()), (Ok(11), Ok(13)));
        assert_eq!((log.term(10), log.term(11), log.term(13)), (Ok(1), Ok(2), Ok(3)));
        assert_eq!(log.term(9), Err(COMPACTED));
        assert_eq!(log.term(14), Err(Error::Store(StorageError::Unavailable)));
        assert_eq!(indices(&log, 11, 14), Ok(vec![11, 12, 13]));
        assert_eq!(indices(&log, 10, 12), Err(COMPACTED));
        assert!(log.get(10).is_none() && log.get(14).is_none());
    }

    #[test]
    fn compaction_keeps_the_term_of_the_last_discarded_entry() {
        let mut log = log();
        assert!(log.compact(12));
        assert!(!log.compact(12) && !log.compact(5), "what is gone is gone");
        assert_eq!((log.first_index(), log.last_index()), (Ok(13), Ok(13)));
        assert_eq!((log.term(12), log.term(13)), (Ok(2), Ok(3)));
        log.append(&[entry(13, 4), entry(14, 4)]);
        assert_eq!((log.term(13), log.last_index()), (Ok(4), Ok(14)));
        assert!(log.compact(99), "at most everything");
        assert_eq!((log.first_index(), log.last_index(), log.term(14)), (Ok(15), Ok(14), Ok(4)));
    }

    #[test]
    fn the_size_follows_the_entries_and_decides_how_many_are_spare() {
        let sized = |index| LogEntry { data: vec![0; 10].into(), ..entry(index, 4) };
        let mut log = log();
        log.append(&[11, 12, 13, 14, 15].map(sized));
        log.append(&[sized(15)]);
        assert_eq!((log.bytes(), log.appended_bytes()), (50, 60));
        assert_eq!([0, 10, 11, 40, 99].map(|bytes| log.base_for(14, bytes)), [14, 13, 12, 10, 10]);
        log.compact(12);
        assert_eq!(log.bytes(), 30);
    }

    #[test]
    fn a_snapshot_replaces_all_entries() {
        let mut log = log();
        log.install(20, 5);
        assert_eq!((log.first_index(), log.last_index(), log.term(20)), (Ok(21), Ok(20), Ok(5)));
        log.append(&[entry(21, 5)]);
        assert_eq!(indices(&log, 21, 22), Ok(vec![21]));
    }

    #[test]
    fn an_offered_snapshot_is_returned_once_and_only_for_its_peer() {
        let log = log();
        let missing = Error::Store(StorageError::SnapshotTemporarilyUnavailable);
        assert_eq!(log.snapshot(0, 7), Err(missing));
        assert_eq!(log.take_requested(), [7]);
        let mut snapshot = Snapshot::default();
        snapshot.mut_metadata().index = 12;
        log.offer(7, snapshot.clone());
        assert!(log.snapshot(0, 8).is_err());
        assert_eq!(log.snapshot(0, 7), Ok(snapshot));
        assert!(log.snapshot(0, 7).is_err());
        assert_eq!(log.take_requested(), [7, 8]);
    }
}
