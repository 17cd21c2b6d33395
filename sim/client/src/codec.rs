//! Encodes and decodes the frames of a client connection, as gRPC or as HTTP/1.1.

use bytes::Bytes;
use detcd::api::{ApiError, CallError, Code, Response};
use detcd::member::io::StreamKind;
use detcd_wire::capture::Opaque;
use detcd_wire::grpc::{Ending, read_item};
use detsim_judge::model::{NOT_PRIMARY, Refusal, with_code};
use detsim_record::OpId;
use prost::DecodeError;
use thiserror::Error;

use super::{ClientFrame, Protocol, ServerFrame, Speech, grpc, http};

/// A server has sent what no client can read.
#[derive(Debug, Error)]
pub enum Unreadable {
    /// It is not HTTP/2, or not gRPC.
    #[error("a client cannot decode its input: {0}")]
    Protocol(detcd_wire::h2::Broken),
    /// It is not HTTP/1.1, or not the gateway's JSON.
    #[error("a client cannot read its connection: {0}")]
    Gateway(#[from] Opaque),
    /// A message is not of its method's type.
    #[error("a client cannot read its answer: {0}")]
    Message(#[from] DecodeError),
    /// It is a wrong answer to something that only a dialect sends.
    #[error("the server mishandled a protocol feature of `option dialects`: {0}")]
    Dialect(String),
}

/// Encodes and decodes the frames of one connection.
#[derive(Debug)]
pub struct Codec(Speaker);

#[derive(Debug)]
enum Speaker {
    Grpc(Box<grpc::Codec>),
    Http(Box<http::Codec>),
}

impl Codec {
    /// A new connection. With gRPC, its streams have flow-control windows of this size.
    pub fn new((protocol, dialect): Speech, window_bytes: u32) -> Codec {
        Codec(match protocol {
            Protocol::Grpc => Speaker::Grpc(Box::new(grpc::Codec::new(window_bytes, dialect))),
            Protocol::Http => Speaker::Http(Box::new(http::Codec::new(dialect))),
        })
    }

    /// Takes the bytes to send. There are some from the beginning, and after any call.
    pub fn take_output(&mut self) -> Vec<u8> {
        match &mut self.0 {
            Speaker::Grpc(codec) => codec.take_output(),
            Speaker::Http(codec) => codec.take_output(),
        }
    }

    /// Encodes a frame; one of a call that has ended is dropped. If it begins a call that may be
    /// proposed, returns that with its HTTP/2 stream, which is 0 in HTTP/1.1.
    pub fn encode(&mut self, frame: ClientFrame) -> Option<(OpId, u32)> {
        match &mut self.0 {
            Speaker::Grpc(codec) => codec.encode(frame),
            Speaker::Http(codec) => {
                let begun =
                    if let ClientFrame::Begin(name, ..) = frame { Some(name) } else { None };
                codec.encode(frame);
                begun.map(|name| (name, 0))
            }
        }
    }

    /// Decodes received bytes, which need not end with a frame.
    ///
    /// # Errors
    ///
    /// If the server breaks the protocol. The connection is of no use afterwards.
    pub fn decode(&mut self, bytes: &[u8]) -> Result<Vec<ServerFrame>, Unreadable> {
        match &mut self.0 {
            Speaker::Grpc(codec) => codec.decode(bytes),
            Speaker::Http(codec) => codec.decode(bytes),
        }
    }
}

type Read = fn(Bytes) -> Result<Response, DecodeError>;

/// What a call does with the server's messages.
#[derive(Debug)]
pub(super) enum Awaited {
    Reply { read: Read, message: Bytes },
    Items(StreamKind),
}

impl Awaited {
    pub fn reply(read: Read) -> Awaited {
        Awaited::Reply { read, message: Bytes::new() }
    }

    /// Takes a message, which has used so many bytes of its stream's window.
    pub fn message(
        &mut self,
        name: OpId,
        message: Bytes,
        bytes: u64,
    ) -> Result<Option<ServerFrame>, DecodeError> {
        Ok(match self {
            Awaited::Reply { message: reply, .. } => {
                *reply = message;
                None
            }
            Awaited::Items(kind) => {
                Some(ServerFrame::Item(name, Box::new(read_item(*kind, message)?), bytes))
            }
        })
    }

    pub fn end(self, name: OpId, ending: Ending) -> Result<ServerFrame, DecodeError> {
        Ok(match (self, ending) {
            (_, Ending::Unprocessed) => ServerFrame::Unprocessed(name),
            (Awaited::Reply { read, message }, Ending::Done) => {
                ServerFrame::Reply(name, Box::new(Ok(read(message)?)), Code::Ok)
            }
            (Awaited::Reply { .. }, Ending::Failed(code, text)) => {
                ServerFrame::Reply(name, Box::new(Err(error(code, text))), code)
            }
            (Awaited::Items(_), Ending::Done) => ServerFrame::End(name, Ok(()), Code::Ok),
            (Awaited::Items(_), Ending::Failed(code, text)) => {
                ServerFrame::End(name, Err(error(code, text)), code)
            }
        })
    }
}

/// Parses a gRPC status. Only the codes of definite refusals are the same in all releases.
pub(super) fn error(code: Code, text: String) -> CallError {
    if text == NOT_PRIMARY && code == Code::Unknown {
        return CallError::Disk(with_code("Unknown", &text));
    }
    let Some(error) = ApiError::from_text(&text) else { return CallError::Disk(text) };
    match miscoded(code, &text) {
        None => CallError::Api(error),
        Some(_) if code == Code::Unknown => CallError::Relayed(error),
        Some(text) => CallError::Disk(text),
    }
}

/// What the history says of a refusal that has another status code than etcd gives it.
pub(super) fn miscoded(code: Code, text: &str) -> Option<String> {
    Refusal::from_text(text)?.miscoded(&format!("{code:?}"))
}
