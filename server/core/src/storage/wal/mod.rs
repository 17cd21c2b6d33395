//! etcd's write-ahead log (contract-cluster.md, sections 6.1 to 6.3).
//!
//! A directory of segments holding one chain of checksummed records. Invariants: a segment is
//! renamed into place only after its header is durable, and the rename is durable before any of its
//! records is acknowledged; after a failed operation, nothing more is written or acknowledged; a
//! power loss loses only unacknowledged writes, and never prevents a restart.
//!
//! The caller is responsible for ordering `.snap` files and database writes relative to the log's
//! snapshot records.

mod error;
mod open;
mod read;
mod record;
mod replay;
mod segment;
mod writer;

use std::sync::Arc;

use bytes::Bytes;

pub use error::WalError;
pub use open::{REPAIRED, entries, exists, records, snapshots};
pub use replay::LogRecord;
pub use writer::LogWriter;

use super::disk::{self, Disk, File, Path, join};
use super::log::{HardState, LogEntry, LogNumber, LogReceipt, LogWrite};
use crate::message::SnapshotMark;
use crate::planted::{Defect, Planted};
use crate::report::LogLine;
use segment::{SegmentName, Tail};

/// How a log is laid out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WalSettings {
    /// Segments are preallocated to this size, and a new one is begun when a write passes it.
    pub segment_bytes: u64,
    /// A planted defect.
    pub planted: Planted,
}

impl WalSettings {
    /// etcd's settings: segments of 64,000,000 bytes.
    pub const ETCD: WalSettings = WalSettings { segment_bytes: 64_000_000, planted: Planted::NONE };
}

/// A log open for appending; it holds the locks of its segments.
#[derive(Debug)]
pub struct Wal {
    disk: Arc<dyn Disk>,
    dir: String,
    settings: WalSettings,
    metadata: Bytes,
    state: HardState,
    /// The index of the last entry written, or of the last snapshot if that is higher.
    last_index: u64,
    /// The index of the last snapshot written.
    snapshot_index: u64,
    /// Segments before the tail, with their locks.
    held: Vec<(SegmentName, Box<dyn File>)>,
    tail_name: SegmentName,
    tail: Tail,
    /// The number of the last write.
    appended: LogNumber,
    /// The next `commit` must sync.
    needs_sync: bool,
    /// An operation has failed, so the state on disk is unknown.
    has_failed: bool,
    /// Log lines waiting for `take_lines`.
    lines: Vec<LogLine>,
}

/// Makes the name of a log's directory durable, and those of the directories above it.
fn sync_ancestors(disk: &dyn Disk, dir: &Path) -> Result<(), WalError> {
    disk::sync_ancestors(disk, dir).map_err(|(dir, error)| WalError::io("fsync", dir)(error))
}

impl Wal {
    /// Creates a log without entries.
    ///
    /// # Errors
    ///
    /// If `dir` already holds a log, or a file cannot be created, written or synced.
    pub fn create(
        disk: Arc<dyn Disk>,
        dir: &Path,
        settings: WalSettings,
        metadata: Bytes,
    ) -> Result<Wal, WalError> {
        Wal::create_with(disk, dir, settings, metadata, &[], HardState::default())
    }

    /// Atomically creates a log in `dir`, which must not already hold one. `dir` is renamed into
    /// place, so it cannot be the disk's root, and any other files in it are removed.
    ///
    /// # Errors
    ///
    /// If `dir` already holds a log, or a file cannot be created, written or synced.
    pub fn create_with(
        disk: Arc<dyn Disk>,
        dir: &Path,
        settings: WalSettings,
        metadata: Bytes,
        entries: &[LogEntry],
        state: HardState,
    ) -> Result<Wal, WalError> {
        assert!(!dir.is_empty(), "a log is not the root of its disk");
        if exists(&*disk, dir)? {
            return Err(WalError::AlreadyExists { dir: dir.to_owned() });
        }
        let building = format!("{dir}.tmp");
        disk.remove_dir_all(&building).map_err(WalError::io("remove", &building))?;
        disk.create_dir_all(&building).map_err(WalError::io("mkdir", &building))?;
        let tail_name = SegmentName { sequence: 0, first_index: 0 };
        let path = join(&building, &tail_name.to_string());
        let build = || {
            let mut tail = Tail::create(&*disk, path, settings.segment_bytes, 0)?;
            tail.put(|encoder, buffer| {
                encoder.crc(buffer);
                encoder.metadata(buffer, &metadata);
                encoder.snapshot(buffer, &SnapshotMark::default());
                for entry in entries {
                    encoder.entry(buffer, entry);
                }
                if state != HardState::default() {
                    encoder.state(buffer, state);
                }
            })?;
            tail.sync()?;
            disk.sync_dir(&building).map_err(WalError::io("fsync", &building))?;
            disk.remove_dir_all(dir).map_err(WalError::io("remove", dir))?;
            disk.rename(&building, dir).map_err(WalError::io("rename", &building))?;
            Ok(tail)
        };
        let mut tail = build().inspect_err(|_: &WalError| disk.discard(&building))?;
        sync_ancestors(&*disk, dir)?;
        tail.renamed(join(dir, &tail_name.to_string()));
        Ok(Wal {
            disk,
            dir: dir.to_owned(),
            settings,
            metadata,
            state,
            last_index: entries.last().map_or(0, |entry| entry.index),
            snapshot_index: 0,
            held: Vec::new(),
            tail_name,
            tail,
            appended: LogNumber(0),
            needs_sync: false,
            has_failed: false,
            lines: Vec::new(),
        })
    }

