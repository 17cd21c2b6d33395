//! An index for the ranges with which the contenders for a lock find its owner or their
//! predecessor. Sorting all contenders for each such range would take quadratic time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use detsim_record::{Blob, Range, RangeReply, SortOrder, SortTarget};

use super::range;
use super::store::Store;

/// A span with at most this many keys gets no index, and is sorted for each request. The number
/// affects only speed.
const UNINDEXED_KEYS_MAX: usize = 32;

/// The indexed queues of contenders, by the `key` and `range_end` of the ranges that read them.
/// The mutex lets a read, which has only `&Model`, bring an index up to date.
#[derive(Debug, Default)]
pub(super) struct Queues(Mutex<BTreeMap<(Blob, Blob), Queue>>);

/// A clone starts empty, and builds its own indexes when it needs them.
impl Clone for Queues {
    fn clone(&self) -> Queues {
        Queues::default()
    }
}

/// The live keys of a span and their create revisions, after the first `changes` changes of the
/// store.
#[derive(Clone, Debug, Default)]
struct Queue {
    changes: usize,
    /// The create revision of each key.
    created: BTreeMap<Blob, i64>,
    /// The same entries, with the oldest key first.
    order: BTreeSet<(i64, Blob)>,
}

impl Queues {
    /// The reply to a range that asks for the oldest or newest key of a long queue. `None` for any
    /// other range, and if two keys tie for that place.
    pub fn reply(&self, range: &Range, store: &Store) -> Option<RangeReply> {
        let span = range.span();
        // `max_create_revision` is the only filter that the index can apply. A contender uses it to
        // find its predecessor.
        let is_of_queue = range.sort_target == SortTarget::Create
            && range.sort_order != SortOrder::None
            && range.limit == 1
            && [range.min_create_revision, range.min_mod_revision, range.max_mod_revision]
                == [0; 3];
        if !is_of_queue || store.range(span).nth(UNINDEXED_KEYS_MAX).is_none() {
            return None;
        }
        let mut queues = self.0.lock().expect("no reply has panicked");
        let queue =
            queues.entry((range.key.clone(), range.range_end.clone())).or_insert_with(|| {
                let mut queue = Queue { changes: store.changes().len(), ..Queue::default() };
                store.range(span).for_each(|kv| queue.set(&kv.key, Some(kv.create_revision)));
                queue
            });
        // Apply the changes that the store has made since the queue was last read.
        for change in store.changes()[queue.changes..].iter().filter(|it| span.holds(&it.kv.key)) {
            queue.set(&change.kv.key, change.live().map(|kv| kv.create_revision));
        }
        queue.changes = store.changes().len();
        let end = match range.max_create_revision {
            0 => i64::MAX,
            last => last.saturating_add(1),
        };
        // The empty key sorts first, so this bound excludes every key that was created at `end`.
        let eligible = queue.order.range(..(end, Blob::default()));
        // The second key is needed to compute `more`. If it ties with the first key, fall back to
        // sorting.
        let ends: Vec<_> = match range.sort_order {
            SortOrder::Descend => eligible.rev().take(2).collect(),
            _ => eligible.take(2).collect(),
        };
        if matches!(ends[..], [(first, _), (second, _)] if first == second) {
            return None;
        }
        let kvs = ends.into_iter().filter_map(|(_, key)| Some(store.last(store.find(key)?)));
        // etcd counts all keys of the span, before it applies filters and the limit.
        Some(RangeReply { count: queue.order.len() as i64, ..range::reply(range, kvs) })
    }

    /// Forgets the queues that include changes which were undone.
    pub fn truncate(&mut self, changes: usize) {
        self.0
            .get_mut()
            .expect("no reply has panicked")
            .retain(|_, queue| queue.changes <= changes);
    }
}

impl Queue {
    /// Records a key's create revision, or its deletion for `None`.
    fn set(&mut self, key: &Blob, created: Option<i64>) {
        if let Some(before) = self.created.remove(key) {
            self.order.remove(&(before, key.clone()));
        }
        if let Some(created) = created {
            self.created.insert(key.clone(), created);
            self.order.insert((created, key.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_answers_as_sorting_does() {
        let mut store = Store::default();
        let mut queues = Queues::default();
        let mut answered = 0;
        for revision in 2..400 {
            let key = Blob::text(&format!("q/{}", revision * 37 % 101));
            match store.find(&key) {
                Some(_) if revision % 3 == 0 => store.delete(&key, revision),
                found => store.put(&key, found, Blob::default(), 0, revision),
            }
            for (sort_order, max_create_revision) in [
                (SortOrder::Ascend, 0),
                (SortOrder::Descend, revision / 2),
                (SortOrder::Descend, 2),
            ] {
                let range = Range {
                    key: Blob::text("q/"),
                    range_end: Blob::text("q/9"),
                    limit: 1,
                    sort_order,
                    sort_target: SortTarget::Create,
                    max_create_revision,
                    ..Range::default()
                };
                let Some(reply) = queues.reply(&range, &store) else { continue };
                assert_eq!(reply, range::reply(&range, store.range(range.span())));
                answered += 1;
            }
            if revision % 50 == 0 {
                store.undo();
                queues.truncate(store.changes().len());
            }
        }
        assert!(answered > 900);
    }
}
