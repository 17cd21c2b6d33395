//! Varies how a client reaches the JSON gateway and HTTP endpoints such as `/metrics`. It may use
//! HTTP/1.0, chunked bodies, `100-continue`, WebSockets, or HTTP/2 with TLS. All responses are
//! converted to HTTP/1.1.

use std::io::{Cursor, Read};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use detcd_wire::h1;
use detcd_wire::h2::{Answer, Caller, ErrorCode, Fields};
use detsim_kernel::seed::Draw;
use flate2::read::GzDecoder;
use tungstenite::handshake::derive_accept_key;
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{Control, Data, OpCode};

use super::Dialect;
use super::framing::DrawnFramer;

/// The nonce of every WebSocket handshake: 16 arbitrary bytes in Base64 (RFC 6455, section 4.1).
const WEBSOCKET_KEY: &str = "ZGV0c2ltIHdlYnNvY2tldA==";
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
const REFUSED: u32 = ErrorCode::RefusedStream as u32;

/// The possible first requests of a connection: method, path, body, and the statuses that etcd's
/// releases return. Each must be answered at once, because the client's own request waits for it.
const GREETINGS: &[(&str, &str, &str, &[u16])] = &[
    ("GET", "/version", "", &[200]),
    ("GET", "/%76ersion", "", &[200]),
    ("POST", "/version", "", &[405]),
    ("GET", "/v2/../version", "", &[301, 307]),
    ("GET", "/v3", "", &[301, 307]),
    ("GET", "/index.html", "", &[404]),
    ("GET", "/debug/pprof/cmdline", "", &[200, 404]),
    ("GET", "/debug/pprof/", "", &[200, 404]),
    ("GET", "/debug/pprof/nothing", "", &[404]),
    ("GET", "/livez?exclude=%73erializable_read", "", &[200, 404]),
    ("GET", "/readyz/nothing", "", &[404]),
    ("OPTIONS", "/v3/kv/put", "", &[200]),
    ("GET", "/v3/kv/put", "", &[405, 501]),
    ("POST", "/v3/kv/scan", "{}", &[404]),
    ("POST", "/v3/lease/timetolive", "{\"ID\":", &[400]),
    ("POST", "/v3/lease/timetolive", "{\"keys\":\"all\"}", &[400]),
];

/// The kind of a request, which limits the forms in which it can be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Page,
    Unary,
    /// A watch or a keep-alive stream, which the client ends.
    Duplex,
    /// A stream that the member ends.
    Download,
}

/// An HTTP request, independent of the protocol version.
#[derive(Clone, Debug)]
pub struct Request<'a> {
    pub purpose: Purpose,
    pub method: &'static str,
    pub path: &'a str,
    /// The header fields, with names in lower case.
    pub fields: Fields,
    pub body: &'a str,
    pub timeout: Option<Duration>,
}

