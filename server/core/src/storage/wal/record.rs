//! The encoding of a log record: a little-endian length with the padding size in its top byte, a
//! `walpb.Record`, and zero padding to a multiple of 8 bytes (contract-cluster.md, section 6.2).
//!
//! Pure functions of bytes. The checksum covers a record's data and, through the chain, all data
//! before it; it covers neither the type nor the frame, so readers have more to check.
//!
//! Protobuf is encoded by hand, to match etcd's bytes without copying payloads. A tag is the field
//! number times 8 plus the wire type: 0x08, 0x10, 0x18, 0x20 and 0x28 are the varint fields 1 to 5,
//! and 0x1a and 0x22 are the length-delimited fields 3 and 4.

use std::ops::Range;

use prost::encoding::{encode_varint, encoded_len_varint};

use crate::message::SnapshotMark;
use crate::storage::log::{EntryKind, HardState, LogEntry};

/// The size of each record's length prefix.
pub(super) const HEADER: u64 = 8;

/// The unit of atomic disk writes.
pub(super) const SECTOR: u64 = 512;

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
    /// The frame of a record with this many bytes.
    pub fn of(record: u64) -> Frame {
        Frame { record, padding: record.wrapping_neg() % 8 }
    }

    /// Decodes a length prefix. If its highest bit is set, its top byte also holds the padding.
    pub fn decode(field: u64) -> Frame {
        let padding = if field >> 63 == 1 { field >> 56 & 7 } else { 0 };
        Frame { record: field & (u64::MAX >> 8), padding }
    }

    fn encode(self) -> u64 {
        match self.padding {
            0 => self.record,
            padding => self.record | (0x80 | padding) << 56,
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

/// Decodes the field at offset `from`. Returns its number, its value or data range, and its end.
#[inline(always)]
fn field(bytes: &[u8], from: usize) -> Result<(u64, Field, usize), &'static str> {
    let (tag, length) = varint(&bytes[from..]).ok_or("bad field tag")?;
    let at = from + length;
    let fixed = |size: usize| {
        if at + size <= bytes.len() {
            Ok((tag >> 3, Field::Fixed, at + size))
        } else {
            Err("a field reaches past the record")
        }
    };
    // The wire types are 0 for a varint, 1 for 64 bits, 2 for a length with data, and 5 for 32
    // bits.
    match tag & 7 {
        _ if tag >> 3 == 0 => Err("field number 0"),
        0 => {
            let (value, length) = varint(&bytes[at..]).ok_or("bad varint")?;
            Ok((tag >> 3, Field::Varint(value), at + length))
        }
        1 => fixed(8),
        2 => {
            let (size, length) = varint(&bytes[at..]).ok_or("bad length")?;
            let at = at + length;
            let size = usize::try_from(size).ok().filter(|size| *size <= bytes.len() - at);
            let size = size.ok_or("a field reaches past the record")?;
            Ok((tag >> 3, Field::Data(at..at + size), at + size))
        }
        5 => fixed(4),
        _ => Err("unknown wire type"),
    }
}

/// The value of a protobuf field. No record has a field of fixed size, so those are only skipped.
enum Field {
    Varint(u64),
    Data(Range<usize>),
    Fixed,
}

/// Parses a `walpb.Record` that fills `bytes`. Unknown fields are skipped.
pub(super) fn parse(bytes: &[u8]) -> Result<Parsed, &'static str> {
    let mut parsed = Parsed { kind: 0, crc: 0, data: None };
    let mut at = 0;
    while at < bytes.len() {
        let (number, value, next) = field(bytes, at)?;
        match (number, value) {
            (1, Field::Varint(value)) => parsed.kind = value as i64,
            (2, Field::Varint(value)) => parsed.crc = value as u32,
            (3, Field::Data(range)) => parsed.data = Some(range),
            (1..=3, _) => return Err("wrong wire type"),
            _ => {}
        }
        at = next;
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
        let (number, value, next) = field(bytes, at).ok()?;
        match (number, value) {
            (1, Field::Varint(value)) => entry.kind = value as i32,
            (2, Field::Varint(value)) => entry.term = value,
            (3, Field::Varint(value)) => entry.index = value,
            (4, Field::Data(range)) => entry.data = &bytes[range],
            (1..=4, _) => return None,
            _ => {}
        }
        at = next;
    }
    Some(entry)
}

