//! The WAL and the `.snap` files: the half of a member's storage that never waits for the database.

use std::sync::Arc;

use super::Layout;
use super::error::{Cause, Failure};
use super::files;
use crate::membership::Membership;
use crate::message::SnapshotMark;
use crate::planted::{Defect, Planted};
use crate::report::LogLine;
use crate::storage::disk::Disk;
use crate::storage::log::{LogReceipt, LogWrite, Staged};
use crate::storage::snap::MembersImage;
use crate::storage::wal::LogWriter;

/// The WAL and `.snap` files of a running member.
#[derive(Debug)]
pub struct LogStore {
    disk: Arc<dyn Disk>,
    layout: Layout,
    writer: LogWriter,
    /// The index of the last snapshot whose record is in the log.
    recorded: u64,
    defect: Planted,
    lines: Vec<LogLine>,
}

impl LogStore {
    /// Wraps an open log that starts from the snapshot at index `recorded`.
    pub fn new(
        disk: Arc<dyn Disk>,
        layout: Layout,
        writer: LogWriter,
        recorded: u64,
        defect: Planted,
    ) -> LogStore {
        LogStore { disk, layout, writer, recorded, defect, lines: Vec::new() }
    }

    /// The underlying log writer.
    pub fn writer(&mut self) -> &mut LogWriter {
        &mut self.writer
    }

    /// Appends a batch to the log and syncs once, if any write requires it. If the batch includes a
    /// received snapshot, the `.snap` file is written before its record. `arrived` is the
    /// membership in that snapshot's database, which is installed afterwards.
    ///
    /// # Errors
    ///
    /// If the log or the `.snap` file cannot be written or synced, or a segment cannot be released.
    ///
    /// # Panics
    ///
    /// If the batch is empty or does not continue the log, or unless `arrived` is given exactly
    /// when the batch has a snapshot.
    pub fn write(
        &mut self,
        batch: &[Staged],
        arrived: Option<&Membership>,
    ) -> Result<LogReceipt, Failure> {
        let last = batch.last().expect("a batch has a write").number();
        let mut installed = None;
        for staged in batch {
            if let LogWrite::Snapshot(mark) = staged.write() {
                assert!(mark.index >= self.recorded, "recorded snapshots never go back");
                let members =
                    arrived.expect("a snapshot's database arrives before it is installed");
                self.write_snapshot(mark, &MembersImage::at(mark, members))?;
                installed = Some(mark.index);
            }
            if let Some(wal) = self.writer.wal() {
                wal.assert_continued_by(staged.write());
            }
            self.writer.append(staged.number(), staged.write())?;
        }
        assert_eq!(installed.is_some(), arrived.is_some(), "an install has a snapshot record");
        let receipt = self.writer.commit()?;
        assert_eq!(receipt.up_to(), last, "the receipt covers exactly the batch");
        if let Some(index) = installed {
            self.recorded = index;
            self.release(index)?;
        }
        Ok(receipt)
    }

    /// Saves a snapshot at a mark that the database covers: writes the `.snap` file, then the log
    /// record, then releases the segments that are no longer needed.
    ///
    /// # Errors
    ///
    /// If the log or the `.snap` file cannot be written or synced, or a segment cannot be released.
    pub fn save(&mut self, mark: &SnapshotMark, members: &MembersImage) -> Result<(), Failure> {
        assert!(mark.index >= self.recorded, "recorded snapshots never go back");
        // A planted defect writes the file only after the record.
        let is_late = self.defect.is(Defect::SnapOrder);
        if !is_late {
            self.write_snapshot(mark, members)?;
        }
        self.writer.record_snapshot(mark).map_err(Failure::panic("failed to save snapshot"))?;
        self.recorded = mark.index;
        if is_late {
            self.write_snapshot(mark, members)?;
        }
        self.release(mark.index)
    }

    /// Writes a snapshot's `.snap` file. This must precede its record in the log.
    ///
    /// # Errors
    ///
    /// If the file cannot be written, or it or its directory cannot be synced.
    pub fn write_snapshot(
        &mut self,
        mark: &SnapshotMark,
        members: &MembersImage,
    ) -> Result<(), Failure> {
        let disk = &*self.disk;
        let dir = &*self.layout.snap_dir;
        files::write_snapshot(disk, dir, mark, members)
            .and_then(|()| disk.sync_dir(dir).map_err(Cause::io("fsync", dir)))
            .map_err(Failure::fatal("failed to save Raft snapshot"))
    }

    /// Releases the segments older than the snapshot at `index`, whose record must be durable.
    fn release(&mut self, index: u64) -> Result<(), Failure> {
        assert!(
            index <= self.recorded,
            "segments are released only below a durable snapshot record"
        );
        let wal = self.writer.wal().expect("a snapshot was recorded in the log");
        wal.release_to(index).map_err(Failure::panic("failed to release WAL"))
    }

    /// Removes the oldest snapshots and released segments beyond the retention limits. Snapshots
    /// without a log record are removed first: the process was killed before recording them, so
    /// recovery cannot use them.
    ///
    /// # Errors
    ///
    /// If the directory cannot be listed, or a file cannot be removed.
    pub fn purge(&mut self) -> Result<(), Failure> {
        if self.defect.is(Defect::FilesKept) {
            return Ok(());
        }
        let Layout { snap_dir, max_wals, max_snapshots, .. } = &self.layout;
        let is_recorded = |index| index <= self.recorded;
        let disk = &*self.disk;
        let lines = &mut self.lines;
        let purged = files::purge_snapshots(disk, snap_dir, *max_snapshots, is_recorded, lines);
        purged.map_err(Failure::fatal("failed to purge snap file"))?;
        if *max_wals > 0
            && let Some(wal) = self.writer.wal()
        {
            for path in wal.purge(*max_wals).map_err(Failure::fatal("failed to purge wal file"))? {
                self.lines.push(LogLine::info("purged").with("path", path));
            }
        }
        Ok(())
    }

    /// Syncs everything appended, including commit indexes, and closes the log.
    ///
    /// # Errors
    ///
    /// If the sync fails, or an earlier operation on the log has failed.
    pub fn close(self) -> Result<LogReceipt, Failure> {
        Ok(self.writer.close()?)
    }

    /// Takes the log lines produced since the last call.
    pub fn take_lines(&mut self) -> Vec<LogLine> {
        let mut lines = self.writer.take_lines();
        lines.append(&mut self.lines);
        lines
    }
}
