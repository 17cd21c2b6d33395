//! Observations that guide the search through operations of unknown outcome: the changes seen at
//! each revision in replies and watch events, and the revisions at which a key cannot have changed,
//! because a later read returned an older version or an unfiltered watch got no event. They never
//! make a history non-linearizable: if no order fits them, the search is repeated without them.

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{
    Blob, Body, Call, Event, History, KeyValue, OpId, Put, Reply, UNRECORDED, Watch, WatchMessage,
};
use detsim_spec::answers::is_consistent_with;
use detsim_spec::model::{Change, Model, Span};
use detsim_spec::requests::{Taken, puts, ranges};
use detsim_spec::watches::delivered_up_to;

/// Observed changes, by revision and key. `None` is a delete.
#[derive(Default)]
pub(super) struct Observed {
    seen: BTreeMap<i64, BTreeMap<Blob, Option<Seen>>>,
    /// The highest revision that any client saw.
    pub newest: i64,
    /// The serializable reads, by the revision in their headers.
    local_reads: BTreeMap<i64, Vec<(Call, Reply)>>,
    /// For each revision, pairs of keys in the order in which a watch got their events.
    orders: BTreeMap<i64, BTreeSet<(Blob, Blob)>>,
    /// For each key, the revisions in which it did not change.
    unchanged: BTreeMap<Blob, RevisionRanges>,
    /// Per watched key and range end, the revisions whose events were all delivered.
    delivered: BTreeMap<(Blob, Blob), RevisionRanges>,
    /// The revision at which a key was seen to take a value; `None` if there are several.
    values: BTreeMap<Blob, BTreeMap<Blob, Option<i64>>>,
    /// How many puts tried to write each value to a key; `None` counts `ignore_value` puts.
    requested: BTreeMap<Blob, BTreeMap<Option<Blob>, usize>>,
}

/// A set of revisions, as inclusive ranges that are neither overlapping nor adjacent.
#[derive(Default)]
struct RevisionRanges(BTreeMap<i64, i64>);

impl RevisionRanges {
    fn add(&mut self, mut first: i64, mut last: i64) {
        if first > last {
            return;
        }
        while let Some((&from, &to)) = self.0.range(..=last.saturating_add(1)).next_back()
            && to.saturating_add(1) >= first
        {
            first = first.min(from);
            last = last.max(to);
            self.0.remove(&from);
        }
        self.0.insert(first, last);
    }

    fn holds(&self, revision: i64) -> bool {
        self.0.range(..=revision).next_back().is_some_and(|(_, last)| *last >= revision)
    }
}

/// A put, as a response has shown it.
struct Seen {
    kv: KeyValue,
    /// Whether the response left out the value, because of `keys_only`.
    is_stripped: bool,
}

/// Whether a change of a key is the put that was `seen`, or a delete if `seen` is `None`.
fn explains(change: &Change, seen: Option<&Seen>) -> bool {
    match seen {
        None => change.is_delete,
        Some(_) if change.is_delete => false,
        Some(Seen { kv, is_stripped: false }) => is_consistent_with(&change.kv, kv),
        Some(Seen { kv, is_stripped: true }) => {
            is_consistent_with(&KeyValue { value: Blob::default(), ..change.kv.clone() }, kv)
        }
    }
}

impl Observed {
    /// Collects the observations of a history.
    pub fn of(history: &History) -> Observed {
        let mut observed = Observed::default();
        // The watches without filters, each with the next revision that it must deliver.
        let mut watches: BTreeMap<OpId, (&Watch, i64)> = BTreeMap::new();
        for operation in &history.operations {
            for put in puts(&operation.call) {
                observed.note_requested(put);
            }
            if let Some(reply) = operation.reply() {
                observed.note_reply(&operation.call, reply);
            }
            if let Call::Watch(watch) = &operation.call
                && !watch.no_put
                && !watch.no_delete
            {
                watches.insert(operation.id, (watch, watch.start_revision));
            }
        }
        for watched in &history.watched {
            observed.note_events(&watched.message.events);
            observed.newest = observed.newest.max(watched.message.revision);
            if let Some((watch, next)) = watches.get_mut(&watched.op) {
                observed.note_delivered(watch, next, &watched.message);
            }
        }
        observed
    }

