//! The job in which a worker makes the events of a revision that is too large for one step.

use super::watcher::{Changes, Slot, Watcher};
use crate::mvcc::Change;
use crate::proto::mvccpb::Event;
use crate::stored::{Pins, ReadError};

/// A large revision, and the watchers whose next revision it is.
#[derive(Debug, Hash)]
pub struct LargeRevision {
    pub(in crate::member) revision: i64,
    pub(in crate::member) watchers: Vec<(Slot, Watcher)>,
    /// Once this many events are built, watchers that match more than one change are skipped.
    pub(in crate::member) events_max: usize,
}

/// The events of a large revision, for some of its watchers.
#[derive(Debug, Hash)]
pub struct LargeEvents(pub(in crate::member) Vec<(Slot, Watcher, Vec<Event>)>);

impl LargeRevision {
    /// Makes the events, and may wait for the disk. `history` must have the revision.
    ///
    /// # Errors
    ///
    /// If a value cannot be read from the database's file.
    pub fn read(self, history: &impl Changes) -> Result<LargeEvents, ReadError> {
        let changes = history.events(self.revision);
        let all: Vec<_> =
            changes.take_while(|change| change.revision().main == self.revision).collect();
        let mut changes: Vec<&Change> = all.iter().map(|change| &**change).collect();
        changes.sort_by_key(|change| change.key());
        let mut served = Vec::new();
        let mut count = 0;
        for (slot, watcher) in self.watchers {
            let range = &watcher.range;
            let (first_key, _) = range.fields();
            let rest = &changes[changes.partition_point(|change| change.key() < first_key)..];
            let within = rest[..rest.partition_point(|change| range.contains(change.key()))].iter();
            // A watcher that matches at most one change is cheap, so it is served despite the
            // limit.
            if count >= self.events_max && within.len() > 1 {
                continue;
            }
            let mut wanted: Vec<&Change> =
                within.copied().filter(|change| watcher.wants(change)).collect();
            wanted.sort_by_key(|change| change.revision());
            let sources = wanted.iter().flat_map(|change| watcher.sources(change, history));
            let rows: Vec<_> = sources.filter_map(|source| source.stored_row()).collect();
            // The pins keep the values in memory while the events are built.
            let _pins = Pins::load(&rows)?;
            let events: Vec<Event> =
                wanted.iter().map(|change| watcher.event(change, history)).collect();
            count += events.len();
            served.push((slot, watcher, events));
        }
        Ok(LargeEvents(served))
    }
}
