//! Takes requests and their replies apart. A transaction has two branches and may nest other
//! transactions. These functions list either its parts in all branches, or the steps that it
//! executed.

use std::collections::BTreeSet;

use detsim_record::{
    Body, Call, Compare, DeleteRange, KeyValue, Operation, Operator, Part, Put, Range, RangeReply,
    Reply, Span, Target, Txn, TxnOp, TxnOpReply, TxnReply,
};

/// One operation of an answered request, with its part of the reply.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "the fields are those of etcd's messages")]
pub enum Step<'a> {
    Range { range: &'a Range, reply: &'a RangeReply },
    Put { put: &'a Put, prev_kv: Option<&'a KeyValue> },
    Delete { delete: &'a DeleteRange, deleted: i64, prev_kvs: &'a [KeyValue] },
}

impl<'a> Step<'a> {
    /// Whether the step changed a key.
    pub fn is_change(&self) -> bool {
        match self {
            Step::Range { .. } => false,
            Step::Put { .. } => true,
            Step::Delete { deleted, .. } => *deleted > 0,
        }
    }

    /// The pairs that the step returned.
    pub fn kvs(&self) -> &'a [KeyValue] {
        match self {
            Step::Range { reply, .. } => &reply.kvs,
            Step::Put { prev_kv, .. } => prev_kv.map_or(&[], std::slice::from_ref),
            Step::Delete { prev_kvs, .. } => prev_kvs,
        }
    }

    /// Whether the step returns its pairs without their values.
    pub fn omits_values(&self) -> bool {
        matches!(self, Step::Range { range, .. } if range.keys_only)
    }
}

/// What an answered request executed.
#[derive(Clone, Debug, Default)]
pub struct Taken<'a> {
    /// The steps, in the order of their execution.
    pub steps: Vec<Step<'a>>,
    /// The comparisons that held in the state before the request.
    pub held: Vec<&'a Compare>,
}

/// The steps that an operation executed. There are none unless it has succeeded.
pub fn taken(operation: &Operation) -> Taken<'_> {
    operation.reply().map(|reply| Taken::of(&operation.call, reply)).unwrap_or_default()
}

/// The revision of the store just before an operation took effect, if the operation succeeded.
///
/// The result may be too high for a request that is not about keys. For example, the reply to the
/// revoke of a lease does not show whether it has deleted keys, and so raised the revision.
pub fn revision_before(operation: &Operation) -> Option<i64> {
    let has_changed = taken(operation).steps.iter().any(Step::is_change);
    Some(operation.revision()? - i64::from(has_changed))
}

impl<'a> Taken<'a> {
    /// The steps that a request executed. There are none if the request is not about keys, or if
    /// the reply is of the wrong kind.
    pub fn of(call: &'a Call, reply: &'a Reply) -> Taken<'a> {
        let mut taken = Taken::default();
        match (call, &reply.body) {
            (Call::Range(range), Body::Range(reply)) => {
                taken.steps.push(Step::Range { range, reply })
            }
            (Call::Put(put), Body::Put { prev_kv }) => {
                taken.steps.push(Step::Put { put, prev_kv: prev_kv.as_ref() });
            }
            (Call::DeleteRange(delete), Body::DeleteRange { deleted, prev_kvs }) => {
                taken.steps.push(Step::Delete { delete, deleted: *deleted, prev_kvs });
            }
            (Call::Txn(txn), Body::Txn(reply)) => taken.txn(txn, reply),
            _ => {}
        }
        taken
    }

    /// Adds the steps of the branch that a transaction took. A response that is missing, or of the
    /// wrong kind, yields no step. `Answer::disagreement` is what finds such a reply wrong.
    fn txn(&mut self, txn: &'a Txn, reply: &'a TxnReply) {
        if reply.succeeded {
            self.held.extend(&txn.compare);
        }
        for pair in txn.branch(reply.succeeded).iter().zip(&reply.responses) {
            match pair {
                (TxnOp::Range(range), TxnOpReply::Range { reply, .. }) => {
                    self.steps.push(Step::Range { range, reply });
                }
                (TxnOp::Put(put), TxnOpReply::Put { prev_kv, .. }) => {
                    self.steps.push(Step::Put { put, prev_kv: prev_kv.as_ref() });
                }
                (TxnOp::DeleteRange(delete), TxnOpReply::DeleteRange { deleted, prev_kvs, .. }) => {
                    self.steps.push(Step::Delete { delete, deleted: *deleted, prev_kvs });
                }
                (TxnOp::Txn(nested), TxnOpReply::Txn(reply)) => self.txn(nested, reply),
                _ => {}
            }
        }
    }
}

