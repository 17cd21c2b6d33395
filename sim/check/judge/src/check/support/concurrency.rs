//! Members implement the `Lock` and `Election` services with internal transactions and ranges. This
//! module adds those requests to the history, so that key-value checkers can account for their
//! writes. An added request's outcome is unknown unless the service's response implies it.

use std::collections::BTreeMap;

use detsim_record::{
    Blob, Body, Call, ClientId, Command, Compare, ConcurrencyCall, DeleteRange, History, Internals,
    KeyValue, OpId, Operation, Operator, Outcome, Put, Range, RangeReply, Reply, SortOrder,
    SortTarget, Target, Time, TxnOp, TxnOpReply, TxnReply,
};
use detsim_spec::model::Model;
use detsim_spec::requests::puts;

/// Adds the members' requests after the history's own operations, and links them to their log
/// entries. Returns the client's operation that caused each added request.
pub(in crate::check) fn expand(
    history: &mut History,
    internals: Option<&mut Internals>,
) -> Vec<OpId> {
    let entrants = Entrants::of(history);
    let mut added = Vec::new();
    let mut origins = Vec::new();
    for origin in &history.operations {
        let Some(requested) = origin.concurrency_call() else { continue };
        for (call, reply) in requests(&entrants, origin, requested) {
            let id = OpId(history.next_op().0 + added.len() as u32);
            let unknown = || Outcome::Unknown(format!("made for op {}", origin.id.0));
            let outcome = Some(reply.map_or_else(unknown, Outcome::Ok));
            added.push(Operation { id, call, outcome, ..*origin });
            origins.push(origin.id);
        }
    }
    link_entries(&mut added, &origins, internals);
    history.operations.extend(added);
    origins
}

/// Links each added write to its log entry. When a client stops waiting, its member withdraws the
/// contender's key, and that entry has no client. An entry without a match stays unlinked, and
/// becomes a finding. `origins` has the client's operation for each of the `added` requests.
fn link_entries(added: &mut [Operation], origins: &[OpId], internals: Option<&mut Internals>) {
    let mut by_key: BTreeMap<Blob, Vec<(&mut Operation, &OpId)>> = BTreeMap::new();
    for (operation, origin) in added.iter_mut().zip(origins) {
        if let Some(key) = contended(&operation.call).cloned() {
            by_key.entry(key).or_default().push((operation, origin));
        }
    }
    // Link the entries with a client first. A withdrawal looks like a resignation, and must not
    // take the request that belongs to a logged resignation.
    let entries = internals.into_iter().flat_map(|it| &mut it.committed);
    let (owned, withdrawals): (Vec<_>, Vec<_>) = entries.partition(|it| it.op.is_some());
    for entry in owned.into_iter().chain(withdrawals) {
        let Command::Client(logged) = &entry.command else { continue };
        let Some(free) = contended(logged).and_then(|key| by_key.get_mut(key)) else {
            continue;
        };
        // An entry with a client belongs to that client's call. A withdrawal can belong to any
        // earlier call.
        let last_match = |call: &Call| {
            free.iter().rposition(|(operation, origin)| {
                entry.op.map_or(operation.invoked <= entry.at, |op| op == **origin)
                    && operation.call == *call
            })
        };
        // Prefer an exact match, because a request for any create revision can still match a later
        // entry.
        if let Some(found) = last_match(logged).or_else(|| last_match(&for_any_revision(logged)?)) {
            let (operation, _) = free.remove(found);
            operation.call = logged.clone();
            entry.op = Some(operation.id);
        }
    }
}

/// The contender's key, if a write has the form of those that the services make.
fn contended(call: &Call) -> Option<&Blob> {
    match call {
        Call::Txn(txn) => Some(&txn.compare.first()?.key),
        Call::DeleteRange(delete) => Some(&delete.key),
        _ => None,
    }
}

