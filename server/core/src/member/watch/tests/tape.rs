//! Histories for tests: a tape that remembers everything and shows what a compacted store would,
//! and the store itself.

use bytes::Bytes;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use crate::lease::{Lessor, LessorConfig};
use crate::member::watch::{Changes, History};
use crate::mvcc::{Change, CompactionBudget, Revision, Store};
use crate::proto::etcdserverpb as pb;
use crate::proto::mvccpb::KeyValue;
use pb::request_op::Request as Op;

/// A history that a test writes.
pub trait Written: History {
    /// Without changes, at revision 1.
    fn blank() -> Self;

    /// One revision with these writes, if any has an effect.
    fn write(&mut self, writes: &[Write]);

    /// Compacts at `revision`. The removal may be deferred.
    fn compact(&mut self, revision: i64);
}

/// A write of one key.
#[derive(Clone, Debug, PartialEq)]
pub enum Write {
    /// Key and value.
    Put(Bytes, Bytes),
    /// Key.
    Delete(Bytes),
}

/// All changes ever, and which of them are still kept.
pub struct Tape {
    /// In order, never shortened.
    pub all: Vec<Change>,
    kept: Vec<Change>,
    versions: BTreeMap<Bytes, Vec<Change>>,
    revision: i64,
    compact_revision: i64,
}

impl Written for Tape {
    fn blank() -> Tape {
        Tape {
            all: Vec::new(),
            kept: Vec::new(),
            versions: BTreeMap::new(),
            revision: 1,
            compact_revision: -1,
        }
    }

    fn write(&mut self, writes: &[Write]) {
        let main = self.revision + 1;
        for write in writes {
            let sub = self.all.iter().rev().take_while(|past| past.revision().main == main).count();
            let (key, value) = match write {
                Write::Put(key, value) => (key, Some(value)),
                Write::Delete(key) => (key, None),
            };
            let before = self.last(key, main).filter(|change| !change.is_delete());
            let kv = match (value, before) {
                (None, None) => continue,
                (None, Some(_)) => {
                    KeyValue { key: key.clone(), mod_revision: main, ..KeyValue::default() }
                }
                (Some(value), before) => KeyValue {
                    key: key.clone(),
                    create_revision: before.map_or(main, |change| change.kv().create_revision),
                    mod_revision: main,
                    version: before.map_or(0, |change| change.kv().version) + 1,
                    value: value.clone(),
                    lease: 0,
                },
            };
            let change = Change::new(Revision::new(main, sub as i64), value.is_none(), kv);
            self.all.push(change.clone());
            self.kept.push(change.clone());
            self.versions.entry(key.clone()).or_default().push(change);
            self.revision = main;
        }
    }

    fn compact(&mut self, revision: i64) {
        assert!(self.compact_revision < revision && revision <= self.revision);
        self.compact_revision = revision;
        let kept = std::mem::take(&mut self.kept);
        let newest = |change: &Change| self.last(change.key(), revision) == Some(change);
        self.kept = kept
            .into_iter()
            .filter(|change| {
                let main = change.revision().main;
                main >= revision || (newest(change) && !change.is_delete())
            })
            .collect();
    }
}

impl Tape {
    /// The newest change of a key at a revision, compacted or not.
    pub fn last(&self, key: &[u8], revision: i64) -> Option<&Change> {
        let versions = self.versions.get(key)?;
        let count = versions.partition_point(|change| change.revision().main <= revision);
        versions[..count].last()
    }
}

impl History for Tape {
    fn has_stored_values(&self) -> bool {
        false
    }

    fn revision(&self) -> i64 {
        self.revision
    }

    fn compact_revision(&self) -> i64 {
        self.compact_revision
    }

    fn last_changes(&self) -> &[Change] {
        let newest = self.all.last().map_or(0, |change| change.revision().main);
        let count = self.all.iter().rev().take_while(|past| past.revision().main == newest).count();
        &self.all[self.all.len() - count..]
    }
}

impl Changes for Tape {
    fn events(&self, from_revision: i64) -> impl Iterator<Item = Cow<'_, Change>> {
        assert!(from_revision >= self.compact_revision, "history below compaction is not whole");
        let first = self.kept.partition_point(|change| change.revision().main < from_revision);
        self.kept[first..].iter().map(Cow::Borrowed)
    }

    fn kv_at(&self, key: &[u8], revision: i64) -> Option<Cow<'_, Change>> {
        if revision < self.compact_revision {
            return None;
        }
        self.last(key, revision).filter(|change| !change.is_delete()).map(Cow::Borrowed)
    }
}

/// The store, which compacts a little with each write.
pub struct Stored {
    store: Store,
    lessor: Lessor,
}

impl Written for Stored {
    fn blank() -> Stored {
        let retry = Duration::from_secs(7);
        let config = LessorConfig { ttl_seconds_min: 2, retry, checkpoint: false };
        Stored { store: Store::new(), lessor: Lessor::new(config) }
    }

    fn write(&mut self, writes: &[Write]) {
        let op = |write: &Write| match write.clone() {
            Write::Put(key, value) => {
                Op::RequestPut(pb::PutRequest { key, value, ..Default::default() })
            }
            Write::Delete(key) => {
                Op::RequestDeleteRange(pb::DeleteRangeRequest { key, ..Default::default() })
            }
        };
        let success =
            writes.iter().map(|write| pb::RequestOp { request: Some(op(write)) }).collect();
        let request = pb::TxnRequest { success, ..Default::default() };
        self.store.txn(&request, &mut self.lessor).expect("nothing forbids these writes");
        self.store.compact_within(&mut CompactionBudget::of_changes(5));
    }

    fn compact(&mut self, revision: i64) {
        self.store.compact(revision).expect("a revision that can be compacted");
    }
}

impl History for Stored {
    fn has_stored_values(&self) -> bool {
        false
    }

    fn revision(&self) -> i64 {
        self.store.revision()
    }

    fn compact_revision(&self) -> i64 {
        self.store.compact_revision()
    }

    fn last_changes(&self) -> &[Change] {
        self.store.last_changes()
    }
}

impl Changes for Stored {
    fn events(&self, from_revision: i64) -> impl Iterator<Item = Cow<'_, Change>> {
        self.store.events(from_revision)
    }

    fn kv_at(&self, key: &[u8], revision: i64) -> Option<Cow<'_, Change>> {
        self.store.kv_at(key, revision)
    }
}
