//! Performs a guest's operations on its tree and its open files.

use detsim_guest::abi::*;
use detsim_guest::protocol::{self, Change, Entry, FileOperation as Operation, Reply, Status};
use detsim_kernel::disk::{Allocation, Attributes, File, Metadata};

use super::tree::{Node, Place, Source, split};
use super::{Failure, Files, Open};
use crate::instructions;

/// How much of a file is read.
enum Amount {
    /// At most this many bytes.
    UpTo(u64),
    /// At most `LOADED_MAX` bytes, without the zeros at the end of a file on the disk.
    ForMapping,
}

/// The reply that describes the node at a canonical path.
fn found(path: &str, Node { status, target, .. }: Node) -> Reply {
    Reply { status: Some(status), path: format!("/{path}"), target, ..Reply::default() }
}

/// What `fallocate` does with a mode that the guest kernel has accepted.
fn allocation(mode: u64) -> Allocation {
    let extends = mode & FALLOC_FL_KEEP_SIZE == 0;
    match mode & !FALLOC_FL_KEEP_SIZE {
        FALLOC_FL_PUNCH_HOLE => Allocation::Punch,
        FALLOC_FL_ZERO_RANGE => Allocation::Zero { extends },
        _ => Allocation::Reserve { extends },
    }
}

/// The last name of a path as it was given, which is empty for the root.
fn last_name(path: &str) -> &str {
    split(path.trim_end_matches('/')).1
}

/// Whether a path ends in the name of an entry, which can be created, removed or renamed.
fn names_entry(path: &str) -> bool {
    !matches!(last_name(path), "" | "." | "..")
}

impl Files {
    /// Whether an operation is answered without waiting for the disk. That holds for looking up,
    /// reading and syncing the read-only files that are not on the disk, and for `execve`, `fstat`
    /// and locks on any file. Resolving a path may mount the targets of the real machine's links,
    /// which is why this takes `&mut self`.
    pub(super) fn is_immediate(&mut self, operation: &Operation) -> bool {
        match operation {
            Operation::Open { path, .. }
            | Operation::Stat { path, .. }
            | Operation::List { path } => {
                self.tree.follow(path).is_ok_and(|(_, node)| node.status.is_read_only)
            }
            Operation::Read { handle, .. }
            | Operation::Load { handle }
            | Operation::LoadFrom { handle, .. }
            | Operation::Sync { handle } => {
                matches!(self.open.get(handle), Some(Open::Fixed(_)))
            }
            Operation::Execute { .. } | Operation::StatOpen { .. } | Operation::Lock { .. } => true,
            // The remaining operations change or sync the file system. They wait for the disk even
            // if they will then be refused.
            _ => false,
        }
    }

