//! Extracts every key, value and revision that clients saw in replies and watch events.

use std::collections::BTreeMap;

use detsim_record::{
    Blob, Body, Call, History, KeyValue, MemberIndex, OpId, Operation, Part, Time, Txn, TxnOp,
    TxnOpReply, TxnReply,
};

/// One version of a key, as an operation observed it.
pub struct Seen<'a> {
    /// The cluster ID, or 0 if it is not known.
    pub cluster: u64,
    /// The key.
    pub key: &'a Blob,
    /// The revision that wrote it.
    pub revision: i64,
    /// The value; `None` for a deletion.
    pub value: Option<&'a Blob>,
    /// The observing operation.
    pub by: OpId,
}

/// Collects all observations: first those in responses, in the order of the operations, and then
/// those in watch events.
pub fn observations(history: &History) -> Vec<Seen<'_>> {
    let mut all = Vec::new();
    // Watch messages have no cluster ID. Take it from the responses that the same member gave
    // between the same two restores.
    let mut clusters = BTreeMap::new();
    for operation in &history.operations {
        let Some(reply) = operation.reply() else { continue };
        let cluster = reply.header.cluster_id;
        let generation_at = |at| generation(history, operation.member, at);
        // If a restore happened during the request, either cluster may have answered it.
        if cluster != 0 && generation_at(operation.invoked) == generation_at(operation.completed) {
            clusters.insert((operation.member, generation_at(operation.invoked)), cluster);
        }
        all.extend(response_kvs(operation).into_iter().map(|kv| seen(cluster, operation.id, kv)));
    }
    for watched in &history.watched {
        let watch = history.find_operation(watched.op);
        let known = watch.and_then(|watch| {
            clusters.get(&(watch.member, generation(history, watch.member, watched.at)))
        });
        let cluster = known.copied().unwrap_or(0);
        for event in &watched.message.events {
            let value = (!event.is_delete).then_some(&event.kv.value);
            all.push(Seen { value, ..seen(cluster, watched.op, &event.kv) });
            all.extend(event.prev_kv.iter().map(|kv| seen(cluster, watched.op, kv)));
        }
    }
    all
}

/// Identifies the cluster that a member belongs to at a time: 0 for the original cluster, and `n`
/// for the `n`th cluster that was restored from a backup.
fn generation(history: &History, member: MemberIndex, at: Time) -> usize {
    let has_entered = |&(who, since): &(MemberIndex, Time)| who == member && since <= at;
    let last =
        history.restored.iter().rposition(|restored| restored.entered.iter().any(has_entered));
    last.map_or(0, |index| index + 1)
}

fn seen(cluster: u64, by: OpId, kv: &KeyValue) -> Seen<'_> {
    Seen { cluster, key: &kv.key, revision: kv.mod_revision, value: Some(&kv.value), by }
}

/// The key-value pairs in an operation's response. A keys-only read yields none, because its
/// empty values would look like writes that never happened.
fn response_kvs(operation: &Operation) -> Vec<&KeyValue> {
    let Some(reply) = operation.reply() else { return Vec::new() };
    let mut found = Vec::new();
    match (&operation.call, &reply.body) {
        (Call::Range(range), Body::Range(reply)) if !range.keys_only => found.extend(&reply.kvs),
        (_, Body::Put { prev_kv }) => found.extend(prev_kv),
        (_, Body::DeleteRange { prev_kvs, .. }) => found.extend(prev_kvs),
        (Call::Txn(txn), Body::Txn(reply)) => collect_txn_kvs(txn, reply, &mut found),
        _ => {}
    }
    found
}

/// Appends the key-value pairs in a transaction's response to `found`.
fn collect_txn_kvs<'a>(txn: &Txn, reply: &'a TxnReply, found: &mut Vec<&'a KeyValue>) {
    for (op, reply) in txn.branch(reply.succeeded).iter().zip(&reply.responses) {
        match (op, reply) {
            (TxnOp::Range(range), TxnOpReply::Range { reply, .. }) if !range.keys_only => {
                found.extend(&reply.kvs);
            }
            (_, TxnOpReply::Put { prev_kv, .. }) => found.extend(prev_kv),
            (_, TxnOpReply::DeleteRange { prev_kvs, .. }) => found.extend(prev_kvs),
            (TxnOp::Txn(txn), TxnOpReply::Txn(reply)) => collect_txn_kvs(txn, reply, found),
            _ => {}
        }
    }
}

/// Up to `max` keys that an operation names or observed.
pub fn touched(operation: &Operation, max: usize) -> Vec<&Blob> {
    let mut keys = Vec::new();
    for part in operation.call.parts() {
        match part {
            Part::Compare(compare) => keys.push(&compare.key),
            Part::Range(range) if range.range_end.is_empty() => keys.push(&range.key),
            Part::Put(put) => keys.push(&put.key),
            Part::Delete(delete) if delete.range_end.is_empty() => keys.push(&delete.key),
            _ => {}
        }
    }
    if let Call::Watch(watch) = &operation.call
        && watch.range_end.is_empty()
    {
        keys.push(&watch.key);
    }
    keys.extend(response_kvs(operation).into_iter().map(|kv| &kv.key));
    keys.sort();
    keys.dedup();
    keys.truncate(max);
    keys
}
