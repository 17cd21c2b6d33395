//! Socket options. An option either has an effect, is only stored, or is refused with a message
//! that names it.

use alloc::collections::BTreeMap;
use alloc::format;

use super::addresses::{AF_INET, AF_INET6, AF_UNIX};
use super::{IPPROTO_TCP, IPPROTO_UDP, Peer, SOCK_STREAM, SocketCalls};
use crate::abi::{EINVAL, ENOPROTOOPT, EOPNOTSUPP};
use crate::machine::user;
use crate::names::{self, ip::*, ipv6::*, socket::*, tcp::*};
use crate::outcome::{DescriptionId, Outcome, done, refuse};
use crate::parts::clock::TimeFormat;
use crate::protocol::Call;

pub const SOL_IP: u32 = 0;
pub const SOL_SOCKET: u32 = 1;
const SOL_TCP: u32 = IPPROTO_TCP;
const SOL_IPV6: u32 = 41;

/// A level and a name.
type Key = (u32, u32);

/// The size of an option's value in bytes.
const fn size_of_value(key: Key) -> u64 {
    match key {
        // A `timeval`, a `ucred` and a `linger`. All other options are an `int`.
        (SOL_SOCKET, SO_RCVTIMEO | SO_SNDTIMEO) => 16,
        (SOL_SOCKET, SO_PEERCRED) => 12,
        (SOL_SOCKET, SO_LINGER) => 8,
        _ => 4,
    }
}

/// The default of an option, or `None` if it cannot be set. Those of TCP are as in tcp(7).
const fn default_value(key: Key) -> Option<u128> {
    Some(match key {
        (SOL_SOCKET, SO_RCVTIMEO | SO_SNDTIMEO | SO_LINGER)
        | (SOL_SOCKET, SO_REUSEADDR | SO_REUSEPORT | SO_KEEPALIVE)
        | (SOL_IPV6, IPV6_V6ONLY)
        | (SOL_IP, IP_PKTINFO)
        | (SOL_TCP, TCP_USER_TIMEOUT) => 0,
        (SOL_TCP, TCP_KEEPIDLE) => 7_200,
        (SOL_TCP, TCP_KEEPINTVL) => 75,
        (SOL_TCP, TCP_KEEPCNT) => 9,
        // The remaining options are only stored. Buffer sizes need no tuning, and segments are sent
        // at once.
        (SOL_SOCKET, SO_SNDBUF | SO_RCVBUF) => 256 << 10,
        (SOL_SOCKET, SO_RCVLOWAT) | (SOL_TCP, TCP_QUICKACK) => 1,
        (SOL_TCP, TCP_MAXSEG) => 1_460,
        (SOL_TCP, TCP_NODELAY | TCP_CORK | TCP_DEFER_ACCEPT | TCP_FASTOPEN | TCP_NOTSENT_LOWAT) => {
            0
        }
        (SOL_TCP, TCP_SYNCNT) => 6,
        // The network has no routers, priorities, fragments, broadcasts or urgent data.
        (SOL_IP, IP_TTL) | (SOL_IPV6, IPV6_UNICAST_HOPS) => 64,
        (SOL_SOCKET, SO_BROADCAST | SO_DONTROUTE | SO_OOBINLINE | SO_PRIORITY)
        | (SOL_IP, IP_TOS | IP_MTU_DISCOVER | IP_RECVERR | IP_BIND_ADDRESS_NO_PORT | IP_RECVTOS)
        | (SOL_IP, IP_MULTICAST_ALL | IP_MULTICAST_TTL | IP_MULTICAST_LOOP)
        | (SOL_IPV6, IPV6_TCLASS | IPV6_MTU_DISCOVER | IPV6_RECVERR | IPV6_RECVPKTINFO)
        | (SOL_IPV6, IPV6_MULTICAST_ALL | IPV6_MULTICAST_HOPS | IPV6_MULTICAST_LOOP) => 0,
        _ => return None,
    })
}

