//! Key space hashes, which members compare to detect corruption (contract-cluster.md, section 8.6):
//! CRC-32C over the pairs of the `key` bucket as etcd stores them. It is combined from the
//! checksums of the rows, so it is the hash of what was written. `Job::HashKv` then checks that the
//! file still holds that.

use std::sync::PoisonError;

use super::change::Change;
use super::revision::Revision;
use super::state::StoreState;
use crate::api::ApiError;
use crate::crc;
use crate::proto::etcdserverpb as pb;

/// The hash of a finished compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionHash {
    /// The revision that was hashed.
    pub revision: i64,
    /// The previous compaction's revision, -1 for none.
    pub compact_revision: i64,
    /// CRC-32C.
    pub hash: u32,
}

impl CompactionHash {
    /// The number of hashes retained: etcd's `hashStorageMaxSize`.
    pub const KEPT: usize = 10;
}

/// Whether a compaction at the hashed revision would keep any put. If not, etcd also hashes the
/// rows scheduled for removal, and so must we.
#[derive(Debug)]
enum Keep {
    /// It would keep none of the puts seen so far. The field is the hash of all those rows.
    Nothing(u32),
    Something,
}

/// Hashes changes, which must be fed in revision order.
#[derive(Debug)]
pub(super) struct KeyHasher {
    compact_revision: i64,
    revision: i64,
    hash: u32,
    keep: Keep,
}

impl KeyHasher {
    pub fn new(compact_revision: i64, revision: i64) -> KeyHasher {
        // etcd's hash begins with the name of the bucket.
        let hash = crc::of(b"key");
        KeyHasher { compact_revision, revision, hash, keep: Keep::Nothing(hash) }
    }

    /// Adds a change. `is_newest` says whether it is its key's last one up to the hashed revision.
    ///
    /// As in etcd, the hash skips changes after the hashed revision, tombstones of exactly the
    /// compacted revision, and the other changes up to the compacted revision unless they are puts
    /// that are still live at the hashed revision. `Keep` describes the exception to the last rule.
    pub fn feed(&mut self, change: &Change, is_newest: impl FnOnce() -> bool) {
        let main = change.revision().main;
        let is_tombstone_at_compaction = change.is_delete() && main == self.compact_revision;
        if main > self.revision || is_tombstone_at_compaction {
            return;
        }
        let is_old = main <= self.compact_revision;
        // `is_newest` costs an index lookup, so it is called only where its answer matters.
        let needs_lookup = is_old || matches!(self.keep, Keep::Nothing(_));
        let is_kept = needs_lookup && !change.is_delete() && is_newest();
        if is_kept {
            self.keep = Keep::Something;
        }
        let head = change.head();
        let (key, len) = head.stamp.bucket_key();
        let key = &key[..len];
        // This continues a CRC over the row's key and its value, of which only the CRC is at hand.
        let add = |hash| crc::join(crc::append(hash, key), head.checksum, head.row_bytes);
        if let Keep::Nothing(all) = &mut self.keep {
            *all = add(*all);
        }
        if !is_old || is_kept {
            self.hash = add(self.hash);
        }
    }

    /// Like `feed`, but skips a change that the last compaction has yet to remove, so that the hash
    /// does not depend on the progress of the removal. `is_newest_at` is asked about the compacted
    /// or the hashed revision.
    ///
    /// What survives is a key's newest change up to the compacted revision, unless that is a
    /// tombstone. For watchers, the log also keeps the other changes of exactly that revision.
    pub fn feed_surviving(&mut self, change: &Change, is_newest_at: impl Fn(i64) -> bool) {
        let KeyHasher { compact_revision, revision, .. } = *self;
        let is_old = change.revision().main <= compact_revision;
        if !is_old || (!change.is_delete() && is_newest_at(compact_revision)) {
            self.feed(change, || is_newest_at(revision));
        }
    }

    pub fn finish(&self) -> CompactionHash {
        let hash = match self.keep {
            Keep::Nothing(all) => all,
            Keep::Something => self.hash,
        };
        CompactionHash { revision: self.revision, compact_revision: self.compact_revision, hash }
    }
}

/// Hash of the key space at `revision`, 0 for the newest. Compacted changes are excluded, whether
/// or not they have been physically removed.
pub(super) fn hash_kv(state: &StoreState, revision: i64) -> Result<pb::HashKvResponse, ApiError> {
    let stored = state.hashes.iter().find(|stored| revision > 0 && stored.revision == revision);
    let found = match stored {
        Some(stored) => *stored,
        None => compute(state, revision)?,
    };
    Ok(pb::HashKvResponse {
        header: state.header(),
        hash: found.hash,
        compact_revision: found.compact_revision,
        hash_revision: found.revision,
    })
}

/// The revision that a request for a hash means. As in etcd, a negative one is no error: it covers
/// no change.
pub(super) fn hashed_revision(
    requested: i64,
    compacted: i64,
    current: i64,
) -> Result<i64, ApiError> {
    match requested {
        0 => Ok(current),
        1.. if requested < compacted => Err(ApiError::Compacted),
        _ if requested > current => Err(ApiError::FutureRevision),
        _ => Ok(requested),
    }
}

/// Hashes the changes up to a revision, unless the last call has computed the same hash.
fn compute(state: &StoreState, revision: i64) -> Result<CompactionHash, ApiError> {
    let revision = hashed_revision(revision, state.compact_revision, state.revision)?;
    // The hash depends only on these two revisions.
    let is_reusable = |last: &CompactionHash| {
        (last.revision, last.compact_revision) == (revision, state.compact_revision)
    };
    // The lock is not held while the hash is computed.
    let lock_last_hash = || state.last_hash.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(last) = lock_last_hash().filter(is_reusable) {
        return Ok(last);
    }
    let mut hasher = KeyHasher::new(state.compact_revision, revision);
    let changes = state.log.iter_from(Revision::default());
    for change in changes.take_while(|change| change.revision().main <= revision) {
        hasher.feed_surviving(&change, |up_to| state.is_newest_at(&change, up_to));
    }
    let hash = hasher.finish();
    *lock_last_hash() = Some(hash);
    Ok(hash)
}
