//! A host's two network interfaces, as rtnetlink(7) and netdevice(7) show them.

use alloc::format;
use alloc::vec::Vec;

use super::addresses::{AF_INET, AF_INET6, LOOPBACK, Name};
use crate::abi::{EINVAL, ENODEV, EOPNOTSUPP};
use crate::machine::user;
use crate::names;
use crate::outcome::{Outcome, done, refuse};
use crate::protocol::Address;

struct Interface {
    index: u32,
    name: &'static [u8],
    ip: u32,
    /// The length of the subnet's prefix, in bits.
    prefix: u8,
    /// A set of `IFF_*` bits.
    flags: u32,
    mtu: u32,
    /// An `ARPHRD_*` value: 1 for Ethernet, and 772 for the loopback.
    hardware_type: u16,
    mac_address: [u8; 6],
}

/// Encodes words in little-endian order. The callers pack a C structure's smaller fields into
/// words, so a field that is shifted by 8 or 16 bits lies at the offset 1 or 2 of its word.
fn words<const N: usize>(words: [u32; N]) -> Vec<u8> {
    words.map(u32::to_le_bytes).concat()
}

/// An `rtattr`: the length, the type, and the value padded to four bytes.
fn attribute(kind: u32, value: &[u8]) -> Vec<u8> {
    let mut bytes = [&words([(4 + value.len() as u32) | kind << 16]), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

/// An `ifaddrmsg` with IFA_ADDRESS (1), for `::1/128` on the first interface.
fn loopback_6() -> Vec<u8> {
    [words([u32::from(AF_INET6) | 128 << 8, 1]), attribute(1, &1_u128.to_be_bytes())].concat()
}

impl Interface {
    /// An `ifinfomsg` with IFLA_ADDRESS (1), IFLA_IFNAME (3) and IFLA_MTU (4).
    fn link(&self) -> Vec<u8> {
        let head = words([u32::from(self.hardware_type) << 16, self.index, self.flags, 0]);
        [
            head,
            attribute(1, &self.mac_address),
            attribute(3, self.name),
            attribute(4, &words([self.mtu])),
        ]
        .concat()
    }

    /// An `ifaddrmsg` with IFA_ADDRESS (1), IFA_LOCAL (2) and IFA_LABEL (3).
    fn address(&self) -> Vec<u8> {
        let head = u32::from(AF_INET) | u32::from(self.prefix) << 8;
        let ip = self.ip.to_be_bytes();
        [words([head, self.index]), attribute(1, &ip), attribute(2, &ip), attribute(3, self.name)]
            .concat()
    }

    /// An `rtmsg` with RTA_DST (1), RTA_OIF (4) and RTA_PREFSRC (7), for the addresses that share
    /// the first `prefix` bits with its own. With a prefix of 0, that is the default route.
    fn route(&self, prefix: u8) -> Vec<u8> {
        const RT_TABLE_MAIN: u8 = 254;
        const RTPROT_KERNEL: u8 = 2;
        const RT_SCOPE_LINK: u8 = 253;
        const RTN_UNICAST: u8 = 1;
        let kind = u32::from_le_bytes([RT_TABLE_MAIN, RTPROT_KERNEL, RT_SCOPE_LINK, RTN_UNICAST]);
        let subnet = self.ip & !(u32::MAX >> prefix);
        [
            words([u32::from(AF_INET) | u32::from(prefix) << 8, kind, 0]),
            attribute(1, &subnet.to_be_bytes()),
            attribute(4, &words([self.index])),
            attribute(7, &self.ip.to_be_bytes()),
        ]
        .concat()
    }
}

/// The interfaces of the host with this address.
fn interfaces(ip: u32) -> [Interface; 2] {
    let [a, b, c, d] = ip.to_be_bytes();
    // The flags are IFF_UP and IFF_RUNNING, with IFF_LOOPBACK or IFF_BROADCAST.
    [
        Interface {
            index: 1,
            name: b"lo\0",
            ip: LOOPBACK,
            prefix: 8,
            flags: 0x49,
            mtu: 65_536,
            hardware_type: 772,
            mac_address: [0; 6],
        },
        Interface {
            index: 2,
            name: b"eth0\0",
            ip,
            prefix: 16,
            flags: 0x43,
            mtu: 1_500,
            hardware_type: 1,
            mac_address: [2, 0, a, b, c, d],
        },
    ]
}

/// The response to an rtnetlink request for links, addresses or routes.
pub(super) fn answer_netlink(host_ip: u32, request: &[u8]) -> Outcome<Vec<u8>> {
    const RTM_GETLINK: u8 = 18;
    const RTM_GETADDR: u8 = 22;
    const RTM_GETROUTE: u8 = 26;
    const NLMSG_DONE: u32 = 3;
    // The 16 bytes of `nlmsghdr` have the type at 4, the flags at 6 and the sequence number at 8.
    // The address family follows.
    let family = *request.get(16).ok_or(EINVAL)?;
    let kind = request[4];
    // NLM_F_DUMP is 0x300, so it lies in the high byte of the flags.
    let is_dump = request[7] & 3 != 0;
    // The family 0, AF_UNSPEC, asks for the addresses of both IPv4 and IPv6.
    let bodies = match kind {
        RTM_GETLINK => interfaces(host_ip).map(|interface| interface.link()).to_vec(),
        RTM_GETADDR if u16::from(family) == AF_INET6 => [loopback_6()].into(),
        RTM_GETROUTE if u16::from(family) == AF_INET6 => Vec::new(),
        RTM_GETADDR => {
            let of_ipv4 = interfaces(host_ip).map(|interface| interface.address());
            of_ipv4.into_iter().chain((family == 0).then(loopback_6)).collect()
        }
        RTM_GETROUTE if is_dump => {
            let [_, ethernet] = interfaces(host_ip);
            [ethernet.route(0), ethernet.route(ethernet.prefix)].into()
        }
        _ => return refuse("look up or change routes with netlink", EOPNOTSUPP),
    };
    // Each RTM_NEW* type is two less than the RTM_GET* type that it answers.
    let sequence = &request[8..12];
    let mut response = Vec::new();
    for body in bodies {
        response.extend(netlink_message(u32::from(kind) - 2, sequence, &body));
    }
    response.extend(netlink_message(NLMSG_DONE, sequence, &words([0])));
    Ok(response)
}

/// One part of a multipart response from the kernel, whose port ID is 0.
fn netlink_message(kind: u32, sequence: &[u8], body: &[u8]) -> Vec<u8> {
    const NLM_F_MULTI: u32 = 2;
    [&words([16 + body.len() as u32, kind | NLM_F_MULTI << 16]), sequence, &[0; 4], body].concat()
}

/// Serves the SIOCGIF* requests. An `ifreq` is a name of 16 bytes, and a value of 24.
pub fn ioctl(host_ip: u32, request: u32, at: u64) -> Outcome {
    use names::ioctl::*;
    const IFREQ_BYTES: u64 = 40;
    let encoded = |ip| Name::Ip(Address { ip, port: 0 }).encode(AF_INET);
    let write_ifreq = |at: u64, interface: &Interface, value: &[u8]| {
        user::bytes(at, IFREQ_BYTES).fill(0);
        user::write_bytes(at, 16, interface.name);
        user::write_bytes(at + 16, 24, value);
    };
    let all = interfaces(host_ip);
    if request == SIOCGIFCONF {
        // An `ifconf` has a size and an array. Without an array, only the size is reported.
        let array = user::read::<u64>(at + 8);
        let mut count = all.len() as u64;
        if array != 0 {
            count = count.min(u64::from(user::read::<u32>(at)) / IFREQ_BYTES);
            for (index, interface) in (0..count).zip(&all) {
                write_ifreq(array + index * IFREQ_BYTES, interface, &encoded(interface.ip));
            }
        }
        return done(user::write(at, (count * IFREQ_BYTES) as u32));
    }
    let is_requested = |interface: &&Interface| match request {
        SIOCGIFNAME => interface.index == user::read::<u32>(at + 16),
        _ => user::bytes(at, 16).starts_with(interface.name),
    };
    let interface = all.iter().find(is_requested).ok_or(ENODEV)?;
    let value = match request {
        SIOCGIFNAME | SIOCGIFINDEX => words([interface.index]),
        SIOCGIFFLAGS => words([interface.flags]),
        SIOCGIFMTU => words([interface.mtu]),
        SIOCGIFADDR => encoded(interface.ip),
        SIOCGIFNETMASK => encoded(!(u32::MAX >> interface.prefix)),
        SIOCGIFBRDADDR => encoded(interface.ip | u32::MAX >> interface.prefix),
        SIOCGIFHWADDR => {
            [&interface.hardware_type.to_le_bytes()[..], &interface.mac_address].concat()
        }
        _ => return refuse(format!("serve `ioctl` with {}", name(request)), EINVAL),
    };
    done(write_ifreq(at, interface, &value))
}
