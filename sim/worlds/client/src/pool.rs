//! The clients' connection pool, which chooses or opens a connection for each call.

use std::collections::BTreeMap;

use detsim_record::{OpId, Time};

use super::{ClientFrame, Dialect};

/// A small number that identifies a connection. It is reused after `Sockets::close`.
pub type ConnectionId = usize;

/// The protocol of a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    /// gRPC over HTTP/2.
    #[default]
    Grpc,
    /// HTTP/1.1, for the JSON gateway and for endpoints such as `/metrics`.
    Http,
}

/// How a connection encodes its calls.
#[derive(Debug)]
pub struct Speech {
    /// The connection's protocol.
    pub protocol: Protocol,
    /// The connection's variations of the protocol, or `None` for the plain form.
    pub dialect: Option<Dialect>,
}

/// Where a connection leads, and with which protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Route {
    pub endpoint: usize,
    pub protocol: Protocol,
}

/// The network and the clock, which the world provides to the clients. The world reports back
/// through `Clients::receive` and `Clients::closed`. It must not do so from within these methods,
/// or for a connection that the clients have closed.
pub trait Sockets {
    /// The current time.
    fn now(&self) -> Time;

    /// Opens a connection to an endpoint. The world numbers the endpoints, and a member may have
    /// several. `ServerFrame::Ready` follows once the member serves.
    fn connect(&mut self, connection: ConnectionId, endpoint: usize, speech: Speech);

    /// Whether a connection may get a new call, because it is not known to be broken or stalled.
    fn is_healthy(&mut self, connection: ConnectionId) -> bool;

    /// Sends a frame.
    fn send(&mut self, connection: ConnectionId, frame: ClientFrame);

    /// Closes a connection.
    fn close(&mut self, connection: ConnectionId);
}

#[derive(Debug, Default)]
struct Connection {
    route: Route,
    is_ready: bool,
    /// Whether the connection gets no more calls, and is closed after its last one.
    is_retired: bool,
    calls: Vec<OpId>,
}

#[derive(Debug, Default)]
pub(super) struct Pool {
    /// How many calls share a gRPC connection at a time.
    calls_per_connection: usize,
    /// The number of connections to an endpoint that take turns, if calls share connections.
    pub connections_per_endpoint: usize,
    /// The source from which each new connection's dialect is split, if dialects are in use.
    pub dialects: Option<Dialect>,
    connections: Vec<Connection>,
    /// The IDs of closed connections.
    free: Vec<ConnectionId>,
    /// The connections that are neither retired nor full. The last of a route gets the next call.
    available: BTreeMap<Route, Vec<ConnectionId>>,
}

impl Pool {
    pub fn new(calls_per_connection: usize) -> Pool {
        Pool { calls_per_connection, connections_per_endpoint: 1, ..Pool::default() }
    }

    /// Finds or opens a connection for a call.
    pub fn acquire(
        &mut self,
        sockets: &mut impl Sockets,
        route: Route,
        call: OpId,
    ) -> ConnectionId {
        // Round-robin applies only to connections that calls share, because any other is full after
        // one call. The last available connection gets the call, so a new or a rotated one is next.
        if self.connections_per_endpoint > 1
            && self.calls_per_connection > 1
            && route.protocol == Protocol::Grpc
        {
            if self.available(route).len() < self.connections_per_endpoint {
                self.connect(sockets, route);
            } else {
                self.available(route).rotate_left(1);
            }
        }
        let id = loop {
            match self.available(route).last().copied() {
                Some(id) if sockets.is_healthy(id) => break id,
                Some(id) => self.retire(sockets, id),
                None => break self.connect(sockets, route),
            }
        };
        self.connections[id].calls.push(call);
        if self.is_full(id) {
            self.available(route).pop();
        }
        id
    }

    fn available(&mut self, route: Route) -> &mut Vec<ConnectionId> {
        self.available.entry(route).or_default()
    }

    fn is_full(&self, id: ConnectionId) -> bool {
        let calls_max =
            if self.protocol(id) == Protocol::Http { 1 } else { self.calls_per_connection };
        self.connections[id].calls.len() == calls_max
    }

    pub fn protocol(&self, id: ConnectionId) -> Protocol {
        self.connections[id].route.protocol
    }

    fn connect(&mut self, sockets: &mut impl Sockets, route: Route) -> ConnectionId {
        let connection = Connection { route, ..Connection::default() };
        let id = if let Some(id) = self.free.pop() {
            self.connections[id] = connection;
            id
        } else {
            self.connections.push(connection);
            self.connections.len() - 1
        };
        self.available(route).push(id);
        let dialect = self.dialects.as_mut().map(Dialect::split);
        sockets.connect(id, route.endpoint, Speech { protocol: route.protocol, dialect });
        id
    }

    /// Notes that a call is over. `id` must be the connection that [`Pool::acquire`] gave it.
    pub fn release(&mut self, sockets: &mut impl Sockets, id: ConnectionId, call: OpId) {
        // A full connection becomes available again, because it is about to lose a call.
        if self.is_full(id) && !self.is_retired(id) {
            self.available(self.connections[id].route).push(id);
        }
        let calls = &mut self.connections[id].calls;
        // A linear search is fast here, because the call is usually among the oldest.
        let at = calls.iter().position(|other| *other == call).expect("a call is released once");
        calls.remove(at);
        self.close_if_drained(sockets, id);
    }

    /// Stops giving calls to a connection, and closes it once it has none.
    pub fn retire(&mut self, sockets: &mut impl Sockets, id: ConnectionId) {
        if !self.is_retired(id) {
            self.connections[id].is_retired = true;
            self.available(self.connections[id].route).retain(|other| *other != id);
            self.close_if_drained(sockets, id);
        }
    }

    /// Closes a retired connection that has no calls left.
    fn close_if_drained(&mut self, sockets: &mut impl Sockets, id: ConnectionId) {
        if self.connections[id].is_retired && self.connections[id].calls.is_empty() {
            sockets.close(id);
            self.free.push(id);
        }
    }

    pub fn set_ready(&mut self, id: ConnectionId) {
        self.connections[id].is_ready = true;
    }

    pub fn is_ready(&self, id: ConnectionId) -> bool {
        self.connections[id].is_ready
    }

    pub fn is_retired(&self, id: ConnectionId) -> bool {
        self.connections[id].is_retired
    }

    pub fn calls(&self, id: ConnectionId) -> impl Iterator<Item = OpId> {
        self.connections[id].calls.iter().copied()
    }
}
