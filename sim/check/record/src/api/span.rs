//! A key or a range of keys, by etcd's convention for `key` and `range_end`.

use std::ops::Bound;

use super::{DeleteRange, Range, Watch};
use crate::Blob;

/// The keys that a request addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Span<'a> {
    /// This key.
    One(&'a Blob),
    /// This key and every greater one.
    From(&'a Blob),
    /// From the first key, inclusive, to the second, exclusive.
    Between(&'a Blob, &'a Blob),
}

impl<'a> Span<'a> {
    /// The span of `key` and `range_end`.
    pub fn new(key: &'a Blob, range_end: &'a Blob) -> Span<'a> {
        if range_end.is_empty() {
            Span::One(key)
        } else if range_end.0.as_ref() == b"\0" {
            Span::From(key)
        } else {
            Span::Between(key, range_end)
        }
    }

    /// The lowest key of the span.
    pub fn start(self) -> &'a Blob {
        let (Span::One(start) | Span::From(start) | Span::Between(start, _)) = self;
        start
    }

    /// Whether the span contains the key.
    pub fn holds(self, key: &Blob) -> bool {
        match self {
            Span::One(one) => key == one,
            Span::From(start) => key >= start,
            Span::Between(start, end) => key >= start && key < end,
        }
    }

    /// The span's bounds in an ordered map; `None` if it is empty.
    pub fn bounds(self) -> Option<(Bound<&'a Blob>, Bound<&'a Blob>)> {
        match self {
            Span::One(one) => Some((Bound::Included(one), Bound::Included(one))),
            Span::From(start) => Some((Bound::Included(start), Bound::Unbounded)),
            Span::Between(start, end) => {
                (start < end).then_some((Bound::Included(start), Bound::Excluded(end)))
            }
        }
    }
}

impl Range {
    /// The keys that it reads.
    pub fn span(&self) -> Span<'_> {
        Span::new(&self.key, &self.range_end)
    }
}

impl DeleteRange {
    /// The keys that it deletes.
    pub fn span(&self) -> Span<'_> {
        Span::new(&self.key, &self.range_end)
    }
}

impl Watch {
    /// The keys that it watches.
    pub fn span(&self) -> Span<'_> {
        Span::new(&self.key, &self.range_end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_end_decides_what_a_span_holds() {
        let blobs = ["a", "b", "c", "", "\0"].map(Blob::text);
        let [a, b, c, none, zero] = &blobs;
        let held = |key, end| [a, b, c].map(|one| Span::new(key, end).holds(one));
        assert_eq!(held(b, none), [false, true, false]);
        assert_eq!(held(b, zero), [false, true, true]);
        assert_eq!(held(a, c), [true, true, false]);
        assert_eq!(held(c, a), [false, false, false]);
        assert_eq!(Span::new(c, a).bounds(), None);
    }
}