/// Calls `edit` with each range that a request has executed and its reply, in order.
pub fn edit_ranges(call: &Call, body: &mut Body, edit: &mut impl FnMut(&Range, &mut RangeReply)) {
    fn walk(txn: &Txn, reply: &mut TxnReply, edit: &mut impl FnMut(&Range, &mut RangeReply)) {
        for pair in txn.branch(reply.succeeded).iter().zip(&mut reply.responses) {
            match pair {
                (TxnOp::Range(range), TxnOpReply::Range { reply, .. }) => edit(range, reply),
                (TxnOp::Txn(txn), TxnOpReply::Txn(reply)) => walk(txn, reply, edit),
                _ => {}
            }
        }
    }
    match (call, body) {
        (Call::Range(range), Body::Range(reply)) => edit(range, reply),
        (Call::Txn(txn), Body::Txn(reply)) => walk(txn, reply, edit),
        _ => {}
    }
}

/// The mod revision that a successful comparison implies for its key; 0 if the key is absent.
pub fn implied_mod_revision(compare: &Compare) -> Option<i64> {
    if compare.operator != Operator::Equal || !compare.range_end.is_empty() {
        return None;
    }
    match compare.target {
        Target::Mod(modified) => Some(modified),
        Target::Create(0) | Target::Version(0) => Some(0),
        _ => None,
    }
}

/// Whether a range filters its keys by their mod revisions or create revisions.
pub(crate) fn has_filters(range: &Range) -> bool {
    [
        range.min_mod_revision,
        range.max_mod_revision,
        range.min_create_revision,
        range.max_create_revision,
    ] != [0; 4]
}

/// Whether a range reply lists every current key of its span, so that an unlisted key does not
/// exist.
pub fn is_whole(range: &Range, reply: &RangeReply) -> bool {
    !has_filters(range) && range.revision == 0 && !range.count_only && !reply.more
}

/// The ranges of a request, in all branches.
pub fn ranges(call: &Call) -> impl Iterator<Item = &Range> {
    call.parts()
        .into_iter()
        .filter_map(|it| if let Part::Range(range) = it { Some(range) } else { None })
}

/// The puts of a request, in all branches.
pub fn puts(call: &Call) -> impl Iterator<Item = &Put> {
    call.parts().into_iter().filter_map(|it| if let Part::Put(put) = it { Some(put) } else { None })
}

/// The bytes of a put's key and value.
pub fn put_bytes(put: &Put) -> usize {
    put.key.0.len() + put.value.0.len()
}

/// The spans of keys that a request may delete, in all branches.
pub fn deletions(call: &Call) -> impl Iterator<Item = Span<'_>> {
    call.parts().into_iter().filter_map(|part| match part {
        Part::Delete(delete) => Some(delete.span()),
        _ => None,
    })
}

/// The leases to which a request's puts attach keys, in all branches.
pub fn leases_of(call: &Call) -> BTreeSet<i64> {
    puts(call).map(|put| put.lease).filter(|lease| *lease != 0).collect()
}

/// Whether a full database refuses the request.
pub fn takes_space(call: &Call) -> bool {
    call.may_put() || matches!(call, Call::LeaseGrant { .. })
}

/// The bytes of keys and values in each part of a request.
pub fn payloads(call: &Call) -> Vec<usize> {
    if let Call::Auth(_) | Call::Authenticate { .. } = call {
        // The debug text contains the names and passwords, so its length is an upper bound.
        return vec![format!("{call:?}").len()];
    }
    let bytes = |part| match part {
        Part::Put(put) => put_bytes(put),
        Part::Compare(Compare { key, range_end, target: Target::Value(value), .. }) => {
            key.0.len() + range_end.0.len() + value.0.len()
        }
        Part::Compare(Compare { key, range_end, .. })
        | Part::Range(Range { key, range_end, .. })
        | Part::Delete(DeleteRange { key, range_end, .. }) => key.0.len() + range_end.0.len(),
    };
    call.parts().into_iter().map(bytes).collect()
}

#[cfg(test)]
mod tests {
    use detsim_record::Blob;

    use super::*;

    #[test]
    fn a_comparison_of_values_also_carries_the_end_of_its_range() {
        let compare = Compare {
            key: Blob::text("a"),
            range_end: Blob::text("zz"),
            operator: Operator::Equal,
            target: Target::Value(Blob::text("four")),
        };
        let txn = Txn { compare: vec![compare], ..Txn::default() };
        assert_eq!(payloads(&Call::Txn(txn.into())), [7]);
    }
}
