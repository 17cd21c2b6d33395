//! HPACK, the compression of header fields (RFC 7541).

use std::borrow::Cow;
use std::collections::VecDeque;

use bytes::Bytes;

use super::huffman;

/// The maximum size of either dynamic table, unless the peer lowers it.
const TABLE_BYTES: usize = 4096;

/// The overhead of a table entry (section 4.1).
const ENTRY_BYTES: usize = 32;

/// The static table (appendix A).
#[rustfmt::skip]
const STATIC: [(&str, &str); 61] = [
    (":authority", ""), (":method", "GET"), (":method", "POST"), (":path", "/"),
    (":path", "/index.html"), (":scheme", "http"), (":scheme", "https"), (":status", "200"),
    (":status", "204"), (":status", "206"), (":status", "304"), (":status", "400"),
    (":status", "404"), (":status", "500"), ("accept-charset", ""),
    ("accept-encoding", "gzip, deflate"), ("accept-language", ""), ("accept-ranges", ""),
    ("accept", ""), ("access-control-allow-origin", ""), ("age", ""), ("allow", ""),
    ("authorization", ""), ("cache-control", ""), ("content-disposition", ""),
    ("content-encoding", ""), ("content-language", ""), ("content-length", ""),
    ("content-location", ""), ("content-range", ""), ("content-type", ""), ("cookie", ""),
    ("date", ""), ("etag", ""), ("expect", ""), ("expires", ""), ("from", ""), ("host", ""),
    ("if-match", ""), ("if-modified-since", ""), ("if-none-match", ""), ("if-range", ""),
    ("if-unmodified-since", ""), ("last-modified", ""), ("link", ""), ("location", ""),
    ("max-forwards", ""), ("proxy-authenticate", ""), ("proxy-authorization", ""), ("range", ""),
    ("referer", ""), ("refresh", ""), ("retry-after", ""), ("server", ""), ("set-cookie", ""),
    ("strict-transport-security", ""), ("transfer-encoding", ""), ("user-agent", ""),
    ("vary", ""), ("via", ""), ("www-authenticate", ""),
];

/// A header field that was received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    /// The name; lowercase if the peer is conformant.
    pub name: Bytes,
    /// The value, as sent.
    pub value: Bytes,
}

impl Field {
    /// The value of the first of `fields` with this name.
    pub(crate) fn find<'a>(fields: &'a [Field], name: &str) -> Option<&'a Bytes> {
        fields.iter().find(|field| field.name == name.as_bytes()).map(|field| &field.value)
    }

    /// The size as a table entry, by which header lists are limited too.
    pub(crate) fn size(&self) -> usize {
        self.name.len() + self.value.len() + ENTRY_BYTES
    }
}

/// An undecodable header block. It invalidates the connection's compression state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadBlock;

/// Decodes header blocks, which must be passed in order.
#[derive(Debug)]
pub struct Decoder {
    table: VecDeque<Field>,
    size: usize,
    capacity: usize,
    /// The number of changes to the dynamic table.
    changes: u64,
}

impl Default for Decoder {
    fn default() -> Decoder {
        Decoder { table: VecDeque::new(), size: 0, capacity: TABLE_BYTES, changes: 0 }
    }
}

impl Decoder {
    /// The number of changes to the table. While it is constant, equal blocks decode equally.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Decodes a block, and returns whether its fields fit into `max_bytes`. Those that do not fit
    /// still update the table, but are left out of `fields`.
    ///
    /// # Errors
    ///
    /// If the block is truncated, refers to no table entry, has invalid Huffman code, or resizes
    /// the table wrongly.
    pub fn decode(
        &mut self,
        block: &[u8],
        max_bytes: usize,
        fields: &mut Vec<Field>,
    ) -> Result<bool, BadBlock> {
        let mut reader = Reader { bytes: block };
        let mut size = 0;
        let mut may_resize = true;
        while let Some(&first) = reader.bytes.first() {
            // The leading bits select the representation (section 6): 1 is an indexed field, 01 a
            // literal to index, 001 a table size update, and 000 a literal that is not indexed.
            let field = match first.leading_zeros() {
                0 => self.indexed(reader.integer(7)?)?,
                1 => {
                    let field = self.literal(&mut reader, 6)?;
                    self.insert(field.clone());
                    field
                }
                2 => {
                    let capacity = reader.integer(5)?;
                    if !may_resize || capacity > TABLE_BYTES {
                        return Err(BadBlock);
                    }
                    self.resize(capacity);
                    continue;
                }
                _ => self.literal(&mut reader, 4)?,
            };
            may_resize = false;
            size += field.size();
            if size <= max_bytes {
                fields.push(field);
            }
        }
        Ok(size <= max_bytes)
    }

    fn indexed(&self, index: usize) -> Result<Field, BadBlock> {
        let index = index.checked_sub(1).ok_or(BadBlock)?;
        match STATIC.get(index) {
            Some((name, value)) => Ok(Field {
                name: Bytes::from_static(name.as_bytes()),
                value: Bytes::from_static(value.as_bytes()),
            }),
            None => self.table.get(index - STATIC.len()).cloned().ok_or(BadBlock),
        }
    }

