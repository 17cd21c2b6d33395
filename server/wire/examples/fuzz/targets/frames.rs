//! Seed inputs made of HTTP/2 frames.

use detcd_wire::h2::PREFACE;

/// Frame types and flags (RFC 9113, section 6).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const PRIORITY: u8 = 2;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GO_AWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;

const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const PADDED: u8 = 8;
const HAS_PRIORITY: u8 = 0x20;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Fields without compression.
fn block(fields: &[(&str, &str)]) -> Vec<u8> {
    let field = |(name, value): &(&str, &str)| {
        [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat()
    };
    fields.iter().flat_map(field).collect()
}

/// The client preface and SETTINGS.
fn begin() -> Vec<u8> {
    // An HPACK table of 256 bytes, and stream windows of 16 KiB.
    let settings = [0, 1, 0, 0, 1, 0, 0, 4, 0, 0, 0x40, 0];
    [PREFACE, &frame(SETTINGS, 0, 0, &settings)].concat()
}

/// The path, further fields and the body of a call.
pub type Call<'a> = (&'a str, &'a [(&'a str, &'a str)], Vec<u8>);

/// A connection with calls; those whose path names no service are plain HTTP.
pub fn calls(calls: &[Call<'_>]) -> Vec<u8> {
    let mut bytes = begin();
    for (number, (path, more, body)) in calls.iter().enumerate() {
        let stream = number as u32 * 2 + 1;
        let mut fields = vec![(":method", "POST"), (":scheme", "http"), (":path", path)];
        if path.contains('.') {
            fields.push(("content-type", "application/grpc"));
        }
        fields.extend_from_slice(more);
        bytes.extend(frame(HEADERS, END_HEADERS, stream, &block(&fields)));
        bytes.extend(frame(DATA, END_STREAM, stream, body));
    }
    bytes
}

/// Connections with all kinds of frames and of header fields.
pub fn connections() -> Vec<Vec<u8>> {
    // `:method: POST`, `:scheme: http`, `:path: /`.
    let request = [0x83, 0x86, 0x84];
    // `:authority: www.example.com` and `cache-control: no-cache`, with incremental indexing.
    let coded = b"\x41\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff\
        \x58\x86\xa8\xeb\x10\x64\x9c\xbf";
    let first = [&request[..], coded].concat();
    let padded = [&[3, 0, 0, 0, 0, 16], &request[..], &[0; 3]].concat();
    let length = [&request[..], &block(&[("content-length", "3")])].concat();
    let trailers = block(&[("a", "b")]);
    let frames = [
        vec![
            frame(HEADERS, END_HEADERS | END_STREAM, 1, &first),
            frame(HEADERS, END_HEADERS, 3, &[&request[..], &[0xbe, 0xbf]].concat()),
            frame(DATA, PADDED, 3, &[2, b'a', b'b', 0, 0]),
            frame(HEADERS, END_HEADERS | END_STREAM, 3, &trailers),
        ],
        vec![
            frame(HEADERS, 0, 1, &first[..9]),
            frame(CONTINUATION, 0, 1, &first[9..12]),
            frame(CONTINUATION, END_HEADERS, 1, &first[12..]),
            frame(PRIORITY, 0, 1, &[0, 0, 0, 3, 1]),
            frame(PING, 0, 0, b"01234567"),
            frame(RESET, 0, 1, &[0, 0, 0, 8]),
            frame(GO_AWAY, 0, 0, &[0; 8]),
        ],
        vec![
            frame(HEADERS, END_HEADERS | PADDED | HAS_PRIORITY, 1, &padded),
            frame(WINDOW_UPDATE, 0, 1, &[0, 1, 0, 0]),
            frame(WINDOW_UPDATE, 0, 0, &[0, 1, 0, 0]),
            frame(HEADERS, END_HEADERS, 3, &length),
            frame(DATA, END_STREAM, 3, b"abc"),
            frame(SETTINGS, 1, 0, &[]),
            frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 9, 0, 5, 0, 0x40, 0, 0]),
            frame(DATA, END_STREAM, 1, &[7; 200]),
        ],
    ];
    frames.into_iter().map(|frames| [begin(), frames.concat()].concat()).collect()
}

/// The bytes that a server sends for two calls.
pub fn responses() -> Vec<Vec<u8>> {
    let head = block(&[(":status", "200"), ("content-type", "application/grpc")]);
    let failure = block(&[("grpc-status", "14"), ("grpc-message", "a%20b")]);
    let frames = [
        frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 9, 0, 5, 0, 0, 0x40, 0]),
        frame(WINDOW_UPDATE, 0, 1, &[0, 1, 0, 0]),
        frame(WINDOW_UPDATE, 0, 0, &[0, 1, 0, 0]),
        frame(HEADERS, END_HEADERS, 1, &head),
        frame(DATA, 0, 1, &[0, 0, 0, 0, 2, 8]),
        frame(DATA, 0, 1, &[1]),
        frame(PING, 0, 0, b"01234567"),
        frame(HEADERS, END_HEADERS | END_STREAM, 1, &failure),
    ]
    .concat();
    [frame(RESET, 0, 3, &[0, 0, 0, 7]), frame(GO_AWAY, 0, 0, &[0; 8])]
        .map(|last| [&frames[..], &last].concat())
        .into()
}
