//! The highest revision that any operation had returned before another was invoked.

use detsim_record::{History, Operation, Time};

/// The operations that returned a higher revision than all before them, in the order of completion.
pub(crate) struct HighestRevisions<'a>(Vec<(i64, &'a Operation)>);

impl<'a> HighestRevisions<'a> {
    pub fn of(mut returned: Vec<(i64, &'a Operation)>) -> Self {
        returned.sort_by_key(|(_, operation)| operation.completion());
        returned.dedup_by(|next, highest| next.0 <= highest.0);
        HighestRevisions(returned)
    }

    /// Collects the revisions of all replies in a history.
    pub fn of_all(history: &'a History) -> Self {
        let all = history.operations.iter();
        Self::of(all.filter_map(|it| Some((it.revision()?, it))).collect())
    }

    /// The newest revision that any client had seen by a time.
    pub fn by(&self, at: Time) -> i64 {
        self.0[..self.0.partition_point(|it| it.1.completed <= at)]
            .last()
            .map_or(1, |it| it.0.max(1))
    }

    /// When a client first saw this revision or a later one; `Time::NEVER` if no client did.
    pub fn first(&self, revision: i64) -> Time {
        self.0
            .get(self.0.partition_point(|it| it.0 < revision))
            .map_or(Time::NEVER, |it| it.1.completed)
    }

    /// The highest revision returned before `later` was invoked, and the operation that returned it
    /// first.
    pub fn before(&self, later: &Operation) -> Option<(i64, &'a Operation)> {
        self.0[..self.0.partition_point(|(_, earlier)| earlier.precedes(later))].last().copied()
    }
}
