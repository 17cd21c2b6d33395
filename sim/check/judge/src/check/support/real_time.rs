//! The highest revision that any operation had returned before another was invoked.

use detsim_record::{History, Operation, Time};

/// The operations that returned a higher revision than all before them, each with that revision.
/// Both the revisions and the completions ascend, so either can be searched.
pub(crate) struct HighestRevisions<'a>(Vec<(i64, &'a Operation)>);

impl<'a> HighestRevisions<'a> {
    /// Takes operations in any order, each with the revision that it returned.
    pub fn of(returned: impl Iterator<Item = (i64, &'a Operation)>) -> Self {
        let mut returned = Vec::from_iter(returned);
        returned.sort_by_key(|(_, operation)| operation.completion());
        // `dedup_by` compares each item with the last one that it has kept, which is the highest.
        returned.dedup_by(|(next, _), (highest, _)| next <= highest);
        HighestRevisions(returned)
    }

    /// Collects the revisions of all replies in a history.
    pub fn of_all(history: &'a History) -> Self {
        Self::of(history.operations.iter().filter_map(|it| Some((it.revision()?, it))))
    }

    /// The newest revision that any client had seen by a time. It is at least 1, the revision of an
    /// empty store.
    pub fn by(&self, at: Time) -> i64 {
        let seen = self.0.partition_point(|(_, operation)| operation.completed <= at);
        self.0[..seen].last().map_or(1, |&(revision, _)| revision.max(1))
    }

    /// When a client first saw this revision or a later one; `Time::NEVER` if no client did.
    pub fn first(&self, revision: i64) -> Time {
        self.0
            .get(self.0.partition_point(|(returned, _)| *returned < revision))
            .map_or(Time::NEVER, |(_, operation)| operation.completed)
    }

    /// The highest revision returned before `later` was invoked, and the operation that returned it
    /// first.
    pub fn before(&self, later: &Operation) -> Option<(i64, &'a Operation)> {
        self.0[..self.0.partition_point(|(_, earlier)| earlier.precedes(later))].last().copied()
    }
}
