//! What a watcher watches: one key, or a range of keys.

use bytes::Bytes;

/// The end of a key range. Variants are declared in ascending order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum End {
    /// Before this key.
    Before(Bytes),
    /// Unbounded.
    Open,
}

impl End {
    /// Whether a key lies before the end.
    pub fn is_after(&self, key: &[u8]) -> bool {
        match self {
            End::Before(end) => key < &end[..],
            End::Open => true,
        }
    }
}

/// One key, or all keys from `start` to an end.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum KeyRange {
    /// Exactly this key.
    Key(Bytes),
    /// From `start` (inclusive) to `end`.
    Span {
        /// The first key.
        start: Bytes,
        /// The exclusive end.
        end: End,
    },
}

impl KeyRange {
    /// The range of a create request: an empty key means the smallest key, and an end of a single
    /// zero byte means unbounded. `None` if the range is empty.
    pub fn of_request(key: &Bytes, range_end: &Bytes) -> Option<KeyRange> {
        let start = if key.is_empty() { Bytes::from_static(&[0]) } else { key.clone() };
        match &range_end[..] {
            [] => Some(KeyRange::Key(start)),
            [0] => Some(KeyRange::Span { start, end: End::Open }),
            end if end <= &start[..] => None,
            _ => Some(KeyRange::Span { start, end: End::Before(range_end.clone()) }),
        }
    }

    /// The key and the range end that request this range.
    pub fn fields(&self) -> (&[u8], &[u8]) {
        match self {
            KeyRange::Key(key) => (key, b""),
            KeyRange::Span { start, end: End::Before(end) } => (start, end),
            KeyRange::Span { start, end: End::Open } => (start, b"\0"),
        }
    }

    /// Whether the range contains a key.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.overlaps(key, key)
    }

    /// Whether the range contains any key from `least` to `greatest`, inclusive.
    pub fn overlaps(&self, least: &[u8], greatest: &[u8]) -> bool {
        match self {
            KeyRange::Key(key) => (least..=greatest).contains(&&key[..]),
            KeyRange::Span { start, end } => &start[..] <= greatest && end.is_after(least),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_request_decides_what_is_watched() {
        let range = |key: &'static str, end: &'static str| {
            KeyRange::of_request(&Bytes::from_static(key.as_bytes()), &Bytes::from(end))
        };
        let holds = |key, end, probe: &str| {
            range(key, end).is_some_and(|range| range.contains(probe.as_bytes()))
        };
        assert!(holds("a", "", "a") && !holds("a", "", "b") && !holds("a", "", "a\0"));
        assert!(holds("a", "c", "a") && holds("a", "c", "bz") && !holds("a", "c", "c"));
        assert!(holds("b", "\0", "zzz") && !holds("b", "\0", "a"));
        assert!(holds("", "", "\0") && !holds("", "", "a"));
        assert!(holds("", "\0", "a") && holds("", "b", "a") && !holds("", "b", "b"));
        assert_eq!(range("b", "a"), None);
        assert_eq!(range("b", "b"), None);
        assert_eq!(range("\0", "\0"), range("", "\0"));
    }
}
