//! Visits the keys, lease IDs and revisions in requests and responses, in order to translate them.

use detsim_record::{
    Blob, Body, Call, DeleteRange, KeyValue, Put, Range, Reply, Target, Txn, TxnOp, TxnOpReply,
    TxnReply, WatchMessage,
};

/// A value that differs between a run and the cluster that it shares with others.
pub enum Field<'a> {
    Key(&'a mut Blob),
    /// A `range_end`.
    End(&'a mut Blob),
    Lease(&'a mut i64),
    /// A revision that names a state of the store, as in a range at that revision.
    Revision(&'a mut i64),
    /// An inclusive lower bound on revisions, such as the start revision of a watch.
    Since(&'a mut i64),
}

use Field::{End, Key, Lease, Revision, Since};

pub type Visit<'v> = &'v mut dyn FnMut(Field<'_>);

/// Visits a request. Returns false if it could reach beyond the keys and leases that it names.
pub fn of_call(call: &mut Call, visit: Visit<'_>) -> bool {
    match call {
        Call::Range(it) => range(it, visit),
        Call::Put(it) => put(it, visit),
        Call::DeleteRange(it) => delete(it, visit),
        Call::Txn(it) => txn(it, visit),
        Call::Watch(it) => {
            [Key(&mut it.key), End(&mut it.range_end), Since(&mut it.start_revision)]
                .into_iter()
                .for_each(visit);
        }
        Call::LeaseGrant { id, .. }
        | Call::LeaseRevoke { id }
        | Call::LeaseKeepAlive { id }
        | Call::LeaseTimeToLive { id, .. } => visit(Lease(id)),
        Call::Status | Call::Authenticate { .. } => {}
        Call::Http { path } => return path == "/metrics",
        _ => return false,
    }
    true
}

fn range(it: &mut Range, visit: Visit<'_>) {
    [
        Key(&mut it.key),
        End(&mut it.range_end),
        Revision(&mut it.revision),
        Since(&mut it.min_mod_revision),
        Since(&mut it.min_create_revision),
        Revision(&mut it.max_mod_revision),
        Revision(&mut it.max_create_revision),
    ]
    .into_iter()
    .for_each(visit);
}

fn put(it: &mut Put, visit: Visit<'_>) {
    [Key(&mut it.key), Lease(&mut it.lease)].into_iter().for_each(visit);
}

fn delete(it: &mut DeleteRange, visit: Visit<'_>) {
    [Key(&mut it.key), End(&mut it.range_end)].into_iter().for_each(visit);
}

fn txn(it: &mut Txn, visit: Visit<'_>) {
    for compare in &mut it.compare {
        [Key(&mut compare.key), End(&mut compare.range_end)].into_iter().for_each(&mut *visit);
        match &mut compare.target {
            Target::Create(revision) | Target::Mod(revision) => visit(Revision(revision)),
            Target::Lease(id) => visit(Lease(id)),
            Target::Version(_) | Target::Value(_) => {}
        }
    }
    for op in it.success.iter_mut().chain(&mut it.failure) {
        match op {
            TxnOp::Range(it) => range(it, visit),
            TxnOp::Put(it) => put(it, visit),
            TxnOp::DeleteRange(it) => delete(it, visit),
            TxnOp::Txn(it) => txn(it, visit),
        }
    }
}

/// Visits a response.
pub fn of_reply(reply: &mut Reply, visit: Visit<'_>) {
    visit(Revision(&mut reply.header.revision));
    match &mut reply.body {
        Body::Range(it) => pairs(&mut it.kvs, visit),
        Body::Put { prev_kv } => pairs(prev_kv, visit),
        Body::DeleteRange { prev_kvs, .. } => pairs(prev_kvs, visit),
        Body::Txn(it) => txn_reply(it, visit),
        Body::LeaseGrant { id, .. } | Body::LeaseKeepAlive { id, .. } => visit(Lease(id)),
        Body::LeaseTimeToLive { id, keys, .. } => {
            keys.iter_mut().map(Key).chain([Lease(id)]).for_each(visit)
        }
        _ => {}
    }
}

fn pairs<'a>(all: impl IntoIterator<Item = &'a mut KeyValue>, visit: Visit<'_>) {
    for KeyValue { key, create_revision, mod_revision, lease, .. } in all {
        [Key(key), Revision(create_revision), Revision(mod_revision), Lease(lease)]
            .into_iter()
            .for_each(&mut *visit);
    }
}

fn txn_reply(it: &mut TxnReply, visit: Visit<'_>) {
    for response in &mut it.responses {
        let (revision, kvs): (_, &mut [KeyValue]) = match response {
            TxnOpReply::Range { revision, reply } => (revision, &mut reply.kvs),
            TxnOpReply::Put { revision, prev_kv } => (revision, prev_kv.as_mut_slice()),
            TxnOpReply::DeleteRange { revision, prev_kvs, .. } => (revision, prev_kvs),
            TxnOpReply::Txn(it) => {
                txn_reply(it, visit);
                continue;
            }
        };
        visit(Revision(revision));
        pairs(kvs, visit);
    }
}

/// Visits a message of a watch.
pub fn of_message(message: &mut WatchMessage, visit: Visit<'_>) {
    [Revision(&mut message.revision), Since(&mut message.compact_revision)]
        .into_iter()
        .for_each(&mut *visit);
    for event in &mut message.events {
        pairs([&mut event.kv].into_iter().chain(&mut event.prev_kv), visit);
    }
}
