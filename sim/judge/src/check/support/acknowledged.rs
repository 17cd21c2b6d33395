//! When clients were told of which revisions.

use detsim_record::{History, Operation, Time};

/// The newest revision that any operation had reported, by time.
pub(in crate::check) struct Acknowledged(Vec<(Time, i64)>);

impl Acknowledged {
    /// Collects the revisions of all replies.
    pub fn of(history: &History) -> Acknowledged {
        let revision =
            |operation: &Operation| Some((operation.completed, operation.reply()?.header.revision));
        let mut reported: Vec<(Time, i64)> =
            history.operations.iter().filter_map(revision).collect();
        reported.sort_unstable();
        let mut newest = 1;
        for (_, revision) in &mut reported {
            newest = newest.max(*revision);
            *revision = newest;
        }
        Acknowledged(reported)
    }

    /// The newest revision reported by then.
    pub fn by(&self, at: Time) -> i64 {
        let before = self.0.partition_point(|&(reported, _)| reported <= at);
        before.checked_sub(1).map_or(1, |last| self.0[last].1)
    }

    /// When a client was first told of a revision or a later one; `Time::NEVER` if none was.
    pub fn first(&self, revision: i64) -> Time {
        self.0.get(self.0.partition_point(|it| it.1 < revision)).map_or(Time::NEVER, |it| it.0)
    }
}
