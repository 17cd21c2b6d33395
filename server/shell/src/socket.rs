//! Sockets that are read and written as far as they go, and no further.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv6Addr, Shutdown, SocketAddr, ToSocketAddrs};
use std::time::Duration;

use bytes::BytesMut;
use detcd::config::url::Url;
use detcd_wire::tls::{Lookup, Session};
use mio::event::Source;
use mio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use mio::{Interest, Registry, Token};
use rustix::net::{self, sockopt};

use crate::admission::Caller;

/// A connection reads so much before others have their turn.
pub const TURN_BYTES: usize = 1 << 20;

/// A silent connection is asked this often whether it still stands.
const KEEP_ALIVE: Duration = Duration::from_secs(30);

/// Who comes and is not taken yet: as many as the system allows.
const BACKLOG: i32 = i32::MAX;

/// What is asked of a connection at once.
pub const READ_BYTES: usize = 1 << 16;

/// A place to listen at.
#[derive(Debug)]
pub struct Listener {
    socket: Listening,
    /// Who comes speaks TLS.
    pub is_secure: bool,
}

#[derive(Debug)]
enum Listening {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Listener {
    /// Listens where a URL says, perhaps beside others who share the port.
    pub fn bind(url: &str, shares_port: bool) -> io::Result<Listener> {
        let parsed = Url::parse(url).map_err(|error| io::Error::other(error.to_string()))?;
        let is_secure = matches!(&*parsed.scheme, "https" | "unixs");
        let Some((host, port)) = parsed.host_port().filter(|_| !parsed.is_unix()) else {
            let path = url.split_once(':').map_or(url, |(_, path)| path);
            let path = path.strip_prefix("//").unwrap_or(path);
            // What a process before has left behind; nobody listens there any more.
            let _ = std::fs::remove_file(path);
            let socket = UnixListener::bind(path).map(Listening::Unix)?;
            return Ok(Listener { socket, is_secure });
        };
        let address = resolve(host, port)?;
        let listen = |address| listen(address, shares_port);
        // As in Go, the wildcard of either family stands for both, where the machine has both.
        let both = SocketAddr::from((Ipv6Addr::UNSPECIFIED, address.port()));
        let socket = match address.ip().is_unspecified() {
            true => listen(both).or_else(|_| listen(address))?,
            false => listen(address)?,
        };
        Ok(Listener { socket: Listening::Tcp(socket), is_secure })
    }

    /// Takes the next connection, if there is one, and says where it comes from if that is on a
    /// network. A socket that was reset meanwhile would not tell that any more.
    pub fn accept(&mut self) -> io::Result<(Stream, Option<SocketAddr>)> {
        match &mut self.socket {
            Listening::Tcp(listener) => {
                let (stream, address) = listener.accept()?;
                stream.set_nodelay(true)?;
                Ok((
                    Stream::Tcp(stream),
                    Some((address.ip().to_canonical(), address.port()).into()),
                ))
            }
            Listening::Unix(listener) => Ok((Stream::Unix(listener.accept()?.0), None)),
        }
    }

