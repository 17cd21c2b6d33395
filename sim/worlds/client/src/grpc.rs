//! Encodes and decodes the frames of a client connection as gRPC over HTTP/2, without I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use detcd::member::io::{CallOptions, Credentials};
use detcd_wire::grpc::{self, Channel, ChannelEvent};
use detsim_record::OpId;

use super::answers::{Expected, Unreadable};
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
    calls: BTreeMap<u32, (OpId, Expected)>,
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
            ClientFrame::Begin(op, Shape::Unary(request), options, timeout) => {
                let question = grpc::encode_request(&request);
                let expected = Expected::reply(question.read);
                let stream = self.begin(op, question.path, &options, timeout, expected);
                let is_last = true;
                self.send(stream, question.message, is_last);
                return Some((op, stream));
            }
            ClientFrame::Begin(op, Shape::Stream(kind, message), options, timeout) => {
                let (method, bytes) = grpc::encode_message(&message);
                let expected = Expected::Items(kind);
                let stream = self.begin(op, method.path, &options, timeout, expected);
                self.send(stream, bytes, method.has_single_request);
            }
            ClientFrame::Begin(_, Shape::Page(_), ..) => {
                unreachable!("an HTTP GET is never sent over gRPC")
            }
            ClientFrame::Message(op, message) => {
                let (method, bytes) = grpc::encode_message(&message);
                self.send(*self.streams.get(&op)?, bytes, method.has_single_request);
            }
            ClientFrame::Window(op, bytes) => {
                self.channel.consumed(*self.streams.get(&op)?, bytes as u32);
            }
            ClientFrame::Cancel(op) => {
                let stream = self.streams.remove(&op)?;
                self.calls.remove(&stream);
                self.channel.cancel(stream);
            }
        }
        None
    }

    fn begin(
        &mut self,
        op: OpId,
        path: &'static str,
        options: &CallOptions,
        timeout: Option<Duration>,
        expected: Expected,
    ) -> u32 {
        let fields = metadata(options, "token", "hasleader");
        let stream = match &mut self.habits {
            Some(habits) => habits.begin_call(&mut self.channel, path, fields, timeout),
            None => self.channel.call(path, fields),
        };
        self.calls.insert(stream, (op, expected));
        self.streams.insert(op, stream);
        stream
    }

    fn send(&mut self, stream: u32, mut message: Bytes, is_last: bool) {
        if let Some(habits) = &mut self.habits {
            message = habits.maybe_compress(message);
        }
        self.channel.send(stream, &message, is_last);
    }

    pub fn decode(&mut self, bytes: &[u8]) -> Result<Vec<ServerFrame>, Unreadable> {
        let mut events = Vec::new();
        self.channel.receive(bytes, &mut events).map_err(Unreadable::Protocol)?;
        if let Some(habits) = &mut self.habits {
            habits.check_capture(bytes, &events).map_err(Unreadable::Dialect)?;
        }
        events.into_iter().filter_map(|event| self.frame(event).transpose()).collect()
    }

    /// Converts an event. Returns `None` for a message of a unary call, whose frame comes with its
    /// end, and for the events of calls that only the dialect has made.
    fn frame(&mut self, event: ChannelEvent) -> Result<Option<ServerFrame>, Unreadable> {
        if let Some(habits) = &mut self.habits {
            let is_consumed =
                habits.intercept(&event, &mut self.channel).map_err(Unreadable::Dialect)?;
            if is_consumed {
                return Ok(None);
            }
        }
        Ok(Some(match event {
            ChannelEvent::Ready => ServerFrame::Ready,
            ChannelEvent::GoAway => ServerFrame::GoAway,
            ChannelEvent::Message { stream, message, bytes } => {
                let call = self.calls.get_mut(&stream);
                let (op, expected) = call.expect("the channel knows the same calls");
                return expected.message(*op, message, bytes.into());
            }
            ChannelEvent::Ended { stream, ending } => {
                let call = self.calls.remove(&stream);
                let (op, expected) = call.expect("the channel knows the same calls");
                self.streams.remove(&op);
                expected.end(op, ending)?
            }
        }))
    }
}
