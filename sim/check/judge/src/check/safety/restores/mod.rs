//! Checks snapshot restores. A snapshot must be a state of its source cluster, and include every
//! revision that its member had already returned. A client that carries on after a restore must not
//! see the revision decrease, or resume a watch at a revision that the new cluster has not reached.
//! No lock or election token is issued twice. Members that were not restored must not take part.
//!
//! A snapshot's revision must equal the model's at the snapshot's index. The other checkers verify
//! that members start from that state, since their history of the new cluster begins with it.

#[cfg(test)]
mod tests;
mod watches;

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{
    CheckReport, ClientId, History, Imported, Operation, Reason, Restored, Rule, ServerProcess,
    Time,
};
use detsim_spec::deadlines::TIMER_DELAY;
use detsim_spec::describe;
use detsim_spec::model::Model;
use detsim_spec::requests::{Step, taken};

use crate::check::Checker;
use crate::check::report::Report;
use crate::check::safety::linearizability::{Basis, Timeline};
use crate::check::stores::{Origin, Owners, Store, origin, saved_revision};
use crate::check::white_box::replicas::Hashed;

/// Checks snapshots, and what clients carry from one cluster to the next.
pub(in crate::check) struct Restores<'a> {
    history: &'a History,
    owners: &'a Owners<'a>,
    report: Report,
}

impl<'a> Restores<'a> {
    /// Checks what needs no store.
    pub fn begin(history: &'a History, owners: &'a Owners<'a>) -> Restores<'a> {
        let mut report = Report::new(Checker::Restores);
        for save in &history.operations {
            let Some(revision) = saved_revision(save) else { continue };
            if history.is_of_app(save) {
                check_stale_file(history, owners, save, revision, &mut report);
            } else {
                check_stale(history, owners, save, revision, &mut report);
            }
        }
        Restores { history, owners, report }
    }

    /// Checks the restored snapshots whose source is the store with this `number`.
    pub fn check_snapshots_of<'t>(
        &mut self,
        number: usize,
        source: &Store<'_>,
        timeline: impl Fn() -> Option<&'t Timeline>,
    ) {
        let Restores { history, owners, report } = self;
        for restored in &history.restored {
            let origin = origin(history, restored, owners).filter(|it| it.store == number);
            let Some(Origin { index, .. }) = origin else { continue };
            let save = history.operation(restored.saved);
            check_revision_at_index(save, index, source, timeline(), report);
            if let Some(timeline) = timeline() {
                check_content(history, restored, timeline, report);
            }
        }
    }

    /// Whether `finish` reads the timelines.
    pub fn needs_timelines(&self) -> bool {
        !self.history.restored.is_empty() && !self.history.watched.is_empty()
    }

    /// Checks what clients carry across restores. `timelines` has one element for each store.
    pub fn finish(self, timelines: &[Option<&Timeline>]) -> CheckReport {
        let Restores { history, owners, mut report } = self;
        if !history.restored.is_empty() {
            check_carried_revisions(history, owners, &mut report);
            check_reissued_tokens(history, owners, &mut report);
            watches::check(history, owners, timelines, &mut report);
            check_shared_cluster_id(history, owners, &mut report);
            check_hashes(history, owners, &mut report);
        }
        report.finish()
    }
}

/// Checks that a snapshot includes every revision that its member returned before the snapshot was
/// requested.
fn check_stale(
    history: &History,
    owners: &Owners<'_>,
    save: &Operation,
    revision: i64,
    report: &mut Report,
) {
    let store = owners.store_of(save);
    let reported = history
        .sent_to(save.member)
        .filter(|operation| operation.precedes(save) && owners.store_of(operation) == store);
    let newest = reported.filter_map(|operation| Some((reported_revision(operation)?, operation)));
    if let Some((newest, earlier)) = newest.max_by_key(|(newest, _)| *newest)
        && newest > revision
    {
        let text = format!(
            "the snapshot from {save} has revision {revision}, although {} had already returned \
             revision {newest} in its response to {earlier}",
            history.member_name(save.member)
        );
        report.find_in(Rule::StaleSnapshot, &[earlier, save], text);
    }
    report.count_and_list(
        &[Rule::StaleSnapshot],
        1,
        "snapshots checked against the newest revision that their member had returned",
    );
}

