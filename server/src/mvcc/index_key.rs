//! A key as a bound in a branch of the index. A search compares it with many: short ones lie in the
//! index itself, so that none of these comparisons waits for memory elsewhere.

use bytes::Bytes;

/// What fits into the room of a `Bytes`, beside a length.
const SHORT_BYTES: usize = 23;

#[derive(Clone, Debug)]
pub(super) enum IndexKey {
    Short(u8, [u8; SHORT_BYTES]),
    Long(Bytes),
}

impl IndexKey {
    pub(super) fn new(key: &[u8]) -> IndexKey {
        let mut short = [0; SHORT_BYTES];
        let Some(room) = short.get_mut(..key.len()) else {
            return IndexKey::Long(Bytes::copy_from_slice(key));
        };
        room.copy_from_slice(key);
        IndexKey::Short(key.len() as u8, short)
    }

    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        match self {
            IndexKey::Short(len, bytes) => &bytes[..usize::from(*len)],
            IndexKey::Long(bytes) => bytes,
        }
    }
}
