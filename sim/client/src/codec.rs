//! Encodes and decodes the frames of a client connection, as gRPC or as HTTP/1.1.

use detsim_record::OpId;

use super::{ClientFrame, Protocol, ServerFrame, Speech, Unreadable, grpc, http};

/// Encodes and decodes the frames of one connection.
#[derive(Debug)]
pub struct Codec(Inner);

#[derive(Debug)]
enum Inner {
    Grpc(Box<grpc::Codec>),
    Http(Box<http::Codec>),
}

impl Codec {
    /// A new connection. With gRPC, its streams have flow-control windows of this size.
    pub fn new((protocol, dialect): Speech, window_bytes: u32) -> Codec {
        Codec(match protocol {
            Protocol::Grpc => Inner::Grpc(Box::new(grpc::Codec::new(window_bytes, dialect))),
            Protocol::Http => Inner::Http(Box::new(http::Codec::new(dialect))),
        })
    }

    /// Takes the bytes to send. There are some from the beginning, and after any call.
    pub fn take_output(&mut self) -> Vec<u8> {
        match &mut self.0 {
            Inner::Grpc(codec) => codec.take_output(),
            Inner::Http(codec) => codec.take_output(),
        }
    }

    /// Encodes a frame; one of a call that has ended is dropped. If it begins a call that may be
    /// proposed, returns that with its HTTP/2 stream, which is 0 in HTTP/1.1.
    pub fn encode(&mut self, frame: ClientFrame) -> Option<(OpId, u32)> {
        match &mut self.0 {
            Inner::Grpc(codec) => codec.encode(frame),
            Inner::Http(codec) => {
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
            Inner::Grpc(codec) => codec.decode(bytes),
            Inner::Http(codec) => codec.decode(bytes),
        }
    }
}