/// Whether an option may have this value.
fn is_valid(key: Key, value: u128) -> bool {
    match key {
        (SOL_TCP, TCP_KEEPIDLE | TCP_KEEPINTVL) => (1..=32_767).contains(&value),
        (SOL_TCP, TCP_KEEPCNT | TCP_SYNCNT) => (1..=127).contains(&value),
        (SOL_TCP, TCP_USER_TIMEOUT) => value as i32 >= 0,
        _ => true,
    }
}

/// The options that were set, each with its bytes as a little-endian number.
#[derive(Clone, Default)]
pub struct Options(BTreeMap<Key, u128>);

impl Options {
    fn get(&self, key: Key) -> u128 {
        self.0.get(&key).copied().or(default_value(key)).expect("it can be set")
    }

    pub fn is_v6_only(&self) -> bool {
        self.get((SOL_IPV6, IPV6_V6ONLY)) != 0
    }

    pub fn reuses_address(&self) -> bool {
        self.get((SOL_SOCKET, SO_REUSEADDR)) != 0
    }

    pub fn reuses_port(&self) -> bool {
        self.get((SOL_SOCKET, SO_REUSEPORT)) != 0
    }

    pub fn wants_packet_info(&self) -> bool {
        self.get((SOL_IP, IP_PKTINFO)) != 0
    }

    /// Whether `SO_LINGER` is on with a timeout of zero.
    pub fn resets_at_close(&self) -> bool {
        // `l_onoff` is the low 32 bits, and `l_linger` is the next 32.
        (1..1 << 32).contains(&self.get((SOL_SOCKET, SO_LINGER)))
    }

    pub fn receive_timeout(&self) -> Option<u64> {
        self.timeout(SO_RCVTIMEO)
    }

    pub fn send_timeout(&self) -> Option<u64> {
        self.timeout(SO_SNDTIMEO)
    }

    /// The `timeval` of a timeout option in nanoseconds, or `None` if it is zero.
    fn timeout(&self, option: u32) -> Option<u64> {
        let time = self.get((SOL_SOCKET, option));
        // The low 64 bits are the seconds. The microseconds follow, and fit into 32 bits.
        (time != 0).then(|| TimeFormat::Timeval.decode([time as u64, (time >> 64) as u32 as u64]))
    }
}

