//! The sockets of the process, keyed by the node's connection numbers.
//!
//! The event loop in `process` calls `shake_hands` once in each iteration, or **turn**, and `read`
//! and `write` once in each of the turn's steps. Each call has a budget of time or bytes, so that
//! no connection can starve the others. What a call leaves over waits for the next one.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use detcd::report::LogLine;
use detcd::time::{Monotonic, Now};
use detcd_tls::{Lookup, Session};
use detcd_wire::client::MetricsRequest;
use detcd_wire::node::{EOF, Node};
use mio::event::Event;
use mio::{Registry, Token};

use crate::clock::Clock;
use crate::net::chooser::AddressChooser;
use crate::net::event_sources::FIRST_CONNECTION_TOKEN;
use crate::net::socket::{READ_BYTES, Security, Socket, Stream, TURN_BYTES};
use crate::security::admission::Caller;
use crate::telemetry::metrics::process_metrics;

/// How long a TLS handshake may take, as in etcd.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a turn of the loop may spend on handshakes. Each handshake signs and verifies a
/// certificate chain, which takes a millisecond or more, and a thousand clients may connect at
/// once.
const TURN_HANDSHAKE_TIME: Duration = Duration::from_millis(5);

/// How long one call of `Sockets::read` may spend reading from clients. Decoding takes time, and so
/// does freeing what was queued for a connection that has closed.
const TURN_READ_TIME: Duration = Duration::from_millis(10);

/// How many bytes one call of `Sockets::write` writes to backlogged connections. It also determines
/// a connection's **share**, which is how much it may write before the others get to write.
const TURN_BACKLOG_BYTES: usize = 4 * TURN_BYTES;

/// How long one call of `Sockets::write` may spend on each of its two phases: clients with new
/// output, and backlogged connections. Bytes alone do not bound the time: encoding small keys as
/// JSON takes 30 ms per megabyte, and rendering the metrics takes 1 ms.
const TURN_WRITE_TIME: Duration = Duration::from_millis(10);

/// How long the remote end has to close a connection after this end has shut down its write side.
const LINGER_TIME: Duration = Duration::from_secs(1);

/// The event that a deadline waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Awaited {
    Handshake,
    Close,
}

/// All connections.
///
/// `profiles`, `lookups`, `upgrades` and `rejections` hold work that needs threads, TLS files or
/// the log, which this type does not own. `Process::run_steps` drains all four in every step.
#[derive(Debug)]
pub struct Sockets {
    registry: Registry,
    sockets: BTreeMap<u32, Socket>,
    /// Connections that may be readable. Clients take turns, from `next_reader` on.
    readable: BTreeSet<u32>,
    next_reader: u32,
    /// Readable connections whose handshake waits for its turn. They are served in order of their
    /// numbers: peers first, then clients in order of arrival.
    handshakes: BTreeSet<u32>,
    /// Connections that may be writable.
    writable: BTreeSet<u32>,
    /// Connections that have written their share and have more. They take turns, from `next_writer`
    /// on.
    backlogged: BTreeSet<u32>,
    next_writer: u32,
    /// Deadline, connection and awaited event. An entry stays until its deadline, even if the event
    /// has happened.
    deadlines: BTreeSet<(Monotonic, u32, Awaited)>,
    buffer: Vec<u8>,
    /// Remembers which addresses of peers could not be dialed.
    pub chooser: AddressChooser,
    /// Pending profile requests: connection and duration.
    pub profiles: Vec<(u32, Duration)>,
    /// Pending DNS checks. Their results go to `caller_checked`.
    pub lookups: Vec<(u32, Lookup)>,
    /// Connections that have turned out to use TLS. They go to `secure` before the next read.
    pub upgrades: Vec<(u32, Caller)>,
    /// Log lines for rejected connections.
    pub rejections: Vec<LogLine>,
}

