//! System calls that take paths, or tell and change what `stat` shows. The world resolves all paths
//! but those in `/dev` and `/proc` (`special`).

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::descriptors::{DescriptionId, Device, Object};
use super::done;
use super::special::Special;
use super::time::SECOND;
use crate::abi::*;
use crate::machine::user;
use crate::protocol::{Change, Entry, FileOperation, Reply, Status};
use crate::{Kernel, Outcome};

const PATH_MAX: usize = 4096;
const O_TMPFILE: u64 = 0o2000_0000;

/// The descriptor of a directory, and the address of a path that is relative to it.
pub type At = (u64, u64);

pub struct Node {
    pub path: String,
    status: Status,
    /// A directory's entries, as they were when it was last read from its start.
    entries: Vec<Entry>,
    /// The index of the next one.
    pub position: u64,
}

/// Writes a `struct stat`.
fn write_status(to: u64, it: Status) -> Outcome {
    let time = |nanos: i64| {
        [nanos.div_euclid(SECOND as i64) as u64, nanos.rem_euclid(SECOND as i64) as u64]
    };
    let identity =
        [1, it.inode, it.links.into(), it.mode | u64::from(it.owner) << 32, it.group.into()];
    user::write(to, identity);
    user::write(to + 40, [0, it.length, 4096, it.length.div_ceil(512)]);
    done(user::write(to + 72, [it.accessed, it.modified, it.modified].map(time)))
}

/// Writes a `struct statfs`: an ext4 file system of 100 GiB, which always looks half empty.
pub fn write_file_system(to: u64) -> Outcome {
    let blocks: u64 = 25 << 20;
    let counts = [0xef53, 4096, blocks, blocks / 2, blocks / 2, blocks / 4, blocks / 8];
    user::write(to, counts);
    done(user::write(to + 56, [1_u64, 255, 4096, 0x20, 0, 0, 0, 0]))
}

pub fn new_mode(mode: u64) -> Change {
    Change { permissions: Some(mode & 0o7777), ..Change::default() }
}

pub fn new_owner(user: u64, group: u64) -> Change {
    let [owner, group] = [user, group].map(|it| Some(it as u32).filter(|it| *it != u32::MAX));
    Change { owner, group, ..Change::default() }
}

/// Finding files.
impl Kernel {
    pub fn text(&mut self, address: u64) -> Outcome<String> {
        match (address != 0).then(|| str::from_utf8(user::string(address))).ok_or(EFAULT)? {
            Ok(text) if text.len() >= PATH_MAX => Err(ENAMETOOLONG.into()),
            Ok(text) => Ok(text.into()),
            Err(_) => self.refuse("use a path that is not UTF-8", EINVAL),
        }
    }

    /// The absolute path of a name in a directory.
    pub fn absolute(&mut self, directory: u64, name: &str) -> Outcome<String> {
        if name.starts_with('/') {
            return Ok(name.into());
        } else if directory as u32 == AT_FDCWD as u32 {
            return Ok(format!("{}/{name}", self.process.directory));
        }
        let Object::Node(node) = self.object(directory)? else { return Err(ENOTDIR.into()) };
        Ok(format!("{}/{name}", node.path))
    }

    /// The absolute path that a call names, and what is there if this kernel serves it. The flags
    /// are AT_EMPTY_PATH and AT_SYMLINK_NOFOLLOW.
    fn locate(&mut self, (directory, name): At, flags: u64) -> Outcome<(String, Option<Special>)> {
        let name =
            if name == 0 && flags & AT_EMPTY_PATH != 0 { String::new() } else { self.text(name)? };
        let path = match self.threads.call().path.clone() {
            Some(path) => path,
            None if name.is_empty() && flags & AT_EMPTY_PATH == 0 => return Err(ENOENT.into()),
            None if name.is_empty() && directory as u32 != AT_FDCWD as u32 => {
                let id = self.hold(directory)?;
                return Ok((self.link_to(id), Some(Special::Open(id))));
            }
            None => self.absolute(directory, &name)?,
        };
        self.find_special(path, flags & AT_SYMLINK_NOFOLLOW == 0)
    }

