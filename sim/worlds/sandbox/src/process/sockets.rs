//! Maps a guest's sockets to the kernel's TCP. A socket's token is the guest's number for it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use bytes::Bytes;
use detsim_guest::abi::{EADDRINUSE, ECONNREFUSED, ECONNRESET, ETIMEDOUT};
use detsim_guest::protocol::{self, Address, NAME_SERVER, Reply};
use detsim_hosts::{Event, Kernel, Task};
use detsim_kernel::HostId;
use detsim_kernel::net::{CloseReason, KeepAlive, SocketId, Timeouts};
use detsim_world::KubernetesPart;

use super::{Process, Report, Traffic, dns};

/// The prefixes that distinguish TCP addresses from UDP addresses in the kernel.
const TCP: &str = "";
const UDP: &str = "udp/";

/// The token with which `bind` tests an address. No socket has this number.
const TRIAL: u32 = 0;

#[derive(Debug)]
enum Socket {
    Listener(SocketAddrV4),
    Udp,
    Connection(SocketId),
    /// A connection to the name server, with the part of a query that has come.
    Resolver(Vec<u8>),
}

#[derive(Debug, Default)]
pub struct Sockets {
    open: BTreeMap<u32, Socket>,
    /// How many connections it has accepted, from which their numbers are derived.
    accepted: u32,
    /// If the process is tapped: the sockets that it has dialed, each with whether it is connected.
    dialed: Option<BTreeMap<u32, bool>>,
    /// If the process has a relay: the sockets that go through it.
    relayed: Option<BTreeSet<u32>>,
}

impl Sockets {
    pub fn new(is_tapped: bool, is_relayed: bool) -> Sockets {
        let (dialed, relayed) = (is_tapped.then(BTreeMap::new), is_relayed.then(BTreeSet::new));
        Sockets { dialed, relayed, ..Sockets::default() }
    }

    /// Whether the world's relay stands between the guest and this socket's connection.
    pub fn is_relayed(&self, socket: u32) -> bool {
        self.relayed.as_ref().is_some_and(|relayed| relayed.contains(&socket))
    }

    /// The report of some traffic, if it is on a connection that is tapped. `Connected` marks the
    /// socket as connected, and is reported only once.
    fn tap(&mut self, socket: u32, traffic: impl FnOnce() -> Traffic) -> Option<Report> {
        let is_connected = self.dialed.as_mut()?.get_mut(&socket)?;
        let traffic = traffic();
        // A socket is writable first when it is connected, and again whenever its window opens.
        if let Traffic::Connected(_) = traffic {
            if *is_connected {
                return None;
            }
            *is_connected = true;
        }
        Some(Report::Traffic(socket, traffic))
    }

    /// Acts on the kernel's connection behind a socket. The name server's sockets have none.
    pub fn on_connection(&self, socket: u32, act: impl FnOnce(SocketId)) {
        if let Some(Socket::Connection(id)) = self.open.get(&socket) {
            act(*id);
        }
    }

    /// Whether the process listens on 0.0.0.0 with this port.
    fn has_wildcard(&self, port: u16) -> bool {
        let wildcard = SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, port);
        self.open.values().any(|socket| matches!(socket, Socket::Listener(at) if *at == wildcard))
    }
}

fn standard(address: Address) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::from_bits(address.ip), address.port)
}

/// The kernel's name for a loopback address of a host, which no other host's guest can dial.
pub fn on_loopback(address: SocketAddrV4, HostId(host): HostId) -> String {
    format!("{address}%{host}")
}

/// What `Call::Timeouts` asks for. `seconds` has the idle time and the interval of keep-alive
/// probes. An idle time of 0 turns them off, and a `user_ms` of 0 turns `TCP_USER_TIMEOUT` off.
pub fn timeouts(seconds: [u32; 2], count: u32, user_ms: u32) -> Timeouts {
    let [idle, interval] = seconds.map(|time| Duration::from_secs(time.into()));
    Timeouts {
        keep_alive: (!idle.is_zero()).then_some(KeepAlive { idle, interval, count }),
        user: (user_ms > 0).then(|| Duration::from_millis(user_ms.into())),
    }
}

