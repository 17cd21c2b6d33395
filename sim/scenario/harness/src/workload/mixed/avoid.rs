//! Lets a scenario exclude requests that trigger a known bug of etcd, which would mask other bugs.
//! Such a request is generated and then rewritten, so all other random choices stay the same.

use detsim_record::{Blob, Call, DeleteRange, Range, Txn, TxnOp};

/// The values of `avoid=`.
pub const WORDS: &[&str] =
    &["nothing", PAST_IN_TXN, KEYS_ONLY, COMPACT_ZERO, NEGATIVE_STREAM, EMPTY_STORE];

const PAST_IN_TXN: &str = "past-in-txn";
const KEYS_ONLY: &str = "keys-only";
const COMPACT_ZERO: &str = "compact-zero";
const NEGATIVE_STREAM: &str = "negative-stream";

/// The value of `avoid=` with which no deletion removes [`ANCHOR`].
pub const EMPTY_STORE: &str = "empty-store";

/// A key that sorts before those of all workloads. Once it is put, the store is never empty.
pub const ANCHOR: &str = "-anchor";

/// The kinds of requests that the workload must not send.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Avoid {
    /// Reads at given revisions in transactions that write.
    past_in_txn: bool,
    /// Reads of keys without their values.
    keys_only: bool,
    /// Compactions at revision 0.
    compact_zero: bool,
    /// Streamed ranges at negative revisions.
    negative_stream: bool,
    /// Deletions of all keys, which would include the anchor.
    empty_store: bool,
}

impl Avoid {
    /// Parses the values of `avoid=`.
    pub fn of(words: &[String]) -> Avoid {
        let has = |word: &str| words.iter().any(|given| given == word);
        Avoid {
            past_in_txn: has(PAST_IN_TXN),
            keys_only: has(KEYS_ONLY),
            compact_zero: has(COMPACT_ZERO),
            negative_stream: has(NEGATIVE_STREAM),
            empty_store: has(EMPTY_STORE),
        }
    }

    /// Whether a range may be sent as a stream.
    pub fn may_stream(self, range: &Range) -> bool {
        !self.negative_stream || range.revision >= 0
    }

    /// Strips the avoided options from a call.
    pub fn sanitize(mut self, mut call: Call) -> Call {
        // Reads at given revisions are avoided only in transactions that write. `self` is a copy,
        // so this narrows the setting for this call alone.
        self.past_in_txn &= matches!(&call, Call::Txn(txn) if !txn.has_only_ranges());
        match &mut call {
            Call::Range(range) => self.range(range),
            Call::DeleteRange(delete) => self.delete(delete),
            Call::Compact { revision: revision @ 0, .. } if self.compact_zero => *revision = 1,
            Call::Txn(txn) => self.txn(txn),
            _ => {}
        }
        call
    }

    fn txn(self, txn: &mut Txn) {
        for op in txn.success.iter_mut().chain(&mut txn.failure) {
            match op {
                TxnOp::Range(range) => self.range(range),
                TxnOp::Txn(inner) => self.txn(inner),
                TxnOp::DeleteRange(delete) => self.delete(delete),
                TxnOp::Put(_) => {}
            }
        }
    }

    fn delete(self, delete: &mut DeleteRange) {
        if self.empty_store && delete.key == Blob::UNBOUNDED {
            // The range starts at the lowest key. It is moved to the first key after the anchor.
            delete.key = Blob::text(&format!("{ANCHOR}\0"));
        }
    }

    fn range(self, range: &mut Range) {
        range.keys_only &= !self.keys_only;
        if self.past_in_txn {
            range.revision = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compaction_at_zero_becomes_one_at_the_first_revision() {
        let at = |revision| Call::Compact { revision, physical: false };
        let avoid = Avoid::of(&["compact-zero".to_owned()]);
        assert_eq!([0, 2].map(|it| avoid.sanitize(at(it))), [at(1), at(2)]);
        assert_eq!(Avoid::default().sanitize(at(0)), at(0));
    }

    #[test]
    fn a_deletion_of_all_keys_spares_the_anchor() {
        let from = |key: &str| {
            let key = Blob::text(key);
            let range_end = Blob::UNBOUNDED;
            Call::DeleteRange(DeleteRange { key, range_end, prev_kv: false })
        };
        let avoid = Avoid::of(&[EMPTY_STORE.to_owned()]);
        assert_eq!(["\0", "m"].map(|it| avoid.sanitize(from(it))), ["-anchor\0", "m"].map(from));
        assert_eq!(Avoid::default().sanitize(from("\0")), from("\0"));
    }
}
