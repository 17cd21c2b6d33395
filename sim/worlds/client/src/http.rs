//! Encodes and decodes a client's frames as HTTP/1.1, for the JSON gateway and for endpoints such
//! as `/metrics`. A connection carries one call at a time. Closing the connection cancels the call.

use detcd::member::io::StreamKind;
use detcd_wire::capture::{Capture, Captured, Events};
use detcd_wire::grpc::{self, Ending};
use detsim_record::OpId;

use super::answers::{Expected, Unreadable};
use super::dialect::http::{Habits, Purpose, Request, decompress};
use super::grpc::metadata;
use super::{ClientFrame, Dialect, ServerFrame};
use crate::convert::Shape;

/// The path and the JSON body with which a request is sent to etcd's gateway. `None` if the gateway
/// has no route for the request.
pub fn gateway_request(shape: &Shape) -> Option<(String, String)> {
    let (method, message) = shape.encode()?;
    detcd_wire::gateway_request(method, message.slice(grpc::PREFIX_BYTES..))
}

/// The `Host` of every request. Any `--host-whitelist` that allows loopback includes it.
const HOST: &str = "localhost";

/// The path of each connection's first request. HTTP/1.1 has no handshake, so a connection counts
/// as ready once the member has responded to it. Real clients of the gateway send it too, to find
/// out the API's prefix.
const FIRST_PATH: &str = "/version";

/// Encodes and decodes the frames of one connection.
#[derive(Debug, Default)]
pub struct Codec {
    output: Vec<u8>,
    habits: Option<Habits>,
    /// Decodes the responses. The same decoder records applications' connections.
    capture: Capture,
    /// The number of requests sent so far. The capture identifies the last request by this number.
    requests: u32,
    /// The call in flight, and the response that it expects. That is `None` for an HTTP GET. The
    /// first request of the connection is not a call.
    call: Option<(OpId, Option<Expected>)>,
    /// Whether the member closes the connection after its response. The response may then have no
    /// other end, so a unary call ends with its message.
    is_closing: bool,
}

impl Codec {
    pub fn new(dialect: Option<Dialect>) -> Codec {
        let mut codec = Codec::default();
        codec.request(Request::page(FIRST_PATH));
        if let Some(dialect) = dialect {
            // The dialect sends a first request of its own. The capture has seen the plain one, and
            // takes the response for the answer to it.
            codec.output.clear();
            codec.habits = Some(Habits::open(dialect, HOST, &mut codec.output));
        }
        codec
    }

    pub fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.output)
    }

    /// Encodes a frame. Panics if it begins a second call, or a call that the gateway lacks,
    /// or is a further message of a stream. `Clients` sends those over other connections.
    pub fn encode(&mut self, frame: ClientFrame) {
        let (op, shape, options, timeout) = match frame {
            ClientFrame::Begin(op, shape, options, timeout) => (op, shape, options, timeout),
            ClientFrame::Cancel(_) => {
                self.call = None;
                return;
            }
            ClientFrame::Window(..) => return,
            ClientFrame::Message(..) => unreachable!("a request has one body"),
        };
        assert!(self.call.is_none(), "a connection carries one call at a time");
        let expected = match &shape {
            Shape::Page(path) => {
                self.call = Some((op, None));
                return self.request(Request::page(path));
            }
            Shape::Unary(request) => Expected::reply(grpc::encode_request(request).read),
            Shape::Stream(kind, _) => Expected::Items(*kind),
        };
        let (path, body) =
            gateway_request(&shape).expect("only calls with a route use the gateway");
        let purpose = match expected {
            Expected::Reply { .. } => Purpose::Unary,
            Expected::Items(StreamKind::Watch | StreamKind::KeepAlive) => Purpose::Duplex,
            Expected::Items(_) => Purpose::Download,
        };
        self.call = Some((op, Some(expected)));
        let fields = metadata(&options, "authorization", "grpc-metadata-hasleader");
        self.request(Request {
            purpose,
            method: "POST",
            path: &path,
            fields,
            body: &body,
            timeout,
        });
    }

    fn request(&mut self, request: Request<'_>) {
        let mut plain = Vec::new();
        request.write(&mut plain, HOST);
        self.capture
            .sent(&plain, &mut Events::new())
            .expect("the client has written a valid request");
        self.requests += 1;
        match &mut self.habits {
            Some(habits) => habits.send(request, &mut self.output),
            None => self.output.extend(plain),
        }
    }

    pub fn decode(&mut self, bytes: &[u8]) -> Result<Vec<ServerFrame>, Unreadable> {
        let Some(habits) = &mut self.habits else { return self.read(bytes) };
        let translated = habits.receive(bytes, &mut self.output).map_err(Unreadable::Dialect)?;
        let mut frames = Vec::from_iter(translated.is_closing.then_some(ServerFrame::GoAway));
        frames.extend(self.read(&translated.bytes)?);
        if translated.is_refused
            && let Some((op, _)) = self.call.take()
        {
            frames.push(ServerFrame::Unprocessed(op));
        }
        Ok(frames)
    }

    fn read(&mut self, bytes: &[u8]) -> Result<Vec<ServerFrame>, Unreadable> {
        let mut events = Events::new();
        self.capture.received(bytes, &mut events)?;
        // Ignore events of earlier requests. The end of a response can arrive after an error has
        // already ended its call.
        events.retain(|(number, _)| *number == self.requests);
        events.into_iter().filter_map(|(_, event)| self.frame(event).transpose()).collect()
    }

    /// Converts an event. The call in flight is taken out, and put back unless the event ends it.
    fn frame(&mut self, event: Captured) -> Result<Option<ServerFrame>, Unreadable> {
        Ok(match (event, self.call.take()) {
            (Captured::Closing, call) => {
                self.call = call;
                self.is_closing = true;
                Some(ServerFrame::GoAway)
            }
            (Captured::Page(status, _), None) if self.requests == 1 => {
                if let Some(habits) = &self.habits {
                    habits.check_greeting(status).map_err(Unreadable::Dialect)?;
                }
                Some(ServerFrame::Ready)
            }
            (Captured::Page(status, body), Some((op, _))) => {
                Some(ServerFrame::Page(op, status, decompress(body).map_err(Unreadable::Dialect)?))
            }
            (Captured::Response(message), Some((op, Some(mut expected)))) => {
                let bytes = message.len() as u64;
                let frame = expected.message(op, message, bytes)?;
                if frame.is_none() && self.is_closing {
                    return Ok(Some(expected.end(op, Ending::Done)?));
                }
                self.call = Some((op, Some(expected)));
                frame
            }
            (Captured::Ended(ending), Some((op, Some(expected)))) => {
                Some(expected.end(op, ending)?)
            }
            (event, call) => {
                assert!(call.is_none(), "{event:?} does not answer {call:?}");
                None
            }
        })
    }
}