impl Process {
    /// The kernel's name for an address that the guest uses. The kernel matches names exactly, so
    /// 127.0.0.1 stands for 0.0.0.0, and for every loopback address of a port on which this guest
    /// has a wildcard listener.
    fn on_network(&self, address: SocketAddrV4) -> String {
        let ip = address.ip();
        let port = address.port();
        if ip.is_unspecified() || (ip.is_loopback() && self.sockets.has_wildcard(port)) {
            return on_loopback(SocketAddrV4::new(Ipv4Addr::LOCALHOST, port), self.machine);
        }
        if ip.is_loopback() { on_loopback(address, self.machine) } else { address.to_string() }
    }

    /// Listens at an address in the kernel, and at each of the host's addresses if it is 0.0.0.0.
    /// Returns false at the first address that is taken, and keeps the earlier ones. `prefix` is
    /// `TCP` or `UDP`.
    fn claim(&self, kernel: &mut Kernel, socket: u32, at: Address, prefix: &str) -> bool {
        let mut all = vec![self.on_network(standard(at))];
        if at.ip == 0 {
            all.extend(kernel.addresses(self.host).iter().map(|ip| format!("{ip}:{}", at.port)));
        }
        all.iter()
            .all(|address| kernel.listen(self.host, &format!("{prefix}{address}"), socket).is_ok())
    }

    /// Tells a thread whether a TCP address is free, without keeping the address.
    pub(super) fn bind(&mut self, kernel: &mut Kernel, thread: u32, at: Address) {
        // The address is tested by listening at it. A port of this guest counts as free, because
        // the guest kernel checks conflicts among its own sockets.
        let is_own = |socket: &Socket| match socket {
            Socket::Listener(listener) => listener.port() == at.port,
            _ => false,
        };
        let is_free = self.sockets.open.values().any(is_own) || self.claim(kernel, TRIAL, at, TCP);
        kernel.stop_listening(self.host, TRIAL);
        let reply = Reply { errno: if is_free { 0 } else { EADDRINUSE.0 }, ..Reply::default() };
        self.notify(kernel, &protocol::Event::Answer { thread, reply });
    }

    pub(super) fn listen(&mut self, kernel: &mut Kernel, socket: u32, at: Address, is_udp: bool) {
        // The guest expects no answer. If another process of the host has taken the address since
        // `bind`, or has the same UDP port, this socket receives nothing.
        self.claim(kernel, socket, at, if is_udp { UDP } else { TCP });
        self.sockets
            .open
            .insert(socket, if is_udp { Socket::Udp } else { Socket::Listener(standard(at)) });
    }

    pub(super) fn send_datagram(
        &mut self,
        kernel: &mut Kernel,
        from: Address,
        to: Address,
        bytes: &[u8],
    ) {
        if to != NAME_SERVER {
            let task = || Task::Datagram(Box::new((standard(from), standard(to), bytes.to_vec())));
            kernel.send_datagram(self.host, &format!("{UDP}{}", standard(to)), task);
        } else if let Some(bytes) = dns::respond(bytes, kernel.names()) {
            self.notify(kernel, &protocol::Event::Datagram { from: to, to: from, bytes });
        }
    }

    pub(super) fn connect(&mut self, kernel: &mut Kernel, socket: u32, to: Address) {
        let opened = if to == NAME_SERVER {
            self.notify(kernel, &protocol::Event::Writable { socket });
            Socket::Resolver(Vec::new())
        } else {
            if let Some(dialed) = &mut self.sockets.dialed {
                dialed.insert(socket, false);
            }
            let mut to = standard(to);
            if let Some(relayed) = &mut self.sockets.relayed
                && to.port() == KubernetesPart::RELAY_PORT
            {
                relayed.insert(socket);
                to.set_port(KubernetesPart::API_PORT);
            }
            Socket::Connection(kernel.connect(self.host, self.on_network(to), socket))
        };
        self.sockets.open.insert(socket, opened);
    }

    pub(super) fn send(
        &mut self,
        kernel: &mut Kernel,
        socket: u32,
        bytes: Vec<u8>,
        reports: &mut Vec<Report>,
    ) {
        let bytes = Bytes::from(bytes);
        if self.sockets.is_relayed(socket) {
            return reports.push(Report::Relayed(socket, Traffic::Sent(bytes)));
        }
        reports.extend(self.sockets.tap(socket, || Traffic::Sent(bytes.clone())));
        match self.sockets.open.get_mut(&socket).expect("a guest sends on open sockets") {
            Socket::Connection(id) => {
                kernel.write(*id, bytes);
                if !kernel.poll_writable(*id) {
                    self.post(&protocol::Event::Full { socket });
                }
            }
            Socket::Resolver(received) => {
                received.extend(bytes);
                let bytes = dns::answer(received, kernel.names());
                self.notify(kernel, &protocol::Event::Received { socket, bytes });
            }
            Socket::Listener(_) | Socket::Udp => unreachable!("a guest sends on connections"),
        }
    }

