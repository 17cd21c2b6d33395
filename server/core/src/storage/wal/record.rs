//! The encoding of a log record: a little-endian length with the padding size in its top byte, a
//! `walpb.Record`, and zero padding to a multiple of 8 bytes (contract-cluster.md, section 6.2).
//!
//! Pure functions of bytes. The checksum covers a record's data and, through the chain, all data
//! before it; it covers neither the type nor the frame, so readers have more to check.
//!
//! Records and entries are encoded and parsed by hand, so that their payloads are not copied.

use std::ops::Range;

use prost::Message;
use prost::encoding::{encode_varint, encoded_len_varint};

use crate::message::SnapshotMark;
use crate::proto::{raftpb, walpb};
use crate::storage::log::{EntryKind, HardState, LogEntry};

/// The size of each record's length prefix.
pub(super) const HEADER: u64 = 8;

/// The unit of atomic disk writes.
pub(super) const SECTOR: u64 = 512;

// Protobuf tags, named by wire type and field number. A tag is the number times 8 plus the type.
const VARINT_1: u8 = 0x08;
const VARINT_2: u8 = 0x10;
const VARINT_3: u8 = 0x18;
const DATA_3: u8 = 0x1a;
const DATA_4: u8 = 0x22;

/// The type of a record, with etcd's number for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordKind {
    Metadata = 1,
    Entry = 2,
    State = 3,
    Crc = 4,
    Snapshot = 5,
}

impl RecordKind {
    pub fn from_number(number: i64) -> Option<RecordKind> {
        let kinds = [
            RecordKind::Metadata,
            RecordKind::Entry,
            RecordKind::State,
            RecordKind::Crc,
            RecordKind::Snapshot,
        ];
        kinds.into_iter().find(|kind| *kind as i64 == number)
    }
}

/// A decoded length prefix: the sizes of the record and of its padding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Frame {
    pub record: u64,
    pub padding: u64,
}

impl Frame {
    /// The frame of a record with this many bytes, padded to the next multiple of 8.
    pub fn of(record: u64) -> Frame {
        Frame { record, padding: record.wrapping_neg() % 8 }
    }

    /// Decodes a length prefix. If its highest bit is set, its top byte also holds the padding.
    pub fn decode(field: u64) -> Frame {
        let padding = if field >> 63 == 1 { (field >> 56) & 7 } else { 0 };
        Frame { record: field & (u64::MAX >> 8), padding }
    }

    fn encode(self) -> u64 {
        match self.padding {
            0 => self.record,
            padding => self.record | ((0x80 | padding) << 56),
        }
    }

    /// Whether the padding is correct for the record's length.
    pub fn has_valid_padding(self) -> bool {
        self == Frame::of(self.record)
    }

    /// Bytes after the length field.
    pub fn body(self) -> u64 {
        self.record + self.padding
    }
}

/// A record found in a slice; `data` is a range of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Parsed {
    pub kind: i64,
    pub crc: u32,
    pub data: Option<Range<usize>>,
}

/// Decodes a varint at the start of `bytes`. Returns its value and encoded length.
#[inline]
fn varint(bytes: &[u8]) -> Option<(u64, usize)> {
    if let Some(&byte @ ..0x80) = bytes.first() {
        return Some((byte.into(), 1));
    }
    let mut value = 0;
    // 64 bits need ten bytes of seven bits, and the tenth has only one of them.
    for (at, &byte) in bytes.iter().enumerate().take(10) {
        if at == 9 && byte > 1 {
            return None;
        }
        value |= u64::from(byte & 0x7f) << (7 * at);
        if byte < 0x80 {
            return Some((value, at + 1));
        }
    }
    None
}

/// A protobuf field within a slice.
struct Field {
    number: u64,
    value: Value,
    /// The offset of the next field.
    end: usize,
}

/// The value of a protobuf field. No record has a field of fixed size, so those are only skipped.
enum Value {
    Varint(u64),
    Data(Range<usize>),
    Fixed,
}

