//! A client connection's frames as gRPC over HTTP/2, without I/O.

use std::collections::BTreeMap;

use bytes::Bytes;
use detcd::api::{ApiError, CallError, Response};
use detcd::member::io::{CallOptions, Credentials, StreamKind};
use detcd_wire::grpc::{self, Channel, ChannelEvent, Ending};
use detsim_record::OpId;
use prost::DecodeError;
use thiserror::Error;

use super::{ClientFrame, ServerFrame};
use crate::convert::Shape;

/// A server has sent what no client can read.
#[derive(Debug, Error)]
pub enum Unreadable {
    /// It is not HTTP/2, or not gRPC.
    #[error("a client cannot decode its input: {0}")]
    Protocol(detcd_wire::h2::Broken),
    /// A message is not of its method's type.
    #[error("a client cannot read its answer: {0}")]
    Message(#[from] DecodeError),
}

#[derive(Debug)]
enum Awaited {
    Reply { read: fn(Bytes) -> Result<Response, DecodeError>, message: Bytes },
    Items(StreamKind),
}

/// Encodes and decodes the frames of one connection.
#[derive(Debug)]
pub struct Codec {
    channel: Channel,
    /// The open calls, by HTTP/2 stream.
    calls: BTreeMap<u32, (OpId, Awaited)>,
    streams: BTreeMap<OpId, u32>,
}

impl Codec {
    /// A connection whose streams have flow-control windows of this size.
    pub fn new(window_bytes: u32) -> Codec {
        let (calls, streams) = Default::default();
        Codec { channel: Channel::new(window_bytes), calls, streams }
    }

    /// Takes the bytes to send. There are some from the beginning, and after any call.
    pub fn take_output(&mut self) -> Vec<u8> {
        self.channel.take_output()
    }

    /// Encodes a frame; one of a call that has ended is dropped. If it begins a unary call, returns
    /// that with its HTTP/2 stream.
    pub fn encode(&mut self, frame: ClientFrame) -> Option<(OpId, u32)> {
        match frame {
            ClientFrame::Begin(name, Shape::Unary(request), options) => {
                let question = grpc::question(&request);
                let awaited = Awaited::Reply { read: question.read, message: Bytes::new() };
                let stream = self.begin(name, question.path, &options, awaited);
                self.channel.send(stream, &question.message, true);
                return Some((name, stream));
            }
            ClientFrame::Begin(name, Shape::Stream(kind, message), options) => {
                let (method, bytes) = grpc::encode_message(&message);
                let stream = self.begin(name, method.path, &options, Awaited::Items(kind));
                self.channel.send(stream, &bytes, method.has_single_request);
            }
            ClientFrame::Message(name, message) => {
                let (method, bytes) = grpc::encode_message(&message);
                self.channel.send(*self.streams.get(&name)?, &bytes, method.has_single_request);
            }
            ClientFrame::Window(name, bytes) => {
                self.channel.consumed(*self.streams.get(&name)?, bytes as u32);
            }
            ClientFrame::Cancel(name) => {
                let stream = self.streams.remove(&name)?;
                self.calls.remove(&stream);
                self.channel.cancel(stream);
            }
        }
        None
    }

    fn begin(
        &mut self,
        name: OpId,
        path: &'static str,
        options: &CallOptions,
        awaited: Awaited,
    ) -> u32 {
        let mut fields = grpc::Fields::new();
        if let Credentials::Token(token) = &options.credentials {
            fields.push(("token", String::from_utf8_lossy(token).into_owned().into()));
        }
        if options.require_leader {
            fields.push(("hasleader", "true".into()));
        }
        let stream = self.channel.call(path, fields);
        self.calls.insert(stream, (name, awaited));
        self.streams.insert(name, stream);
        stream
    }

    /// Decodes received bytes, which need not end with a frame.
    ///
    /// # Errors
    ///
    /// If the server breaks the protocol. The connection is of no use afterwards.
    pub fn decode(&mut self, bytes: &[u8]) -> Result<Vec<ServerFrame>, Unreadable> {
        let mut events = Vec::new();
        self.channel.receive(bytes, &mut events).map_err(Unreadable::Protocol)?;
        events.into_iter().filter_map(|event| self.frame(event).transpose()).collect()
    }

    fn frame(&mut self, event: ChannelEvent) -> Result<Option<ServerFrame>, Unreadable> {
        Ok(Some(match event {
            ChannelEvent::Ready => ServerFrame::Ready,
            ChannelEvent::GoAway => ServerFrame::GoAway,
            ChannelEvent::Message { stream, message, bytes } => {
                match self.calls.get_mut(&stream).expect("the channel knows the same calls") {
                    (_, Awaited::Reply { message: reply, .. }) => {
                        *reply = message;
                        return Ok(None);
                    }
                    (name, Awaited::Items(kind)) => {
                        let item = Box::new(grpc::read_item(*kind, message)?);
                        ServerFrame::Item(*name, item, bytes.into())
                    }
                }
            }
            ChannelEvent::Ended { stream, ending } => {
                let call = self.calls.remove(&stream);
                let (name, awaited) = call.expect("the channel knows the same calls");
                self.streams.remove(&name);
                match (awaited, ending) {
                    (_, Ending::Unprocessed) => ServerFrame::Unprocessed(name),
                    (Awaited::Reply { read, message }, Ending::Done) => {
                        ServerFrame::Reply(name, Box::new(Ok(read(message)?)))
                    }
                    (Awaited::Reply { .. }, Ending::Failed(text)) => {
                        ServerFrame::Reply(name, Box::new(Err(error(text))))
                    }
                    (Awaited::Items(_), Ending::Done) => ServerFrame::End(name, Ok(())),
                    (Awaited::Items(_), Ending::Failed(text)) => {
                        ServerFrame::End(name, Err(error(text)))
                    }
                }
            }
        }))
    }
}

/// Parses the message of a gRPC status.
pub(super) fn error(text: String) -> CallError {
    ApiError::from_text(&text).map_or(CallError::Disk(text), CallError::Api)
}