impl<'a> Request<'a> {
    /// A GET without header fields.
    pub fn page(path: &'a str) -> Request<'a> {
        Request {
            purpose: Purpose::Page,
            method: "GET",
            path,
            fields: Fields::new(),
            body: "",
            timeout: None,
        }
    }

    /// Writes the request in HTTP/1.1.
    pub fn write(&self, out: &mut Vec<u8>, host: &str) {
        let fields: Vec<_> = self.fields.iter().map(|(name, value)| (*name, &**value)).collect();
        h1::request(out, self.method, self.path, host, &fields, self.body.as_bytes());
    }

    /// Writes the request line and the header. `more` has further header lines, each with its CRLF.
    fn write_head(&self, out: &mut Vec<u8>, host: &str, version: &str, more: &str) {
        let Request { method, path, .. } = self;
        out.extend(format!("{method} {path} HTTP/{version}\r\nHost: {host}\r\n").bytes());
        for (name, value) in &self.fields {
            out.extend(format!("{name}: {value}\r\n").bytes());
        }
        out.extend(format!("{more}\r\n").bytes());
    }
}

/// The data that a member has sent, converted to HTTP/1.1.
#[derive(Debug, Default)]
pub struct Translated {
    /// Responses in HTTP/1.1.
    pub bytes: Vec<u8>,
    /// Whether the connection accepts no more requests.
    pub is_closing: bool,
    /// Whether the member has refused the last request without processing it.
    pub is_refused: bool,
}

#[derive(Debug)]
enum Carrier {
    Http1,
    Http2 {
        caller: Box<Caller>,
        /// The stream of the last request.
        stream: u32,
    },
    WebSocket {
        /// The received bytes that are not converted yet.
        input: BytesMut,
        /// The message to send once the upgrade is accepted.
        unsent: Option<String>,
    },
}

/// The randomly chosen behaviour of one HTTP connection. The odds are not modelled on any client.
#[derive(Debug)]
pub struct Habits {
    dialect: Dialect,
    carrier: Carrier,
    host: &'static str,
    /// The statuses that the connection's first request may get.
    greeting_statuses: &'static [u16],
}

impl Habits {
    /// Chooses the behaviour of a new connection, and writes its first request.
    pub fn open(mut dialect: Dialect, host: &'static str, out: &mut Vec<u8>) -> Habits {
        let mut carrier = Carrier::Http1;
        if dialect.is_secure && dialect.one_in(2) {
            let framer = Box::new(DrawnFramer::new(dialect.split()));
            // With the smaller window, a long response has to wait for window updates.
            let window_bytes = *dialect.stream.pick(&[1 << 10, 1 << 16]);
            carrier = Carrier::Http2 {
                caller: Box::new(Caller::with_framer(window_bytes, framer)),
                stream: 0,
            };
        }
        let &(method, path, body, greeting_statuses) = dialect.stream.pick(GREETINGS);
        let mut habits = Habits { dialect, carrier, host, greeting_statuses };
        habits.send(Request { method, body, ..Request::page(path) }, out);
        habits
    }

    /// Checks the status of the first response.
    pub fn check_greeting(&self, status: u16) -> Result<(), String> {
        if self.greeting_statuses.contains(&status) {
            Ok(())
        } else {
            Err(format!(
                "the first request of a connection got HTTP status {status}, but one of {:?} was \
                 expected",
                self.greeting_statuses
            ))
        }
    }

    /// Writes a request to `out`, in a form that is drawn from those that its purpose allows.
    pub fn send(&mut self, mut request: Request<'_>, out: &mut Vec<u8>) {
        if let Some(left) = request.timeout
            && self.dialect.one_in(3)
        {
            request.fields.push(("grpc-timeout", self.dialect.timeout(left).into()));
        }
        if request.path == "/metrics" && self.dialect.one_in(2) {
            request.fields.push(("accept-encoding", "gzip".into()));
        }
        if let Carrier::Http2 { caller, stream } = &mut self.carrier {
            let line =
                [(":method", request.method), (":scheme", "https"), (":authority", self.host)];
            let mut fields: Fields = line.map(|(name, value)| (name, value.into())).into();
            fields.push((":path", request.path.to_owned().into()));
            fields.push(("content-length", request.body.len().to_string().into()));
            *stream = caller.begin(&[fields, request.fields].concat());
            caller.send(*stream, request.body.as_bytes(), true);
            return out.extend(caller.take_output());
        }
        let host = self.host;
        let length = format!("Content-Length: {}\r\n", request.body.len());
        // The draw selects a form. If that form does not suit the request, plain HTTP/1.1 is used.
        match (self.dialect.stream.below(8), request.purpose) {
            // etcd forwards only the token from a WebSocket request, so a request with other fields
            // cannot use one.
            (0..=2, Purpose::Duplex)
                if request.fields.iter().all(|(name, _)| *name == "authorization") =>
            {
                self.upgrade(request, out);
            }
            // Downloads do not use HTTP/1.0. A long response would end by closing the connection,
            // which looks like a failure.
            (3, Purpose::Unary | Purpose::Duplex) => {
                let kept = *self.dialect.stream.pick(&["", "Connection: keep-alive\r\n"]);
                request.write_head(out, host, "1.0", &(length + kept));
                out.extend(request.body.bytes());
            }
            (4, _) if !request.body.is_empty() => {
                request.write_head(out, host, "1.1", "Transfer-Encoding: chunked\r\n");
                for part in self.dialect.parts(request.body.as_bytes()) {
                    h1::chunk(out, part);
                }
                h1::last_chunk(out);
            }
            // Only these requests have a body that the handler reads. Go closes the connection if
            // it responds without having asked for the body.
            (5, Purpose::Unary | Purpose::Duplex) => {
                request.write_head(out, host, "1.1", &(length + "Expect: 100-continue\r\n"));
                out.extend(request.body.bytes());
            }
            _ => request.write(out, host),
        }
    }

