//! A guest's file system: its host's simulated disk, and read-only files such as the real machine's
//! libraries. Reading those takes no virtual time, and no fault affects them.

mod exec;
pub mod layout;
mod operations;
mod tree;

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};

use bytes::Bytes;
use detsim_guest::abi::*;
use detsim_guest::protocol::{self, ELSEWHERE, FileOperation, Reply};
use detsim_hosts::Kernel;
use detsim_kernel::disk::{File, LANES};

pub use self::tree::{Tree, is_code, lexical};
use super::{Process, Report};

/// An open file.
#[derive(Debug)]
enum Open {
    OnDisk(File),
    Fixed(Bytes),
}

/// An operation that the disk is working on. The thread gets the reply when the disk has finished.
#[derive(Debug)]
struct Begun {
    thread: u32,
    reply: Reply,
    is_sync: bool,
}

/// A guest's view of its file system, with its open files and unfinished operations.
#[derive(Debug)]
pub struct Files {
    pub tree: Tree,
    /// See `Command::synced_renames`.
    synced_renames: Vec<&'static str>,
    /// See `Program::patched`.
    patched: u32,
    /// The host's wall clock at the last request.
    wall: i64,
    open: BTreeMap<u32, Open>,
    /// The last handle that was given out. Handles begin at 1.
    last_handle: u32,
    /// The operations that wait because no lane of the disk is free or the disk hangs, each with
    /// its thread.
    waiting: VecDeque<(u32, FileOperation)>,
    /// The operation that each lane of the disk is working on.
    lanes: [Option<Begun>; LANES],
}

/// Why an operation has no result.
#[derive(Debug)]
pub enum Failure {
    Errno(Errno),
    /// See `ELSEWHERE`.
    Elsewhere(String),
    /// A program cannot run in the sandbox. The text follows "cannot".
    Unsupported(String),
}

impl From<Errno> for Failure {
    fn from(errno: Errno) -> Failure {
        Failure::Errno(errno)
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::Errno(match error.kind() {
            ErrorKind::NotFound => ENOENT,
            ErrorKind::AlreadyExists => EEXIST,
            ErrorKind::NotADirectory => ENOTDIR,
            ErrorKind::IsADirectory => EISDIR,
            ErrorKind::InvalidInput => EINVAL,
            ErrorKind::FileTooLarge => EFBIG,
            ErrorKind::StorageFull => ENOSPC,
            ErrorKind::ReadOnlyFilesystem => EROFS,
            ErrorKind::DirectoryNotEmpty => ENOTEMPTY,
            _ => EIO,
        })
    }
}

impl Files {
    pub fn new(tree: Tree, synced_renames: Vec<&'static str>, patched: u32) -> Files {
        Files {
            tree,
            synced_renames,
            patched,
            wall: 0,
            open: BTreeMap::new(),
            last_handle: 0,
            waiting: VecDeque::new(),
            lanes: Default::default(),
        }
    }

    pub fn release(&mut self, handle: u32) {
        self.open.remove(&handle);
    }

    /// Performs an operation, and turns a failure into an error number. If a missing file becomes
    /// visible on demand, the operation is tried again.
    fn answer(&mut self, operation: &FileOperation) -> Reply {
        use FileOperation::{Execute, Open, Stat};
        let Errno(errno) = match (self.perform(operation), operation) {
            (Ok(reply), _) => return reply,
            (
                Err(Failure::Errno(ENOENT)),
                Open { path, .. } | Stat { path, .. } | Execute { path, .. },
            ) => {
                let access = if let Execute { .. } = operation { X_OK } else { R_OK };
                let has_appeared = self.tree.handle_missing(path, access);
                // The path is mounted now, so `handle_missing` returns false on a second attempt.
                if has_appeared {
                    return self.answer(operation);
                }
                ENOENT
            }
            (Err(Failure::Errno(EFBIG)), _) => {
                self.tree.refusals.push("store a file larger than 64 GiB".to_owned());
                EFBIG
            }
            (Err(Failure::Errno(errno)), _) => errno,
            (Err(Failure::Elsewhere(path)), Open { .. } | Stat { .. }) => {
                return Reply { errno: ELSEWHERE, path, ..Reply::default() };
            }
            (Err(Failure::Elsewhere(_)), _) => EACCES,
            (Err(Failure::Unsupported(what)), _) => {
                self.tree.refusals.push(what);
                ENOSYS
            }
        };
        Reply { errno, ..Reply::default() }
    }
}

impl Process {
    /// Answers a thread's file operation at once if it needs no disk, and otherwise queues it.
    pub(super) fn request(&mut self, kernel: &mut Kernel, thread: u32, operation: FileOperation) {
        self.files.wall = kernel.clocks(self.host).wall.0;
        self.has_executed |= matches!(operation, FileOperation::Execute { .. });
        if self.files.is_immediate(&operation) {
            let reply = self.files.answer(&operation);
            return self.notify(kernel, &protocol::Event::Answer { thread, reply });
        }
        self.files.waiting.push_back((thread, operation));
        self.begin_operations(kernel);
    }

    /// Starts waiting operations as long as the disk has free lanes.
    pub(super) fn begin_operations(&mut self, kernel: &mut Kernel) {
        // `begin_io` comes last, because it takes the lane unless the disk hangs.
        while !self.files.waiting.is_empty()
            && let Some(lane) = self.files.lanes.iter().position(Option::is_none)
            && kernel.begin_io(self.host, lane)
        {
            let (thread, operation) = self.files.waiting.pop_front().expect("one waits");
            let is_sync = matches!(operation, FileOperation::Sync { .. });
            // `changes` counts the disk's operations so far, so the next one has this number.
            let first = kernel.disk(self.host).changes() + 1;
            let reply = self.files.answer(&operation);
            self.script.record_operations(
                thread,
                &operation,
                first..=kernel.disk(self.host).changes(),
            );
            self.files.lanes[lane] = Some(Begun { thread, reply, is_sync });
            kernel.end_io(self.host, lane);
        }
    }

    /// Answers the thread whose operation a lane has finished, and gives the lane to the next one.
    pub(super) fn disk_done(
        &mut self,
        kernel: &mut Kernel,
        lane: usize,
        reports: &mut Vec<Report>,
    ) {
        let Begun { thread, reply, is_sync } = self.files.lanes[lane].take().expect("it was begun");
        if is_sync {
            reports.push(Report::Synced);
        }
        self.notify(kernel, &protocol::Event::Answer { thread, reply });
        self.begin_operations(kernel);
    }

    /// Creates or replaces a read-only file. Descriptors that are already open keep the old
    /// content.
    pub fn put_file(&mut self, path: String, content: Bytes) {
        self.files.tree.put(path, content);
    }

    /// How many operations wait for the disk to take them.
    pub fn waiting_operations(&self) -> usize {
        self.files.waiting.len()
    }
}