/// Decodes the field at offset `from`.
#[inline(always)]
fn field(bytes: &[u8], from: usize) -> Result<Field, &'static str> {
    let (tag, length) = varint(&bytes[from..]).ok_or("bad field tag")?;
    let number = tag >> 3;
    if number == 0 {
        return Err("field number 0");
    }
    let at = from + length;
    // The wire types are 0 for a varint, 1 for 64 bits, 2 for a length with data, and 5 for 32
    // bits.
    let (value, end) = match tag & 7 {
        0 => {
            let (value, length) = varint(&bytes[at..]).ok_or("bad varint")?;
            (Value::Varint(value), at + length)
        }
        1 => (Value::Fixed, at + 8),
        2 => {
            let (size, length) = varint(&bytes[at..]).ok_or("bad length")?;
            let start = at + length;
            let end = start.saturating_add(usize::try_from(size).unwrap_or(usize::MAX));
            (Value::Data(start..end), end)
        }
        5 => (Value::Fixed, at + 4),
        _ => return Err("unknown wire type"),
    };
    if end > bytes.len() {
        return Err("a field reaches past the record");
    }
    Ok(Field { number, value, end })
}

/// Parses a `walpb.Record` that fills `bytes`. Unknown fields are skipped.
pub(super) fn parse(bytes: &[u8]) -> Result<Parsed, &'static str> {
    let mut parsed = Parsed { kind: 0, crc: 0, data: None };
    let mut at = 0;
    while at < bytes.len() {
        let Field { number, value, end } = field(bytes, at)?;
        match (number, value) {
            (1, Value::Varint(value)) => parsed.kind = value as i64,
            (2, Value::Varint(value)) => parsed.crc = value as u32,
            (3, Value::Data(range)) => parsed.data = Some(range),
            (1..=3, _) => return Err("wrong wire type"),
            _ => {}
        }
        at = end;
    }
    Ok(parsed)
}

/// The fields of a `raftpb.Entry`, with its payload borrowed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ParsedEntry<'a> {
    pub kind: i32,
    pub term: u64,
    pub index: u64,
    pub data: &'a [u8],
}

/// Parses a `raftpb.Entry` that fills `bytes`. Unknown fields are skipped.
pub(super) fn parse_entry(bytes: &[u8]) -> Option<ParsedEntry<'_>> {
    let mut entry = ParsedEntry::default();
    let mut at = 0;
    while at < bytes.len() {
        let Field { number, value, end } = field(bytes, at).ok()?;
        match (number, value) {
            (1, Value::Varint(value)) => entry.kind = value as i32,
            (2, Value::Varint(value)) => entry.term = value,
            (3, Value::Varint(value)) => entry.index = value,
            (4, Value::Data(range)) => entry.data = &bytes[range],
            (1..=4, _) => return None,
            _ => {}
        }
        at = end;
    }
    Some(entry)
}

/// Whether `bytes` start with a canonically encoded record whose checksum continues `chain`, judged
/// without its frame. If so, a frame that disagrees is the corrupt part.
pub(super) fn begins_with_whole_record(bytes: &[u8], chain: u32) -> bool {
    let Some(rest) = bytes.strip_prefix(&[VARINT_1]) else { return false };
    let Some((kind, length)) = varint(rest) else { return false };
    if i64::try_from(kind).ok().and_then(RecordKind::from_number).is_none() {
        return false;
    }
    let Some(rest) = rest[length..].strip_prefix(&[VARINT_2]) else { return false };
    let Some((crc, length)) = varint(rest) else { return false };
    let Some(rest) = rest[length..].strip_prefix(&[DATA_3]) else { return false };
    let Some((size, length)) = varint(rest) else { return false };
    let data = usize::try_from(size).ok().and_then(|size| rest[length..].get(..size));
    data.is_some_and(|data| u64::from(crate::crc::append(chain, data)) == crc)
}

