//! A key as the index of all keys holds it. A search compares it with many: short ones lie in the
//! index itself, so that none of these comparisons waits for memory elsewhere.

use std::borrow::Borrow;
use std::cmp::Ordering;

use bytes::Bytes;

/// What fits into the room of a `Bytes`, beside a length.
const SHORT_BYTES: usize = 23;

/// Ordered as its bytes are.
#[derive(Clone, Debug)]
pub(super) enum IndexKey {
    Short(u8, [u8; SHORT_BYTES]),
    Long(Bytes),
}

impl IndexKey {
    pub(super) fn new(key: &Bytes) -> IndexKey {
        let mut short = [0; SHORT_BYTES];
        let Some(room) = short.get_mut(..key.len()) else { return IndexKey::Long(key.clone()) };
        room.copy_from_slice(key);
        IndexKey::Short(key.len() as u8, short)
    }

    #[inline]
    fn bytes(&self) -> &[u8] {
        match self {
            IndexKey::Short(len, bytes) => &bytes[..usize::from(*len)],
            IndexKey::Long(bytes) => bytes,
        }
    }
}

impl Borrow<[u8]> for IndexKey {
    #[inline]
    fn borrow(&self) -> &[u8] {
        self.bytes()
    }
}

impl Ord for IndexKey {
    #[inline]
    fn cmp(&self, other: &IndexKey) -> Ordering {
        self.bytes().cmp(other.bytes())
    }
}

impl PartialOrd for IndexKey {
    fn partial_cmp(&self, other: &IndexKey) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for IndexKey {
    fn eq(&self, other: &IndexKey) -> bool {
        self.bytes() == other.bytes()
    }
}

impl Eq for IndexKey {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_long_keys_are_ordered_as_their_bytes_are() {
        let lengths = [0, 1, SHORT_BYTES - 1, SHORT_BYTES, SHORT_BYTES + 1];
        let keys = lengths.map(|len| [0, 7].map(|byte| Bytes::from(vec![byte; len]))).concat();
        for one in &keys {
            for other in &keys {
                assert_eq!(IndexKey::new(one).cmp(&IndexKey::new(other)), one.cmp(other));
            }
        }
    }
}
