//! A guest's file system: its host's simulated disk, and a few read-only files such as the real
//! machine's shared libraries. Reading those takes no virtual time, and no fault affects them.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use detsim_guest::protocol::{self, FileOperation, Reply};
use detsim_hosts::Kernel;
use detsim_kernel::disk::{Disk, File, LANES, Metadata, digest};

use super::{Process, Report, dns};
use crate::inputs::{InputKind, Inputs};
use crate::instructions;

const LIBRARY_DIRECTORIES: [&str; 4] = ["lib", "lib64", "usr/lib", "usr/lib64"];

#[derive(Debug)]
enum Open {
    OnDisk(File),
    Fixed(Bytes),
}

/// An operation that the disk has taken.
#[derive(Debug)]
struct Begun {
    thread: u32,
    reply: Reply,
    is_sync: bool,
}

#[derive(Debug)]
pub struct Files {
    disk: Disk,
    fixed: BTreeMap<String, Bytes>,
    synced_renames: Vec<&'static str>,
    patched: u32,
    inputs: Arc<Inputs>,
    open: BTreeMap<u32, Open>,
    opened: u32,
    /// The operations for which no lane is free, or the disk hangs, with their threads.
    waiting: VecDeque<(u32, FileOperation)>,
    lanes: [Option<Begun>; LANES],
}

fn errno(error: &io::Error) -> i32 {
    match error.kind() {
        ErrorKind::NotFound => 2,
        ErrorKind::AlreadyExists => 17,
        ErrorKind::NotADirectory => 20,
        ErrorKind::IsADirectory => 21,
        ErrorKind::InvalidInput => 22,
        ErrorKind::FileTooLarge => 27,
        ErrorKind::StorageFull => 28,
        ErrorKind::ReadOnlyFilesystem => 30,
        ErrorKind::DirectoryNotEmpty => 39,
        _ => 5,
    }
}

fn or_errno(result: io::Result<Reply>) -> Reply {
    result.unwrap_or_else(|error| Reply { errno: errno(&error), ..Reply::default() })
}

fn status(Metadata { inode, len }: Metadata) -> Reply {
    Reply { inode, is_directory: len.is_none(), length: len.unwrap_or(0), ..Reply::default() }
}

fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

fn content(bytes: Vec<u8>) -> Reply {
    Reply { bytes, ..Reply::default() }
}

impl Files {
    pub fn new(
        disk: Disk,
        own: BTreeMap<String, Bytes>,
        synced_renames: Vec<&'static str>,
        patched: u32,
        inputs: Arc<Inputs>,
    ) -> Files {
        let mut fixed = BTreeMap::from(dns::FILES.map(|(path, it)| (path.to_owned(), it.into())));
        fixed.extend(own);
        let (open, opened, waiting, lanes) = Default::default();
        Files { disk, fixed, synced_renames, patched, inputs, open, opened, waiting, lanes }
    }

    pub fn release(&mut self, handle: u32) {
        self.open.remove(&handle);
    }

    fn hold(&mut self, file: Open, metadata: Metadata) -> Reply {
        self.opened += 1;
        self.open.insert(self.opened, file);
        Reply { handle: self.opened, ..status(metadata) }
    }

    /// The content of a read-only file, or `Some(None)` for a directory of libraries.
    fn find_fixed(&self, path: &str) -> Option<Option<Bytes>> {
        if let Some(bytes) = self.fixed.get(path) {
            return Some(Some(bytes.clone()));
        }
        LIBRARY_DIRECTORIES.iter().find(|it| Path::new(path).starts_with(it))?;
        let real = self.inputs.find(InputKind::Library, &format!("/{path}"))?;
        if real.is_dir() {
            return Some(None);
        }
        std::fs::read(real).ok().map(|bytes| Some(bytes.into()))
    }

    /// Performs an operation, if it is on a read-only file.
    fn on_fixed(&mut self, operation: &FileOperation) -> Option<Reply> {
        let (handle, offset, count) = match *operation {
            FileOperation::Open { ref path, .. } | FileOperation::Stat { ref path } => {
                let found = self.find_fixed(path)?;
                let len = found.as_ref().map(|bytes| bytes.len() as u64);
                // The dynamic linker tells libraries apart by their inodes.
                let metadata = Metadata { inode: 1 << 32 | digest(path.as_bytes()) >> 32, len };
                return Some(match (operation, found) {
                    (FileOperation::Open { .. }, Some(bytes)) => {
                        self.hold(Open::Fixed(bytes), metadata)
                    }
                    _ => status(metadata),
                });
            }
            FileOperation::Read { handle, offset, count } => {
                (handle, offset as usize, count as usize)
            }
            FileOperation::Load { handle } => (handle, 0, usize::MAX),
            FileOperation::LoadFrom { handle, offset } => (handle, offset as usize, usize::MAX),
            FileOperation::Sync { handle } => (handle, 0, 0),
            _ => return None,
        };
        let Open::Fixed(bytes) = self.open.get(&handle)? else { return None };
        let rest = bytes.get(offset..).unwrap_or_default();
        let mut reply = content(rest[..count.min(rest.len())].to_vec());
        if matches!(operation, FileOperation::Load { .. }) {
            reply.sites = instructions::in_library(bytes, self.patched);
        }
        Some(reply)
    }

