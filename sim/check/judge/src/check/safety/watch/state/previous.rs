//! Checks the previous value that a watch has asked for with each event.

use detsim_record::{Blob, Event, KeyValue, Rule};
use detsim_spec::answers::{has_gaps, is_consistent_with};
use detsim_spec::describe;

use super::{WatchState, describe_event};
use crate::check::safety::linearizability::Timeline;

impl WatchState<'_> {
    /// Checks `prev_kv`. It may be missing only if the key was absent or its previous version may
    /// have been compacted. A new key has none, even if the same transaction has deleted it.
    pub(super) fn check_previous(&mut self, event: &Event, timeline: &Timeline) {
        if !self.watch.prev_kv || self.has_diverged {
            return;
        }
        let revision = event.kv.mod_revision;
        let is_new = !event.is_delete && event.kv.version == 1;
        let before = timeline.get_at(&event.kv.key, revision - 1).filter(|_| !is_new);
        let may_be_compacted = revision - 1 < timeline.compact_revision_by(self.now);
        // etcd forgets a watch's options when the client cancels it, but still sends queued events.
        let is_canceled = self.operation.has_succeeded() && self.operation.completed < self.now;
        let fits = |before: Option<&KeyValue>| match &event.prev_kv {
            Some(found) => before.is_some_and(|before| is_consistent_with(before, found)),
            // An imported history may lack compactions.
            None => before.is_none() || may_be_compacted || is_canceled || has_gaps(&event.kv),
        };
        if !fits(before)
            && (is_new || !states_before_guesses(timeline, &event.kv.key, revision - 1).any(fits))
        {
            let show = |kv: Option<&KeyValue>| {
                kv.map_or_else(|| "nothing".to_owned(), describe::key_value)
            };
            let text = format!(
                "{} came with {} as previous value instead of {}",
                describe_event(event),
                show(event.prev_kv.as_ref()),
                show(before)
            );
            self.violate(Rule::PrevKv, text);
        }
    }
}

/// The other states that a key may have had at `revision`, if the search guessed its last changes.
/// Undoes those changes one by one, newest first.
fn states_before_guesses<'t>(
    timeline: &'t Timeline,
    key: &'t Blob,
    mut revision: i64,
) -> impl Iterator<Item = Option<&'t KeyValue>> {
    std::iter::from_fn(move || {
        let changes = timeline.model.changes_between(1, revision);
        let last = changes.iter().rev().find(|change| change.kv.key == *key)?.kv.mod_revision;
        if !timeline.is_guessed(last) {
            return None;
        }
        revision = last - 1;
        Some(timeline.get_at(key, revision))
    })
}