    /// Requests a WebSocket. The token goes into `Sec-WebSocket-Protocol`, where a browser has to
    /// put it.
    fn upgrade(&mut self, mut request: Request<'_>, out: &mut Vec<u8>) {
        for (name, token) in &mut request.fields {
            *name = "sec-websocket-protocol";
            *token = format!("Bearer, {token}").into();
        }
        let more = format!(
            "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
             Sec-WebSocket-Key: {WEBSOCKET_KEY}\r\n"
        );
        self.carrier =
            Carrier::WebSocket { input: BytesMut::new(), unsent: Some(request.body.to_owned()) };
        Request { method: "GET", ..request }.write_head(out, self.host, "1.1", &more);
    }

    /// Converts received bytes, and writes to `out` whatever the protocol requires in return.
    ///
    /// # Errors
    ///
    /// If the member violates HTTP/2 or the WebSocket protocol.
    pub fn receive(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> Result<Translated, String> {
        let mut translated = Translated::default();
        match &mut self.carrier {
            Carrier::Http1 => translated.bytes = bytes.to_vec(),
            Carrier::Http2 { caller, stream } => {
                let mut answers = Vec::new();
                caller.receive(bytes, &mut answers).map_err(|broken| broken.to_string())?;
                for answer in answers {
                    translated.add_http2(answer, caller, *stream)?;
                }
                out.extend(caller.take_output());
            }
            Carrier::WebSocket { input, unsent } => {
                input.extend_from_slice(bytes);
                if let Some(text) = unsent {
                    if !translated.add_websocket_upgrade(input)? {
                        return Ok(translated);
                    }
                    send_message(&mut self.dialect, text, out);
                    *unsent = None;
                }
                while translated.add_websocket_frame(input)? {}
            }
        }
        Ok(translated)
    }
}

/// Decompresses a response body if it is compressed with gzip. The first bytes decide, because the
/// caller gets only the status and the body of a page, and not its `Content-Encoding`.
pub fn decompress(body: Bytes) -> Result<Bytes, String> {
    if !body.starts_with(&GZIP_MAGIC) {
        return Ok(body);
    }
    let mut plain = Vec::new();
    GzDecoder::new(&*body).read_to_end(&mut plain).map_err(|error| error.to_string())?;
    Ok(plain.into())
}

/// Writes a message in masked fragments (RFC 6455, section 5.4), sometimes after a ping.
fn send_message(dialect: &mut Dialect, text: &str, out: &mut Vec<u8>) {
    let parts = dialect.parts(text.as_bytes());
    let pings = dialect.one_in(4);
    let mut write = |opcode, is_final, payload: &[u8]| {
        let mask = (dialect.stream.below(1 << 32) as u32).to_be_bytes();
        let header = FrameHeader { is_final, opcode, mask: Some(mask), ..FrameHeader::default() };
        header.format(payload.len() as u64, out).expect("a vector grows");
        out.extend(payload.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask));
    };
    if pings {
        write(OpCode::Control(Control::Ping), true, b"there?");
    }
    for (count, part) in (1..).zip(&parts) {
        let kind = if count == 1 { Data::Text } else { Data::Continue };
        write(OpCode::Data(kind), count == parts.len(), part);
    }
}

impl Translated {
    /// Converts an HTTP/2 event. `last_stream` is the stream of the last request.
    fn add_http2(
        &mut self,
        answer: Answer,
        caller: &mut Caller,
        last_stream: u32,
    ) -> Result<(), String> {
        let ends_response = match answer {
            Answer::Ready => false,
            Answer::Fields { fields, is_last, .. } => {
                // Only the first block of a response has a status. Trailers are dropped.
                let status = fields.iter().find(|field| field.name == ":status");
                if let Some(field) = status {
                    let status =
                        str::from_utf8(&field.value).ok().and_then(|digits| digits.parse().ok());
                    h1::chunked_response(&mut self.bytes, status.ok_or("a wrong status")?, &[]);
                }
                is_last
            }
            Answer::Data { stream, data, is_last } => {
                // Grant twice the bytes that were read. Otherwise the smallest window would need a
                // round trip per kibibyte, and the client itself would make the request hang.
                caller.send_window_update(stream, 2 * data.len() as u32);
                h1::chunk(&mut self.bytes, &data);
                is_last
            }
            Answer::Reset { code: REFUSED, .. } => {
                self.is_closing = true;
                self.is_refused = true;
                false
            }
            // `Caller` reports a reset only for a response that has not ended, so it is an error.
            Answer::Reset { code, .. } => {
                return Err(format!("the server reset an HTTP/2 stream with error code {code}"));
            }
            Answer::GoAway { last: processed } => {
                self.is_closing = true;
                self.is_refused |= processed < last_stream;
                false
            }
        };
        if ends_response {
            h1::last_chunk(&mut self.bytes);
        }
        Ok(())
    }