/// For each contender's key, the clients that have tried to create it, and when.
pub(in crate::check) struct Entrants(BTreeMap<Blob, Vec<(ClientId, Time)>>);

impl Entrants {
    pub fn of(history: &History) -> Entrants {
        let mut keys: BTreeMap<Blob, Vec<_>> = BTreeMap::new();
        // An imported snapshot may have any key.
        if history.preexisting() != 0 {
            return Entrants(keys);
        }
        let operations = &history.operations;
        for operation in operations {
            if let Some(
                ConcurrencyCall::Lock(contender) | ConcurrencyCall::Campaign { contender, .. },
            ) = operation.concurrency_call()
            {
                keys.entry(contender.key())
                    .or_default()
                    .push((operation.client, operation.invoked));
            }
        }
        if keys.is_empty() {
            return Entrants(keys);
        }
        // A plain put can create a contender's key too.
        for operation in operations {
            for put in puts(&operation.call) {
                if let Some(all) = keys.get_mut(&put.key) {
                    all.push((operation.client, operation.invoked));
                }
            }
        }
        Entrants(keys)
    }

    /// Whether only this operation can have created the key by the time it completed.
    pub fn is_first(&self, operation: &Operation, key: &Blob) -> bool {
        // The member's requests for the operation share its client and its time.
        let is_no_rival = |&(client, invoked): &(ClientId, Time)| {
            (client, invoked) == (operation.client, operation.invoked)
                || invoked > operation.completed
        };
        self.0.get(key).is_some_and(|all| all.iter().all(is_no_rival))
    }
}

/// The requests that a member may make for an operation, each with its reply if that is known.
fn requests(
    entrants: &Entrants,
    origin: &Operation,
    requested: &ConcurrencyCall,
) -> Vec<(Call, Option<Reply>)> {
    let reply = origin.reply();
    let reply_with = |body: Body| reply.map(|reply| Reply { header: reply.header, body });
    let put_reply = || {
        let revision = reply?.header.revision;
        let responses = vec![TxnOpReply::Put { revision, prev_kv: None }];
        reply_with(Body::Txn(TxnReply { succeeded: true, responses }))
    };
    // Of the calls without a contender, only a successful `Leader` implies a request: a read of the
    // leader's key.
    let Some(contender) = requested.contender() else {
        let Some(Reply { body: Body::Leader(kv), .. }) = reply else { return Vec::new() };
        let found = RangeReply { kvs: vec![(**kv).clone()], more: false, count: 1 };
        return vec![(Call::Range(Range::get(kv.key.clone())), reply_with(Body::Range(found)))];
    };
    let key = contender.key();
    let value = requested.value().cloned().unwrap_or_default();
    let put = TxnOp::Put(Put { key: key.clone(), value, lease: contender.lease, ..Put::default() });
    let delete = DeleteRange::key(key.clone());
    let read_own = TxnOp::Range(Range::get(key.clone()));
    let mut requests = match *requested {
        ConcurrencyCall::Proclaim { create_revision, .. } => {
            return vec![(txn(&key, Some(create_revision), vec![put], Vec::new()), put_reply())];
        }
        ConcurrencyCall::Resign { create_revision, .. } => {
            return vec![(deletion(&delete, Some(create_revision)), None)];
        }
        ConcurrencyCall::Unlock(_) => return vec![(Call::DeleteRange(delete), None)],
        ConcurrencyCall::Lock(_) => {
            let owner = TxnOp::Range(oldest(&contender.name));
            vec![(txn(&key, Some(0), vec![put, owner.clone()], vec![read_own, owner]), None)]
        }
        // A key that cannot exist yet is simply created.
        ConcurrencyCall::Campaign { .. } if entrants.is_first(origin, &key) => {
            vec![(txn(&key, Some(0), vec![put], vec![read_own]), put_reply())]
        }
        // A key that exists already is given the campaign's value.
        ConcurrencyCall::Campaign { .. } => vec![
            (txn(&key, Some(0), vec![put.clone()], vec![read_own]), None),
            (txn(&key, None, vec![put], Vec::new()), None),
        ],
        ConcurrencyCall::Leader { .. } | ConcurrencyCall::Observe { .. } => {
            unreachable!("a read has no contender")
        }
    };
    // A member deletes the key of a contender that has stopped waiting.
    if reply.is_none() {
        requests.push((deletion(&delete, None), None));
    }
    requests
}

