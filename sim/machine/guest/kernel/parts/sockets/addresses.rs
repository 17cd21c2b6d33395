//! Reads and writes `sockaddr`. A host's only IPv6 address is `::1`, so IPv6 sockets store IPv4
//! addresses too, with `LOOPBACK_6` standing for `::1`.

use alloc::vec::Vec;

use crate::abi::{EAFNOSUPPORT, EINVAL, ENETUNREACH, Errno};
use crate::machine::user;
use crate::protocol::Address;

const AF_UNSPEC: u16 = 0;
pub const AF_UNIX: u16 = 1;
pub const AF_INET: u16 = 2;
pub const AF_INET6: u16 = 10;
pub const AF_NETLINK: u16 = 16;

pub const LOOPBACK: u32 = 0x7f00_0001;
/// Stands for `::1`. It is 127.255.255.254, so a program cannot use that address as itself.
pub const LOOPBACK_6: u32 = 0x7fff_fffe;

pub const fn is_loopback(ip: u32) -> bool {
    ip >> 24 == 127
}

#[derive(Clone, Default, PartialEq, Eq)]
pub enum Name {
    #[default]
    None,
    Ip(Address),
    /// A path, or an abstract name, which begins with a zero.
    Unix(Vec<u8>),
}

impl Name {
    /// Reads an address that is given to a socket of this family. Fails with EAFNOSUPPORT for
    /// another family, and with ENETUNREACH for an IPv6 address that has no IPv4 equivalent. Unlike
    /// Linux, it does not check that `length` covers a whole internet address.
    pub fn read(family: u16, from: u64, length: u64) -> Result<Name, Errno> {
        let length = u64::from(length as u32);
        let with_port = |ip| Ok(Name::Ip(Address { ip, port: u16::from_be(user::read(from + 2)) }));
        // Each `sockaddr` begins with its family, in two bytes.
        if length < 2 {
            return Err(EINVAL);
        }
        match (family, user::read(from)) {
            (AF_NETLINK, _) | (_, AF_UNSPEC) => Ok(Name::None),
            (AF_UNIX, AF_UNIX) => Ok(Name::Unix(match &*user::bytes(from + 2, length - 2) {
                name @ [0, ..] => name.to_vec(),
                path => path.iter().copied().take_while(|byte| *byte != 0).collect(),
            })),
            (AF_INET | AF_INET6, AF_INET) => with_port(u32::from_be(user::read(from + 4))),
            (AF_INET6, AF_INET6) => match u128::from_be_bytes(user::read(from + 8)) {
                1 => with_port(LOOPBACK_6),
                // The unspecified address `::`, or an IPv4-mapped address.
                ip if ip == 0 || ip >> 32 == 0xffff => with_port(ip as u32),
                _ => Err(ENETUNREACH),
            },
            _ => Err(EAFNOSUPPORT),
        }
    }

    /// The address as a destination: data sent to the unspecified address stays on the host.
    pub fn as_destination(&self) -> Name {
        match *self {
            Name::Ip(Address { ip: 0, port }) => Name::Ip(Address { ip: LOOPBACK, port }),
            _ => self.clone(),
        }
    }

    /// The bytes of the `sockaddr` for a socket of this family. Without a name, an internet socket
    /// has the unspecified address.
    pub fn encode(&self, family: u16) -> Vec<u8> {
        let Address { ip, port } =
            if let Name::Ip(address) = self { *address } else { Address::default() };
        let head = &family.to_le_bytes()[..];
        let port = port.to_be_bytes();
        match (family, self) {
            (_, Name::Unix(name)) if name.starts_with(&[0]) => [head, name].concat(),
            (_, Name::Unix(path)) => [head, path, &[0]].concat(),
            (AF_UNIX, _) => head.to_vec(),
            (AF_NETLINK, _) => [head, &[0; 10]].concat(),
            (AF_INET, _) => [head, &port, &ip.to_be_bytes(), &[0; 8]].concat(),
            // This is a `sockaddr_in6`, whose flow label and scope are 0.
            _ => {
                let ip = match ip {
                    0 => 0,
                    LOOPBACK_6 => 1,
                    _ => 0xffff << 32 | u128::from(ip),
                };
                [head, &port, &[0; 4], &ip.to_be_bytes(), &[0; 4]].concat()
            }
        }
    }

    /// Writes the address as a `sockaddr`, unless `to` is null. `length` points to the size of that
    /// buffer, and receives the length of the address.
    pub fn write(&self, family: u16, to: u64, length: u64) {
        if to != 0 {
            let bytes = self.encode(family);
            user::write_bytes(to, user::read::<u32>(length).into(), &bytes);
            user::write(length, bytes.len() as u32);
        }
    }
}