    pub(super) fn perform(&mut self, operation: &Operation) -> Result<Reply, Failure> {
        let mut reply = Reply::default();
        match *operation {
            Operation::Open { ref path, flags, mode } => return self.open(path, flags, mode),
            Operation::Stat { ref path, follows } => {
                return self.tree.find(path, follows).map(|(path, node)| found(&path, node));
            }
            Operation::StatOpen { handle } => reply.status = Some(self.status(handle)?),
            Operation::List { ref path } => reply.entries = self.list(path)?,
            Operation::Make { ref path, mode, ref target } => {
                let path = self.resolve_vacant(path, mode & S_IFMT)?;
                self.make(&path, mode, target)?;
                reply.status = self.tree.node(&path).map(|node| node.status);
            }
            Operation::Link { ref from, ref to, follows } => self.hard_link(from, to, follows)?,
            Operation::Remove { ref path, is_directory } => {
                reply.path = self.remove(path, is_directory)?
            }
            Operation::Rename { ref from, ref to, replaces } => {
                return self.rename(from, to, replaces);
            }
            Operation::Change { ref path, follows, change } => {
                let (path, node) = self.tree.find(path, follows)?;
                let inode = self.prepare_change(&path, &node)?;
                self.change(Status { inode, ..node.status }, change)?;
            }
            Operation::ChangeOpen { handle, change } => {
                let status = self.status(handle)?;
                self.change(status, change)?;
            }
            Operation::Truncate { ref path, length } => {
                reply = self.open(path, O_WRONLY, 0)?;
                let result = self.perform(&Operation::SetLength { handle: reply.handle, length });
                self.release(reply.handle);
                result?;
            }
            Operation::SyncDirectory { ref path } => {
                let (path, _) = self.tree.follow(path)?;
                // A directory that is not on the disk has nothing to sync.
                if self.tree.disk.metadata(&path).is_ok() {
                    self.tree.disk.sync_dir(&path)?;
                }
            }
            Operation::Lock { handle, is_exclusive } => self.set_lock(handle, is_exclusive)?,
            Operation::SyncAll {} => self.tree.disk.sync_all()?,
            Operation::Execute { ref path, ref name } => {
                reply.executable = Some(self.executable(path, name, 0)?)
            }
            Operation::Read { handle, offset, count } => {
                reply.bytes = self.read(handle, offset, Amount::UpTo(count))?
            }
            Operation::Load { handle } => {
                reply.bytes = self.read(handle, 0, Amount::ForMapping)?;
                reply.sites = instructions::in_library(&reply.bytes, self.patched);
            }
            Operation::LoadFrom { handle, offset } => {
                reply.bytes = self.read(handle, offset, Amount::ForMapping)?
            }
            Operation::Write { handle, offset, ref bytes, syncs } => {
                return self.write(handle, offset, bytes, syncs);
            }
            Operation::Allocate { handle, mode, start, end } => {
                self.touch(handle)?.allocate(start..end, allocation(mode))?
            }
            Operation::SetLength { handle, length } => self.touch(handle)?.set_len(length)?,
            // A fixed file is not on the disk, so it has nothing to sync.
            Operation::Sync { .. } if self.is_immediate(operation) => {}
            Operation::Sync { handle } => self.file(handle)?.sync_data()?,
        }
        Ok(reply)
    }

    fn list(&mut self, path: &str) -> Result<Vec<Entry>, Failure> {
        let (path, node) = self.tree.follow(path)?;
        if let Source::Disk = node.source {
            // The disk only charges the time. The tree knows more entries than it does.
            self.tree.disk.list(&path)?;
        } else if let Source::Implied = node.source {
            self.tree.before_listing(&path);
        }
        Ok(self.tree.list(&path))
    }

    /// The open file on the disk with this handle. Fails with EROFS for a read-only file that is
    /// not on the disk, and with EINVAL for an unknown handle.
    fn file(&mut self, handle: u32) -> Result<&mut File, Errno> {
        match self.open.get_mut(&handle).ok_or(EINVAL)? {
            Open::OnDisk(file) => Ok(file),
            Open::Fixed(_) => Err(EROFS),
        }
    }

    /// Takes a file's exclusive lock. It succeeds without one if the handle names no file on the
    /// disk, because only those are shared with other processes.
    pub fn lock(&mut self, handle: u32) -> Result<(), Errno> {
        let Ok(file) = self.file(handle) else { return Ok(()) };
        file.try_lock().or(Err(EAGAIN))
    }

    /// Serves `Operation::Lock`. The disk has only exclusive locks, so a shared lock merely tests
    /// for one.
    fn set_lock(&mut self, handle: u32, is_exclusive: Option<bool>) -> Result<(), Failure> {
        if is_exclusive.is_some() {
            self.lock(handle)?;
        }
        if is_exclusive != Some(true)
            && let Ok(file) = self.file(handle)
        {
            // Replacing the open file releases its lock.
            *file = file.duplicate()?;
        }
        Ok(())
    }

    /// Returns an open file whose content is about to change, and updates its modification time.
    fn touch(&mut self, handle: u32) -> Result<&mut File, Errno> {
        let inode = self.file(handle)?.inode();
        self.tree.disk.with_attributes(inode, |stored| stored.modified = self.wall);
        self.file(handle)
    }