    /// Sends the relay's bytes on a relayed socket, unless the guest has closed it.
    pub fn relay(&self, kernel: &mut Kernel, socket: u32, bytes: Vec<u8>) {
        self.sockets.on_connection(socket, |id| kernel.write(id, bytes.into()));
    }

    /// Gives the guest the relay's bytes on a relayed socket. `None` tells it of a reset.
    pub fn deliver(&mut self, kernel: &mut Kernel, socket: u32, bytes: Option<Vec<u8>>) {
        if self.sockets.is_relayed(socket) {
            let reset = protocol::Event::Closed { socket, errno: ECONNRESET.0 };
            let event = bytes.map_or(reset, |bytes| protocol::Event::Received { socket, bytes });
            self.notify(kernel, &event);
        }
    }

    pub(super) fn close(&mut self, kernel: &mut Kernel, socket: u32, reports: &mut Vec<Report>) {
        if self.sockets.relayed.as_mut().is_some_and(|relayed| relayed.remove(&socket)) {
            reports.push(Report::Relayed(socket, Traffic::Closed));
        }
        reports.extend(self.sockets.tap(socket, || Traffic::Closed));
        if let Some(dialed) = &mut self.sockets.dialed {
            dialed.remove(&socket);
        }
        match self.sockets.open.remove(&socket).expect("a guest closes a socket once") {
            Socket::Listener(_) | Socket::Udp => kernel.stop_listening(self.host, socket),
            Socket::Connection(id) => kernel.close(id),
            Socket::Resolver(_) => {}
        }
    }

    pub(super) fn on_socket(
        &mut self,
        kernel: &mut Kernel,
        event: Event,
        reports: &mut Vec<Report>,
    ) {
        let event = match event {
            Event::Accepted(id) => {
                // The world gives sockets odd numbers, and the guest gives them even ones.
                let socket = 2 * self.sockets.accepted + 1;
                self.sockets.accepted += 1;
                self.sockets.open.insert(socket, Socket::Connection(id));
                // An accepted socket begins with the token of its listener.
                let listener = std::mem::replace(kernel.token(id), socket);
                let from = match self.sockets.open.get(&listener) {
                    Some(Socket::Listener(at)) if at.ip().is_loopback() => Ipv4Addr::LOCALHOST,
                    _ => {
                        let peer = kernel.peer_host(id);
                        kernel.addresses(peer)[0]
                    }
                };
                protocol::Event::Accepted { listener, socket, from: from.to_bits() }
            }
            Event::Writable(id) => {
                let socket = *kernel.token(id);
                reports
                    .extend(self.sockets.tap(socket, || Traffic::Connected(kernel.peer_host(id))));
                protocol::Event::Writable { socket }
            }
            Event::Bytes(id, bytes) => {
                let socket = *kernel.token(id);
                if self.sockets.is_relayed(socket) {
                    kernel.consume(id, bytes.len() as _);
                    return reports.push(Report::Relayed(socket, Traffic::Received(bytes)));
                }
                reports.extend(self.sockets.tap(socket, || Traffic::Received(bytes.clone())));
                protocol::Event::Received { socket, bytes: bytes.into() }
            }
            Event::Closed(id, reason) => {
                let errno = match reason {
                    CloseReason::Eof => 0,
                    CloseReason::TimedOut => ETIMEDOUT.0,
                    CloseReason::Reset => ECONNRESET.0,
                    CloseReason::Refused => ECONNREFUSED.0,
                };
                let socket = *kernel.token(id);
                reports.extend(self.sockets.tap(socket, || Traffic::Closed));
                if self.sockets.is_relayed(socket) {
                    reports.push(Report::Relayed(socket, Traffic::Closed));
                }
                protocol::Event::Closed { socket, errno }
            }
            Event::Task(Task::Datagram(datagram)) => {
                let (from, to, bytes) = *datagram;
                let [from, to] =
                    [from, to].map(|end| Address { ip: end.ip().to_bits(), port: end.port() });
                protocol::Event::Datagram { from, to, bytes }
            }
            other => unreachable!("{other:?} is not of a socket"),
        };
        self.notify(kernel, &event);
    }
}
