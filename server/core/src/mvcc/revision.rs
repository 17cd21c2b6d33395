//! Revisions: a change's position in the store's history, and its key in the `key` bucket.

use crate::stored::RowId;

/// The suffix of a tombstone's key in the `key` bucket.
pub(super) const TOMBSTONE_MARK: &[u8] = b"t";

/// A main revision, shared by all changes of one request, and a sub revision within it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision {
    /// Counts requests that changed something; the first is 2.
    pub main: i64,
    /// Counts changes within one request from 0.
    pub sub: i64,
}

impl Revision {
    /// Length of a put's key in the `key` bucket; a tombstone's is one longer.
    pub const BUCKET_KEY_LEN: usize = 17;

    /// The highest main revision that is accepted from a database. It leaves room for more writes
    /// than a cluster ever makes, so that revisions cannot overflow.
    pub const LOADED_MAX: i64 = i64::MAX - (1 << 48);

    /// The highest main revision that a restore bumps to. It leaves room for 2^48 more writes below
    /// `LOADED_MAX`.
    pub const BUMPED_MAX: i64 = Revision::LOADED_MAX - (1 << 48);

    /// Builds a revision from its two parts.
    pub const fn new(main: i64, sub: i64) -> Revision {
        Revision { main, sub }
    }

    /// The 17 bytes that name this revision in the `key` bucket; tombstones append their mark.
    pub fn bucket_key(self) -> [u8; Revision::BUCKET_KEY_LEN] {
        let mut key = [b'_'; Revision::BUCKET_KEY_LEN];
        key[..8].copy_from_slice(&self.main.to_be_bytes());
        key[9..].copy_from_slice(&self.sub.to_be_bytes());
        key
    }

    /// The ID of this revision's row in `crate::stored`.
    pub fn row_id(self) -> RowId {
        [self.main as u64, self.sub as u64]
    }

    /// The revision that a key of the `key` bucket names, and whether it is a tombstone. Returns
    /// `None` if the key is malformed.
    pub fn from_bucket_key(key: &[u8]) -> Option<(Revision, bool)> {
        let (main, rest) = key.split_first_chunk()?;
        let (sub, mark) = rest.strip_prefix(b"_")?.split_first_chunk()?;
        let is_tombstone = match mark {
            b"" => false,
            TOMBSTONE_MARK => true,
            _ => return None,
        };
        Some((Revision::new(i64::from_be_bytes(*main), i64::from_be_bytes(*sub)), is_tombstone))
    }
}

/// A change's revision and whether it is a delete, packed into 12 bytes because a store holds
/// millions of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Stamp {
    /// The low and the high half. An `i64` would pad the struct to 16 bytes.
    main: [u32; 2],
    /// The sub revision times two, plus one for a delete.
    rest: u32,
}

impl Stamp {
    /// The highest sub revision. No request changes that many keys.
    pub const SUB_MAX: i64 = i32::MAX as i64;

    pub(super) fn new(Revision { main, sub }: Revision, is_delete: bool) -> Stamp {
        assert!((0..=Stamp::SUB_MAX).contains(&sub), "a sub revision counts changes");
        let rest = (sub as u32) << 1 | u32::from(is_delete);
        Stamp { main: [main as u32, (main >> 32) as u32], rest }
    }

    /// The revision of the change.
    #[inline]
    pub fn revision(self) -> Revision {
        let main = i64::from(self.main[1]) << 32 | i64::from(self.main[0]);
        Revision { main, sub: (self.rest >> 1).into() }
    }

    /// Whether the change is a delete.
    #[inline]
    pub fn is_delete(self) -> bool {
        self.rest & 1 == 1
    }

    /// The key of the change's row in the `key` bucket: a buffer, and how much of it is used.
    pub fn bucket_key(self) -> ([u8; Revision::BUCKET_KEY_LEN + 1], usize) {
        let mut key = [TOMBSTONE_MARK[0]; Revision::BUCKET_KEY_LEN + 1];
        key[..Revision::BUCKET_KEY_LEN].copy_from_slice(&self.revision().bucket_key());
        (key, Revision::BUCKET_KEY_LEN + usize::from(self.is_delete()))
    }
}
