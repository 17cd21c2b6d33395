//! The data of the MVCC store and its read views: copy-on-write maps that clone in constant time.
//!
//! `log` has the changes in the order of their revisions. `keys` has each key's newest change, and
//! the revisions of its older ones.

use std::borrow::Cow;
use std::fmt;
use std::sync::{Arc, Mutex, OnceLock};

use super::change::Change;
use super::cost::FILE_READ_UNITS;
use super::hash::CompactionHash;
use super::index::history::History;
use super::index::{Count, Index};
use super::keys::KeyRange;
use super::log::Log;
use super::revision::Revision;
use crate::api::ApiError;
use crate::planted::Planted;
use crate::proto::etcdserverpb as pb;
use crate::proto::mvccpb::KeyValue;
use crate::stored::{Places, ReadError};

/// The compacted revision before the first compaction, as in etcd.
pub(super) const NEVER_COMPACTED: i64 = -1;

#[derive(Clone)]
pub(super) struct StoreState {
    pub keys: Index,
    pub log: Log,
    pub revision: i64,
    pub compact_revision: i64,
    /// The hashes of finished compactions, ascending by revision.
    pub hashes: Arc<Vec<CompactionHash>>,
    /// The last hash computed by any view. It is cached because corruption checks request it
    /// repeatedly, even when there are no writes.
    pub last_hash: Arc<Mutex<Option<CompactionHash>>>,
    /// The database's file, if the store was loaded from one.
    pub database: Option<Places>,
    /// The first failure to read a stored value through this clone.
    pub read_failure: OnceLock<String>,
    /// Whether all puts of a transaction are checked before its ranges, as in etcd 3.5.
    pub checks_puts_first: bool,
    pub defect: Planted,
}

impl fmt::Debug for StoreState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("State")
            .field("revision", &self.revision)
            .field("compact_revision", &self.compact_revision)
            .field("keys", &self.keys.len())
            .finish_non_exhaustive()
    }
}

impl StoreState {
    pub fn empty() -> StoreState {
        StoreState {
            keys: Index::default(),
            log: Log::new(),
            revision: 1,
            compact_revision: NEVER_COMPACTED,
            hashes: Arc::default(),
            last_hash: Arc::default(),
            database: None,
            read_failure: OnceLock::new(),
            checks_puts_first: false,
            defect: Planted::NONE,
        }
    }

    /// A response header with only the current revision.
    pub fn header(&self) -> Option<pb::ResponseHeader> {
        Some(pb::ResponseHeader { revision: self.revision, ..Default::default() })
    }

    /// The key-value pair of a put. Fails with `Stopped` if its value cannot be read: the member
    /// will find the `read_failure`, and stop.
    #[inline]
    pub fn read(&self, change: &Change, units: &mut u64) -> Result<KeyValue, ApiError> {
        let loaded = change.load().map(|loaded| (loaded.kv, loaded.is_from_file));
        self.account(change, loaded, units)
    }

    /// Like `read`, but only shows the value to `look`.
    pub fn inspect<T>(
        &self,
        change: &Change,
        units: &mut u64,
        look: impl FnOnce(&[u8]) -> T,
    ) -> Result<T, ApiError> {
        self.account(change, change.inspect(look), units)
    }

    /// Notes the failure of a read, or its cost if it went to the file.
    #[inline]
    fn account<T>(
        &self,
        change: &Change,
        read: Result<(T, bool), ReadError>,
        units: &mut u64,
    ) -> Result<T, ApiError> {
        let (result, is_from_file) = read.map_err(|error| {
            let revision = change.revision().main;
            self.read_failure.get_or_init(|| format!("revision {revision}: {error}"));
            ApiError::Stopped
        })?;
        if is_from_file {
            *units += FILE_READ_UNITS;
        }
        Ok(result)
    }

    /// The current version of `key`, if the key exists.
    pub fn live(&self, key: &[u8]) -> Option<&Change> {
        let newest = self.keys.get(key)?.newest();
        (!newest.is_delete()).then_some(newest)
    }

    /// The version of `key` at `revision`. Does not check whether `revision` is compacted.
    pub fn live_at(&self, key: &[u8], revision: i64) -> Option<Cow<'_, Change>> {
        self.put_at(self.keys.get(key)?, revision)
    }

    /// The put that a reader at `revision` finds in a key's history.
    #[inline]
    fn put_at<'a>(&'a self, history: &'a History, revision: i64) -> Option<Cow<'a, Change>> {
        let newest = history.newest();
        if newest.revision().main <= revision {
            return (!newest.is_delete()).then_some(Cow::Borrowed(newest));
        }
        let stamp = history.at(revision)?;
        if stamp.is_delete() { None } else { Some(self.logged(stamp.revision())) }
    }

    /// Looks up a change in the log. The revision must come from a key's history.
    pub fn logged(&self, revision: Revision) -> Cow<'_, Change> {
        self.log.get(revision).expect("a key's changes are in the log")
    }

    /// The keys of a range at `revision`, ascending. Adds the number of keys visited to `units`.
    pub fn live_range<'a, 'k, 'u>(
        &'a self,
        range: KeyRange<'k>,
        revision: i64,
        units: &'u mut u64,
    ) -> impl Iterator<Item = Cow<'a, Change>> + use<'a, 'k, 'u> {
        let histories = range.bounds().map(|(start, end)| self.keys.range(start, end));
        histories.into_iter().flatten().filter_map(move |history| {
            *units += 1;
            self.put_at(history, revision)
        })
    }

    /// Counts the keys of a range at `revision`.
    pub fn count(&self, range: KeyRange<'_>, revision: i64) -> Count {
        let Some((start, end)) = range.bounds() else { return Count::default() };
        self.keys.count(start, end, revision)
    }

    /// The revision that a read at `requested` sees: the current one, unless `requested` is
    /// positive. Fails if that revision is compacted or in the future.
    pub fn readable(&self, requested: i64) -> Result<i64, ApiError> {
        if requested > self.revision {
            return Err(ApiError::FutureRevision);
        }
        let revision = if requested <= 0 { self.revision } else { requested };
        if revision < self.compact_revision {
            return Err(ApiError::Compacted);
        }
        Ok(revision)
    }

    /// Whether no change of the same key follows `change` up to `revision`.
    pub fn is_newest_at(&self, change: &Change, revision: i64) -> bool {
        let newest = self.keys.get(change.key()).and_then(|history| history.at(revision));
        newest.is_some_and(|newest| newest.revision() == change.revision())
    }

    /// See `Store::events`.
    pub fn events(&self, from_revision: i64) -> impl Iterator<Item = Cow<'_, Change>> {
        self.log.iter_from(Revision::new(from_revision.max(self.compact_revision), 0))
    }

    /// See `Store::kv_at`.
    pub fn kv_at(&self, key: &[u8], revision: i64) -> Option<Cow<'_, Change>> {
        if revision < self.compact_revision { None } else { self.live_at(key, revision) }
    }
}
