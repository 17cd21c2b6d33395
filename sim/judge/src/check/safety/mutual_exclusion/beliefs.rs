//! A client believes that it holds a lock or leadership from the reply that grants it until the
//! client releases it or learns of its loss. Overlapping beliefs are counted but are not findings.

use std::collections::BTreeMap;

use detsim_record::{Blob, Body, Call, ClientId, History, Operation, Outcome, Time, TxnOp};

use super::facts::{Facts, Tenure};

/// Counts of overlapping beliefs and unfenced writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Seen {
    /// Pairs of beliefs in one contest that overlap.
    pub overlaps: usize,
    /// Plain puts by clients that still believed they were the owner after their token had ended.
    pub unfenced: usize,
}

struct Belief<'t, 'a> {
    tenure: &'t Tenure<'a>,
    client: ClientId,
    from: Time,
    to: Time,
}

/// Counts overlapping beliefs and unfenced writes.
pub(super) fn count(history: &History, facts: &Facts<'_>) -> Seen {
    let mut seen = Seen::default();
    if facts.tenures.is_empty() {
        return seen;
    }
    let by_client = by_client(history);
    let entrants: BTreeMap<(&Blob, i64), ClientId> = facts
        .entered
        .iter()
        .filter_map(|(operation, token)| Some(((own_key(operation)?, *token), operation.client)))
        .collect();
    // When each client first saw no contender up to a token.
    let mut won = BTreeMap::new();
    for it in facts.vacancies.iter().filter(|it| it.from == 0) {
        let first = won.entry((&it.prefix, it.operation.client, it.to)).or_insert(Time::NEVER);
        *first = it.operation.completed.min(*first);
    }
    let mut beliefs: Vec<Belief<'_, '_>> = Vec::new();
    for tenure in &facts.tenures {
        let Some(&client) = entrants.get(&(&tenure.key, tenure.create_revision)) else { continue };
        let Some(&from) = won.get(&(&tenure.prefix, client, tenure.create_revision - 1)) else {
            continue;
        };
        let own = by_client.get(&client).map_or(&[][..], Vec::as_slice);
        let to = own.iter().find(|op| op.invoked >= from && gives_up(op, &tenure.key));
        // A client gets a new id after an unknown outcome, so its last operation ends the belief.
        let last = own.last().map_or(from, |op| op.completed.min(history.ended));
        let to = to.map_or(last, |op| op.invoked);
        beliefs.push(Belief { tenure, client, from, to });
    }
    for belief in &beliefs {
        let Some((end, _)) = facts.end_of(belief.tenure) else { continue };
        let own = by_client.get(&belief.client).map_or(&[][..], Vec::as_slice);
        let late = own.iter().filter(|op| {
            op.invoked >= belief.from && op.completed <= belief.to && put_at(op) >= Some(end)
        });
        seen.unfenced += late.count();
    }
    beliefs.sort_by_key(|belief| (&belief.tenure.prefix, belief.from));
    let mut latest: Option<(&Blob, Time)> = None;
    for belief in &beliefs {
        let same = latest.filter(|(prefix, _)| **prefix == belief.tenure.prefix);
        seen.overlaps += usize::from(same.is_some_and(|(_, to)| to > belief.from));
        let to = same.map_or(belief.to, |(_, to)| to.max(belief.to));
        latest = Some((&belief.tenure.prefix, to));
    }
    seen
}

fn by_client(history: &History) -> BTreeMap<ClientId, Vec<&Operation>> {
    let mut by_client: BTreeMap<ClientId, Vec<&Operation>> = BTreeMap::new();
    for operation in &history.operations {
        by_client.entry(operation.client).or_default().push(operation);
    }
    by_client
}

/// The contender key with which an operation entered a contest.
fn own_key(operation: &Operation) -> Option<&Blob> {
    match &operation.call {
        Call::Txn(txn) => txn.compare.first().map(|compare| &compare.key),
        _ => None,
    }
}

/// The revision of an acknowledged plain put.
fn put_at(operation: &Operation) -> Option<i64> {
    match (&operation.call, &operation.outcome) {
        (Call::Put(_), Some(Outcome::Ok(reply))) => Some(reply.header.revision),
        _ => None,
    }
}

/// Whether the client releases its key, learns that it lost the key, or starts over.
fn gives_up(operation: &Operation, key: &Blob) -> bool {
    match &operation.call {
        Call::DeleteRange(delete) => delete.key == *key,
        Call::LeaseGrant { .. } | Call::LeaseRevoke { .. } => true,
        Call::Txn(txn) => {
            let deletes = |op: &TxnOp| matches!(op, TxnOp::DeleteRange(d) if d.key == *key);
            let is_reported = match &operation.outcome {
                Some(Outcome::Ok(reply)) => {
                    matches!(&reply.body, Body::Txn(body) if !body.succeeded)
                }
                _ => false,
            };
            let is_own = txn.compare.iter().any(|compare| compare.key == *key);
            is_own && (txn.success.iter().any(deletes) || is_reported)
        }
        _ => false,
    }
}
