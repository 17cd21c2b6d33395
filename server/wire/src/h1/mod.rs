//! Parsing and writing of HTTP/1.1 requests and responses (RFC 9112), without I/O.

mod writing;

use bytes::{Buf, Bytes, BytesMut};
use thiserror::Error;

pub use self::writing::*;
use crate::target;

/// The most bytes to buffer of an incomplete message head: the default of Go's HTTP server. A
/// longer head passes if the read that exceeds the limit also completes it.
pub(crate) const HEAD_MAX: usize = 1 << 20;

/// The maximum number of header fields. `httparse` needs a bound, and real clients send far fewer.
pub const FIELDS_MAX: usize = 100;

/// The most bytes to buffer of an incomplete chunk-size or trailer line, as in Go.
const LINE_MAX: usize = 4096;

/// A malformed or oversized HTTP message.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Malformed {
    #[error("malformed HTTP message: {0}")]
    Head(#[from] httparse::Error),
    #[error("malformed request target")]
    Target,
    /// The head, or a line of the chunked encoding, is too long.
    #[error("the head of an HTTP message is too large")]
    TooLong,
    #[error("invalid or ambiguous HTTP body length")]
    Length,
    #[error("the body of an HTTP message is too large")]
    TooLarge,
}

/// The start line of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Start {
    /// A request.
    Request {
        /// The method, such as `GET`.
        method: String,
        /// Path and query, or `*`.
        target: String,
    },
    /// A response.
    Response {
        /// The status code.
        status: u16,
    },
}

/// A message without its body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    /// The start line.
    pub start: Start,
    /// The peer uses HTTP/1.0, which has no chunked encoding.
    pub is_http_1_0: bool,
    /// Header names, in their original case, and values.
    pub fields: Vec<(String, String)>,
}

impl Head {
    /// Looks up a header, ignoring case.
    pub fn field(&self, name: &str) -> Option<&str> {
        self.values(name).next()
    }

    /// A request's target without its query; empty for a response.
    pub fn path(&self) -> &str {
        let Start::Request { target, .. } = &self.start else { return "" };
        target.split_once('?').map_or(target, |(path, _)| path)
    }

    /// A response's status code; 0 for a request.
    pub fn status(&self) -> u16 {
        if let Start::Response { status } = self.start { status } else { 0 }
    }

    fn values<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> {
        let fields = self.fields.iter().filter(move |(known, _)| known.eq_ignore_ascii_case(name));
        fields.map(|(_, value)| value.as_str())
    }

    /// The WebSocket key, if this is a request to upgrade to a WebSocket.
    pub fn websocket_key(&self) -> Option<&str> {
        self.field("sec-websocket-key").filter(|_| self.has_token("upgrade", "websocket"))
    }

    /// Whether a comma-separated header lists `word`, on any of its lines.
    fn has_token(&self, name: &str, word: &str) -> bool {
        let mut words = self.values(name).flat_map(|value| value.split(','));
        words.any(|given| given.trim().eq_ignore_ascii_case(word))
    }

    /// Whether the client prefers a body that is compressed with gzip to a plain one.
    pub fn prefers_gzip(&self) -> bool {
        let codings = || self.values("accept-encoding").flat_map(|value| value.split(','));
        let weight = |sought: &str| {
            codings().find_map(|coding| {
                let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
                if name.trim() != sought {
                    return None;
                }
                weight.trim().strip_prefix("q=")?.parse::<f32>().ok()
            })
        };
        // A coding that is not listed has the weight of `*`, or else is not acceptable.
        let weight = |name| weight(name).or_else(|| weight("*")).unwrap_or(0.0);
        weight("gzip") > weight("identity")
    }

    /// Whether the connection closes after the response.
    pub fn is_last(&self) -> bool {
        self.has_token("connection", "close")
            || self.is_http_1_0 && !self.has_token("connection", "keep-alive")
    }
}

/// The framing that a request requires of its response.
#[derive(Clone, Copy, Debug, Default)]
pub struct Framing {
    /// The response has no body.
    pub is_head: bool,
    /// The response is in HTTP/1.0.
    pub is_http_1_0: bool,
    /// The connection closes after the response.
    pub is_last: bool,
}

impl Framing {
    /// The framing for a request.
    pub fn of(head: &Head) -> Framing {
        let is_head = matches!(&head.start, Start::Request { method, .. } if method == "HEAD");
        Framing { is_head, is_http_1_0: head.is_http_1_0, is_last: head.is_last() }
    }