    /// The same, for a call that only the world can serve.
    pub fn path(&mut self, directory: u64, name: u64, flags: u64) -> Outcome<String> {
        Ok(self.locate((directory, name), flags)?.0)
    }

    pub fn status_of_own(&self, inode: u64, mode: u64) -> Status {
        let (owner, group) = (self.program.user, self.program.user);
        Status { inode, mode, links: 1, owner, group, ..Status::default() }
    }

    /// What is known of a description without asking the world.
    pub fn known_status(&self, id: DescriptionId) -> Status {
        match &self.descriptions[id].object {
            Object::File(file) => self.files.status(file),
            Object::Node(node) => node.status,
            Object::Device(device) => self.status_of_device(*device),
            Object::Pipe(pipe) => self.status_of_own(self.pipes[*pipe].inode, S_IFIFO | 0o600),
            Object::Socket(_) => self.status_of_own(2 << 40 | id as u64, S_IFSOCK | 0o777),
            _ => self.status_of_own(2 << 40 | id as u64, 0o600),
        }
    }

    fn status_of_device(&self, device: Device) -> Status {
        let (number, kind) = match device {
            Device::Output(stream) => (stream.into(), S_IFIFO),
            Device::Null => (4, S_IFCHR),
            Device::Zero => (5, S_IFCHR),
            Device::Full => (6, S_IFCHR),
            Device::Random => (7, S_IFCHR),
        };
        self.status_of_own(3 << 40 | number, kind | 0o666)
    }

    fn status_of_special(&self, path: &str, special: &Special) -> Status {
        let inode = 4 << 40 | path.bytes().map(u64::from).fold(0, crate::random::mix) >> 24;
        match special {
            Special::Open(id) => self.known_status(*id),
            Special::Device(device) => self.status_of_device(*device),
            Special::Text(_) => self.status_of_own(inode, S_IFREG | 0o444),
            Special::Link(_) => self.status_of_own(inode, S_IFLNK | 0o777),
            Special::Directory(_) => self.status_of_own(inode, S_IFDIR | 0o555),
        }
    }

    /// A file's status, its path without symbolic links, and its target if it is one.
    pub fn look_up(&mut self, at: At, flags: u64) -> Outcome<(Status, String, String)> {
        let (path, special) = self.locate(at, flags)?;
        let known = special.as_ref().map(|it| self.status_of_special(&path, it));
        let answer = |it: Reply| (it.status.expect("the world has found it"), it.path, it.target);
        let Some((special, known)) = special.zip(known) else {
            let follows = flags & AT_SYMLINK_NOFOLLOW == 0;
            return self.on_disk(|| FileOperation::Stat { path, follows }).map(answer);
        };
        let operation = match special {
            Special::Link(target) => return Ok((known, path, target)),
            // A server is alone with its files, and does not look at their times.
            Special::Open(id) if !self.program.is_minimal && known.inode < 1 << 40 => {
                match &self.descriptions[id].object {
                    Object::File(file) => Some(FileOperation::StatOpen { handle: file.handle }),
                    Object::Node(_) => {
                        Some(FileOperation::Stat { path: path.clone(), follows: false })
                    }
                    _ => None,
                }
            }
            _ => None,
        };
        match operation.map(|it| self.on_disk(|| it).map(answer)) {
            Some(Ok((status, _, target))) => Ok((status, path, target)),
            Some(Err(crate::Stop::Blocked)) => Err(crate::Stop::Blocked),
            // An open directory may have been removed.
            _ => Ok((known, path, String::new())),
        }
    }
}

