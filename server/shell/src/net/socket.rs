//! Non-blocking listeners and sockets.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv6Addr, Shutdown, SocketAddr, UdpSocket};
use std::os::fd::OwnedFd;
use std::time::Duration;

use bytes::BytesMut;
use detcd::config::url::{Url, is_secure};
use detcd_tls::{FIRST_BYTE, Lookup, Session};
use mio::event::Source;
use mio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use mio::{Interest, Registry, Token};
use rustix::io::Errno;
use rustix::net::{self, sockopt};

use crate::addresses::resolve;
use crate::security::admission::Caller;

/// Bytes read from one connection before yielding to the others.
pub const TURN_BYTES: usize = 1 << 20;

/// The TCP keepalive idle time and probe interval of accepted connections.
pub const KEEP_ALIVE: Duration = Duration::from_secs(30);

/// The listen backlog: as large as the system allows.
const BACKLOG: i32 = i32::MAX;

/// The size of one read.
pub const READ_BYTES: usize = 1 << 16;

/// A TCP or Unix listener.
#[derive(Debug)]
pub struct Listener {
    socket: Listening,
    /// Which connections it serves.
    pub security: Security,
}

/// Whether the connections of a listener use TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Security {
    /// No connection uses TLS.
    Plain,
    /// Every connection uses TLS.
    Tls,
    /// Each connection's first byte shows whether it uses TLS.
    Either,
}

impl Security {
    /// The security that the scheme of a URL requires.
    pub fn of(url: &str) -> Security {
        if is_secure(url) { Security::Tls } else { Security::Plain }
    }
}

#[derive(Debug)]
enum Listening {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Listener {
    /// Binds to a URL, with `SO_REUSEPORT` if `shares_port` is set.
    ///
    /// # Errors
    ///
    /// If the URL is malformed, its host does not resolve, or the address is in use or not
    /// permitted.
    pub fn bind(url: &str, shares_port: bool) -> io::Result<Listener> {
        let parsed = Url::parse(url).map_err(io::Error::other)?;
        let security = Security::of(url);
        if parsed.is_unix() {
            let path = url.split_once(':').map_or(url, |(_, path)| path);
            let path = path.strip_prefix("//").unwrap_or(path);
            // A previous process may have left its socket file, which would make `bind` fail. As in
            // etcd, any file at the path is removed, even a socket that is still in use.
            let _ = std::fs::remove_file(path);
            let socket = UnixListener::bind(path).map(Listening::Unix)?;
            return Ok(Listener { socket, security });
        }
        let (host, port) =
            parsed.host_port().ok_or_else(|| io::Error::other("missing port in address"))?;
        let address = resolve(host, if port.is_empty() { "0" } else { port })?;
        let listen = |address| listen(address, shares_port);
        // As in Go, either family's wildcard address binds dual-stack where possible.
        let both = SocketAddr::from((Ipv6Addr::UNSPECIFIED, address.port()));
        let socket = if address.ip().is_unspecified() {
            listen(both).or_else(|_| listen(address))?
        } else {
            listen(address)?
        };
        Ok(Listener { socket: Listening::Tcp(socket), security })
    }

    /// Accepts a connection. For TCP, also returns the remote address, which could not be queried
    /// later if the connection is reset.
    ///
    /// # Errors
    ///
    /// `WouldBlock` if no connection waits, or the system's error, as when file descriptors run
    /// out.
    pub fn accept(&mut self) -> io::Result<(Stream, Option<SocketAddr>)> {
        match &mut self.socket {
            Listening::Tcp(listener) => {
                let (stream, address) = listener.accept()?;
                stream.set_nodelay(true)?;
                let address = SocketAddr::new(address.ip().to_canonical(), address.port());
                Ok((Stream::Tcp(stream), Some(address)))
            }
            Listening::Unix(listener) => {
                let (stream, _) = listener.accept()?;
                Ok((Stream::Unix(stream), None))
            }
        }
    }

