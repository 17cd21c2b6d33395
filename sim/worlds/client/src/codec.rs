//! Encodes and decodes the frames of a client connection, as gRPC or as HTTP/1.1.

use detsim_record::OpId;

use super::{ClientFrame, Protocol, ServerFrame, Speech, Unreadable, grpc, http};

/// Stands for the stream of a call over HTTP/1.1, which has none. HTTP/2 reserves this number for
/// the connection itself, so no gRPC call has it.
const NO_STREAM: u32 = 0;

/// Encodes and decodes the frames of one connection.
#[derive(Debug)]
pub struct Codec(Inner);

#[derive(Debug)]
enum Inner {
    Grpc(Box<grpc::Codec>),
    Http(Box<http::Codec>),
}

impl Codec {
    /// The codec of a new connection. With gRPC, each stream has a flow-control window of
    /// `window_bytes`.
    pub fn new(Speech { protocol, dialect }: Speech, window_bytes: u32) -> Codec {
        Codec(match protocol {
            Protocol::Grpc => Inner::Grpc(Box::new(grpc::Codec::new(window_bytes, dialect))),
            Protocol::Http => Inner::Http(Box::new(http::Codec::new(dialect))),
        })
    }

    /// Takes the bytes to send. There can be some right after `new`, and after any other method.
    pub fn take_output(&mut self) -> Vec<u8> {
        match &mut self.0 {
            Inner::Grpc(codec) => codec.take_output(),
            Inner::Http(codec) => codec.take_output(),
        }
    }

    /// Encodes a frame. Frames of calls that have ended are dropped.
    ///
    /// If the frame begins a call that may become a Raft proposal, this returns the call's ID and
    /// its HTTP/2 stream, by which a world can trace the proposal back to its operation. Those
    /// calls are the unary ones of gRPC, and all calls over HTTP/1.1, whose stream is given as 0.
    pub fn encode(&mut self, frame: ClientFrame) -> Option<(OpId, u32)> {
        match &mut self.0 {
            Inner::Grpc(codec) => codec.encode(frame),
            Inner::Http(codec) => {
                let begun = if let ClientFrame::Begin(op, ..) = frame { Some(op) } else { None };
                codec.encode(frame);
                begun.map(|op| (op, NO_STREAM))
            }
        }
    }

    /// Decodes received bytes, which may end in the middle of a frame.
    ///
    /// # Errors
    ///
    /// If the server violates the protocol. The connection is unusable afterwards.
    pub fn decode(&mut self, bytes: &[u8]) -> Result<Vec<ServerFrame>, Unreadable> {
        match &mut self.0 {
            Inner::Grpc(codec) => codec.decode(bytes),
            Inner::Http(codec) => codec.decode(bytes),
        }
    }
}
