//! Gives a restored cluster its initial state.
//!
//! The entries and writes of the source cluster, up to the snapshot, are put before the new
//! cluster's own log and history. Later writes are lost, as they should be. If either log is
//! unknown, the cluster begins with the snapshot's recorded content instead.

use detsim_record::{
    Applied, Body, Call, Command, Committed, Header, History, Internals, Operation, Outcome, Reply,
    Restored, Sample, StatusSample,
};
use detsim_spec::errors::ELSEWHERE;
use detsim_spec::model::bumped_revision;
use detsim_spec::outcomes::had_no_effect;

use super::parts::{add_placeholders, insert};
use super::{Owners, Store, View};
use crate::check::support::attribution::{doubt, uses_authentication};
use crate::check::support::floors::Floors;

/// Sets the initial state of a restored store. `source` is the store whose snapshot was restored,
/// with the last index that the snapshot includes.
pub(super) fn begin(
    history: &History,
    store: &mut Store<'_>,
    restored: &Restored,
    source: Option<(&Store<'_>, u64)>,
) {
    let inherited = match source {
        Some((source, index)) => inherit(history, store, restored, source, index),
        None => Err("the source cluster of its snapshot is unknown".to_owned()),
    };
    let Err(why) = inherited else { return };
    if restored.content.is_some() {
        let source = source.map(|(source, _)| &*source.effects().history);
        store.effects = Some(from_content(history, store, restored, source));
    } else {
        store.unknown = Some(why);
    }
}

/// Where a snapshot was taken.
#[derive(Clone, Copy)]
pub(in crate::check) struct Origin {
    /// The number of the source store.
    pub store: usize,
    /// The last index of that store's log whose effects the snapshot holds.
    pub index: u64,
}

/// The origin of a restored snapshot. `None` if the history lacks the response that saved it.
pub(in crate::check) fn origin(
    history: &History,
    restored: &Restored,
    owners: &Owners<'_>,
) -> Option<Origin> {
    let saved = history.find_operation(restored.saved)?;
    let &Body::Snapshot { index, .. } = saved.body()? else { return None };
    Some(Origin { store: owners.store_of(saved), index })
}

/// The revision at which a store began. `None` unless it was restored from a known snapshot.
pub(in crate::check) fn initial_revision(history: &History, store: usize) -> Option<i64> {
    let restored = history.restore_of(store)?;
    let saved = history.find_operation(restored.saved)?;
    Some(bumped_revision(saved_revision(saved)?, restored.bumped))
}

/// The revision that a snapshot claims. `None` unless the operation has saved a snapshot.
pub(in crate::check) fn saved_revision(operation: &Operation) -> Option<i64> {
    let Body::Snapshot { revision, .. } = operation.reply()?.body else { return None };
    Some(revision)
}

/// Prepends the source cluster's log and writes, up to `index`, to those of a restored cluster. The
/// error says why that is not possible, and leaves the store unchanged.
fn inherit(
    history: &History,
    store: &mut Store<'_>,
    restored: &Restored,
    source: &Store<'_>,
    index: u64,
) -> Result<(), String> {
    if let Some(unknown) = &source.unknown {
        return Err(unknown.clone());
    }
    if source.effects().history.origin.is_some() {
        return Err("the log of its source cluster does not begin with an empty store".to_owned());
    }
    let Some(own) = store.calls.internals.as_deref() else {
        return Err("no raft log of its initial state was recorded".to_owned());
    };
    let source_log = source.source_log(restored.saved)?;
    if own.is_inferred && uses_authentication(history) && doubt(history, own).is_some() {
        return Err("the WAL does not show who changed its users and roles".to_owned());
    }
    if own.is_inferred && own.committed.is_empty() {
        return Err("the log of the restored cluster is not known".to_owned());
    }
    let shift = source.shift + index;
    if source_log.committed.len() < shift as usize {
        return Err(format!(
            "only {} entries of its source cluster's log are known",
            source_log.committed.len()
        ));
    }

    let cluster = own.committed.first().map_or(0, |entry| entry.cluster);
    let restore = Command::Restored {
        bumped: restored.bumped,
        size_bytes: snapshot_bytes(history, restored),
    };
    let internals = join_logs(source_log, shift, &restore, own, cluster);
    let source = &source.effects().history;
    let mut effects = History::clone(&store.calls.history);
    add_writes(&mut effects, history, source, &source_log.committed[..shift as usize], cluster);
    if source_log.is_inferred {
        add_service_calls(&mut effects, source, history.operation(restored.saved));
    }
    add_placeholders(&mut effects, Some(&internals), history);
    store.effects = Some(View::owned(effects, Some(internals)));
    store.shift = shift;
    Ok(())
}

/// Puts the first `shift` entries of the `source` before a restored cluster's `own` internals. The
/// inherited entries get the ID `cluster`, and the cluster's own indexes are shifted past them. Its
/// first entry is replaced by `restore`.
fn join_logs(
    source: &Internals,
    shift: u64,
    restore: &Command,
    own: &Internals,
    cluster: u64,
) -> Internals {
    let held = &source.committed[..shift as usize];
    let mut committed: Vec<Committed> =
        held.iter().map(|entry| Committed { cluster, ..entry.clone() }).collect();
    committed.extend(own.committed.iter().map(|entry| Committed {
        index: shift + entry.index,
        command: if entry.index == 1 { restore.clone() } else { entry.command.clone() },
        ..entry.clone()
    }));
    let old_states = source.applied.iter().filter(|applied| applied.index <= shift);
    let mut applied: Vec<Applied> =
        old_states.map(|applied| Applied { cluster, ..*applied }).collect();
    let shifted = |applied: &Applied| Applied { index: shift + applied.index, ..*applied };
    applied.extend(own.applied.iter().map(shifted));
    // A new member that still waits for its first snapshot has inherited nothing, even if it runs
    // on the host of a restored member. Its samples are dropped.
    let samples = own.samples.iter().filter(|it| it.index > 0);
    let samples = samples.map(|it| Sample { index: shift + it.index, ..it.clone() }).collect();
    let statuses =
        own.statuses.iter().map(|it| StatusSample { applied: shift + it.applied, ..*it }).collect();
    Internals { committed, applied, samples, statuses, ..own.clone() }
}

/// Adds the operations of the `held` entries, as responses of
/// the restored `cluster`. `history` is that of the whole run, and `effects` is the
/// restored store's.
fn add_writes(
    effects: &mut History,
    history: &History,
    source: &History,
    held: &[Committed],
    cluster: u64,
) {
    let writes = held.iter().filter_map(|entry| entry.op);
    // The user of a write is known only from the logins before it. No entry refers to those logins,
    // so they are inherited separately.
    let last = writes.clone().map(|op| history.operation(op).invoked).max();
    let is_login = |operation: &&Operation| {
        matches!(operation.call, Call::Authenticate { .. }) && Some(operation.completed) <= last
    };
    let logins = source.operations.iter().filter(is_login).map(|it| it.id);
    let inherited = writes.chain(logins).map(|op| {
        let mut operation = history.operation(op).clone();
        if let Some(Outcome::Ok(reply)) = &mut operation.outcome {
            reply.header.cluster_id = cluster;
        }
        operation
    });
    insert(effects, inherited.collect());
}

/// Inherits the calls of the lock and election services from before the snapshot, each with an
/// unknown outcome. These calls are needed to explain the members' own writes, and a WAL does not
/// show which of them the snapshot includes.
fn add_service_calls(effects: &mut History, source: &History, saved: &Operation) {
    let earlier = source.operations.iter().filter(|it| !saved.precedes(it));
    let inherited = earlier.filter(|it| it.concurrency_call().is_some()).map(|operation| {
        Operation { outcome: Some(Outcome::Unknown(ELSEWHERE.to_owned())), ..operation.clone() }
    });
    insert(effects, inherited.collect());
}

/// The size of the restored file. It is 0 if the call that saved the file has no response.
fn snapshot_bytes(history: &History, restored: &Restored) -> u64 {
    match history.operation(restored.saved).body() {
        Some(Body::Snapshot { size_bytes, .. }) => *size_bytes,
        _ => 0,
    }
}

/// A restored cluster's history and log, beginning with the content of its snapshot. Users and
/// roles are those that the `source` cluster was given before the snapshot was saved.
fn from_content<'a>(
    history: &History,
    store: &Store<'_>,
    restored: &Restored,
    source: Option<&History>,
) -> View<'a> {
    let mut effects =
        History { origin: Some(restored.clone()), ..History::clone(&store.calls.history) };
    let save = history.operation(restored.saved);
    // If the cluster never answered, the inherited headers get the ID 0, which no checker compares.
    let cluster_id =
        store.calls.history.operations.iter().find_map(Operation::cluster_id).unwrap_or(0);
    let current_at = source.map(|it| Floors::of(it).before(save).current_at).unwrap_or_default();
    let mut inherited = Vec::new();
    for operation in source.iter().flat_map(|it| &it.operations).filter(|it| !save.precedes(it)) {
        // The snapshot certainly has a change only if its member had applied the change. Any other
        // change gets an unknown outcome.
        let is_applied = operation.completion() < current_at
            || (operation.member == save.member && operation.precedes(save));
        let outcome = match (&operation.call, operation.reply()) {
            (Call::Auth(it), _) if it.is_read() => continue,
            (Call::Auth(_), Some(_)) if !is_applied => Outcome::Unknown(ELSEWHERE.to_owned()),
            (Call::Auth(_) | Call::Authenticate { .. }, Some(reply)) => Outcome::Ok(Reply {
                header: Header { cluster_id, revision: 0, ..reply.header },
                body: reply.body.clone(),
            }),
            (Call::Auth(_), None) if !had_no_effect(operation) => {
                Outcome::Unknown(ELSEWHERE.to_owned())
            }
            _ => continue,
        };
        inherited.push(Operation { outcome: Some(outcome), ..operation.clone() });
    }
    insert(&mut effects, inherited);
    add_placeholders(&mut effects, None, history);
    // Without a source, the users and roles are as unknown as those of an imported snapshot.
    if source.is_none() {
        effects.imported = effects.preexisting();
    }
    let mut internals = store.calls.internals.as_deref().cloned();
    // The model starts from `origin`, which includes the revision bump, so the first entry must
    // not bump the revision again.
    if let Some(first) = internals.as_mut().and_then(|it| it.committed.first_mut()) {
        first.command =
            Command::Restored { bumped: 0, size_bytes: snapshot_bytes(history, restored) };
    }
    View::owned(effects, internals)
}
