//! Keys with their whole history: every change ever made, in order, so that any revision can be
//! read. Nothing is discarded; the model tracks the compact revision separately.
//!
//! Changes can be undone in reverse order.

use std::collections::BTreeMap;
use std::fmt;

use detsim_record::{Blob, KeyValue};

use super::Span;
use crate::describe;

/// One change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The resulting pair. After a delete only `key` and `mod_revision` are set, as in an event.
    pub kv: KeyValue,
    /// Whether the change is a delete.
    pub is_delete: bool,
}

impl Change {
    /// The key after this change, unless it is deleted.
    pub(super) fn live(&self) -> Option<&KeyValue> {
        (!self.is_delete).then_some(&self.kv)
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&describe::change(&self.kv, self.is_delete))
    }
}

/// All keys at all revisions.
#[derive(Clone, Debug, Default)]
pub(super) struct Store {
    changes: Vec<Change>,
    /// The revision of each change, packed closely for binary searches.
    revisions: Vec<i64>,
    /// Every key that has ever existed.
    keys: BTreeMap<Blob, KeyNumber>,
    /// The keys that currently exist.
    live: BTreeMap<Blob, KeyNumber>,
    /// Each key's indexes into `changes`, ascending, by key number.
    positions: Vec<Vec<u32>>,
}

/// A number that identifies a key, so that the key need not be looked up repeatedly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeyNumber(usize);

/// The key of a change that was undone, with its leases. 0 means no lease.
pub(super) struct Undone {
    pub key: Blob,
    /// The lease that the change had given the key.
    pub lease: i64,
    /// The lease that the key had before the change, and now has again.
    pub restored_lease: i64,
}

impl Store {
    /// Every change, ordered by revision, and within a revision by execution.
    pub fn changes(&self) -> &[Change] {
        &self.changes
    }

    /// The changes of the revisions `first..=last`.
    pub fn changes_between(&self, first: i64, last: i64) -> &[Change] {
        if first > last {
            return &[];
        }
        let start = self.revisions.partition_point(|&revision| revision < first);
        let end = self.revisions.partition_point(|&revision| revision <= last);
        &self.changes[start..end]
    }

