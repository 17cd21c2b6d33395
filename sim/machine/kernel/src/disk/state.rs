//! The whole state of a virtual disk behind its handles: the files, the names, the queue, the
//! faults and the trace. Long because every operation touches all of them.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Range;

use bytes::Bytes;

use super::blocks::{self, Space};
use super::inode::{Delivery, Inode, SECTOR};
use super::model::Writeback;
use super::names::{InodeNumber, Names, ROOT};
use super::operation::{Code, digest, mix};
use super::pages::LENGTH_MAX;
use super::power::Survival;
use super::timing::{DiskTimes, Kind, Queue, Shift, Slot};
use super::{Allocation, Attributes, Lines};
use crate::clock::seconds;
use crate::seed::{Draw, Stream};

/// The factor by which operations in flight speed up when a slow device recovers. It is a chosen
/// value: the queue does not know how long they would have taken without the fault.
const RECOVERY_SPEEDUP: u64 = 100;

/// A journal is committed at least this often: the default of ext4.
const COMMIT_INTERVAL_NS: u64 = 5_000_000_000;

/// Linux writes a dirty page back within this time: it expires after 30 seconds, and the flusher
/// runs every five.
const WRITEBACK_NS: u64 = 35_000_000_000;

/// One of the concurrent users of a disk: a host's own process, or a sidecar.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct User {
    /// The kinds of operations that `Disk::await_operation` counts, and how many are still to come.
    pub awaited: Option<(&'static [Kind], u32)>,
    /// The start and end times of the awaited operation, once it has been issued.
    pub awaited_times: Option<(u64, u64)>,
    /// The number of this user's operations other than file reads.
    pub changes: u64,
}

/// The faults that are armed or in effect. `Fault` says what each does, and when it ends. The three
/// `next_` fields are `SyncError`, `WriteError` and `ReadError`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Faults {
    pub next_sync: bool,
    pub next_write: bool,
    pub next_read: bool,
    pub full: bool,
    pub read_only: bool,
    pub lost_write: bool,
    pub misdirected_write: bool,
    pub syncs_lie: bool,
    pub names_lie: bool,
    pub names_only: bool,
    pub hung_since: Option<u64>,
}

/// The number of operations affected by faults, by effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FaultCounts {
    /// Operations whose duration was changed.
    pub slowed: u64,
    /// Operations refused because the disk was full or read-only.
    pub refused: u64,
    /// Operations that failed with an I/O error.
    pub failed: u64,
    /// Syncs that made nothing durable.
    pub faked: u64,
    /// Lost or misdirected writes.
    pub lost: u64,
}

#[derive(Clone, Debug)]
pub(super) struct State {
    /// Incremented when a process ends, which invalidates older handles.
    pub epoch: u64,
    pub queue: Queue,
    pub faults: Faults,
    pub fault_counts: FaultCounts,
    pub users: Vec<User>,
    /// See `Disk::enable_write_back`.
    pub writes_back: bool,
    pub names: Names,
    /// See `Disk::enable_journal`.
    pub has_journal: bool,
    /// How long calls of `File::read_unqueued` have taken. It is `None` outside `Disk::meter`.
    pub metered_ns: Option<u64>,
    /// The content with which new files share their pages.
    pub base: Bytes,
    /// The files that have a name or a handle, or may regain a name.
    pub files: BTreeMap<InodeNumber, Inode>,
    pub attributes: BTreeMap<InodeNumber, Attributes>,
    /// The newest file or directory. Numbers are never reused.
    last_node: InodeNumber,
    pub fault_rng: Stream,
    /// The number of the newest handle.
    last_handle: u64,
    /// The number of file and directory syncs so far.
    pub syncs: u64,
    /// The hash of all operations so far.
    pub trace: u64,
    /// The label of this disk and the sink for the human-readable trace.
    pub trace_sink: Option<(usize, Lines)>,
}

impl State {
    pub fn new(times: DiskTimes, mut rng: Stream) -> State {
        let fault_rng = rng.split();
        State {
            epoch: 0,
            queue: Queue::new(times, rng),
            faults: Faults::default(),
            fault_counts: FaultCounts::default(),
            users: vec![User::default()],
            writes_back: false,
            names: Names::new(),
            has_journal: false,
            metered_ns: None,
            base: Bytes::new(),
            files: BTreeMap::new(),
            attributes: BTreeMap::new(),
            last_node: ROOT,
            fault_rng,
            last_handle: 0,
            syncs: 0,
            trace: 0,
            trace_sink: None,
        }
    }