/// A transaction on the condition that a key has this create revision, or any for `None`. A key
/// that does not exist has create revision 0.
fn txn(key: &Blob, created: Option<i64>, success: Vec<TxnOp>, failure: Vec<TxnOp>) -> Call {
    let operator = if created.is_some() { Operator::Equal } else { Operator::Greater };
    let target = Target::Create(created.unwrap_or(0));
    let compare = Compare { key: key.clone(), range_end: Blob::default(), operator, target };
    Call::txn(vec![compare], success, failure)
}

/// A transaction that deletes a key with this create revision, or with any for `None`.
fn deletion(delete: &DeleteRange, created: Option<i64>) -> Call {
    txn(&delete.key, created, vec![TxnOp::DeleteRange(delete.clone())], Vec::new())
}

/// A logged request with any create revision in place of its particular one. `requests` adds this
/// form where the history does not show the revision. `None` if the request has no such form.
fn for_any_revision(logged: &Call) -> Option<Call> {
    if let Call::DeleteRange(delete) = logged {
        // etcd withdraws from a lock without a condition, which has the same effect.
        return Some(deletion(delete, None));
    }
    let Call::Txn(logged) = logged else { return None };
    let [Compare { key, target: Target::Create(1..), .. }] = logged.compare.as_slice() else {
        return None;
    };
    Some(txn(key, None, logged.success.clone(), logged.failure.clone()))
}

/// Reads the oldest key among the contenders for a lock or in an election.
pub(in crate::check) fn oldest(name: &Blob) -> Range {
    // `0` is the byte after `/`, so the range has exactly the keys with the prefix `<name>/`.
    let bound = |end: &[u8]| Blob([&name.0, end].concat().into());
    Range {
        key: bound(b"/"),
        range_end: bound(b"0"),
        limit: 1,
        sort_order: SortOrder::Ascend,
        sort_target: SortTarget::Create,
        ..Range::default()
    }
}