    fn literal(&self, reader: &mut Reader<'_>, prefix: u32) -> Result<Field, BadBlock> {
        let name = match reader.integer(prefix)? {
            0 => reader.text()?,
            index => self.indexed(index)?.name,
        };
        Ok(Field { name, value: reader.text()? })
    }

    fn insert(&mut self, field: Field) {
        self.changes += 1;
        self.size += field.size();
        self.table.push_front(field);
        self.shrink();
    }

    fn resize(&mut self, capacity: usize) {
        self.changes += 1;
        self.capacity = capacity;
        self.shrink();
    }

    fn shrink(&mut self) {
        while self.size > self.capacity
            && let Some(field) = self.table.pop_back()
        {
            self.size -= field.size();
        }
        assert_eq!(self.size == 0, self.table.is_empty(), "the size is that of the entries");
    }
}

struct Reader<'a> {
    bytes: &'a [u8],
}

impl Reader<'_> {
    fn byte(&mut self) -> Result<u8, BadBlock> {
        let (first, rest) = self.bytes.split_first().ok_or(BadBlock)?;
        self.bytes = rest;
        Ok(*first)
    }

    /// Reads an integer with a prefix of `prefix` bits (section 5.1).
    fn integer(&mut self, prefix: u32) -> Result<usize, BadBlock> {
        let full = (1 << prefix) - 1;
        let mut value = usize::from(self.byte()?) & full;
        if value < full {
            return Ok(value);
        }
        // No acceptable value needs more than four continuation bytes.
        for shift in [0, 7, 14, 21] {
            let byte = usize::from(self.byte()?);
            value += (byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(BadBlock)
    }

    /// Reads a string literal (section 5.2).
    fn text(&mut self) -> Result<Bytes, BadBlock> {
        let is_coded = self.bytes.first().is_some_and(|byte| byte & 0x80 != 0);
        let length = self.integer(7)?;
        let (text, rest) = self.bytes.split_at_checked(length).ok_or(BadBlock)?;
        self.bytes = rest;
        if is_coded {
            return huffman::decode(text).map(Bytes::from).ok_or(BadBlock);
        }
        Ok(Bytes::copy_from_slice(text))
    }
}

/// A header field to be sent. Its name is in lower case.
pub type OwnField = (&'static str, Cow<'static, str>);

/// Header fields to be sent.
pub type Fields = Vec<OwnField>;

/// Encodes header blocks, which must be sent in order. Fields with static values recur, so they are
/// added to the dynamic table.
#[derive(Debug)]
pub struct Encoder {
    /// The dynamic table, newest entry first.
    table: VecDeque<(&'static str, &'static str)>,
    size: usize,
    capacity: usize,
    /// The lowest capacity since the last block, if the capacity has changed. The next block must
    /// announce it, and then the current one (section 4.2).
    lowest_capacity: Option<usize>,
}

impl Default for Encoder {
    fn default() -> Encoder {
        Encoder { table: VecDeque::new(), size: 0, capacity: TABLE_BYTES, lowest_capacity: None }
    }
}

fn entry_size((name, value): (&str, &str)) -> usize {
    name.len() + value.len() + ENTRY_BYTES
}

impl Encoder {
    /// Applies the peer's limit on the table size.
    pub fn limit(&mut self, bytes: u32) {
        let capacity = TABLE_BYTES.min(bytes as usize);
        if capacity != self.capacity {
            self.lowest_capacity = Some(capacity.min(self.lowest_capacity.unwrap_or(capacity)));
        }
        self.capacity = capacity;
        self.evict(0);
    }

    /// Evicts the oldest entries until `bytes` more fit into the table.
    fn evict(&mut self, bytes: usize) {
        while self.size + bytes > self.capacity
            && let Some(entry) = self.table.pop_back()
        {
            self.size -= entry_size(entry);
        }
    }

    /// Writes a block.
    pub fn encode(&mut self, fields: &[OwnField], out: &mut Vec<u8>) {
        if let Some(lowest) = self.lowest_capacity.take() {
            // The leading bits 001 mark a table size update (section 6.3).
            if lowest < self.capacity {
                write_integer(out, 0x20, 5, lowest);
            }
            write_integer(out, 0x20, 5, self.capacity);
        }
        for field in fields {
            self.write_field(field, out);
        }
    }

    /// Writes a field as an index (0x80), as a literal to index (0x40), or as a plain literal.
    fn write_field(&mut self, (name, value): &OwnField, out: &mut Vec<u8>) {
        let is_same = |(known, constant): &(&str, &str)| known == name && *constant == &**value;
        let index = self.table.iter().position(is_same).map(|index| STATIC.len() + index);
        if let Some(index) = index.or_else(|| STATIC.iter().position(is_same)) {
            return write_integer(out, 0x80, 7, index + 1);
        }
        // Indexes count from 1, and 0 means that the name follows as a literal.
        let name_index = STATIC.iter().position(|(known, _)| known == name).map_or(0, |at| at + 1);
        match value {
            Cow::Borrowed(value) if entry_size((name, value)) <= self.capacity => {
                let entry = (*name, *value);
                self.evict(entry_size(entry));
                self.size += entry_size(entry);
                self.table.push_front(entry);
                assert!(self.size <= self.capacity, "the table fits the peer's limit");
                write_integer(out, 0x40, 6, name_index);
            }
            _ => write_integer(out, 0, 4, name_index),
        }
        if name_index == 0 {
            write_text(out, name);
        }
        write_text(out, value);
    }
}

/// Writes an integer with a prefix of `prefix` bits, after the high bits in `first` (section 5.1).
fn write_integer(out: &mut Vec<u8>, first: u8, prefix: u32, value: usize) {
    let full = (1 << prefix) - 1;
    if value < full {
        return out.push(first | value as u8);
    }
    out.push(first | full as u8);
    let mut rest = value - full;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// Writes a string literal without Huffman coding (section 5.2).
fn write_text(out: &mut Vec<u8>, text: &str) {
    write_integer(out, 0, 7, text.len());
    out.extend_from_slice(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(decoder: &mut Decoder, block: &[u8]) -> Result<Vec<(String, String)>, BadBlock> {
        let mut fields = Vec::new();
        decoder.decode(block, usize::MAX, &mut fields)?;
        let text = |bytes: &Bytes| String::from_utf8(bytes.to_vec()).unwrap();
        Ok(fields.iter().map(|field| (text(&field.name), text(&field.value))).collect())
    }

    fn owned(fields: &[(&str, &str)]) -> Vec<(String, String)> {
        fields.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    /// RFC 7541, appendix C.4.
    #[test]
    fn the_rfc_example_requests_decode_in_sequence() {
        let mut decoder = Decoder::default();
        let first = b"\x82\x86\x84\x41\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff";
        let mut expected = owned(&[
            (":method", "GET"),
            (":scheme", "http"),
            (":path", "/"),
            (":authority", "www.example.com"),
        ]);
        assert_eq!(read(&mut decoder, first).unwrap(), expected);
        let second = b"\x82\x86\x84\xbe\x58\x86\xa8\xeb\x10\x64\x9c\xbf";
        expected.extend(owned(&[("cache-control", "no-cache")]));
        assert_eq!(read(&mut decoder, second).unwrap(), expected);
        assert_eq!((decoder.table.len(), decoder.size, decoder.changes()), (2, 110, 2));
    }

    #[test]
    fn fields_round_trip_and_take_one_byte_when_repeated() {
        let mut encoder = Encoder::default();
        let mut decoder = Decoder::default();
        let fields = |message: &str| -> Fields {
            vec![
                (":status", "200".into()),
                ("content-type", "application/grpc".into()),
                ("grpc-message", message.to_owned().into()),
            ]
        };
        let mut lengths = Vec::new();
        for (message, limit) in [("a", None), ("b", None), ("c", Some(0)), ("d", Some(4096))] {
            if let Some(limit) = limit {
                encoder.limit(limit);
            }
            let mut block = Vec::new();
            encoder.encode(&fields(message), &mut block);
            let read = read(&mut decoder, &block).unwrap();
            assert_eq!(read[2].1, message);
            assert_eq!(read[1], ("content-type".to_owned(), "application/grpc".to_owned()));
            lengths.push(block.len());
        }
        let literal = "application/grpc".len() + 1;
        let again = lengths[1];
        assert_eq!(lengths, [again + literal, again, again + literal + 2, again + literal + 3]);
    }

    #[test]
    fn the_lowest_of_several_limits_is_announced_before_the_last() {
        let mut encoder = Encoder::default();
        encoder.limit(0);
        encoder.limit(30);
        let mut block = Vec::new();
        encoder.encode(&[], &mut block);
        assert_eq!(block, [0x20, 0x20 | 30]);
    }

    #[test]
    fn invalid_blocks_are_rejected() {
        for block in [
            &b"\x80"[..],                // Index 0.
            b"\xbe",                     // Beyond both tables.
            b"\x82\x20",                 // A size update after a field.
            b"\x3f\xe2\x1f",             // A size of 4097.
            b"\x00\x05ab",               // A truncated string.
            b"\x7f\xff\xff\xff\xff\x01", // An overlong integer.
        ] {
            assert_eq!(read(&mut Decoder::default(), block), Err(BadBlock), "{block:x?}");
        }
    }

    #[test]
    fn fields_beyond_the_limit_are_dropped_but_still_update_the_table() {
        let mut decoder = Decoder::default();
        let mut fields = Vec::new();
        let block = b"\x40\x01a\x01b\x40\x01c\x01d";
        assert_eq!(decoder.decode(block, 34, &mut fields), Ok(false));
        assert_eq!((fields.len(), decoder.table.len()), (1, 2));
    }
}
