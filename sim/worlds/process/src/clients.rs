//! Connects the clients of `detsim_client` to real sockets, which one thread polls.

use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use detsim_client::{ClientFrame, Clients, Codec, ConnectionId, Sockets, Speech};
use detsim_record::Time;
use detsim_servers::tls::{Session, Tls};
use detsim_world::tls::Encryption;
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token, Waker};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// The flow-control window of a stream: gRPC's initial one.
const WINDOW_BYTES: u32 = 64 << 10;
const READ_BYTES: usize = 64 << 10;

/// The poll token of the waker. A connection's token is its ID.
const WAKER: Token = Token(usize::MAX);

/// Where clients reach a server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Endpoint {
    /// `None` if the server listens at no address that can be dialed.
    pub address: Option<SocketAddr>,
    /// Counts the server's starts and ends: a connection to an earlier process takes no more calls.
    pub generation: u32,
}

#[derive(Debug)]
struct Connection {
    /// The index of the endpoint.
    endpoint: usize,
    /// That endpoint at the time of the dial.
    dialed: Endpoint,
    /// `None` if the dial failed at once.
    stream: Option<TcpStream>,
    is_established: bool,
    tls: Option<Session>,
    codec: Codec,
    unsent: Vec<u8>,
}

/// The clients' sockets.
#[derive(Debug)]
pub struct ClientHost {
    /// The endpoints, indexed by the number that is passed to `Sockets::connect`.
    pub endpoints: Vec<Endpoint>,
    pub tls: Option<&'static Tls>,
    /// The name that each endpoint's certificate must have. An endpoint without an entry needs a
    /// certificate for the loopback address.
    pub hosts: Vec<String>,
    /// The last error of reading from a connection. A dial that fails at once appears here only as
    /// `NotConnected`.
    pub failure: Option<io::Error>,
    window_bytes: u32,
    began: Instant,
    poll: Poll,
    events: Events,
    open: Vec<Option<Connection>>,
    /// Connections that may have something to send, or have failed.
    touched: Vec<ConnectionId>,
    buffer: Vec<u8>,
}

