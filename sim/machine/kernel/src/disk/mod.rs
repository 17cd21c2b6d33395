//! A simulated disk with fault injection. A `Disk` has files and directories for storage code,
//! and lets its owner inject delays, power losses and corruption.
//!
//! Storage code runs at one instant of virtual time and never blocks; its operations are assigned
//! successive completion times. The owner calls `begin` before and `completion` after, and may kill
//! the process or cut the power at any time in between, which undoes the operations that end later.
//! A power loss leaves a state that a real disk could leave (see `inode` and `names`), chosen with
//! the disk's own random stream.
//!
//! Each thread issues its operations in a *lane*, which is its own I/O queue. A method that is "not
//! a disk operation" bypasses the lanes: it takes no simulated time, and is not traced.
//!
//! Invariants: the same calls with the same seed give the same content and `trace_hash`; a
//! completed sync survives every power loss, unless an injected fault breaks this guarantee.

mod blocks;
mod file;
mod inode;
mod linux;
mod model;
mod names;
mod operation;
mod pages;
mod power;
mod state;
#[cfg(test)]
mod tests;
mod timing;

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;

pub use file::{Allocation, File};
pub use inode::SECTOR;
pub use linux::Attributes;
pub use model::{DiskModel, DiskUsage, SyncTime, Throttling, WHOLE};
pub use operation::digest;
pub use pages::Pages;
pub use timing::{DiskTimes, Kind as OperationKind, LANES, OperationTime};

use crate::clock::Time;
use crate::seed::{Draw, Stream, Streams};
use names::{InodeNumber, ROOT};
pub use state::FaultCounts;
use state::State;

/// A disk fault. It either fires once or lasts until `Disk::recover`. Injecting it again replaces
/// it, so two pending errors of one kind count as one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Syncs take this long until recovery.
    SyncTime(OperationTime),
    /// Reads and writes are limited to this many bytes per second until recovery; more than 0.
    Bandwidth(u64),
    /// Syncs write at most this many requests per second until recovery; more than 0.
    Iops(u64),
    /// No block can be allocated until recovery, not even one that was freed meanwhile. Writes to
    /// blocks that were written or reserved before still succeed.
    Full,
    /// Everything that writes, syncs or opens a file fails until recovery or a power loss.
    ReadOnly,
    /// The next sync fails. The unsynced data may be lost even if later syncs succeed.
    SyncError,
    /// The next write fails.
    WriteError,
    /// The next read fails.
    ReadError,
    /// The next write is lost at the next power loss, even if it was synced.
    LostWrite,
    /// Like `LostWrite`, but the data lands in a random sector of the file.
    MisdirectedWrite,
    /// File syncs succeed but make nothing durable. Recovery syncs all files.
    SyncsLie,
    /// Like `SyncsLie`, for directory syncs.
    NamesLie,
    /// The next power loss keeps all names and no unsynced data, as delayed allocation may.
    NamesOnly,
}

/// The part of `stat` that the disk keeps for a file or a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metadata {
    /// The inode number, which is never reused.
    pub inode: u64,
    /// A file's length in bytes; `None` for a directory.
    pub len: Option<u64>,
}

/// How far a file and its content reach.
#[derive(Clone, Copy, Debug)]
pub struct Extent {
    /// The length in bytes.
    pub len: u64,
    /// The length without the zeros at the end.
    pub used: u64,
}

/// A shared, human-readable trace with one line per event.
#[derive(Clone, Debug, Default)]
pub struct Lines(Arc<Mutex<Vec<String>>>);

impl Lines {
    /// Appends a line.
    pub fn push(&self, line: String) {
        lock(&self.0).push(line);
    }

    /// A copy of all lines so far.
    pub fn all(&self) -> Vec<String> {
        lock(&self.0).clone()
    }
}

/// Ignores poisoning: a simulation has one thread, and does not use state left by a panic.
fn lock<T>(cell: &Mutex<T>) -> MutexGuard<'_, T> {
    cell.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A handle to a disk; clones share the disk. Its file operations work only for the current
