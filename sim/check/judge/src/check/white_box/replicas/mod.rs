//! Replica equality: members that applied the same entries hold the same state.
//!
//! White box: every digest recorded at an index, by any member in any incarnation, must equal the
//! first. The model also applies the committed entries, which catches members that are all wrong in
//! the same way. Black box: HashKV replies for the same revision and compact revision must have the
//! same hash. Members may raise an alarm only for a reason.

mod alarms;
mod differences;
mod expiries;
mod space;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{
    Applied, Body, Call, CheckReport, History, Internals, Operation, Reason, Rule, Sample,
};
use detsim_spec::model::Model;

use self::differences::Difference;
use crate::check::Checker;
use crate::check::health::Health;
use crate::check::report::{Evidence, Report, Violation};
use crate::check::support::progress::Progress;
use crate::check::support::replay::{Replay, logs_by_cluster};

/// Compares members with each other and with the model, and checks their alarms and expiries.
///
/// `internals` is `None` unless the members' own state was recorded. Real servers may still have a
/// verified `log`, which was inferred from their WALs.
pub(in crate::check) fn check(
    history: &History,
    internals: Option<&Internals>,
    log: Option<&Progress<'_>>,
    health: &Health<'_>,
) -> CheckReport {
    let mut report = Report::new(Checker::Replicas);
    check_hashes(history, health, &mut report);
    match internals {
        Some(internals) => {
            let from_model = against_model(history, internals, health, &mut report);
            let have_differed =
                check_digests(history, internals, &from_model.differences, health, &mut report);
            alarms::check_corrupt(history, internals, have_differed, &mut report);
            from_model.report(history, health, &mut report);
        }
        None => {
            report.not_checked(
                Reason::NotRecorded,
                "state at every applied index: this world records no internal state",
            );
            if let Some(log) = log {
                alarms::check_corrupt(history, log.internals, false, &mut report);
                expiries::check_inferred(log, health, &mut report);
            }
        }
    }
    if let Some(log) = log {
        space::check(log, &mut report);
    }
    report.finish()
}

/// Describes since when and how a member differs from the first one to apply the same entry. This
/// is for other checkers, and replays the whole log on each call.
pub(in crate::check) fn difference(
    history: &History,
    internals: &Internals,
    known: &Applied,
    applied: &Applied,
) -> String {
    // Only the differences are needed. `Health` and the report serve the check of expiries, whose
    // results are dropped here.
    let health = Health::of(history, None, &[]);
    let found = against_model(history, internals, &health, &mut Report::new(Checker::Replicas));
    differences::explain(history, internals, &found.differences, known, applied)
}

/// The result of a successful HashKV request.
pub(in crate::check) struct Hashed {
    pub revision: i64,
    pub compacted: i64,
    pub hash: u32,
}

impl Hashed {
    /// `None` unless the operation is a successful HashKV whose revision is known. etcd 3.5 omits
    /// the revision from its response, and so does 3.6 if the request names none.
    pub fn of(operation: &Operation) -> Option<Hashed> {
        let (
            &Call::HashKv { revision: requested },
            &Body::HashKv { hash, compact_revision, hash_revision },
        ) = (&operation.call, operation.body()?)
        else {
            return None;
        };
        let revision = [hash_revision, requested].into_iter().find(|revision| *revision > 0)?;
        Some(Hashed { revision, compacted: compact_revision, hash })
    }
}

/// Checks that HashKV replies for the same revision and compact revision are equal.
fn check_hashes(history: &History, health: &Health<'_>, report: &mut Report) {
    // The first hash and its operation, by cluster, revision and compact revision.
    let mut first = BTreeMap::new();
    let mut compared = 0;
    for operation in &history.operations {
        let Some((reply, Hashed { revision, compacted, hash })) =
            operation.reply().zip(Hashed::of(operation))
        else {
            continue;
        };
        if let Some(exemption) =
            health.bit_rot(operation.member, operation.invoked, operation.completed)
        {
            report.exempt(Rule::HashMismatch, exemption);
            continue;
        }
        let key = (reply.header.cluster_id, revision, compacted);
        let (expected, earlier) = *first.entry(key).or_insert((hash, operation));
        compared += usize::from(earlier.id != operation.id);
        if hash != expected {
            let evidence = Evidence {
                operations: vec![earlier.id, operation.id],
                members: vec![earlier.member, operation.member],
                at: operation.completed,
            };
            let text = format!(
                "at revision {revision} with compact revision {compacted}, the hash of {} is \
                 {hash}, but the hash of {} is {expected}",
                history.member_name(operation.member),
                history.member_name(earlier.member)
            );
            report.find(Rule::HashMismatch, evidence, text);
        }
    }
    report.count_and_list(
        &[Rule::HashMismatch],
        compared,
        "HashKV answers compared with an earlier one",
    );
}

