//! The search's input: required operations, with their intervals and the revisions that their
//! replies allow, and optional operations, which may or may not have taken effect.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use detsim_record::{
    Body, Call, History, Moment, Operation, Put, Reply, Rule, Time, TxnOp, UNRECORDED,
};

use crate::check::report::{Evidence, Violation};
use crate::check::support::agreement::Disagreement;
use crate::check::support::completion::{Completion, completion, resolved};
use crate::check::support::describe;
use crate::check::support::steps::has_changes;
use crate::check::support::steps::ranges;
use crate::check::support::unrecorded::ENDLESS_TTL_S;
use crate::model::{Model, Refusal};

/// What an operation's outcome implies about the state it ran in.
#[derive(Clone, Copy, Debug)]
pub(super) enum Claim<'a> {
    /// The operation returned this reply.
    Reply(&'a Reply),
    /// The operation was refused for this reason.
    Refusal(Refusal),
    /// The outcome is unknown.
    None,
}

/// An operation to place.
#[derive(Clone, Debug)]
pub(super) struct Item<'a> {
    /// The operation; `None` for the expiry of a lease or an automatic compaction.
    pub operation: Option<&'a Operation>,
    /// The request.
    pub call: Call,
    /// The observed outcome.
    pub claim: Claim<'a>,
    /// The earliest time at which the operation can take effect.
    pub invoked: Moment,
    /// The latest time at which the operation can take effect.
    pub returned: Moment,
    /// The expected time of the effect: for an expiry, the last renewal plus the TTL.
    pub due: Time,
    /// The lowest and highest revision that the store can have had just before the operation.
    pub met: (i64, i64),
}

impl Item<'_> {
    /// A description for findings.
    pub fn describe(&self) -> String {
        match self.operation {
            Some(operation) => describe::operation(operation),
            None => format!("the expiry of a lease ({})", describe::call(&self.call)),
        }
    }

    /// Why the current state contradicts the claim, if it does. `result` is the model's result for
    /// the call.
    pub fn mismatch(
        &self,
        model: &Model,
        result: &Result<crate::model::Answer, Refusal>,
    ) -> Option<Disagreement> {
        let wrong = |text| Some(Disagreement { rule: Rule::WrongReply, text });
        match (self.claim, result) {
            (Claim::Reply(reply), Ok(answer)) => {
                crate::check::support::agreement::disagreement(&self.call, answer, reply)
            }
            (Claim::Reply(_), Err(refusal)) => {
                wrong(format!("it succeeded, but should have failed with: {}", refusal.text()))
            }
            (Claim::Refusal(refusal), Err(first))
                if refusal == *first || model.refusals(&self.call).contains(&refusal) =>
            {
                None
            }
            (Claim::Refusal(refusal), _) => {
                wrong(format!("it failed with an error that does not apply: {}", refusal.text()))
            }
            (Claim::None, _) => None,
        }
    }
}

/// The history's operations, classified for the search.
pub(super) struct Items<'a> {
    /// Operations that must be placed, in invocation order.
    pub required: Vec<Item<'a>>,
    /// Operations that may be placed, in invocation order.
    pub optional: Vec<Item<'a>>,
    /// Outcomes that no state can explain.
    pub impossible: Vec<Violation>,
}

/// Classifies the history's operations.
pub(super) fn items(history: &History) -> Items<'_> {
    let mut items = Items { required: Vec::new(), optional: Vec::new(), impossible: Vec::new() };
    let empty = Model::new(&history.settings);
    let kept = kept_alive(history);
    for operation in &history.operations {
        if !operation.call.is_mutation() && !operation.call.is_linearizable_read() {
            continue;
        }
        let stateless = empty.refusals(&operation.call).into_iter().find(|r| r.is_static());
        match (completion(operation), stateless) {
            (Completion::Failed, _) | (Completion::Unknown, Some(_)) => {}
            (Completion::Refused(refusal), Some(expected)) if refusal == expected => {}
            (Completion::Answered(_) | Completion::Refused(_), Some(expected)) => {
                let text = format!("it should have failed with {:?}", expected.text());
                items.impossible.push(impossible(operation, &text));
            }
            (Completion::Refused(refusal), None) if refusal.is_static() => {
                let text =
                    format!("it failed with an error that does not apply: {}", refusal.text());
                items.impossible.push(impossible(operation, &text));
            }
            (Completion::Answered(reply), None) => {
                items.expiry(operation, &kept);
                items.required.push(required(operation, Claim::Reply(reply), met(reply)));
            }
            (Completion::Refused(refusal), None) => {
                let claim = Claim::Refusal(refusal);
                items.required.push(required(operation, claim, (i64::MIN, i64::MAX)));
            }
            (Completion::Unknown, None) => {
                if operation.call.is_mutation()
                    && let Some(call) = resolved(operation)
                {
                    items.expiry(operation, &kept);
                    items.optional.push(optional(Some(operation), call, operation.invocation()));
                }
            }
        }
    }
    let inherited = history.initial().into_iter().flat_map(|it| &it.leases);
    items.optional.extend(
        inherited.map(|&(id, _)| optional(None, Call::LeaseRevoke { id }, Moment::default())),
    );
    if let Some(since) = history.automatic_compaction_since() {
        let compact = |revision| Call::Compact { revision, physical: false };
        let shown = shown_compactions(history).into_iter();
        items.optional.extend(shown.map(|it| optional(None, compact(it), Moment::first(since))));
    }
    items.required.sort_by_cached_key(|item| item.invoked);
    items.optional.sort_by_cached_key(|item| item.invoked);
    items
}

