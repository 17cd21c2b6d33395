//! A member's sockets that carry bytes: all peer connections, and with `wire=bytes` the clients'.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use bytes::BytesMut;
use detcd::member::io::Credentials;
use detcd::time::Now;
use detcd_wire::client::{MetricsRequest, PortRole};
use detcd_wire::node::{EOF, Node, PEER_KEEP_ALIVE, Port};
use detsim_hosts::{Event, Kernel};
use detsim_kernel::HostId;
use detsim_kernel::net::{CloseReason, SocketId, Timeouts};

use super::super::{Shared, Wire};
use super::typed::TypedClients;

/// The token of the listener for peers. A connection's token is its number in the node, which is
/// smaller than either listener's.
pub const PEER_LISTENER: u32 = u32::MAX;
/// The token of the listener for clients. A connection keeps this token while it is in the backlog,
/// and for good if it goes to `TypedClients`.
pub const CLIENT_LISTENER: u32 = u32::MAX - 1;

/// The client address that appears in traces and in the member's log.
const CLIENTS_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 1, 0, 1)), 40_000);

/// The reason for closing a connection that the node itself has finished with.
const CLOSED_BY_NODE: &str = "closed";

#[derive(Debug)]
struct Socket {
    id: SocketId,
    /// Received bytes that the node has not consumed yet.
    input: BytesMut,
    /// `input` ends in an incomplete frame, so the node cannot consume it until more arrives.
    is_starved: bool,
    /// The other end has closed the connection, so nothing follows `input`.
    is_ended: bool,
}

#[derive(Debug, Default)]
pub(super) struct Sockets {
    /// The open sockets, by the node's connection number.
    open: BTreeMap<u32, Socket>,
    /// Client connections that wait for the member to be ready.
    backlog: BTreeMap<SocketId, BytesMut>,
    /// The client's end of each connection that the node has been given. An entry outlives its
    /// connection, so that a request which is proposed later can still be traced to its operation.
    clients: BTreeMap<u32, SocketId>,
}

impl Sockets {
    /// The socket of a connection that the node has open.
    pub fn id(&self, number: u32) -> Option<SocketId> {
        self.open.get(&number).map(|socket| socket.id)
    }

    /// The client's end of a connection.
    pub fn client(&self, number: u32) -> Option<SocketId> {
        self.clients.get(&number).copied()
    }

    /// Dials the peer at `name` and `port` from `host`, for the node's connection `number`.
    pub fn connect(
        &mut self,
        kernel: &mut Kernel,
        host: HostId,
        number: u32,
        name: &str,
        port: &str,
    ) {
        let address = match name {
            "localhost" => format!("127.0.0.1:{port}"),
            _ if name.contains(':') && !name.starts_with('[') => format!("[{name}]:{port}"),
            _ => format!("{name}:{port}"),
        };
        let id = kernel.connect(host, address, number);
        kernel.set_timeouts(id, Timeouts::probing(PEER_KEEP_ALIVE));
        self.add(kernel, number, id, BytesMut::new());
    }

    /// Closes a connection if it is still open.
    pub fn close(&mut self, kernel: &mut Kernel, number: u32) {
        if let Some(socket) = self.open.remove(&number) {
            kernel.close(socket.id);
        }
    }

    /// Handles an event of a socket. The socket's token tells whether it is new, waits in the
    /// backlog, or is open.
    ///
    /// # Panics
    ///
    /// If the event is not `Accepted`, `Writable`, `Bytes` or `Closed`.
    pub fn handle(
        &mut self,
        world: &mut Shared,
        event: Event,
        node: &mut Node,
        typed: &mut TypedClients,
        now: Now,
    ) {
        let kernel = &mut world.testbed.kernel;
        let (Event::Accepted(id)
        | Event::Writable(id)
        | Event::Bytes(id, _)
        | Event::Closed(id, _)) = event
        else {
            unreachable!("{event:?} concerns no socket")
        };
        match (event, *kernel.token(id)) {
            (Event::Accepted(_), PEER_LISTENER) => {
                let number = node.accept(Port::Peers);
                self.add(kernel, number, id, BytesMut::new());
            }
            (Event::Accepted(_), _) => {
                self.backlog.insert(id, BytesMut::new());
                self.serve_backlog(world, node, typed, now);
            }
            (Event::Bytes(_, bytes), CLIENT_LISTENER) => {
                self.backlog
                    .get_mut(&id)
                    .expect("the socket is in the backlog")
                    .extend_from_slice(&bytes);
            }
            (Event::Closed(..), CLIENT_LISTENER) => {
                self.backlog.remove(&id);
                kernel.close(id);
            }
            (event, number) => self.handle_open(kernel, node, number, event, now),
        }
    }

