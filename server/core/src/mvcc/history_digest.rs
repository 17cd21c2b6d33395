//! The digest of a store's uncompacted changes, which is a part of `Store::digest`.

use std::collections::VecDeque;

/// The wrapping sum of the digests of all changes after the compacted revision. It keeps prefix
/// sums, so that a compaction can forget changes without visiting them.
#[derive(Debug, Default)]
pub(super) struct HistoryDigest {
    /// The prefix sum before the oldest change that is covered.
    base: u32,
    /// The prefix sum after each change that is covered, oldest first.
    sums: VecDeque<u32>,
}

impl HistoryDigest {
    /// The number of changes that are covered.
    pub fn changes(&self) -> usize {
        self.sums.len()
    }

    /// The sum over the changes that are covered.
    pub fn sum(&self) -> u32 {
        self.end().wrapping_sub(self.base)
    }

    /// Adds the digest of the newest change.
    pub fn push(&mut self, digest: u32) {
        self.sums.push_back(self.end().wrapping_add(digest));
    }

    /// Forgets all but the `kept` newest changes.
    pub fn keep_newest(&mut self, kept: usize) {
        let forgotten =
            self.changes().checked_sub(kept).expect("the digest covers the uncompacted changes");
        self.base = self.sums.drain(..forgotten).next_back().unwrap_or(self.base);
    }

    /// Adds the changes of a fork's digest, which must have begun empty.
    pub fn join(&mut self, fork: &HistoryDigest) {
        let end = self.end();
        self.sums.extend(fork.sums.iter().map(|sum| end.wrapping_add(*sum)));
    }

    /// The prefix sum after the newest change.
    fn end(&self) -> u32 {
        self.sums.back().copied().unwrap_or(self.base)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest_of(changes: &[u32]) -> HistoryDigest {
        let mut digest = HistoryDigest::default();
        for &change in changes {
            digest.push(change);
        }
        digest
    }

    #[test]
    fn the_sum_depends_only_on_the_changes_that_are_kept() {
        let mut digest = digest_of(&[u32::MAX, 20, 3]);
        digest.join(&digest_of(&[400, 5_000]));
        for (kept, sum) in [(5, 5_422), (3, 5_403), (3, 5_403), (1, 5_000), (0, 0)] {
            digest.keep_newest(kept);
            assert_eq!((digest.changes(), digest.sum()), (kept, sum));
        }
    }
}
