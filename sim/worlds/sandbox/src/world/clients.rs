//! The one gRPC client (`detsim_client`) on a host of the kernel.

use detsim_client::{
    self, ClientFrame, Clients, Codec, ConnectionId, ServerFrame, Sockets, Speech,
};
use detsim_kernel::HostId;
use detsim_kernel::net::SocketId;
use detsim_record::Time;
use detsim_servers::tls::{Session, Tls};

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
    pub tls: Option<&'static Tls>,
    open: Vec<Option<Connection>>,
}

#[derive(Debug)]
struct Connection {
    socket: SocketId,
    tls: Option<Session>,
    codec: Codec,
}

impl Connection {
    fn take_output(&mut self) -> Vec<u8> {
        let (plain, mut records) = (self.codec.take_output(), Vec::new());
        let Some(tls) = &mut self.tls else { return plain };
        // A session fails only when it receives, and is then closed.
        tls.encrypt(&plain, &mut records).expect("the session is alive");
        records
    }

    /// The frames that bytes complete, and whether the connection can go on.
    fn receive(&mut self, bytes: &[u8]) -> (Vec<ServerFrame>, bool) {
        let mut plain = Vec::new();
        let is_alive = self.tls.as_mut().is_none_or(|tls| tls.decrypt(bytes, &mut plain).is_ok());
        // A server that breaks the protocol is left, as gRPC's own clients leave it.
        let frames = self.codec.decode(if self.tls.is_some() { &plain } else { bytes });
        frames.map_or((Vec::new(), false), |frames| (frames, is_alive))
    }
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
            detsim_client::Settings { calls_per_connection: usize::MAX, window_update_bytes: 1 };
        let connections =
            Connections { endpoints, host, window_bytes, tls: None, open: Vec::new() };
        ClientHost { clients: Clients::new(settings), connections }
    }

    /// Calls the clients, and sends what they have written in as few segments as gRPC would.
    pub fn call(&mut self, kernel: &mut Kernel, call: impl FnOnce(&mut Clients, &mut Wire<'_>)) {
        call(&mut self.clients, &mut Wire { kernel, connections: &mut self.connections });
        for connection in self.connections.open.iter_mut().flatten() {
            if kernel.is_writable(connection.socket)
                && let output = connection.take_output()
                && !output.is_empty()
            {
                kernel.write(connection.socket, output.into());
            }
        }
    }

    /// Handles an event of one of their sockets. Any other is taken for their timer.
    pub fn handle(&mut self, kernel: &mut Kernel, event: Event) {
        let id = socket_of(&event).map(|socket| (*kernel.token(socket) - TOKENS) as usize);
        self.call(kernel, |clients, wire| match (event, id) {
            (Event::Bytes(socket, bytes), Some(id)) => {
                wire.kernel.consume(socket, bytes.len() as u64);
                let (frames, is_alive) = wire.connection(id).receive(&bytes);
                for frame in frames {
                    if wire.connections.open[id].is_some() {
                        clients.receive(wire, id, frame);
                    }
                }
                if !is_alive && wire.connections.open[id].is_some() {
                    clients.closed(wire, id);
                }
            }
            (Event::Closed(..), Some(id)) => clients.closed(wire, id),
            (_, Some(_)) => {}
            (_, None) => clients.tick(wire),
        });
    }
}

impl Wire<'_> {
    fn connection(&mut self, id: ConnectionId) -> &mut Connection {
        self.connections.open[id].as_mut().expect("it is open")
    }
}

impl Sockets for Wire<'_> {
    fn now(&self) -> Time {
        Time(self.kernel.now().0)
    }

    fn connect(&mut self, id: ConnectionId, endpoint: usize, speech: Speech) {
        let Connections { endpoints, host, window_bytes, tls, open } = &mut *self.connections;
        let socket = self.kernel.connect(*host, endpoints[endpoint].clone(), TOKENS + id as u32);
        open.resize_with(open.len().max(id + 1), || None);
        open[id] = Some(Connection {
            socket,
            tls: tls.map(Tls::session),
            codec: Codec::new(speech, *window_bytes),
        });
    }

    fn is_healthy(&mut self, id: ConnectionId) -> bool {
        let socket = self.connection(id).socket;
        self.kernel.is_healthy(socket)
    }

    fn send(&mut self, id: ConnectionId, frame: ClientFrame) {
        self.connection(id).codec.encode(frame);
    }

    fn close(&mut self, id: ConnectionId) {
        self.kernel.close(self.connections.open[id].take().expect("it is open").socket);
    }
}