    /// Whether any serializable read asks for a past revision.
    pub fn reads_past(&self) -> bool {
        self.local_reads
            .values()
            .flatten()
            .flat_map(|(call, _)| ranges(call))
            .any(|it| it.revision > 0)
    }

    /// Whether a change was observed at this revision.
    pub fn shows(&self, revision: i64) -> bool {
        self.seen.contains_key(&revision)
    }

    /// A key that was put at the revision, if one was seen.
    pub fn put_at(&self, revision: i64) -> Option<&Blob> {
        let keys = self.seen.get(&revision)?;
        keys.iter().find(|(_, seen)| seen.is_some()).map(|(key, _)| key)
    }

    /// Whether the model's newest revision makes every change observed at that revision, and none
    /// that is ruled out.
    pub fn agrees(&self, model: &Model) -> bool {
        let revision = model.revision();
        let changes = model.changes_at(revision);
        let position = |key: &Blob| changes.iter().position(|change| change.kv.key == *key);
        let mut orders = self.orders.get(&revision).into_iter().flatten();
        let mut reads = self.local_reads.get(&revision).into_iter().flatten();
        let mut seen = self.seen.get(&revision).into_iter().flatten();
        // A key that is missing from `changes` has no position, but the last condition rejects it.
        !changes.iter().any(|change| self.rules_out(change, revision))
            && reads.all(|(call, reply)| {
                model.read_at(call, revision).disagreement(call, reply).is_none()
            })
            && orders.all(|(first, second)| position(first) <= position(second))
            && seen.all(|(key, seen)| {
                changes.iter().any(|it| it.kv.key == *key && explains(it, seen.as_ref()))
            })
    }

    /// Whether this change cannot have come at this revision.
    fn rules_out(&self, change: &Change, revision: i64) -> bool {
        let key = &change.kv.key;
        if self.seen.get(&revision).is_some_and(|keys| keys.contains_key(key)) {
            return false;
        }
        // A watch on the key is past this revision, and got no event for the key.
        let is_undelivered = || {
            self.delivered.iter().any(|((start, end), delivered)| {
                Span::new(start, end).holds(key) && delivered.holds(revision)
            })
        };
        // The only put of this value was seen at some revision. That is another one, because the
        // key was not seen at this revision.
        let is_elsewhere = || {
            let known = self.values.get(key).and_then(|values| values.get(&change.kv.value));
            !change.is_delete && matches!(known, Some(Some(_))) && self.is_put_once(&change.kv)
        };
        let is_unchanged = self.unchanged.get(key).is_some_and(|it| it.holds(revision));
        is_unchanged || is_elsewhere() || is_undelivered()
    }

    /// Whether only one put can have given the key its value.
    fn is_put_once(&self, kv: &KeyValue) -> bool {
        self.requested.get(&kv.key).is_some_and(|requested| {
            !requested.contains_key(&None) && requested.get(&Some(kv.value.clone())) == Some(&1)
        })
    }

    fn note_requested(&mut self, put: &Put) {
        let value = (!put.ignore_value).then(|| put.value.clone());
        *self.requested.entry(put.key.clone()).or_default().entry(value).or_default() += 1;
    }

    /// Records that a key read at revision `at` has not changed since its mod revision.
    fn note_unchanged(&mut self, kv: &KeyValue, at: i64) {
        self.unchanged.entry(kv.key.clone()).or_default().add(kv.mod_revision + 1, at);
    }

    /// Records the changes that the events of one response show, and their order in a revision.
    fn note_events(&mut self, events: &[Event]) {
        for Event { is_delete, kv, prev_kv } in events {
            if *is_delete {
                self.note_change(kv.mod_revision, &kv.key, None);
            } else {
                self.note_key_value(kv);
            }
            if let Some(previous) = prev_kv {
                self.note_key_value(previous);
                self.note_unchanged(previous, kv.mod_revision - 1);
            }
        }
        for [Event { kv: first, .. }, Event { kv: second, .. }] in events.array_windows() {
            if first.mod_revision == second.mod_revision {
                let order = self.orders.entry(first.mod_revision).or_default();
                order.insert((first.key.clone(), second.key.clone()));
            }
        }
    }

