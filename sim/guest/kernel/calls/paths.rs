//! System calls that take paths. The root directory is the simulated disk, and is always the
//! working directory. Files have no owners, modes or timestamps.

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;

use super::USER;
use super::descriptors::Object;
use crate::abi::{
    AT_FDCWD, EINVAL, EISDIR, ENOENT, ENOTDIR, ERANGE, O_ACCMODE, O_APPEND, O_CREAT, O_DIRECTORY,
    O_DSYNC, O_EXCL, O_NONBLOCK, O_TRUNC,
};
use crate::machine::user;
use crate::protocol::FileOperation;
use crate::{Kernel, Outcome};

/// The values of `st_mode`. etcd warns about a data directory that others may read.
const FILE: u64 = 0o100_600;
const DIRECTORY: u64 = 0o040_700;
const DEVICE: u64 = 0o020_666;
const PIPE: u64 = 0o010_600;

pub struct Directory {
    /// It does not follow a rename.
    pub path: String,
    inode: u64,
    /// The names that are left, once it is being read.
    pub unread: Option<VecDeque<String>>,
}

fn device(path: &str) -> Option<Object> {
    match path {
        "dev/null" => Some(Object::Null),
        "dev/random" | "dev/urandom" => Some(Object::Random),
        "dev/stdout" => Some(Object::Output(1)),
        "dev/stderr" => Some(Object::Output(2)),
        // For the SDKs with which applications make assertions.
        "dev/claims" => Some(Object::Output(3)),
        _ => None,
    }
}

/// Writes a `struct stat`, unless the pointer is null.
fn write_status(to: u64, inode: u64, mode: u64, length: u64) -> Outcome {
    let mut status = [0; 18];
    let owner = [mode | USER << 32, USER];
    status[..9].copy_from_slice(&[
        1,
        inode,
        1,
        owner[0],
        owner[1],
        0,
        length,
        4096,
        length.div_ceil(512),
    ]);
    user::write_optional(to, status);
    Ok(0)
}

pub fn getcwd(to: u64, room: u64) -> Outcome {
    if room < 2 {
        return Err(ERANGE.into());
    }
    user::write(to, *b"/\0");
    Ok(2)
}

impl Kernel {
    /// The path from the root of what a name in a directory means.
    fn path(&mut self, directory: u64, name: u64) -> Outcome<String> {
        let name = user::string(name);
        let base = if name.is_empty() {
            return Err(ENOENT.into());
        } else if name.starts_with('/') || directory as u32 == AT_FDCWD as u32 {
            ""
        } else if let Object::Directory(directory) = self.descriptors.object(directory)? {
            &directory.path
        } else {
            return Err(ENOTDIR.into());
        };
        let mut parts = Vec::new();
        for part in base.split('/').chain(name.split('/')) {
            match part {
                "" | "." => {}
                ".." => drop(parts.pop()),
                _ => parts.push(part),
            }
        }
        Ok(parts.join("/"))
    }

    pub fn open(&mut self, directory: u64, name: u64, flags: u64) -> Outcome {
        let path = self.path(directory, name)?;
        let status = flags & (O_ACCMODE | O_APPEND | O_NONBLOCK);
        if let Some(device) = device(&path) {
            return self.descriptors.open(device, status);
        } else if flags & O_DSYNC != 0 {
            self.unsupported("open a file for synchronous writes".into());
        }
        let [creates, is_exclusive, truncates] =
            [O_CREAT, O_EXCL, O_TRUNC].map(|it| flags & it != 0);
        let reply = self.on_disk(|| match flags & O_DIRECTORY {
            0 => FileOperation::Open { path: path.clone(), creates, is_exclusive, truncates },
            _ => FileOperation::Stat { path: path.clone() },
        })?;
        let object = match reply.is_directory {
            true if flags & O_ACCMODE != 0 => return Err(EISDIR.into()),
            true => Object::Directory(Directory { path, inode: reply.inode, unread: None }),
            false if flags & O_DIRECTORY != 0 => return Err(ENOTDIR.into()),
            false => Object::File(self.files.opened(&reply, truncates)),
        };
        self.descriptors.open(object, status)
    }

    pub fn stat(&mut self, directory: u64, name: u64, to: u64) -> Outcome {
        let path = self.path(directory, name)?;
        if device(&path).is_some() {
            return write_status(to, 0, DEVICE, 0);
        }
        let reply = self.on_disk(|| FileOperation::Stat { path })?;
        write_status(
            to,
            reply.inode,
            if reply.is_directory { DIRECTORY } else { FILE },
            reply.length,
        )
    }

    pub fn fstat(&mut self, descriptor: u64, to: u64) -> Outcome {
        match self.descriptors.object(descriptor)? {
            Object::File(file) => write_status(to, file.inode, FILE, self.files.length(file)),
            Object::Directory(directory) => write_status(to, directory.inode, DIRECTORY, 0),
            Object::Null | Object::Random => write_status(to, 0, DEVICE, 0),
            _ => write_status(to, 0, PIPE, 0),
        }
    }

    pub fn mkdir(&mut self, directory: u64, name: u64) -> Outcome {
        let path = self.path(directory, name)?;
        self.on_disk(|| FileOperation::MakeDirectory { path }).and(Ok(0))
    }

    pub fn remove(&mut self, directory: u64, name: u64, is_directory: bool) -> Outcome {
        let path = self.path(directory, name)?;
        self.on_disk(|| FileOperation::Remove { path, is_directory }).and(Ok(0))
    }

    pub fn rename(&mut self, from: (u64, u64), to: (u64, u64)) -> Outcome {
        let (from, to) = (self.path(from.0, from.1)?, self.path(to.0, to.1)?);
        self.on_disk(|| FileOperation::Rename { from, to }).and(Ok(0))
    }

    fn directory(&mut self, descriptor: u64) -> Outcome<&mut Directory> {
        let Object::Directory(directory) = self.descriptors.object(descriptor)? else {
            return Err(ENOTDIR.into());
        };
        Ok(directory)
    }

    pub fn getdents(&mut self, descriptor: u64, to: u64, room: u64) -> Outcome {
        // `struct linux_dirent64` up to its name, and the values of `d_type`.
        let (head, directory, regular) = (19, 4_u8, 8_u8);
        if let Directory { path, unread: None, .. } = self.directory(descriptor)? {
            let path = path.clone();
            let names = self.on_disk(|| FileOperation::List { path })?.names;
            self.directory(descriptor)?.unread = Some(names.into());
        }
        let unread = self.directory(descriptor)?.unread.as_mut().expect("it was listed");
        let mut used = 0;
        while let Some(entry) = unread.front() {
            let name = entry.trim_end_matches('/');
            let size = (head + name.len() as u64 + 1).next_multiple_of(8);
            if used + size > u64::from(room as u32) {
                return if used == 0 { Err(EINVAL.into()) } else { Ok(used) };
            }
            user::bytes(to + used, size).fill(0);
            // Inode 0 would mean that the entry is deleted.
            user::write(to + used, 1_u64);
            user::write(to + used + 16, size as u16);
            user::write(to + used + 18, if name.len() < entry.len() { directory } else { regular });
            user::bytes(to + used + head, name.len() as u64).copy_from_slice(name.as_bytes());
            used += size;
            unread.pop_front();
        }
        Ok(used)
    }
}