impl Connection {
    /// Writes until the socket is full.
    fn flush(&mut self) -> io::Result<()> {
        let stream = self.stream.as_mut().ok_or(ErrorKind::NotConnected)?;
        if !self.is_established {
            return Ok(());
        }
        let output = self.codec.take_output();
        match &mut self.tls {
            Some(tls) => tls.encrypt(&output, &mut self.unsent)?,
            None => self.unsent.extend(output),
        }
        while !self.unsent.is_empty() {
            match stream.write(&self.unsent) {
                Ok(written) => {
                    self.unsent.drain(..written);
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Appends what has arrived to `plain`. The end of the connection is an error.
    fn read(&mut self, buffer: &mut [u8], plain: &mut Vec<u8>) -> io::Result<()> {
        let stream = self.stream.as_mut().ok_or(ErrorKind::NotConnected)?;
        self.is_established = self.is_established || stream.peer_addr().is_ok();
        loop {
            match (stream.read(buffer), &mut self.tls) {
                (Ok(0), _) => return Err(ErrorKind::UnexpectedEof.into()),
                (Ok(length), Some(tls)) => tls.decrypt(&buffer[..length], plain)?,
                (Ok(length), None) => plain.extend_from_slice(&buffer[..length]),
                (Err(error), _) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                (Err(error), _) if error.kind() == ErrorKind::Interrupted => {}
                (Err(error), _) => return Err(error),
            }
        }
    }
}

impl ClientHost {
    /// Gives the streams of new connections this flow-control window.
    pub fn set_window(&mut self, bytes: u64) {
        // HTTP/2 limits a window to 2^31 - 1 bytes.
        self.window_bytes = bytes.min(u64::from(u32::MAX >> 1)) as u32;
    }

    /// Sockets whose clock counts from `began`.
    pub(crate) fn new(began: Instant) -> io::Result<ClientHost> {
        Ok(ClientHost {
            endpoints: Vec::new(),
            tls: None,
            hosts: Vec::new(),
            failure: None,
            window_bytes: WINDOW_BYTES,
            began,
            poll: Poll::new()?,
            // If more sockets are ready, the next turn gets the rest.
            events: Events::with_capacity(64),
            open: Vec::new(),
            touched: Vec::new(),
            buffer: vec![0; READ_BYTES],
        })
    }

    /// Creates the waker with which another thread ends the wait in `turn`. Call it at most once.
    pub(crate) fn waker(&self) -> io::Result<Waker> {
        Waker::new(self.poll.registry(), WAKER)
    }

    /// Sends the clients' output, waits up to `limit` for socket events, and passes them to the
    /// clients.
    pub fn turn(&mut self, clients: &mut Clients, limit: Duration) {
        self.flush(clients);
        let limit = if clients.events.is_empty() {
            limit.min(clients.next_deadline().since(self.now()))
        } else {
            // The caller has events to handle, so it must not be kept waiting.
            Duration::ZERO
        };
        // Wait on mio's descriptor directly, because mio would round the timeout up to whole
        // milliseconds, which would delay measured requests. Errors are ignored, because only a
        // signal can cause one.
        let limit = Timespec::try_from(limit).expect("it is short");
        let _ = poll(&mut [PollFd::new(self.poll.registry(), PollFlags::IN)], Some(&limit));
        let _ = self.poll.poll(&mut self.events, Some(Duration::ZERO));
        let ready = self.events.iter().map(|event| event.token()).filter(|token| *token != WAKER);
        let ready: Vec<ConnectionId> = ready.map(|token| token.0).collect();
        // Read before firing timers, so that a response that arrived in time counts even if this
        // thread is late.
        for id in ready {
            self.receive(clients, id);
        }
        clients.tick(self);
        self.flush(clients);
    }

    /// Sends what the clients have written.
    pub fn flush(&mut self, clients: &mut Clients) {
        while let Some(id) = self.touched.pop() {
            let Some(connection) = &mut self.open[id] else { continue };
            if connection.flush().is_err() {
                // The server may have answered before it closed.
                self.receive(clients, id);
                self.report_closed(clients, id);
            }
        }
    }

    /// Passes what has arrived on a connection to the clients, and tells them if it has ended.
    fn receive(&mut self, clients: &mut Clients, id: ConnectionId) {
        let Some(connection) = &mut self.open[id] else { return };
        let mut plain = Vec::new();
        let read = connection.read(&mut self.buffer, &mut plain);
        // Close the connection if the server violates the protocol, as gRPC's own clients do.
        let frames = connection.codec.decode(&plain);
        let is_lost = read.is_err() || frames.is_err();
        if let Err(error) = &frames {
            clients.note_unreadable(id, error);
        }
        if let Err(error) = read {
            self.failure = Some(error);
        }
        self.touched.push(id);
        // The clients may close the connection in response to any frame.
        for frame in frames.into_iter().flatten() {
            if self.open[id].is_some() {
                clients.receive(self, id, frame);
            }
        }
        if is_lost {
            self.report_closed(clients, id);
        }
    }

    /// Tells the clients that a connection is lost, unless they have already closed it.
    fn report_closed(&mut self, clients: &mut Clients, id: ConnectionId) {
        if self.open[id].is_some() {
            clients.closed(self, id);
            assert!(self.open[id].is_none(), "clients close a connection that is lost");
        }
    }

    fn dial(&self, id: ConnectionId, address: SocketAddr) -> io::Result<TcpStream> {
        let mut stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        let interest = Interest::READABLE | Interest::WRITABLE;
        self.poll.registry().register(&mut stream, Token(id), interest)?;
        Ok(stream)
    }

    fn connection(&mut self, id: ConnectionId) -> &mut Connection {
        self.open[id].as_mut().expect("it is open")
    }
}

impl Sockets for ClientHost {
    fn now(&self) -> Time {
        Time::ZERO.after(self.began.elapsed())
    }

    fn connect(&mut self, id: ConnectionId, endpoint: usize, speech: Speech) {
        let dialed = self.endpoints[endpoint];
        self.open.resize_with(self.open.len().max(id + 1), || None);
        self.open[id] = Some(Connection {
            endpoint,
            dialed,
            // The clients learn of a failed dial in the next `flush`, because they are calling now.
            stream: dialed.address.and_then(|address| self.dial(id, address).ok()),
            is_established: false,
            tls: self.tls.map(|tls| match self.hosts.get(endpoint) {
                Some(host) => tls.session_with(host),
                None => tls.session(),
            }),
            codec: Codec::new(speech, self.window_bytes),
            unsent: Vec::new(),
        });
        self.touched.push(id);
    }

    fn is_healthy(&mut self, id: ConnectionId) -> bool {
        let Connection { endpoint, dialed, .. } = *self.connection(id);
        self.endpoints[endpoint] == dialed
    }

    fn send(&mut self, id: ConnectionId, frame: ClientFrame) {
        self.connection(id).codec.encode(frame);
        self.touched.push(id);
    }

    fn close(&mut self, id: ConnectionId) {
        // Unsent frames are dropped. They only cancel calls, which closing the connection does too.
        self.open[id].take().expect("it is open");
    }
}
