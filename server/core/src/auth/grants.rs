//! The set of keys that a user may read or write.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::mvcc::KeyRange;

/// The union of the ranges that roles grant, disjoint and sorted. Adjacent ranges are merged, so a
/// request may span several grants.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grants(Vec<Span>);

/// The half-open range `[start, end)`; unbounded if `end` is `None`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Span {
    start: Bytes,
    end: Option<Bytes>,
}

impl Span {
    fn of(key: &Bytes, range_end: &Bytes) -> Option<Span> {
        let start = key.clone();
        match KeyRange::new(key, range_end) {
            KeyRange::One(key) => Some(Span { start, end: Some([key, b"\0"].concat().into()) }),
            KeyRange::From(_) => Some(Span { start, end: None }),
            KeyRange::Between(..) => Some(Span { start, end: Some(range_end.clone()) }),
            KeyRange::Empty => None,
        }
    }
}

impl<'a> FromIterator<(&'a Bytes, &'a Bytes)> for Grants {
    fn from_iter<I: IntoIterator<Item = (&'a Bytes, &'a Bytes)>>(ranges: I) -> Grants {
        let ranges = ranges.into_iter();
        let mut spans: Vec<Span> =
            ranges.filter_map(|(key, range_end)| Span::of(key, range_end)).collect();
        spans.sort_by(|one, other| one.start.cmp(&other.start));
        let mut merged: Vec<Span> = Vec::new();
        for span in spans {
            match merged.last_mut() {
                // The spans overlap or touch. If either is unbounded, so is their union.
                Some(last) if last.end.as_ref().is_none_or(|end| span.start <= end) => {
                    last.end = last.end.take().zip(span.end).map(|(one, other)| one.max(other));
                }
                _ => merged.push(span),
            }
        }
        Grants(merged)
    }
}

impl Grants {
    /// Whether the grants cover the whole range. An empty range needs a grant for its start key.
    pub fn cover(&self, key: &[u8], range_end: &[u8]) -> bool {
        let Some(span) = self.last_from(key) else { return false };
        let Some(end) = &span.end else { return true };
        match KeyRange::new(key, range_end) {
            KeyRange::From(_) => false,
            KeyRange::Between(_, range_end) => range_end <= end,
            KeyRange::One(_) | KeyRange::Empty => key < &end[..],
        }
    }

    /// Whether the grants cover all these keys. It looks at only one key per grant, and skips the
    /// other keys that the grant covers.
    pub fn cover_all(&self, keys: &BTreeSet<Bytes>) -> bool {
        let mut next = keys.first();
        while let Some(key) = next {
            let Some(span) = self.last_from(key) else { return false };
            let Some(end) = &span.end else { return true };
            if key >= end {
                return false;
            }
            next = keys.range::<Bytes, _>(end..).next();
        }
        true
    }

    /// The last span that starts at or before a key.
    fn last_from(&self, key: &[u8]) -> Option<&Span> {
        self.0[..self.0.partition_point(|span| &span.start[..] <= key)].last()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `a` is a single key, `a-c` a half-open range, `a-` every key from `a` on.
    fn fields(range: &str) -> (Bytes, Bytes) {
        let (key, end) = match range.split_once('-') {
            None => (range, ""),
            Some((key, "")) => (key, "\0"),
            Some((key, end)) => (key, end),
        };
        (Bytes::copy_from_slice(key.as_bytes()), Bytes::copy_from_slice(end.as_bytes()))
    }

    fn covered<'a>(granted: &str, requested: &'a str) -> Vec<&'a str> {
        let granted: Vec<_> = granted.split_whitespace().map(fields).collect();
        let grants: Grants = granted.iter().map(|(key, end)| (key, end)).collect();
        let covers = |range: &&str| {
            let (key, range_end) = fields(range);
            grants.cover(&key, &range_end)
        };
        requested.split_whitespace().filter(covers).collect()
    }

    #[test]
    fn a_range_may_span_grants_only_if_they_are_contiguous() {
        assert_eq!(covered("b-d a-b", "a-d a-b c a a-e d a-"), ["a-d", "a-b", "c", "a"]);
        assert_eq!(covered("a-b c-d", "a-d a-b c"), ["a-b", "c"]);
        assert_eq!(covered("a-z c-d", "a-z x"), ["a-z", "x"], "one lies within the other");
    }

    #[test]
    fn a_set_of_keys_is_covered_if_each_is() {
        let granted = ["b-d", "e", "g-"].map(fields);
        let grants: Grants = granted.iter().map(|(key, end)| (key, end)).collect();
        let all = ["a", "b", "c", "d", "e", "ee", "g", "x"];
        for chosen in 0..1 << all.len() {
            let keys = (0..all.len()).filter(|at| chosen >> at & 1 == 1);
            let keys: BTreeSet<Bytes> = keys.map(|at| all[at].into()).collect();
            assert_eq!(grants.cover_all(&keys), keys.iter().all(|key| grants.cover(key, b"")));
        }
    }

    #[test]
    fn single_keys_and_open_ends_are_treated_as_ranges() {
        assert_eq!(covered("a", "a aa a-b b"), ["a"]);
        assert_eq!(covered("c- a", "a c x c- x- a-"), ["a", "c", "x", "c-", "x-"]);
        assert_eq!(covered("", "a"), [""; 0]);
        assert_eq!(covered("b-d", "c-b x-b"), ["c-b"], "ranges that hold nothing");
    }
}