    /// Empties the disk and ends its faults. Keeps its speed, its journal and write-back
    /// settings, its fault counts and its trace. New files no longer share pages with `base`.
    pub fn wipe(&mut self, rng: Stream) {
        let model = self.queue.model.take();
        *self = State {
            epoch: self.epoch + 1,
            fault_counts: self.fault_counts,
            has_journal: self.has_journal,
            writes_back: self.writes_back,
            // Only the host's own process is reset. Sidecars keep their state.
            users: [&[User::default()], &self.users[1..]].concat(),
            trace: self.trace.rotate_left(1),
            trace_sink: self.trace_sink.take(),
            ..State::new(self.queue.times, rng)
        };
        self.queue.model = model;
        self.queue.set_user_count(self.users.len());
    }

    pub fn add_user(&mut self) -> usize {
        self.users.push(User::default());
        self.queue.set_user_count(self.users.len());
        self.users.len() - 1
    }

    /// Queues and traces an operation, and returns its end time. For an open file, `operands` are
    /// the inode and, except for a sync, an offset or a length, and `content` is the data.
    /// Otherwise there are no operands, and `content` is the path.
    fn issue(&mut self, code: Code, operands: &[u64], content: &[u8]) -> u64 {
        let kind = code.kind();
        // Only syncs reach the device, so only they wait for its rate limits.
        let wait_ns = match code {
            Code::SyncDir => self.queue.charge_sync(|| Writeback::LEAST),
            Code::Sync => {
                let node = operands[0] as InodeNumber;
                self.queue.charge_sync(|| Writeback::of(self.files[&node].unsynced()))
            }
            _ => 0,
        };
        self.syncs += u64::from(kind == Kind::Sync);
        self.fault_counts.slowed += u64::from(self.queue.is_slowed(kind));
        let Slot { begun, end, delays } = self.queue.add(kind, content.len(), wait_ns);
        if let Some(shift) = delays {
            self.shift_outside_queue(shift);
        }
        let user = &mut self.users[self.queue.user()];
        user.changes += u64::from(kind != Kind::Read);
        if let Some((awaited, left)) = &mut user.awaited
            && awaited.contains(&kind)
        {
            *left -= 1;
            if *left == 0 {
                user.awaited = None;
                user.awaited_times = Some((begun, end));
            }
        }
        let trace = operands.iter().copied().fold(mix(self.trace, code as u64), mix);
        self.trace = mix(mix(trace, end), digest(content));
        if let Some((label, lines)) = &self.trace_sink {
            let what = code.describe(operands, content);
            lines.push(format!(
                "{} {label} disk {what} until {}",
                seconds(begun),
                seconds(end).trim_start()
            ));
        }
        end
    }

    /// Counts an injected I/O error, and returns it.
    fn injected_error<T>(&mut self) -> io::Result<T> {
        self.fault_counts.failed += 1;
        Err(io::Error::other("input/output error"))
    }

    fn issue_on_name(&mut self, code: Code, path: &str) -> u64 {
        self.issue(code, &[], path.as_bytes())
    }

    fn require_writable(&mut self) -> io::Result<()> {
        if self.faults.read_only {
            self.fault_counts.refused += 1;
            return Err(ErrorKind::ReadOnlyFilesystem.into());
        }
        Ok(())
    }

