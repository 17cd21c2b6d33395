//! The clients as a guest of the kernel: they all share one host.

use std::collections::BTreeMap;

use detsim_client::{ClientFrame, Clients, Codec, ConnectionId, Sockets, Speech, Unreadable};
use detsim_kernel::Event;
use detsim_kernel::net::SocketId;
use detsim_record::{MemberIndex, OpId, Time};

use super::{CLIENTS, Frame, Kernel, Options, Task, Wire, client_address};

#[derive(Debug)]
struct Connection {
    member: MemberIndex,
    socket: SocketId,
    /// With `wire=bytes`.
    codec: Option<Codec>,
}

/// The clients' sockets.
#[derive(Debug, Default)]
pub struct Connections {
    open: Vec<Option<Connection>>,
    /// With `wire=bytes`, the operation of each unary call, by socket and HTTP/2 stream. Stream 0
    /// is the last call of a connection of HTTP/1.1.
    pub operations: BTreeMap<(SocketId, u32), OpId>,
}

/// The clients' host, for the length of a call on them.
pub struct ClientHost<'a> {
    pub kernel: &'a mut Kernel,
    pub connections: &'a mut Connections,
    pub options: &'a Options,
}

impl ClientHost<'_> {
    /// Hands an event of the kernel to the clients.
    ///
    /// # Errors
    ///
    /// With the index of a member whose bytes they cannot read.
    pub fn handle(
        &mut self,
        clients: &mut Clients,
        event: Event<Frame, Task>,
    ) -> Result<(), (MemberIndex, Unreadable)> {
        match event {
            Event::Deadline => clients.tick(self),
            Event::Message(socket, Frame::Server(frame)) => {
                let id = self.id(socket);
                clients.receive(self, id, frame);
            }
            Event::Writable(socket) => {
                let id = self.id(socket);
                self.flush(id);
            }
            Event::Bytes(socket, bytes) => {
                let id = self.id(socket);
                self.kernel.consume(socket, bytes.len() as u64);
                let Connection { member, codec, .. } = self.connection(id);
                let member = *member;
                let frames = codec.as_mut().expect("it was written bytes").decode(&bytes);
                let frames = frames.inspect_err(|_| clients.closed(self, id));
                for frame in frames.map_err(|error| (member, error))? {
                    if self.connections.open[id].is_some() {
                        clients.receive(self, id, frame);
                    }
                }
                self.flush(id);
            }
            Event::Closed(socket, _) => {
                let id = self.id(socket);
                clients.closed(self, id);
            }
            other => unreachable!("{other:?} is not for clients"),
        }
        Ok(())
    }

    fn id(&mut self, socket: SocketId) -> ConnectionId {
        *self.kernel.token(socket) as usize
    }

    fn connection(&mut self, id: ConnectionId) -> &mut Connection {
        self.connections.open[id].as_mut().expect("it is open")
    }

    fn flush(&mut self, id: ConnectionId) {
        if let Some(Connection { socket, codec: Some(codec), .. }) = &mut self.connections.open[id]
            && self.kernel.is_writable(*socket)
            && let output = codec.take_output()
            && !output.is_empty()
        {
            self.kernel.write(*socket, output.into());
        }
    }
}

impl Sockets for ClientHost<'_> {
    fn now(&self) -> Time {
        Time(self.kernel.now().0)
    }

    fn connect(&mut self, id: ConnectionId, endpoint: usize, speech: Speech) {
        // Each member has one endpoint.
        let member = MemberIndex(endpoint);
        let socket = self.kernel.connect(CLIENTS, client_address(member), id as u32);
        let window_bytes = u32::try_from(self.options.client_window_bytes).unwrap_or(u32::MAX >> 1);
        let codec = (self.options.wire == Wire::Bytes).then(|| Codec::new(speech, window_bytes));
        let open = &mut self.connections.open;
        open.resize_with(open.len().max(id + 1), || None);
        open[id] = Some(Connection { member, socket, codec });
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
        if let Some((op, stream)) = codec.encode(frame) {
            self.connections.operations.insert((socket, stream), op);
        }
        self.flush(id);
    }

    fn close(&mut self, id: ConnectionId) {
        self.kernel.close(self.connections.open[id].take().expect("it is open").socket);
    }
}
