//! Passively decodes the calls on a client's connection, as a packet capture tool would. It
//! understands gRPC, and the JSON gateway over HTTP/1.

mod gateway;
mod grpc;

use bytes::Bytes;
use thiserror::Error;

use self::gateway::GatewayCapture;
use self::grpc::GrpcCapture;
use crate::grpc::{Ending, Method};
use crate::h1::Malformed;
use crate::h2::{Broken, PREFACE};

/// The first byte of a TLS handshake (RFC 8446, section 5.1).
const TLS_HANDSHAKE: u8 = 22;

/// An event of a captured call. Messages are protobuf, even if they were sent as JSON.
#[derive(Clone, Debug)]
pub enum Captured {
    /// The client has begun it, with or without the `hasleader` metadata.
    Began(Method, bool),
    /// The client has sent a message.
    Request(Bytes),
    /// The client has cancelled it.
    Cancelled,
    /// The server has sent a message.
    Response(Bytes),
    /// The server has ended it.
    Ended(Ending),
    /// The status and body of the response to a request for no method, such as `/health`.
    Page(u16, Bytes),
    /// The server will close the connection after its response.
    Last,
}

/// Events, each with the number of its call. A call that is over may still have some, and so may
/// one that never began, because it is to no method of etcd's.
pub type Events = Vec<(u32, Captured)>;

/// Why the rest of a connection cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Opaque {
    #[error("it uses TLS")]
    Tls,
    #[error("it uses a WebSocket")]
    WebSocket,
    #[error("it sends JSON over HTTP/2")]
    JsonOverHttp2,
    #[error("it breaks HTTP/2: {0}")]
    Http2(#[from] Broken),
    #[error("it breaks HTTP/1: {0}")]
    Http1(#[from] Malformed),
    #[error("it has a message that cannot be decoded: {0}")]
    Message(String),
}

/// One connection.
#[derive(Debug, Default)]
pub struct Capture {
    /// The bytes that each side sent before the protocol was known. A gRPC server may speak first.
    early: (Vec<u8>, Vec<u8>),
    protocol: Option<Protocol>,
}

#[derive(Debug)]
enum Protocol {
    Grpc(Box<GrpcCapture>),
    Gateway(Box<GatewayCapture>),
}

impl Capture {
    /// Reads the next bytes from the client.
    ///
    /// # Errors
    ///
    /// If they cannot be read. The capture is of no use afterwards.
    pub fn sent(&mut self, bytes: &[u8], events: &mut Events) -> Result<(), Opaque> {
        match &mut self.protocol {
            Some(Protocol::Grpc(capture)) => return capture.sent(bytes, events),
            Some(Protocol::Gateway(capture)) => return capture.sent(bytes, events),
            None => self.early.0.extend_from_slice(bytes),
        }
        let (protocol, skipped) = match &self.early.0[..] {
            [TLS_HANDSHAKE, ..] => return Err(Opaque::Tls),
            first if first.starts_with(PREFACE) => (Protocol::Grpc(Box::default()), PREFACE.len()),
            first if PREFACE.starts_with(first) => return Ok(()),
            _ => (Protocol::Gateway(Box::default()), 0),
        };
        self.protocol = Some(protocol);
        let (sent, received) = std::mem::take(&mut self.early);
        self.received(&received, events)?;
        self.sent(&sent[skipped..], events)
    }

    /// Reads the next bytes from the server.
    ///
    /// # Errors
    ///
    /// As [`Capture::sent`].
    pub fn received(&mut self, bytes: &[u8], events: &mut Events) -> Result<(), Opaque> {
        match &mut self.protocol {
            Some(Protocol::Grpc(capture)) => return capture.received(bytes, events),
            Some(Protocol::Gateway(capture)) => return capture.received(bytes, events),
            None => self.early.1.extend_from_slice(bytes),
        }
        Ok(())
    }
}
