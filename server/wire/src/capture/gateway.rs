//! Decodes captured JSON gateway traffic over HTTP/1. Calls are numbered in request order, and
//! responses are matched to them in that order. A response whose body lasts until the connection
//! closes never ends its call.

use std::collections::VecDeque;

use bytes::{Buf, Bytes, BytesMut};
use detcd::api::Code;
use detcd::config::CompatVersion;
use serde_json::Value;

use super::{Captured, Events, Opaque};
use crate::grpc::{Ending, find_method};
use crate::h1::{Head, Reader};
use crate::http::Gateway;
use crate::nesting::json_values;

#[derive(Debug)]
pub struct GatewayCapture {
    requests: Direction,
    responses: Direction,
    /// The requests whose responses are not complete.
    unanswered: VecDeque<Call>,
    /// The latest request.
    last: Call,
    /// Whether the body of the latest request has contained a message so far.
    has_message: bool,
    /// The status of the current response.
    status: u16,
}

/// A captured request.
#[derive(Clone, Debug, Default)]
struct Call {
    number: u32,
    /// The method; `None` for a path outside the gateway, such as `/health`.
    gateway: Option<Gateway>,
}

/// The requests or the responses of a connection.
#[derive(Debug)]
struct Direction {
    reader: Reader,
    input: BytesMut,
    /// The received part of the current body that is not yet a complete JSON value.
    body: BytesMut,
}

impl Default for GatewayCapture {
    fn default() -> GatewayCapture {
        GatewayCapture {
            requests: Direction::new(Reader::of_requests()),
            responses: Direction::new(Reader::of_responses()),
            unanswered: VecDeque::new(),
            last: Call::default(),
            has_message: false,
            status: 0,
        }
    }
}

impl Direction {
    fn new(reader: Reader) -> Direction {
        Direction { reader, input: BytesMut::new(), body: BytesMut::new() }
    }

    /// Appends the newly received bytes of a body to `body`, and returns them.
    fn read_part(&mut self) -> Result<Bytes, Opaque> {
        let (part, _) = self.reader.part(&mut self.input)?;
        self.body.extend_from_slice(&part);
        Ok(part)
    }

    /// Returns the newly completed JSON values of a body. Text that is not JSON, such as a plain
    /// error message, stays in `body`.
    fn read_values(&mut self) -> Result<Vec<Value>, Opaque> {
        let part = self.read_part()?;
        // Parse only where a value may have ended, or a large value would be parsed again for each
        // TCP segment. Streams end each value with a newline.
        if self.reader.is_in_body() && !part.contains(&b'\n') && !part.ends_with(b"}") {
            return Ok(Vec::new());
        }
        let mut stream = json_values(&self.body);
        let values = stream.by_ref().map_while(Result::ok).collect();
        let read = stream.byte_offset();
        self.body.advance(read);
        Ok(values)
    }

    /// The head of the next message, once it is complete. The previous body must have ended, and
    /// any text after its last JSON value is discarded.
    fn head(&mut self) -> Result<Option<Head>, Opaque> {
        self.body.clear();
        Ok(self.reader.begun(&mut self.input)?.cloned())
    }
}

impl GatewayCapture {
    /// See `Capture::sent`.
    pub fn sent(&mut self, bytes: &[u8], events: &mut Events) -> Result<(), Opaque> {
        self.requests.input.extend_from_slice(bytes);
        loop {
            if !self.requests.reader.is_in_body() {
                let Some(head) = self.requests.head()? else { return Ok(()) };
                self.begin(&head, events)?;
            }
            let values = self.requests.read_values()?;
            let is_whole = !self.requests.reader.is_in_body();
            if let Call { number, gateway: Some(gateway) } = &self.last {
                for value in values {
                    events.push((*number, Captured::Request(decoded(gateway.request(value))?)));
                    self.has_message = true;
                }
                // The gateway reads an empty body as one empty message.
                if is_whole && !self.has_message {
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
        let call = Call { number: self.last.number + 1, gateway: Gateway::find(head.path()) };
        if let Some(gateway) = &call.gateway
            && let Ok(method) = find_method(gateway.method, CompatVersion::NEWEST)
        {
            let requires_leader = head.field("grpc-metadata-hasleader") == Some("true");
            events.push((call.number, Captured::Began { method, requires_leader }));
        }
        self.unanswered.push_back(call.clone());
        self.last = call;
        self.has_message = false;
        Ok(())
    }

    /// See `Capture::received`.
    pub fn received(&mut self, bytes: &[u8], events: &mut Events) -> Result<(), Opaque> {
        self.responses.input.extend_from_slice(bytes);
        loop {
            if !self.responses.reader.is_in_body() {
                let Some(head) = self.responses.head()? else { return Ok(()) };
                self.status = head.status();
                if head.is_last()
                    && let Some(call) = self.unanswered.front()
                {
                    events.push((call.number, Captured::Closing));
                }
            }
            if let Some(Call { number, gateway: Some(gateway) }) = self.unanswered.front() {
                for value in self.responses.read_values()? {
                    events.push((*number, answer(gateway, self.status, value)?));
                }
            } else {
                self.responses.read_part()?;
            }
            if self.responses.reader.is_in_body() {
                return Ok(());
            }
            // An informational response (1xx) precedes the real one, and ends no call.
            if self.status >= 200
                && let Some(Call { number, gateway }) = self.unanswered.pop_front()
            {
                // If the body had an error, the call has ended already and this end comes second.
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
    // A call that fails before its first message has its error at the top level, and a stream has it
    // under `error`. Only the body shows this if the status is hidden behind a WebSocket.
    let error = if value["message"].is_string() { &value } else { &value["error"] };
    if let Some(text) = error["message"].as_str() {
        // In a stream, etcd 3.5 names the field `grpc_code`.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_no_empty_response_whatever_the_status() {
        let watch = Gateway::find("/v3/watch").unwrap();
        let error = serde_json::json!({"code": 14, "message": "connection error"});
        for status in [200, 503] {
            let found = answer(&watch, status, error.clone());
            assert!(matches!(found, Ok(Captured::Ended(Ending::Failed(Code::Unavailable, _)))));
        }
    }
}