    /// The `Connection` header, unless the version's default applies. By default, HTTP/1.0 closes
    /// the connection and HTTP/1.1 keeps it open.
    pub fn connection(self) -> Option<(&'static str, &'static str)> {
        let token = if self.is_last { "close" } else { "keep-alive" };
        let closes_by_default = self.is_http_1_0;
        (self.is_last != closes_by_default).then_some(("Connection", token))
    }

    /// Adapts the last response in `out`, which `response` wrote from the offset `start` on. For an
    /// HTTP/1.0 client, it overwrites the leading `HTTP/1.1`. For a `HEAD` request, it removes the
    /// body, which follows the first empty line, and keeps the headers that describe it.
    pub fn adapt(self, out: &mut Vec<u8>, start: usize) {
        if self.is_http_1_0 {
            out[start..][..8].copy_from_slice(b"HTTP/1.0");
        }
        if self.is_head
            && let Some(end) = out[start..].windows(4).position(|bytes| bytes == b"\r\n\r\n")
        {
            out.truncate(start + end + 4);
        }
    }
}

/// A complete message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The start line and headers.
    pub head: Head,
    /// The body, with chunked encoding removed.
    pub body: Bytes,
}

/// The unread remainder of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Left {
    /// A fixed number of bytes.
    Bytes(u64),
    /// The rest of a chunk and its CRLF, followed by more chunks.
    Chunk(u64),
    /// A chunk-size line comes next.
    Chunks,
    /// Trailers after the last chunk, which are discarded.
    Trailers,
    /// Everything until the connection closes.
    Close,
}

/// Reads the messages of a connection one after another.
#[derive(Debug)]
pub struct Reader {
    reads_requests: bool,
    /// Bytes of an incomplete head that were already scanned.
    scanned_bytes: usize,
    /// The body state, once the head is parsed.
    left: Option<Left>,
    /// The partial message that `next` has accumulated.
    message: Option<(Head, BytesMut)>,
    /// The memory of a request's last part, which the next one reuses. A response keeps none,
    /// because a watch may stay idle for long.
    part: BytesMut,
    /// The client may hold back the current body until it gets `100 Continue`.
    must_send_continue: bool,
}

impl Reader {
    /// A reader for the server side.
    pub fn of_requests() -> Reader {
        Reader {
            reads_requests: true,
            scanned_bytes: 0,
            left: None,
            message: None,
            part: BytesMut::new(),
            must_send_continue: false,
        }
    }

    /// A reader for the client side. It cannot read responses to `HEAD`, whose body is left out.
    pub fn of_responses() -> Reader {
        Reader { reads_requests: false, ..Reader::of_requests() }
    }

    /// Returns the next message once it is complete.
    ///
    /// # Errors
    ///
    /// If the message is not valid HTTP/1, its head is too long, or its body exceeds `body_max`.
    pub fn next(
        &mut self,
        input: &mut BytesMut,
        body_max: usize,
    ) -> Result<Option<Message>, Malformed> {
        if self.begun(input)?.is_none() {
            return Ok(None);
        }
        let (head, mut body) = self.message.take().expect("it has begun");
        if matches!(self.left, Some(Left::Bytes(left)) if left > body_max as u64) {
            return Err(Malformed::TooLarge);
        }
        let is_whole = self.body(input, &mut body)?;
        if body.len() > body_max {
            return Err(Malformed::TooLarge);
        }
        if is_whole {
            return Ok(Some(Message { head, body: body.freeze() }));
        }
        self.message = Some((head, body));
        Ok(None)
    }

    /// The head of the current message, parsing it first if necessary.
    ///
    /// # Errors
    ///
    /// If the head is too long or not valid HTTP/1, or has an unusable target or body length.
    pub fn begun(&mut self, input: &mut BytesMut) -> Result<Option<&Head>, Malformed> {
        if self.message.is_none() {
            let Some(head) = self.head(input)? else { return Ok(None) };
            self.message = Some((head, BytesMut::new()));
        }
        Ok(self.message.as_ref().map(|(head, _)| head))
    }

    /// Streams a body of any length: returns its available part, and whether that is the last.
    ///
    /// # Errors
    ///
    /// If the chunked encoding is malformed, or one of its lines is too long.
    ///
    /// # Panics
    ///
    /// Unless `is_in_body`.
    pub fn part(&mut self, input: &mut BytesMut) -> Result<(Bytes, bool), Malformed> {
        let mut part = std::mem::take(&mut self.part);
        part.reserve(input.len());
        let is_whole = self.body(input, &mut part)?;
        let bytes = part.split().freeze();
        if is_whole {
            self.message = None;
        } else if self.reads_requests {
            self.part = part;
        }
        Ok((bytes, is_whole))
    }

