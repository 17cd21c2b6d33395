//! Flattens operations. An answered operation becomes a list of steps: the operations of the
//! branches taken, nested ones included, each with its part of the reply. For any request, the puts
//! and deletes of all branches can be listed.

use std::collections::BTreeSet;

use detsim_record::{
    Blob, Body, Call, Compare, DeleteRange, History, KeyValue, Operation, Operator, Put, Range,
    RangeReply, Reply, Target, Txn, TxnOp, TxnOpReply, TxnReply,
};

use super::completion::{Completion, completion};
use crate::model::Span;

/// One step of an answered operation, with the revision in its header.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step<'a> {
    Range { range: &'a Range, reply: &'a RangeReply, revision: i64 },
    Put { put: &'a Put, prev_kv: Option<&'a KeyValue>, revision: i64 },
    Delete { delete: &'a DeleteRange, deleted: i64, prev_kvs: &'a [KeyValue], revision: i64 },
}

impl<'a> Step<'a> {
    /// The revision in the step's header.
    pub fn revision(&self) -> i64 {
        match self {
            Step::Range { revision, .. }
            | Step::Put { revision, .. }
            | Step::Delete { revision, .. } => *revision,
        }
    }

    /// Whether the step changed a key.
    pub fn is_change(&self) -> bool {
        match self {
            Step::Range { .. } => false,
            Step::Put { .. } => true,
            Step::Delete { deleted, .. } => *deleted > 0,
        }
    }

    /// The pairs that the step returned, and whether their values were omitted.
    pub fn kvs(&self) -> (&'a [KeyValue], bool) {
        match self {
            Step::Range { range, reply, .. } => (&reply.kvs, range.keys_only),
            Step::Put { prev_kv, .. } => (prev_kv.map_or(&[], std::slice::from_ref), false),
            Step::Delete { prev_kvs, .. } => (prev_kvs, false),
        }
    }
}

/// The ranges of a request, in whichever branch.
pub(crate) fn ranges(call: &Call) -> Vec<&Range> {
    fn of_txn(txn: &Txn) -> Vec<&Range> {
        let nested = txn.success.iter().chain(&txn.failure).flat_map(|op| match op {
            TxnOp::Range(range) => vec![range],
            TxnOp::Txn(txn) => of_txn(txn),
            TxnOp::Put(_) | TxnOp::DeleteRange(_) => Vec::new(),
        });
        nested.collect()
    }
    match call {
        Call::Range(range) => vec![range],
        Call::Txn(txn) => of_txn(txn),
        _ => Vec::new(),
    }
}

/// Steps in order. Most operations have only one, which needs no allocation.
#[derive(Clone, Debug, Default)]
pub(crate) struct Steps<'a> {
    first: Option<Step<'a>>,
    rest: Vec<Step<'a>>,
}

impl<'a> Steps<'a> {
    fn push(&mut self, step: Step<'a>) {
        match self.first {
            None => self.first = Some(step),
            Some(_) => self.rest.push(step),
        }
    }

    /// Iterates over the steps.
    pub fn iter(&self) -> impl Iterator<Item = &Step<'a>> + Clone {
        self.first.iter().chain(&self.rest)
    }
}

impl<'a> IntoIterator for Steps<'a> {
    type Item = Step<'a>;
    type IntoIter = std::iter::Chain<std::option::IntoIter<Step<'a>>, std::vec::IntoIter<Step<'a>>>;

    fn into_iter(self) -> Self::IntoIter {
        self.first.into_iter().chain(self.rest)
    }
}

/// All that an answered operation did.
#[derive(Clone, Debug, Default)]
pub(crate) struct Taken<'a> {
    /// The steps, in execution order.
    pub steps: Steps<'a>,
    /// The comparisons that held in the state before the operation.
    pub held: Vec<&'a Compare>,
}

/// What an operation did; nothing when it has no steps, or its reply is of another kind.
pub(crate) fn taken<'a>(call: &'a Call, reply: &'a Reply) -> Taken<'a> {
    let mut taken = Taken::default();
    let revision = reply.header.revision;
    match (call, &reply.body) {
        (Call::Range(range), Body::Range(reply)) => {
            taken.steps.push(Step::Range { range, reply, revision });
        }
        (Call::Put(put), Body::Put { prev_kv }) => {
            taken.steps.push(Step::Put { put, prev_kv: prev_kv.as_ref(), revision });
        }
        (Call::DeleteRange(delete), Body::DeleteRange { deleted, prev_kvs }) => {
            taken.steps.push(Step::Delete { delete, deleted: *deleted, prev_kvs, revision });
        }
        (Call::Txn(txn), Body::Txn(reply)) => taken.txn(txn, reply),
        _ => {}
    }
    taken
}