    /// Appends a write, volatile until `commit`. Sequence numbers must increase.
    ///
    /// # Errors
    ///
    /// If the write would create the log again, the disk fails, or an earlier operation has failed.
    pub fn append(&mut self, number: LogNumber, write: &LogWrite) -> Result<(), WalError> {
        assert!(number > self.appended, "log writes come in order");
        self.guarded(|wal| match write {
            LogWrite::Create { .. } => Err(WalError::AlreadyExists { dir: wal.dir.clone() }),
            LogWrite::Save { entries, hard_state, sync } => wal.save(entries, *hard_state, *sync),
            LogWrite::Snapshot(mark) => wal.save_snapshot(mark),
        })?;
        self.appended = number;
        Ok(())
    }

    /// Asserts that the log can still be read after a write: a reader refuses gaps, and terms that
    /// decrease. `append` does not check this itself, so that tests can build such logs.
    pub(super) fn assert_continued_by(&self, write: &LogWrite) {
        let (entries, hard_state) = write.content();
        if let Some(first) = entries.first() {
            assert!(first.index - 1 <= self.last_index, "entries leave no gap in the log");
        }
        if let Some(state) = hard_state {
            assert!(state.term >= self.state.term, "the log's term never decreases");
        }
    }

    /// Makes everything appended durable with one sync, unless no write requires it.
    ///
    /// # Errors
    ///
    /// If the sync fails, or an earlier operation on the log has failed.
    pub fn commit(&mut self) -> Result<LogReceipt, WalError> {
        self.guarded(Wal::sync)?;
        assert!(!self.needs_sync, "a receipt follows the sync that its writes need");
        Ok(LogReceipt::new(self.appended))
    }

    /// Records a local snapshot at an applied index. On return, the record and all earlier writes
    /// are durable, and recovery can start from the snapshot without anything older.
    ///
    /// # Errors
    ///
    /// If the record cannot be written or synced, or an earlier operation has failed.
    pub fn record_snapshot(&mut self, mark: &SnapshotMark) -> Result<(), WalError> {
        self.guarded(|wal| {
            if mark.index > wal.state.commit {
                wal.save_state(HardState { commit: mark.index, ..wal.state })?;
            }
            wal.save_snapshot(mark)?;
            wal.sync()
        })
    }

    /// Syncs everything appended, including commit indexes, and closes the log.
    ///
    /// # Errors
    ///
    /// If the sync fails, or an earlier operation on the log has failed.
    pub fn close(mut self) -> Result<LogReceipt, WalError> {
        self.needs_sync = true;
        self.commit()
    }

    /// Unlocks segments entirely below a snapshot's index, so that `purge` may remove them. Syncs
    /// first: segments must not be removed before the appended records are durable.
    ///
    /// # Errors
    ///
    /// If the sync fails, or an earlier operation on the log has failed.
    pub fn release_to(&mut self, index: u64) -> Result<(), WalError> {
        self.needs_sync = true;
        self.guarded(Wal::sync)?;
        // A segment is obsolete if its successor begins at or below the snapshot's index.
        let successors = self.held.iter().map(|(name, _)| name).chain([&self.tail_name]).skip(1);
        let obsolete = successors.take_while(|name| name.first_index <= index).count();
        self.held.drain(..obsolete);
        assert!(
            self.held.last().is_none_or(|(name, _)| *name < self.tail_name),
            "the tail is newest"
        );
        Ok(())
    }

    /// Removes unlocked segments, oldest first, until `keep` remain, and returns their paths. Each
    /// removal is durable before the next, so that a crash leaves no gap in the sequence.
    ///
    /// # Errors
    ///
    /// If a segment cannot be listed or durably removed, or an earlier operation has failed.
    pub fn purge(&mut self, keep: usize) -> Result<Vec<String>, WalError> {
        self.guarded(|wal| {
            let mut segments = segment::list(&*wal.disk, &wal.dir)?.segments;
            let first_held = wal.held.first().map_or(wal.tail_name, |(name, _)| *name);
            let excess = segments.len().saturating_sub(keep);
            segments.truncate(excess);
            let mut removed = Vec::new();
            for name in segments.iter().take_while(|name| **name < first_held) {
                let path = join(&wal.dir, &name.to_string());
                wal.disk.remove(&path).map_err(WalError::io("remove", &path))?;
                wal.disk.sync_dir(&wal.dir).map_err(WalError::io("fsync", &wal.dir))?;
                removed.push(path);
            }
            Ok(removed)
        })
    }

