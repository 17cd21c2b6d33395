//! Combines a member's node (`detcd::driver`) with the wire protocols, without I/O. The caller,
//! called the host, owns the sockets, threads and clocks: it reports events to the node and
//! performs the node's actions. A connection is "touched" if it may have new output for the host
//! to write.

mod clients;
mod metrics;
mod peers;
mod slow;
#[cfg(test)]
mod tests;
mod timers;
mod traces;
mod transport;
mod variables;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use detcd::config::Config;
use detcd::driver::disk::{DatabaseDone, LogDone};
use detcd::driver::node;
pub use detcd::driver::node::NodeAction;
use detcd::driver::open::OpenError;
use detcd::member::{DiskImage, Member};
use detcd::storage::backend::Failure;
use detcd::time::{Monotonic, Now};

pub use self::metrics::{Histogram, Page};
use self::peers::PeerContext;
pub use self::peers::{EOF, PEER_KEEP_ALIVE, PeerConnections, UNREADABLE};
pub use self::transport::Wire;
use crate::client::{ClientConnection, MetricsRequest, PortRole};

/// The kind of a listening port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// The peer port.
    Peers,
    /// A client port. Only metrics ports accept connections before the member is ready.
    Clients(PortRole),
}

/// A node and its connections.
pub struct Node {
    /// The part of the node that is independent of the wire format.
    pub core: node::Node,
    /// The node's transport.
    pub wire: Wire,
}

impl Node {
    /// A node whose data directory is being opened.
    pub fn new(config: Config) -> Node {
        Node { wire: Wire::new(&config), core: node::Node::new(config) }
    }

    /// Starts the member from the opened data directory, or fails the node if opening failed.
    /// `seed` seeds the member's random numbers.
    pub fn opened(&mut self, opened: Result<DiskImage, OpenError>, seed: [u8; 32], now: Now) {
        if let Some(traces) = &mut self.wire.traces {
            traces.reseed(seed);
        }
        self.core.opened(opened, seed, now);
        self.wire.peers.begin();
    }

    /// The member, once its data directory is read.
    pub fn member(&self) -> Option<&Member> {
        self.core.member()
    }

    /// Whether a port currently accepts connections.
    pub fn accepts(&self, port: Port) -> bool {
        match port {
            Port::Peers => true,
            Port::Clients(PortRole::Metrics) => self.member().is_some(),
            Port::Clients(_) => self.core.is_serving(),
        }
    }

    /// Adds an accepted connection and returns its number.
    pub fn accept(&mut self, port: Port) -> u32 {
        match port {
            Port::Peers => {
                let number = self.wire.peers.next_number();
                self.wire.peers.accept(number);
                number
            }
            Port::Clients(role) => self.wire.clients.accept(role),
        }
    }

    /// Records a client's address, for traces and the log of slow requests.
    pub fn set_address(&mut self, connection: u32, address: SocketAddr) {
        if let Some(client) = self.wire.clients.get_mut(connection) {
            client.address = Some(address);
        }
    }

    /// Records that an accepted connection has turned out to use TLS. Precedes `receive`.
    pub fn secured(&mut self, connection: u32) {
        if let Some(client) = self.wire.clients.get_mut(connection) {
            client.secured();
        }
    }

    /// Whether the client's certificate name must be passed to `certified` before `receive`.
    pub fn needs_common_name(&self, connection: u32) -> bool {
        self.wire.clients.needs_common_name(connection)
    }

    /// Records the name in a client's certificate.
    pub fn certified(&mut self, connection: u32, name: String) {
        if let Some(client) = self.wire.clients.get_mut(connection) {
            client.certified(name);
        }
    }

    /// Whether more is to be read from a connection now.
    pub fn wants_read(&mut self, connection: u32) -> bool {
        self.wire.clients.get_mut(connection).is_some_and(ClientConnection::wants_read)
            || self.member().is_some() && self.wire.peers.wants_read(connection)
    }

    /// Processes as many received bytes as currently possible.
    pub fn receive(&mut self, connection: u32, bytes: &mut BytesMut, now: Now) {
        if bytes.is_empty() || !self.wants_read(connection) {
            return;
        }
        if self.is_client(connection) {
            if let Some(member) = self.core.member() {
                self.wire.clients.follow(member);
            }
            let inputs = &mut self.core.queues.inputs;
            return self.wire.clients.receive(connection, bytes, now.monotonic, inputs);
        }
        self.with_peers(now, |peers, context| peers.receive(context, connection, bytes));
    }

    /// Bytes to write to a connection, or `None` if it must be closed at once.
    pub fn output(&mut self, connection: u32, now: Now) -> Option<&mut Vec<u8>> {
        if self.is_client(connection) {
            let inputs = &mut self.core.queues.inputs;
            return self.wire.clients.output(
                connection,
                now.monotonic,
                inputs,
                &mut self.wire.metrics,
            );
        }
        self.wire.peers.output(connection, &mut self.core.queues.disk)
    }

    /// Records that bytes were written to a connection.
    pub fn wrote(&mut self, connection: u32, now: Now) {
        if !self.is_client(connection) {
            self.wire.peers.wrote(connection, now.monotonic);
        }
    }