    /// Records that a watch has received all events from `next` up to the end of this message, and
    /// advances `next`. It is 0 until a watch from the current revision has been created.
    fn note_delivered(&mut self, watch: &Watch, next: &mut i64, message: &WatchMessage) {
        if message.created && *next == 0 {
            *next = message.revision + 1;
        }
        let Some(last) = delivered_up_to(message) else { return };
        if *next > 0 && last >= *next {
            let watched = (watch.key.clone(), watch.range_end.clone());
            self.delivered.entry(watched).or_default().add(*next, last);
            *next = last + 1;
        }
    }

    fn note_reply(&mut self, call: &Call, reply: &Reply) {
        self.newest = self.newest.max(reply.header.revision);
        if call.is_serializable_read() {
            let reads = self.local_reads.entry(reply.header.revision).or_default();
            reads.push((call.clone(), reply.clone()));
        }
        if let (Call::Range(range), Body::Range(body)) = (call, &reply.body) {
            let at = if range.revision > 0 { range.revision } else { reply.header.revision };
            for kv in &body.kvs {
                self.note_unchanged(kv, at);
            }
        }
        for step in Taken::of(call, reply).steps {
            for kv in step.kvs() {
                let seen = Seen { kv: kv.clone(), is_stripped: step.omits_values() };
                self.note_change(kv.mod_revision, &kv.key, Some(seen));
            }
        }
        match &reply.body {
            Body::Observed(all) => {
                for observation in all {
                    self.note_key_value(&observation.kv);
                }
            }
            // An imported snapshot is recorded with index 1. No cluster of the run has written it,
            // so the order need not reach its revision.
            &Body::Snapshot { revision, index: 2.., .. } => self.newest = self.newest.max(revision),
            _ => {}
        }
    }

    /// Records a pair that a response has shown with its value.
    fn note_key_value(&mut self, kv: &KeyValue) {
        self.note_change(
            kv.mod_revision,
            &kv.key,
            Some(Seen { kv: kv.clone(), is_stripped: false }),
        );
    }

    /// Records a put, or a delete if `seen` is `None`. The first observation wins; later ones add
    /// what it omits.
    fn note_change(&mut self, revision: i64, key: &Blob, seen: Option<Seen>) {
        self.newest = self.newest.max(revision);
        if let Some(Seen { kv, is_stripped: false }) = &seen {
            let values = self.values.entry(key.clone()).or_default();
            let known = values.entry(kv.value.clone()).or_insert(Some(revision));
            *known = known.filter(|known| *known == revision);
        }
        let keys = self.seen.entry(revision).or_default();
        let Some(known) = keys.get_mut(key) else {
            keys.insert(key.clone(), seen);
            return;
        };
        let (Some(known), Some(seen)) = (known, seen) else { return };
        if known.is_stripped && !seen.is_stripped {
            known.kv.value = seen.kv.value;
            known.is_stripped = false;
        }
        if known.kv.version == UNRECORDED {
            known.kv.version = seen.kv.version;
        }
        if known.kv.create_revision == UNRECORDED {
            known.kv.create_revision = seen.kv.create_revision;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_or_overlapping_ranges_are_merged() {
        let mut ranges = RevisionRanges::default();
        for (first, last) in [(10, 12), (20, 25), (5, 4), (13, 13), (18, 22), (1, 3)] {
            ranges.add(first, last);
        }
        let all: Vec<(i64, i64)> = ranges.0.clone().into_iter().collect();
        assert_eq!(all, [(1, 3), (10, 13), (18, 25)]);
        ranges.add(2, 30);
        assert_eq!(ranges.0.into_iter().collect::<Vec<_>>(), [(1, 30)]);
    }

    #[test]
    fn a_range_holds_its_first_and_last_revision() {
        let mut ranges = RevisionRanges::default();
        ranges.add(5, 7);
        let held: Vec<i64> = (4..9).filter(|at| ranges.holds(*at)).collect();
        assert_eq!(held, [5, 6, 7]);
    }
}
