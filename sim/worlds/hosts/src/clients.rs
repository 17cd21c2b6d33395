//! Connects the clients of `detsim_client`, which do no I/O, to the kernel's TCP.

use std::collections::BTreeMap;
use std::time::Duration;

use detsim_client::{
    ClientFrame, Clients, Codec, ConnectionId, Protocol, Settings, Sockets, Speech, Unreadable,
};
use detsim_kernel::HostId;
use detsim_kernel::net::SocketId;
use detsim_record::{OpId, Time};
use detsim_world::tls::{Connector, Encryption};

use crate::{Event, Frame, Kernel};

/// The tokens of clients' sockets begin here. A program on the same host uses the lower ones.
pub const FIRST_TOKEN: u32 = 1 << 31;

/// The largest flow-control window of HTTP/2. Source: RFC 9113, section 6.9.1.
const WINDOW_BYTES_MAX: u64 = (1 << 31) - 1;

/// How clients put their frames on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// As [`Frame`]s, without encoding them.
    Typed,
    /// As bytes, with one write for each frame.
    Bytes,
    /// As bytes, in as few writes as gRPC would use.
    BatchedBytes,
}

/// The connections of the clients on one host.
#[derive(Debug)]
pub struct Connections {
    /// The `host:port` of each endpoint.
    pub endpoints: Vec<String>,
    /// The TLS settings of all connections, if `--tls` is given.
    pub tls: Option<&'static dyn Connector>,
    /// Without `--tls`: the endpoints that use TLS, each with the name that its certificate must
    /// have.
    pub server_names: BTreeMap<usize, String>,
    /// The certificates for those endpoints.
    pub certificates: Option<Box<dyn Connector>>,
    /// With [`Encoding::Bytes`], the operation of each unary call, by socket and HTTP/2 stream.
    /// Stream 0 is the last call of a connection of HTTP/1.1.
    pub operations: BTreeMap<(SocketId, u32), OpId>,
    host: HostId,
    encoding: Encoding,
    window_bytes: u64,
    open: Vec<Option<Connection>>,
    /// With [`Encoding::BatchedBytes`], the connections that may have unsent output.
    unflushed: Vec<ConnectionId>,
}

#[derive(Debug)]
struct Connection {
    endpoint: usize,
    socket: SocketId,
    tls: Option<Box<dyn Encryption>>,
    /// `None` with [`Encoding::Typed`].
    codec: Option<Codec>,
}

/// The clients' sockets, borrowed for one call of a method of `Clients`.
pub struct KernelSockets<'a> {
    kernel: &'a mut Kernel,
    connections: &'a mut Connections,
}

/// The socket that an event concerns, if the event reports bytes, room to write, or a close.
#[inline]
pub fn socket_of(event: &Event) -> Option<SocketId> {
    match *event {
        Event::Writable(socket) | Event::Bytes(socket, _) | Event::Closed(socket, _) => {
            Some(socket)
        }
        _ => None,
    }
}

impl Connections {
    /// No connections or endpoints yet. Each stream has a flow-control window of `window_bytes`.
    pub fn new(host: HostId, encoding: Encoding, window_bytes: u64) -> Connections {
        Connections {
            endpoints: Vec::new(),
            tls: None,
            server_names: BTreeMap::new(),
            certificates: None,
            operations: BTreeMap::new(),
            host,
            encoding,
            window_bytes,
            open: Vec::new(),
            unflushed: Vec::new(),
        }
    }

    /// Clients whose settings suit these connections.
    pub fn new_clients(&self) -> Clients {
        let (calls_per_connection, window_update_bytes) = match self.encoding {
            // Each call gets its own connection, so that calls can overtake each other. As in gRPC
            // for Go, a window is updated once a quarter of it has been read.
            Encoding::Typed => (1, self.window_bytes / 4),
            // Any number of calls share one HTTP/2 connection. The clients report every byte that
            // they read, because the HTTP/2 layer batches window updates itself.
            Encoding::Bytes | Encoding::BatchedBytes => (usize::MAX, 1),
        };
        Clients::new(Settings { calls_per_connection, window_update_bytes })
    }

    /// Runs `call` with the sockets, and then sends the output that it has queued.
    pub fn lend(&mut self, kernel: &mut Kernel, call: impl FnOnce(&mut KernelSockets<'_>)) {
        call(&mut KernelSockets { kernel, connections: self });
        for id in self.unflushed.drain(..) {
            if let Some(connection) = &mut self.open[id] {
                connection.flush(kernel);
            }
        }
    }

    /// Hands the clients an event of their sockets or their timer. If a server breaks the protocol,
    /// they close its connection, as gRPC's clients do, and its endpoint is returned.
    ///
    /// # Panics
    ///
    /// If the event is one that only a server gets, such as an accepted connection.
    pub fn handle(
        &mut self,
        kernel: &mut Kernel,
        clients: &mut Clients,
        event: Event,
    ) -> Option<(usize, Unreadable)> {
        let mut unreadable = None;
        self.lend(kernel, |sockets| match event {
            Event::Deadline | Event::Task(_) => clients.tick(sockets),
            Event::Message(socket, Frame::Server(frame)) => {
                let id = sockets.connection_id(socket);
                clients.receive(sockets, id, frame);
            }
            Event::Writable(socket) => {
                let id = sockets.connection_id(socket);
                sockets.flush_unless_batched(id);
            }
            Event::Bytes(socket, bytes) => unreadable = sockets.receive(clients, socket, &bytes),
            Event::Closed(socket, _) => {
                let id = sockets.connection_id(socket);
                clients.closed(sockets, id);
            }
            other => unreachable!("{other:?} is not for clients"),
        });
        unreadable
    }
}

impl Connection {
    /// Sends the encoded output, if the socket has room.
    fn flush(&mut self, kernel: &mut Kernel) {
        let Some(codec) = &mut self.codec else { return };
        if !kernel.poll_writable(self.socket) {
            return;
        }
        let mut output = codec.take_output();
        if let Some(tls) = &mut self.tls {
            // A session fails only when it receives, and is then closed.
            let plain = std::mem::take(&mut output);
            tls.encrypt(&plain, &mut output).expect("the session is alive");
        }
        if !output.is_empty() {
            kernel.write(self.socket, output.into());
        }
    }
}

impl KernelSockets<'_> {
    fn connection_id(&mut self, socket: SocketId) -> ConnectionId {
        (*self.kernel.token(socket) - FIRST_TOKEN) as usize
    }

