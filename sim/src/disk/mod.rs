//! A simulated disk with fault injection. `VirtualDisk` implements `Disk` for the storage code, and
//! lets the world inject delays, power losses and corruption.
//!
//! Storage code runs at one instant of virtual time and never blocks; its operations are assigned
//! successive completion times. The world calls `begin` before and `completion` after, and may kill
//! the process or cut the power at any time in between, which undoes the operations that end later.
//! A power loss leaves a state that a real disk could leave (see `inode` and `names`), drawn from
//! the disk's own random stream.
//!
//! Invariants: the same calls with the same seed give the same content and `trace_hash`; a
//! completed sync survives every power loss, unless an injected fault breaks this guarantee.

mod harm;
mod inode;
mod names;
mod pages;
mod power;
mod rot;
mod rows;
mod state;
#[cfg(test)]
mod tests;
mod timing;

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use detcd::driver::disk::Lane;
use detcd::storage::disk::{Disk, File, Mapped, Path};

pub use harm::{Change, FileDamage};
pub use rows::{MetaPages, meta_pages};
pub use timing::{DiskTimes, Kind as OperationKind, OperationTime};

use crate::seed::{Draw, Stream};
use inode::SECTOR;
use names::Node;
use state::State;
pub use state::{FaultCounts, digest};

/// A disk fault. It either fires once or lasts until `VirtualDisk::recover`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Syncs take this long until recovery.
    SyncTime(OperationTime),
    /// Reads and writes are limited to this many bytes per second until recovery.
    Bandwidth(u64),
    /// Writes and new files fail for lack of space until recovery.
    Full,
    /// Everything that writes, syncs or opens a file fails until recovery or a power loss.
    ReadOnly,
    /// The next sync fails, and what it should have made durable may be lost though later syncs
    /// succeed.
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
}

/// Which files a copy of a member's disk lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    /// The oldest segment of the log.
    FirstSegment,
    /// The newest segment of the log.
    LastSegment,
    /// All segments of the log.
    Log,
}

impl Missing {
    /// Reduces a sorted list of all segments to the missing ones.
    pub fn of<T>(self, segments: &mut Vec<T>) {
        match self {
            Missing::FirstSegment => segments.truncate(1),
            Missing::LastSegment => drop(segments.drain(..segments.len().saturating_sub(1))),
            Missing::Log => {}
        }
    }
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

/// The location of injected damage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The file.
    pub path: String,
    /// The first byte.
    pub offset: u64,
}

/// A handle to a disk; clones share the disk. As a `Disk`, it is valid only for the current
/// process: after a kill or power loss, the next process needs a new handle from `mount`.
#[derive(Clone, Debug)]
pub struct VirtualDisk {
    state: Arc<Mutex<State>>,
    epoch: u64,
}

impl VirtualDisk {
    /// An empty disk.
    pub fn new(times: DiskTimes, rng: Stream) -> VirtualDisk {
        VirtualDisk { state: Arc::new(Mutex::new(State::new(times, rng))), epoch: 0 }
    }

    /// Files created from now on take no memory for the pages that they have in common with `base`,
    /// at the same offsets, and can then be mapped.
    pub fn share_pages_with(&self, base: Bytes) {
        lock(&self.state).base = base;
    }

    /// A handle for a new process.
    #[must_use]
    pub fn mount(&self) -> VirtualDisk {
        VirtualDisk { state: Arc::clone(&self.state), epoch: lock(&self.state).epoch }
    }

    /// An independent copy of the disk, whose faults are drawn from `seed`. Existing handles still
    /// refer to the original.
    #[must_use]
    pub fn fork(&self, seed: u64) -> VirtualDisk {
        let mut state = lock(&self.state).clone();
        state.reseed(seed);
        VirtualDisk { state: Arc::new(Mutex::new(state)), epoch: self.epoch }
    }

    /// Sets the time at which the following operations are issued. Time must not go backwards.
    pub fn begin(&self, now_ns: u64) {
        self.begin_in(Lane::Log, now_ns);
    }

    /// Like `begin`, for one of the two lanes that take turns on the device.
    pub fn begin_in(&self, lane: Lane, now_ns: u64) {
        lock(&self.state).queue.begin(lane as usize, now_ns);
    }

    /// When the last operation since `begin` ends, or the moment of `begin` if there was none.
    pub fn completion(&self) -> u64 {
        self.completion_in(Lane::Log)
    }

    /// Like `completion`, for one lane. Operations of the other lane may still delay it.
    pub fn completion_in(&self, lane: Lane) -> u64 {
        lock(&self.state).queue.last_end(lane as usize)
    }