    /// Registers the listener with the event loop.
    ///
    /// # Errors
    ///
    /// If the poll refuses the socket.
    pub fn register(&mut self, registry: &Registry, token: Token) -> io::Result<()> {
        match &mut self.socket {
            Listening::Tcp(listener) => listener.register(registry, token, Interest::READABLE),
            Listening::Unix(listener) => listener.register(registry, token, Interest::READABLE),
        }
    }
}

/// A socket that is neither bound nor connected, for an address of this family.
fn tcp_socket(address: SocketAddr) -> io::Result<OwnedFd> {
    let family = match address {
        SocketAddr::V4(_) => net::AddressFamily::INET,
        SocketAddr::V6(_) => net::AddressFamily::INET6,
    };
    let flags = net::SocketFlags::NONBLOCK | net::SocketFlags::CLOEXEC;
    Ok(net::socket_with(family, net::SocketType::STREAM, flags, None)?)
}

/// The IPv4 address from which this host would use its default route, if it has one. Connecting a
/// UDP socket sends nothing, and 203.0.113.1 is reserved for documentation, so only the default
/// route leads to it.
pub fn default_host() -> Option<IpAddr> {
    let socket = UdpSocket::bind("0.0.0.0:0").ok()?;
    socket.connect("203.0.113.1:9").ok()?;
    Some(socket.local_addr().ok()?.ip()).filter(|host| !host.is_unspecified())
}

/// Builds the socket by hand, because options must be set before binding.
fn listen(address: SocketAddr, shares_port: bool) -> io::Result<TcpListener> {
    let socket = tcp_socket(address)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    sockopt::set_socket_reuseport(&socket, shares_port)?;
    if address.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    net::bind(&socket, &address)?;
    net::listen(&socket, BACKLOG)?;
    Ok(TcpListener::from_std(socket.into()))
}

/// A connection of either kind.
#[derive(Debug)]
pub enum Stream {
    /// A TCP connection.
    Tcp(TcpStream),
    /// A Unix socket connection.
    Unix(UnixStream),
}

impl Stream {
    /// Starts a non-blocking connect, from the address `local` if one is given.
    ///
    /// # Errors
    ///
    /// If no socket can be created or bound to `local`, or the connect fails at once.
    pub fn connect(address: SocketAddr, local: Option<IpAddr>) -> io::Result<Stream> {
        let socket = tcp_socket(address)?;
        if let Some(local) = local {
            net::bind(&socket, &SocketAddr::new(local, 0))?;
        }
        match net::connect(&socket, &address) {
            Ok(()) | Err(Errno::INPROGRESS) => {}
            Err(error) => return Err(error.into()),
        }
        let stream = TcpStream::from_std(socket.into());
        stream.set_nodelay(true)?;
        Ok(Stream::Tcp(stream))
    }

    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Stream::Tcp(stream) => stream.read(buffer),
            Stream::Unix(stream) => stream.read(buffer),
        }
    }

    /// Like `read`, but the bytes stay in the socket.
    fn peek(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let (size, _) = match self {
            Stream::Tcp(stream) => net::recv(stream, buffer, net::RecvFlags::PEEK),
            Stream::Unix(stream) => net::recv(stream, buffer, net::RecvFlags::PEEK),
        }?;
        Ok(size)
    }

    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        match self {
            Stream::Tcp(stream) => stream.write(buffer),
            Stream::Unix(stream) => stream.write(buffer),
        }
    }
}

/// An output buffer. Partial writes advance an offset instead of moving bytes.
#[derive(Debug, Default)]
struct Outbox {
    bytes: Vec<u8>,
    written: usize,
}

impl Outbox {
    /// Whether all bytes are written.
    fn is_empty(&self) -> bool {
        self.written == self.bytes.len()
    }

    /// The unwritten bytes.
    fn rest(&self) -> &[u8] {
        &self.bytes[self.written..]
    }

    /// Marks `bytes` bytes as written.
    fn advance(&mut self, bytes: usize) {
        self.written += bytes;
        // A small buffer is reused. A large one is freed, so that an idle connection does not keep
        // the memory of its largest response.
        if self.is_empty() && self.written > READ_BYTES {
            *self = Outbox::default();
        }
    }

    /// If all is written, takes over `bytes` and leaves an empty vector in its place.
    fn refill(&mut self, bytes: &mut Vec<u8>) {
        if self.is_empty() {
            self.bytes.clear();
            self.written = 0;
            std::mem::swap(&mut self.bytes, bytes);
        }
    }
}

