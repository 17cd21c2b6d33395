//! Decodes captured JSON gateway traffic over HTTP/1. Calls are numbered in request order, and
//! responses are matched to them in that order.

use std::collections::VecDeque;

use bytes::{Buf, Bytes, BytesMut};
use detcd::api::Code;
use detcd::config::CompatVersion;
use serde_json::Value;

use super::{Captured, Events, Opaque};
use crate::grpc::{Ending, find_method};
use crate::h1::{Head, Reader, Start};
use crate::http::Gateway;

#[derive(Debug)]
pub struct GatewayCapture {
    requests: Direction,
    responses: Direction,
    /// The requests whose responses are not complete.
    unanswered: VecDeque<Call>,
    /// The last request, and whether its body has had a message.
    last: (Call, bool),
    /// The status of the current response.
    status: u16,
}

/// A request with its number, and its method unless it is for something like `/health`.
#[derive(Clone, Debug, Default)]
struct Call(u32, Option<Gateway>);

#[derive(Debug)]
struct Direction {
    reader: Reader,
    input: BytesMut,
    /// The received part of the current body that is not yet a complete JSON value.
    body: BytesMut,
}

impl Default for GatewayCapture {
    fn default() -> GatewayCapture {
        let of = |reader| Direction { reader, input: BytesMut::new(), body: BytesMut::new() };
        let requests = of(Reader::of_requests());
        let responses = of(Reader::of_responses());
        let (unanswered, last, status) = Default::default();
        GatewayCapture { requests, responses, unanswered, last, status }
    }
}

impl Direction {
    /// Adds what has come of a body to `body`. Returns that, and whether the body has ended.
    fn part(&mut self) -> Result<(Bytes, bool), Opaque> {
        let (part, is_whole) = self.reader.part(&mut self.input)?;
        self.body.extend_from_slice(&part);
        Ok((part, is_whole))
    }

    /// The JSON values that have come of a body, and whether that has ended. What is not JSON, such
    /// as the text of a refusal, stays in `body`.
    fn values(&mut self) -> Result<(Vec<Value>, bool), Opaque> {
        let (part, is_whole) = self.part()?;
        // Streams end each value with a line. A large one is not parsed anew for each segment.
        if !is_whole && !part.contains(&b'\n') && !part.ends_with(b"}") {
            return Ok((Vec::new(), false));
        }
        let mut stream = serde_json::Deserializer::from_slice(&self.body).into_iter::<Value>();
        let values = stream.by_ref().map_while(Result::ok).collect();
        let read = stream.byte_offset();
        self.body.advance(read);
        Ok((values, is_whole))
    }

    /// The head of the next message, if the last one is over and that has come.
    fn head(&mut self) -> Result<Option<Head>, Opaque> {
        self.body.clear();
        Ok(self.reader.begun(&mut self.input)?.cloned())
    }
}

impl GatewayCapture {
    pub fn sent(&mut self, bytes: &[u8], events: &mut Events) -> Result<(), Opaque> {
        self.requests.input.extend_from_slice(bytes);
        loop {
            if !self.requests.reader.is_in_body() {
                let Some(head) = self.requests.head()? else { return Ok(()) };
                self.begin(&head, events)?;
            }
            let (values, is_whole) = self.requests.values()?;
            if let (Call(number, Some(gateway)), has_message) = &mut self.last {
                for value in values {
                    events.push((*number, Captured::Request(decoded(gateway.request(value))?)));
                    *has_message = true;
                }
                if is_whole && !*has_message {
                    if !self.requests.body.trim_ascii().is_empty() {
                        return Err(Opaque::Message("a request is not JSON".to_owned()));
                    }
                    events.push((*number, Captured::Request(Bytes::new())));
                }
            }
            if !is_whole {
                return Ok(());
            }
        }
    }

    fn begin(&mut self, head: &Head, events: &mut Events) -> Result<(), Opaque> {
        if head.websocket_key().is_some() {
            return Err(Opaque::WebSocket);
        }
        let call = Call(self.last.0.0 + 1, Gateway::find(head.path()));
        if let Some(Ok(method)) =
            call.1.as_ref().map(|it| find_method(it.method, CompatVersion::V3_7))
        {
            let requires_leader = head.field("grpc-metadata-hasleader") == Some("true");
            events.push((call.0, Captured::Began(method, requires_leader)));
        }
        self.unanswered.push_back(call.clone());
        self.last = (call, false);
        Ok(())
    }

    pub fn received(&mut self, bytes: &[u8], events: &mut Events) -> Result<(), Opaque> {
        self.responses.input.extend_from_slice(bytes);
        loop {
            if !self.responses.reader.is_in_body() {
                let Some(head) = self.responses.head()? else { return Ok(()) };
                let Start::Response { status } = head.start else { unreachable!("it reads those") };
                self.status = status;
                let call = self.unanswered.front().filter(|_| head.is_last());
                events.extend(call.map(|Call(number, _)| (*number, Captured::Last)));
            }
            let is_whole = match self.unanswered.front() {
                Some(Call(number, Some(gateway))) => {
                    let (values, is_whole) = self.responses.values()?;
                    for value in values {
                        events.push((*number, answer(gateway, self.status, value)?));
                    }
                    is_whole
                }
                _ => self.responses.part()?.1,
            };
            if !is_whole {
                return Ok(());
            }
            if let Some(Call(number, gateway)) =
                self.unanswered.pop_front_if(|_| self.status >= 200)
            {
                let end = match (gateway, self.status) {
                    (None, status) => Captured::Page(status, self.responses.body.split().freeze()),
                    (_, 200) => Captured::Ended(Ending::Done),
                    (_, status) => failed(Code::Unknown, format!("HTTP status {status}")),
                };
                events.push((number, end));
            }
        }
    }
}

/// A JSON value of a response: a message or an error, which streams wrap in another object.
fn answer(gateway: &Gateway, status: u16, mut value: Value) -> Result<Captured, Opaque> {
    let error =
        if status != 200 && value["message"].is_string() { &value } else { &value["error"] };
    if let Some(text) = error["message"].as_str() {
        // In a stream, etcd 3.5 has another name for it.
        let number = error["code"].as_u64().or(error["grpc_code"].as_u64());
        return Ok(failed(Code::of_number(number), text.to_owned()));
    }
    if status != 200 {
        return Ok(failed(Code::Unknown, value.to_string()));
    }
    let message = value.get_mut("result").map(Value::take).unwrap_or(value);
    decoded(gateway.response(message)).map(Captured::Response)
}

fn failed(code: Code, text: String) -> Captured {
    Captured::Ended(Ending::Failed(code, text))
}

fn decoded(message: serde_json::Result<Bytes>) -> Result<Bytes, Opaque> {
    message.map_err(|error| Opaque::Message(error.to_string()))
}
