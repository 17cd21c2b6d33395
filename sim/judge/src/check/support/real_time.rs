//! The highest revision that any operation had returned before another was invoked.

use detsim_record::Operation;

/// The operations that returned a higher revision than all before them, in the order of completion.
pub(crate) struct HighestRevisions<'a>(Vec<(i64, &'a Operation)>);

impl<'a> HighestRevisions<'a> {
    pub fn of(mut returned: Vec<(i64, &'a Operation)>) -> Self {
        returned.sort_by_key(|(_, operation)| operation.completion());
        returned.dedup_by(|next, highest| next.0 <= highest.0);
        HighestRevisions(returned)
    }

    /// The highest revision returned before `later` was invoked, and who returned it first.
    pub fn before(&self, later: &Operation) -> Option<(i64, &'a Operation)> {
        self.0[..self.0.partition_point(|(_, earlier)| earlier.precedes(later))].last().copied()
    }
}
