//! Requests that a script can exclude, so that a known server bug does not mask other findings.
//! They are rewritten after being drawn, so no other draw changes.

use detsim_record::{Call, Range, Txn, TxnOp};

use crate::model::is_read_only;

/// The values of `avoid=`.
pub(super) const WORDS: &[&str] = &["nothing", "past-in-txn", "keys-only"];

/// What to avoid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Avoid {
    /// Reads at given revisions in transactions that write.
    past_in_txn: bool,
    /// Reads of keys without their values.
    keys_only: bool,
}

impl Avoid {
    /// Parses the values of `avoid=`.
    pub(super) fn of(words: &[String]) -> Avoid {
        let has = |word: &str| words.iter().any(|given| given == word);
        Avoid { past_in_txn: has("past-in-txn"), keys_only: has("keys-only") }
    }

    /// Strips the avoided options from a call.
    pub(super) fn sanitize(self, mut call: Call) -> Call {
        match &mut call {
            Call::Range(range) => self.range(range, false),
            Call::Txn(txn) => {
                let is_writing = !is_read_only(txn);
                self.txn(txn, is_writing);
            }
            _ => {}
        }
        call
    }

    fn txn(self, txn: &mut Txn, is_writing: bool) {
        for op in txn.success.iter_mut().chain(&mut txn.failure) {
            match op {
                TxnOp::Range(range) => self.range(range, is_writing),
                TxnOp::Txn(inner) => self.txn(inner, is_writing),
                TxnOp::Put(_) | TxnOp::DeleteRange(_) => {}
            }
        }
    }

    fn range(self, range: &mut Range, is_beside_writes: bool) {
        range.keys_only &= !self.keys_only;
        if self.past_in_txn && is_beside_writes {
            range.revision = 0;
        }
    }
}