/// A connection with its buffers and readiness state.
#[derive(Debug)]
pub struct Socket {
    stream: Stream,
    tls: Option<Box<Session>>,
    /// Set while an inbound connection awaits admission. Input is held back until then.
    pub caller: Option<Box<Caller>>,
    /// Set on a port that serves both TLS and plain text, until the first byte shows which of them
    /// the client uses.
    pub undecided: Option<Box<Caller>>,
    /// Plaintext not yet encrypted.
    plain: Outbox,
    /// Bytes not yet written to the socket.
    unsent: Outbox,
    /// Bytes received but not yet consumed.
    pub input: BytesMut,
    /// Readiness is edge-triggered, so these two remember an event until a read has drained the
    /// socket or a write has filled it.
    may_read: bool,
    may_write: bool,
    /// The remote end has closed its write side; EOF follows the remaining data.
    is_ending: bool,
    /// A read has returned EOF.
    pub is_finished: bool,
    /// The connection was reset, or has timed out.
    pub is_broken: bool,
    /// This end has shut down its write side and waits for the remote end to close.
    pub is_lingering: bool,
}

impl Socket {
    /// Registers a connection, with optional TLS, with the event loop.
    ///
    /// # Errors
    ///
    /// If TCP keepalive cannot be set, or the poll refuses the socket.
    pub fn new(
        mut stream: Stream,
        tls: Option<Session>,
        keep_alive: Duration,
        registry: &Registry,
        token: Token,
    ) -> io::Result<Socket> {
        let both = Interest::READABLE | Interest::WRITABLE;
        match &mut stream {
            Stream::Tcp(stream) => {
                // Detect remote ends that disappear without closing.
                sockopt::set_socket_keepalive(&*stream, true)?;
                sockopt::set_tcp_keepidle(&*stream, keep_alive)?;
                sockopt::set_tcp_keepintvl(&*stream, keep_alive)?;
                stream.register(registry, token, both)?;
            }
            Stream::Unix(stream) => stream.register(registry, token, both)?,
        }
        Ok(Socket {
            stream,
            tls: tls.map(Box::new),
            caller: None,
            undecided: None,
            plain: Outbox::default(),
            unsent: Outbox::default(),
            input: BytesMut::new(),
            may_read: false,
            may_write: false,
            is_ending: false,
            is_finished: false,
            is_broken: false,
            is_lingering: false,
        })
    }

