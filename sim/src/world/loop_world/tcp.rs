//! Connections between members as their kernels have them, where bytes travel (`option
//! wire=bytes`). What is dialed, said, read and given up is decided by what runs in the process
//! beside the member (`detcd_wire::node`); here is what becomes of it between hosts.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use detcd::config::Config;
use detcd_wire::node::PeerConnections;

use super::packet::ProcessRef;

/// So much may be on its way to a socket, or wait there to be read, before its peer has to wait.
const ROOM_BYTES: usize = 64 << 10;

/// What connects a process to its peers.
#[derive(Debug)]
pub struct PeerSide {
    pub connections: PeerConnections,
    /// The last number that a connection got.
    pub last: u32,
}

impl PeerSide {
    pub fn new(config: &Config) -> PeerSide {
        let dial_timeout_ns = config.dial_timeout().as_nanos() as u64;
        PeerSide { connections: PeerConnections::new(dial_timeout_ns), last: 0 }
    }
}

/// One end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SocketRef {
    connection: u32,
    /// 0 for who called, 1 for who was called.
    end: usize,
}

impl SocketRef {
    /// The other end.
    pub fn peer(self) -> SocketRef {
        SocketRef { end: 1 - self.end, ..self }
    }
}

/// What travels to a socket.
#[derive(Clone, Debug)]
pub enum Segment {
    /// What was written.
    Bytes(Bytes),
    /// Nothing more comes.
    End,
    /// The connection is gone, with what was not read.
    Reset,
    /// There is room for more.
    Room,
}

/// Whose a socket is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Holder {
    /// The kernel's: its process has not heard of it.
    Kernel,
    /// The process's, which calls it by this number.
    Process(u32),
    /// It is closed.
    Nobody,
}

/// A socket.
#[derive(Debug)]
pub struct Socket {
    /// The process that has it.
    pub at: ProcessRef,
    holder: Holder,
    /// What has arrived and was not read.
    pub received: BytesMut,
    /// Nothing comes behind that.
    pub is_ended: bool,
    /// When what was sent to it last arrives.
    pub last_arrival: u64,
    /// Sent to it, and not read.
    unread: usize,
    /// Its peer waits for room.
    is_awaited: bool,
}

impl Socket {
    fn new(at: ProcessRef, holder: Holder) -> Socket {
        Socket {
            at,
            holder,
            received: BytesMut::new(),
            is_ended: false,
            last_arrival: 0,
            unread: 0,
            is_awaited: false,
        }
    }

    /// What its process calls it.
    pub fn number(&self) -> Option<u32> {
        if let Holder::Process(number) = self.holder { Some(number) } else { None }
    }

    /// Whether it has come to a process that has not heard of it.
    pub fn is_new(&self) -> bool {
        self.holder == Holder::Kernel
    }

    /// Whether more may be sent to it. If not, its peer is to be told when that changes.
    pub fn takes(&mut self) -> bool {
        self.is_awaited = self.unread >= ROOM_BYTES;
        !self.is_awaited
    }

    /// So much was sent to it.
    pub fn sent(&mut self, bytes: usize) {
        self.unread += bytes;
    }

    /// So much was read. True if its peer waits for that.
    pub fn read(&mut self, bytes: usize) -> bool {
        self.unread = self.unread.saturating_sub(bytes);
        self.unread < ROOM_BYTES && std::mem::take(&mut self.is_awaited)
    }
}

/// Who called, and who was called, once that one has answered.
type Ends = [Option<Socket>; 2];

/// All connections between members.
#[derive(Debug, Default)]
pub struct Tcp {
    connections: BTreeMap<u32, Ends>,
    /// By their processes, and what these call them.
    names: BTreeMap<(ProcessRef, u32), SocketRef>,
    last: u32,
}