/// Opening and reading.
impl Kernel {
    pub fn open(&mut self, at: At, flags: u64, mode: u64) -> Outcome {
        if let Some(id) = self.threads.call().held {
            return self.open_fifo(id, flags);
        } else if flags & O_TMPFILE != 0 {
            // Many file systems lack it.
            return Err(EOPNOTSUPP.into());
        }
        let (path, special) =
            self.locate(at, if flags & O_NOFOLLOW != 0 { AT_SYMLINK_NOFOLLOW } else { 0 })?;
        if let Some(special) = special
            && let Some(descriptor) = self.open_special(&path, special, flags)?
        {
            return Ok(descriptor);
        }
        let mode = mode & 0o7777 & !self.process.settings.umask;
        let reply = self.on_disk(|| FileOperation::Open { path, flags, mode })?;
        let status = reply.status.expect("the world has found it");
        let object = match if flags & O_PATH != 0 { S_IFDIR } else { status.kind() } {
            S_IFDIR => {
                Object::Node(Node { path: reply.path, status, entries: Vec::new(), position: 0 })
            }
            S_IFREG => Object::File(self.files.opened(reply, status, flags & O_TRUNC != 0)),
            S_IFIFO => {
                let id = self.add_pipe_end(status.inode, flags);
                self.threads.call().held = Some(id);
                return self.open_fifo(id, flags);
            }
            S_IFLNK => return Err(ELOOP.into()),
            _ => return Err(ENXIO.into()),
        };
        self.open_object(object, flags)
    }

    /// Returns `None` for an open file that the world is to open again.
    fn open_special(&mut self, path: &str, special: Special, flags: u64) -> Outcome<Option<u64>> {
        let (status, path) = (self.status_of_special(path, &special), String::from(path));
        let object = match special {
            _ if flags & O_DIRECTORY != 0 && status.kind() != S_IFDIR => return Err(ENOTDIR.into()),
            Special::Device(device) => Object::Device(device),
            Special::Open(id) => match &self.descriptions[id].object {
                Object::Device(device) => Object::Device(*device),
                Object::Pipe(_) => {
                    let end = self.add_pipe_end(status.inode, flags);
                    return self.install(end, 0, flags).map(Some);
                }
                Object::File(file) if file.handle == 0 && !status.is_read_only => {
                    let reply = Reply { path, ..Reply::default() };
                    Object::File(self.files.opened(reply, status, flags & O_TRUNC != 0))
                }
                Object::File(_) | Object::Node(_) => return Ok(None),
                _ => return Err(ENXIO.into()),
            },
            Special::Link(_) => return Err(ELOOP.into()),
            _ if flags & O_ACCMODE != 0 => return Err(EACCES.into()),
            Special::Text(text) => Object::File(self.files.open_in_memory(path, status, &text)),
            Special::Directory(_) => {
                Object::Node(Node { path, status, entries: Vec::new(), position: 0 })
            }
        };
        self.open_object(object, flags).map(Some)
    }

    pub fn memfd_create(&mut self, name: u64, flags: u64) -> Outcome {
        let (path, status) =
            (format!("/memfd:{}", self.text(name)?), self.status_of_own(0, S_IFREG | 0o777));
        let file = self.files.open_in_memory(path, status, &[]);
        self.open_object(Object::File(file), O_RDWR | if flags & 1 != 0 { O_CLOEXEC } else { 0 })
    }

    pub fn stat(&mut self, at: At, to: u64, flags: u64) -> Outcome {
        write_status(to, self.look_up(at, flags)?.0)
    }

    pub fn access(&mut self, at: At, wanted: u64, flags: u64) -> Outcome {
        match self.look_up(at, flags)?.0 {
            it if it.is_read_only && wanted & W_OK != 0 => Err(EROFS.into()),
            it if it.permits(self.program.user, wanted & 7) => Ok(0),
            _ => Err(EACCES.into()),
        }
    }

    pub fn readlink(&mut self, at: At, to: u64, room: u64) -> Outcome {
        match self.look_up(at, AT_SYMLINK_NOFOLLOW)? {
            (status, _, target) if status.kind() == S_IFLNK => {
                Ok(user::write_bytes(to, room, target.as_bytes()))
            }
            _ => Err(EINVAL.into()),
        }
    }