/// Whether `bytes` start with a canonically encoded record whose checksum continues `chain`, judged
/// without its frame. If so, a frame that disagrees is the corrupt part.
pub(super) fn begins_with_whole_record(bytes: &[u8], chain: u32) -> bool {
    let Some(rest) = bytes.strip_prefix(&[0x08]) else { return false };
    let Some((kind, length)) = varint(rest) else { return false };
    if i64::try_from(kind).ok().and_then(RecordKind::from_number).is_none() {
        return false;
    }
    let Some(rest) = rest[length..].strip_prefix(&[0x10]) else { return false };
    let Some((crc, length)) = varint(rest) else { return false };
    let Some(rest) = rest[length..].strip_prefix(&[0x1a]) else { return false };
    let Some((size, length)) = varint(rest) else { return false };
    let data = usize::try_from(size).ok().and_then(|size| rest[length..].get(..size));
    data.is_some_and(|data| u64::from(crc32c::crc32c_append(chain, data)) == crc)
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
    buffer.extend_from_slice(&[0x08, kind as u8, 0x10]);
    encode_varint(u64::from(crc), buffer);
    if let (Some(size), Some(parts)) = (size, data) {
        buffer.push(0x1a);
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
    scratch: Vec<u8>,
}

impl Encoder {
    /// Continues after a record with this checksum.
    pub fn new(chain: u32) -> Encoder {
        Encoder { chain, scratch: Vec::with_capacity(64) }
    }

    pub fn chain(&self) -> u32 {
        self.chain
    }

    /// Appends a record whose data is `scratch` followed by `payload`.
    fn put(&mut self, buffer: &mut Vec<u8>, kind: RecordKind, payload: &[u8]) {
        self.chain = crc32c::crc32c_append(self.chain, &self.scratch);
        self.chain = crc32c::crc32c_append(self.chain, payload);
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
        self.scratch.extend_from_slice(&[0x08, kind, 0x10]);
        encode_varint(entry.term, &mut self.scratch);
        self.scratch.push(0x18);
        encode_varint(entry.index, &mut self.scratch);
        if !entry.data.is_empty() {
            self.scratch.push(0x22);
            encode_varint(entry.data.len() as u64, &mut self.scratch);
        }
        self.put(buffer, RecordKind::Entry, &entry.data);
    }

    pub fn state(&mut self, buffer: &mut Vec<u8>, state: HardState) {
        self.scratch.clear();
        for (tag, value) in [(0x08, state.term), (0x10, state.vote), (0x18, state.commit)] {
            self.scratch.push(tag);
            encode_varint(value, &mut self.scratch);
        }
        self.put(buffer, RecordKind::State, &[]);
    }

    pub fn snapshot(&mut self, buffer: &mut Vec<u8>, mark: &SnapshotMark) {
        let mut configuration = Vec::new();
        if let Some(conf) = &mark.conf_state {
            for (tag, ids) in [
                (0x08, &conf.voters),
                (0x10, &conf.learners),
                (0x18, &conf.voters_outgoing),
                (0x20, &conf.learners_next),
            ] {
                for &id in ids {
                    configuration.push(tag);
                    encode_varint(id, &mut configuration);
                }
            }
            if let Some(auto_leave) = conf.auto_leave {
                configuration.extend_from_slice(&[0x28, u8::from(auto_leave)]);
            }
        }
        self.scratch.clear();
        self.scratch.push(0x08);
        encode_varint(mark.index, &mut self.scratch);
        self.scratch.push(0x10);
        encode_varint(mark.term, &mut self.scratch);
        if mark.conf_state.is_some() {
            self.scratch.push(0x1a);
            encode_varint(configuration.len() as u64, &mut self.scratch);
        }
        self.put(buffer, RecordKind::Snapshot, &configuration);
    }
}