/// The revisions of the compactions that would explain what clients were told. A server that
/// compacts by itself leaves no operation in the history.
fn shown_compactions(history: &History) -> BTreeSet<i64> {
    let cancellations = history.watched.iter().map(|it| it.message.compact_revision);
    let mut shown: BTreeSet<i64> = cancellations.collect();
    for operation in &history.operations {
        match &operation.call {
            _ if completion(operation) != Completion::Refused(Refusal::Compacted) => {}
            Call::Compact { revision, .. } => shown.extend([(*revision).max(1)]),
            call => shown.extend(ranges(call).iter().map(|it| it.revision.saturating_add(1))),
        }
    }
    shown.split_off(&1)
}

impl Items<'_> {
    /// Adds a granted lease's expiry, which may happen at any time but is expected at its deadline.
    fn expiry(&mut self, operation: &Operation, kept: &BTreeMap<i64, Time>) {
        if let Some(Call::LeaseGrant { id, ttl_s }) = resolved(operation)
            && ttl_s != ENDLESS_TTL_S
        {
            let since =
                kept.get(&id).map_or(operation.invoked, |kept| operation.invoked.max(*kept));
            let due = since.after(Duration::from_secs(u64::try_from(ttl_s).unwrap_or(0)));
            let call = Call::LeaseRevoke { id };
            self.optional.push(Item { due, ..optional(None, call, operation.invocation()) });
        }
    }
}

/// The invocation time of each lease's last answered keep-alive.
fn kept_alive(history: &History) -> BTreeMap<i64, Time> {
    let mut kept = BTreeMap::new();
    for operation in &history.operations {
        if let (&Call::LeaseKeepAlive { id }, Completion::Answered(_)) =
            (&operation.call, completion(operation))
        {
            let last: &mut Time = kept.entry(id).or_default();
            *last = operation.invoked.max(*last);
        }
    }
    kept
}

fn required<'a>(operation: &'a Operation, claim: Claim<'a>, met: (i64, i64)) -> Item<'a> {
    let call = resolved(operation).unwrap_or_else(|| operation.call.clone());
    let (invoked, returned) = (operation.invocation(), operation.completion());
    Item { operation: Some(operation), call, claim, invoked, returned, due: invoked.at, met }
}

fn optional(operation: Option<&Operation>, call: Call, invoked: Moment) -> Item<'_> {
    let met = (i64::MIN, i64::MAX);
    Item {
        operation,
        call,
        claim: Claim::None,
        invoked,
        returned: Moment::NEVER,
        due: invoked.at,
        met,
    }
}

fn impossible(operation: &Operation, text: &str) -> Violation {
    Violation {
        rule: Rule::WrongReply,
        evidence: Evidence::of(&[operation]),
        explanation: format!("{}: {text}", describe::operation(operation)),
    }
}

/// The range of revisions that the reply allows for the state before the operation.
pub(super) fn met(reply: &Reply) -> (i64, i64) {
    let after = reply.header.revision;
    let before = match &reply.body {
        _ if after == UNRECORDED => return (i64::MIN, i64::MAX),
        Body::Put { .. } => after - 1,
        Body::DeleteRange { deleted, .. } => after - i64::from(*deleted > 0),
        Body::Txn(reply) => after - i64::from(has_changes(reply)),
        Body::LeaseRevoke => return (after - 1, after),
        // A compaction reply carries the revision at the time it is sent.
        Body::Compact => return (i64::MIN, after),
        _ => after,
    };
    (before, before)
}

/// Calls `visit` with every put that the call may do.
pub(super) fn puts<'a>(call: &'a Call, visit: &mut impl FnMut(&'a Put)) {
    fn branch<'a>(ops: &'a [TxnOp], visit: &mut impl FnMut(&'a Put)) {
        for op in ops {
            match op {
                TxnOp::Put(put) => visit(put),
                TxnOp::Txn(txn) => {
                    branch(&txn.success, visit);
                    branch(&txn.failure, visit);
                }
                TxnOp::Range(_) | TxnOp::DeleteRange(_) => {}
            }
        }
    }
    match call {
        Call::Put(put) => visit(put),
        Call::Txn(txn) => {
            branch(&txn.success, visit);
            branch(&txn.failure, visit);
        }
        _ => {}
    }
}

/// State that can change without a new revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resource {
    /// Whether this lease exists.
    Lease(i64),
    /// The compact revision.
    Compaction,
}

/// Whether the call's outcome depends on the resource or changes it.
pub(super) fn touches(call: &Call, resource: Resource) -> bool {
    fn branch(ops: &[TxnOp], resource: Resource) -> bool {
        ops.iter().any(|op| match (op, resource) {
            (TxnOp::Put(put), Resource::Lease(id)) => put.lease == id,
            (TxnOp::Range(range), Resource::Compaction) => range.revision != 0,
            (TxnOp::Txn(txn), _) => {
                branch(&txn.success, resource) || branch(&txn.failure, resource)
            }
            _ => false,
        })
    }
    match (call, resource) {
        (Call::Put(put), Resource::Lease(id)) => put.lease == id,
        (Call::LeaseGrant { id, .. } | Call::LeaseRevoke { id }, Resource::Lease(other)) => {
            *id == other
        }
        (Call::Range(range), Resource::Compaction) => range.revision != 0,
        (Call::Compact { .. }, Resource::Compaction) => true,
        (Call::Txn(txn), _) => branch(&txn.success, resource) || branch(&txn.failure, resource),
        _ => false,
    }
}

/// The resource that a call changes when it takes no revision.
pub(super) fn resource(call: &Call) -> Option<Resource> {
    match call {
        Call::LeaseGrant { id, .. } | Call::LeaseRevoke { id } => Some(Resource::Lease(*id)),
        Call::Compact { .. } => Some(Resource::Compaction),
        _ => None,
    }
}
