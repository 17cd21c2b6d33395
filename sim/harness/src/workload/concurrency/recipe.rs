//! The requests of etcd's lock and election recipes. Each contender puts a leased key under a
//! shared prefix. The key with the lowest create revision wins, and that revision is the fencing
//! token.

use detsim_record::{
    Blob, Call, Compare, DeleteRange, Operator, Put, Range, SortOrder, SortTarget, Target, Txn,
    TxnOp, Watch,
};

use crate::workload::generator::prefix_end;

/// Which recipe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Recipe {
    /// The contender's key has no value; entering also reads the owner.
    Lock,
    /// The contender's key holds what it proclaims.
    Election,
}

/// A contender's key and its create revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Token {
    pub key: Blob,
    pub create_revision: i64,
}

/// The key of the contender with this lease.
pub(super) fn contender(name: &str, lease: i64) -> Blob {
    let sign = if lease < 0 { "-" } else { "" };
    Blob::text(&format!("{name}/{sign}{:x}", lease.unsigned_abs()))
}

/// Up to `limit` contenders, the owner first.
pub(super) fn contenders(name: &str, limit: i64) -> Range {
    let key = Blob::text(&format!("{name}/"));
    Range {
        range_end: prefix_end(&key),
        key,
        limit,
        sort_order: SortOrder::Ascend,
        sort_target: SortTarget::Create,
        ..Range::default()
    }
}

/// Reads the contender's immediate predecessor.
pub(super) fn predecessor(name: &str, token: &Token) -> Call {
    Call::Range(Range {
        sort_order: SortOrder::Descend,
        max_create_revision: token.create_revision - 1,
        ..contenders(name, 1)
    })
}

/// Creates the contender's key, or reads it if it exists.
pub(super) fn enter(recipe: Recipe, name: &str, lease: i64, value: Blob) -> Call {
    let key = contender(name, lease);
    let put = Put { key: key.clone(), value, lease, ..Put::default() };
    let mut success = vec![TxnOp::Put(put)];
    let mut failure = vec![TxnOp::Range(get(&key))];
    if recipe == Recipe::Lock {
        success.push(TxnOp::Range(contenders(name, 1)));
        failure.push(TxnOp::Range(contenders(name, 1)));
    }
    txn(created(&key, 0), success, failure)
}

/// A write that takes effect only while the token is valid.
pub(super) fn fenced(token: &Token, put: Put) -> Call {
    let failure = vec![TxnOp::Range(get(&token.key))];
    txn(created(&token.key, token.create_revision), vec![TxnOp::Put(put)], failure)
}

/// Deletes the contender's key; in an election, only if the token is still valid.
pub(super) fn leave(recipe: Recipe, token: &Token) -> Call {
    let delete = DeleteRange { key: token.key.clone(), ..DeleteRange::default() };
    match recipe {
        Recipe::Lock => Call::DeleteRange(delete),
        Recipe::Election => txn(
            created(&token.key, token.create_revision),
            vec![TxnOp::DeleteRange(delete)],
            Vec::new(),
        ),
    }
}

/// The next change of a key after a revision.
pub(super) fn await_change(key: &Blob, after: i64) -> Call {
    Call::Watch(Watch { key: key.clone(), start_revision: after + 1, ..Watch::default() })
}

/// A get of one key.
pub(super) fn get(key: &Blob) -> Range {
    Range { key: key.clone(), ..Range::default() }
}

fn created(key: &Blob, create_revision: i64) -> Compare {
    Compare {
        key: key.clone(),
        range_end: Blob::default(),
        operator: Operator::Equal,
        target: Target::Create(create_revision),
    }
}

fn txn(compare: Compare, success: Vec<TxnOp>, failure: Vec<TxnOp>) -> Call {
    Call::Txn(Box::new(Txn { compare: vec![compare], success, failure }))
}
