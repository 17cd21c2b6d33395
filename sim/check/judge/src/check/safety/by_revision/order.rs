//! Builds the timeline of a program's store from the revisions in its responses.
//!
//! Nothing is checked here. The first claim about a key and a revision is taken as true, and the
//! checks then find each response that contradicts it.

use std::collections::BTreeMap;
use std::mem::discriminant;

use detsim_record::{Blob, Call, Event, History, Imported, KeyValue, Operation, Time};
use detsim_spec::model::{Change, Model};
use detsim_spec::requests::{Step, puts, taken};

use super::masked;
use crate::check::safety::linearizability::{Basis, Timeline};
use crate::check::stores::Served;

/// How many of a proxy's first calls are used to infer its namespace. The number is chosen: each
/// call costs a scan of the history, and a few calls could match by chance.
const NAMESPACE_CALLS: usize = 100;

/// The known changes of a store. For a proxy, the timeline of its `cluster` supplies every revision
/// that is certain there.
pub(super) fn timeline(
    history: &History,
    store: &Served<'_>,
    cluster: Option<&Timeline>,
) -> Timeline {
    let mut changes = BTreeMap::new();
    let mut add = |kv: KeyValue, is_delete| {
        let place = (kv.mod_revision, kv.key.clone());
        changes.entry(place).or_insert(Event { is_delete, kv, prev_kv: None });
    };
    if let Some(cluster) = cluster {
        let namespace = namespace(history, store);
        // A transaction may change a key twice, and then the last change remains.
        for Change { kv, is_delete } in cluster.model.changes().iter().rev() {
            if let Some(key) = kv.key.0.strip_prefix(namespace)
                && !cluster.is_guessed(kv.mod_revision)
            {
                add(KeyValue { key: Blob(key.into()), ..kv.clone() }, *is_delete);
            }
        }
    }
    for Claim { kv, is_delete, .. } in claims(store) {
        let fills_gap = match cluster {
            Some(cluster) => cluster.is_guessed(kv.mod_revision),
            // kine reports mod revision 0 for the key in which Kubernetes records its compactions.
            None => kv.mod_revision > 0,
        };
        if fills_gap {
            add(masked(&kv, is_delete), is_delete);
        }
    }
    let mut model = Model::new(&history.settings);
    let changes = Vec::from_iter(changes.into_values()).into();
    // Writers that no client has seen may have reached and compacted any revision.
    model.import(&Imported { revision: i64::MAX, changes, ..Imported::default() });
    let mut timeline = Timeline::new(model, Basis::Revisions);
    timeline.note_possible_compaction(i64::MAX, Time::ZERO);
    timeline
}

/// A change of a key at a revision, as a response reports it.
pub(super) struct Claim {
    pub kv: KeyValue,
    pub is_delete: bool,
    /// Whether the response does not show the value, so that `kv.value` means nothing.
    pub lacks_value: bool,
}

/// The changes that a program's responses have made or shown. The first claim about a change wins,
/// so those that have a value come first.
fn claims(store: &Served<'_>) -> Vec<Claim> {
    let mut claims = Vec::new();
    for operation in store.operations() {
        let Some(reply) = operation.reply() else { continue };
        for step in taken(operation).steps {
            claims.extend(written(step, reply.header.revision));
            claims.extend(shown(step));
        }
    }
    let responses = store.calls.watched.iter();
    for response in responses.filter(|it| store.calls.operation(it.op).member == store.host) {
        claims.extend(response.message.events.iter().map(|event| Claim {
            kv: event.kv.clone(),
            is_delete: event.is_delete,
            lacks_value: false,
        }));
    }
    claims.sort_by_key(|claim| claim.lacks_value);
    claims
}

/// The earlier puts that the key-value pairs in a step's result show.
pub(super) fn shown(step: Step<'_>) -> impl Iterator<Item = Claim> {
    let lacks_value = step.omits_values();
    step.kvs().iter().map(move |kv| Claim { kv: kv.clone(), is_delete: false, lacks_value })
}

/// The change that a step has made at a revision, if the step names a single key.
pub(super) fn written(step: Step<'_>, mod_revision: i64) -> Option<Claim> {
    let pair = |key: &Blob, value| KeyValue {
        key: key.clone(),
        value,
        mod_revision,
        ..KeyValue::default()
    };
    match step {
        Step::Put { put, .. } => Some(Claim {
            kv: pair(&put.key, put.value.clone()),
            is_delete: false,
            lacks_value: put.ignore_value,
        }),
        Step::Delete { delete, deleted: 1.., .. } if delete.range_end.is_empty() => Some(Claim {
            kv: pair(&delete.key, Blob::default()),
            is_delete: true,
            lacks_value: false,
        }),
        _ => None,
    }
}

/// The prefix that a proxy adds to each key, as with `etcd grpc-proxy --namespace`. It is inferred
/// as the prefix with which most of the proxy's first calls reached the cluster.
fn namespace<'a>(history: &'a History, store: &Served<'_>) -> &'a [u8] {
    let mut votes: BTreeMap<&[u8], usize> = BTreeMap::new();
    for (call, client_key) in
        store.operations().filter_map(|it| Some((it, key(it)?))).take(NAMESPACE_CALLS)
    {
        let mut forwarded = history.operations.iter().filter(|forwarded| {
            (call.invoked..=call.completed).contains(&forwarded.invoked)
                && discriminant(&forwarded.call) == discriminant(&call.call)
                && store.forwarder.is_some_and(|app| app.clients.contains(&forwarded.client))
        });
        if let Some(prefix) = forwarded.find_map(|it| key(it)?.strip_suffix(client_key)) {
            *votes.entry(prefix).or_default() += 1;
        }
    }
    // `max_by_key` returns the last maximum, so reversing prefers the smallest prefix in a tie.
    votes.into_iter().rev().max_by_key(|(_, count)| *count).map_or(&[], |(prefix, _)| prefix)
}

/// The key by which a request is recognized after a proxy has forwarded it. For a transaction, that
/// is the key of its first comparison, or else of its first put.
fn key(operation: &Operation) -> Option<&[u8]> {
    let key = match &operation.call {
        Call::Range(it) => &it.key,
        Call::DeleteRange(it) => &it.key,
        Call::Watch(it) => &it.key,
        Call::Txn(txn) if !txn.compare.is_empty() => &txn.compare[0].key,
        call => &puts(call).next()?.key,
    };
    Some(&key.0)
}
