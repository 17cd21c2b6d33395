//! The one gRPC client (`detsim::client`) on a host of the kernel.

use detsim::client::grpc::Codec;
use detsim::client::{self, ClientFrame, Clients, ConnectionId, Sockets};
use detsim_kernel::HostId;
use detsim_kernel::net::SocketId;
use detsim_record::Time;

use crate::process::TOKENS;
use crate::{Event, Kernel};

/// Clients with their connections, whose tokens are above those of a guest on the same host.
#[derive(Debug)]
pub struct ClientHost {
    pub clients: Clients,
    pub connections: Connections,
}

#[derive(Debug)]
pub struct Connections {
    /// The `host:port` of each endpoint.
    pub endpoints: Vec<String>,
    host: HostId,
    /// The flow-control window of a stream.
    window_bytes: u32,
    open: Vec<Option<(SocketId, Codec)>>,
}

/// The clients' sockets, for the length of a call on them.
pub struct Wire<'a> {
    kernel: &'a mut Kernel,
    connections: &'a mut Connections,
}

/// The socket that an event concerns.
pub fn socket_of(event: &Event) -> Option<SocketId> {
    match event {
        Event::Writable(socket) | Event::Bytes(socket, _) | Event::Closed(socket, _) => {
            Some(*socket)
        }
        _ => None,
    }
}

impl ClientHost {
    pub fn new(host: HostId, window_bytes: u32, endpoints: Vec<String>) -> ClientHost {
        let settings =
            client::Settings { calls_per_connection: usize::MAX, window_update_bytes: 1 };
        let connections = Connections { endpoints, host, window_bytes, open: Vec::new() };
        ClientHost { clients: Clients::new(settings), connections }
    }

    /// Calls the clients, and sends what they have written in as few segments as gRPC would.
    pub fn call(&mut self, kernel: &mut Kernel, call: impl FnOnce(&mut Clients, &mut Wire<'_>)) {
        call(&mut self.clients, &mut Wire { kernel, connections: &mut self.connections });
        for (socket, codec) in self.connections.open.iter_mut().flatten() {
            if kernel.is_writable(*socket)
                && let output = codec.take_output()
                && !output.is_empty()
            {
                kernel.write(*socket, output.into());
            }
        }
    }

    /// Handles an event of one of their sockets. Any other is taken for their timer.
    pub fn handle(&mut self, kernel: &mut Kernel, event: Event) {
        let id = socket_of(&event).map(|socket| (*kernel.token(socket) - TOKENS) as usize);
        self.call(kernel, |clients, wire| match (event, id) {
            (Event::Bytes(socket, bytes), Some(id)) => {
                wire.kernel.consume(socket, bytes.len() as u64);
                // A server that breaks the protocol is left, as gRPC's own clients leave it.
                let Ok(frames) = wire.connection(id).1.decode(&bytes) else {
                    return clients.closed(wire, id);
                };
                for frame in frames {
                    if wire.connections.open[id].is_some() {
                        clients.receive(wire, id, frame);
                    }
                }
            }
            (Event::Closed(..), Some(id)) => clients.closed(wire, id),
            (_, Some(_)) => {}
            (_, None) => clients.tick(wire),
        });
    }
}

impl Wire<'_> {
    fn connection(&mut self, id: ConnectionId) -> &mut (SocketId, Codec) {
        self.connections.open[id].as_mut().expect("it is open")
    }
}

impl Sockets for Wire<'_> {
    fn now(&self) -> Time {
        Time(self.kernel.now().0)
    }

    fn connect(&mut self, id: ConnectionId, endpoint: usize) {
        let Connections { endpoints, host, window_bytes, open } = &mut *self.connections;
        let socket = self.kernel.connect(*host, endpoints[endpoint].clone(), TOKENS + id as u32);
        open.resize_with(open.len().max(id + 1), || None);
        open[id] = Some((socket, Codec::new(*window_bytes)));
    }

    fn is_healthy(&mut self, id: ConnectionId) -> bool {
        let socket = self.connection(id).0;
        self.kernel.is_healthy(socket)
    }

    fn send(&mut self, id: ConnectionId, frame: ClientFrame) {
        self.connection(id).1.encode(frame);
    }

    fn close(&mut self, id: ConnectionId) {
        self.kernel.close(self.connections.open[id].take().expect("it is open").0);
    }
}
