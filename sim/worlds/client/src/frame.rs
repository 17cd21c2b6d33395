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

/// The approximate size of a key-value pair's revisions, version and lease.
const KEY_VALUE_BYTES: usize = 20;

/// A frame from a client.
#[derive(Debug)]
pub enum ClientFrame {
    /// Begins a call with a unary request, or with the first message of a stream. The last field is
    /// the time until the call's deadline.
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
    /// The connection is ready for calls.
    Ready,
    /// The connection accepts no more calls.
    GoAway,
    /// The response to a unary request, and its status code.
    Reply(OpId, Box<Result<Response, CallError>>, Code),
    /// A message of a stream, and the bytes of the stream's flow-control window that it uses.
    Item(OpId, Box<StreamItem>, u64),
    /// The end of a stream, and its status code.
    End(OpId, Result<(), CallError>, Code),
    /// The status and the body of the response to an HTTP GET.
    Page(OpId, u16, Bytes),
    /// The call was refused before the member saw it.
    Unprocessed(OpId),
}

impl ClientFrame {
    /// The approximate size of the encoded frame, which the simulated network charges for a frame
    /// that is passed without encoding. Only the content of a put is counted.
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
    /// The approximate size of the encoded frame, for the same purpose as
    /// [`ClientFrame::size_bytes`]. Only the content of a range or a stream's message is counted.
    pub fn size_bytes(&self) -> u32 {
        let content = match self {
            ServerFrame::Reply(_, result, _) => match &**result {
                Ok(Response::Range(range)) => {
                    range.kvs.iter().map(|kv| kv.key.len() + kv.value.len() + KEY_VALUE_BYTES).sum()
                }
                _ => 0,
            },
            ServerFrame::Item(_, _, bytes) => *bytes as usize,
            _ => 0,
        };
        (OVERHEAD_BYTES + content) as u32
    }
}