/// process: after a kill or power loss, the next process needs a new handle from `mount`.
#[derive(Clone, Debug)]
pub struct Disk {
    state: Arc<Mutex<State>>,
    /// The handle works only while this equals `State::epoch`, which rises when a process ends.
    epoch: u64,
    /// The user of the disk that this handle belongs to. Each user has its own lanes: see `share`.
    user: usize,
}

impl Disk {
    /// An empty disk.
    pub fn new(times: DiskTimes, rng: Stream) -> Disk {
        Disk { state: Arc::new(Mutex::new(State::new(times, rng))), epoch: 0, user: 0 }
    }

    /// Files created from now on take no memory for the pages that they have in common with `base`,
    /// at the same offsets, and can then be mapped.
    pub fn share_pages_with(&self, base: Bytes) {
        lock(&self.state).base = base;
    }

    /// From now on, syncing a new file also makes its name and all earlier changes of names
    /// durable, as the journals of ext4 and XFS do. POSIX does not promise that, but programs rely
    /// on it (Pillai et al., "All File Systems Are Not Created Equal", OSDI 2014: safe file flush).
    /// Any other change of a name is durable after five seconds, and removals are in order.
    pub fn enable_journal(&self) {
        lock(&self.state).has_journal = true;
    }

    /// A handle for a new process.
    #[must_use]
    pub fn mount(&self) -> Disk {
        Disk { epoch: lock(&self.state).epoch, ..self.clone() }
    }

    /// A handle for another user of the disk. It has lanes of its own, and `changes` and
    /// `await_operation` count only its own operations.
    #[must_use]
    pub fn share(&self) -> Disk {
        let user = lock(&self.state).add_user();
        Disk { user, ..self.mount() }
    }

    /// From now on, a write is durable after 35 seconds even without a sync, as on Linux.
    pub fn enable_write_back(&self) {
        lock(&self.state).writes_back = true;
    }

    /// An independent copy of the disk, whose random faults follow from `seed`. Existing handles
    /// still refer to the original.
    #[must_use]
    pub fn fork(&self, seed: u64) -> Disk {
        let mut state = lock(&self.state).clone();
        state.fault_rng = Streams::new(seed).stream("disk");
        Disk { state: Arc::new(Mutex::new(state)), ..*self }
    }

    /// Sets the time at which the following operations are issued. Time must not go backwards.
    pub fn begin(&self, now: Time) {
        self.begin_in(0, now);
    }

    /// Like `begin`, which uses lane 0, but for any lane. All lanes share the device.
    ///
    /// # Panics
    ///
    /// If `lane` is not below `LANES`, or time goes backwards.
    pub fn begin_in(&self, lane: usize, now: Time) {
        lock(&self.state).queue.begin(self.queue_lane(lane), now.0);
    }

    /// The time of the last `begin`.
    pub fn issue_time(&self) -> Time {
        Time(lock(&self.state).queue.now())
    }

    /// When the last operation since `begin` ends, or the moment of `begin` if there was none.
    pub fn completion(&self) -> Time {
        self.completion_in(0)
    }

    /// Like `completion`, for one lane. Operations of other lanes may still delay it.
    pub fn completion_in(&self, lane: usize) -> Time {
        Time(lock(&self.state).queue.last_end(self.queue_lane(lane)))
    }

    /// Runs `work`, and returns how long its calls of `File::read_unqueued` wait for the device.
    pub fn meter<T>(&self, work: impl FnOnce() -> T) -> (T, Duration) {
        lock(&self.state).metered_ns = Some(0);
        let result = work();
        (result, Duration::from_nanos(lock(&self.state).metered_ns.take().unwrap_or(0)))
    }

    /// The number of operations other than file reads.
    pub fn changes(&self) -> u64 {
        lock(&self.state).users[self.user].changes
    }

    /// Whether the next operation of this kind will get an injected I/O error.
    pub fn fails_next(&self, kind: OperationKind) -> bool {
        let faults = lock(&self.state).faults;
        match kind {
            OperationKind::Read => faults.next_read,
            OperationKind::Write => faults.next_write,
            OperationKind::Sync => faults.next_sync,
            OperationKind::Metadata => false,
        }
    }