/// Passes received bytes to the node, once the connection is admitted.
fn deliver_input(node: &mut Node, number: u32, socket: &mut Socket, now: Now) {
    if socket.is_lingering {
        socket.input.clear();
        return;
    }
    if socket.caller.is_some() {
        return;
    }
    if !socket.input.is_empty()
        && node.needs_common_name(number)
        && let Some(name) = socket.certified_name()
    {
        node.certified(number, name);
    }
    node.receive(number, &mut socket.input, now);
}

/// Round-robin order: the numbers from `first` on, and then the numbers below `first`.
fn in_turn(numbers: &BTreeSet<u32>, first: u32) -> impl Iterator<Item = u32> {
    numbers.range(first..).chain(numbers.range(..first)).copied()
}

impl Sockets {
    /// Creates an empty set.
    pub fn new(registry: Registry) -> Sockets {
        Sockets {
            registry,
            sockets: BTreeMap::new(),
            readable: BTreeSet::new(),
            next_reader: 0,
            handshakes: BTreeSet::new(),
            writable: BTreeSet::new(),
            backlogged: BTreeSet::new(),
            next_writer: 0,
            deadlines: BTreeSet::new(),
            buffer: vec![0; READ_BYTES],
            chooser: AddressChooser::default(),
            profiles: Vec::new(),
            lookups: Vec::new(),
            upgrades: Vec::new(),
            rejections: Vec::new(),
        }
    }

    /// Registers a connection with its TCP keepalive time, and the TLS session of a dial.
    ///
    /// # Errors
    ///
    /// If TCP keepalive cannot be set, or the poll refuses the socket.
    pub fn add(
        &mut self,
        number: u32,
        stream: Stream,
        keep_alive: Duration,
        tls: Option<Session>,
        now: Monotonic,
    ) -> io::Result<()> {
        let token = Token(FIRST_CONNECTION_TOKEN + number as usize);
        let socket = Socket::new(stream, tls, keep_alive, &self.registry, token)?;
        if socket.is_handshaking() {
            self.deadlines.insert((now.after(HANDSHAKE_TIMEOUT), number, Awaited::Handshake));
        }
        self.sockets.insert(number, socket);
        self.writable.insert(number);
        Ok(())
    }

    /// Lets the first byte of an inbound connection decide whether it uses TLS.
    pub fn detect_tls(&mut self, number: u32, caller: Caller) {
        if let Some(socket) = self.sockets.get_mut(&number) {
            socket.undecided = Some(Box::new(caller));
        }
    }

    /// Begins TLS on an inbound connection, which is admitted after its handshake.
    pub fn secure(&mut self, number: u32, tls: Session, caller: Caller, now: Monotonic) {
        let Some(socket) = self.sockets.get_mut(&number) else { return };
        socket.secure(tls, caller);
        self.deadlines.insert((now.after(HANDSHAKE_TIMEOUT), number, Awaited::Handshake));
        self.readable.insert(number);
    }

    /// Records a readiness event.
    pub fn wake(&mut self, number: u32, event: &Event) {
        if let Some(socket) = self.sockets.get_mut(&number) {
            socket.wake(event);
            self.readable.insert(number);
            self.writable.insert(number);
        }
    }

    /// Closes a connection if it is still open.
    pub fn close(&mut self, number: u32) {
        self.sockets.remove(&number);
    }

    /// Whether reads or writes are left over for the next turn.
    pub fn has_more(&self) -> bool {
        let waiting = [&self.readable, &self.handshakes, &self.writable, &self.backlogged];
        waiting.iter().any(|numbers| !numbers.is_empty())
    }

    /// The number of open connections.
    pub fn count(&self) -> usize {
        self.sockets.len()
    }

    /// When `expire` is due.
    pub fn next_deadline(&self) -> Monotonic {
        self.deadlines.first().map_or(Monotonic::NEVER, |(at, ..)| *at)
    }

    /// Closes connections whose handshake or linger deadline has passed.
    fn expire(&mut self, node: &mut Node, now: Now) {
        while self.next_deadline() <= now.monotonic
            && let Some((_, number, awaited)) = self.deadlines.pop_first()
        {
            // A lingering socket that still exists has not been closed by the remote end.
            let is_pending = |socket: &Socket| awaited == Awaited::Close || socket.is_handshaking();
            if self.sockets.get(&number).is_some_and(is_pending) {
                self.close_and_report(node, number, "i/o timeout", now);
            }
        }
    }