    /// The number of operations so far.
    pub fn operations(&self) -> u64 {
        lock(&self.state).operations()
    }

    /// The number of operations other than file reads.
    pub fn changes(&self) -> u64 {
        lock(&self.state).changes()
    }

    /// Whether an injected error awaits the next read, write and sync.
    pub fn fails_next(&self) -> [bool; 3] {
        let faults = lock(&self.state).faults;
        [faults.next_read, faults.next_write, faults.next_sync]
    }

    /// The number of file and directory syncs.
    pub fn syncs(&self) -> u64 {
        lock(&self.state).syncs()
    }

    /// When the device completes all queued operations.
    pub fn busy_until(&self) -> u64 {
        lock(&self.state).busy_until()
    }

    /// How many operations faults have affected so far.
    pub fn fault_counts(&self) -> FaultCounts {
        lock(&self.state).fault_counts
    }

    /// A digest of all operations with their contents and times.
    pub fn trace_hash(&self) -> u64 {
        lock(&self.state).trace()
    }

    /// Logs every further operation to `lines`, labeled with the member index `place`.
    pub fn trace_to(&self, place: usize, lines: Lines) {
        lock(&self.state).trace_to(place, lines);
    }

    /// Changes the durations from here on.
    pub fn set_times(&self, times: DiskTimes) {
        lock(&self.state).queue.times = times;
    }

    /// Simulates process death: undoes the operations that end after `at_ns` and keeps all others.
    /// Invalidates all handles.
    pub fn kill(&self, at_ns: u64) {
        lock(&self.state).kill(at_ns);
    }

    /// Simulates a power loss: undoes the operations that end after `at_ns` and keeps a legal
    /// subset of the unsynced changes. Invalidates all handles.
    pub fn power_loss(&self, at_ns: u64) {
        lock(&self.state).lose_power(at_ns);
    }

    /// Injects a fault.
    pub fn inject(&self, fault: Fault) {
        let mut state = lock(&self.state);
        match fault {
            Fault::SyncTime(time) => state.queue.sync_fault = Some(time),
            Fault::Bandwidth(bytes) => state.queue.bandwidth_fault = Some(bytes),
            Fault::Full => state.faults.full = true,
            Fault::ReadOnly => state.faults.read_only = true,
            Fault::SyncError => state.faults.next_sync = true,
            Fault::WriteError => state.faults.next_write = true,
            Fault::ReadError => state.faults.next_read = true,
            Fault::LostWrite => state.faults.lost_write = true,
            Fault::MisdirectedWrite => state.faults.misdirected_write = true,
            Fault::SyncsLie => state.faults.syncs_lie = true,
            Fault::NamesLie => state.faults.names_lie = true,
        }
    }

    /// Hangs the device: operations in flight complete only after `recover`. The driver issues no
    /// operations meanwhile.
    pub fn hang(&self, now_ns: u64) {
        lock(&self.state).faults.hung_since.get_or_insert(now_ns);
    }

    /// Whether the device is hung.
    pub fn is_hung(&self) -> bool {
        lock(&self.state).faults.hung_since.is_some()
    }

    /// Ends lasting faults. Returns how long a hang has delayed the operations in flight, or 0 if
    /// the device was not hung.
    pub fn recover(&self, now_ns: u64) -> u64 {
        lock(&self.state).recover(now_ns)
    }