    pub fn chdir(&mut self, at: At, flags: u64) -> Outcome {
        match self.look_up(at, flags)? {
            (status, ..) if status.kind() != S_IFDIR => Err(ENOTDIR.into()),
            (status, ..) if !status.permits(self.program.user, X_OK) => Err(EACCES.into()),
            (_, path, _) => done(self.process.directory = path),
        }
    }

    pub fn getcwd(&self, to: u64, room: u64) -> Outcome {
        let path = format!("{}\0", self.process.directory);
        if path.len() as u64 > room {
            Err(ERANGE.into())
        } else {
            Ok(user::write_bytes(to, room, path.as_bytes()))
        }
    }

    fn node(&mut self, id: DescriptionId) -> Outcome<&mut Node> {
        let Object::Node(node) = &mut self.descriptions[id].object else {
            return Err(ENOTDIR.into());
        };
        Ok(node)
    }

    pub fn getdents(&mut self, descriptor: u64, to: u64, room: u64) -> Outcome {
        // `struct linux_dirent64` up to its name.
        const HEAD: u64 = 19;
        let id = self.hold(descriptor)?;
        if let Node { path, position: 0, .. } = self.node(id)? {
            let path = path.clone();
            if path == "/proc" && self.program.is_sidecar() {
                self.note_refusal("show the member's process in /proc");
            }
            self.node(id)?.entries = match self.find_special(path, true)? {
                (_, Some(Special::Directory(names))) => {
                    names.into_iter().map(|name| Entry { name, inode: 1, mode: 0 }).collect()
                }
                (path, _) => self.on_disk(|| FileOperation::List { path })?.entries,
            };
        }
        let (Node { entries, position, .. }, mut used) = (self.node(id)?, 0);
        while let Some(Entry { name, inode, mode }) = entries.get(*position as usize) {
            let size = (HEAD + name.len() as u64 + 1).next_multiple_of(8);
            if used + size > u64::from(room as u32) {
                return if used == 0 { Err(EINVAL.into()) } else { Ok(used) };
            }
            *position += 1;
            user::bytes(to + used, size).fill(0);
            user::write(to + used, [*inode, *position, size | (mode & S_IFMT) << 4]);
            user::write_bytes(to + used + HEAD, size, name.as_bytes());
            used += size;
        }
        Ok(used)
    }

    /// Only files that never change can be watched.
    pub fn add_watch(&mut self, descriptor: u64, name: u64) -> Outcome {
        let (status, path, _) = self.look_up((AT_FDCWD, name), 0)?;
        let Object::Watches(inodes) = self.object(descriptor)? else { return Err(EINVAL.into()) };
        if !status.is_read_only {
            return self.refuse(format!("watch {path} with inotify"), ENOSPC);
        } else if !inodes.contains(&status.inode) {
            inodes.push(status.inode);
        }
        Ok(1 + inodes.iter().take_while(|it| **it != status.inode).count() as u64)
    }
}

/// Changing directories and attributes.
impl Kernel {
    fn entry(&mut self, (directory, name): At) -> Outcome<String> {
        self.path(directory, name, AT_SYMLINK_NOFOLLOW)
    }

    /// `mkdir` and `mknod`.
    pub fn make(&mut self, at: At, mode: u64) -> Outcome {
        let mode = match mode & S_IFMT {
            0 => mode | S_IFREG,
            S_IFREG | S_IFDIR | S_IFIFO | S_IFSOCK => mode,
            _ => return self.privileged(),
        };
        let (path, mode) = (self.entry(at)?, mode & 0xffff & !self.process.settings.umask);
        self.on_disk(|| FileOperation::Make { path, mode, target: String::new() }).and(Ok(0))
    }

    pub fn symlink(&mut self, target: u64, at: At) -> Outcome {
        let (path, target) =
            (self.entry(at)?, Some(self.text(target)?).filter(|it| !it.is_empty()).ok_or(ENOENT)?);
        self.on_disk(|| FileOperation::Make { path, mode: S_IFLNK | 0o777, target }).and(Ok(0))
    }

