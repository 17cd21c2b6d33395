//! What `stat` and `/proc/self/fd` tell of a description, as far as that needs no question to the
//! world. What the world does not know belongs to the guest's user.

use alloc::format;
use alloc::string::String;

use super::Files;
use crate::abi::*;
use crate::outcome::DescriptionId;
use crate::parts::descriptors::{Descriptions, Device, Object};
use crate::protocol::Status;

impl Files {
    /// That of a regular file is as it was when the file was opened, except for its length.
    pub fn known_status(
        &self,
        descriptions: &Descriptions,
        id: DescriptionId,
        user: u32,
    ) -> Status {
        match &descriptions[id].object {
            Object::File => self.inodes[&self.open[id].inode].status,
            Object::Node(node) => node.status,
            Object::Device(device) => of_device(user, *device),
            Object::Pipe(inode) => of_own(user, *inode, S_IFIFO | 0o600),
            Object::Socket => of_own(user, 2 << 40 | id as u64, S_IFSOCK | 0o777),
            _ => of_own(user, 2 << 40 | id as u64, 0o600),
        }
    }

    /// What the link in `/proc/self/fd` says of a description.
    pub fn link_to(&self, descriptions: &Descriptions, id: DescriptionId) -> String {
        // The inode does not depend on the user.
        let inode = || self.known_status(descriptions, id, 0).inode;
        match &descriptions[id].object {
            Object::File => self.open[id].path.clone(),
            Object::Node(node) => node.path.clone(),
            Object::Pipe(_) | Object::Device(Device::Output(_)) => {
                format!("pipe:[{}]", inode())
            }
            Object::Socket => format!("socket:[{}]", inode()),
            Object::Device(Device::Null) => "/dev/null".into(),
            Object::Device(Device::Zero) => "/dev/zero".into(),
            Object::Device(Device::Full) => "/dev/full".into(),
            Object::Device(Device::Random) => "/dev/urandom".into(),
            _ => "anon_inode:[other]".into(),
        }
    }
}

pub fn of_own(user: u32, inode: u64, mode: u64) -> Status {
    Status { inode, mode, links: 1, owner: user, group: user, ..Status::default() }
}

pub fn of_device(user: u32, device: Device) -> Status {
    let (number, kind) = match device {
        Device::Output(stream) => (stream.into(), S_IFIFO),
        Device::Null => (4, S_IFCHR),
        Device::Zero => (5, S_IFCHR),
        Device::Full => (6, S_IFCHR),
        Device::Random => (7, S_IFCHR),
    };
    of_own(user, 3 << 40 | number, kind | 0o666)
}