    fn file(&mut self, handle: u32) -> io::Result<&mut File> {
        match self.open.get_mut(&handle) {
            Some(Open::OnDisk(file)) => Ok(file),
            Some(Open::Fixed(_)) => Err(ErrorKind::ReadOnlyFilesystem.into()),
            // Another thread has closed it meanwhile, which is a race in the program.
            None => Err(ErrorKind::InvalidInput.into()),
        }
    }

    fn read(&mut self, handle: u32, offset: u64, count: u64) -> io::Result<Reply> {
        let mut bytes = vec![0; count as usize];
        let read = self.file(handle)?.read_at(offset, &mut bytes)?;
        bytes.truncate(read);
        Ok(content(bytes))
    }

    fn load(&mut self, handle: u32, offset: u64) -> io::Result<Reply> {
        let left = self.file(handle)?.used().saturating_sub(offset);
        self.read(handle, offset, left.min(protocol::LOADED_MAX))
    }

    fn on_disk(&mut self, operation: FileOperation) -> io::Result<Reply> {
        let disk = &self.disk;
        match operation {
            FileOperation::Open { path, creates, is_exclusive, truncates } => {
                let mut file = match disk.metadata(&path) {
                    Ok(_) if creates && is_exclusive => return Err(ErrorKind::AlreadyExists.into()),
                    Ok(directory @ Metadata { len: None, .. }) => return Ok(status(directory)),
                    Err(_) if creates => disk.create(&path)?,
                    _ => disk.open(&path)?,
                };
                if truncates && file.len()? > 0 {
                    file.set_len(0)?;
                }
                let metadata = disk.metadata(&path)?;
                return Ok(self.hold(Open::OnDisk(file), metadata));
            }
            FileOperation::Stat { path } => return disk.metadata(&path).map(status),
            FileOperation::List { path } => {
                let is_file = |name: &str| disk.extent(&format!("{path}/{name}")).is_some();
                let marked = |name: String| if is_file(&name) { name } else { name + "/" };
                let names = disk.list(&path)?.into_iter().map(marked).collect();
                return Ok(Reply { names, ..Reply::default() });
            }
            FileOperation::MakeDirectory { path } => {
                disk.metadata(parent(&path))?;
                match disk.metadata(&path) {
                    Ok(_) => return Err(ErrorKind::AlreadyExists.into()),
                    Err(_) => disk.create_dir_all(&path)?,
                }
            }
            FileOperation::Remove { path, is_directory: false } => disk.remove(&path)?,
            FileOperation::Remove { path, is_directory: true } => {
                disk.metadata(&path)?;
                match disk.names(&path).is_empty() {
                    true => disk.remove_dir_all(&path)?,
                    false => return Err(ErrorKind::DirectoryNotEmpty.into()),
                }
            }
            FileOperation::Rename { from, to } => {
                disk.rename(&from, &to)?;
                if self.synced_renames.iter().any(|ending| from.ends_with(ending)) {
                    disk.sync_dir(parent(&to))?;
                }
            }
            FileOperation::SyncDirectory { path } => disk.sync_dir(&path)?,
            FileOperation::Read { handle, offset, count } => {
                return self.read(handle, offset, count);
            }
            FileOperation::Load { handle } => return self.load(handle, 0),
            FileOperation::LoadFrom { handle, offset } => return self.load(handle, offset),
            FileOperation::Write { handle, offset, bytes } => {
                let file = self.file(handle)?;
                let offset = if offset == protocol::AT_END { file.len()? } else { offset };
                file.write_at(offset, &bytes)?;
                return Ok(Reply { length: offset + bytes.len() as u64, ..Reply::default() });
            }
            FileOperation::SetLength { handle, length } => self.file(handle)?.set_len(length)?,
            FileOperation::Sync { handle } => self.file(handle)?.sync_data()?,
        }
        Ok(Reply::default())
    }
}

impl Process {
    pub(super) fn request(&mut self, kernel: &mut Kernel, thread: u32, operation: FileOperation) {
        if let Some(reply) = self.files.on_fixed(&operation) {
            return self.notify(kernel, &protocol::Event::Answer { thread, reply });
        }
        self.files.waiting.push_back((thread, operation));
        self.begin_operations(kernel);
    }

    pub(super) fn begin_operations(&mut self, kernel: &mut Kernel) {
        while !self.files.waiting.is_empty()
            && let Some(lane) = self.files.lanes.iter().position(Option::is_none)
            && kernel.begin_io(self.host, lane)
        {
            let (thread, operation) = self.files.waiting.pop_front().expect("one waits");
            let is_sync = matches!(operation, FileOperation::Sync { .. });
            let reply = or_errno(self.files.on_disk(operation));
            self.files.lanes[lane] = Some(Begun { thread, reply, is_sync });
            kernel.end_io(self.host, lane);
        }
    }

    pub(super) fn disk_done(
        &mut self,
        kernel: &mut Kernel,
        lane: usize,
        reports: &mut Vec<Report>,
    ) {
        let Begun { thread, reply, is_sync } = self.files.lanes[lane].take().expect("it was begun");
        reports.extend(is_sync.then_some(Report::Synced));
        self.notify(kernel, &protocol::Event::Answer { thread, reply });
        self.begin_operations(kernel);
    }

    /// Creates or replaces a read-only file. Those who have it open keep the old content.
    pub fn put_file(&mut self, path: String, content: Bytes) {
        self.files.fixed.insert(path, content);
    }

    /// How many operations wait for the disk to take them.
    pub fn waiting_operations(&self) -> usize {
        self.files.waiting.len()
    }
}
