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
    /// They keep waiting at this revision, and a later job serves them.
    pub(in crate::member) events_max: usize,
}

/// The events of a large revision, for some of its watchers.
#[derive(Debug, Hash)]
pub struct LargeEvents(pub(in crate::member) Vec<WatcherEvents>);

/// The events of a large revision for one watcher.
#[derive(Debug, Hash)]
pub(in crate::member) struct WatcherEvents {
    pub slot: Slot,
    /// The watcher as it was when the job began.
    pub watcher: Watcher,
    pub events: Vec<Event>,
}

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
        let mut by_key: Vec<&Change> = all.iter().map(|change| &**change).collect();
        by_key.sort_by_key(|change| change.key());
        let mut served = Vec::new();
        let mut events_built = 0;
        for (slot, watcher) in self.watchers {
            // The changes in a range are adjacent in `by_key`, so two binary searches find them.
            let range = &watcher.range;
            let (first_key, _) = range.fields();
            let rest = &by_key[by_key.partition_point(|change| change.key() < first_key)..];
            let in_range = &rest[..rest.partition_point(|change| range.contains(change.key()))];
            // A watcher that matches at most one change is cheap, so it is served despite the
            // limit.
            if events_built >= self.events_max && in_range.len() > 1 {
                continue;
            }
            let events = events_for(&watcher, in_range, history)?;
            events_built += events.len();
            served.push(WatcherEvents { slot, watcher, events });
        }
        Ok(LargeEvents(served))
    }
}

/// A watcher's events for the changes in its range, in the order in which they were made.
fn events_for(
    watcher: &Watcher,
    in_range: &[&Change],
    history: &impl Changes,
) -> Result<Vec<Event>, ReadError> {
    let mut wanted: Vec<&Change> =
        in_range.iter().copied().filter(|change| watcher.wants(change)).collect();
    wanted.sort_by_key(|change| change.revision());
    let sources = wanted.iter().flat_map(|change| watcher.sources(change, history));
    let rows: Vec<_> = sources.filter_map(|source| source.stored_row()).collect();
    // The pins keep the values in memory while the events are built.
    let _pins = Pins::load(&rows)?;
    Ok(wanted.iter().map(|change| watcher.event(change, history)).collect())
}
