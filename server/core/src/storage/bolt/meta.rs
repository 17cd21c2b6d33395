//! The two meta pages. Writing a meta page is a transaction's commit point: its other pages are
//! unreachable until then.

use bytes::{BufMut, BytesMut};

use super::error::BoltError;
use super::page::{HEADER, Header, META, u32_at, u64_at};
use crate::digest::fnv;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
/// The end offset of bbolt's fields, their checksum, and `Meta::pages_sum`.
pub(super) const META_END: usize = HEADER + 72;
/// The freelist page ID when the freelist is not persisted.
pub(super) const NO_FREELIST: u64 = u64::MAX;

/// One state of the database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Meta {
    pub page_bytes: u32,
    /// The root page of the root bucket.
    pub root: u64,
    pub root_sequence: u64,
    pub freelist: u64,
    /// The first page that was never allocated.
    pub high_water: u64,
    pub txid: u64,
    /// The sum of the checksums of this state's pages (see `Checksums`). This field is detcd's own:
    /// bbolt does not read it, and the meta page's checksum does not cover it.
    pub pages_sum: u64,
}

/// Why a meta page is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MetaFault {
    Magic,
    Version,
    Checksum,
}

impl MetaFault {
    pub fn at(self, path: &str) -> BoltError {
        let path = path.to_owned();
        match self {
            MetaFault::Magic => BoltError::Invalid { path },
            MetaFault::Version => BoltError::Version { path },
            MetaFault::Checksum => BoltError::Checksum { path },
        }
    }
}

impl Meta {
    /// The `pages_sum` of a state that bbolt wrote, or detcd 0.2.0.
    pub const NO_SUM: u64 = 0;

    /// Whether the pages of this state, whose checksums have this sum, are known to be damaged.
    pub fn contradicts(&self, pages_sum: u64) -> bool {
        self.pages_sum != Meta::NO_SUM && self.pages_sum != pages_sum
    }

    /// Reads a page that begins at the start of `bytes`. The offsets after the header are those of
    /// bbolt's `Meta`: 0 magic, 4 version, 8 page size, 12 flags, 16 root bucket, 32 freelist, 40
    /// high water mark, 48 transaction ID, and 56 the checksum of all earlier fields.
    pub fn decode(bytes: &[u8]) -> Result<Meta, MetaFault> {
        if bytes.len() < META_END || u32_at(bytes, HEADER) != MAGIC {
            return Err(MetaFault::Magic);
        }
        if u32_at(bytes, HEADER + 4) != VERSION {
            return Err(MetaFault::Version);
        }
        if u64_at(bytes, HEADER + 56) != fnv(&bytes[HEADER..HEADER + 56]) {
            return Err(MetaFault::Checksum);
        }
        Ok(Meta {
            page_bytes: u32_at(bytes, HEADER + 8),
            root: u64_at(bytes, HEADER + 16),
            root_sequence: u64_at(bytes, HEADER + 24),
            freelist: u64_at(bytes, HEADER + 32),
            high_water: u64_at(bytes, HEADER + 40),
            txid: u64_at(bytes, HEADER + 48),
            pages_sum: u64_at(bytes, HEADER + 64),
        })
    }

    /// Encodes the full meta page for page ID `page_id` (0 or 1).
    pub fn encode(&self, page_id: u64) -> BytesMut {
        let mut page = BytesMut::with_capacity(self.page_bytes as usize);
        self.encode_to(page_id, &mut page);
        page
    }

    /// Like `encode`, but appends to `to`.
    pub fn encode_to(&self, page_id: u64, to: &mut BytesMut) {
        let begin = to.len();
        Header { id: page_id, flags: META, count: 0, overflow: 0 }.encode(to);
        for field in [MAGIC, VERSION, self.page_bytes, 0] {
            to.put_u32_le(field);
        }
        for field in [self.root, self.root_sequence, self.freelist, self.high_water, self.txid] {
            to.put_u64_le(field);
        }
        let checksum = fnv(&to[begin + HEADER..]);
        to.put_u64_le(checksum);
        to.put_u64_le(self.pages_sum);
        to.resize(begin + self.page_bytes as usize, 0);
    }

    /// The size that etcd reports.
    pub fn size_bytes(&self) -> u64 {
        self.high_water * u64::from(self.page_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_meta_page_round_trips_and_detects_damage_to_each_byte_of_bbolts_fields() {
        let meta = Meta {
            page_bytes: 4096,
            root: 3,
            root_sequence: 0,
            freelist: NO_FREELIST,
            high_water: 4,
            txid: 7,
            pages_sum: 9,
        };
        let bytes = meta.encode(1);
        assert_eq!(bytes.len(), 4096);
        assert_eq!(Meta::decode(&bytes), Ok(meta));
        for at in HEADER..HEADER + 64 {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x10;
            assert!(Meta::decode(&damaged).is_err(), "byte {at}");
        }
        assert_eq!(Meta::decode(&bytes[..META_END - 1]), Err(MetaFault::Magic));
    }

    #[test]
    fn the_checksum_is_fnv_1a() {
        assert_eq!(fnv(b""), 0xcbf2_9ce4_8422_2325);
        assert_eq!(fnv(b"foobar"), 0x8594_4171_f739_67e8);
    }
}
