//! A member's database and snapshots (its `snap` directory), as used by a driver. Source:
//! contract-cluster.md, sections 6.1, 6.4, 6.5 and 7; 8.1 and 8.4 for commits and defragmentation.
//!
//! There are two halves, and neither waits for the other: the log with the snapshots' files
//! (`LogStore`), and the database (`Backend`).
//!
//! Invariants: before a snapshot is recorded in the log, its `.snap` file is durable and a database
//! covers its index; a received database replaces the member's own only after that record is
//! durable. So after any crash, the newest recorded snapshot that has a file is covered by `db` or
//! a `.snap.db`. All calls block; the driver schedules them.

pub(crate) mod defragment;
mod engine;
mod error;
mod files;
mod log;
mod removed;
mod start;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

pub use engine::{BoltEngine, Chunk, Database, DatabaseError, Pinned};
pub use error::{Cause, Failure, Location};
pub use log::LogStore;
pub use start::{Opened, open};

use super::bolt::Body;
use super::damage;
use super::database::{
    BucketChange, DatabaseAnswer, DatabaseNumber, DatabaseReceipt, DatabaseSize, DatabaseTask,
    DatabaseWrite, PinId, concat_changes,
};
use super::disk::{Disk, Path, join};
use super::schema::{DatabaseImage, HashScope};
use crate::config::{CompatVersion, V2DataPolicy};
use crate::id::CallId;
use crate::message::SnapshotMark;
use crate::planted::{Defect, Planted};
use crate::report::LogLine;
use error::{COMMIT_FAILED, OPEN_FAILED, READ_FAILED};
use files::{DATABASE, NewFile};
use litemap::LiteMap;

/// The paths of a member's files, and their retention settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// The log's directory.
    pub wal_dir: String,
    /// The directory of database and snapshots.
    pub snap_dir: String,
    /// `snap_dir` as the user configured it, for log lines.
    pub snap_dir_named: String,
    /// Segments of the log to keep at least; zero for all.
    pub max_wals: usize,
    /// Snapshots to keep; zero for all.
    pub max_snapshots: usize,
    /// Defragment at startup if that frees at least this many bytes; zero disables it.
    pub defragment_from_bytes: u64,
    /// The etcd version whose messages and behaviour to match.
    pub compat: CompatVersion,
    /// The policy for data that was written through the v2 API.
    pub v2_data: V2DataPolicy,
}

impl Layout {
    /// The database's path as etcd prints it.
    fn logged_database_path(&self) -> String {
        format!("{}/{DATABASE}", self.snap_dir_named)
    }
}

/// The snapshot transfers that hold resources. White-box checks use the counts to find leaks.
#[derive(Clone, Copy, Debug, Default)]
pub struct OpenTransfers {
    /// The number of pinned states.
    pub pins: usize,
    /// The number of databases that are being received.
    pub arriving: usize,
}

/// A running member's database, and the databases it receives with snapshots.
#[derive(Debug)]
pub struct Backend {
    disk: Arc<dyn Disk>,
    engine: BoltEngine,
    layout: Layout,
    database: Database,
    pins: LiteMap<PinId, Pinned>,
    /// Snapshot databases that are still being received.
    arriving: LiteMap<CallId, NewFile>,
    /// The indexes of the databases received since the last install, which `purge` spares.
    awaiting_install: BTreeSet<u64>,
    /// Received databases stay open until they are installed: only this handle knows the stored
    /// rows that were loaded from one.
    received: LiteMap<u64, Database>,
    /// How many temporary files were named.
    temporary_count: u64,
    /// The last write that was committed.
    committed: DatabaseNumber,
    defect: Planted,
    lines: Vec<LogLine>,
}