    /// The changes of the revisions `first..=last` whose keys are in `span`.
    pub fn changes_in<'a>(
        &'a self,
        span: Span<'_>,
        first: i64,
        last: i64,
    ) -> impl Iterator<Item = &'a Change> {
        // A single key's changes are looked up, and those of a wider span are found by a scan. One
        // of the two lists stays empty, so that both cases have the same type of iterator.
        let mut positions: &[u32] = &[];
        let mut scanned: &[Change] = &[];
        match span {
            Span::One(key) => {
                if let Some(number) = self.keys.get(key) {
                    positions = &self.positions[number.0];
                }
            }
            _ => scanned = self.changes_between(first, last),
        }
        let start = positions.partition_point(|&at| self.revisions[at as usize] < first);
        positions[start..]
            .iter()
            .map(|&at| &self.changes[at as usize])
            .take_while(move |change| change.kv.mod_revision <= last)
            .chain(scanned.iter().filter(move |change| span.holds(&change.kv.key)))
    }

    /// Finds a live key.
    pub fn find(&self, key: &Blob) -> Option<KeyNumber> {
        self.live.get(key).copied()
    }

    /// A key as its last change left it.
    pub fn last(&self, key: KeyNumber) -> &KeyValue {
        let position = self.positions[key.0].last().expect("a key has changes");
        &self.changes[*position as usize].kv
    }

    /// The last change of a key up to `revision`.
    pub fn change_at(&self, key: &Blob, revision: i64) -> Option<&Change> {
        self.change_of_number_at(*self.keys.get(key)?, revision)
    }

    /// Like [`Store::change_at`], for a key that was already looked up.
    fn change_of_number_at(&self, key: KeyNumber, revision: i64) -> Option<&Change> {
        let positions = &self.positions[key.0];
        let after = positions.partition_point(|&at| self.revisions[at as usize] <= revision);
        Some(&self.changes[positions[after.checked_sub(1)?] as usize])
    }

    /// The live keys of a span, ascending.
    pub fn range<'a>(&'a self, span: Span<'_>) -> impl Iterator<Item = &'a KeyValue> {
        span.bounds()
            .into_iter()
            .flat_map(|bounds| self.live.range::<Blob, _>(bounds))
            .map(|(_, &key)| self.last(key))
    }

    /// The keys of a span as they were after `revision`, ascending.
    pub fn range_at<'a>(
        &'a self,
        span: Span<'_>,
        revision: i64,
    ) -> impl Iterator<Item = &'a KeyValue> {
        span.bounds()
            .into_iter()
            .flat_map(|bounds| self.keys.range::<Blob, _>(bounds))
            .filter_map(move |(_, &key)| self.change_of_number_at(key, revision)?.live())
    }

    /// All live keys, ascending.
    pub fn live(&self) -> impl Iterator<Item = &KeyValue> {
        self.live.values().map(|&key| self.last(key))
    }

    /// Sets a key at a revision. `found` is the result of `find` for the key.
    pub fn put(
        &mut self,
        key: &Blob,
        found: Option<KeyNumber>,
        value: Blob,
        lease: i64,
        revision: i64,
    ) {
        let (create_revision, version) = match found {
            Some(found) => {
                let kv = self.last(found);
                (kv.create_revision, kv.version + 1)
            }
            None => (revision, 1),
        };
        let number = found.unwrap_or_else(|| self.make_live(key));
        let kv = KeyValue {
            key: key.clone(),
            value,
            create_revision,
            mod_revision: revision,
            version,
            lease,
        };
        self.append(number, Change { kv, is_delete: false });
    }

    /// Adds a change from a snapshot, which may lack the key's earlier history.
    pub fn import(&mut self, kv: &KeyValue, is_delete: bool) {
        // A tombstone may be the key's first change, and `delete` needs a live key.
        let number = self.find(&kv.key).unwrap_or_else(|| self.make_live(&kv.key));
        if is_delete {
            self.delete(&kv.key, kv.mod_revision);
        } else {
            self.append(number, Change { kv: kv.clone(), is_delete });
        }
    }

    /// Marks an absent key as live, and gives it a number if it has never existed.
    fn make_live(&mut self, key: &Blob) -> KeyNumber {
        let next = KeyNumber(self.positions.len());
        let number = *self.keys.entry(key.clone()).or_insert(next);
        if number == next {
            self.positions.push(Vec::new());
        }
        self.live.insert(key.clone(), number);
        number
    }

    /// Deletes a key at a revision. Panics if the key is not live.
    pub fn delete(&mut self, key: &Blob, revision: i64) {
        let number = self.live.remove(key).expect("only live keys are deleted");
        let kv = KeyValue { key: key.clone(), mod_revision: revision, ..KeyValue::default() };
        self.append(number, Change { kv, is_delete: true });
    }

    fn append(&mut self, key: KeyNumber, change: Change) {
        let position =
            u32::try_from(self.changes.len()).expect("a run has fewer than 2^32 changes");
        self.positions[key.0].push(position);
        self.revisions.push(change.kv.mod_revision);
        self.changes.push(change);
    }

    /// Undoes the last change. Panics if there is none.
    pub fn undo(&mut self) -> Undone {
        let change = self.changes.pop().expect("there is a change to undo");
        self.revisions.pop();
        let key = change.kv.key;
        let number = self.keys[&key];
        let positions = &mut self.positions[number.0];
        positions.pop();
        let before = positions.last().copied();
        if before.is_none() {
            // This key has the highest number, since changes are undone in reverse order.
            self.positions.pop();
            self.keys.remove(&key);
        }
        let live_before = before.filter(|&position| !self.changes[position as usize].is_delete);
        let restored_lease = match live_before {
            Some(position) => {
                if change.is_delete {
                    self.live.insert(key.clone(), number);
                }
                self.changes[position as usize].kv.lease
            }
            None => {
                self.live.remove(&key);
                0
            }
        };
        Undone { key, lease: change.kv.lease, restored_lease }
    }
}
