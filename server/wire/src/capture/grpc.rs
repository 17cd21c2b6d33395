//! Decodes captured gRPC traffic. A call is identified by its HTTP/2 stream ID.

use std::collections::BTreeMap;

use detcd::config::CompatVersion;

use super::{Captured, Events, Opaque};
use crate::grpc::{Ending, Messages, Status, find_method, method_for_path};
use crate::h2::{Field, Frame, Frames, Kind};

#[derive(Debug, Default)]
pub struct GrpcCapture {
    requests: Frames,
    responses: Frames,
    calls: BTreeMap<u32, OpenCall>,
}

/// The incomplete messages of a call.
#[derive(Debug, Default)]
struct OpenCall {
    requests: Messages,
    responses: Messages,
}

impl GrpcCapture {
    pub fn sent(&mut self, bytes: &[u8], events: &mut Events) -> Result<(), Opaque> {
        self.requests.input.extend_from_slice(bytes);
        while let Some(frame) = self.requests.next()? {
            let stream = frame.head.stream;
            match (frame.head.kind, self.calls.get_mut(&stream)) {
                (Some(Kind::Headers), None) => self.begin(&frame, events)?,
                (Some(Kind::Data), Some(call)) => {
                    let each = |message, _| events.push((stream, Captured::Request(message)));
                    call.requests.feed(frame.payload, each).map_err(unreadable)?;
                }
                (Some(Kind::ResetStream), Some(_)) => self.end(stream, Captured::Cancelled, events),
                // Other frames manage the connection, are a request's trailers, which gRPC does not
                // use, or belong to a call that has ended or names no etcd method.
                _ => {}
            }
        }
        Ok(())
    }

    fn begin(&mut self, frame: &Frame, events: &mut Events) -> Result<(), Opaque> {
        let text = |name| str::from_utf8(Field::find(&frame.fields, name)?).ok();
        // Headers without a readable path begin no call of etcd.
        let Some(path) = text(":path") else { return Ok(()) };
        if method_for_path(path).is_some() {
            return Err(Opaque::JsonOverHttp2);
        }
        if let Ok(method) = find_method(path, CompatVersion::NEWEST) {
            let requires_leader = text("hasleader") == Some("true");
            self.calls.insert(frame.head.stream, OpenCall::default());
            events.push((frame.head.stream, Captured::Began { method, requires_leader }));
        }
        Ok(())
    }

    pub fn received(&mut self, bytes: &[u8], events: &mut Events) -> Result<(), Opaque> {
        self.responses.input.extend_from_slice(bytes);
        while let Some(frame) = self.responses.next()? {
            let stream = frame.head.stream;
            match (frame.head.kind, self.calls.get_mut(&stream)) {
                (Some(Kind::Headers), Some(_)) if frame.is_last() => {
                    self.end(stream, Captured::Ended(Ending::of_trailers(&frame.fields)?), events);
                }
                (Some(Kind::Data), Some(call)) => {
                    let each = |message, _| events.push((stream, Captured::Response(message)));
                    call.responses.feed(frame.payload, each).map_err(unreadable)?;
                }
                (Some(Kind::ResetStream), Some(_)) => {
                    self.end(stream, Captured::Ended(Ending::of_reset(frame.number()?)), events);
                }
                (Some(Kind::GoAway), _) => {
                    // GOAWAY names the last stream that the server may have processed.
                    let unprocessed = self.calls.split_off(&(frame.number()? + 1)).into_keys();
                    events.extend(
                        unprocessed.map(|stream| (stream, Captured::Ended(Ending::Unprocessed))),
                    );
                }
                // Other frames manage the connection, are the headers that precede a response's
                // messages, or belong to a call that has ended or names no etcd method.
                _ => {}
            }
        }
        Ok(())
    }

    fn end(&mut self, stream: u32, how: Captured, events: &mut Events) {
        self.calls.remove(&stream);
        events.push((stream, how));
    }
}

fn unreadable(status: Status) -> Opaque {
    Opaque::Message(status.message.into())
}
