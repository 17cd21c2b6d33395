//! Key space hashes, which members compare to detect corruption (contract-cluster.md, section 8.6):
//! CRC-32C over the pairs of the `key` bucket as etcd stores them. For a large row that is kept
//! only on disk, a checksum cached in memory is used, so hashing reads no file.

use std::borrow::Cow;
use std::sync::PoisonError;

use super::change::{Body, Change};
use super::state::StoreState;
use crate::api::ApiError;
use crate::proto::etcdserverpb as pb;

/// How many bytes of rows are collected for one checksum.
const PENDING_MAX: usize = 16 << 10;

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
    /// The number of hashes retained.
    pub const KEPT: usize = 10;
}

/// Whether a compaction at the hashed revision would keep any put. If not, etcd also hashes the
/// rows scheduled for removal, and so must we.
#[derive(Debug)]
enum Keep {
    /// No such put was seen yet. Holds the hash of all pairs so far.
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
    /// Bytes that follow `hash`. A checksum of many rows at once is several times faster.
    pending: Vec<u8>,
    /// Scratch space for the bytes after a value.
    tail: Vec<u8>,
}

impl KeyHasher {
    pub(super) fn new(compact_revision: i64, revision: i64) -> KeyHasher {
        let hash = crc32c::crc32c(b"key");
        KeyHasher {
            compact_revision,
            revision,
            hash,
            keep: Keep::Nothing(hash),
            pending: Vec::new(),
            tail: Vec::new(),
        }
    }

    /// Adds a change. `is_newest` says whether it is its key's last one up to the hashed revision.
    pub(super) fn feed(&mut self, change: &Change, is_newest: impl FnOnce() -> bool) {
        let main = change.revision().main;
        let is_tombstone_at_compaction = change.is_delete() && main == self.compact_revision;
        if main > self.revision || is_tombstone_at_compaction {
            return;
        }
        let is_old = main <= self.compact_revision;
        let is_requested = is_old || matches!(self.keep, Keep::Nothing(_));
        let is_kept = is_requested && !change.is_delete() && is_newest();
        if is_kept {
            self.keep = Keep::Something;
        }
        let pending = &mut self.pending;
        let tail = &mut self.tail;
        let start = pending.len();
        tail.clear();
        change.encode_bucket_key(pending);
        let body = change.encode_around_value(pending, tail);
        let add = |hash: u32, head: &[u8]| match body {
            Body::Row(row) => row.append_to_checksum(crc32c::crc32c_append(hash, head)),
            Body::Bytes(value) => {
                let parts = [head, value, tail].into_iter().filter(|part| !part.is_empty());
                parts.fold(hash, crc32c::crc32c_append)
            }
        };
        if let Keep::Nothing(all) = &mut self.keep {
            *all = add(*all, &pending[start..]);
        }
        if is_old && !is_kept {
            pending.truncate(start);
        } else if !matches!(body, Body::Bytes([])) || pending.len() >= PENDING_MAX {
            self.hash = add(self.hash, pending);
            pending.clear();
        }
    }

    pub(super) fn finish(&self) -> CompactionHash {
        let hash = match self.keep {
            Keep::Nothing(all) => all,
            Keep::Something => crc32c::crc32c_append(self.hash, &self.pending),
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

fn compute(state: &StoreState, revision: i64) -> Result<CompactionHash, ApiError> {
    if revision > 0 && revision < state.compact_revision {
        return Err(ApiError::Compacted);
    }
    if revision > state.revision {
        return Err(ApiError::FutureRevision);
    }
    let revision = if revision == 0 { state.revision } else { revision };
    // The hash depends only on these two revisions.
    let of_the_same = |last: &CompactionHash| {
        (last.revision, last.compact_revision) == (revision, state.compact_revision)
    };
    let last = || state.last_hash.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(last) = last().filter(of_the_same) {
        return Ok(last);
    }
    let mut hasher = KeyHasher::new(state.compact_revision, revision);
    let changes = state.base.values().map(Cow::Borrowed).chain(state.log.iter_from(0));
    for change in changes.take_while(|change| change.revision().main <= revision) {
        let is_old = change.revision().main <= state.compact_revision;
        if !is_old || state.survives(&change, state.compact_revision) {
            hasher.feed(&change, || state.is_newest_at(&change, revision));
        }
    }
    let hash = hasher.finish();
    *last() = Some(hash);
    Ok(hash)
}