impl Backend {
    /// Commits writes durably in one transaction. They must be in the order the member issued them.
    ///
    /// # Errors
    ///
    /// If the transaction cannot be written or synced.
    ///
    /// # Panics
    ///
    /// If there is no write, or the writes are out of order.
    pub fn commit(&mut self, mut writes: Vec<DatabaseWrite>) -> Result<DatabaseReceipt, Failure> {
        assert!(writes.is_sorted_by_key(|write| write.number), "a batch of writes is in order");
        let mut last = writes.pop().expect("there is something to commit");
        let first = writes.first().unwrap_or(&last).number;
        assert!(self.committed < first, "writes are committed in order");
        self.committed = last.number;
        let mut changes = std::mem::take(&mut last.changes);
        if !writes.is_empty() {
            let all = writes.into_iter().map(|write| write.changes).chain([changes]);
            changes = all.fold(Vec::new(), concat_changes);
            // With the planted defect, the oldest change of a row wins when writes are merged.
            if self.defect.is(Defect::BackendBufferDup) {
                changes.reverse();
            }
        }
        self.database.keeps_stale_offsets = self.defect.is(Defect::BackendStaleOffset);
        let size = self.database.commit(changes);
        Ok(last.committed(size.map_err(Failure::fatal(COMMIT_FAILED))?))
    }

    /// Commits rows that no entry wrote, before the member starts.
    ///
    /// # Errors
    ///
    /// If the transaction cannot be written or synced.
    pub fn repair(&mut self, rows: Vec<BucketChange>) -> Result<(), Failure> {
        assert_eq!(self.committed.0, 0, "a repair precedes the member's writes");
        self.database.commit(rows).map(drop).map_err(Failure::fatal(COMMIT_FAILED))
    }

    /// Like `repair`, for the database received for `index`, before it is installed.
    ///
    /// # Errors
    ///
    /// If the transaction cannot be written or synced.
    pub fn repair_received(&mut self, index: u64, rows: Vec<BucketChange>) -> Result<(), Cause> {
        let database = self.received.get_mut(&index).expect("it is repaired after it has arrived");
        database.commit(rows)?;
        Ok(())
    }

    /// The size of the database received for `index`, before it is installed.
    pub fn received_size(&self, index: u64) -> DatabaseSize {
        self.received[&index].size()
    }

    /// How many states are pinned, and how many databases are being received.
    pub fn transfers(&self) -> OpenTransfers {
        OpenTransfers { pins: self.pins.len(), arriving: self.arriving.len() }
    }

    /// The current size of the database.
    pub fn size(&self) -> DatabaseSize {
        self.database.size()
    }

    /// Pins the database's current state and returns its log position.
    ///
    /// # Errors
    ///
    /// If the database cannot be read, or its log position is malformed.
    pub fn pin(&mut self, pin: PinId) -> Result<SnapshotMark, Failure> {
        let meta = self.database.meta().map_err(Failure::fatal(READ_FAILED))?;
        let mark = meta.mark().map_err(Failure::fatal(READ_FAILED))?;
        let replaced = self.pins.insert(pin, self.database.pin());
        assert!(replaced.is_none(), "a pin is taken once");
        Ok(mark)
    }

    /// The transfer size of a pinned state, or `None` if it is no longer pinned.
    pub fn pinned_bytes(&self, pin: PinId) -> Option<u64> {
        self.pins.get(&pin).map(|pinned| pinned.size_bytes())
    }

    /// The next chunk of a pinned state, or `None` if it is no longer pinned.
    ///
    /// # Errors
    ///
    /// If the database's file cannot be read, or a page is damaged.
    pub fn next_chunk(&mut self, pin: PinId) -> Result<Option<Chunk>, Failure> {
        let chunk = self.pins.get_mut(&pin).map(Pinned::next_chunk).transpose();
        chunk.map_err(Failure::fatal("failed to read a snapshot's database"))
    }

    /// The body of a snapshot of a state, if it is still pinned.
    pub fn body(&self, pin: PinId) -> Option<Body> {
        self.pins.get(&pin).map(Pinned::body)
    }

    /// Releases a pinned state.
    pub fn unpin(&mut self, pin: PinId) {
        self.pins.remove(&pin);
    }