/// Checks that the state after each entry is the same in every process. Returns whether
/// members may have differed: one diverged, or its database had bit rot.
fn check_digests(
    history: &History,
    internals: &Internals,
    differences: &[Difference],
    health: &Health<'_>,
    report: &mut Report,
) -> bool {
    let mut first: BTreeMap<(u64, u64), &Applied> = BTreeMap::new();
    let mut diverged = BTreeSet::new();
    let mut has_bit_rot = false;
    let mut compared = 0;
    for applied in &internals.applied {
        if let Some(exemption) = health.bit_rot(applied.member, applied.at, applied.at) {
            report.exempt(Rule::ReplicaDivergence, exemption);
            has_bit_rot = true;
            continue;
        }
        compared += 1;
        let known = *first.entry((applied.cluster, applied.index)).or_insert(applied);
        let is_same = (known.term, known.revision, known.digest)
            == (applied.term, applied.revision, applied.digest);
        let process = (applied.member, applied.incarnation);
        // Only a process's first divergence is reported, because the later ones follow from it.
        if is_same || diverged.contains(&process) {
            continue;
        }
        diverged.insert(process);
        let position = (applied.cluster, applied.index);
        let entry = internals.committed.iter().find(|it| (it.cluster, it.index) == position);
        let evidence = Evidence {
            operations: entry.and_then(|entry| entry.op).into_iter().collect(),
            members: vec![applied.member, known.member],
            at: applied.at,
        };
        let text = differences::explain(history, internals, differences, known, applied);
        report.find(Rule::ReplicaDivergence, evidence, text);
    }
    report.count_and_list(
        &[Rule::ReplicaDivergence],
        compared - first.len(),
        "state digests compared after applying an entry",
    );
    report.list_checked(first.len(), "distinct log indices applied");
    has_bit_rot || !diverged.is_empty()
}

/// Differences between members and a model that applies the log independently.
#[derive(Debug, Default)]
struct FromModel {
    /// The first wrong revision of each member.
    revisions: Vec<Violation>,
    /// The sampled states that differ.
    differences: Vec<Difference>,
}

impl FromModel {
    /// Reports the differences, except a single flipped bit in a member with bit rot.
    fn report(self, history: &History, health: &Health<'_>, report: &mut Report) {
        for violation in self.revisions {
            report.violation(violation);
        }
        for Difference { member, index, at, what, is_one_bit, .. } in self.differences {
            let exemption = health.bit_rot(member, at, at).filter(|_| is_one_bit);
            if !report.count_obligation(Rule::ModelDivergence, exemption) {
                continue;
            }
            let who = history.member_name(member);
            let text = format!(
                "after entry {index}, {who} differs from the state that the log implies, in \
                 {what}"
            );
            report.find_on(Rule::ModelDivergence, member, at, text);
        }
    }
}

/// Compares members' revisions and sampled states with a model that applies the log independently.
/// The caller reports the differences. The same replay shows which expiries were refused, so this
/// function checks and reports those too.
fn against_model(
    history: &History,
    internals: &Internals,
    health: &Health<'_>,
    report: &mut Report,
) -> FromModel {
    let mut found = FromModel::default();
    let mut revisions = 0;
    let mut samples = 0;
    for (&cluster, log) in &logs_by_cluster(internals) {
        if log.iter().zip(1..).any(|(entry, index)| entry.index != index) {
            report.not_checked(Reason::NotRecorded, format!(
                "whether the state of cluster {cluster:x} matches the model: its log is incomplete"
            ));
            continue;
        }
        let mut replay = Replay::new(history, internals);
        let mut model = Model::of(history);
        // The model's revision after each index, from 0 on.
        let mut expected = vec![model.revision()];
        // The samples that the model has not reached yet, with the next one last.
        let mut waiting: Vec<&Sample> =
            internals.samples.iter().filter(|sample| sample.cluster == cluster).collect();
        waiting.sort_by_key(|sample| std::cmp::Reverse(sample.index));
        for entry in log {
            replay.apply(&mut model, entry);
            expected.push(model.revision());
            while let Some(sample) = waiting.pop_if(|sample| sample.index <= entry.index) {
                if sample.index == entry.index {
                    samples += 1;
                    found.differences.extend(differences::from_model(history, sample, &model));
                }
            }
        }
        expiries::check(history, internals, log, &replay.refused_without_client, health, report);
        revisions +=
            compare_revisions(history, internals, cluster, &expected, &mut found.revisions);
    }
    report.count_and_list(
        &[Rule::ModelDivergence],
        revisions,
        "members' revisions after a raft entry compared with a reference model",
    );
    // The samples that differ are counted when they are reported.
    report.count(&[Rule::ModelDivergence], samples - found.differences.len());
    report.list_checked(samples, "members' full states compared with a reference model");
    found
}

/// Checks that the revision after each index equals the model's, which `revisions` has by index.
/// Adds the first difference of each member to `found`, and returns the number of comparisons.
fn compare_revisions(
    history: &History,
    internals: &Internals,
    cluster: u64,
    revisions: &[i64],
    found: &mut Vec<Violation>,
) -> usize {
    let mut compared = 0;
    let mut differing = Vec::new();
    for applied in internals.applied.iter().filter(|applied| applied.cluster == cluster) {
        let Some(&expected) = revisions.get(applied.index as usize) else { continue };
        compared += 1;
        if applied.revision == expected || differing.contains(&applied.member) {
            continue;
        }
        differing.push(applied.member);
        let evidence = Evidence::internal(vec![applied.member], applied.at);
        let explanation = format!(
            "after entry {}, {} is at revision {}, but the log implies {expected}",
            applied.index,
            history.member_name(applied.member),
            applied.revision
        );
        found.push(Violation { rule: Rule::ModelDivergence, evidence, explanation });
    }
    compared
}