    fn connection(&mut self, id: ConnectionId) -> &mut Connection {
        self.connections.open[id].as_mut().expect("clients use only open connections")
    }

    /// A new TLS session with an endpoint, or `None` if the endpoint is reached without TLS.
    fn tls_session(&self, endpoint: usize, protocol: Protocol) -> Option<Box<dyn Encryption>> {
        let Connections { host, tls, server_names, certificates, .. } = &*self.connections;
        let name = server_names.get(&endpoint).map(String::as_str);
        // `--tls` covers all endpoints. Without it, only those with a server name use TLS.
        let connector = tls.or(name.and(certificates.as_deref()))?;
        let now = Duration::from_nanos(self.kernel.clocks(*host).wall.0.max(0) as u64);
        let alpn = if protocol == Protocol::Http { "http/1.1" } else { "h2" };
        Some(connector.connect(name.unwrap_or_default(), now, alpn))
    }

    /// Sends a connection's output now, or leaves it to the end of [`Connections::lend`]. The
    /// connection may have been closed.
    fn flush_unless_batched(&mut self, id: ConnectionId) {
        let Connections { encoding, open, unflushed, .. } = self.connections;
        match (*encoding, open.get_mut(id)) {
            (Encoding::Bytes, Some(Some(connection))) => connection.flush(self.kernel),
            (Encoding::BatchedBytes, _) => unflushed.push(id),
            // A closed connection has no output, and typed frames are never buffered.
            _ => {}
        }
    }

    /// Decrypts and decodes received bytes, and passes the frames to the clients. If the bytes
    /// violate the protocol, returns the endpoint and the error.
    fn receive(
        &mut self,
        clients: &mut Clients,
        socket: SocketId,
        bytes: &[u8],
    ) -> Option<(usize, Unreadable)> {
        self.kernel.consume(socket, bytes.len() as u64);
        let id = self.connection_id(socket);
        let mut plain = Vec::new();
        let Connection { endpoint, tls, codec, .. } = self.connection(id);
        // The alert is set if TLS fails. What was decrypted before that is still decoded.
        let mut alert = None;
        let mut input = bytes;
        if let Some(tls) = tls {
            if tls.decrypt(bytes, &mut plain).is_err() {
                alert = Some(tls.alert());
            }
            input = &plain;
        }
        let codec = codec.as_mut().expect("a server answers typed frames with typed frames");
        let (frames, unreadable) = match codec.decode(input) {
            Ok(frames) => (frames, None),
            Err(error) => (Vec::new(), Some((*endpoint, error))),
        };
        if let Some((_, error)) = &unreadable {
            clients.note_unreadable(id, error);
        }
        let is_broken = alert.is_some() || unreadable.is_some();
        if let Some(alert) = alert
            && !alert.is_empty()
        {
            self.kernel.write(socket, alert.into());
        }
        // Handling a frame may close the connection.
        for frame in frames {
            if self.connections.open[id].is_some() {
                clients.receive(self, id, frame);
            }
        }
        if is_broken && self.connections.open[id].is_some() {
            clients.closed(self, id);
        }
        self.flush_unless_batched(id);
        unreadable
    }
}

impl Sockets for KernelSockets<'_> {
    fn now(&self) -> Time {
        Time(self.kernel.now().0)
    }

    fn connect(&mut self, id: ConnectionId, endpoint: usize, speech: Speech) {
        let tls = self.tls_session(endpoint, speech.protocol);
        let Connections { endpoints, host, encoding, open, window_bytes, .. } = self.connections;
        let socket =
            self.kernel.connect(*host, endpoints[endpoint].clone(), FIRST_TOKEN + id as u32);
        let window_bytes = WINDOW_BYTES_MAX.min(*window_bytes) as u32;
        let codec = (*encoding != Encoding::Typed).then(|| Codec::new(speech, window_bytes));
        open.resize_with(open.len().max(id + 1), || None);
        open[id] = Some(Connection { endpoint, socket, tls, codec });
    }

    fn is_healthy(&mut self, id: ConnectionId) -> bool {
        let socket = self.connection(id).socket;
        self.kernel.is_healthy(socket)
    }

    fn send(&mut self, id: ConnectionId, frame: ClientFrame) {
        let Connection { socket, codec, .. } = self.connection(id);
        let socket = *socket;
        let Some(codec) = codec else {
            let bytes = frame.size_bytes();
            return self.kernel.send(socket, Frame::Client(frame), bytes);
        };
        if let Some((op, stream)) = codec.encode(frame)
            && self.connections.encoding == Encoding::Bytes
        {
            self.connections.operations.insert((socket, stream), op);
        }
        self.flush_unless_batched(id);
    }

    fn close(&mut self, id: ConnectionId) {
        self.kernel.close(self.connections.open[id].take().expect("closed only once").socket);
    }
}