    /// Removes received databases older than the saved snapshot at `index`; recovery no longer
    /// needs them.
    ///
    /// # Errors
    ///
    /// If the directory cannot be listed, or a file cannot be removed.
    pub fn release(&mut self, index: u64) -> Result<(), Failure> {
        self.received.retain(|open, _| *open >= index);
        files::remove_orphans(&*self.disk, &self.layout.snap_dir, index, &mut self.lines)
            .map_err(Failure::fatal("failed to release Raft snapshots"))
    }

    /// Removes received databases beyond the retention limit, except those that may still be
    /// installed.
    ///
    /// # Errors
    ///
    /// If the directory cannot be listed, or a file cannot be removed.
    pub fn purge(&mut self) -> Result<(), Failure> {
        if self.defect.is(Defect::FilesKept) {
            return Ok(());
        }
        let Layout { snap_dir, max_snapshots, .. } = &self.layout;
        let is_awaited = |index: u64| self.awaiting_install.contains(&index);
        files::purge_received(&*self.disk, snap_dir, *max_snapshots, is_awaited, &mut self.lines)
            .map_err(Failure::fatal("failed to purge snap db file"))
    }

    /// Writes the next chunk of a snapshot's database. After the last chunk, the file is synced,
    /// durably renamed and loaded. An existing file for the same index is kept instead. Returns
    /// the rows once the database is complete.
    ///
    /// # Errors
    ///
    /// If the file cannot be written, or is complete but no valid database; it is then removed.
    pub fn receive(
        &mut self,
        id: CallId,
        index: u64,
        chunk: &Chunk,
    ) -> Result<Option<DatabaseImage>, Cause> {
        match self.append(id, chunk) {
            Ok(None) => Ok(None),
            Ok(Some(file)) => {
                let image = self.load_received(index, &file);
                image.inspect_err(|_| self.disk.discard(file.path())).map(Some)
            }
            Err(error) => {
                // The write error is more useful than a failure to clean up.
                let _ = self.abandon(id);
                Err(error)
            }
        }
    }

    /// Appends a chunk. Returns the file once it is complete.
    fn append(&mut self, id: CallId, chunk: &Chunk) -> Result<Option<NewFile>, Cause> {
        if !self.arriving.contains_key(&id) {
            let building = self.temporary_path(files::BUILDING);
            self.arriving.insert(id, NewFile::create(&*self.disk, building)?);
        }
        let file = self.arriving.get_mut(&id).expect("it was just put there");
        file.write(&chunk.bytes)?;
        if !chunk.is_last {
            return Ok(None);
        }
        file.sync()?;
        Ok(self.arriving.remove(&id))
    }

    /// Aborts a transfer and removes its partial file.
    ///
    /// # Errors
    ///
    /// If the partial file cannot be removed.
    pub fn abandon(&mut self, id: CallId) -> Result<(), Cause> {
        match self.arriving.remove(&id) {
            Some(file) if !self.defect.is(Defect::SnapTmpKept) => {
                files::remove(&*self.disk, file.path())
            }
            _ => Ok(()),
        }
    }

    /// Gives a completely received file its final name, opens it and reads its rows.
    fn load_received(&mut self, index: u64, file: &NewFile) -> Result<DatabaseImage, Cause> {
        let dir = &*self.layout.snap_dir;
        let path = join(dir, &files::received(index));
        let is_new = !self.disk.exists(&path).map_err(Cause::io("stat", &*path))?;
        if is_new {
            replace(&*self.disk, dir, file.path(), &path)?;
            // An older handle for this index belongs to a file that was removed.
            self.received.remove(&index);
        } else {
            files::remove(&*self.disk, file.path())?;
        }
        let image = self.read_received(index, &path);
        if image.is_err() && is_new {
            // Do not let a corrupt file block a retry that sends a valid one.
            files::remove(&*self.disk, &path)?;
        }
        image
    }