    /// Writes `100 Continue`, once, if the current request has asked for it.
    pub fn write_continue(&mut self, out: &mut Vec<u8>) {
        if std::mem::take(&mut self.must_send_continue) {
            out.extend_from_slice(b"HTTP/1.1 100 Continue\r\n\r\n");
        }
    }

    /// Whether a head was read whose body is not complete.
    pub fn is_in_body(&self) -> bool {
        self.left.is_some()
    }

    /// Whether the current body is delimited by the close of the connection.
    pub fn ends_at_close(&self) -> bool {
        self.left == Some(Left::Close)
    }

    /// Handles EOF: returns the message whose body is delimited by the close, if any.
    pub fn finish(&mut self) -> Option<Message> {
        let (head, body) = self.message.take().filter(|_| self.ends_at_close())?;
        Some(Message { head, body: body.freeze() })
    }

    /// Parses the next message's head. Its body must be read next.
    ///
    /// # Errors
    ///
    /// If the head is too long or not valid HTTP/1, or has an unusable target or body length.
    pub fn head(&mut self, input: &mut BytesMut) -> Result<Option<Head>, Malformed> {
        // Empty lines may precede a message.
        let empty = input.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count();
        input.advance(empty);
        // Reparse once per line, not once per byte, if the peer sends a byte at a time.
        let scanned = std::mem::replace(&mut self.scanned_bytes, input.len());
        if scanned > 0 && input.get(scanned..).is_some_and(|new| !new.contains(&b'\n')) {
            return incomplete_head(input);
        }
        let parsed = if self.reads_requests { parse_request(input) } else { parse_response(input) };
        let Some((head, length)) = parsed? else { return incomplete_head(input) };
        input.advance(length);
        self.scanned_bytes = 0;
        self.left = Some(body_length(&head)?);
        self.must_send_continue = head.has_token("expect", "100-continue")
            && !head.is_http_1_0
            && self.left != Some(Left::Bytes(0));
        Ok(Some(head))
    }

    /// Moves the available body bytes to `body`. Returns whether the body is complete.
    ///
    /// # Errors
    ///
    /// If the chunked encoding is malformed, or one of its lines is too long.
    ///
    /// # Panics
    ///
    /// Unless `is_in_body`.
    pub fn body(&mut self, input: &mut BytesMut, body: &mut BytesMut) -> Result<bool, Malformed> {
        loop {
            let left = self.left.expect("a head comes before its body");
            self.left = Some(match left {
                Left::Close => {
                    body.extend_from_slice(&input.split());
                    return Ok(false);
                }
                Left::Bytes(0) => {
                    self.left = None;
                    return Ok(true);
                }
                Left::Bytes(_) | Left::Chunk(1..) if input.is_empty() => return Ok(false),
                Left::Bytes(left) => Left::Bytes(left - take(input, body, left)),
                Left::Chunk(0) => {
                    if input.len() < 2 {
                        return Ok(false);
                    }
                    if !input.starts_with(b"\r\n") {
                        return Err(Malformed::Length);
                    }
                    input.advance(2);
                    Left::Chunks
                }
                Left::Chunk(left) => Left::Chunk(left - take(input, body, left)),
                // httparse would read an empty chunk size as zero.
                Left::Chunks if input.first().is_some_and(|byte| !byte.is_ascii_hexdigit()) => {
                    return Err(Malformed::Length);
                }
                Left::Chunks => match httparse::parse_chunk_size(input) {
                    Ok(httparse::Status::Partial) => {
                        return check_incomplete(input, LINE_MAX).map(|()| false);
                    }
                    Ok(httparse::Status::Complete((line, size))) => {
                        input.advance(line);
                        if size == 0 { Left::Trailers } else { Left::Chunk(size) }
                    }
                    Err(_) => return Err(Malformed::Length),
                },
                Left::Trailers => {
                    let mut lines = input.split_inclusive(|byte| *byte == b'\n');
                    let Some(line) = lines.next().filter(|line| line.ends_with(b"\n")) else {
                        return check_incomplete(input, LINE_MAX).map(|()| false);
                    };
                    let length = line.len();
                    let is_empty = matches!(line, b"\r\n" | b"\n");
                    input.advance(length);
                    if is_empty { Left::Bytes(0) } else { Left::Trailers }
                }
            });
        }
    }
}