impl<'a> Taken<'a> {
    fn txn(&mut self, txn: &'a Txn, reply: &'a TxnReply) {
        if reply.succeeded {
            self.held.extend(&txn.compare);
        }
        let ops = if reply.succeeded { &txn.success } else { &txn.failure };
        for pair in ops.iter().zip(&reply.responses) {
            match pair {
                (TxnOp::Range(range), TxnOpReply::Range { revision, reply }) => {
                    self.steps.push(Step::Range { range, reply, revision: *revision });
                }
                (TxnOp::Put(put), TxnOpReply::Put { revision, prev_kv }) => {
                    let prev_kv = prev_kv.as_ref();
                    self.steps.push(Step::Put { put, prev_kv, revision: *revision });
                }
                (
                    TxnOp::DeleteRange(delete),
                    TxnOpReply::DeleteRange { revision, deleted, prev_kvs },
                ) => self.steps.push(Step::Delete {
                    delete,
                    deleted: *deleted,
                    prev_kvs,
                    revision: *revision,
                }),
                (TxnOp::Txn(nested), TxnOpReply::Txn(reply)) => self.txn(nested, reply),
                _ => {}
            }
        }
    }
}

/// The mod revision that a successful comparison implies for its key; 0 if the key is absent.
pub(crate) fn compared_version(compare: &Compare) -> Option<i64> {
    if compare.operator != Operator::Equal || !compare.range_end.is_empty() {
        return None;
    }
    match compare.target {
        Target::Mod(modified) => Some(modified),
        Target::Create(0) | Target::Version(0) => Some(0),
        _ => None,
    }
}

/// Whether a range reply lists every current key of its span, so that the others are absent.
pub(crate) fn is_whole(range: &Range, reply: &RangeReply) -> bool {
    let filters = [
        range.min_mod_revision,
        range.max_mod_revision,
        range.min_create_revision,
        range.max_create_revision,
        range.revision,
    ];
    filters.iter().all(|filter| *filter == 0) && !range.count_only && !reply.more
}

/// The first pair whose key an earlier one has too.
pub(crate) fn repeated(kvs: &[KeyValue]) -> Option<&KeyValue> {
    if kvs.is_sorted_by(|one, next| one.key < next.key) {
        return None;
    }
    let mut keys = BTreeSet::new();
    kvs.iter().find(|kv| !keys.insert(&kv.key))
}

/// Whether a transaction's reply shows that it changed a key.
pub(crate) fn has_changes(reply: &TxnReply) -> bool {
    reply.responses.iter().any(|response| match response {
        TxnOpReply::Range { .. } => false,
        TxnOpReply::Put { .. } => true,
        TxnOpReply::DeleteRange { deleted, .. } => *deleted > 0,
        TxnOpReply::Txn(reply) => has_changes(reply),
    })
}

/// A put that an operation asked for, in one of its branches.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt<'a> {
    pub put: &'a Put,
    /// The branch's number, in depth-first order; 0 is the outermost success branch.
    pub branch: usize,
    /// The comparisons on which the branch depends; of its own transaction only.
    pub guards: &'a [Compare],
}

/// All puts of a request, in all branches.
pub(crate) fn attempts(call: &Call) -> Vec<Attempt<'_>> {
    let mut found = Vec::new();
    each_attempt(call, &mut |attempt| found.push(attempt));
    found
}

/// Like `attempts`, but without allocating, for passes over all operations.
pub(crate) fn each_attempt<'a>(call: &'a Call, visit: &mut impl FnMut(Attempt<'a>)) {
    fn walk<'a>(txn: &'a Txn, branches: &mut usize, visit: &mut impl FnMut(Attempt<'a>)) {
        for (ops, guards) in [(&txn.success, &txn.compare[..]), (&txn.failure, &[])] {
            let branch = *branches;
            *branches += 1;
            for op in ops {
                match op {
                    TxnOp::Put(put) => visit(Attempt { put, branch, guards }),
                    TxnOp::Txn(nested) => walk(nested, branches, visit),
                    TxnOp::Range(_) | TxnOp::DeleteRange(_) => {}
                }
            }
        }
    }
    match call {
        Call::Put(put) => visit(Attempt { put, branch: 0, guards: &[] }),
        Call::Txn(txn) => walk(txn, &mut 0, visit),
        _ => {}
    }
}

