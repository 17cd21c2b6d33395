//! Encodes and decodes the frames of a client connection as gRPC over HTTP/2, without I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use detcd::member::io::{CallOptions, Credentials};
use detcd_wire::grpc::{self, Channel, ChannelEvent};
use detsim_record::OpId;

use super::answers::{Awaited, Unreadable};
use super::dialect::grpc::Habits;
use super::{ClientFrame, Dialect, ServerFrame};
use crate::convert::Shape;

/// The header fields that carry a call's token and its demand for a leader. gRPC and the JSON
/// gateway have different names for these two fields.
pub fn metadata(
    options: &CallOptions,
    token_name: &'static str,
    leader_name: &'static str,
) -> grpc::Fields {
    let mut fields = grpc::Fields::new();
    if let Credentials::Token(token) = &options.credentials {
        fields.push((token_name, String::from_utf8_lossy(token).into_owned().into()));
    }
    if options.require_leader {
        fields.push((leader_name, "true".into()));
    }
    fields
}

/// Encodes and decodes the frames of one connection.
#[derive(Debug)]
pub struct Codec {
    channel: Channel,
    habits: Option<Habits>,
    /// The open calls, by HTTP/2 stream.
    calls: BTreeMap<u32, (OpId, Awaited)>,
    /// The stream of each open call.
    streams: BTreeMap<OpId, u32>,
}

impl Codec {
    pub fn new(window_bytes: u32, dialect: Option<Dialect>) -> Codec {
        let (habits, channel) = dialect.map(|dialect| Habits::open(dialect, window_bytes)).unzip();
        let channel = channel.unwrap_or_else(|| Channel::new(window_bytes));
        Codec { channel, habits, calls: BTreeMap::new(), streams: BTreeMap::new() }
    }

    pub fn take_output(&mut self) -> Vec<u8> {
        let output = self.channel.take_output();
        if let Some(habits) = &mut self.habits {
            habits.sent(&output);
        }
        output
    }

    /// Encodes a frame, unless its call has ended. Returns the ID and the stream of a unary call
    /// that the frame begins.
    pub fn encode(&mut self, frame: ClientFrame) -> Option<(OpId, u32)> {
        match frame {
            ClientFrame::Begin(name, Shape::Unary(request), options, timeout) => {
                let question = grpc::question(&request);
                let awaited = Awaited::reply(question.read);
                let stream = self.begin(name, question.path, &options, timeout, awaited);
                self.send(stream, question.message, true);
                return Some((name, stream));
            }
            ClientFrame::Begin(name, Shape::Stream(kind, message), options, timeout) => {
                let (method, bytes) = grpc::encode_message(&message);
                let awaited = Awaited::Items(kind);
                let stream = self.begin(name, method.path, &options, timeout, awaited);
                self.send(stream, bytes, method.has_single_request);
            }
            ClientFrame::Begin(_, Shape::Page(_), ..) => {
                unreachable!("an HTTP GET is never sent over gRPC")
            }
            ClientFrame::Message(name, message) => {
                let (method, bytes) = grpc::encode_message(&message);
                self.send(*self.streams.get(&name)?, bytes, method.has_single_request);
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
        timeout: Option<Duration>,
        awaited: Awaited,
    ) -> u32 {
        let fields = metadata(options, "token", "hasleader");
        let stream = match &mut self.habits {
            Some(habits) => habits.call(&mut self.channel, path, fields, timeout),
            None => self.channel.call(path, fields),
        };
        self.calls.insert(stream, (name, awaited));
        self.streams.insert(name, stream);
        stream
    }

    fn send(&mut self, stream: u32, mut message: Bytes, is_last: bool) {
        if let Some(habits) = &mut self.habits {
            message = habits.message(message);
        }
        self.channel.send(stream, &message, is_last);
    }

    pub fn decode(&mut self, bytes: &[u8]) -> Result<Vec<ServerFrame>, Unreadable> {
        let mut events = Vec::new();
        self.channel.receive(bytes, &mut events).map_err(Unreadable::Protocol)?;
        if let Some(habits) = &mut self.habits {
            habits.received(bytes, &events).map_err(Unreadable::Dialect)?;
        }
        events.into_iter().filter_map(|event| self.frame(event).transpose()).collect()
    }

    fn frame(&mut self, event: ChannelEvent) -> Result<Option<ServerFrame>, Unreadable> {
        if let Some(habits) = &mut self.habits
            && habits.intercept(&event, &mut self.channel).map_err(Unreadable::Dialect)?
        {
            return Ok(None);
        }
        Ok(Some(match event {
            ChannelEvent::Ready => ServerFrame::Ready,
            ChannelEvent::GoAway => ServerFrame::GoAway,
            ChannelEvent::Message { stream, message, bytes } => {
                let call = self.calls.get_mut(&stream);
                let (name, awaited) = call.expect("the channel knows the same calls");
                return Ok(awaited.message(*name, message, bytes.into())?);
            }
            ChannelEvent::Ended { stream, ending } => {
                let call = self.calls.remove(&stream);
                let (name, awaited) = call.expect("the channel knows the same calls");
                self.streams.remove(&name);
                awaited.end(name, ending)?
            }
        }))
    }
}