    /// Detects from the first byte whether the remote end uses TLS; `Either` until that byte
    /// arrives. An error or an EOF is left for `read` to report.
    pub fn detect(&mut self) -> Security {
        let mut first = [0];
        match self.stream.peek(&mut first) {
            Ok(1) if first == [FIRST_BYTE] => Security::Tls,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                self.may_read = false;
                Security::Either
            }
            _ => Security::Plain,
        }
    }

    /// Begins TLS on an inbound connection from which nothing has been read.
    pub fn secure(&mut self, tls: Session, caller: Caller) {
        self.tls = Some(Box::new(tls));
        self.caller = Some(Box::new(caller));
    }

    /// The common name of the remote certificate, if one was presented; empty if it has no name.
    pub fn certified_name(&self) -> Option<String> {
        self.tls.as_ref()?.common_name()
    }

    /// Admits the connection after the handshake, or returns the DNS lookup needed first. `None`
    /// also results while the handshake or the lookup is in progress, so only the absence of
    /// `caller` shows that the connection is admitted.
    ///
    /// # Errors
    ///
    /// If the caller's certificate does not cover its address.
    pub fn admit(&mut self) -> io::Result<Option<Lookup>> {
        let (Some(caller), Some(tls)) = (&mut self.caller, &self.tls) else { return Ok(None) };
        if tls.is_handshaking() || caller.is_waiting {
            return Ok(None);
        }
        let lookup = caller.verify(tls).map_err(io::Error::other)?;
        match lookup {
            Some(_) => caller.is_waiting = true,
            None => self.caller = None,
        }
        Ok(lookup)
    }

    /// Records a readiness event.
    pub fn wake(&mut self, event: &mio::event::Event) {
        self.may_read |= event.is_readable() || event.is_read_closed() || event.is_error();
        self.may_write |= event.is_writable();
        self.is_broken |= event.is_error();
        self.is_ending |= event.is_read_closed();
    }

    /// Whether there may be more to read now.
    pub fn may_read(&self) -> bool {
        self.may_read
            && !self.is_finished
            && !self.caller.as_ref().is_some_and(|caller| caller.is_waiting)
    }

    /// Reads available data through `buffer`, up to about `TURN_BYTES`.
    ///
    /// # Errors
    ///
    /// If the connection is broken, or the remote end violates TLS or is rejected.
    pub fn read(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        let mut total = 0;
        while self.may_read() && total < TURN_BYTES {
            match self.stream.read(buffer) {
                Ok(0) => self.is_finished = true,
                Ok(size) => {
                    self.append_input(&buffer[..size])?;
                    total += size;
                    // Readiness is edge-triggered, so the socket must be drained. A short read has
                    // drained all data, but not a pending EOF.
                    self.may_read = size == buffer.len() || self.is_ending;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.may_read = false,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Appends received bytes to `input`, decrypting them if the connection uses TLS.
    fn append_input(&mut self, received: &[u8]) -> io::Result<()> {
        let Some(tls) = &mut self.tls else {
            self.input.extend_from_slice(received);
            return Ok(());
        };
        let taken = tls.decrypt(received, &mut self.input);
        if taken.is_err() {
            // Send the TLS alert, best effort.
            let _ = self.write(&mut Vec::new());
        }
        taken
    }

    /// Takes `output` once earlier data is sent, and writes what it can. Returns the bytes written.
    ///
    /// # Errors
    ///
    /// If the connection is broken, or the TLS session takes no more data.
    pub fn write(&mut self, output: &mut Vec<u8>) -> io::Result<usize> {
        match &mut self.tls {
            None => self.unsent.refill(output),
            Some(tls) => {
                self.plain.refill(output);
                if self.unsent.is_empty() {
                    let mut sealed = Vec::new();
                    let taken = tls.encrypt(self.plain.rest(), &mut sealed)?;
                    self.plain.advance(taken);
                    self.unsent.refill(&mut sealed);
                }
            }
        }
        self.flush()
    }

    /// Writes until `unsent` is empty or the socket would block. Returns the bytes written.
    fn flush(&mut self) -> io::Result<usize> {
        let mut written = 0;
        while self.may_write && !self.unsent.is_empty() {
            match self.stream.write(self.unsent.rest()) {
                Ok(size) => {
                    self.unsent.advance(size);
                    written += size;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.may_write = false,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(written)
    }

    /// Whether TLS is still being set up.
    pub fn is_handshaking(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.is_handshaking())
    }

    /// Whether the TLS session has pending records to send.
    pub fn wants_write(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.wants_write())
    }

    /// Ends the connection's output, all of which the caller must have written. With TLS, this
    /// first sends the close alert. If the socket cannot take that alert yet, the write side stays
    /// open, and the caller must try again. The socket itself is not closed, because closing it
    /// while the remote end still sends would cause a reset and lose undelivered data.
    ///
    /// # Errors
    ///
    /// If the TLS close alert cannot be written, or the connection is already gone.
    pub fn linger(&mut self) -> io::Result<()> {
        if let Some(tls) = &mut self.tls {
            tls.close();
            self.write(&mut Vec::new())?;
        }
        if self.has_unsent() {
            return Ok(());
        }
        self.is_lingering = true;
        match &self.stream {
            Stream::Tcp(stream) => stream.shutdown(Shutdown::Write),
            Stream::Unix(stream) => stream.shutdown(Shutdown::Write),
        }
    }

    /// Whether data accepted by `write` is still buffered.
    pub fn has_unsent(&self) -> bool {
        !self.unsent.is_empty() || !self.plain.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tcp_url_without_a_port_is_not_taken_for_a_path() {
        let error = Listener::bind("http://no-such-directory/socket", false).unwrap_err();
        assert_eq!(error.to_string(), "missing port in address");
    }
}