    /// Reads the rows of the database received for `index`, and keeps it open for `install`.
    fn read_received(&mut self, index: u64, path: &Path) -> Result<DatabaseImage, Cause> {
        let mut database = match self.received.remove(&index) {
            Some(database) => database,
            None => self.engine.open(&self.disk, path)?,
        };
        let image = database.image()?;
        database.protect()?;
        self.received.insert(index, database);
        self.awaiting_install.insert(index);
        Ok(image)
    }

    /// Replaces the database with the one received for `index`. The snapshot's log record must
    /// already be durable. Pins keep the old file open, so that a backup can finish, as in etcd.
    ///
    /// # Errors
    ///
    /// If the received file is missing or cannot be renamed or opened, or older ones cannot be
    /// removed.
    pub fn install(&mut self, index: u64) -> Result<(), Failure> {
        // A member drops the snapshots that arrive while it installs one, so none of the other
        // databases that have been received so far will be installed.
        self.awaiting_install.clear();
        let open = self.received.remove(&index);
        let taken = take_received(&self.disk, &self.engine, &self.layout.snap_dir, index, open);
        self.database = taken.map_err(Failure::panic("failed to open snapshot backend"))?;
        self.release(index)
    }

    /// Runs a task on the whole database.
    ///
    /// # Errors
    ///
    /// If the database cannot be read, or a finished defragmented copy cannot replace it.
    pub fn perform(&mut self, task: DatabaseTask) -> Result<DatabaseAnswer, Failure> {
        match task {
            DatabaseTask::Defragment => self.defragment(),
            DatabaseTask::Hash => {
                let hash = self.database.hash(HashScope::Replicated(self.layout.compat));
                Ok(DatabaseAnswer::Hash(hash.map_err(Failure::fatal(READ_FAILED))?))
            }
        }
    }

    /// Writes a compact copy of the database and switches to it. A failure while copying leaves the
    /// database unchanged.
    fn defragment(&mut self) -> Result<DatabaseAnswer, Failure> {
        let before = self.size();
        let copy = self.temporary_path(files::DEFRAGMENTING);
        self.lines.push(defragment::begun_line(&self.layout.logged_database_path(), before));
        if let Err(error) = self.database.copy_into(&copy) {
            self.lines.extend(error.is_damage().then(|| damage::found_line(&error)));
            return Ok(DatabaseAnswer::Failed(error.to_string()));
        }
        let Backend { disk, engine, layout, lines, .. } = self;
        let mut database = defragment::switch_to_copy(disk, engine, layout, before, &copy, lines)?;
        database.inherit(&self.database).map_err(Failure::fatal(OPEN_FAILED))?;
        self.database = database;
        Ok(DatabaseAnswer::Defragmented(self.size()))
    }

    /// Takes the log lines produced since the last call.
    pub fn take_lines(&mut self) -> Vec<LogLine> {
        std::mem::take(&mut self.lines)
    }

    /// A new path for a temporary file whose name begins with `prefix`.
    fn temporary_path(&mut self, prefix: &str) -> String {
        self.temporary_count += 1;
        join(&self.layout.snap_dir, &format!("{prefix}{}", self.temporary_count))
    }
}

/// Replaces the member's database with the one received for `index`, and opens it, unless `open`
/// already holds its handle.
fn take_received(
    disk: &Arc<dyn Disk>,
    engine: &BoltEngine,
    dir: &Path,
    index: u64,
    open: Option<Database>,
) -> Result<Database, Cause> {
    let from = join(dir, &files::received(index));
    let to = join(dir, DATABASE);
    if !disk.exists(&from).map_err(Cause::io("stat", &*from))? {
        return Err(Cause::NoSnapshotDatabase { index });
    }
    replace(&**disk, dir, &from, &to)?;
    let Some(mut database) = open else { return Ok(engine.open(disk, &to)?) };
    database.renamed(&to);
    Ok(database)
}

/// Renames `from` over `to`, durably.
fn replace(disk: &dyn Disk, dir: &Path, from: &Path, to: &Path) -> Result<(), Cause> {
    disk.rename(from, to).map_err(Cause::io("rename", from))?;
    disk.sync_dir(dir).map_err(Cause::io("fsync", dir))
}
