//! Counts the acknowledged writes that were lost because disks lost their data. A revision that
//! goes backwards does not prove such a loss, since a member may be stale or misnumber revisions.
//! It counts as proof only after a majority of the members have lost data.

use std::collections::BTreeSet;

use crate::{Body, Finding, History, Operation, Rule, Time, UNRECORDED};

/// The first and the last operation of a finding's evidence.
pub fn first_and_last<'a>(history: &'a History, finding: &Finding) -> [Option<&'a Operation>; 2] {
    [finding.operations.first(), finding.operations.last()].map(|op| history.find_operation(*op?))
}

/// The revision that an operation showed to its client. For a watch, that is the highest revision
/// of its messages up to the time `at`.
pub fn shown_revision(history: &History, operation: &Operation, at: Time) -> Option<i64> {
    let messages =
        history.watched.iter().filter(|watched| watched.op == operation.id && watched.at <= at);
    let watched = messages.map(|watched| watched.message.revision).max();
    watched.or(operation.revision()).filter(|revision| *revision != UNRECORDED)
}

/// Acknowledged writes that are gone.
pub struct Lost {
    /// The number of lost writes.
    pub count: u64,
    /// The revision of the newest lost write.
    pub revision: i64,
}

/// The acknowledged writes that a finding proves to be lost with disks; `None` if none.
pub fn lost_writes(history: &History, finding: &Finding) -> Option<Lost> {
    let [Some(earlier), Some(later)] = first_and_last(history, finding) else { return None };
    // The revision that the cluster had just before the later operation. If that is a change, it
    // has itself raised the revision by one.
    let before_later =
        shown_revision(history, later, finding.at).map(|shown| shown - i64::from(is_change(later)));
    // A write is lost if it completed within `span`, with a revision above `kept`.
    let (span, kept) = match finding.known_rule()? {
        Rule::LostWrite if history.has_lost_quorum_data(earlier.invoked, later.completed) => {
            (Time::ZERO..=later.invoked, before_later?)
        }
        Rule::RevisionDecreased => {
            // The writes of the replaced cluster are lost, unless they are in the snapshot.
            // A restored cluster begins when its first member enters it.
            let restores = history.restored.iter().filter_map(|restored| {
                Some((restored.entered.iter().map(|(_, at)| *at).min()?, restored.saved))
            });
            let mut latest_first = restores.filter(|(at, _)| *at <= finding.at).rev();
            let (until, snapshot) = latest_first.next()?;
            let since = latest_first.next().map_or(Time::ZERO, |(at, _)| at);
            let kept = match history.find_operation(snapshot).and_then(Operation::body) {
                Some(&Body::Snapshot { revision: revision @ 1.., .. }) => revision,
                // The history does not show the snapshot's revision.
                _ => before_later?,
            };
            (since..=until, kept)
        }
        _ => return None,
    };
    // Writes to an independent cluster are not lost. After a restore, `span` alone selects the
    // writes of the replaced cluster.
    let clusters = related_clusters(history, earlier);
    let is_lost = |operation: &&Operation| {
        span.contains(&operation.completed)
            && operation.id != later.id
            && is_change(operation)
            && (finding.is(Rule::RevisionDecreased)
                || clusters.contains(&header_cluster_id(operation)))
            && operation.revision() > Some(kept)
    };
    let lost = history.operations.iter().filter(is_lost);
    let revisions: Vec<i64> = lost.filter_map(Operation::revision).collect();
    Some(Lost { count: revisions.len() as u64, revision: *revisions.iter().max()? })
}

/// The cluster ID in the header of an operation's reply; `None` if it has no reply. Unlike
/// [`Operation::cluster_id`], this keeps the 0 of an empty header.
fn header_cluster_id(operation: &Operation) -> Option<u64> {
    Some(operation.reply()?.header.cluster_id)
}

/// The IDs of all clusters that ran on the hosts of the cluster that answered `answered`. A restore
/// changes the cluster ID, but not the hosts.
fn related_clusters(history: &History, answered: &Operation) -> BTreeSet<Option<u64>> {
    let all = history.operations.iter();
    let in_cluster =
        all.clone().filter(|operation| header_cluster_id(operation) == header_cluster_id(answered));
    let hosts = BTreeSet::from_iter(in_cluster.map(|operation| operation.member));
    all.filter(|operation| hosts.contains(&operation.member)).map(header_cluster_id).collect()
}

/// Whether an operation was acknowledged as having changed keys.
pub fn is_change(operation: &Operation) -> bool {
    operation.body().is_some_and(|body| match body {
        Body::Put { .. } => true,
        Body::DeleteRange { deleted, .. } => *deleted > 0,
        Body::Txn(txn) => txn.has_changes(),
        _ => false,
    })
}