    /// The number of file and directory syncs.
    pub fn syncs(&self) -> u64 {
        lock(&self.state).syncs
    }

    /// When the device completes all queued operations.
    pub fn busy_until(&self) -> Time {
        Time(lock(&self.state).queue.free_at())
    }

    /// How many operations faults have affected so far.
    pub fn fault_counts(&self) -> FaultCounts {
        lock(&self.state).fault_counts
    }

    /// A digest of all operations with their contents and times.
    pub fn trace_hash(&self) -> u64 {
        lock(&self.state).trace
    }

    /// Logs every further operation to `lines`, labeled with this number.
    pub fn trace_to(&self, label: usize, lines: Lines) {
        lock(&self.state).trace_sink = Some((label, lines));
    }

    /// Sets the disk's speed without faults. Fields of the model that are `None` keep their values.
    pub fn set_model(&self, model: &DiskModel) {
        let own = &mut lock(&self.state).queue.model;
        *own = Some(model.over(&own.take().unwrap_or_default()));
    }

    /// The disk's usage since its last process ended, or since the last IOPS fault ended.
    pub fn usage(&self) -> DiskUsage {
        lock(&self.state).queue.usage()
    }

    /// Simulates process death: undoes the operations that end after `at` and keeps all others.
    /// Invalidates all handles.
    pub fn kill(&self, at: Time) {
        lock(&self.state).kill(at.0);
    }

    /// Simulates a power loss: undoes the operations that end after `at` and keeps a legal
    /// subset of the unsynced changes. Invalidates all handles.
    pub fn power_loss(&self, at: Time) {
        lock(&self.state).lose_power(at.0);
    }

    /// Injects a fault.
    pub fn inject(&self, fault: Fault) {
        let mut state = lock(&self.state);
        match fault {
            Fault::SyncTime(time) => state.queue.sync_fault = Some(time),
            Fault::Bandwidth(bytes) => state.queue.bandwidth_fault = Some(bytes),
            Fault::Iops(requests) => state.queue.iops_fault = Some(requests),
            Fault::Full => state.faults.full = true,
            Fault::ReadOnly => state.faults.read_only = true,
            Fault::SyncError => state.faults.next_sync = true,
            Fault::WriteError => state.faults.next_write = true,
            Fault::ReadError => state.faults.next_read = true,
            Fault::LostWrite => state.faults.lost_write = true,
            Fault::MisdirectedWrite => state.faults.misdirected_write = true,
            Fault::SyncsLie => state.faults.syncs_lie = true,
            Fault::NamesOnly => state.faults.names_only = true,
            Fault::NamesLie => state.faults.names_lie = true,
        }
    }

    /// Hangs the device: operations in flight complete only after `recover`. A process issues no
    /// operations meanwhile.
    pub fn hang(&self, now: Time) {
        lock(&self.state).faults.hung_since.get_or_insert(now.0);
    }

    /// Whether the device is hung.
    pub fn is_hung(&self) -> bool {
        lock(&self.state).faults.hung_since.is_some()
    }

    /// Ends lasting faults, and disarms pending I/O errors. `LostWrite`, `MisdirectedWrite` and
    /// `NamesOnly` stay armed. Returns how long a hang has delayed the operations in flight, or 0
    /// if the device was not hung.
    pub fn recover(&self, now: Time) -> Duration {
        Duration::from_nanos(lock(&self.state).recover(now.0))
    }

