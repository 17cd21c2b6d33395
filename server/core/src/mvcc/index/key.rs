//! A separator key in a branch node of the index. A search compares against many of them, so short
//! ones are stored inline to avoid cache misses.

use bytes::Bytes;

/// The longest inline key: with its length and the enum's tag, it fills a cache line. Most
/// separators between Kubernetes keys are shorter.
const SHORT_BYTES: usize = 62;

#[derive(Clone, Debug)]
pub(in crate::mvcc) enum IndexKey {
    /// The key's length, and the key padded with zeros.
    Short(u8, [u8; SHORT_BYTES]),
    Long(Bytes),
}

/// The length of the longest common prefix.
pub(super) fn shared_len(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(a, b)| a == b).count()
}

impl IndexKey {
    /// The shortest key above `lower` that is not above `upper`. `lower` must be less than
    /// `upper`.
    pub(in crate::mvcc) fn between(lower: &[u8], upper: &[u8]) -> IndexKey {
        let key = &upper[..=shared_len(lower, upper)];
        let mut short = [0; SHORT_BYTES];
        let Some(prefix) = short.get_mut(..key.len()) else {
            return IndexKey::Long(Bytes::copy_from_slice(key));
        };
        prefix.copy_from_slice(key);
        IndexKey::Short(key.len() as u8, short)
    }

    #[inline]
    pub(in crate::mvcc) fn bytes(&self) -> &[u8] {
        match self {
            IndexKey::Short(len, bytes) => &bytes[..usize::from(*len)],
            IndexKey::Long(bytes) => bytes,
        }
    }
}