    fn status(&mut self, handle: u32) -> Result<Status, Failure> {
        let file = self.file(handle)?;
        let metadata = Metadata { inode: file.inode(), len: Some(file.len()?) };
        Ok(self.tree.node_on_disk(metadata).status)
    }

    /// Reads from an open file at `offset`. The result is shorter if the file ends first.
    fn read(&mut self, handle: u32, offset: u64, amount: Amount) -> Result<Vec<u8>, Failure> {
        let limit = match amount {
            Amount::UpTo(count) => count,
            Amount::ForMapping => protocol::LOADED_MAX,
        };
        let up_to = |end: u64| end.saturating_sub(offset).min(limit) as usize;
        if let Some(Open::Fixed(bytes)) = self.open.get(&handle) {
            let rest = bytes.get(offset as usize..).unwrap_or_default();
            return Ok(rest[..up_to(bytes.len() as u64)].to_vec());
        }
        let file = self.file(handle)?;
        let end = match amount {
            Amount::UpTo(_) => file.len()?,
            Amount::ForMapping => file.used(),
        };
        let mut bytes = vec![0; up_to(end)];
        file.read_at(offset, &mut bytes)?;
        Ok(bytes)
    }

    /// Writes at `offset`, or appends if that is `AT_END`.
    fn write(
        &mut self,
        handle: u32,
        offset: u64,
        bytes: &[u8],
        syncs: bool,
    ) -> Result<Reply, Failure> {
        let file = self.touch(handle)?;
        let offset = if offset == protocol::AT_END { file.len()? } else { offset };
        let count = file.write_some(offset, bytes)? as u64;
        if syncs {
            file.sync_data()?;
        }
        Ok(Reply { count, end: offset + count, ..Reply::default() })
    }

    /// Stores an open file, and returns its new handle.
    fn hold(&mut self, file: Open) -> u32 {
        self.last_handle += 1;
        self.open.insert(self.last_handle, file);
        self.last_handle
    }

    /// Serves `open`. Directories and files of the real machine get no handle, and the reply only
    /// describes them. A special file gets one only with `O_PATH`.
    fn open(&mut self, given: &str, flags: u64, mode: u64) -> Result<Reply, Failure> {
        let has = |flag: u64| flags & flag == flag;
        if has(O_CREAT) && given.ends_with('/') && names_entry(given) {
            return self.tree.resolve_entry(given).and(Err(EISDIR.into()));
        }
        let Place { path, node, has_slash } =
            self.tree.resolve(given, !has(O_NOFOLLOW) && !has(O_CREAT | O_EXCL))?;
        let file = match node {
            None if !has(O_CREAT) => return Err(ENOENT.into()),
            None if has_slash => return Err(EISDIR.into()),
            None => {
                // The program may have expected existing content, which is hidden on the real
                // machine.
                if flags & (O_TRUNC | O_EXCL) == 0 {
                    self.tree.handle_missing(&path, W_OK);
                }
                self.make(&path, S_IFREG | mode, "")?.expect("it is no directory")
            }
            Some(_) if has(O_CREAT | O_EXCL) => return Err(EEXIST.into()),
            Some(node) => {
                self.check_open(&path, &node, flags)?;
                match node.source.clone() {
                    Source::Disk if has(O_PATH) && node.status.kind() != S_IFDIR => {
                        let handle = self.hold(Open::OnDisk(self.tree.disk.refer_to(&path)?));
                        return Ok(Reply { handle, ..found(&path, node) });
                    }
                    _ if has(O_PATH) || node.status.kind() != S_IFREG => {
                        return Ok(found(&path, node));
                    }
                    Source::Fixed(bytes) => {
                        let handle = self.hold(Open::Fixed(bytes));
                        return Ok(Reply { handle, ..found(&path, node) });
                    }
                    Source::Machine(input) => {
                        let real = self.tree.open_input(&input)?;
                        let sites = instructions::in_library_file(&real, self.patched);
                        let target = real.display().to_string();
                        return Ok(Reply { target, sites, ..found(&path, node) });
                    }
                    Source::Disk | Source::Implied => self.tree.disk.open(&path)?,
                }
            }
        };
        let handle = self.hold(Open::OnDisk(file));
        if has(O_TRUNC) {
            let file = self.touch(handle)?;
            if file.len()? > 0 {
                file.set_len(0)?;
            }
        }
        Ok(Reply { handle, ..found(&path, self.tree.node(&path).expect("it was opened")) })
    }