/// The bytes of keys and values in each part of a request, in all branches.
pub(crate) fn payloads(call: &Call) -> Vec<usize> {
    fn walk(txn: &Txn, parts: &mut Vec<usize>) {
        for compare in &txn.compare {
            let value = if let Target::Value(value) = &compare.target { value.0.len() } else { 0 };
            parts.push(compare.key.0.len() + compare.range_end.0.len() + value);
        }
        for op in txn.success.iter().chain(&txn.failure) {
            parts.push(match op {
                TxnOp::Put(put) => put.key.0.len() + put.value.0.len(),
                TxnOp::Range(range) => range.key.0.len() + range.range_end.0.len(),
                TxnOp::DeleteRange(delete) => delete.key.0.len() + delete.range_end.0.len(),
                TxnOp::Txn(_) => 0,
            });
            if let TxnOp::Txn(nested) = op {
                walk(nested, parts);
            }
        }
    }
    let mut parts = Vec::new();
    match call {
        Call::Put(put) => parts.push(put.key.0.len() + put.value.0.len()),
        Call::DeleteRange(delete) => parts.push(delete.key.0.len() + delete.range_end.0.len()),
        Call::Txn(txn) => walk(txn, &mut parts),
        // Names and passwords, with room for their spelling.
        Call::Auth(_) | Call::Authenticate { .. } => parts.push(format!("{call:?}").len()),
        _ => {}
    }
    parts
}

/// The spans of keys that a request may delete, in all branches.
pub(crate) fn deletions(call: &Call) -> Vec<&DeleteRange> {
    fn walk<'a>(ops: &'a [TxnOp], found: &mut Vec<&'a DeleteRange>) {
        for op in ops {
            match op {
                TxnOp::DeleteRange(delete) => found.push(delete),
                TxnOp::Txn(nested) => {
                    walk(&nested.success, found);
                    walk(&nested.failure, found);
                }
                TxnOp::Range(_) | TxnOp::Put(_) => {}
            }
        }
    }
    let mut found = Vec::new();
    match call {
        Call::DeleteRange(delete) => found.push(delete),
        Call::Txn(txn) => {
            walk(&txn.success, &mut found);
            walk(&txn.failure, &mut found);
        }
        _ => {}
    }
    found
}

/// Whether the operation certainly had no effect.
pub(crate) fn had_no_effect(operation: &Operation) -> bool {
    matches!(completion(operation), Completion::Failed | Completion::Refused(_))
}

/// Keys that may be deleted: a delete request covers them, they were put with a lease, or a
/// restored snapshot shows either.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeletableKeys<'a> {
    deleted: BTreeSet<(&'a Blob, &'a Blob)>,
    single: BTreeSet<&'a Blob>,
}

impl<'a> DeletableKeys<'a> {
    /// Collects the deletable keys of a history.
    pub fn of(history: &'a History) -> DeletableKeys<'a> {
        let mut mortal = DeletableKeys::default();
        let restored =
            history.restored.iter().flat_map(|it| &it.content).flat_map(|it| it.changes.iter());
        mortal
            .single
            .extend(restored.filter(|it| it.is_delete || it.kv.lease != 0).map(|it| &it.kv.key));
        for operation in history.operations.iter().filter(|operation| !had_no_effect(operation)) {
            for delete in deletions(&operation.call) {
                match delete.range_end.is_empty() {
                    true => mortal.single.insert(&delete.key),
                    false => mortal.deleted.insert((&delete.key, &delete.range_end)),
                };
            }
            each_attempt(&operation.call, &mut |attempt| {
                if attempt.put.lease != 0 {
                    mortal.single.insert(&attempt.put.key);
                }
            });
        }
        mortal
    }

    /// Whether the key may be deleted.
    pub fn holds(&self, key: &Blob) -> bool {
        self.single.contains(key)
            || self.deleted.iter().any(|(first, end)| Span::new(first, end).holds(key))
    }
}

/// The elements of a value that is a list: `[3 1 4]`.
pub(crate) fn list(value: &Blob) -> Option<Vec<&[u8]>> {
    Some(items(value)?.collect())
}

/// Like `list`, but without allocating.
pub(crate) fn items(value: &Blob) -> Option<impl Iterator<Item = &[u8]>> {
    let inner = value.0.strip_prefix(b"[")?.strip_suffix(b"]")?;
    Some(inner.split(|byte| *byte == b' ').filter(|element| !element.is_empty()))
}