/// Parses the head of a request, if it is complete. Also returns its length in bytes.
fn parse_request(input: &[u8]) -> Result<Option<(Head, usize)>, Malformed> {
    let mut slots = [httparse::EMPTY_HEADER; FIELDS_MAX];
    let mut request = httparse::Request::new(&mut slots);
    let httparse::Status::Complete(length) = request.parse(input)? else { return Ok(None) };
    let method = request.method.expect("the head is complete").to_owned();
    let target = target::normalize(request.path.expect("the head is complete"));
    let (host, target) = target.ok_or(Malformed::Target)?;
    let mut fields = owned(request.headers);
    // The host of an absolute URL overrides the `Host` header.
    if let Some(host) = host {
        fields.insert(0, ("Host".to_owned(), host.to_owned()));
    }
    let start = Start::Request { method, target };
    Ok(Some((Head { start, is_http_1_0: request.version == Some(0), fields }, length)))
}

/// Like `parse_request`, for a response.
fn parse_response(input: &[u8]) -> Result<Option<(Head, usize)>, Malformed> {
    let mut slots = [httparse::EMPTY_HEADER; FIELDS_MAX];
    let mut response = httparse::Response::new(&mut slots);
    let httparse::Status::Complete(length) = response.parse(input)? else { return Ok(None) };
    let start = Start::Response { status: response.code.expect("the head is complete") };
    let fields = owned(response.headers);
    Ok(Some((Head { start, is_http_1_0: response.version == Some(0), fields }, length)))
}

/// Moves up to `left` bytes from `input` to `body`, and returns how many it moved.
fn take(input: &mut BytesMut, body: &mut BytesMut, left: u64) -> u64 {
    let size = usize::try_from(left).unwrap_or(usize::MAX).min(input.len());
    body.extend_from_slice(&input.split_to(size));
    size as u64
}

fn incomplete_head(input: &BytesMut) -> Result<Option<Head>, Malformed> {
    check_incomplete(input, HEAD_MAX).map(|()| None)
}

/// Fails if an incomplete line or head already exceeds `max` bytes.
fn check_incomplete(input: &BytesMut, max: usize) -> Result<(), Malformed> {
    if input.len() > max { Err(Malformed::TooLong) } else { Ok(()) }
}

