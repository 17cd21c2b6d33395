//! The listen addresses of a world's members: a block of free ports on 127.0.0.1, four per member.
//!
//! Nothing may take the port of a member that is down. Ports lie below the ephemeral range, out of
//! reach of outgoing connections. A world reserves its block against other worlds, in any process,
//! by holding the UDP port with the block's first number.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU32, Ordering};

use detsim_record::MemberIndex;
use detsim_servers::Flags;
use detsim_world::WorldError;
use rustix::net::{self, AddressFamily, SocketType};

/// The maximum number of members in a world.
pub const MEMBERS_MAX: usize = 32;

const FIRST_PORT: u16 = 10_000;
/// The number of blocks. They end below 30,000, and so below Linux's ephemeral ports.
const BLOCKS: u32 = 156;
/// The number of variants of `Port`.
const PORTS_PER_MEMBER: u16 = 4;
/// The size of a block.
const PORTS_PER_BLOCK: u16 = MEMBERS_MAX as u16 * PORTS_PER_MEMBER;

/// A member's ports, in the order of their numbers.
enum Port {
    Peer,
    Client,
    BehindPeerRelay,
    BehindClientRelay,
}

/// The number of searches so far. Blocks are used in rotation, so that stragglers of an ended
/// world do not reach the next one.
static SEARCHES: AtomicU32 = AtomicU32::new(0);

/// The ports of a world.
#[derive(Debug)]
pub struct Addresses {
    /// The scheme of all URLs: `http` or `https`.
    pub scheme: &'static str,
    base: u16,
    /// The addresses that `claim` has accepted. A listener at one of them may be a member.
    claimed: BTreeSet<SocketAddr>,
    _reservation: UdpSocket,
}

impl Addresses {
    /// Reserves a block of free ports. The search starts at a block that depends on the process ID
    /// and on the number of earlier searches, so that worlds seldom try the same block.
    pub(crate) fn find() -> Result<Addresses, WorldError> {
        Addresses::search_from(std::process::id() + SEARCHES.fetch_add(1, Ordering::Relaxed))
    }

    /// Reserves the lowest block of free ports, so that repeated runs get the same ports.
    pub(crate) fn first() -> Result<Addresses, WorldError> {
        Addresses::search_from(0)
    }

    /// Reserves the first free block, starting at the block number `first` and wrapping around.
    fn search_from(first: u32) -> Result<Addresses, WorldError> {
        let base_of = |block| FIRST_PORT + (block % BLOCKS) as u16 * PORTS_PER_BLOCK;
        let why = "no free range of ports on 127.0.0.1: run fewer real clusters at once, or lower \
                   `--jobs`";
        let found = (first..first + BLOCKS).map(base_of).find_map(Addresses::reserve);
        found.ok_or_else(|| WorldError::Harness(why.to_owned()))
    }

    /// Reserves the block that begins at the port `base`, unless one of its ports is taken.
    fn reserve(base: u16) -> Option<Addresses> {
        // Reserve first, because probing binds the ports.
        let _reservation = UdpSocket::bind((Ipv4Addr::LOCALHOST, base)).ok()?;
        (base..base + PORTS_PER_BLOCK).all(is_free).then_some(Addresses {
            scheme: "http",
            base,
            claimed: BTreeSet::new(),
            _reservation,
        })
    }

    /// A member's advertised peer address.
    pub fn peer(&self, member: MemberIndex) -> String {
        self.address(member, Port::Peer)
    }

    /// A member's peer listen address when it is behind a relay.
    pub fn behind_peer_relay(&self, member: MemberIndex) -> String {
        self.address(member, Port::BehindPeerRelay)
    }

    /// A member's advertised client address.
    pub fn client(&self, member: MemberIndex) -> String {
        self.address(member, Port::Client)
    }

    /// A member's client listen address when it is behind a relay.
    pub fn behind_client_relay(&self, member: MemberIndex) -> String {
        self.address(member, Port::BehindClientRelay)
    }

    /// Replaces simulated addresses with real ones. Member 0 has `10.0.0.1:2380` for peers and
    /// `10.0.0.1:2379` for clients. Every other IPv4 address moves into 127.0.0.0/8, because
    /// members dial any address that a scenario names, and on a real network it may belong to
    /// another machine. Only the wildcard `0.0.0.0` stays. URLs of `http` on 127.0.0.0/8 get the
    /// world's scheme.
    pub fn localize(&self, text: &str) -> String {
        let is_separator = |c: char| !c.is_ascii_digit() && c != '.' && c != ':';
        let chunks = text.split_inclusive(is_separator).map(|chunk| {
            let address = chunk.trim_end_matches(|c: char| !c.is_ascii_digit());
            self.localize_address(address) + &chunk[address.len()..]
        });
        chunks.collect::<String>().replace("http://127.", &format!("{}://127.", self.scheme))
    }

    /// Localizes the values of flags. Directories are skipped, even if their names look like
    /// addresses.
    pub fn localize_flags(&self, flags: &mut Flags) {
        for (_, value) in flags.iter_mut().filter(|(name, _)| !name.ends_with("-dir")) {
            *value = self.localize(value);
        }
    }

