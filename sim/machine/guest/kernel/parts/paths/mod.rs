//! The system calls that take paths, or that read or change a file's attributes. The world resolves
//! all paths except those in `/dev` and `/proc`, which `special` serves.

pub mod changes;
pub mod reading;
mod special;

use alloc::format;
use alloc::string::String;

pub use self::special::Machine;
use self::special::Special;
use super::descriptors::{Descriptions, Node, Object};
use super::files::{Files, status};
use super::processes::Processes;
use super::removed;
use super::scheduler::Scheduler;
use super::world::World;
use crate::abi::*;
use crate::machine::user;
use crate::outcome::{Outcome, Stop, refuse};
use crate::protocol::{FileOperation, Program, Reply, Status};

const PATH_MAX: usize = 4096;

/// The descriptor of a directory, and the address of a path that is relative to it.
pub type At = (u64, u64);

pub struct PathCalls<'a> {
    pub files: &'a mut Files,
    pub descriptions: &'a mut Descriptions,
    pub processes: &'a mut Processes,
    pub scheduler: &'a mut Scheduler,
    pub world: &'a mut World,
    pub program: &'a Program,
    pub machine: Machine<'a>,
}

impl PathCalls<'_> {
    /// Asks the world for the program that `execve` is to run. Returns the reply, and the program's
    /// name.
    pub fn find_executable(
        &mut self,
        at @ (directory, name): At,
        flags: u64,
    ) -> Outcome<(Reply, String)> {
        let path = self.path(at, flags)?;
        let name = read_path(name)?;
        // A name that is relative to a descriptor would mean nothing without that descriptor.
        let name = if is_cwd(directory) { name } else { path.clone() };
        let reply = self.on_disk(|| FileOperation::Execute { path, name: name.clone() })?;
        Ok((reply, name))
    }

    fn on_disk(&mut self, operation: impl FnOnce() -> FileOperation) -> Outcome<Reply> {
        self.world.on_disk(self.scheduler, operation)
    }

    /// The absolute path of a name in a directory.
    fn absolute(&self, directory: u64, name: &str) -> Outcome<String> {
        let process = self.processes.current();
        if name.starts_with('/') || is_cwd(directory) {
            return Ok(process.absolute(name));
        }
        let id = process.descriptors.find(directory)?;
        match &self.descriptions[id].object {
            Object::Node(Node { path, status, .. }) if status.kind() == S_IFDIR => {
                Ok(format!("{path}/{name}"))
            }
            _ => Err(ENOTDIR.into()),
        }
    }

    /// The absolute path that a call names, and what is there if this kernel serves it. The flags
    /// are AT_EMPTY_PATH and AT_SYMLINK_NOFOLLOW.
    fn locate(&mut self, (directory, name): At, flags: u64) -> Outcome<(String, Option<Special>)> {
        let name =
            if name == 0 && flags & AT_EMPTY_PATH != 0 { String::new() } else { read_path(name)? };
        // On a retry, the world may have followed symbolic links into `/dev` or `/proc`. It reports
        // that only for `Open` and `Stat`, so a call with two paths never finds one here.
        let path = match self.scheduler.call().path.clone() {
            Some(path) => path,
            None if name.is_empty() && flags & AT_EMPTY_PATH == 0 => return Err(ENOENT.into()),
            None if name.is_empty() && !is_cwd(directory) => {
                let table = &self.processes.current().descriptors;
                let id = self.descriptions.hold(self.scheduler.call(), table, directory)?;
                return Ok((self.files.link_to(self.descriptions, id), Some(Special::Open(id))));
            }
            None => self.absolute(directory, &name)?,
        };
        self.find_special(path, flags)
    }

    /// Like `locate`, but returns only the path, for a call that only the world can serve.
    fn path(&mut self, at: At, flags: u64) -> Outcome<String> {
        Ok(self.locate(at, flags)?.0)
    }

    fn status_of_special(&self, path: &str, special: &Special) -> Status {
        let user = self.program.user;
        let hash = path.bytes().map(u64::from).fold(0, crate::random::mix);
        // The inode number is derived from the path. The shift leaves 40 bits of the hash, so that
        // the number stays in the range that `status` reserves for these files.
        let inode = status::SPECIAL_INODES | hash >> 24;
        match special {
            Special::Open(id) => self.files.known_status(self.descriptions, *id, user),
            Special::Device(device) => status::of_device(user, *device),
            Special::Text(_) => status::of_own(user, inode, S_IFREG | 0o444),
            Special::Link(_) => status::of_own(user, inode, S_IFLNK | 0o777),
            Special::Directory(_) => status::of_own(user, inode, S_IFDIR | 0o555),
        }
    }

    fn look_up(&mut self, at: At, flags: u64) -> Outcome<Found> {
        let (path, special) = self.locate(at, flags)?;
        let Some(special) = special else {
            let follows = flags & AT_SYMLINK_NOFOLLOW == 0;
            return self.on_disk(|| FileOperation::Stat { path, follows }).map(Found::of);
        };
        let status = self.status_of_special(&path, &special);
        let known = Found { status, path, target: String::new() };
        // For an application, the status of an open file on the disk is fetched again. A server
        // does not need that: it is alone with its files, and ignores their times.
        let id = match special {
            Special::Link(target) => return Ok(Found { target, ..known }),
            Special::Open(id) if !self.program.is_server && status.inode < status::GUEST_INODES => {
                id
            }
            _ => return Ok(known),
        };
        let operation = match &self.descriptions[id].object {
            Object::File => FileOperation::StatOpen { handle: self.files.get(id)?.handle },
            &Object::Node(Node { handle: Some(handle), .. }) => FileOperation::StatOpen { handle },
            Object::Node(node) if removed::is_marked(&node.path) => {
                return Ok(Found { status: Status { links: 0, ..status }, ..known });
            }
            Object::Node(node) => FileOperation::Stat { path: node.path.clone(), follows: false },
            _ => return Ok(known),
        };
        match self.on_disk(|| operation) {
            Ok(reply) => Ok(Found { path: known.path, ..Found::of(reply) }),
            Err(Stop::Blocked) => Err(Stop::Blocked),
            // An open descriptor has a status even if the lookup fails, for example because a
            // server has removed its directory. The status from the time of `open` is reported.
            Err(_) => Ok(known),
        }
    }
}

/// A file that was looked up.
struct Found {
    status: Status,
    /// Its path, without symbolic links.
    path: String,
    /// Its target, if it is a symbolic link.
    target: String,
}

impl Found {
    fn of(Reply { status, path, target, .. }: Reply) -> Found {
        Found { status: status.expect("the world has found it"), path, target }
    }
}

/// Whether a descriptor stands for the working directory. Only its low 32 bits count.
fn is_cwd(directory: u64) -> bool {
    directory as u32 == AT_FDCWD as u32
}

/// The path at an address. It fails if the address is null, or the path too long or not UTF-8.
fn read_path(address: u64) -> Outcome<String> {
    if address == 0 {
        return Err(EFAULT.into());
    }
    match str::from_utf8(user::string(address)) {
        Ok(text) if text.len() >= PATH_MAX => Err(ENAMETOOLONG.into()),
        Ok(text) => Ok(text.into()),
        Err(_) => refuse("use a path that is not UTF-8", EINVAL),
    }
}