/// Checks a snapshot that a script has saved, which here means a user's application such as a
/// backup script. Only its file is known, which may come from any member or be a copy of a
/// database. So the file is required to include only the revisions that every member had returned
/// well before the run's first script began. Nothing is checked if no such start is recorded.
fn check_stale_file(
    history: &History,
    owners: &Owners<'_>,
    save: &Operation,
    revision: i64,
    report: &mut Report,
) {
    let processes = &history.facts().processes;
    // The file may have been saved by an earlier script, and only unpacked by this one.
    let Some(began) =
        processes.uptimes.iter().find(|up| history.app_on(up.host).is_some()).map(|up| up.from)
    else {
        return;
    };
    let newest = |process: &ServerProcess| {
        let own =
            history.sent_to(process.member).filter(|it| it.completed.after(TIMER_DELAY) < began);
        own.filter(|it| owners.store_of(it) == owners.store_of(save))
            .filter_map(reported_revision)
            .max()
    };
    // A file with the revision of an earlier snapshot may be a copy of that snapshot.
    let is_original = history
        .operations_before(save.id)
        .iter()
        .filter_map(saved_revision)
        .all(|earlier| earlier != revision);
    // `None` sorts first, so there is no bound if some member has reported no revision.
    let least = history.processes.iter().filter(|it| it.started < began).map(newest).min();
    let Some(least) = least.flatten().filter(|_| is_original) else {
        return report.not_checked(Reason::NotRecorded, format!(
            "whether the snapshot from {save} is stale: a script saved it, so only its file was \
             seen"
        ));
    };
    report.count(&[Rule::StaleSnapshot], 1);
    report.not_checked(
        Reason::NotRecorded,
        "whether a snapshot that a script has saved holds the writes since the first script began",
    );
    if revision < least {
        let text = format!(
            "the snapshot from {save} has revision {revision}, although every member had \
             reported revision {least} before any script began"
        );
        report.find_in(Rule::StaleSnapshot, &[save], text);
    }
}

/// Checks that a snapshot has the keys that its source cluster had at the snapshot's revision.
/// Nothing is checked or counted unless both are known.
fn check_content(history: &History, restored: &Restored, source: &Timeline, report: &mut Report) {
    let Some(Imported { revision, .. }) = restored.content else { return };
    // The source's timeline is no reference for imported revisions, whose writes are unknown, nor
    // if responses contradict it or the search has guessed one of its changes.
    let is_source_known = revision > history.imported
        && source.basis != Basis::ContradictedLog
        && source.is_certain_at(revision);
    if !is_source_known {
        return;
    }
    let model = Model::restored(&history.settings, restored).expect("its content is known");
    report.count_and_list(
        &[Rule::WrongSnapshot],
        1,
        "restored snapshots compared with the keys at their revision",
    );
    // The row that a revision bump adds to a database has the empty key, which no client can write.
    let mut keys = source
        .model
        .changes_between(1, revision)
        .iter()
        .chain(model.changes())
        .map(|it| &it.kv.key);
    if let Some(key) = keys
        .find(|key| !key.is_empty() && model.get_at(key, revision) != source.get_at(key, revision))
    {
        let save = history.operation(restored.saved);
        let show = |kv: Option<_>| kv.map_or(format!("no key {key:?}"), describe::key_value);
        let text = format!(
            "the snapshot from {save} has {} at revision {revision}, but its cluster had {}",
            show(model.get_at(key, revision)),
            show(source.get_at(key, revision))
        );
        report.find_in(Rule::WrongSnapshot, &[save], text);
    }
}

/// The revision in the reply's header, unless the header has none.
fn reported_revision(operation: &Operation) -> Option<i64> {
    operation.revision().filter(|revision| *revision > 0)
}