    /// Whether a connection is a client's, and not a peer's.
    pub fn is_client(&self, connection: u32) -> bool {
        self.wire.clients.get(connection).is_some()
    }

    /// Whether a connection's output takes time to encode, so that it should take turns.
    pub fn is_encoding(&self, connection: u32) -> bool {
        self.wire.clients.get(connection).is_some_and(ClientConnection::is_encoding)
    }

    /// Whether a connection is to be closed once all is written.
    pub fn is_over(&self, connection: u32) -> bool {
        self.wire.clients.get(connection).is_some_and(ClientConnection::is_over)
            || self.wire.peers.is_over(connection)
    }

    /// Handles a connection that closed or could not be established. `why` must be [`EOF`] if the
    /// other end has closed it in good order.
    pub fn closed(&mut self, connection: u32, why: &str, now: Now) {
        self.wire.clients.close(
            connection,
            now.monotonic,
            &mut self.core.queues.inputs,
            &mut self.wire.metrics,
        );
        self.with_peers(now, |peers, context| peers.lost(context, connection, why));
    }

    /// Returns a client's pending metrics request, only once.
    pub fn take_metrics_request(&mut self, connection: u32) -> Option<MetricsRequest> {
        self.wire.clients.get_mut(connection)?.take_metrics_request()
    }

    /// Answers a client's metrics request. `process` is the part that the host provides: metrics in
    /// Prometheus' format, variables that each end with a comma, or the whole command line. A
    /// profile needs `profiled` instead. Does nothing while there is no member.
    pub fn provide_metrics(
        &mut self,
        connection: u32,
        request: MetricsRequest,
        process: &str,
        now: Now,
    ) {
        let Some(member) = self.core.member() else { return };
        let PeerConnections { counts, prober, .. } = &self.wire.peers;
        let text = match request {
            MetricsRequest::Metrics => {
                self.wire.clients.collect(&mut self.wire.metrics);
                self.wire.metrics.slow_applies = self.wire.slow.applies;
                self.wire.metrics.text(
                    member,
                    self.core.config(),
                    counts,
                    &prober.round_trips,
                    now.monotonic,
                ) + process
            }
            MetricsRequest::Variables => variables::text(member, process),
            MetricsRequest::CommandLine | MetricsRequest::Profile(_) => process.to_owned(),
        };
        // The connection is not touched, because the host is about to write its output.
        if let Some(client) = self.wire.clients.get_mut(connection) {
            client.provide_metrics(&text);
        }
    }

    /// Answers a client's profile request with a profile or an error.
    pub fn profiled(&mut self, connection: u32, profile: &Result<Vec<u8>, String>) {
        if let Some(client) = self.wire.clients.get_mut(connection) {
            client.profiled(profile);
            self.wire.clients.touched.insert(connection);
        }
    }

    /// Takes the set of connections that may have new output.
    pub fn take_touched(&mut self) -> BTreeSet<u32> {
        let mut touched = std::mem::take(&mut self.wire.clients.touched);
        touched.append(&mut self.wire.peers.touched);
        touched
    }

    /// The number of client connections.
    #[inline]
    pub fn clients(&self) -> usize {
        self.wire.clients.count()
    }

    /// Whether `take_touched` has anything to return.
    #[inline]
    pub fn has_touched(&self) -> bool {
        !self.wire.clients.touched.is_empty() || !self.wire.peers.touched.is_empty()
    }

    /// Takes the pending actions, which must be performed in order.
    pub fn take_actions(&mut self) -> Vec<NodeAction> {
        std::mem::take(&mut self.core.queues.actions)
    }

    /// Whether inputs, actions or jobs are pending, or draining has finished.
    pub fn has_work(&self) -> bool {
        self.core.has_work(self.clients())
    }

    /// When `step` is next due if no event occurs.
    pub fn next_deadline(&self) -> Monotonic {
        let connections = self.member().map_or(Monotonic::NEVER, |_| self.wire.next_deadline());
        self.core.next_deadline().min(connections)
    }

    /// Runs due timers, steps the member and starts disk jobs.
    pub fn step(&mut self, now: Now) {
        self.core.step(now, &mut self.wire);
    }

    /// Starts a graceful shutdown.
    pub fn shut_down(&mut self, now: Now) {
        self.core.shut_down(now, &mut self.wire);
    }

    /// Reports the result and duration of a log job.
    pub fn log_done(&mut self, done: Result<LogDone, Failure>, took: Duration) {
        if let Ok(done) = &done {
            self.wire.metrics.log_done(done, took);
        }
        self.core.log_done(done);
    }

    /// Reports the result and duration of a database job.
    pub fn database_done(&mut self, done: Result<DatabaseDone, Failure>, took: Duration) {
        if let Ok(done) = &done {
            self.wire.metrics.database_done(done, took);
        }
        self.core.database_done(done);
    }

    /// Runs `act` on the peer transport. Does nothing until the member has started.
    fn with_peers(
        &mut self,
        now: Now,
        act: impl FnOnce(&mut PeerConnections, &mut PeerContext<'_>),
    ) {
        if let Some(mut context) = self.core.context(now) {
            self.wire.with_peers(&mut context, act);
        }
    }
}
