//! A gRPC connection over a socket. Calls started together are sent in one write, as gRPC's own
//! libraries do.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::fd::{AsFd, BorrowedFd};

use detcd::proto::etcdserverpb::watch_request::RequestUnion;
use detcd::proto::etcdserverpb::{WatchCreateRequest, WatchRequest};
use detcd_wire::grpc::{Channel, ChannelEvent, Ending, Fields, framed};
use detsim_servers::tls::{Session, Tls};
use detsim_world::tls::Encryption;

/// The maximum flow-control window, so that it never limits the server.
const WINDOW_BYTES: u32 = (1 << 31) - 1;

/// A connection.
#[derive(Debug)]
pub struct Caller {
    socket: TcpStream,
    tls: Option<Session>,
    channel: Channel,
    buffer: Vec<u8>,
}

impl Caller {
    /// Connects. The handshake of TLS follows with the first call.
    fn connect(address: &str, tls: Option<&Tls>) -> io::Result<Caller> {
        let socket = TcpStream::connect(address)?;
        socket.set_nodelay(true)?;
        let tls = tls.map(Tls::session);
        let channel = Channel::new(WINDOW_BYTES);
        Ok(Caller { socket, tls, channel, buffer: vec![0; 1 << 16] })
    }

    /// Opens `count` connections, round-robin over the addresses.
    pub(crate) fn connect_all(
        addresses: &[String],
        count: usize,
        tls: Option<&Tls>,
    ) -> io::Result<Vec<Caller>> {
        addresses.iter().cycle().take(count).map(|address| Caller::connect(address, tls)).collect()
    }

    /// The socket, for polling.
    pub fn socket(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }

    /// Starts a call whose request ends after one framed message; returns its stream ID.
    pub fn call(&mut self, method: &'static str, message: &[u8]) -> u32 {
        let stream = self.channel.call(method, Fields::new());
        self.channel.send(stream, message, true);
        stream
    }

    /// Starts a watch on a stream of its own; returns its stream ID. etcd keeps sending events
    /// although the request has ended.
    pub fn watch(&mut self, create: WatchCreateRequest) -> u32 {
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        self.call("/etcdserverpb.Watch/Watch", &framed(&request))
    }

    /// Cancels a call.
    pub fn cancel(&mut self, stream: u32) {
        self.channel.cancel(stream);
    }

    /// Writes pending output.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        let plain = self.channel.take_output();
        let Some(tls) = &mut self.tls else { return self.socket.write_all(&plain) };
        let mut records = Vec::new();
        tls.encrypt(&plain, &mut records)?;
        self.socket.write_all(&records)
    }

    /// Blocks until data arrives and returns its events. A failed call is an error.
    pub(crate) fn receive(&mut self) -> io::Result<Vec<ChannelEvent>> {
        let size = self.socket.read(&mut self.buffer)?;
        if size == 0 {
            return Err(io::Error::other("the server closed the connection"));
        }
        let mut events = Vec::new();
        let mut plain = Vec::new();
        let received = match &mut self.tls {
            Some(tls) => tls.decrypt(&self.buffer[..size], &mut plain).map(|()| &plain[..])?,
            None => &self.buffer[..size],
        };
        self.channel.receive(received, &mut events).map_err(io::Error::other)?;
        for event in &events {
            match event {
                ChannelEvent::Message { stream, bytes, .. } => {
                    self.channel.consumed(*stream, *bytes)
                }
                ChannelEvent::Ended { ending: Ending::Failed(_, text), .. } => {
                    return Err(io::Error::other(text.clone()));
                }
                ChannelEvent::Ended { ending: Ending::Unprocessed, .. } | ChannelEvent::GoAway => {
                    return Err(io::Error::other("the server accepts no further calls"));
                }
                ChannelEvent::Ended { ending: Ending::Done, .. } | ChannelEvent::Ready => {}
            }
        }
        Ok(events)
    }
}