    /// Handles an event of the connection that the node knows as `number`.
    fn handle_open(
        &mut self,
        kernel: &mut Kernel,
        node: &mut Node,
        number: u32,
        event: Event,
        now: Now,
    ) {
        let socket = self.open.get_mut(&number).expect("the kernel drops late events");
        match event {
            Event::Bytes(_, bytes) => {
                socket.input.extend_from_slice(&bytes);
                socket.is_starved = false;
            }
            Event::Closed(_, reason) => {
                let why = match reason {
                    // The node still gets the input that came before an orderly close.
                    CloseReason::Eof => {
                        socket.is_ended = true;
                        return self.serve(kernel, node, number, now);
                    }
                    CloseReason::Refused => "connect: connection refused",
                    CloseReason::TimedOut => "connection timed out",
                    CloseReason::Reset => "connection reset by peer",
                };
                return self.close_with_reason(kernel, node, number, why, now);
            }
            // `serve` sends the output that has waited for room.
            Event::Writable(_) => {}
            _ => unreachable!("{event:?} is not for an open connection"),
        }
        self.serve(kernel, node, number, now);
    }

    /// Accepts the clients that wait, if the member serves. Unless clients send bytes, their
    /// connections go to `typed` instead of the node.
    pub fn serve_backlog(
        &mut self,
        world: &mut Shared,
        node: &mut Node,
        typed: &mut TypedClients,
        now: Now,
    ) {
        let port = Port::Clients(PortRole::All);
        while node.accepts(port)
            && let Some((id, input)) = self.backlog.pop_first()
        {
            if world.options.wire == Wire::Messages {
                typed.accept(&mut world.testbed.kernel, id);
                continue;
            }
            let number = node.accept(port);
            node.set_address(number, CLIENTS_ADDRESS);
            if world.is_secure {
                node.secured(number);
            }
            if let Credentials::Certificate(name) = &world.testbed.clients.credentials {
                node.certified(number, name.clone());
            }
            self.clients.insert(number, id.peer());
            self.add(&mut world.testbed.kernel, number, id, input);
            self.serve(&mut world.testbed.kernel, node, number, now);
        }
    }

    /// Registers a socket under the node's connection number. `input` is what it has received so
    /// far.
    fn add(&mut self, kernel: &mut Kernel, number: u32, id: SocketId, input: BytesMut) {
        *kernel.token(id) = number;
        self.open.insert(number, Socket { id, input, is_starved: false, is_ended: false });
    }

    /// Sends the node's pending output, and offers it the input that it could not consume earlier.
    #[inline]
    pub fn flush(&mut self, kernel: &mut Kernel, node: &mut Node, now: Now) {
        if node.has_touched() {
            for number in node.take_touched() {
                self.serve(kernel, node, number, now);
            }
        }
    }

    /// Passes a connection's input to the node and sends the node's output, until neither makes
    /// progress. Closes the connection if it has ended.
    fn serve(&mut self, kernel: &mut Kernel, node: &mut Node, number: u32, now: Now) {
        let Some(Socket { id, input, is_starved, is_ended }) = self.open.get_mut(&number) else {
            return;
        };
        let why = loop {
            if !input.is_empty() && !*is_starved {
                let unread = input.len();
                node.receive(number, input, now);
                kernel.consume(*id, (unread - input.len()) as u64);
                *is_starved = input.len() == unread && node.wants_read(number);
            }
            // A real process would add its memory use, command line and CPU profile. Here they are
            // empty.
            match node.take_metrics_request(number) {
                Some(MetricsRequest::Profile(_)) => node.profiled(number, &Ok(Vec::new())),
                Some(request) => node.provide_metrics(number, request, "", now),
                None => {}
            }
            if *is_ended && node.wants_read(number) {
                break EOF;
            }
            let Some(output) = node.output(number, now) else { break CLOSED_BY_NODE };
            if output.is_empty() {
                if node.is_over(number) {
                    break CLOSED_BY_NODE;
                }
                return;
            }
            if !kernel.poll_writable(*id) {
                return;
            }
            let written = std::mem::take(output);
            node.wrote(number, now);
            kernel.write(*id, written.into());
        };
        self.close_with_reason(kernel, node, number, why, now);
    }

    /// Tells the node why a connection has ended, and closes its socket.
    fn close_with_reason(
        &mut self,
        kernel: &mut Kernel,
        node: &mut Node,
        number: u32,
        why: &str,
        now: Now,
    ) {
        node.closed(number, why, now);
        self.close(kernel, number);
    }
}
