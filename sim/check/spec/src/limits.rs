//! The limits that detcd has and etcd lacks, as far as they refuse a request
//! (`docs/running-detcd.md`). The model is that of etcd, so it does not refuse such a request.

use detsim_record::{Call, History, Operation, ServerProcess, Txn, TxnOp};

/// The error of detcd's gateway for a JSON body with more than 20,000 values.
pub const TOO_MANY_VALUES: &str = "too many values in a body";

/// The most levels of transactions, counting the outermost.
const NESTED_MAX: usize = 129;

/// A transaction may have the square of `--max-txn-ops` in comparisons and operations, nested ones
/// included. A lower flag counts as this value.
const TXN_OPS_MIN: usize = 128;

/// A JSON body with this many comparisons and operations has fewer values than the gateway allows.
/// A range, which has the most fields, takes 16.
const JSON_OPS_SAFE: usize = 20_000 / 16;

/// How many calls may wait until a member has applied the logins that issued their tokens.
const TOKEN_WAITERS_MAX: usize = 1_000;

/// Whether a process is detcd, and may refuse the call for having too many operations although
/// `--max-txn-ops` allows it.
pub fn exceeds_own_limit(process: &ServerProcess, call: &Call) -> bool {
    let Call::Txn(txn) = call else { return false };
    let size_max = process.settings.max_txn_ops.max(TXN_OPS_MIN).saturating_pow(2);
    process.release.is_none() && (depth(txn) > NESTED_MAX || size(txn) > size_max)
}

/// Whether a process is detcd, and may refuse the call with [`TOO_MANY_VALUES`].
pub fn may_have_too_many_values(process: &ServerProcess, call: &Call) -> bool {
    process.release.is_none() && matches!(call, Call::Txn(txn) if size(txn) >= JSON_OPS_SAFE)
}

/// Whether an operation's member is detcd, and had so many other calls open that it may have
/// checked the operation's token without waiting for the login that issued it.
pub fn may_skip_token_wait(history: &History, operation: &Operation) -> bool {
    let is_open = |other: &&Operation| !other.precedes(operation) && !operation.precedes(other);
    history.process_of(operation).is_some_and(|process| process.release.is_none())
        && history.sent_to(operation.member).filter(is_open).count() > TOKEN_WAITERS_MAX
}

/// How many transactions are nested in a call, at any level.
pub(crate) fn nested_count(call: &Call) -> usize {
    fn count(txn: &Txn) -> usize {
        nested(txn).map(|inner| 1 + count(inner)).sum()
    }
    if let Call::Txn(txn) = call { count(txn) } else { 0 }
}

fn nested(txn: &Txn) -> impl Iterator<Item = &Txn> {
    txn.operations().filter_map(|op| if let TxnOp::Txn(inner) = op { Some(inner) } else { None })
}

fn depth(txn: &Txn) -> usize {
    1 + nested(txn).map(depth).max().unwrap_or(0)
}

fn size(txn: &Txn) -> usize {
    txn.compare.len() + txn.operations().count() + nested(txn).map(size).sum::<usize>()
}