    /// Wakes the loop when somebody comes.
    pub fn register(&mut self, registry: &Registry, token: Token) -> io::Result<()> {
        match &mut self.socket {
            Listening::Tcp(listener) => listener.register(registry, token, Interest::READABLE),
            Listening::Unix(listener) => listener.register(registry, token, Interest::READABLE),
        }
    }
}

/// Options have to be set on a socket before it has its address.
fn listen(address: SocketAddr, shares_port: bool) -> io::Result<TcpListener> {
    let family = match address {
        SocketAddr::V4(_) => net::AddressFamily::INET,
        SocketAddr::V6(_) => net::AddressFamily::INET6,
    };
    let flags = net::SocketFlags::NONBLOCK | net::SocketFlags::CLOEXEC;
    let socket = net::socket_with(family, net::SocketType::STREAM, flags, None)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    sockopt::set_socket_reuseport(&socket, shares_port)?;
    if address.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    net::bind(&socket, &address)?;
    net::listen(&socket, BACKLOG)?;
    Ok(TcpListener::from_std(socket.into()))
}

/// The address of a host, an older one if there are several kinds, as Go prefers.
pub fn resolve(host: &str, port: &str) -> io::Result<SocketAddr> {
    resolve_all(host, port).map(|all| all[0])
}

/// All addresses of a host, IPv4 first; at least one.
pub fn resolve_all(host: &str, port: &str) -> io::Result<Vec<SocketAddr>> {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let host = if host.is_empty() { "0.0.0.0" } else { host };
    let port = port.parse().map_err(|_| io::Error::other(format!("{port} is no port")))?;
    let mut all: Vec<SocketAddr> = (host, port).to_socket_addrs()?.collect();
    if all.is_empty() {
        return Err(io::Error::other(format!("{host} has no address")));
    }
    all.sort_by_key(SocketAddr::is_ipv6);
    Ok(all)
}

/// A connection of either kind.
#[derive(Debug)]
pub enum Stream {
    /// To an address.
    Tcp(TcpStream),
    /// Through a file.
    Unix(UnixStream),
}

impl Stream {
    /// Begins to connect.
    pub fn connect(address: SocketAddr) -> io::Result<Stream> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        Ok(Stream::Tcp(stream))
    }

    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Stream::Tcp(stream) => stream.read(buffer),
            Stream::Unix(stream) => stream.read(buffer),
        }
    }

    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        match self {
            Stream::Tcp(stream) => stream.write(buffer),
            Stream::Unix(stream) => stream.write(buffer),
        }
    }
}

/// Bytes on their way out. What has gone moves nothing.
#[derive(Debug, Default)]
struct Outbox {
    bytes: Vec<u8>,
    gone: usize,
}

impl Outbox {
    /// Whether all have gone.
    pub fn is_empty(&self) -> bool {
        self.gone == self.bytes.len()
    }

    /// Those that have not.
    pub fn rest(&self) -> &[u8] {
        &self.bytes[self.gone..]
    }

    /// So many of them have gone now.
    pub fn take(&mut self, bytes: usize) {
        self.gone += bytes;
        if self.is_empty() && self.gone > READ_BYTES {
            *self = Outbox::default(); // A long answer is not kept.
        }
    }

    /// Takes others, once all have gone. An empty vector stays behind.
    fn refill(&mut self, bytes: &mut Vec<u8>) {
        if self.is_empty() {
            self.bytes.clear();
            self.gone = 0;
            std::mem::swap(&mut self.bytes, bytes);
        }
    }
}