    /// Consumes the response that accepts a WebSocket. Returns false if it is not complete yet.
    fn add_websocket_upgrade(&mut self, input: &mut BytesMut) -> Result<bool, String> {
        let head = h1::Reader::of_responses().head(input).map_err(|error| error.to_string())?;
        let Some(head) = head else { return Ok(false) };
        let expected = derive_accept_key(WEBSOCKET_KEY.as_bytes());
        if head.field("Sec-WebSocket-Accept") != Some(&expected) {
            return Err(format!("the server did not accept a WebSocket upgrade: {head:?}"));
        }
        // The connection now belongs to the WebSocket, and can carry no further request.
        self.is_closing = true;
        h1::chunked_response(&mut self.bytes, 200, &[]);
        Ok(true)
    }

    /// Consumes the next frame of a WebSocket. Returns false if it is not complete yet.
    fn add_websocket_frame(&mut self, input: &mut BytesMut) -> Result<bool, String> {
        let mut cursor = Cursor::new(&input[..]);
        let parsed = FrameHeader::parse(&mut cursor).map_err(|error| error.to_string())?;
        let start = cursor.position() as usize;
        let is_whole = |(_, length): &(_, u64)| input.len() - start >= *length as usize;
        let Some((header, length)) = parsed.filter(is_whole) else { return Ok(false) };
        input.advance(start);
        let payload = input.split_to(length as usize);
        match header.opcode {
            // Over HTTP, the gateway ends each message with a newline.
            OpCode::Data(_) if header.is_final => {
                h1::chunk(&mut self.bytes, &[&payload[..], b"\n"].concat());
            }
            OpCode::Data(_) => h1::chunk(&mut self.bytes, &payload),
            OpCode::Control(Control::Close) => h1::last_chunk(&mut self.bytes),
            OpCode::Control(_) => {}
        }
        Ok(true)
    }
}
