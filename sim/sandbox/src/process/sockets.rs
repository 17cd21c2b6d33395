//! A guest's sockets on the kernel's TCP. The guest's number for each is its token.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};

use detsim_guest::protocol::{self, Address, Reply};
use detsim_kernel::net::{CloseReason, SocketId};

use super::{Process, address_of, dns};
use crate::{Event, Kernel};

const EADDRINUSE: i32 = 98;
const ECONNRESET: i32 = 104;
const ECONNREFUSED: i32 = 111;

#[derive(Debug)]
enum Socket {
    Listener(SocketAddrV4),
    Connection(SocketId),
    /// A connection to the name server, with the part of a query that has come.
    Resolver(Vec<u8>),
}

#[derive(Debug, Default)]
pub struct Sockets {
    open: BTreeMap<u32, Socket>,
    accepted: u32,
}

impl Sockets {
    pub fn on_connection(&self, socket: u32, act: impl FnOnce(SocketId)) {
        if let Some(Socket::Connection(id)) = self.open.get(&socket) {
            act(*id);
        }
    }

    /// Whether it listens at all its addresses with this port.
    fn has_wildcard(&self, port: u16) -> bool {
        let wildcard = SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, port);
        self.open.values().any(|it| matches!(it, Socket::Listener(at) if *at == wildcard))
    }
}

fn standard(address: Address) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::from_bits(address.ip), address.port)
}

impl Process {
    /// All hosts share one loopback, as members on one machine do. A wildcard stands for the host's
    /// own address.
    fn on_network(&self, address: SocketAddrV4) -> String {
        let (ip, port) = (address.ip(), address.port());
        let is_own = ip.is_unspecified() || ip.is_loopback() && self.sockets.has_wildcard(port);
        SocketAddrV4::new(if is_own { address_of(self.host) } else { *ip }, port).to_string()
    }

    pub(super) fn listen(&mut self, kernel: &mut Kernel, thread: u32, socket: u32, at: Address) {
        let errno = match kernel.listen(self.host, &self.on_network(standard(at)), socket) {
            Ok(()) => 0,
            Err(_) => EADDRINUSE,
        };
        self.sockets.open.insert(socket, Socket::Listener(standard(at)));
        self.notify(
            kernel,
            &protocol::Event::Answer { thread, reply: Reply { errno, ..Reply::default() } },
        );
    }

    pub(super) fn connect(&mut self, kernel: &mut Kernel, socket: u32, to: Address) {
        let opened = if standard(to) == dns::SERVER {
            self.notify(kernel, &protocol::Event::Writable { socket });
            Socket::Resolver(Vec::new())
        } else {
            Socket::Connection(kernel.connect(self.host, self.on_network(standard(to)), socket))
        };
        self.sockets.open.insert(socket, opened);
    }

    pub(super) fn send(&mut self, kernel: &mut Kernel, socket: u32, bytes: Vec<u8>) {
        match self.sockets.open.get_mut(&socket).expect("a guest sends on open sockets") {
            Socket::Connection(id) => {
                kernel.write(*id, bytes.into());
                if !kernel.is_writable(*id) {
                    self.post(&protocol::Event::Full { socket });
                }
            }
            Socket::Resolver(received) => {
                received.extend(bytes);
                let bytes = dns::answer(received, kernel.names());
                self.notify(kernel, &protocol::Event::Received { socket, bytes });
            }
            Socket::Listener(_) => unreachable!("a guest sends on connections"),
        }
    }

    pub(super) fn close(&mut self, kernel: &mut Kernel, socket: u32) {
        match self.sockets.open.remove(&socket).expect("a guest closes a socket once") {
            Socket::Listener(_) => kernel.stop_listening(self.host, socket),
            Socket::Connection(id) => kernel.close(id),
            Socket::Resolver(_) => {}
        }
    }

    pub(super) fn on_socket(&mut self, kernel: &mut Kernel, event: Event) {
        let event = match event {
            Event::Accepted(id) => {
                let socket = 2 * self.sockets.accepted + 1;
                self.sockets.accepted += 1;
                self.sockets.open.insert(socket, Socket::Connection(id));
                let listener = std::mem::replace(kernel.token(id), socket);
                protocol::Event::Accepted {
                    listener,
                    socket,
                    from: address_of(kernel.peer_host(id)).to_bits(),
                }
            }
            Event::Writable(id) => protocol::Event::Writable { socket: *kernel.token(id) },
            Event::Bytes(id, bytes) => {
                protocol::Event::Received { socket: *kernel.token(id), bytes: bytes.into() }
            }
            Event::Closed(id, reason) => {
                let errno = match reason {
                    CloseReason::Eof => 0,
                    CloseReason::Reset => ECONNRESET,
                    CloseReason::Refused => ECONNREFUSED,
                };
                protocol::Event::Closed { socket: *kernel.token(id), errno }
            }
            other => unreachable!("{other:?} is not of a socket"),
        };
        self.notify(kernel, &event);
    }
}