/// The key that holds a lock, or leads in an election, at a revision.
pub(in crate::check) fn owner_at(model: &Model, name: &Blob, revision: i64) -> Option<KeyValue> {
    match model.read_at(&Call::Range(oldest(name)), revision).body {
        Body::Range(mut found) => found.kvs.pop(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use detsim_record::{Contender, KeyValue};

    use super::*;
    use crate::check::tests::script::{Script, found_one, get, kv};
    use crate::check::{Selection, all};

    fn contender(lease: i64) -> Contender {
        Contender { name: Blob::text("e"), lease }
    }

    fn ask(script: &mut Script, at: u64, requested: ConcurrencyCall, revision: i64, body: Body) {
        script.ok(at, at + 1, Call::Concurrency(Box::new(requested)), revision, body);
    }

    fn campaign(script: &mut Script, at: u64, lease: i64, revision: i64) {
        let requested =
            ConcurrencyCall::Campaign { contender: contender(lease), value: Blob::text("v") };
        let body = Body::Acquired { key: contender(lease).key(), create_revision: Some(revision) };
        ask(script, at, requested, revision, body);
    }

    fn lock(script: &mut Script, at: u64, lease: i64, revision: i64) {
        let body = Body::Acquired { key: contender(lease).key(), create_revision: None };
        ask(script, at, ConcurrencyCall::Lock(contender(lease)), revision, body);
    }

    /// The key of lease 1, created at revision 2.
    fn first(value: &str) -> KeyValue {
        KeyValue { lease: 1, ..kv("e/1", value, 2, 2, 1) }
    }

    /// The rules that a history breaks, after leases 1 and 2 are granted.
    fn rules(write: impl FnOnce(&mut Script)) -> Vec<String> {
        let mut script = Script::new();
        for id in [1, 2] {
            let call = Call::LeaseGrant { id, ttl_s: 60 };
            let body = Body::LeaseGrant { id, ttl_s: 60 };
            script.ok(id as u64 * 2, id as u64 * 2 + 1, call, 1, body);
        }
        write(&mut script);
        let own = script.history.operations.len();
        let reports = all(&script.history, None, &Selection::all());
        let findings: Vec<_> = reports.into_iter().flat_map(|report| report.findings).collect();
        assert!(findings.iter().flat_map(|it| &it.operations).all(|op| (op.0 as usize) < own));
        findings.into_iter().map(|finding| finding.rule.name().to_owned()).collect()
    }

    fn resign(script: &mut Script, revision: i64) {
        let requested = ConcurrencyCall::Resign { contender: contender(1), create_revision: 2 };
        ask(script, 20, requested, revision, Body::Concurrency);
    }

    #[test]
    fn what_the_services_write_is_explained() {
        let found = rules(|script| {
            campaign(script, 10, 1, 2);
            script.ok(12, 13, get("e/1"), 2, found_one(Some(first("v"))));
            resign(script, 3);
            campaign(script, 30, 2, 4);
            script.ok(40, 41, get("e/1"), 4, found_one(None));
        });
        assert_eq!(found, [""; 0]);
    }

    #[test]
    fn a_withdrawal_is_not_taken_for_a_resignation_that_follows_it() {
        let mut script = Script::new();
        let requested =
            ConcurrencyCall::Campaign { contender: contender(1), value: Blob::text("v") };
        let given_up = script.invoke(10, Call::Concurrency(Box::new(requested)));
        script.unknown(given_up, 15);
        resign(&mut script, 3);
        let key = contender(1).key();
        let delete = TxnOp::DeleteRange(DeleteRange::key(key.clone()));
        let leave = Command::Client(txn(&key, Some(2), vec![delete], Vec::new()));
        script.entry(20, leave.clone(), None);
        script.entry(21, leave, Some(OpId(1)));
        let added = expand(&mut script.history, Some(&mut script.internals));
        let origins =
            script.internals.committed.iter().map(|it| added[it.op.unwrap().0 as usize - 2]);
        assert_eq!(Vec::from_iter(origins), [given_up, OpId(1)]);
    }

    #[test]
    fn a_second_winner_is_found() {
        let found = rules(|script| {
            campaign(script, 10, 1, 2);
            campaign(script, 30, 2, 3);
            script.ok(40, 41, get("e/1"), 3, found_one(Some(first("v"))));
        });
        assert_eq!(found, ["wrong-owner"]);
        let found = rules(|script| {
            lock(script, 10, 1, 2);
            lock(script, 30, 2, 3);
            script.ok(40, 41, get("e/1"), 3, found_one(Some(first(""))));
        });
        assert_eq!(found, ["wrong-owner"]);
    }

    #[test]
    fn a_resignation_without_effect_and_a_stale_leader_are_found() {
        let leader = |script: &mut Script, revision| {
            let requested = ConcurrencyCall::Leader { name: Blob::text("e") };
            ask(script, 40, requested, revision, Body::Leader(Box::new(first("v"))));
        };
        let found = rules(|script| {
            campaign(script, 10, 1, 2);
            resign(script, 2);
            leader(script, 2);
        });
        assert_eq!(found, ["wrong-owner"]);
        let found = rules(|script| {
            campaign(script, 10, 1, 2);
            script.put(20, 21, "k", "v", 3);
            leader(script, 2);
        });
        assert!(!found.is_empty());
    }
}