/// Checks that a snapshot's revision equals the model's revision at the snapshot's raft index.
fn check_revision_at_index(
    save: &Operation,
    index: u64,
    source: &Store<'_>,
    timeline: Option<&Timeline>,
    report: &mut Report,
) {
    let Some(revision) = saved_revision(save) else { return };
    let log = timeline.filter(|_| source.source_log(save.id).is_ok());
    // The snapshot's index does not count the `shift` entries that its cluster has inherited.
    let entries = log.and_then(|log| log.effects.get(..(source.shift + index) as usize));
    let Some(logged) = entries.and_then(<[_]>::last) else {
        return report.not_checked(
            Reason::NotRecorded,
            format!("the raft index of {save}: the log of its cluster is not known"),
        );
    };
    report.count_and_list(
        &[Rule::WrongSnapshot],
        1,
        "restored snapshots checked against the model at their index",
    );
    if logged.revision != revision {
        let text = format!(
            "the snapshot from {save} is at raft index {index} and has revision {revision}; the \
             log up to that index implies revision {}",
            logged.revision
        );
        report.find_in(Rule::WrongSnapshot, &[save], text);
    }
}

/// Checks that no member that was left out of a restore has the cluster ID of the restored cluster.
fn check_shared_cluster_id(history: &History, owners: &Owners<'_>, report: &mut Report) {
    let store = |operation: &Operation| owners.store_at(operation.member, operation.invoked);
    // Restored clusters are numbered from 1, so a lower number means data from before this restore.
    for (number, restored) in (1..).zip(&history.restored) {
        let begun = restored.entered.iter().map(|(_, when)| *when).min().unwrap_or(Time::NEVER);
        let mut later = history.operations.iter().filter(|it| begun < it.invoked);
        let mut of_restored = later.clone().filter(|it| store(it) == number);
        let Some((new, cluster)) = of_restored.find_map(|it| Some((it, it.cluster_id()?))) else {
            continue;
        };
        let what = "restored clusters checked against members that were not restored";
        report.count_and_list(&[Rule::SharedCluster], 1, what);
        if let Some(old) = later.find(|it| it.cluster_id() == Some(cluster) && store(it) < number) {
            let text = format!(
                "{} was not restored and {} was, but both respond as members of cluster \
                 {cluster:x}, so they accept each other as peers",
                history.member_name(old.member),
                history.member_name(new.member)
            );
            report.find_in(Rule::SharedCluster, &[new, old], text);
        }
    }
}

/// Checks that a revision in the snapshot has the same hash in the source cluster and in the
/// restored cluster.
fn check_hashes(history: &History, owners: &Owners<'_>, report: &mut Report) {
    // The first hash for each store, revision and compact revision.
    let mut reported: BTreeMap<(usize, i64, i64), (u32, &Operation)> = BTreeMap::new();
    for operation in &history.operations {
        if let Some(Hashed { revision, compacted, hash }) = Hashed::of(operation) {
            let key = (owners.store_of(operation), revision, compacted);
            reported.entry(key).or_insert((hash, operation));
        }
    }
    let mut compared = 0;
    for (number, restored) in (1..).zip(&history.restored) {
        let save = history.operation(restored.saved);
        let Some(source) = origin(history, restored, owners) else { continue };
        let Some(newest) = saved_revision(save) else { continue };
        for ((_, revision, compacted), (hash, by)) in
            reported.range((number, 0, i64::MIN)..(number + 1, 0, i64::MIN))
        {
            let Some((before, first)) = reported.get(&(source.store, *revision, *compacted)) else {
                continue;
            };
            // The two histories differ after the snapshot, and a bumped restore compacts the store.
            if *revision > newest || restored.bumped > 0 {
                continue;
            }
            compared += 1;
            if hash != before {
                let text = format!(
                    "at revision {revision} with compact revision {compacted}, {first} returned \
                     the hash {before}, but after a restore {by} returned {hash}"
                );
                report.find_in(Rule::HashChanged, &[first, by], text);
            }
        }
    }
    report.count_and_list(
        &[Rule::HashChanged],
        compared,
        "HashKV results compared before and after a restore",
    );
}