    /// Reads a bounded amount from each readable peer, and from as many clients as
    /// `TURN_READ_TIME` allows. Leaves handshakes to `shake_hands`.
    pub fn read(&mut self, node: &mut Node, clock: Clock) {
        let now = clock.now();
        let readable = std::mem::take(&mut self.readable);
        // Clients must wait if the member is behind with its inputs, or once the time is used up.
        // The time limit spares the first connection, so that every call makes progress.
        let mut defers_clients = node.core.is_behind();
        for (index, number) in in_turn(&readable, self.next_reader).enumerate() {
            if !defers_clients
                && index > 0
                && clock.monotonic().since(now.monotonic) >= TURN_READ_TIME
            {
                defers_clients = true;
                self.next_reader = number;
            }
            if self.sockets.get(&number).is_some_and(Socket::is_handshaking) {
                self.handshakes.insert(number);
            } else if defers_clients && node.is_client(number) {
                self.readable.insert(number);
            } else {
                self.read_from(number, node, now);
            }
        }
        self.expire(node, now);
    }

    /// Continues as many handshakes as a turn has time for, and at least one.
    pub fn shake_hands(&mut self, node: &mut Node, clock: Clock) {
        // The clock is read only if there is a handshake, because most turns have none.
        let mut first_began = None;
        while let Some(number) = self.handshakes.pop_first() {
            let now = clock.now();
            self.read_from(number, node, now);
            // A request may have waited for the handshake, and no further event announces its end.
            self.writable.insert(number);
            let began = *first_began.get_or_insert(now.monotonic);
            if clock.monotonic().since(began) >= TURN_HANDSHAKE_TIME {
                return;
            }
        }
    }

    /// Reads from one connection, advances its TLS detection and admission, and delivers its input.
    fn read_from(&mut self, number: u32, node: &mut Node, now: Now) {
        let Some(socket) = self.sockets.get_mut(&number) else { return };
        if !node.wants_read(number) && !socket.is_lingering {
            // Reading resumes only after a write, which may never happen.
            if socket.is_broken {
                self.close_and_report(node, number, "connection reset by peer", now);
            }
            return;
        }
        if let Some(caller) = socket.undecided.take() {
            match socket.detect() {
                Security::Plain => {}
                Security::Tls => {
                    self.upgrades.push((number, *caller));
                    return;
                }
                Security::Either => {
                    socket.undecided = Some(caller);
                    return;
                }
            }
        }
        let read = socket.read(&mut self.buffer).and_then(|()| socket.admit());

        deliver_input(node, number, socket, now);
        if socket.wants_write() {
            self.writable.insert(number);
        }
        match read {
            Ok(lookup) => {
                self.lookups.extend(lookup.map(|lookup| (number, lookup)));
                if socket.is_finished {
                    self.close_and_report(node, number, EOF, now);
                } else if socket.may_read() {
                    self.readable.insert(number);
                }
            }
            Err(error) => self.close_and_report(node, number, &error.to_string(), now),
        }
    }

    /// Admits or rejects a connection after its DNS check.
    pub fn caller_checked(
        &mut self,
        node: &mut Node,
        number: u32,
        found: Result<(), String>,
        now: Now,
    ) {
        let Some(socket) = self.sockets.get_mut(&number) else { return };
        match found {
            Ok(()) => {
                socket.caller = None;
                self.readable.insert(number);
            }
            Err(why) => self.close_and_report(node, number, &why, now),
        }
    }

    /// Closes a connection, and tells the node why. One that was not admitted yet is also logged.
    fn close_and_report(&mut self, node: &mut Node, number: u32, why: &str, now: Now) {
        node.closed(number, why, now);
        let caller = self.sockets.remove(&number).and_then(|socket| socket.caller);
        self.rejections.extend(caller.map(|caller| caller.rejection(why)));
    }

