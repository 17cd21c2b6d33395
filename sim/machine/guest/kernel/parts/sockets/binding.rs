//! Binds sockets to addresses, and finds Unix sockets by their names.

use alloc::format;
use alloc::string::String;

use super::addresses::{LOOPBACK_6, Name};
use super::{SOCK_DGRAM, SOCK_STREAM, Socket, SocketCalls};
use crate::abi::*;
use crate::outcome::{DescriptionId, Outcome, Stop, done, refuse};
use crate::protocol::{Address, Call, FileOperation};

impl SocketCalls<'_> {
    pub fn bind(&mut self, descriptor: u64, address: u64, length: u64) -> Outcome {
        let id = self.hold_socket(descriptor)?;
        if self.socket(id).local != Name::None {
            return Err(EINVAL.into());
        }
        let name = match Name::read(self.socket(id).family, address, length) {
            Err(ENETUNREACH) => return Err(EADDRNOTAVAIL.into()),
            // An empty name asks for autobind, which assigns an abstract name (unix(7)).
            Ok(Name::Unix(name)) if name.is_empty() => Name::Unix(format!("\0{id:05x}").into()),
            name => name?,
        };
        if let Name::Ip(address) = name {
            // An application may bind only the wildcard or an address of its host, while a server
            // may bind any address.
            if !(address.ip == 0 || self.is_own(address.ip) || self.program.is_server) {
                return Err(EADDRNOTAVAIL.into());
            }
            if address.port != 0 && self.socket(id).kind == SOCK_STREAM {
                // Another guest on this host may use the port, which only the world knows.
                self.scheduler.clock_mut().hurry();
                self.world.ask(self.scheduler, |thread| Call::Bind { thread, address })?;
            }
            return self.bind_to(id, address);
        }
        if let Some(path) = self.path_of(&name) {
            let mode = S_IFSOCK | (0o777 & !self.processes.current().settings.umask);
            let make = || FileOperation::Make { path, mode, target: String::new() };
            self.socket_mut(id).inode = match self.world.on_disk(self.scheduler, make) {
                Err(Stop::Errno(EEXIST)) => return Err(EADDRINUSE.into()),
                made => made?.status.map(|status| status.inode),
            };
        } else if name != Name::None && self.find_named(id, &name).is_ok() {
            return Err(EADDRINUSE.into());
        }
        let socket = self.socket_mut(id);
        socket.local = name;
        socket.is_bound = true;
        Ok(0)
    }

    /// Binds an internet socket to an address, and chooses an ephemeral port if the port is 0.
    fn bind_to(&mut self, id: DescriptionId, mut address: Address) -> Outcome {
        if address.port == 0 {
            address.port = self.sockets.free_port()?;
        }
        let socket = self.socket_mut(id);
        socket.local = Name::Ip(address);
        socket.is_bound = true;
        let outcome = self.require_free(id);
        let socket = self.socket_mut(id);
        if outcome.is_err() {
            socket.local = Name::None;
            socket.is_bound = false;
        } else if socket.kind == SOCK_DGRAM {
            self.announce(id);
        }
        outcome
    }

    /// Gives an internet socket a port, unless it has one. Returns its address, with `ip` in place
    /// of the unspecified address.
    pub(super) fn bind_implicitly(&mut self, id: DescriptionId, ip: u32) -> Outcome<Address> {
        if self.socket(id).local == Name::None {
            self.bind_to(id, Address::default())?;
        }
        let Name::Ip(address) = self.socket(id).local else { unreachable!("it is bound") };
        Ok(if address.ip == 0 { Address { ip, ..address } } else { address })
    }

    /// Fails with EADDRINUSE if the socket's address conflicts with that of another socket. Two
    /// sockets may share an address if both have SO_REUSEADDR, and the other one does not listen.
    pub(super) fn require_free(&self, id: DescriptionId) -> Outcome {
        let own = self.socket(id);
        let shares = |other: &Socket| {
            own.options.reuses_address() && other.options.reuses_address() && !other.is_listener()
        };
        let rivals = self.sockets.all.select(|other| other.overlaps(own) && !shares(other));
        // A bound socket overlaps itself, which is no conflict.
        if rivals.iter().all(|rival| *rival == id) {
            Ok(0)
        } else if own.options.reuses_port() {
            refuse("share a port with SO_REUSEPORT", EADDRINUSE)
        } else {
            Err(EADDRINUSE.into())
        }
    }

    /// Registers a socket with the world, so that other hosts can reach it. They use only IPv4, so
    /// an IPv6-only socket is left out.
    pub(super) fn announce(&mut self, id: DescriptionId) {
        let Socket { local: Name::Ip(address), kind, ref options, .. } = *self.socket(id) else {
            return;
        };
        if !options.is_v6_only() && address.ip != LOOPBACK_6 {
            let socket = self.sockets.register(id);
            self.tell(&Call::Listen { socket, address, is_udp: kind == SOCK_DGRAM });
        }
    }

    /// The absolute path of a Unix socket's name, unless that is abstract.
    fn path_of(&self, name: &Name) -> Option<String> {
        match name {
            Name::Unix(name) if !name.starts_with(&[0]) => {
                Some(self.processes.current().absolute(&String::from_utf8_lossy(name)))
            }
            _ => None,
        }
    }

    /// The Unix socket with this name, for a socket that wants to reach it. Fails with
    /// ECONNREFUSED if no socket has the name, and with EPROTOTYPE if the types differ. A path is
    /// looked up by the world, so the call may block.
    pub(super) fn find_named(&mut self, id: DescriptionId, name: &Name) -> Outcome<DescriptionId> {
        let kind = self.socket(id).kind;
        let found = match self.path_of(name) {
            // The host has no syslog daemon.
            Some(path) if path == "/dev/log" => return Err(ENOENT.into()),
            // This is a retry, after the world has followed a link out of its own files. Asking
            // again would only get the same answer.
            Some(_) if self.scheduler.call().path.is_some() => {
                return refuse("reach a socket through a link into /dev or /proc", ENOENT);
            }
            Some(path) => {
                let stat = || FileOperation::Stat { path, follows: true };
                let reply = self.world.on_disk(self.scheduler, stat)?;
                let inode = reply.status.expect("the world has found it").inode;
                self.sockets.all.select(|other| other.inode == Some(inode))
            }
            None => self
                .sockets
                .all
                .select(|other| other.is_bound && other.local == *name && other.kind == kind),
        };
        let found = *found.first().ok_or(ECONNREFUSED)?;
        if self.socket(found).kind == kind { Ok(found) } else { Err(EPROTOTYPE.into()) }
    }

    pub fn getsockname(&mut self, descriptor: u64, to: u64, length: u64) -> Outcome {
        let id = self.hold_socket(descriptor)?;
        let Socket { family, local, .. } = self.socket(id);
        done(local.write(*family, to, length))
    }

    pub fn getpeername(&mut self, descriptor: u64, to: u64, length: u64) -> Outcome {
        let id = self.hold_socket(descriptor)?;
        let Socket { family, remote, is_connected, .. } = self.socket(id);
        if !is_connected {
            return Err(ENOTCONN.into());
        }
        done(remote.write(*family, to, length))
    }
}