impl Tcp {
    /// A process calls somebody.
    pub fn call(&mut self, at: ProcessRef, number: u32) -> SocketRef {
        self.last += 1;
        let name = SocketRef { connection: self.last, end: 0 };
        self.connections.insert(self.last, [Some(Socket::new(at, Holder::Process(number))), None]);
        self.names.insert((at, number), name);
        name
    }

    /// The call has reached a process: from `since` on both sides may write.
    pub fn answer(&mut self, caller: SocketRef, at: ProcessRef, since: u64) {
        if let Some(ends) = self.connections.get_mut(&caller.connection) {
            ends[1] = Some(Socket::new(at, Holder::Kernel));
            ends.iter_mut().flatten().for_each(|socket| socket.last_arrival = since);
        }
    }

    /// A process takes who called it, and says by what number.
    pub fn accept(&mut self, name: SocketRef, number: u32) {
        if let Some(socket) = self.socket(name) {
            socket.holder = Holder::Process(number);
            let at = socket.at;
            self.names.insert((at, number), name);
        }
    }

    /// The socket that a process calls by this number.
    pub fn find(&self, at: ProcessRef, number: u32) -> Option<SocketRef> {
        self.names.get(&(at, number)).copied()
    }

    /// Where things to this end go, also once it is closed and its peer does not know.
    pub fn end(&mut self, name: SocketRef) -> Option<&mut Socket> {
        self.connections.get_mut(&name.connection)?[name.end].as_mut()
    }

    /// A socket, until it is closed.
    pub fn socket(&mut self, name: SocketRef) -> Option<&mut Socket> {
        self.end(name).filter(|socket| socket.holder != Holder::Nobody)
    }

    /// Closes a socket.
    pub fn close(&mut self, name: SocketRef) {
        let Some(socket) = self.socket(name) else { return };
        let (at, number) = (socket.at, socket.number());
        socket.holder = Holder::Nobody;
        if let Some(number) = number {
            self.names.remove(&(at, number));
        }
        if self.socket(name.peer()).is_none() {
            self.connections.remove(&name.connection);
        }
    }

    /// The ends for which a test holds, with their peers' places.
    fn select(&self, test: impl Fn(&Socket, Option<usize>) -> bool) -> Vec<SocketRef> {
        let mut found = Vec::new();
        for (connection, ends) in &self.connections {
            for (end, socket) in ends.iter().enumerate() {
                let peer = ends[1 - end].as_ref().map(|peer| peer.at.place);
                if socket.as_ref().is_some_and(|socket| test(socket, peer)) {
                    found.push(SocketRef { connection: *connection, end });
                }
            }
        }
        found
    }

    /// What a process has open.
    pub fn of(&self, at: ProcessRef) -> Vec<SocketRef> {
        self.select(|socket, _| socket.at == at && socket.holder != Holder::Nobody)
    }

    /// What is open at one place, on connections to another.
    pub fn between(&self, place: usize, other: usize) -> Vec<SocketRef> {
        self.select(|socket, peer| {
            socket.at.place == place && socket.holder != Holder::Nobody && peer == Some(other)
        })
    }

    /// What is gone at a place, while its peers wait for what they sent there to be taken.
    pub fn half_open_at(&self, place: usize) -> Vec<SocketRef> {
        self.select(|socket, _| {
            socket.at.place == place && socket.holder == Holder::Nobody && socket.unread > 0
        })
    }

    /// What travels from one place to another arrives at `by` at the latest.
    pub fn expedite(&mut self, from: usize, to: usize, by: u64) {
        for name in self.select(|socket, peer| socket.at.place == to && peer == Some(from)) {
            if let Some(socket) = self.end(name) {
                socket.last_arrival = socket.last_arrival.min(by);
            }
        }
    }

    /// When what one place has sent to another has arrived.
    pub fn last_arrival(&mut self, from: usize, to: usize) -> Option<u64> {
        let all = self.between(to, from);
        all.into_iter().filter_map(|name| Some(self.socket(name)?.last_arrival)).max()
    }
}
