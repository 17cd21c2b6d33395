//! The results of `stat` and `/proc/self/fd` for a description, as far as the guest kernel knows
//! them without asking the world. Files that the world does not know belong to the guest's user.

use alloc::format;
use alloc::string::String;

use super::Files;
use crate::abi::*;
use crate::outcome::DescriptionId;
use crate::parts::descriptors::{Descriptions, Device, Object};
use crate::protocol::Status;

/// The first inode number of the files that exist only in the guest. It is above those of the
/// simulated disk. The three constants below keep other kinds of such files apart.
pub const GUEST_INODES: u64 = 1 << 40;
/// Sockets, and the objects that have no path.
const ANONYMOUS_INODES: u64 = 2 << 40;
const DEVICE_INODES: u64 = 3 << 40;
/// The other paths in `/dev` and `/proc`.
pub const SPECIAL_INODES: u64 = 4 << 40;

impl Files {
    /// The status of a description. For a regular file, it is the status at the time of `open`,
    /// except for the length.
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
            Object::Socket => of_own(user, ANONYMOUS_INODES | id as u64, S_IFSOCK | 0o777),
            _ => of_own(user, ANONYMOUS_INODES | id as u64, 0o600),
        }
    }

    /// The target of a description's link in `/proc/self/fd`. It may be marked as `removed`.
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

/// The status of a file that exists only in the guest.
pub fn of_own(user: u32, inode: u64, mode: u64) -> Status {
    Status { inode, mode, links: 1, owner: user, group: user, ..Status::default() }
}

pub fn of_device(user: u32, device: Device) -> Status {
    // The numbers below 4 are those of the output streams.
    let (number, kind) = match device {
        Device::Output(stream) => (stream.into(), S_IFIFO),
        Device::Null => (4, S_IFCHR),
        Device::Zero => (5, S_IFCHR),
        Device::Full => (6, S_IFCHR),
        Device::Random => (7, S_IFCHR),
    };
    of_own(user, DEVICE_INODES | number, kind | 0o666)
}
