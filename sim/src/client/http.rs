//! A client connection's frames as HTTP/1.1, without I/O: calls of the JSON gateway, and pages such
//! as `/metrics`. A connection carries one call at a time, and a call is cancelled by closing it.

use detcd::member::io::{CallOptions, Credentials};
use detcd_wire::capture::{Capture, Captured, Events};
use detcd_wire::{grpc, h1};
use detsim_record::OpId;

use super::codec::{Awaited, Unreadable};
use super::{ClientFrame, ServerFrame};
use crate::convert::Shape;

/// The `Host` of every request, which any `--host-whitelist` for loopback has.
const HOST: &str = "localhost";

/// HTTP/1.1 has no handshake. So a connection is ready once the member has answered this request,
/// with which clients of the gateway find out its path.
const FIRST_PATH: &str = "/version";

/// Encodes and decodes the frames of one connection.
#[derive(Debug, Default)]
pub struct Codec {
    output: Vec<u8>,
    /// Reads the responses, as it does those of applications.
    capture: Capture,
    /// How many requests were sent, which is the capture's number for the last.
    requests: u32,
    /// The last request's call until it ends, and what it awaits unless that is a page.
    call: Option<(OpId, Option<Awaited>)>,
}

impl Codec {
    pub fn new() -> Codec {
        let mut codec = Codec::default();
        codec.request("GET", FIRST_PATH, &[], "");
        codec
    }

    pub fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.output)
    }

    pub fn encode(&mut self, frame: ClientFrame) {
        let (name, shape, options) = match frame {
            ClientFrame::Begin(name, shape, options) => (name, shape, options),
            ClientFrame::Cancel(_) => return self.call = None,
            ClientFrame::Window(..) => return,
            ClientFrame::Message(..) => unreachable!("a request has one body"),
        };
        assert!(self.call.is_none(), "a connection carries one call at a time");
        let (method, message, awaited) = match shape {
            Shape::Page(path) => {
                self.call = Some((name, None));
                return self.request("GET", &path, &[], "");
            }
            Shape::Unary(request) => {
                let question = grpc::question(&request);
                (question.path, question.message, Awaited::reply(question.read))
            }
            Shape::Stream(kind, message) => {
                let (method, message) = grpc::encode_message(&message);
                (method.path, message, Awaited::Items(kind))
            }
        };
        let message = message.slice(grpc::PREFIX_BYTES..);
        let (path, body) = detcd_wire::gateway_request(method, message).expect("it has a route");
        self.call = Some((name, Some(awaited)));
        self.post(&path, &options, &body);
    }

    fn post(&mut self, path: &str, options: &CallOptions, body: &str) {
        let mut fields = Vec::new();
        if let Credentials::Token(token) = &options.credentials {
            fields.push(("Authorization", str::from_utf8(token).expect("a token is text")));
        }
        if options.require_leader {
            fields.push(("Grpc-Metadata-Hasleader", "true"));
        }
        self.request("POST", path, &fields, body);
    }

    fn request(&mut self, method: &str, path: &str, fields: &[(&str, &str)], body: &str) {
        let start = self.output.len();
        h1::request(&mut self.output, (method, path, HOST), fields, body.as_bytes());
        self.capture.sent(&self.output[start..], &mut Events::new()).expect("it was written here");
        self.requests += 1;
    }

    pub fn decode(&mut self, bytes: &[u8]) -> Result<Vec<ServerFrame>, Unreadable> {
        let mut events = Events::new();
        self.capture.received(bytes, &mut events)?;
        // The end of a response may follow the error that has ended its call.
        events.retain(|(number, _)| *number == self.requests);
        events.into_iter().filter_map(|(_, event)| self.frame(event).transpose()).collect()
    }

    fn frame(&mut self, event: Captured) -> Result<Option<ServerFrame>, Unreadable> {
        Ok(match (event, self.call.take()) {
            (Captured::Last, call) => {
                self.call = call;
                Some(ServerFrame::GoAway)
            }
            (Captured::Page(..), None) if self.requests == 1 => Some(ServerFrame::Ready),
            (Captured::Page(status, body), Some((name, _))) => {
                Some(ServerFrame::Page(name, status, body))
            }
            (Captured::Response(message), Some((name, Some(mut awaited)))) => {
                let bytes = message.len() as u64;
                let frame = awaited.message(name, message, bytes)?;
                self.call = Some((name, Some(awaited)));
                frame
            }
            (Captured::Ended(ending), Some((name, Some(awaited)))) => {
                Some(awaited.end(name, ending)?)
            }
            (event, call) => {
                assert!(call.is_none(), "{event:?} does not answer {call:?}");
                None
            }
        })
    }
}
