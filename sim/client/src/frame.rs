//! The frames that a client and a member exchange: gRPC's messages, before they are encoded. A call
//! is identified by the ID of the operation that began it.

use std::time::Duration;

use bytes::Bytes;
use detcd::api::{CallError, Code, Request, Response};
use detcd::member::io::{CallOptions, StreamItem, StreamMessage};
use detsim_record::OpId;

use crate::convert::Shape;

/// The approximate size of a frame's headers, and of a message that has no keys or values.
const OVERHEAD_BYTES: usize = 120;

/// A frame from a client.
#[derive(Debug)]
pub enum ClientFrame {
    /// A unary request, or a stream with its first message; and the time until its deadline.
    Begin(OpId, Shape, CallOptions, Option<Duration>),
    /// A further message of a stream.
    Message(OpId, Box<StreamMessage>),
    /// A window update: the client has consumed this many bytes of a stream.
    Window(OpId, u64),
    /// The client has given up the call.
    Cancel(OpId),
}

/// A frame from a member.
#[derive(Debug)]
pub enum ServerFrame {
    /// The connection takes calls.
    Ready,
    /// The connection takes no more calls.
    GoAway,
    /// The answer to a unary request, and its status code.
    Reply(OpId, Box<Result<Response, CallError>>, Code),
    /// A message of a stream, and what it takes of the stream's window in bytes.
    Item(OpId, Box<StreamItem>, u64),
    /// The end of a stream, and its status code.
    End(OpId, Result<(), CallError>, Code),
    /// The status and the body of a page.
    Page(OpId, u16, Bytes),
    /// The call was refused before the member saw it.
    Unprocessed(OpId),
}

impl ClientFrame {
    /// Roughly its size when encoded.
    pub fn size_bytes(&self) -> u32 {
        let content = if let ClientFrame::Begin(_, Shape::Unary(request), ..) = self
            && let Request::Put(put) = &**request
        {
            put.key.len() + put.value.len()
        } else {
            0
        };
        (OVERHEAD_BYTES + content) as u32
    }
}

impl ServerFrame {
    /// Roughly its size when encoded.
    pub fn size_bytes(&self) -> u32 {
        let content = match self {
            ServerFrame::Reply(_, result, _) => match &**result {
                Ok(Response::Range(range)) => {
                    range.kvs.iter().map(|kv| kv.key.len() + kv.value.len() + 20).sum()
                }
                _ => 0,
            },
            ServerFrame::Item(_, _, bytes) => *bytes as usize,
            _ => 0,
        };
        (OVERHEAD_BYTES + content) as u32
    }
}
