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
    /// The client has begun the call, with or without the `hasleader` metadata.
    Began { method: Method, requires_leader: bool },
    /// The client has sent a message.
    Request(Bytes),
    /// The client has cancelled the call.
    Cancelled,
    /// The server has sent a message.
    Response(Bytes),
    /// The server has ended the call.
    Ended(Ending),
    /// The status and body of the response to a request for no method, such as `/health`.
    Page(u16, Bytes),
    /// The server will close the connection after its response.
    Closing,
}

/// Events, each with the number of its call. Events may follow the end of a call, including a
/// second `Ended`; the first one counts. An HTTP/1 request that names no etcd method has events but
/// no `Began`, and a gRPC one has none at all.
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
    /// The bytes that the client sent before the protocol was known.
    early_sent: Vec<u8>,
    /// The bytes that the server sent before the protocol was known. A gRPC server may speak first.
    early_received: Vec<u8>,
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
    /// If the bytes cannot be decoded. The capture is unusable afterwards.
    pub fn sent(&mut self, bytes: &[u8], events: &mut Events) -> Result<(), Opaque> {
        match &mut self.protocol {
            Some(Protocol::Grpc(capture)) => return capture.sent(bytes, events),
            Some(Protocol::Gateway(capture)) => return capture.sent(bytes, events),
            None => self.early_sent.extend_from_slice(bytes),
        }
        let (protocol, skipped) = match &self.early_sent[..] {
            [TLS_HANDSHAKE, ..] => return Err(Opaque::Tls),
            first if first.starts_with(PREFACE) => (Protocol::Grpc(Box::default()), PREFACE.len()),
            first if PREFACE.starts_with(first) => return Ok(()),
            _ => (Protocol::Gateway(Box::default()), 0),
        };
        self.protocol = Some(protocol);
        let sent = std::mem::take(&mut self.early_sent);
        let received = std::mem::take(&mut self.early_received);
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
            None => self.early_received.extend_from_slice(bytes),
        }
        Ok(())
    }
}