impl Stream {
    /// Writes as much as there is room for; says how much that was.
    fn fill(&mut self, output: &mut Outbox, may_write: &mut bool) -> io::Result<usize> {
        let mut written = 0;
        while *may_write && !output.is_empty() {
            match self.write(output.rest()) {
                Ok(size) => {
                    output.take(size);
                    written += size;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => *may_write = false,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(written)
    }
}

/// A connection, and how far it went.
#[derive(Debug)]
pub struct Socket {
    stream: Stream,
    tls: Option<Box<Session>>,
    /// Who has called and is not let in yet: nobody hears the input.
    pub caller: Option<Box<Caller>>,
    /// What TLS has not sealed yet.
    plain: Outbox,
    /// What waits to be written.
    sent: Outbox,
    /// What was received and is not taken.
    pub input: BytesMut,
    may_read: bool,
    may_write: bool,
    /// The other end will say no more: what is read ends soon.
    is_ending: bool,
    /// The other end has said all.
    pub is_finished: bool,
    /// The connection was reset, or has timed out.
    pub is_broken: bool,
    /// This end has said all, and waits for the other to close.
    pub is_lingering: bool,
}

impl Socket {
    /// Watches a connection, which may have TLS.
    pub fn new(
        mut stream: Stream,
        tls: Option<Session>,
        registry: &Registry,
        token: Token,
    ) -> io::Result<Socket> {
        let both = Interest::READABLE | Interest::WRITABLE;
        match &mut stream {
            Stream::Tcp(stream) => {
                // Whoever has vanished without a word is noticed after a while.
                sockopt::set_socket_keepalive(&*stream, true)?;
                sockopt::set_tcp_keepidle(&*stream, KEEP_ALIVE)?;
                sockopt::set_tcp_keepintvl(&*stream, KEEP_ALIVE)?;
                stream.register(registry, token, both)?;
            }
            Stream::Unix(stream) => stream.register(registry, token, both)?,
        }
        Ok(Socket {
            stream,
            tls: tls.map(Box::new),
            caller: None,
            plain: Outbox::default(),
            sent: Outbox::default(),
            input: BytesMut::new(),
            may_read: false,
            may_write: false,
            is_ending: false,
            is_finished: false,
            is_broken: false,
            is_lingering: false,
        })
    }

    /// The common name in the certificate of the other end, if it has shown one; empty if that has
    /// none.
    pub fn certified_name(&self) -> Option<String> {
        self.tls.as_ref()?.common_name()
    }

    /// Lets the caller in once the handshake is over, unless there is something to look up first.
    pub fn admit(&mut self) -> io::Result<Option<Lookup>> {
        let (Some(caller), Some(tls)) = (&mut self.caller, &self.tls) else { return Ok(None) };
        if tls.is_handshaking() || caller.is_waiting {
            return Ok(None);
        }
        let lookup = caller.judge(tls).map_err(io::Error::other)?;
        match lookup {
            Some(_) => caller.is_waiting = true,
            None => self.caller = None,
        }
        Ok(lookup)
    }

    /// There is something to read, or room to write.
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

    /// Reads what is there, up to a connection's turn, by way of a buffer.
    pub fn read(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        let mut total = 0;
        while self.may_read() && total < TURN_BYTES {
            match self.stream.read(buffer) {
                Ok(0) => self.is_finished = true,
                Ok(size) => {
                    self.take(&buffer[..size])?;
                    total += size;
                    // Whoever is told of readiness once has to ask until there is none. A read that
                    // was not filled has seen all that there was, but for the end.
                    self.may_read = size == buffer.len() || self.is_ending;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.may_read = false,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn take(&mut self, received: &[u8]) -> io::Result<()> {
        let Some(tls) = &mut self.tls else {
            self.input.extend_from_slice(received);
            return Ok(());
        };
        let taken = tls.decrypt(received, &mut self.input);
        if taken.is_err() {
            // The other end is told why, if it still listens.
            let _ = self.write(&mut Vec::new());
        }
        taken
    }

    /// Takes what is to be written, and writes as much as there is room for; says how much.
    pub fn write(&mut self, output: &mut Vec<u8>) -> io::Result<usize> {
        match &mut self.tls {
            None => self.sent.refill(output),
            Some(tls) => {
                self.plain.refill(output);
                if self.sent.is_empty() {
                    let mut sealed = Vec::new();
                    let taken = tls.encrypt(self.plain.rest(), &mut sealed)?;
                    self.plain.take(taken);
                    self.sent.refill(&mut sealed);
                }
            }
        }
        self.stream.fill(&mut self.sent, &mut self.may_write)
    }

    /// Whether TLS is still being set up.
    pub fn is_handshaking(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.is_handshaking())
    }

    /// Whether TLS has something of its own to send.
    pub fn wants_write(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.wants_write())
    }

    /// Says that nothing more comes, once all is written. A socket that is closed while the other
    /// end still sends is reset, and what it has not delivered is lost; so it stays open.
    pub fn linger(&mut self) -> io::Result<()> {
        if let Some(tls) = &mut self.tls {
            tls.close();
            self.write(&mut Vec::new())?;
        }
        self.is_lingering = !self.has_unsent();
        match &self.stream {
            _ if !self.is_lingering => Ok(()),
            Stream::Tcp(stream) => stream.shutdown(Shutdown::Write),
            Stream::Unix(stream) => stream.shutdown(Shutdown::Write),
        }
    }

    /// Whether something waits that `write` has taken.
    pub fn has_unsent(&self) -> bool {
        !self.sent.is_empty() || !self.plain.is_empty()
    }
}