    /// Watches for the nth operation of these kinds from now on; `None` stops watching.
    pub fn await_operation(&self, awaited: Option<(&'static [OperationKind], u32)>) {
        let mut state = lock(&self.state);
        state.awaited = awaited.filter(|(_, count)| *count > 0);
        state.seen = None;
    }

    /// The start and end times of the awaited operation, once issued. It may still be delayed.
    pub fn awaited(&self) -> Option<(u64, u64)> {
        lock(&self.state).seen
    }

    /// Copies the content of `other`, including unsynced changes. Invalidates all handles.
    pub fn take_content(&self, other: &VirtualDisk) {
        lock(&self.state).take_content(&lock(&other.state));
    }

    /// Copies the content of `other` and makes it durable. Invalidates all handles.
    pub fn take_copy(&self, other: &VirtualDisk) {
        self.take_content(other);
        let mut state = lock(&self.state);
        if let Ok(root) = state.names.find("") {
            state.copy_without(root, &[]);
        }
    }

    /// Tears the tail of the newest log segment in `dir` by zeroing up to three whole sectors. Does
    /// nothing if there is no segment.
    pub fn tear_log_tail(&self, dir: &Path) -> Option<Damage> {
        let mut state = lock(&self.state);
        let (path, node) = newest_segment(&state, dir)?;
        let last = state.file(node).used().checked_sub(1)? / SECTOR;
        let first = last.saturating_sub(state.fault_rng().below(3)).max(1.min(last));
        let offset = first * SECTOR;
        let torn = vec![0; ((last + 1) * SECTOR - offset) as usize];
        let end = state.file(node).len();
        let size = torn.len().min((end - offset) as usize);
        state.file_mut(node).overwrite(offset, &torn[..size]);
        Some(Damage { path, offset })
    }

    /// Flips a bit in the middle half of the data of the newest log segment in `dir`.
    pub fn corrupt_log_middle(&self, dir: &Path) -> Option<Damage> {
        let (path, offset) = {
            let mut state = lock(&self.state);
            let (path, node) = newest_segment(&state, dir)?;
            let used = state.file(node).used();
            let middle = (used / 2).max(1);
            (path, used / 4 + state.fault_rng().below(middle))
        };
        self.rot(&path, offset).then_some(Damage { path, offset })
    }

    /// Flips a payload bit in a random record of the log in `dir`, so that only the checksum
    /// detects it. Does nothing if there is no record.
    pub fn rot_log(&self, dir: &Path) -> Option<Damage> {
        let mut state = lock(&self.state);
        let node = state.names.find(dir).ok()?;
        let mut records = Vec::new();
        for (name, node) in state.names.entries(node).filter(|(name, _)| name.ends_with(".wal")) {
            let file = state.file(node);
            records.extend(rot::contents(file).map(|offset| (name.to_owned(), node, offset)));
        }
        if records.is_empty() {
            return None;
        }
        let (name, node, offset) = state.fault_rng().pick(&records).clone();
        let bit = state.fault_rng().below(8);
        let mut byte = [0];
        state.file(node).read(offset, &mut byte);
        state.file_mut(node).overwrite(offset, &[byte[0] ^ 1 << bit]);
        let path = if dir.is_empty() { name } else { format!("{dir}/{name}") };
        Some(Damage { path, offset })
    }

    /// Removes segments of the log in `dir` and makes the rest durable, like an incomplete copy of
    /// the disk. Invalidates all handles. Returns the names of the removed segments.
    pub fn lose_segments(&self, dir: &Path, missing: Missing) -> Vec<String> {
        let mut state = lock(&self.state);
        let Ok(node) = state.names.find(dir) else { return Vec::new() };
        let segments = state.names.entries(node).filter(|(name, _)| name.ends_with(".wal"));
        let mut lost: Vec<String> = segments.map(|(name, _)| name.to_owned()).collect();
        missing.of(&mut lost);
        state.copy_without(node, &lost);
        lost
    }

    /// Damages a file in `dir` and makes everything durable, like a damaged copy of the disk.
    /// Invalidates all handles. Does nothing if there is nothing to damage.
    pub fn harm(&self, dir: &Path, harm: FileDamage) -> Option<Damage> {
        let mut state = lock(&self.state);
        let dir_node = state.names.find(dir).ok()?;
        let names = state.names.entries(dir_node).map(|(name, _)| name.to_owned());
        let name = harm.file(&names.collect::<Vec<_>>())?;
        let path = if dir.is_empty() { name.clone() } else { format!("{dir}/{name}") };
        let node = state.find_file(&path).ok()?;
        let mut bytes = vec![0; state.file(node).len() as usize];
        state.file(node).read(0, &mut bytes);
        let change = harm.change(&bytes, |below| state.fault_rng().below(below))?;
        let (mut offset, mut lost) = (0, Vec::new());
        match change {
            Change::Flip { offset: at, mask } => {
                state.file_mut(node).overwrite(at, &[bytes[at as usize] ^ mask]);
                offset = at;
            }
            Change::Cut { len } => {
                let (now, end) = (state.queue.now(), state.queue.free_at());
                state.file_mut(node).set_len(len, now, end);
                offset = len;
            }
            Change::Zero => {
                bytes.truncate(state.file(node).used() as usize);
                bytes.fill(0);
                state.file_mut(node).overwrite(0, &bytes);
            }
            Change::Remove => lost.push(name),
        }
        state.copy_without(dir_node, &lost);
        Some(Damage { path, offset })
    }

    /// Flips a bit of the byte at `offset`. Returns false if there is no such byte.
    pub fn rot(&self, path: &Path, offset: u64) -> bool {
        let mut state = lock(&self.state);
        let Ok(node) = state.find_file(path) else { return false };
        let mut byte = [0];
        if state.file(node).read(offset, &mut byte) == 0 {
            return false;
        }
        byte[0] ^= 1 << state.fault_rng().below(8);
        state.file_mut(node).overwrite(offset, &byte);
        true
    }

    /// Lists a directory as a process would see it now. For checkers: not a disk operation.
    pub fn names(&self, dir: &Path) -> Vec<String> {
        let state = lock(&self.state);
        let Ok(node) = state.names.find(dir) else { return Vec::new() };
        let mut names: Vec<_> =
            state.names.entries(node).map(|(name, _)| name.to_owned()).collect();
        names.sort_unstable();
        names
    }

    /// Reads a file as a process would see it now. For checkers: not a disk operation.
    pub fn read_file(&self, path: &Path) -> io::Result<Vec<u8>> {
        let state = lock(&self.state);
        let node = state.find_file(path)?;
        let mut bytes = vec![0; state.file(node).len() as usize];
        state.file(node).read(0, &mut bytes);
        Ok(bytes)
    }

    fn run<T>(&self, operation: impl FnOnce(&mut State) -> io::Result<T>) -> io::Result<T> {
        let mut state = lock(&self.state);
        if state.epoch == self.epoch { operation(&mut state) } else { Err(dead()) }
    }

    fn handle(&self, (node, handle): (Node, u64)) -> Box<dyn File> {
        let state = Arc::clone(&self.state);
        Box::new(VirtualFile { state, epoch: self.epoch, node, handle })
    }
}

fn dead() -> io::Error {
    io::Error::other("the process that had this disk open has ended")
}

/// The newest segment, which is the last by name.
fn newest_segment(state: &State, dir: &Path) -> Option<(String, Node)> {
    let node = state.names.find(dir).ok()?;
    let segments = state.names.entries(node).filter(|(name, _)| name.ends_with(".wal"));
    let (name, node) = segments.last()?;
    Some((if dir.is_empty() { name.to_owned() } else { format!("{dir}/{name}") }, node))
}

impl Disk for VirtualDisk {
    fn open(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(self.handle(self.run(|state| state.open(path))?))
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(self.handle(self.run(|state| state.create(path))?))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.run(|state| state.create_dir_all(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.run(|state| state.rename(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.run(|state| state.remove(path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.run(|state| state.remove_dir_all(path))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.run(|state| state.list(path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.run(|state| state.sync_dir(path))
    }
}

/// An open file. It refers to an inode, so renames and unlinks do not affect it.
#[derive(Debug)]
struct VirtualFile {
    state: Arc<Mutex<State>>,
    epoch: u64,
    node: Node,
    handle: u64,
}

impl VirtualFile {
    fn run<T>(&self, operation: impl FnOnce(&mut State) -> io::Result<T>) -> io::Result<T> {
        let mut state = lock(&self.state);
        if state.epoch == self.epoch { operation(&mut state) } else { Err(dead()) }
    }
}

impl File for VirtualFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.run(|state| state.read(self.node, offset, buffer))
    }

    fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.run(|state| state.write(self.node, offset, data))
    }

    fn sync_data(&mut self) -> io::Result<()> {
        self.run(|state| state.sync(self.node))
    }

    fn set_len(&mut self, len: u64) -> io::Result<()> {
        self.run(|state| state.set_len(self.node, len))
    }

    fn len(&self) -> io::Result<u64> {
        self.run(|state| Ok(state.file(self.node).len()))
    }

    fn try_lock(&mut self) -> io::Result<()> {
        self.run(|state| state.try_lock(self.node, self.handle))
    }

    /// Maps a file that shares pages with a snapshot, in the time that it takes to read it. Other
    /// files are not mapped, so that their reads remain points at which faults strike.
    fn map(&mut self, len: u64) -> Option<Box<dyn Mapped>> {
        const READAHEAD_BYTES: usize = 128 << 10;
        let pages = self.run(|state| {
            let pages = state.file(self.node).pages();
            Ok((pages.shares_base() && !state.faults.next_read).then(|| pages.clone()))
        });
        let (pages, mut buffer) = (pages.ok()??, vec![0; READAHEAD_BYTES]);
        for offset in (0..len).step_by(READAHEAD_BYTES) {
            self.read_at(offset, &mut buffer).ok()?;
        }
        Some(Box::new(pages))
    }
}

impl Drop for VirtualFile {
    fn drop(&mut self) {
        // A handle may be dropped by a panic in the middle of an operation.
        if let Ok(mut state) = self.state.try_lock()
            && state.epoch == self.epoch
        {
            state.close(self.node, self.handle);
        }
    }
}
