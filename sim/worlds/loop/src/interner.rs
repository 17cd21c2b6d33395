//! Keeps one copy of large byte strings that several members of a world hold alike, so that a run's
//! memory does not grow with the size of its cluster. Members cannot tell: the bytes are immutable.

use std::collections::BTreeSet;

use bytes::Bytes;

/// Shorter strings are not worth a lookup, and members copy them anyway.
const SHARED_MIN: usize = 1 << 10;

/// The first copy of each large string. They are kept until the world ends.
#[derive(Debug, Default)]
pub struct Interner(BTreeSet<Bytes>);

impl Interner {
    /// Replaces `bytes` with an earlier copy, if there is one.
    pub fn intern(&mut self, bytes: &mut Bytes) {
        if bytes.len() < SHARED_MIN {
            return;
        }
        match self.0.get(bytes) {
            Some(first) => *bytes = first.clone(),
            None => _ = self.0.insert(bytes.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_equal_strings_share_their_memory() {
        let ending = |last: u8| Bytes::from([vec![b'.'; SHARED_MIN], vec![last]].concat());
        let mut strings = [1, 2, 1].map(ending);
        let mut interner = Interner::default();
        strings.iter_mut().for_each(|bytes| interner.intern(bytes));
        assert_eq!(strings, [1, 2, 1].map(ending));
        assert_eq!(strings[0].as_ptr(), strings[2].as_ptr());
    }
}
