//! Varies how a client frames HTTP/2: compressed headers, split frames, padding, priorities, and
//! frames that a server must ignore. HPACK comes from a library that shares no code with detcd.

use detcd_wire::h2::{Fields, Framer};
use detsim_kernel::seed::Draw;
use httlib_hpack::Encoder;

use super::Dialect;

// Frame types and flags (RFC 9113, section 6).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const PRIORITY: u8 = 2;
const SETTINGS: u8 = 4;
const CONTINUATION: u8 = 9;
const UNASSIGNED: u8 = 0x2a;
const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const HAS_PRIORITY: u8 = 0x20;

/// The largest frame payload that every HTTP/2 server must accept.
const PAYLOAD_MAX: usize = 16_384;
/// The content of a priority: no parent stream, and a weight of 16.
const NO_DEPENDENCY: [u8; 5] = [0, 0, 0, 0, 15];
/// The initial size of an HPACK table (RFC 9113, section 6.5.2).
const TABLE_BYTES: u32 = 4_096;
/// The table sizes to choose from. The small ones hold few fields, and so force evictions.
const TABLE_SIZES: [u32; 4] = [0, 100, 300, TABLE_BYTES];
/// The most that padding adds to a frame: a length byte, and up to 255 zeros.
const PADDING_BYTES_MAX: usize = 256;

/// Chooses the layout of each request's frames at random. The odds are not modelled on any client.
#[derive(Debug)]
pub struct DrawnFramer {
    dialect: Dialect,
    encoder: Encoder<'static>,
    /// The largest HPACK table that the server allows.
    table_limit: u32,
    /// The HPACK flags for all fields, or `None` to vary them. Most real clients encode all fields
    /// alike, so that their header blocks repeat.
    usual_flags: Option<u8>,
}

fn write_frame(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    out.extend_from_slice(&(payload.len() as u32).to_be_bytes()[1..]);
    out.extend_from_slice(&[kind, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
    out.extend_from_slice(payload);
}

impl DrawnFramer {
    pub fn new(mut dialect: Dialect) -> DrawnFramer {
        let usual = Encoder::BEST_FORMAT | Encoder::WITH_INDEXING;
        // The two lowest flags choose Huffman coding for the name and for the value.
        let usual_flags = dialect.one_in(2).then(|| usual | dialect.stream.below(4) as u8);
        DrawnFramer { dialect, encoder: Encoder::default(), table_limit: TABLE_BYTES, usual_flags }
    }

    /// Occasionally writes a frame that must not affect any response.
    fn maybe_extra_frame(&mut self, out: &mut Vec<u8>, stream: u32) {
        match self.dialect.stream.below(32) {
            0 => write_frame(out, PRIORITY, 0, stream, &NO_DEPENDENCY),
            // A server must ignore a frame of an unknown type, whatever its flags are.
            1 => write_frame(out, UNASSIGNED, 0xff, 0, b"ignored"),
            2 => {
                let table = *self.dialect.stream.pick(&TABLE_SIZES);
                // The IDs are those of RFC 9113, section 6.5.2: 1 is the HPACK table size for
                // responses, and 5 is the largest frame size. The last ID is unassigned.
                let settings = [(1_u16, table), (5, 1 << 20), (0xfe03, 1)];
                let encoded = settings
                    .map(|(id, value)| [&id.to_be_bytes()[..], &value.to_be_bytes()].concat());
                write_frame(out, SETTINGS, 0, 0, &encoded.concat());
            }
            _ => {}
        }
    }

    /// Encodes header fields with HPACK, sometimes after a change of the table's size.
    fn header_block(&mut self, fields: &Fields) -> Vec<u8> {
        let mut block = Vec::new();
        if self.dialect.one_in(32) || self.encoder.max_dynamic_size() > self.table_limit {
            let size = self.table_limit.min(*self.dialect.stream.pick(&TABLE_SIZES));
            self.encoder
                .update_max_dynamic_size(size, &mut block)
                .expect("the table size is within the encoder's limit");
        }
        for (name, value) in fields {
            // Draw any combination of the encoder's five flags.
            let flags = self.usual_flags.unwrap_or_else(|| self.dialect.stream.below(32) as u8);
            let field = (name.as_bytes().to_vec(), value.as_bytes().to_vec(), flags);
            self.encoder.encode(field, &mut block).expect("HPACK can encode any bytes");
        }
        block
    }

    /// Pads one payload in eight with at most `spare` bytes. Also returns the `PADDED` flag, or 0.
    /// The payload must fit into a frame.
    fn maybe_pad(&mut self, payload: &[u8], spare: usize) -> (Vec<u8>, u8) {
        let spare = spare.min(PAYLOAD_MAX - payload.len()).min(PADDING_BYTES_MAX);
        if spare == 0 || !self.dialect.one_in(8) {
            return (payload.to_vec(), 0);
        }
        let padding = self.dialect.stream.below(spare as u64) as u8;
        ([&[padding], payload, &vec![0; padding.into()]].concat(), PADDED)
    }
}

impl Framer for DrawnFramer {
    fn limit_table(&mut self, bytes: u32) {
        self.table_limit = bytes;
    }

    fn headers(&mut self, out: &mut Vec<u8>, stream: u32, fields: &Fields) {
        self.maybe_extra_frame(out, stream);
        let block = self.header_block(fields);
        let parts = self.dialect.parts(&block);
        // Half a frame leaves room for a priority and for padding.
        let mut parts = parts.iter().flat_map(|part| part.chunks(PAYLOAD_MAX / 2)).peekable();
        let mut first = parts.next().expect("a request has fields").to_vec();
        let mut flags = if parts.peek().is_none() { END_HEADERS } else { 0 };
        if self.dialect.one_in(8) {
            first = [&NO_DEPENDENCY[..], &first].concat();
            flags |= HAS_PRIORITY;
        }
        let (first, padded_flag) = self.maybe_pad(&first, usize::MAX);
        write_frame(out, HEADERS, flags | padded_flag, stream, &first);
        while let Some(part) = parts.next() {
            let flags = if parts.peek().is_none() { END_HEADERS } else { 0 };
            write_frame(out, CONTINUATION, flags, stream, part);
        }
    }

    fn data(
        &mut self,
        out: &mut Vec<u8>,
        stream: u32,
        data: &[u8],
        is_last: bool,
        spare: usize,
    ) -> usize {
        let mut parts = self.dialect.parts(data);
        let mut padding = 0;
        if is_last && !data.is_empty() && self.dialect.one_in(4) {
            // An empty frame then ends the stream.
            parts.push(&[]);
        }
        for (count, part) in (1..).zip(&parts) {
            let (payload, padded_flag) = self.maybe_pad(part, spare - padding);
            let ends = if is_last && count == parts.len() { END_STREAM } else { 0 };
            write_frame(out, DATA, padded_flag | ends, stream, &payload);
            padding += payload.len() - part.len();
        }
        padding
    }
}
