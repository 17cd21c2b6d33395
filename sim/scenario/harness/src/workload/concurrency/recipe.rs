//! The requests of etcd's lock and election recipes. Each contender puts a leased key under a
//! shared prefix. The key with the lowest create revision wins, and that revision is the fencing
//! token.

use detsim_record::{
    Blob, Call, Compare, DeleteRange, Put, Range, SortOrder, SortTarget, Target, TxnOp, Watch,
};

use crate::workload::write_or_read;

/// One of the two algorithms in etcd's `concurrency` package.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recipe {
    /// The contender's key has no value; entering also reads the owner.
    Lock,
    /// The contender's key holds what it proclaims.
    Election,
}

/// A contender's key and its create revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    pub key: Blob,
    pub create_revision: i64,
}

/// The key of the contender with this lease. As in etcd's client, it ends with the lease ID as Go's
/// `%x` prints it, which is with a sign.
pub fn contender(name: &str, lease: i64) -> Blob {
    let sign = if lease < 0 { "-" } else { "" };
    Blob::text(&format!("{name}/{sign}{:x}", lease.unsigned_abs()))
}

/// Reads up to `limit` contenders, with the owner first. A limit of 0 reads all of them.
pub fn contenders(name: &str, limit: i64) -> Range {
    Range {
        limit,
        sort_order: SortOrder::Ascend,
        sort_target: SortTarget::Create,
        ..Range::with_prefix(&Blob::text(&format!("{name}/")))
    }
}

/// Reads the contender's immediate predecessor.
pub fn predecessor(name: &str, token: &Token) -> Call {
    Call::Range(Range {
        sort_order: SortOrder::Descend,
        max_create_revision: token.create_revision - 1,
        ..contenders(name, 1)
    })
}

/// Creates the contender's key, or reads it if it exists.
pub fn enter(recipe: Recipe, name: &str, lease: i64, value: Blob) -> Call {
    let key = contender(name, lease);
    let put = Put { key: key.clone(), value, lease, ..Put::default() };
    let mut success = vec![TxnOp::Put(put)];
    let mut failure = vec![TxnOp::Range(Range::get(key.clone()))];
    if recipe == Recipe::Lock {
        success.push(TxnOp::Range(contenders(name, 1)));
        failure.push(TxnOp::Range(contenders(name, 1)));
    }
    Call::txn(vec![Compare::equal(key, Target::Create(0))], success, failure)
}

/// A write that takes effect only while the token is valid.
pub fn fenced(token: &Token, put: Put) -> Call {
    write_or_read(&token.key, Target::Create(token.create_revision), TxnOp::Put(put))
}

/// Deletes the contender's key; in an election, only if the token is still valid.
pub fn leave(recipe: Recipe, token: &Token) -> Call {
    let delete = DeleteRange::key(token.key.clone());
    match recipe {
        Recipe::Lock => Call::DeleteRange(delete),
        Recipe::Election => {
            let fence = Compare::equal(token.key.clone(), Target::Create(token.create_revision));
            Call::txn(vec![fence], vec![TxnOp::DeleteRange(delete)], Vec::new())
        }
    }
}

/// A watch for the next change of a key after a revision.
pub fn await_change(key: &Blob, after: i64) -> Call {
    Call::Watch(Watch { key: key.clone(), start_revision: after + 1, ..Watch::default() })
}