    /// Takes the log lines produced since the last call.
    pub fn take_lines(&mut self) -> Vec<LogLine> {
        std::mem::take(&mut self.lines)
    }

    /// Runs an operation unless an earlier one failed.
    fn guarded<T>(
        &mut self,
        operation: impl FnOnce(&mut Wal) -> Result<T, WalError>,
    ) -> Result<T, WalError> {
        if self.has_failed {
            return Err(WalError::Failed);
        }
        let result = operation(self);
        self.has_failed = result.is_err();
        result
    }

    fn sync(&mut self) -> Result<(), WalError> {
        if self.needs_sync {
            self.tail.sync()?;
            self.needs_sync = false;
        }
        Ok(())
    }

    fn save(
        &mut self,
        entries: &[LogEntry],
        hard_state: Option<HardState>,
        sync: bool,
    ) -> Result<(), WalError> {
        if !entries.is_empty() && self.snapshot_index > self.state.commit {
            self.save_commit_of_snapshot(hard_state.unwrap_or(self.state))?;
        }
        for entry in entries {
            self.tail.put(|encoder, buffer| encoder.entry(buffer, entry))?;
            self.last_index = entry.index;
        }
        if let Some(state) = hard_state {
            self.save_state(state)?;
        }
        self.needs_sync |= sync;
        if self.tail.offset() >= self.settings.segment_bytes { self.cut() } else { Ok(()) }
    }

    /// Writes a hard state that commits a received snapshot, ahead of the entries that follow it.
    /// Otherwise a torn tail could leave those entries without a usable snapshot.
    fn save_commit_of_snapshot(&mut self, coming: HardState) -> Result<(), WalError> {
        let state = HardState { commit: self.snapshot_index, ..coming };
        // Replay refuses a hard state without a term.
        if state.term == 0 { Ok(()) } else { self.save_state(state) }
    }

    fn save_state(&mut self, state: HardState) -> Result<(), WalError> {
        if state == HardState::default() {
            return Ok(());
        }
        self.state = state;
        self.tail.put(|encoder, buffer| encoder.state(buffer, state))
    }

    fn save_snapshot(&mut self, mark: &SnapshotMark) -> Result<(), WalError> {
        if mark.index > 0 && mark.conf_state.is_none() {
            return Err(WalError::MissingConfState { index: mark.index, term: mark.term });
        }
        self.tail.put(|encoder, buffer| encoder.snapshot(buffer, mark))?;
        self.last_index = self.last_index.max(mark.index);
        self.snapshot_index = mark.index;
        self.needs_sync = true;
        Ok(())
    }

    /// Finishes the tail segment and starts a new one. Both are durable on return.
    fn cut(&mut self) -> Result<(), WalError> {
        // Only a damaged file name can have the highest number.
        let sequence = self.tail_name.sequence.checked_add(1);
        let sequence = sequence.ok_or(WalError::Sequence { from: self.held.len() })?;
        self.tail.finish()?;
        let name = SegmentName { sequence, first_index: self.last_index.saturating_add(1) };
        // Like etcd, alternate between the temporary names `0.tmp` and `1.tmp`.
        let building = join(&self.dir, &format!("{}.tmp", name.sequence % 2));
        self.disk.remove_if_exists(&building).map_err(WalError::io("remove", &building))?;
        let bytes = self.settings.segment_bytes;
        let chain = self.tail.chain();
        let path = join(&self.dir, &name.to_string());
        let build = || {
            let mut tail = Tail::create(&*self.disk, building.clone(), bytes, chain)?;
            tail.put(|encoder, buffer| {
                encoder.crc(buffer);
                encoder.metadata(buffer, &self.metadata);
                if self.state != HardState::default() {
                    encoder.state(buffer, self.state);
                }
            })?;
            tail.sync()?;
            self.disk.rename(&building, &path).map_err(WalError::io("rename", &building))?;
            Ok(tail)
        };
        let mut tail = build().inspect_err(|_: &WalError| self.disk.discard(&building))?;
        if !self.settings.planted.is(Defect::WalNoDirsync) {
            self.disk.sync_dir(&self.dir).map_err(WalError::io("fsync", &self.dir))?;
        }
        self.lines.push(LogLine::info("created a new WAL segment").with("path", &*path));
        tail.renamed(path);
        let ended = std::mem::replace(&mut self.tail, tail).into_file();
        self.held.push((std::mem::replace(&mut self.tail_name, name), ended));
        self.needs_sync = false;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