    /// Watches for the nth operation of these kinds from now on, counting from 1. `None` or 0 stops
    /// watching.
    pub fn await_operation(&self, awaited: Option<(&'static [OperationKind], u32)>) {
        let user = &mut lock(&self.state).users[self.user];
        user.awaited = awaited.filter(|(_, count)| *count > 0);
        user.awaited_times = None;
    }

    /// The start and end times of the awaited operation, once issued. It may still be delayed.
    pub fn awaited(&self) -> Option<(Time, Time)> {
        lock(&self.state).users[self.user]
            .awaited_times
            .map(|(begins, ends)| (Time(begins), Time(ends)))
    }

    /// Copies the content of `other`, including unsynced changes. Invalidates all handles. `other`
    /// must be a different disk, because both are locked at once.
    pub fn copy_content_from(&self, other: &Disk) {
        lock(&self.state).copy_content_from(&lock(&other.state));
    }

    /// Like `copy_content_from`, but also makes the content durable.
    pub fn copy_durably_from(&self, other: &Disk) {
        self.copy_content_from(other);
        lock(&self.state).remove_and_persist(ROOT, &[]);
    }

    /// Replaces the disk by an empty one without faults. Invalidates all handles.
    pub fn wipe(&self, rng: Stream) {
        lock(&self.state).wipe(rng);
    }

    /// Draws a number below `n` from the disk's stream of faults, to choose what to damage.
    pub fn draw(&self, n: u64) -> u64 {
        lock(&self.state).fault_rng.below(n)
    }

    /// Looks a path up. Not a disk operation.
    ///
    /// # Errors
    ///
    /// If the path is missing, or leads through a file.
    pub fn metadata(&self, path: &str) -> io::Result<Metadata> {
        let state = lock(&self.state);
        let node = state.names.find(path)?;
        let len = (!state.names.is_dir(node)).then(|| state.file(node).len());
        Ok(Metadata { inode: node as u64, len })
    }

    /// A file's extent; `None` if the path is not a file. Not a disk operation.
    pub fn extent(&self, path: &str) -> Option<Extent> {
        let state = lock(&self.state);
        let file = state.file(state.find_file(path).ok()?);
        Some(Extent { len: file.len(), used: file.used() })
    }

    /// The offset of a file's last write, unless a crash or an error may have undone it.
    pub fn last_write(&self, path: &str) -> Option<u64> {
        let state = lock(&self.state);
        state.file(state.find_file(path).ok()?).last_write
    }

    /// Reads from a file, and returns how many bytes there were: none if the file is missing. Not
    /// a disk operation.
    pub fn peek(&self, path: &str, offset: u64, buffer: &mut [u8]) -> usize {
        let state = lock(&self.state);
        state.find_file(path).map_or(0, |node| state.file(node).read(offset, buffer))
    }

    /// Reads exactly `length` bytes of an inode, which need not have a name. `None` if the file is
    /// gone or too short. Not a disk operation.
    pub fn peek_inode(&self, inode: u64, offset: u64, length: u64) -> Option<Vec<u8>> {
        let state = lock(&self.state);
        let file = state.files.get(&(inode as InodeNumber))?;
        if offset.checked_add(length)? > file.len() {
            return None;
        }
        let mut bytes = vec![0; length as usize];
        file.read(offset, &mut bytes);
        Some(bytes)
    }

    /// Damages a file, if it exists: these bytes replace its own, in the cache and on the medium.
    /// They must lie within the file.
    pub fn overwrite(&self, path: &str, offset: u64, bytes: &[u8]) {
        let mut state = lock(&self.state);
        if let Ok(node) = state.find_file(path) {
            state.file_mut(node).overwrite(offset, bytes);
        }
    }

    /// Removes these names from `dir`, makes the whole disk durable, and invalidates all handles.
    /// The result resembles an incomplete copy of the disk. Does nothing if `dir` is missing.
    pub fn remove_and_persist(&self, dir: &str, names: &[String]) {
        let mut state = lock(&self.state);
        if let Ok(node) = state.names.find(dir) {
            state.remove_and_persist(node, names);
        }
    }

    /// Flips a bit of the byte at `offset`. Returns false if there is no such byte.
    pub fn rot(&self, path: &str, offset: u64) -> bool {
        let mut state = lock(&self.state);
        let Ok(node) = state.find_file(path) else { return false };
        let mut byte = [0];
        if state.file(node).read(offset, &mut byte) == 0 {
            return false;
        }
        byte[0] ^= 1 << state.fault_rng.below(8);
        state.file_mut(node).overwrite(offset, &byte);
        true
    }

    /// Lists a directory in sorted order, as a process would see it now. A missing directory is
    /// empty. For checkers: not a disk operation.
    pub fn names(&self, dir: &str) -> Vec<String> {
        let state = lock(&self.state);
        let Ok(node) = state.names.find(dir) else { return Vec::new() };
        state.names.entries(node).map(|(name, _)| name.to_owned()).collect()
    }

    /// Reads a file as a process would see it now. For checkers: not a disk operation.
    ///
    /// # Errors
    ///
    /// If the path is missing, or is a directory.
    pub fn read_file(&self, path: &str) -> io::Result<Vec<u8>> {
        let state = lock(&self.state);
        let file = state.file(state.find_file(path)?);
        let mut bytes = vec![0; file.len() as usize];
        file.read(0, &mut bytes);
        Ok(bytes)
    }

    /// The number of one of this user's lanes in the device's queue, which has those of all users.
    fn queue_lane(&self, lane: usize) -> usize {
        assert!(lane < LANES, "a user of the disk has no lane {lane}");
        self.user * LANES + lane
    }

    /// Performs a process's operation, unless that process has ended.
    fn run<T>(&self, operation: impl FnOnce(&mut State) -> io::Result<T>) -> io::Result<T> {
        let mut state = lock(&self.state);
        if state.epoch != self.epoch {
            return Err(io::Error::other("the process that had this disk open has ended"));
        }
        operation(&mut state)
    }

    /// Like `run`, for an operation that yields a file. Returns a new handle to that file.
    fn open_with(
        &self,
        operation: impl FnOnce(&mut State) -> io::Result<InodeNumber>,
    ) -> io::Result<File> {
        self.run(|state| {
            let node = operation(state)?;
            Ok(File { disk: self.clone(), node, handle: state.add_handle(node) })
        })
    }
}

/// The operations of a process, which fail as those of POSIX do. They all fail, as do those of its
/// files, once the process has ended. Paths are relative to the root, and their parts are separated
/// by one slash.
impl Disk {
    /// Opens an existing file.
    ///
    /// # Errors
    ///
    /// If the path is missing or is a directory, or the disk is read-only.
    pub fn open(&self, path: &str) -> io::Result<File> {
        self.open_with(|state| state.open(path))
    }

