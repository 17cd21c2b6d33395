//! Fuzz targets for the parsers of network input. For any input, nothing may panic, the result must
//! not depend on how the input is split, and parsed messages must survive a round trip.

mod clients;
mod frames;
mod members;
mod tls;
mod tokens;

/// A fuzz target.
pub struct Target {
    pub name: &'static str,
    /// Valid messages.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Panics if an invariant is violated.
    pub check: fn(&[u8]),
}

pub const TARGETS: &[Target] = &[
    Target { name: "http2", seeds: frames::connections, check: clients::http2 },
    Target { name: "client", seeds: clients::seeds, check: clients::client },
    Target { name: "http1", seeds: members::seeds, check: members::http1 },
    Target { name: "peer", seeds: members::seeds, check: members::peer },
    Target { name: "stream", seeds: members::streams, check: members::stream },
    Target { name: "body", seeds: members::bodies, check: members::body },
    Target { name: "channel", seeds: frames::responses, check: clients::channel },
    Target { name: "token", seeds: tokens::seeds, check: tokens::token },
    Target { name: "tls", seeds: tls::conversations, check: tls::records },
    Target { name: "x509", seeds: tls::certificates, check: tls::certificate },
];

/// The target of that name.
pub fn find(name: &str) -> Option<&'static Target> {
    TARGETS.iter().find(|target| target.name == name)
}

/// Chunk sizes for delivering the input: all at once, byte by byte, and in between.
fn chunk_sizes(bytes: &[u8]) -> [usize; 4] {
    [bytes.len().max(1), 1, 7, 100]
}

/// Appends a newline, since an error in an unterminated line may be detected late.
fn finished(bytes: &[u8]) -> Vec<u8> {
    [bytes, b"\n"].concat()
}