    /// Writes a bounded amount to each socket that has new output, and to as many backlogged ones
    /// as the budget allows. Without the budget, peers and small responses would wait for
    /// all large responses.
    pub fn write(&mut self, node: &mut Node, clock: Clock) {
        let now = clock.now();
        let mut writable = node.take_touched();
        writable.append(&mut self.writable);
        // Output that is still to be encoded takes time, so it goes straight to the backlog.
        self.backlogged.extend(writable.iter().filter(|number| node.is_encoding(**number)));
        writable.retain(|number| !self.backlogged.contains(number));
        // The connections split the byte budget evenly, but each gets at least `READ_BYTES` and at
        // most `TURN_BYTES`.
        let writers = writable.len() + self.backlogged.len();
        let share = (TURN_BACKLOG_BYTES / writers.max(1)).clamp(READ_BYTES, TURN_BYTES);
        let backlog: Vec<u32> = in_turn(&self.backlogged, self.next_writer).collect();
        let is_out_of_time = |began| clock.monotonic().since(began) >= TURN_WRITE_TIME;

        // First, connections with new output. Once the time is up, clients join the backlog.
        for (index, number) in writable.into_iter().enumerate() {
            if index > 0 && is_out_of_time(now.monotonic) && node.is_client(number) {
                self.backlogged.insert(number);
            } else {
                self.write_to(number, share, node, now);
            }
        }

        // Then the backlog, round-robin, with a time budget of its own.
        if backlog.is_empty() {
            return;
        }
        let began = clock.monotonic();
        let mut total = 0;
        for number in backlog {
            if total >= TURN_BACKLOG_BYTES || is_out_of_time(began) {
                self.next_writer = number;
                break;
            }
            self.backlogged.remove(&number);
            // Encoding costs time for each byte, so such a connection gets the smallest share.
            let share = if node.is_encoding(number) { READ_BYTES } else { share };
            total += self.write_to(number, share, node, now);
        }
    }

    /// Serves a connection until its socket is full or it has used more than `share` bytes of the
    /// budget. Returns the budget used: the bytes written, plus a whole share for each
    /// metrics response.
    ///
    /// Finishing a response can unblock the next request, so each round first delivers buffered
    /// input. A connection that the node has finished starts to linger.
    fn write_to(&mut self, number: u32, share: usize, node: &mut Node, now: Now) -> usize {
        let Some(socket) = self.sockets.get_mut(&number) else { return 0 };
        if socket.is_lingering {
            return 0;
        }
        let mut total = 0;
        let close_reason = loop {
            // Process input that was buffered while a response was pending.
            deliver_input(node, number, socket, now);
            match node.take_metrics_request(number) {
                Some(MetricsRequest::Profile(time)) => self.profiles.push((number, time)),
                Some(request) => {
                    node.provide_metrics(number, request, &process_metrics(request), now);
                    // Rendering is expensive even if the response is small, so it uses up the
                    // share, and the next request waits for another call.
                    total += share;
                }
                None => {}
            }
            let Some(output) = node.output(number, now) else { break Some("closed".into()) };
            match socket.write(output) {
                Ok(0) if output.is_empty() && !socket.has_unsent() && node.is_over(number) => {
                    break socket.linger().err().map(|error| error.to_string());
                }
                Ok(0) => break None,
                Ok(written) => {
                    node.wrote(number, now);
                    self.chooser.succeeded(number);
                    total += written;
                    if total > share {
                        self.backlogged.insert(number);
                        break None;
                    }
                }
                Err(error) => break Some(error.to_string()),
            }
        };
        match close_reason {
            Some(why) => self.close_and_report(node, number, &why, now),
            None if socket.is_lingering => {
                let until = now.monotonic.after(LINGER_TIME);
                self.deadlines.insert((until, number, Awaited::Close));
                self.readable.insert(number);
            }
            None if socket.may_read() && node.wants_read(number) => {
                self.readable.insert(number);
            }
            None => {}
        }
        total
    }
}