    /// Fails if an existing node may not be opened with these flags.
    fn check_open(&mut self, path: &str, node: &Node, flags: u64) -> Result<(), Failure> {
        let is_directory = node.status.kind() == S_IFDIR;
        let writes = flags & (O_ACCMODE | O_TRUNC) != 0;
        if flags & O_DIRECTORY != 0 && !is_directory {
            return Err(ENOTDIR.into());
        }
        if flags & O_PATH != 0 {
            return Ok(());
        }
        if is_directory && (writes || flags & O_CREAT != 0) {
            return Err(EISDIR.into());
        }
        if writes && self.tree.userland.is_some() {
            // Only applications are refused here. etcd's tools open a read-only snapshot for
            // writing, but only read it.
            self.prepare_change(path, node)?;
        }
        let reading = if flags & O_ACCMODE == O_WRONLY { 0 } else { R_OK };
        let writing = if writes { W_OK } else { 0 };
        Ok(self.tree.require(&node.status, reading | writing)?)
    }

    /// Returns the disk inode of a node that is about to change. Fails if the node is read-only,
    /// and creates an implied directory on the disk.
    fn prepare_change(&mut self, path: &str, node: &Node) -> Result<u64, Failure> {
        if node.status.is_read_only {
            return Err(self.refuse_change(path));
        }
        if let Source::Implied = node.source {
            self.tree.disk.provide_dir(path);
        }
        Ok(self.tree.disk.metadata(path)?.inode)
    }

    /// Returns EROFS for a path that is not on the simulated disk, and records the refusal.
    fn refuse_change(&mut self, path: &str) -> Failure {
        // Python works without its caches, so that failure is not worth reporting.
        if !path.contains("__pycache__") {
            self.tree.refusals.push(format!("change /{path}, which is not on the simulated disk"));
        }
        EROFS.into()
    }

    /// Checks that the directory entry at a canonical path may be created or removed, and updates
    /// the directory's modification time.
    fn prepare_entry(&mut self, path: &str) -> Result<(), Failure> {
        let parent = split(path).0;
        let directory = self.tree.node(parent).expect("the path was resolved");
        if directory.status.is_read_only
            || self.tree.node(path).is_some_and(|node| !matches!(node.source, Source::Disk))
        {
            return Err(self.refuse_change(path));
        }
        self.tree.require(&directory.status, W_OK)?;
        let inode = self.prepare_change(parent, &directory)?;
        self.tree.disk.with_attributes(inode, |stored| stored.modified = self.wall);
        Ok(())
    }

    /// The canonical path of a node of this kind that is to be created.
    fn resolve_vacant(&mut self, path: &str, kind: u64) -> Result<String, Failure> {
        match self.tree.resolve_entry(path)? {
            Place { node: Some(_), .. } => Err(EEXIST.into()),
            _ if path.ends_with('/') && kind != S_IFDIR => Err(ENOENT.into()),
            place => Ok(place.path),
        }
    }

    /// Creates a node of the kind in `mode`. Returns it as an open file, unless it is a directory.
    fn make(&mut self, path: &str, mode: u64, target: &str) -> Result<Option<File>, Failure> {
        self.prepare_entry(path)?;
        let disk = &self.tree.disk;
        let user = self.tree.user();
        let file = if mode & S_IFMT == S_IFDIR {
            disk.create_dir_all(path)?;
            None
        } else {
            Some(disk.create(path)?)
        };
        let attributes = Attributes {
            mode: Some(mode),
            owner: Some((user, user)),
            accessed: self.wall,
            modified: self.wall,
            target: target.to_owned(),
        };
        disk.with_attributes(disk.metadata(path)?.inode, |stored| *stored = attributes);
        Ok(file)
    }