    pub fn link(&mut self, from: At, to: At, flags: u64) -> Outcome {
        const AT_SYMLINK_FOLLOW: u64 = 0x400;
        let (from, to, follows) =
            (self.entry(from)?, self.entry(to)?, flags & AT_SYMLINK_FOLLOW != 0);
        self.on_disk(|| FileOperation::Link { from, to, follows }).and(Ok(0))
    }

    pub fn remove(&mut self, at: At, is_directory: bool) -> Outcome {
        let path = self.entry(at)?;
        self.on_disk(|| FileOperation::Remove { path, is_directory }).and(Ok(0))
    }

    pub fn rename(&mut self, from: At, to: At, flags: u32) -> Outcome {
        const RENAME_NOREPLACE: u32 = 1;
        if flags > RENAME_NOREPLACE {
            return self
                .refuse("serve `renameat2` with RENAME_EXCHANGE or RENAME_WHITEOUT", EINVAL);
        }
        let (from, to) = (self.entry(from)?, self.entry(to)?);
        let moved = self.on_disk(|| FileOperation::Rename { from, to, replaces: flags == 0 })?;
        // Open files and working directories move along.
        let open = self.descriptions.values_mut().filter_map(|it| match &mut it.object {
            Object::File(file) => Some(&mut file.path),
            Object::Node(node) => Some(&mut node.path),
            _ => None,
        });
        for path in open.chain(self.process.all.values_mut().map(|it| &mut it.directory)) {
            if path.strip_prefix(&moved.path).is_some_and(|it| it.is_empty() || it.starts_with('/'))
            {
                path.replace_range(..moved.path.len(), &moved.target);
            }
        }
        Ok(0)
    }

    pub fn truncate_path(&mut self, name: u64, length: u64) -> Outcome {
        let path = self.path(AT_FDCWD, name, 0)?;
        let status = self.on_disk(|| FileOperation::Truncate { path, length })?.status;
        done(self.files.resize(status.expect("the world has found it").inode, length))
    }

    pub fn change(&mut self, at: At, change: Change, flags: u64) -> Outcome {
        let ((path, special), follows) =
            (self.locate(at, flags)?, flags & AT_SYMLINK_NOFOLLOW == 0);
        let operation = match special {
            None => FileOperation::Change { path, follows, change },
            Some(Special::Open(id)) => match &self.descriptions[id].object {
                Object::File(file) if file.handle != 0 => {
                    FileOperation::ChangeOpen { handle: file.handle, change }
                }
                Object::File(_) | Object::Node(_) => {
                    FileOperation::Change { path, follows: false, change }
                }
                // Nothing reads the attributes of a pipe or a socket.
                _ => return Ok(0),
            },
            Some(_) if change.modified.is_some() => return Ok(0),
            Some(_) => return Err(EPERM.into()),
        };
        self.on_disk(|| operation).and(Ok(0))
    }

    /// `utimensat` and its older kin. The second field of each time counts in `unit` nanoseconds;
    /// if that is 0, there is no such field.
    pub fn set_times(&mut self, at: At, times: u64, unit: u64, flags: u64) -> Outcome {
        const UTIME_NOW: u64 = (1 << 30) - 1;
        const UTIME_OMIT: u64 = UTIME_NOW - 1;
        let times = match (times, unit) {
            (0, _) => [[0, UTIME_NOW]; 2],
            (_, 0) => user::read::<[u64; 2]>(times).map(|seconds| [seconds, 0]),
            _ => user::read(times),
        };
        let [accessed, modified] = times.map(|[seconds, part]| match part {
            UTIME_NOW => Some(self.clock.wall()),
            UTIME_OMIT => None,
            _ => Some(
                (seconds as i64)
                    .saturating_mul(SECOND as i64)
                    .saturating_add((part % SECOND * unit) as i64),
            ),
        });
        let flags = if at.1 == 0 { AT_EMPTY_PATH } else { flags };
        self.change(at, Change { accessed, modified, ..Change::default() }, flags)
    }
}
