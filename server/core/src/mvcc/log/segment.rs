//! Archived changes: immutable records without values, of about 20 bytes and a key each.
//!
//! A record is a series of varints: its stamp, its key, and the rest of its `Head`,
//! of which only the checksum has a fixed size.
//!
//! A key with one version is stored in the record. A key with several versions is shared, and the
//! record holds its position in `Context::keys`. The last numbers are usually zero, and are then
//! left out.

use std::sync::Arc;

use prost::encoding::encode_varint;
use triomphe::ThinArc;

use crate::mvcc::change::head::Head;
use crate::mvcc::revision::{Revision, Stamp};
use crate::stored::{Places, StoredRow};
use crate::varint::take as take_varint;

/// A shared key. The box makes the pointer one word long, and every version stores that pointer.
pub(in crate::mvcc) type SharedKey = Arc<Box<[u8]>>;

/// Consecutive records. Clones share them.
#[derive(Clone)]
pub(in crate::mvcc) struct Segment(ThinArc<Context, u8>);

struct Context {
    places: Places,
    /// The first record's main revision. Each record stores its revision relative to this one.
    base: i64,
    keys: Box<[SharedKey]>,
    /// Where each record begins, and where the last one ends.
    bounds: Box<[u32]>,
}

/// Where a record begins and ends in its segment.
type Span = [u32; 2];

/// An archived change.
#[derive(Clone)]
pub(in crate::mvcc) struct Record {
    segment: Segment,
    span: Span,
}

/// A change that is about to be archived.
pub(super) struct RecordSource<'a> {
    pub head: Head,
    pub key: &'a [u8],
    /// The copy of the key that its versions share, if it has several.
    pub shared_key: Option<&'a SharedKey>,
}

impl Segment {
    /// Encodes changes, which must be in order. There must be at least one.
    pub(super) fn encode(sources: &[RecordSource<'_>], places: &Places) -> Segment {
        let base = sources[0].head.stamp.revision().main;
        let mut records = Vec::new();
        let mut bounds = Vec::with_capacity(sources.len() + 1);
        bounds.push(0);
        let mut keys = Vec::new();
        for RecordSource { head, key, shared_key } in sources {
            let Revision { main, sub } = head.stamp.revision();
            encode_varint((main - base) as u64, &mut records);
            encode_varint((sub as u64) << 1 | u64::from(head.stamp.is_delete()), &mut records);
            // The lowest bit says whether the rest is a position in `keys` or the key's length.
            if let Some(shared_key) = shared_key {
                encode_varint((keys.len() as u64) << 1 | 1, &mut records);
                keys.push(Arc::clone(shared_key));
            } else {
                encode_varint((key.len() as u64) << 1, &mut records);
                records.extend_from_slice(key);
            }
            encode_head(head, &mut records);
            bounds.push(u32::try_from(records.len()).expect("a chunk is closed far below 4 GiB"));
        }
        let keys = keys.as_slice().into();
        let context = Context { places: places.clone(), base, keys, bounds: bounds.into() };
        Segment(ThinArc::from_header_and_slice(context, &records))
    }

    /// The records from a revision on.
    pub(in crate::mvcc) fn records(&self, from: Revision) -> impl Iterator<Item = Record> {
        let bounds = &self.context().bounds;
        let is_before = |start: &u32| self.stamp(*start).revision() < from;
        let first = bounds[..bounds.len() - 1].partition_point(is_before);
        bounds[first..].array_windows().map(|span| Record { segment: self.clone(), span: *span })
    }

    fn context(&self) -> &Context {
        &self.0.header.header
    }

    /// The stamp of the record at an offset.
    #[inline]
    fn stamp(&self, start: u32) -> Stamp {
        self.take_stamp(&mut &self.0.slice[start as usize..])
    }

    /// Consumes the stamp at the start of a record.
    #[inline]
    fn take_stamp(&self, record: &mut &[u8]) -> Stamp {
        let main = self.context().base + take_varint(record) as i64;
        let sub = take_varint(record);
        Stamp::new(Revision::new(main, (sub >> 1) as i64), sub & 1 == 1)
    }
}

impl Record {
    #[inline]
    pub(in crate::mvcc) fn stamp(&self) -> Stamp {
        self.segment.stamp(self.span[0])
    }

    #[inline]
    pub(in crate::mvcc) fn key(&self) -> &[u8] {
        let (_, key, _) = self.split();
        key
    }

    /// Splits the record into its stamp, its key, and the remaining bytes.
    #[inline(always)]
    fn split(&self) -> (Stamp, &[u8], &[u8]) {
        let Record { segment, span: [start, end] } = self;
        let mut rest = &segment.0.slice[*start as usize..*end as usize];
        let stamp = segment.take_stamp(&mut rest);
        let key_field = take_varint(&mut rest) as usize;
        let (key, rest) = match key_field & 1 {
            0 => rest.split_at(key_field >> 1),
            _ => (&segment.context().keys[key_field >> 1][..], rest),
        };
        (stamp, key, rest)
    }

    pub(in crate::mvcc) fn head(&self) -> Head {
        let (stamp, _, rest) = self.split();
        let (checksum, mut rest) = rest.split_first_chunk().expect("a record has a checksum");
        let main = stamp.revision().main;
        // The numbers come in the order in which `encode_head` writes them.
        let start = take_varint(&mut rest) as usize;
        let end = start + take_varint(&mut rest) as usize;
        Head {
            stamp,
            checksum: u32::from_le_bytes(*checksum),
            value: start..end,
            version: take_varint(&mut rest) as i64,
            create_revision: take_varint(&mut rest) as i64 ^ main,
            row_bytes: end + take_varint(&mut rest) as usize,
            lease: take_varint(&mut rest) as i64,
            mod_revision: take_varint(&mut rest) as i64 ^ main,
        }
    }

    /// The database row that holds the record's value, or `None` if the value is empty.
    pub(in crate::mvcc) fn stored_row(&self, head: &Head) -> Option<StoredRow> {
        (!head.value.is_empty()).then(|| StoredRow {
            places: self.segment.context().places.clone(),
            id: head.stamp.revision().row_id(),
            size_bytes: head.row_bytes,
            checksum: head.checksum,
        })
    }
}

/// A record stands for its key, so that a response can share a long key.
impl AsRef<[u8]> for Record {
    fn as_ref(&self) -> &[u8] {
        self.key()
    }
}

/// Appends the fields of a head other than its stamp. `Record::head` decodes them.
fn encode_head(head: &Head, record: &mut Vec<u8>) {
    record.extend_from_slice(&head.checksum.to_le_bytes());
    // XOR with `main` makes a revision zero where it equals the change's own.
    let main = head.stamp.revision().main;
    let numbers = [
        head.value.start as i64,
        head.value.len() as i64,
        head.version,
        head.create_revision ^ main,
        (head.row_bytes - head.value.end) as i64,
        head.lease,
        head.mod_revision ^ main,
    ];
    let count = numbers.iter().rposition(|number| *number != 0).map_or(0, |last| last + 1);
    for &number in &numbers[..count] {
        encode_varint(number as u64, record);
    }
}