    /// Fails if the disk is read-only or full.
    fn require_space(&mut self) -> io::Result<()> {
        self.require_writable()?;
        if self.faults.full {
            self.fault_counts.refused += 1;
            return Err(ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    pub fn file(&self, node: InodeNumber) -> &Inode {
        self.files.get(&node).expect("an open or named file is in the table")
    }

    pub fn file_mut(&mut self, node: InodeNumber) -> &mut Inode {
        self.files.get_mut(&node).expect("an open or named file is in the table")
    }

    /// The file at a path.
    pub fn find_file(&self, path: &str) -> io::Result<InodeNumber> {
        let node = self.names.find(path)?;
        if self.names.is_dir(node) { Err(ErrorKind::IsADirectory.into()) } else { Ok(node) }
    }

    /// Opens a file for reading and writing, which a read-only disk refuses.
    pub fn open(&mut self, path: &str) -> io::Result<InodeNumber> {
        let node = self.find_file(path)?;
        self.issue_on_name(Code::Open, path);
        self.require_writable()?;
        Ok(node)
    }

    pub fn add_handle(&mut self, node: InodeNumber) -> u64 {
        self.file_mut(node).handles += 1;
        self.last_handle += 1;
        self.last_handle
    }

    /// Queues the creation of a file's name. Returns its directory, the name and the end time. As
    /// on ext4, that needs no space, whereas a directory needs a block.
    fn issue_creation<'a>(&mut self, path: &'a str) -> io::Result<(InodeNumber, &'a str, u64)> {
        let (dir, name) = self.names.find_parent(path)?;
        if self.names.get(dir, name).is_some() {
            return Err(ErrorKind::AlreadyExists.into());
        }
        self.require_writable()?;
        Ok((dir, name, self.issue_on_name(Code::Create, path)))
    }

    pub fn create(&mut self, path: &str) -> io::Result<InodeNumber> {
        let (dir, name, end) = self.issue_creation(path)?;
        self.free_unreachable();
        let node = self.new_node();
        self.files.insert(node, Inode::over(self.base.clone()));
        self.names.set(dir, name, Some(node), end);
        Ok(node)
    }

    pub fn create_dir_all(&mut self, path: &str) -> io::Result<()> {
        let ends = path.match_indices('/').map(|(at, _)| at).chain([path.len()]);
        for path in ends.map(|end| &path[..end]).filter(|path| !path.is_empty()) {
            let (dir, name) = self.names.find_parent(path)?;
            match self.names.get(dir, name) {
                Some(node) if self.names.is_dir(node) => {}
                Some(_) => return Err(ErrorKind::AlreadyExists.into()),
                None => {
                    self.require_space()?;
                    let end = self.issue_on_name(Code::MakeDir, path);
                    let node = self.new_node();
                    self.names.add_dir(node);
                    self.names.set(dir, name, Some(node), end);
                }
            }
        }
        Ok(())
    }

    /// Creates a directory and its missing parents, durably and without a disk operation. It stops
    /// without an error at a file that is in the way.
    pub fn provide_dir(&mut self, path: &str) {
        let mut dir = ROOT;
        for name in path.split('/') {
            dir = match self.names.get(dir, name) {
                Some(node) if self.names.is_dir(node) => node,
                Some(_) => return,
                None => {
                    let node = self.new_node();
                    self.names.provide_dir(dir, name, node);
                    node
                }
            };
        }
    }

    pub fn link(&mut self, from: &str, to: &str) -> io::Result<()> {
        let node = self.find_file(from)?;
        let (dir, name, end) = self.issue_creation(to)?;
        self.names.set(dir, name, Some(node), end);
        Ok(())
    }

    /// Syncs every file with unsynced changes, and then all names. It stops at the first error.
    pub fn sync_all(&mut self) -> io::Result<()> {
        let dirty = self.files.iter().filter(|(_, file)| file.volatile_ends().next().is_some());
        for node in Vec::from_iter(dirty.map(|(node, _)| *node)) {
            self.sync(node)?;
        }
        self.sync_dir("")?;
        if !self.faults.names_lie {
            self.names.commit(self.queue.free_at());
        }
        Ok(())
    }

    pub fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let moved = self.names.find(from)?;
        let from_parent = self.names.find_parent(from)?;
        let to_parent @ (to_dir, to_name) = self.names.find_parent(to)?;
        // As POSIX requires, renaming a file to one of its own names does nothing.
        if self.names.get(to_dir, to_name) == Some(moved) {
            return Ok(());
        }
        // A directory cannot be moved into itself.
        if to.strip_prefix(from).is_some_and(|rest| rest.starts_with('/')) {
            return Err(ErrorKind::InvalidInput.into());
        }
        if let Some(replaced) = self.names.get(to_dir, to_name) {
            match (self.names.is_dir(moved), self.names.is_dir(replaced)) {
                (false, false) => {}
                (true, true) if self.names.entries(replaced).next().is_none() => {}
                (true, true) => return Err(ErrorKind::DirectoryNotEmpty.into()),
                (false, true) => return Err(ErrorKind::IsADirectory.into()),
                (true, false) => return Err(ErrorKind::NotADirectory.into()),
            }
        }
        self.require_writable()?;
        let end = self.issue_on_name(Code::Rename, from);
        self.trace = mix(self.trace, digest(to.as_bytes()));
        self.names.rename(from_parent, to_parent, end);
        Ok(())
    }

    pub fn remove(&mut self, path: &str) -> io::Result<()> {
        self.find_file(path)?;
        self.require_writable()?;
        let (dir, name) = self.names.find_parent(path)?;
        let end = self.issue_on_name(Code::Remove, path);
        self.names.set(dir, name, None, end);
        Ok(())
    }

    pub fn remove_dir_all(&mut self, path: &str) -> io::Result<()> {
        let node = match self.names.find(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            other => other?,
        };
        if !self.names.is_dir(node) {
            return Err(ErrorKind::NotADirectory.into());
        }
        let below: Vec<String> = self.names.entries(node).map(|(name, _)| name.into()).collect();
        for name in below {
            let path = if path.is_empty() { name } else { format!("{path}/{name}") };
            if self.names.is_dir(self.names.find(&path)?) {
                self.remove_dir_all(&path)?;
            } else {
                self.remove(&path)?;
            }
        }
        self.require_writable()?;
        if node != ROOT {
            let (dir, name) = self.names.find_parent(path)?;
            let end = self.issue_on_name(Code::RemoveDir, path);
            self.names.set(dir, name, None, end);
        }
        Ok(())
    }

    pub fn list(&mut self, path: &str) -> io::Result<Vec<String>> {
        let node = self.names.find(path)?;
        if !self.names.is_dir(node) {
            return Err(ErrorKind::NotADirectory.into());
        }
        self.issue_on_name(Code::List, path);
        Ok(self.names.entries(node).map(|(name, _)| name.to_owned()).collect())
    }

    pub fn sync_dir(&mut self, path: &str) -> io::Result<()> {
        let node = self.names.find(path)?;
        let end = self.issue_on_name(Code::SyncDir, path);
        self.require_writable()?;
        if std::mem::take(&mut self.faults.next_sync) {
            return self.injected_error();
        }
        if self.faults.names_lie {
            self.fault_counts.faked += 1;
        } else {
            self.names.sync(node, end);
        }
        Ok(())
    }

    pub fn read(&mut self, node: InodeNumber, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let size = self.file(node).read(offset, buffer);
        self.issue(Code::Read, &[node as u64, offset], &buffer[..size]);
        self.end_read(size)
    }

    /// Reads without queueing or tracing an operation. Only within `Disk::meter` does the read take
    /// time, and can it get an injected error.
    pub fn read_unqueued(
        &mut self,
        node: InodeNumber,
        offset: u64,
        buffer: &mut [u8],
    ) -> io::Result<usize> {
        let size = self.file(node).read(offset, buffer);
        let Some(metered_ns) = &mut self.metered_ns else { return Ok(size) };
        *metered_ns += self.queue.read_ns(size);
        self.end_read(size)
    }

    /// The result of a read of `size` bytes. It uses up a pending `ReadError`.
    fn end_read(&mut self, size: usize) -> io::Result<usize> {
        if std::mem::take(&mut self.faults.next_read) {
            return self.injected_error();
        }
        Ok(size)
    }

    /// See `File::write_some`.
    pub fn write(&mut self, node: InodeNumber, offset: u64, data: &[u8]) -> io::Result<usize> {
        if offset.checked_add(data.len() as u64).is_none_or(|end| end > LENGTH_MAX) {
            return Err(ErrorKind::FileTooLarge.into());
        }
        let room = if self.faults.full { self.file(node).room_at(offset) } else { u64::MAX };
        let fitting = &data[..room.min(data.len() as u64) as usize];
        let end = self.issue(Code::Write, &[node as u64, offset], fitting);
        if fitting.is_empty() && !data.is_empty() {
            self.require_space()?;
        } else {
            self.require_writable()?;
        }
        if std::mem::take(&mut self.faults.next_write) {
            return self.injected_error();
        }
        let delivery = self.take_delivery(node, offset);
        let now = self.queue.now();
        self.file_mut(node).write(offset, fitting, delivery, now, end);
        Ok(fitting.len())
    }

    /// Decides whether the next write reaches its place, and uses up the fault that prevents that.
    fn take_delivery(&mut self, node: InodeNumber, offset: u64) -> Delivery {
        let is_lost = self.faults.lost_write || self.faults.misdirected_write;
        self.fault_counts.lost += u64::from(is_lost);
        if std::mem::take(&mut self.faults.lost_write) {
            return Delivery::Lost;
        }
        if !std::mem::take(&mut self.faults.misdirected_write) {
            return Delivery::Faithful;
        }
        match self.file(node).len().max(offset).div_ceil(SECTOR) {
            // An empty file has no other sector in which the write could land.
            0 => Delivery::Lost,
            sectors => Delivery::Misdirected { to_sector: self.fault_rng.below(sectors) },
        }
    }

    pub fn set_len(&mut self, node: InodeNumber, len: u64) -> io::Result<()> {
        if len > LENGTH_MAX {
            return Err(ErrorKind::FileTooLarge.into());
        }
        let end = self.issue(Code::SetLen, &[node as u64, len], &[]);
        self.require_writable()?;
        let now = self.queue.now();
        self.file_mut(node).set_len(len, now, end);
        Ok(())
    }

    /// See `File::allocate`. The trace shows it as a change of the length.
    pub fn allocate(
        &mut self,
        node: InodeNumber,
        bytes: Range<u64>,
        how: Allocation,
    ) -> io::Result<()> {
        let mut len = self.file(node).len();
        let (blocks, space) = match how {
            Allocation::Punch => (blocks::covered(bytes.clone()), Space::Free),
            _ if bytes.end > LENGTH_MAX => return Err(ErrorKind::FileTooLarge.into()),
            Allocation::Reserve { extends } | Allocation::Zero { extends } => {
                len = if extends { len.max(bytes.end) } else { len };
                (blocks::touched(bytes.clone()), Space::Allocated)
            }
        };
        let end = self.issue(Code::SetLen, &[node as u64, len], &[]);
        let room = self.file(node).room_at(bytes.start);
        if space == Space::Allocated && bytes.start + room < bytes.end {
            self.require_space()?;
        } else {
            self.require_writable()?;
        }
        let now = self.queue.now();
        if let Allocation::Zero { .. } | Allocation::Punch = how {
            self.file_mut(node).zero(bytes, now, end);
        }
        self.file_mut(node).set_space(blocks, space, len, now, end);
        Ok(())
    }

    pub fn sync(&mut self, node: InodeNumber) -> io::Result<()> {
        let end = self.issue(Code::Sync, &[node as u64], &[]);
        self.require_writable()?;
        let now = self.queue.now();
        if std::mem::take(&mut self.faults.next_sync) {
            let inode = self.files.get_mut(&node).expect("an open file is in the table");
            inode.fail_sync(now, end, &mut self.fault_rng);
            return self.injected_error();
        }
        if self.faults.syncs_lie {
            self.fault_counts.faked += 1;
            return Ok(());
        }
        self.file_mut(node).sync(now, end);
        if self.has_journal && !self.faults.names_lie {
            self.names.commit_creation(node, end);
        }
        Ok(())
    }

    pub fn try_lock(&mut self, node: InodeNumber, handle: u64) -> io::Result<()> {
        let holder = *self.file_mut(node).locked_by.get_or_insert(handle);
        if holder == handle { Ok(()) } else { Err(ErrorKind::WouldBlock.into()) }
    }

    pub fn close(&mut self, node: InodeNumber, handle: u64) {
        let inode = self.file_mut(node);
        inode.handles -= 1;
        if inode.locked_by == Some(handle) {
            inode.locked_by = None;
        }
    }

    /// Frees nodes that have no name or handle, and cannot regain a name in a rollback. The search
    /// is made only if a change of names has become durable since the last call.
    fn free_unreachable(&mut self) {
        if !self.names.prune(self.queue.now()) {
            return;
        }
        let reachable = self.names.reachable();
        self.names.retain(&reachable);
        self.files.retain(|node, file| file.handles > 0 || reachable.contains(node));
    }

    fn new_node(&mut self) -> InodeNumber {
        self.last_node += 1;
        self.last_node
    }

    /// Clamps `at` to the start of a hang, after which the device made no progress.
    fn progress_until(&self, at: u64) -> u64 {
        self.faults.hung_since.map_or(at, |since| at.min(since))
    }

    /// Invalidates all handles, and empties the queue. A hang continues from `at`, because the
    /// operations that it delayed are gone.
    fn end_process(&mut self, at: u64) {
        self.epoch += 1;
        self.queue.clear(at);
        self.faults.hung_since = self.faults.hung_since.map(|since| since.max(at));
        for file in self.files.values_mut() {
            file.close_handles();
        }
    }

    /// See `Disk::kill`.
    pub fn kill(&mut self, at: u64) {
        let done = self.progress_until(at);
        self.names.roll_back(done);
        for file in self.files.values_mut() {
            file.roll_back(done);
        }
        self.end_process(at);
    }

    /// See `Disk::power_loss`. What the journal or the flusher would have written by then is kept.
    pub fn lose_power(&mut self, at: u64) {
        let done = self.progress_until(at);
        self.kill(at);
        self.faults.read_only = false;
        if self.has_journal && !self.faults.names_lie {
            self.names.commit(done.saturating_sub(COMMIT_INTERVAL_NS));
        }
        if self.writes_back && !self.faults.syncs_lie {
            let expired = done.saturating_sub(WRITEBACK_NS);
            for file in self.files.values_mut() {
                file.write_back(expired);
            }
        }
        let mut ends: Vec<u64> = self.names.volatile_ends().collect();
        ends.extend(self.files.values().flat_map(Inode::volatile_ends));
        // Each crash point has its own random stream, so that enumerating crash points covers every
        // kind of loss. The number of changes identifies the point, and stream 0 is the original.
        let changes: u64 = self.users.iter().map(|user| user.changes).sum();
        let mut rng = self.fault_rng.sibling(changes + 1);
        // Only `NamesOnly` gives names and data different styles of loss.
        let [names, data] = if std::mem::take(&mut self.faults.names_only) {
            [Survival::Everything, Survival::Nothing]
        } else {
            [Survival::draw(&ends, &mut rng); 2]
        };
        self.names.lose_power(self.has_journal, names, &mut rng);
        for file in self.files.values_mut() {
            file.lose_power(data, &mut rng);
        }
    }

    /// Ends lasting faults, and disarms pending I/O errors. A pending lost or misdirected write
    /// stays armed, and so does `NamesOnly`. Returns for how many nanoseconds the device was hung.
    pub fn recover(&mut self, now: u64) -> u64 {
        let was_slow = self.queue.recover();
        self.faults.full = false;
        self.faults.read_only = false;
        self.faults.next_read = false;
        self.faults.next_write = false;
        self.faults.next_sync = false;
        self.end_faked_syncs(now);
        let mut hung_ns = 0;
        if let Some(since) = self.faults.hung_since.take() {
            hung_ns = now.saturating_sub(since);
            self.shift_all(Shift::Later { since, by: hung_ns });
        }
        if was_slow {
            // Operations in flight were scheduled entirely at the slow speed.
            self.shift_all(Shift::Sooner { since: now, factor: RECOVERY_SPEEDUP });
        }
        hung_ns
    }

    fn shift_all(&mut self, shift: Shift) {
        self.queue.shift(shift);
        self.shift_outside_queue(shift);
    }

    /// Moves the end times that are stored outside the queue.
    fn shift_outside_queue(&mut self, shift: Shift) {
        self.names.shift(shift);
        for file in self.files.values_mut() {
            file.shift(shift);
        }
        for (begins, ends) in self.users.iter_mut().flat_map(|user| &mut user.awaited_times) {
            // `apply` is made for end times, and leaves a time that equals `since` alone. An
            // operation that begins exactly then must move too, so its first nanosecond is shifted.
            *begins += 1;
            shift.apply(begins);
            *begins -= 1;
            shift.apply(ends);
        }
    }

    /// Ends the faults `SyncsLie` and `NamesLie`, and makes all changes that they left volatile
    /// durable.
    fn end_faked_syncs(&mut self, now: u64) {
        let end = self.queue.free_at().max(now);
        if std::mem::take(&mut self.faults.names_lie) {
            self.names.sync_all(end);
        }
        if std::mem::take(&mut self.faults.syncs_lie) {
            self.sync_files(end);
        }
    }

    /// Makes the content of all files durable at `end`, without queueing an operation.
    fn sync_files(&mut self, end: u64) {
        for file in self.files.values_mut() {
            file.sync(self.queue.now(), end);
        }
    }

    /// Copies the files and directories of `other`, but not its clock or counters. No process may
    /// have this disk open.
    pub fn copy_content_from(&mut self, other: &State) {
        self.names = other.names.clone();
        self.files.clone_from(&other.files);
        self.attributes.clone_from(&other.attributes);
        self.last_node = other.last_node;
        for file in self.files.values_mut() {
            file.close_handles();
        }
        self.epoch += 1;
        self.trace = mix(self.trace, other.trace);
    }

    /// Removes the `missing` names from `dir` and makes everything durable. No process may have
    /// this disk open.
    pub fn remove_and_persist(&mut self, dir: InodeNumber, missing: &[String]) {
        let end = self.queue.free_at();
        for name in missing {
            self.names.set(dir, name, None, end);
            self.trace = mix(self.trace, digest(name.as_bytes()));
        }
        self.names.sync_all(end);
        self.sync_files(end);
        self.epoch += 1;
    }
}