    /// Creates an empty file.
    ///
    /// # Errors
    ///
    /// If the path exists or its parent does not, or the disk is read-only.
    pub fn create(&self, path: &str) -> io::Result<File> {
        self.open_with(|state| state.create(path))
    }

    /// Creates a directory and its missing parents.
    ///
    /// # Errors
    ///
    /// If a file is in the way, or a directory is missing and the disk is full or read-only.
    pub fn create_dir_all(&self, path: &str) -> io::Result<()> {
        self.run(|state| state.create_dir_all(path))
    }

    /// Moves a file or a directory.
    ///
    /// # Errors
    ///
    /// If `from` is missing, it cannot replace what is at `to`, or the disk is read-only.
    pub fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.run(|state| state.rename(from, to))
    }

    /// Removes a file.
    ///
    /// # Errors
    ///
    /// If the path is missing or is a directory, or the disk is read-only.
    pub fn remove(&self, path: &str) -> io::Result<()> {
        self.run(|state| state.remove(path))
    }

    /// Removes a directory with its content, if it exists.
    ///
    /// # Errors
    ///
    /// If the path is a file, or the disk is read-only.
    pub fn remove_dir_all(&self, path: &str) -> io::Result<()> {
        self.run(|state| state.remove_dir_all(path))
    }

    /// The names in a directory.
    ///
    /// # Errors
    ///
    /// If the path is missing, or is a file.
    pub fn list(&self, path: &str) -> io::Result<Vec<String>> {
        self.run(|state| state.list(path))
    }

    /// Makes a directory's entries durable.
    ///
    /// # Errors
    ///
    /// If the path is missing, the disk is read-only, or a fault is injected.
    pub fn sync_dir(&self, path: &str) -> io::Result<()> {
        self.run(|state| state.sync_dir(path))
    }
}
