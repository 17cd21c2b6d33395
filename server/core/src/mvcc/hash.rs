//! Key space hashes, which members compare to detect corruption (contract-cluster.md, section 8.6):
//! CRC-32C over the pairs of the `key` bucket as etcd stores them. It is combined from the
//! checksums of the rows, so it is the hash of what was written. `Job::HashKv` then checks that the
//! file still holds that.

use std::sync::PoisonError;

use super::change::Change;
use super::revision::Revision;
use super::state::StoreState;
use crate::api::ApiError;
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
        let hash = crc32c::crc32c(b"key");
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
        let key = change.bucket_key();
        // This continues a CRC over the row's key and its value, of which only the CRC is at hand.
        let add = |hash| shifted(crc32c::crc32c_append(hash, &key), head.row_bytes) ^ head.checksum;
        if let Keep::Nothing(all) = &mut self.keep {
            *all = add(*all);
        }
        if !is_old || is_kept {
            self.hash = add(self.hash);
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

/// Hashes the changes up to a revision, unless the last call has computed the same hash. As in
/// etcd, a negative revision is no error: it covers no change.
fn compute(state: &StoreState, revision: i64) -> Result<CompactionHash, ApiError> {
    if revision > 0 && revision < state.compact_revision {
        return Err(ApiError::Compacted);
    }
    if revision > state.revision {
        return Err(ApiError::FutureRevision);
    }
    let revision = if revision == 0 { state.revision } else { revision };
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
        let is_old = change.revision().main <= state.compact_revision;
        // Changes that a compaction has yet to remove are skipped, so that the hash does not depend
        // on the progress of the removal.
        if !is_old || state.survives(&change, state.compact_revision) {
            hasher.feed(&change, || state.is_newest_at(&change, revision));
        }
    }
    let hash = hasher.finish();
    *lock_last_hash() = Some(hash);
    Ok(hash)
}

/// Multiplies a CRC-32C by x^(8 * bytes). XORing the result with the checksum of `bytes` more bytes
/// gives the checksum of the concatenation. The `crc32c` crate does this by squaring matrices,
/// which is slower than reading the bytes. `bytes` must be below 2^32, as the size of a row is.
fn shifted(checksum: u32, bytes: usize) -> u32 {
    /// x^(8 * digit * 256^place), by place and digit. Polynomials are bit-reflected, so 1 is bit 31
    /// and x^8 is bit 23.
    static POWERS: [[u32; 256]; 4] = {
        let mut powers = [[1 << 31; 256]; 4];
        let mut unit = 1 << 23;
        let mut at = 0;
        while at < 4 * 256 {
            let place = at / 256;
            let digit = at % 256;
            let next = product(powers[place][digit], unit);
            if digit < 255 {
                powers[place][digit + 1] = next;
            } else {
                // This is the power for digit 1 of the next place.
                unit = next;
            }
            at += 1;
        }
        powers
    };
    let digits = POWERS.iter().zip(bytes.to_le_bytes()).filter(|(_, digit)| *digit > 0);
    digits.fold(checksum, |sum, (powers, digit)| product(sum, powers[usize::from(digit)]))
}

/// Multiplies two polynomials modulo the CRC-32C polynomial, which is 0x82F63B78 when reflected.
const fn product(left: u32, mut right: u32) -> u32 {
    let mut sum = 0;
    let mut bit = u32::BITS;
    while bit > 0 {
        bit -= 1;
        sum ^= right * (left >> bit & 1);
        right = (right >> 1) ^ (0x82F6_3B78 * (right & 1));
    }
    sum
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_checksum_continues_as_if_the_row_was_read() {
        for len in [0, 1, 2, 3, 255, 4_096, 5_001, 1_500_000] {
            let row: Vec<u8> = (0..len).map(|at: usize| (at * 31 + at / 7) as u8).collect();
            for before in [0, 1, 0xDEAD_BEEF] {
                let continued = super::shifted(before, len) ^ crc32c::crc32c(&row);
                assert_eq!(continued, crc32c::crc32c_append(before, &row), "{len}");
            }
        }
    }
}