/// A revision returned to a client, and the cluster that returned it.
struct ReportedRevision<'a> {
    at: Time,
    client: ClientId,
    store: usize,
    revision: i64,
    operation: &'a Operation,
}

/// Checks that a client that moves to a restored cluster never sees the revision decrease.
fn check_carried_revisions(history: &History, owners: &Owners<'_>, report: &mut Report) {
    let mut all: Vec<ReportedRevision<'_>> = Vec::new();
    let revision_in = |operation, at, revision| {
        let store = owners.store_of(operation);
        ReportedRevision { at, client: operation.client, store, revision, operation }
    };
    for operation in &history.operations {
        if let Some(revision) = reported_revision(operation) {
            all.push(revision_in(operation, operation.completed, revision));
        }
    }
    for watched in history.watched.iter().filter(|watched| watched.message.revision > 0) {
        let operation = history.operation(watched.op);
        all.push(revision_in(operation, watched.at, watched.message.revision));
    }
    // Independent clusters have unrelated revisions.
    all.retain(|reported| reported.store <= history.restored.len());
    all.sort_by_cached_key(|reported| reported.at);
    let mut newest: BTreeMap<ClientId, &ReportedRevision<'_>> = BTreeMap::new();
    // The clients that have moved to a restored cluster, and those of them that were reported.
    let mut carrying = BTreeSet::new();
    let mut blamed = BTreeSet::new();
    for reported in &all {
        let before = newest.entry(reported.client).or_insert(reported);
        // The client knew a revision of an older cluster when it sent this request.
        let is_carried = before.store < reported.store && before.at <= reported.operation.invoked;
        if is_carried {
            carrying.insert(reported.client);
        }
        if is_carried && reported.revision < before.revision && !blamed.contains(&reported.client) {
            blamed.insert(reported.client);
            let text = format!(
                "the revision decreased for client {}: {} returned revision {}, but the restored \
                 cluster returned revision {} in its response to {}",
                reported.client.0,
                before.operation,
                before.revision,
                reported.revision,
                reported.operation
            );
            report.find_in(Rule::RevisionDecreased, &[before.operation, reported.operation], text);
        }
        if reported.revision > before.revision {
            *before = reported;
        }
    }
    report.count_and_list(
        &[Rule::RevisionDecreased],
        carrying.len(),
        "clients that continued with a restored cluster",
    );
}

/// Checks that a restored cluster does not issue a fencing token again to another contender,
/// because tokens guard external resources.
fn check_reissued_tokens(history: &History, owners: &Owners<'_>, report: &mut Report) {
    // For each name and token, the contender's key and the response that showed it.
    let mut given = BTreeMap::new();
    for operation in &history.operations {
        let store = owners.store_of(operation);
        // An independent cluster has its own tokens.
        if store > history.restored.len() {
            continue;
        }
        for kv in taken(operation).steps.iter().flat_map(Step::kvs) {
            // etcd's recipe names a contender's key `<name of the lock or election>/<lease ID in
            // hex>`.
            let suffix = format!("/{:x}", kv.lease);
            let Some(name) = kv.key.0.strip_suffix(suffix.as_bytes()) else { continue };
            let token = kv.create_revision;
            let (first, shown) = *given.entry((name, token)).or_insert((&kv.key, operation));
            if *first != kv.key && owners.store_of(shown) != store {
                let text = format!(
                    "the fencing token {token} was given to {first:?}, and after the restore \
                     again to {:?}, so a resource that checks this token accepts both holders",
                    kv.key
                );
                report.find_in(Rule::TokenGivenAgain, &[shown, operation], text);
                // Remember the new holder, so that later responses do not report it again.
                given.insert((name, token), (&kv.key, operation));
            }
        }
    }
    let what = "fencing tokens checked for reuse after a restore";
    report.count_and_list(&[Rule::TokenGivenAgain], given.len(), what);
}
