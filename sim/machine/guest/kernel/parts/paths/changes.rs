//! Changes directories and attributes.

use alloc::string::String;

use super::special::Special;
use super::{At, PathCalls, read_path};
use crate::abi::*;
use crate::machine::user;
use crate::outcome::{Outcome, done, privileged, refuse};
use crate::parts::clock::{SECOND, TimeFormat};
use crate::parts::descriptors::Object;
use crate::parts::removed;
use crate::protocol::{Change, FileOperation};

impl PathCalls<'_> {
    /// The path of a directory's entry itself, even if that is a symbolic link.
    fn entry_path(&mut self, at: At) -> Outcome<String> {
        self.path(at, AT_SYMLINK_NOFOLLOW)
    }

    /// Has the world perform an operation whose reply says only whether it has succeeded.
    fn apply(&mut self, operation: FileOperation) -> Outcome {
        self.on_disk(|| operation).and(Ok(0))
    }

    /// `mkdir` and `mknod`.
    pub fn make(&mut self, at: At, mode: u64) -> Outcome {
        let mode = match mode & S_IFMT {
            0 => mode | S_IFREG,
            S_IFREG | S_IFDIR | S_IFIFO | S_IFSOCK => mode,
            _ => return privileged(),
        };
        let path = self.entry_path(at)?;
        let mode = mode & 0xffff & !self.processes.current().settings.umask;
        self.apply(FileOperation::Make { path, mode, target: String::new() })
    }

    pub fn symlink(&mut self, target: u64, at: At) -> Outcome {
        let path = self.entry_path(at)?;
        let target = read_path(target)?;
        if target.is_empty() {
            return Err(ENOENT.into());
        }
        self.apply(FileOperation::Make { path, mode: S_IFLNK | 0o777, target })
    }

    pub fn link(&mut self, from: At, to: At, flags: u64) -> Outcome {
        const AT_SYMLINK_FOLLOW: u64 = 0x400;
        let from = self.entry_path(from)?;
        let to = self.entry_path(to)?;
        let follows = flags & AT_SYMLINK_FOLLOW != 0;
        self.apply(FileOperation::Link { from, to, follows })
    }

    /// Serves `unlink`, or `rmdir` if `is_directory`.
    pub fn remove(&mut self, at: At, is_directory: bool) -> Outcome {
        let path = self.entry_path(at)?;
        let path = self.on_disk(|| FileOperation::Remove { path, is_directory })?.path;
        done(self.note_removal(&path))
    }

    /// The paths of all open files and working directories.
    fn paths_in_use(&mut self) -> impl Iterator<Item = &mut String> {
        let open = self.files.paths_mut().chain(self.descriptions.node_paths_mut());
        open.chain(self.processes.directories_mut())
    }

    fn note_removal(&mut self, gone: &str) {
        self.paths_in_use().filter(|path| *path == gone).for_each(removed::mark);
    }

    pub fn rename(&mut self, from: At, to: At, flags: u32) -> Outcome {
        const RENAME_NOREPLACE: u32 = 1;
        if flags > RENAME_NOREPLACE {
            return refuse("serve `renameat2` with RENAME_EXCHANGE or RENAME_WHITEOUT", EINVAL);
        }
        let from = self.entry_path(from)?;
        let to = self.entry_path(to)?;
        let moved = self.on_disk(|| FileOperation::Rename { from, to, replaces: flags == 0 })?;
        // If both names are of one file, nothing has moved, and the reply's paths are empty.
        if moved.path.is_empty() {
            return Ok(0);
        }
        self.note_removal(&moved.target);
        // Open files and working directories move along.
        for path in self.paths_in_use() {
            let rest = path.strip_prefix(&moved.path);
            if rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/')) {
                path.replace_range(..moved.path.len(), &moved.target);
            }
        }
        Ok(0)
    }

    pub fn truncate(&mut self, name: u64, length: u64) -> Outcome {
        let path = self.path((AT_FDCWD, name), 0)?;
        let status = self.on_disk(|| FileOperation::Truncate { path, length })?.status;
        done(self.files.resize(status.expect("the world has found it").inode, length))
    }

    /// Changes the mode, the owner or the times of a file.
    pub fn change(&mut self, at: At, change: Change, flags: u64) -> Outcome {
        let (path, special) = self.locate(at, flags)?;
        let follows = flags & AT_SYMLINK_NOFOLLOW == 0;
        let operation = match special {
            None => FileOperation::Change { path, follows, change },
            Some(Special::Open(id)) => match (self.files.handle(id), &self.descriptions[id].object)
            {
                (Some(handle), _) => FileOperation::ChangeOpen { handle, change },
                (None, Object::File | Object::Node(_)) => {
                    FileOperation::Change { path, follows: false, change }
                }
                // Nothing reads the attributes of a pipe or a socket.
                _ => return Ok(0),
            },
            // The times of files in `/dev` and `/proc` are ignored, and their other attributes are
            // fixed.
            Some(_) if change.modified.is_some() => return Ok(0),
            Some(_) => return Err(EPERM.into()),
        };
        self.apply(operation)
    }

    /// Serves `utimensat`, `utimes` and `utime`. `address` points to the times of access and of
    /// modification, and null means now. `format` is `None` for `utime`, whose times are whole
    /// seconds. Unlike Linux, this does not reject a fraction that is out of range.
    pub fn set_times(
        &mut self,
        at: At,
        address: u64,
        format: Option<TimeFormat>,
        flags: u64,
    ) -> Outcome {
        const UTIME_NOW: u64 = (1 << 30) - 1;
        const UTIME_OMIT: u64 = UTIME_NOW - 1;
        let times = match (address, format) {
            (0, _) => [[0, UTIME_NOW]; 2],
            (_, None) => user::read::<[u64; 2]>(address).map(|seconds| [seconds, 0]),
            _ => user::read(address),
        };
        // `TimeFormat::decode` does not fit here, because the time of a file may be negative.
        // `unit` is the number of nanoseconds in one unit of the fraction.
        let unit = format.unwrap_or(TimeFormat::Timespec) as u64;
        let [accessed, modified] = times.map(|[seconds, part]| match part {
            UTIME_NOW => Some(self.scheduler.clock().wall()),
            UTIME_OMIT => None,
            _ => Some(
                (seconds as i64)
                    .saturating_mul(SECOND as i64)
                    .saturating_add((part % SECOND * unit) as i64),
            ),
        });
        // With a null path, the call means the descriptor itself.
        let (_, name) = at;
        let flags = if name == 0 { AT_EMPTY_PATH } else { flags };
        self.change(at, Change { accessed, modified, ..Change::default() }, flags)
    }
}

/// The change that `chmod` asks for.
pub fn new_mode(mode: u64) -> Change {
    Change { permissions: Some(mode & 0o7777), ..Change::default() }
}

/// The change that `chown` asks for. An ID of -1 is left as it is.
pub fn new_owner(user: u64, group: u64) -> Change {
    let [owner, group] = [user, group].map(|id| (id as u32 != u32::MAX).then_some(id as u32));
    Change { owner, group, ..Change::default() }
}