    fn hard_link(&mut self, from: &str, to: &str, follows: bool) -> Result<(), Failure> {
        let (from, node) = self.tree.find(from, follows)?;
        let to = self.resolve_vacant(to, S_IFREG)?;
        if node.status.is_read_only {
            return Err(EXDEV.into());
        }
        if node.status.kind() == S_IFDIR {
            return Err(EPERM.into());
        }
        self.prepare_entry(&to)?;
        Ok(self.tree.disk.link(&from, &to)?)
    }

    /// Serves `unlink`, or `rmdir` if `is_directory`. Returns the path without symbolic links.
    fn remove(&mut self, given: &str, is_directory: bool) -> Result<String, Failure> {
        let Place { path, node, .. } = self.tree.resolve_entry(given)?;
        let kind = node.ok_or(ENOENT)?.status.kind();
        match last_name(given) {
            "" | "." | ".." if !is_directory => return Err(EISDIR.into()),
            "" => return Err(EBUSY.into()),
            "." => return Err(EINVAL.into()),
            ".." => return Err(ENOTEMPTY.into()),
            _ if given.ends_with('/') && kind != S_IFDIR => return Err(ENOTDIR.into()),
            _ => self.prepare_entry(&path)?,
        }
        if !is_directory {
            self.tree.disk.remove(&path)?;
        } else if self.tree.disk.names(&path).is_empty() {
            self.tree.disk.remove_dir_all(&path)?;
        } else {
            return Err(ENOTEMPTY.into());
        }
        Ok(format!("/{path}"))
    }

    /// Serves `rename`. It makes its checks in the order of Linux.
    fn rename(&mut self, old: &str, new: &str, replaces: bool) -> Result<Reply, Failure> {
        let from = self.tree.resolve_entry(old)?;
        let to = self.tree.resolve_entry(new)?;
        if !names_entry(old) || (!names_entry(new) && replaces) {
            return Err(EBUSY.into());
        }
        if !names_entry(new) {
            return Err(EEXIST.into());
        }
        let moved = from.node.ok_or(ENOENT)?.status;
        let has_slash = old.ends_with('/') || new.ends_with('/');
        let holds_source = from.path.strip_prefix(&to.path).is_some_and(|it| it.starts_with('/'));
        match to.node {
            Some(_) if !replaces => return Err(EEXIST.into()),
            _ if has_slash && moved.kind() != S_IFDIR => return Err(ENOTDIR.into()),
            _ if holds_source => return Err(ENOTEMPTY.into()),
            // Renaming a file to another of its own names does nothing.
            Some(replaced) if replaced.status.inode == moved.inode => return Ok(Reply::default()),
            _ => {}
        }
        self.prepare_entry(&from.path)?;
        self.prepare_entry(&to.path)?;
        self.tree.disk.rename(&from.path, &to.path)?;
        if self.synced_renames.iter().any(|ending| from.path.ends_with(ending)) {
            self.tree.disk.sync_dir(split(&to.path).0)?;
        }
        Ok(Reply {
            path: format!("/{}", from.path),
            target: format!("/{}", to.path),
            ..Reply::default()
        })
    }

    /// Sets the owner, permissions and times of a node on the disk. Only root may change an owner.
    fn change(&mut self, status: Status, change: Change) -> Result<(), Failure> {
        let owner = (change.owner.unwrap_or(status.owner), change.group.unwrap_or(status.group));
        if owner != (status.owner, status.group) && self.tree.user() != 0 {
            self.tree.refusals.push("serve `chown` with the privileges of root".to_owned());
            return Err(EPERM.into());
        }
        if change.permissions.is_some() && status.kind() == S_IFLNK {
            return Err(EOPNOTSUPP.into());
        }
        self.tree.disk.with_attributes(status.inode, |attributes| {
            attributes.mode = Some(
                change.permissions.map_or(status.mode, |permissions| status.kind() | permissions),
            );
            attributes.owner = Some(owner);
            attributes.accessed = change.accessed.unwrap_or(attributes.accessed);
            attributes.modified = change.modified.unwrap_or(attributes.modified);
        });
        Ok(())
    }
}
