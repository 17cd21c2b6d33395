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

/// The function that is called with each field.
pub type Visit<'v> = &'v mut dyn FnMut(Field<'_>);

/// Visits a request. Returns whether it stays within the keys and leases that it names. If it
/// does not, it must not be sent.
pub fn visit_call(call: &mut Call, visit: Visit<'_>) -> bool {
    match call {
        Call::Range(request) => visit_range(request, visit),
        Call::Put(request) => visit_put(request, visit),
        Call::DeleteRange(request) => visit_delete(request, visit),
        Call::Txn(request) => visit_txn(request, visit),
        Call::Watch(watch) => {
            visit(Key(&mut watch.key));
            visit(End(&mut watch.range_end));
            visit(Since(&mut watch.start_revision));
        }
        Call::LeaseGrant { id, .. }
        | Call::LeaseRevoke { id }
        | Call::LeaseKeepAlive { id }
        | Call::LeaseTimeToLive { id, .. } => visit(Lease(id)),
        Call::Status | Call::Authenticate { .. } => {}
        // Reading the metrics changes nothing. Other paths are not known to be harmless.
        Call::Http { path } => return path == "/metrics",
        _ => return false,
    }
    true
}

fn visit_range(request: &mut Range, visit: Visit<'_>) {
    visit(Key(&mut request.key));
    visit(End(&mut request.range_end));
    visit(Revision(&mut request.revision));
    visit(Since(&mut request.min_mod_revision));
    visit(Since(&mut request.min_create_revision));
    visit(Revision(&mut request.max_mod_revision));
    visit(Revision(&mut request.max_create_revision));
}

fn visit_put(request: &mut Put, visit: Visit<'_>) {
    visit(Key(&mut request.key));
    visit(Lease(&mut request.lease));
}

fn visit_delete(request: &mut DeleteRange, visit: Visit<'_>) {
    visit(Key(&mut request.key));
    visit(End(&mut request.range_end));
}

fn visit_txn(request: &mut Txn, visit: Visit<'_>) {
    for compare in &mut request.compare {
        visit(Key(&mut compare.key));
        visit(End(&mut compare.range_end));
        match &mut compare.target {
            Target::Create(revision) | Target::Mod(revision) => visit(Revision(revision)),
            Target::Lease(id) => visit(Lease(id)),
            Target::Version(_) | Target::Value(_) => {}
        }
    }
    for op in request.success.iter_mut().chain(&mut request.failure) {
        match op {
            TxnOp::Range(request) => visit_range(request, visit),
            TxnOp::Put(request) => visit_put(request, visit),
            TxnOp::DeleteRange(request) => visit_delete(request, visit),
            TxnOp::Txn(request) => visit_txn(request, visit),
        }
    }
}

/// Visits a response.
pub fn visit_reply(reply: &mut Reply, visit: Visit<'_>) {
    visit(Revision(&mut reply.header.revision));
    match &mut reply.body {
        Body::Range(range) => visit_pairs(&mut range.kvs, visit),
        Body::Put { prev_kv } => visit_pairs(prev_kv, visit),
        Body::DeleteRange { prev_kvs, .. } => visit_pairs(prev_kvs, visit),
        Body::Txn(txn) => visit_txn_reply(txn, visit),
        Body::LeaseGrant { id, .. } | Body::LeaseKeepAlive { id, .. } => visit(Lease(id)),
        Body::LeaseTimeToLive { id, keys, .. } => {
            for key in keys {
                visit(Key(key));
            }
            visit(Lease(id));
        }
        // The other responses have no such fields, or answer calls that `visit_call` refuses.
        _ => {}
    }
}

fn visit_pairs<'a>(all: impl IntoIterator<Item = &'a mut KeyValue>, visit: Visit<'_>) {
    for KeyValue { key, create_revision, mod_revision, lease, .. } in all {
        visit(Key(key));
        visit(Revision(create_revision));
        visit(Revision(mod_revision));
        visit(Lease(lease));
    }
}

fn visit_txn_reply(reply: &mut TxnReply, visit: Visit<'_>) {
    for response in &mut reply.responses {
        let (revision, kvs): (_, &mut [KeyValue]) = match response {
            TxnOpReply::Range { revision, reply } => (revision, &mut reply.kvs),
            TxnOpReply::Put { revision, prev_kv } => (revision, prev_kv.as_mut_slice()),
            TxnOpReply::DeleteRange { revision, prev_kvs, .. } => (revision, prev_kvs),
            TxnOpReply::Txn(nested) => {
                visit_txn_reply(nested, visit);
                continue;
            }
        };
        visit(Revision(revision));
        visit_pairs(kvs, visit);
    }
}

/// Visits a message of a watch.
pub fn visit_message(message: &mut WatchMessage, visit: Visit<'_>) {
    visit(Revision(&mut message.revision));
    visit(Since(&mut message.compact_revision));
    for event in &mut message.events {
        visit_pairs([&mut event.kv].into_iter().chain(&mut event.prev_kv), visit);
    }
}