    /// Notes that a member may use the address in a URL. Only the first claim of an address tests
    /// it, because later the member itself may listen there.
    ///
    /// # Errors
    ///
    /// If the URL names a port of this machine on which another program listens. That may be the
    /// user's own etcd, which members and workloads would then write to.
    pub fn claim(&mut self, url: &str) -> Result<(), WorldError> {
        let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
        let address = rest.split('/').next().unwrap_or_default().replace("localhost", "127.0.0.1");
        // Only an IP address with a port can be tested. The server rejects or resolves any other.
        let Ok(address) = address.parse::<SocketAddr>() else { return Ok(()) };
        let ip = address.ip().to_canonical();
        let covers_address = |other: &SocketAddr| {
            other.port() == address.port()
                && (other.ip() == address.ip() || other.ip().is_unspecified())
        };
        let is_own = (self.base..self.base + PORTS_PER_BLOCK).contains(&address.port())
            || self.claimed.iter().any(covers_address);
        let is_local = ip.is_loopback() || ip.is_unspecified();
        if is_local && !is_own && TcpStream::connect(address).is_ok() {
            let why = format!(
                "{url} is in use by a program that this run has not started: stop that program, or \
                 choose another port"
            );
            return Err(WorldError::Harness(why));
        }
        self.claimed.insert(address);
        Ok(())
    }

    /// Localizes a run of digits, dots and colons. Each of its parts between colons may be an IPv4
    /// address, as in `::ffff:192.0.2.7`.
    fn localize_address(&self, text: &str) -> String {
        let (host, rest) = text.split_at(text.find(':').unwrap_or(text.len()));
        let octets = host.parse().map(|ip: Ipv4Addr| ip.octets().map(usize::from));
        let host = match (octets, rest) {
            (Ok([10, 0, 0, number @ 1..=MEMBERS_MAX]), ":2380") => {
                return self.peer(MemberIndex(number - 1));
            }
            (Ok([10, 0, 0, number @ 1..=MEMBERS_MAX]), ":2379") => {
                return self.client(MemberIndex(number - 1));
            }
            (Ok([0, 0, 0, 0]) | Err(_), _) => host.to_owned(),
            (Ok([_, b, c, d]), _) => format!("127.{b}.{c}.{d}"),
        };
        match rest.strip_prefix(':') {
            Some(rest) => format!("{host}:{}", self.localize_address(rest)),
            None => host,
        }
    }

    /// The address with one of a member's ports.
    fn address(&self, member: MemberIndex, port: Port) -> String {
        assert!(member.0 < MEMBERS_MAX, "the process world supports at most {MEMBERS_MAX} members");
        format!("127.0.0.1:{}", self.base + PORTS_PER_MEMBER * member.0 as u16 + port as u16)
    }
}

fn is_free(port: u16) -> bool {
    probe(port).is_ok()
}

/// Binds a port without listening on it. A child that another thread spawns meanwhile inherits the
/// socket, and a listening one would keep the port from the member that it is meant for.
fn probe(port: u16) -> rustix::io::Result<OwnedFd> {
    let socket = net::socket(AddressFamily::INET, SocketType::STREAM, None)?;
    rustix::io::fcntl_setfd(&socket, rustix::io::FdFlags::CLOEXEC)?;
    net::sockopt::set_socket_reuseaddr(&socket, true)?;
    net::bind(&socket, &SocketAddr::from((Ipv4Addr::LOCALHOST, port)))?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn a_probe_that_stays_open_keeps_no_member_from_its_port() {
        let addresses = Addresses::find().unwrap();
        let _inherited = probe(addresses.base).unwrap();
        let _member = std::net::TcpListener::bind(addresses.peer(MemberIndex(0))).unwrap();
        assert!(!is_free(addresses.base));
    }

    #[test]
    fn simulated_addresses_become_local_ones() {
        let addresses = Addresses { base: 10_000, ..Addresses::find().unwrap() };
        let local = addresses.localize("a=http://10.0.0.1:2380,b=http://10.0.0.2:2379/x");
        assert_eq!(local, "a=http://127.0.0.1:10000,b=http://127.0.0.1:10005/x");
    }

    #[test]
    fn other_addresses_move_to_loopback() {
        let addresses = Addresses { base: 10_000, ..Addresses::find().unwrap() };
        let local = addresses.localize("http://10.0.0.0:2380,http://192.0.2.7 10.0.0.1:2381: no");
        assert_eq!(local, "http://127.0.0.0:2380,http://127.0.2.7 127.0.0.1:2381: no");
        for text in ["10.0.0.:2380", "0.0.0.0:2380", "127.0.0.1:2380", "etcd 3.6.0", "1.5s"] {
            assert_eq!(addresses.localize(text), text);
        }
    }

    #[test]
    fn two_worlds_get_different_ports() {
        let first = Addresses::find().unwrap();
        let second = Addresses::find().unwrap();
        assert_ne!(first.base, second.base);
        assert!(Addresses::reserve(first.base).is_none(), "though no member listens");
    }

    #[test]
    fn an_address_after_a_colon_moves_to_loopback() {
        let addresses = Addresses { base: 10_000, ..Addresses::find().unwrap() };
        let local = addresses.localize("http://[::ffff:192.0.2.7]:2380 dns:10.0.0.1:2379");
        assert_eq!(local, "http://[::ffff:127.0.2.7]:2380 dns:127.0.0.1:10001");
    }
}
