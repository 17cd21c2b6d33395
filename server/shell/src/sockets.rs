//! The connections of the process, by the numbers that its node gives them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use detcd::report::LogLine;
use detcd::time::Now;
use detcd_wire::client::MetricsRequest;
use detcd_wire::node::Node;
use detcd_wire::tls::{Lookup, Session};
use mio::event::Event;
use mio::{Registry, Token};

use crate::admission::Caller;
use crate::event_sources::CONNECTIONS;
use crate::metrics::figures;
use crate::resolver::Dials;
use crate::socket::{READ_BYTES, Socket, Stream, TURN_BYTES};

/// How long a TLS handshake may take, as in etcd.
const HANDSHAKE_NS: u64 = 10_000_000_000;

/// How long the other end has to close, once all is written.
const LINGER_NS: u64 = 1_000_000_000;

/// What the other end has only so much time for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Awaited {
    Handshake,
    Close,
}

/// All connections.
#[derive(Debug)]
pub struct Sockets {
    registry: Registry,
    sockets: BTreeMap<u32, Socket>,
    /// Those that may have something to read.
    readable: BTreeSet<u32>,
    /// Those that may have room to write.
    writable: BTreeSet<u32>,
    /// Until when which connection waits for what. Those that were met stay until they are due.
    deadlines: BTreeSet<(u64, u32, Awaited)>,
    buffer: Vec<u8>,
    /// Which addresses of peers are reachable.
    pub dials: Dials,
    /// Who waits for a profile of so much time.
    pub profiles: Vec<(u32, Duration)>,
    /// Who waits for name servers; `looked_up` follows.
    pub lookups: Vec<(u32, Lookup)>,
    /// What the log is to say of those who stayed out.
    pub rejections: Vec<LogLine>,
}

/// Tells the node what was received, as far as it listens.
fn hear(node: &mut Node, number: u32, socket: &mut Socket, now: Now) {
    if socket.is_lingering {
        return socket.input.clear();
    }
    if socket.caller.is_some() {
        return;
    }
    if !socket.input.is_empty()
        && node.asks_name(number)
        && let Some(name) = socket.certified_name()
    {
        node.certified(number, name);
    }
    node.receive(number, &mut socket.input, now);
}

impl Sockets {
    /// There are none.
    pub fn new(registry: Registry) -> Sockets {
        Sockets {
            registry,
            sockets: BTreeMap::new(),
            readable: BTreeSet::new(),
            writable: BTreeSet::new(),
            deadlines: BTreeSet::new(),
            buffer: vec![0; READ_BYTES],
            dials: Dials::default(),
            profiles: Vec::new(),
            lookups: Vec::new(),
            rejections: Vec::new(),
        }
    }

    /// Watches a connection, which may have TLS, and then a caller who is not let in yet.
    pub fn add(
        &mut self,
        number: u32,
        stream: Stream,
        tls: Option<Session>,
        caller: Option<Caller>,
        now_ns: u64,
    ) -> io::Result<()> {
        let token = Token(CONNECTIONS + number as usize);
        let mut socket = Socket::new(stream, tls, &self.registry, token)?;
        socket.caller = caller.map(Box::new);
        if socket.is_handshaking() {
            self.deadlines.insert((now_ns + HANDSHAKE_NS, number, Awaited::Handshake));
        }
        self.sockets.insert(number, socket);
        self.writable.insert(number);
        Ok(())
    }

    /// A socket may be read or written.
    pub fn wake(&mut self, number: u32, event: &Event) {
        if let Some(socket) = self.sockets.get_mut(&number) {
            socket.wake(event);
            self.readable.insert(number);
            self.writable.insert(number);
        }
    }

    /// Closes a connection, if it still stands.
    pub fn close(&mut self, number: u32) {
        self.sockets.remove(&number);
    }

    /// Whether somebody has more to say, or to be told, than fits into a turn.
    pub fn has_more(&self) -> bool {
        !self.readable.is_empty() || !self.writable.is_empty()
    }

    /// How many are open.
    pub fn count(&self) -> usize {
        self.sockets.len()
    }

    /// When `expire` is due.
    pub fn next_deadline_ns(&self) -> u64 {
        self.deadlines.first().map_or(u64::MAX, |(at_ns, ..)| *at_ns)
    }