impl SocketCalls<'_> {
    /// Sends the world a connection's keep-alive settings and its user timeout.
    pub(super) fn tell_timeouts(&mut self, id: DescriptionId) {
        let super::Socket { peer: Peer::Remote(socket), ref options, .. } = *self.socket(id) else {
            return;
        };
        let [idle, interval, count] = [TCP_KEEPIDLE, TCP_KEEPINTVL, TCP_KEEPCNT]
            .map(|option| options.get((SOL_TCP, option)) as u32);
        // An idle time of 0 tells the world that keep-alive probes are off.
        let idle = if options.get((SOL_SOCKET, SO_KEEPALIVE)) == 0 { 0 } else { idle };
        let user = options.get((SOL_TCP, TCP_USER_TIMEOUT)) as u32;
        self.tell(&Call::Timeouts { socket, idle, interval, count, user });
    }

    /// Fails unless this socket can have the option set.
    fn require_option(&self, id: DescriptionId, key @ (level, number): Key) -> Outcome<()> {
        match (self.socket(id).family, level) {
            (AF_UNIX, SOL_IP | SOL_TCP | SOL_IPV6) => return Err(EOPNOTSUPP.into()),
            (AF_INET, SOL_IPV6) => return Err(ENOPROTOOPT.into()),
            _ if default_value(key).is_some() => return Ok(()),
            _ => {}
        }
        let option = match key {
            // Runtimes ask for these only to learn whether the kernel is new enough.
            (SOL_TCP, TCP_INQ | TCP_FASTOPEN_CONNECT)
            | (SOL_SOCKET, SO_INCOMING_NAPI_ID | SO_ZEROCOPY) => return Err(ENOPROTOOPT.into()),
            (SOL_SOCKET, _) => names::socket::name(number),
            (SOL_TCP, _) => names::tcp::name(number),
            (SOL_IP, _) => names::ip::name(number),
            (SOL_IPV6, _) => names::ipv6::name(number),
            _ => format!("{number} of level {level}"),
        };
        refuse(format!("serve the socket option {option}"), ENOPROTOOPT)
    }

    pub fn setsockopt(
        &mut self,
        descriptor: u64,
        key @ (level, _): Key,
        from: u64,
        length: u32,
    ) -> Outcome {
        let id = self.hold_socket(descriptor)?;
        self.require_option(id, key)?;
        let size = size_of_value(key);
        // Linux accepts a single byte for the options of SOL_IP.
        if u64::from(length) < size && level != SOL_IP {
            return Err(EINVAL.into());
        }
        let given = user::bytes(from, size.min(length.into()));
        let mut value = [0; 16];
        value[..given.len()].copy_from_slice(given);
        let value = u128::from_le_bytes(value);
        if !is_valid(key, value) {
            return Err(EINVAL.into());
        }
        // Linux doubles these, to allow for its bookkeeping.
        let factor = if let (SOL_SOCKET, SO_SNDBUF | SO_RCVBUF) = key { 2 } else { 1 };
        self.socket_mut(id).options.0.insert(key, value * factor);
        if let (SOL_SOCKET, SO_KEEPALIVE)
        | (SOL_TCP, TCP_KEEPIDLE | TCP_KEEPINTVL | TCP_KEEPCNT | TCP_USER_TIMEOUT) = key
        {
            self.tell_timeouts(id);
        }
        Ok(0)
    }

    /// Writes an option's value to `to`. `length_at` is the address of the buffer's size, which is
    /// replaced by the number of bytes written.
    pub fn getsockopt(&mut self, descriptor: u64, key: Key, to: u64, length_at: u64) -> Outcome {
        let id = self.hold_socket(descriptor)?;
        let user_id = u128::from(self.program.user);
        let socket = self.socket_mut(id);
        let value = match key {
            (SOL_SOCKET, SO_ERROR) => socket.error.take().map_or(0, |errno| errno.0 as u128),
            (SOL_SOCKET, SO_TYPE) => socket.kind.into(),
            (SOL_SOCKET, SO_DOMAIN) => socket.family.into(),
            (SOL_SOCKET, SO_ACCEPTCONN) => socket.is_listener().into(),
            (SOL_SOCKET, SO_PROTOCOL) if ![AF_INET, AF_INET6].contains(&socket.family) => 0,
            (SOL_SOCKET, SO_PROTOCOL) if socket.kind == SOCK_STREAM => IPPROTO_TCP.into(),
            (SOL_SOCKET, SO_PROTOCOL) => IPPROTO_UDP.into(),
            // `tcp_info` has grown over time, so programs accept a short one. It has only the
            // state: TCP_LISTEN (10), TCP_ESTABLISHED (1) or TCP_CLOSE (7).
            (SOL_TCP, TCP_INFO) if socket.is_listener() => 10,
            (SOL_TCP, TCP_INFO) if socket.is_connected => 1,
            (SOL_TCP, TCP_INFO) => 7,
            (SOL_SOCKET, SO_PEERCRED) => {
                // A socket without a peer in this guest reports its own creator.
                let peer = if let Peer::Local(Some(other)) = socket.peer { other } else { id };
                // A `struct ucred`: the IDs of the process, the user and the group. All
                // processes run as one user, whose group has the same ID.
                u128::from(self.socket(peer).creator) | user_id << 32 | user_id << 64
            }
            _ => {
                self.require_option(id, key)?;
                self.socket(id).options.get(key)
            }
        };
        let room = size_of_value(key).min(user::read::<u32>(length_at).into());
        done(user::write(length_at, user::write_bytes(to, room, &value.to_le_bytes()) as u32))
    }
}