/// Appends a framed `walpb.Record`. Its data is the concatenation of the two parts.
pub(super) fn put_frame(
    buffer: &mut Vec<u8>,
    kind: RecordKind,
    crc: u32,
    data: Option<[&[u8]; 2]>,
) {
    let size = data.map(|parts| (parts[0].len() + parts[1].len()) as u64);
    let field = size.map_or(0, |size| 1 + encoded_len_varint(size) as u64 + size);
    // The type takes two bytes with its tag, and the checksum's tag takes one.
    let frame = Frame::of(2 + 1 + encoded_len_varint(u64::from(crc)) as u64 + field);
    buffer.reserve((HEADER + frame.body()) as usize);
    let end = buffer.len() + (HEADER + frame.body()) as usize;
    buffer.extend_from_slice(&frame.encode().to_le_bytes());
    buffer.extend_from_slice(&[VARINT_1, kind as u8, VARINT_2]);
    encode_varint(u64::from(crc), buffer);
    if let (Some(size), Some(parts)) = (size, data) {
        buffer.push(DATA_3);
        encode_varint(size, buffer);
        buffer.extend_from_slice(parts[0]);
        buffer.extend_from_slice(parts[1]);
    }
    buffer.extend_from_slice(&[0; 7][..frame.padding as usize]);
    assert_eq!(buffer.len(), end, "a record is as long as its frame says");
}

/// Encodes records and maintains the checksum chain.
#[derive(Clone, Debug)]
pub(super) struct Encoder {
    chain: u32,
    /// The part of the current record that precedes its payload. The buffer is reused.
    scratch: Vec<u8>,
}

impl Encoder {
    /// Continues after a record with this checksum.
    pub fn new(chain: u32) -> Encoder {
        Encoder { chain, scratch: Vec::new() }
    }

    pub fn chain(&self) -> u32 {
        self.chain
    }

    /// Appends a record whose data is `scratch` followed by `payload`.
    fn put(&mut self, buffer: &mut Vec<u8>, kind: RecordKind, payload: &[u8]) {
        self.chain = crate::crc::append(self.chain, &self.scratch);
        self.chain = crate::crc::append(self.chain, payload);
        put_frame(buffer, kind, self.chain, Some([&self.scratch, payload]));
    }

    /// The record at the head of a segment: the checksum of all that came before.
    pub fn crc(&mut self, buffer: &mut Vec<u8>) {
        put_frame(buffer, RecordKind::Crc, self.chain, None);
    }

    pub fn metadata(&mut self, buffer: &mut Vec<u8>, metadata: &[u8]) {
        self.scratch.clear();
        self.put(buffer, RecordKind::Metadata, metadata);
    }

    pub fn entry(&mut self, buffer: &mut Vec<u8>, entry: &LogEntry) {
        self.scratch.clear();
        let kind = match entry.kind {
            EntryKind::Normal => 0,
            EntryKind::ConfChange => 1,
        };
        self.scratch.extend_from_slice(&[VARINT_1, kind, VARINT_2]);
        encode_varint(entry.term, &mut self.scratch);
        self.scratch.push(VARINT_3);
        encode_varint(entry.index, &mut self.scratch);
        if !entry.data.is_empty() {
            self.scratch.push(DATA_4);
            encode_varint(entry.data.len() as u64, &mut self.scratch);
        }
        self.put(buffer, RecordKind::Entry, &entry.data);
    }

    pub fn state(&mut self, buffer: &mut Vec<u8>, state: HardState) {
        // etcd also writes the fields that are zero.
        let message = raftpb::HardState {
            term: Some(state.term),
            vote: Some(state.vote),
            commit: Some(state.commit),
        };
        self.put_message(buffer, RecordKind::State, &message);
    }

    pub fn snapshot(&mut self, buffer: &mut Vec<u8>, mark: &SnapshotMark) {
        let message = walpb::Snapshot {
            index: Some(mark.index),
            term: Some(mark.term),
            conf_state: mark.conf_state.clone(),
        };
        self.put_message(buffer, RecordKind::Snapshot, &message);
    }

    fn put_message(&mut self, buffer: &mut Vec<u8>, kind: RecordKind, message: &impl Message) {
        self.scratch.clear();
        message.encode(&mut self.scratch).expect("a vector grows as needed");
        self.put(buffer, kind, &[]);
    }
}