    /// Closes those that have waited too long.
    fn expire(&mut self, node: &mut Node, now: Now) {
        while self.next_deadline_ns() <= now.monotonic.as_nanos()
            && let Some((_, number, awaited)) = self.deadlines.pop_first()
        {
            let is_late = |socket: &Socket| awaited == Awaited::Close || socket.is_handshaking();
            if self.sockets.get(&number).is_some_and(is_late) {
                self.lost(node, number, "i/o timeout", now);
            }
        }
    }

    /// Reads what others say, each in its turn.
    pub fn read(&mut self, node: &mut Node, now: Now) {
        for number in std::mem::take(&mut self.readable) {
            let Some(socket) = self.sockets.get_mut(&number) else { continue };
            if !node.wants_read(number) && !socket.is_lingering {
                // It is read again once something was written, which may be never.
                if socket.is_broken {
                    self.lost(node, number, "connection reset by peer", now);
                }
                continue;
            }
            let read = socket.read(&mut self.buffer).and_then(|()| socket.admit());
            let read =
                read.map(|lookup| self.lookups.extend(lookup.map(|lookup| (number, lookup))));
            hear(node, number, socket, now);
            if socket.wants_write() {
                self.writable.insert(number);
            }
            match read {
                Err(error) => self.lost(node, number, &error.to_string(), now),
                Ok(()) if socket.is_finished => self.lost(node, number, "EOF", now),
                Ok(()) if socket.may_read() => drop(self.readable.insert(number)),
                Ok(()) => {}
            }
        }
        self.expire(node, now);
    }

    /// Name servers have told whether a caller is let in.
    pub fn looked_up(&mut self, node: &mut Node, number: u32, found: Result<(), String>, now: Now) {
        let Some(socket) = self.sockets.get_mut(&number) else { return };
        match found {
            Ok(()) => {
                socket.caller = None;
                self.readable.insert(number);
            }
            Err(why) => self.lost(node, number, &why, now),
        }
    }

    fn lost(&mut self, node: &mut Node, number: u32, why: &str, now: Now) {
        node.closed(number, why, now);
        let caller = self.sockets.remove(&number).and_then(|socket| socket.caller);
        self.rejections.extend(caller.map(|caller| caller.rejection(why)));
    }

    /// Writes what others are told, each in its turn.
    pub fn write(&mut self, node: &mut Node, now: Now) {
        let mut writable = node.take_touched();
        writable.append(&mut self.writable);
        // Many large answers share a turn, or peers would wait for all of them.
        let share = (4 * TURN_BYTES / writable.len().max(4)).max(READ_BYTES);
        for number in writable {
            let Some(socket) = self.sockets.get_mut(&number) else { continue };
            if socket.is_lingering {
                continue;
            }
            let mut total = 0;
            let end = loop {
                // What came while an answer was awaited has its turn now.
                hear(node, number, socket, now);
                match node.take_wanted(number) {
                    Some(MetricsRequest::Profile(time)) => self.profiles.push((number, time)),
                    Some(wanted) => node.provide_metrics(number, wanted, &figures(wanted), now),
                    None => {}
                }
                let Some(output) = node.output(number, now) else { break Some("closed".into()) };
                match socket.write(output) {
                    Ok(0) if output.is_empty() && !socket.has_unsent() && node.is_over(number) => {
                        break socket.linger().err().map(|error| error.to_string());
                    }
                    Ok(0) => break None,
                    Ok(written) => {
                        node.wrote(number, written, now);
                        self.dials.succeeded(number);
                        total += written;
                        if total > share {
                            self.writable.insert(number);
                            break None;
                        }
                    }
                    Err(error) => break Some(error.to_string()),
                }
            };
            match end {
                Some(why) => self.lost(node, number, &why, now),
                None if socket.is_lingering => {
                    let until_ns = now.monotonic.as_nanos() + LINGER_NS;
                    self.deadlines.insert((until_ns, number, Awaited::Close));
                    self.readable.insert(number);
                }
                None if socket.may_read() && node.wants_read(number) => {
                    self.readable.insert(number);
                }
                None => {}
            }
        }
    }
}