fn owned(fields: &[httparse::Header<'_>]) -> Vec<(String, String)> {
    let text = |value: &[u8]| String::from_utf8_lossy(value).into_owned();
    fields.iter().map(|field| (field.name.to_owned(), text(field.value))).collect()
}

/// Where a message's body ends (RFC 9112, section 6.3).
fn body_length(head: &Head) -> Result<Left, Malformed> {
    let length = head.field("content-length");
    // Conflicting lengths enable request smuggling.
    if head.values("content-length").any(|other| Some(other) != length) {
        return Err(Malformed::Length);
    }
    // These responses have no body, even if their headers describe one.
    if matches!(head.status(), 100..=199 | 204 | 304) {
        return Ok(Left::Bytes(0));
    }
    let mut encodings = head.values("transfer-encoding");
    if let Some(encoding) = encodings.next() {
        let is_unambiguous = encoding.eq_ignore_ascii_case("chunked")
            && encodings.next().is_none()
            && length.is_none();
        return if is_unambiguous { Ok(Left::Chunks) } else { Err(Malformed::Length) };
    }
    match (&head.start, length) {
        (_, Some(length)) if length.bytes().all(|byte| byte.is_ascii_digit()) => {
            length.parse().map(Left::Bytes).map_err(|_| Malformed::Length)
        }
        (_, Some(_)) => Err(Malformed::Length),
        (Start::Request { .. }, None) => Ok(Left::Bytes(0)),
        (Start::Response { .. }, None) => Ok(Left::Close),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(reader: &mut Reader, text: &[u8]) -> Result<Vec<Message>, Malformed> {
        let mut input = BytesMut::new();
        let mut messages = Vec::new();
        for byte in text {
            input.extend_from_slice(&[*byte]);
            messages.extend(reader.next(&mut input, 20)?);
        }
        messages.extend(reader.finish());
        Ok(messages)
    }

    #[test]
    fn messages_are_read_byte_by_byte_and_one_after_another() {
        let mut out = Vec::new();
        request(&mut out, "POST", "/raft", "a:1", &[("X-Raft-To", "5")], b"abc");
        request(&mut out, "GET", "/version", "a:1", &[], b"");
        out.extend_from_slice(b"PUT / HTTP/1.1\r\ntransfer-encoding: Chunked\r\n\r\n");
        chunk(&mut out, b"abc");
        chunk(&mut out, b"");
        chunk(&mut out, b"0123456789abcdef");
        last_chunk(&mut out);
        let messages = all(&mut Reader::of_requests(), &out).unwrap();
        let bodies: Vec<&[u8]> = messages.iter().map(|message| &*message.body).collect();
        assert_eq!(bodies, [&b"abc"[..], b"", b"abc0123456789abcdef"]);
        assert_eq!(messages[0].head.field("x-raft-to"), Some("5"));
        let target = "/version".to_owned();
        assert_eq!(messages[1].head.start, Start::Request { method: "GET".to_owned(), target });
    }

    #[test]
    fn long_bodies_are_streamed() {
        let mut reader = Reader::of_requests();
        let mut input = BytesMut::from("POST /long HTTP/1.1\r\nContent-Length: 7\r\n\r\nabc");
        let head = reader.begun(&mut input).unwrap().cloned();
        assert_eq!(
            head.and_then(|head| head.field("content-length").map(str::to_owned)).unwrap(),
            "7"
        );
        assert_eq!(reader.part(&mut input), Ok((Bytes::from("abc"), false)));
        assert_eq!(reader.part(&mut input), Ok((Bytes::new(), false)));
        assert!(reader.begun(&mut input).unwrap().is_some(), "it is still this message's turn");
        input.extend_from_slice(b"defgGET / HTTP/1.1\r\n\r\n");
        assert_eq!(reader.part(&mut input), Ok((Bytes::from("defg"), true)));
        let next = reader.next(&mut input, 0).unwrap().expect("it follows");
        assert_eq!(next.head.start, Start::Request { method: "GET".into(), target: "/".into() });
    }

    #[test]
    fn response_length_follows_status_and_headers() {
        let mut out = Vec::new();
        response(&mut out, 204, &[], b"");
        response(&mut out, 412, &[], b"to field mismatch\n");
        out.extend_from_slice(b"HTTP/1.0 200 OK\r\n\r\nto the end");
        let messages = all(&mut Reader::of_responses(), &out).unwrap();
        let bodies: Vec<&[u8]> = messages.iter().map(|message| &*message.body).collect();
        assert_eq!(bodies, [&b""[..], b"to field mismatch\n", b"to the end"]);
        assert!(messages[2].head.is_last() && !messages[0].head.is_last());
        response(&mut out, 200, &[], &[b'a'; 21]);
        assert_eq!(all(&mut Reader::of_responses(), &out[..]), Err(Malformed::TooLarge));
    }

    #[test]
    fn a_status_without_a_body_overrides_the_transfer_encoding() {
        let mut out = Vec::new();
        chunked_response(&mut out, 304, &[]);
        response(&mut out, 200, &[], b"next");
        let messages = all(&mut Reader::of_responses(), &out).unwrap();
        let bodies: Vec<&[u8]> = messages.iter().map(|message| &*message.body).collect();
        assert_eq!(bodies, [&b""[..], b"next"]);
    }

    #[test]
    fn a_token_counts_on_any_line_of_its_header() {
        let text = b"GET / HTTP/1.1\r\nConnection: TE\r\nConnection: close\r\n\r\n";
        assert!(all(&mut Reader::of_requests(), text).unwrap()[0].head.is_last());
    }

    #[test]
    fn a_repeated_length_is_accepted() {
        let text = b"POST / HTTP/1.1\r\nContent-Length: 1\r\nContent-Length: 1\r\n\r\na";
        assert_eq!(all(&mut Reader::of_requests(), text).unwrap()[0].body, "a");
    }

    #[test]
    fn ambiguous_lengths_are_rejected() {
        for fields in [
            "Content-Length: 3\r\nTransfer-Encoding: chunked\r\n",
            "Transfer-Encoding: gzip\r\n",
            "Content-Length: +3\r\n",
            "Content-Length: 3\r\nContent-Length: 4\r\n",
            "Transfer-Encoding: gzip, chunked\r\n",
            "Transfer-Encoding: chunked\r\nTransfer-Encoding: gzip\r\n",
        ] {
            let text = format!("POST / HTTP/1.1\r\n{fields}\r\n");
            assert_eq!(all(&mut Reader::of_requests(), text.as_bytes()), Err(Malformed::Length));
        }
        let text = b"POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabcde\r\n";
        assert_eq!(all(&mut Reader::of_requests(), text), Err(Malformed::Length));
    }

    #[test]
    fn only_an_empty_line_ends_the_trailers() {
        let text = b"POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n0\r\na\n";
        let mut input = BytesMut::from(&text[..]);
        let mut reader = Reader::of_requests();
        assert_eq!(reader.next(&mut input, 0), Ok(None));
        input.extend_from_slice(b"\r\n");
        assert!(reader.next(&mut input, 0).unwrap().is_some());
    }
}
