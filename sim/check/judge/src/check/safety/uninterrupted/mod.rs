//! Compares a run in which a member crashed with the same run without the crash.
//!
//! Up to the crash, the runs must have identical requests, replies, watch responses and committed
//! entries; otherwise the harness is not deterministic. Entries applied before the crash are
//! committed and must survive it: reapplying one yields the same state; keys are unchanged at the
//! end unless a later request explains the change; and membership matches the uninterrupted run
//! unless a request changed it. In-flight requests may be lost, and the runs may then diverge.
//!
//! The comparison uses only the two records, regardless of which checkers the scenario selects.
//! A cluster's generation is 0 for the original cluster, and `n` for that of the `n`th restore.

mod keys;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use detsim_record::{
    Applied, Finding, History, Internals, MemberIndex, Operation, RaftEvent, Rule, RunRecord, Time,
    words,
};
use detsim_spec::describe;
use detsim_spec::model::Model;

use self::keys::{Changed, Touched};
use crate::check::stores::{self, Owners, Store, View};
use crate::check::support::replay::Replay;
use crate::check::white_box::replicas;

/// The checker name in findings.
pub const NAME: &str = "uninterrupted";

/// The crash-free reference run.
pub struct Uninterrupted<'a> {
    record: &'a RunRecord,
    /// The model of each store, if its complete log was recorded.
    models: Vec<Option<Model>>,
    /// The first state recorded after each entry, by store, cluster ID and index.
    applied: BTreeMap<(usize, u64, u64), Applied>,
}

impl<'a> Uninterrupted<'a> {
    /// Indexes the reference run.
    pub fn new(record: &'a RunRecord) -> Uninterrupted<'a> {
        let detsim_record::Observed { history, internals, .. } = &record.observed;
        let owners = Owners::of(history, Some(internals));
        let mut applied = BTreeMap::new();
        for application in &internals.applied {
            applied.entry(entry_key(&owners, application)).or_insert(*application);
        }
        let run = View::of(history, Some(internals));
        let model_of = |store: &Store<'_>| match &store.effects().internals {
            Some(log) if store.unknown.is_none() => replay_log(&store.effects().history, log),
            _ => None,
        };
        let mut models = vec![None; owners.count()];
        stores::split(&run, &owners, None, |number, store| models[number] = model_of(store));
        Uninterrupted { record, models, applied }
    }

    /// Compares the reference with a run that crashed at `crash`.
    pub fn compare(&self, other: &RunRecord, crash: Time) -> Vec<Finding> {
        let reference = &self.record.history;
        let difference = differing_operation(reference, &other.history, crash)
            .or_else(|| differing_watch_response(reference, &other.history, crash))
            .or_else(|| differing_entry(&self.record.internals, &other.internals, crash));
        let diverged = difference.map(|what| {
            let what = format!("{what}; the two runs must be identical until the crash");
            finding(Rule::AnotherRun, what, Vec::new(), crash)
        });
        let findings = [
            diverged,
            self.differing_states(other, crash),
            self.differing_keys(other, crash),
            self.differing_members(other, crash),
        ];
        findings.into_iter().flatten().collect()
    }

    /// Finds a member that applies an entry from before the crash and reaches a different state.
    fn differing_states(&self, other: &RunRecord, crash: Time) -> Option<Finding> {
        let owners = Owners::of(&other.history, Some(&other.internals));
        let reapplied = other.internals.applied.iter().filter(|it| it.at >= crash);
        for application in reapplied {
            let Some(first) =
                self.applied.get(&entry_key(&owners, application)).filter(|first| first.at < crash)
            else {
                continue;
            };
            let is_same = (first.term, first.revision, first.digest)
                == (application.term, application.revision, application.digest);
            if !is_same {
                let differs =
                    replicas::difference(&other.history, &other.internals, first, application);
                let what = format!(
                    "entry {} had been applied before the crash, and leads to a different state \
                     after it: {differs}",
                    application.index
                );
                return Some(finding(
                    Rule::StateDiffers,
                    what,
                    vec![first.member, application.member],
                    other.history.ended,
                ));
            }
        }
        None
    }

    /// Finds a key that differs at the end although no later request touched it. The runs are not
    /// compared if they made different numbers of restores, or the reference has no complete log.
    fn differing_keys(&self, other: &RunRecord, crash: Time) -> Option<Finding> {
        let generation = self.record.history.restored.len();
        if other.history.restored.len() != generation {
            return None;
        }
        let (source, revision) = self.preserved_revision(other, generation, crash)?;
        let model = self.models[source].as_ref()?;
        let touched = Touched::after(&other.history, revision);
        for sample in keys::final_samples(other, generation) {
            let member = sample.member;
            let who = other.history.member_name(member);
            if sample.revision < revision {
                let what = format!(
                    "{who} ends at revision {}, although the cluster had reached revision \
                     {revision} before the crash",
                    sample.revision
                );
                return Some(finding(Rule::StateDiffers, what, vec![member], other.history.ended));
            }
            if let Some(Changed { was, is }) =
                keys::unexplained_change(model, revision, sample, &touched)
            {
                let show = |kv: Option<&_>| kv.map_or("nothing".to_owned(), describe::key_value);
                let what = format!(
                    "{who} holds {} at the end, but at revision {revision}, before the crash \
                     point, the run without the crash had {}",
                    show(is),
                    show(was)
                );
                return Some(finding(Rule::StateDiffers, what, vec![member], other.history.ended));
            }
        }
        None
    }

    /// The highest revision that cluster `generation` must preserve because it was reached before
    /// `crash`. Also returns the generation whose history has that revision: the cluster itself, or
    /// the source of its snapshot. `None` if no such revision is known.
    fn preserved_revision(
        &self,
        other: &RunRecord,
        generation: usize,
        crash: Time,
    ) -> Option<(usize, i64)> {
        let of_this =
            self.applied.iter().filter(|((store, ..), it)| *store == generation && it.at < crash);
        let reached = of_this.map(|(_, it)| it.revision).max();
        let Some(previous) = generation.checked_sub(1) else { return Some((0, reached?)) };
        let begun = stores::initial_revision(&self.record.history, generation);
        if let Some(reached) = reached {
            return Some((generation, reached.max(begun?)));
        }
        // The restored cluster had applied nothing before the crash, so only the history of the
        // old cluster can be compared. The runs with and without the crash may have saved their
        // snapshots at different revisions, so the comparison ends at the lower one.
        let reference = &self.record.history.restored[previous];
        let crashed = &other.history.restored[previous];
        // A bump renumbers the revisions. After several restores, the source need not be the
        // previous generation.
        if reference.bumped > 0 || crashed.bumped > 0 || previous > 0 {
            return None;
        }
        let saved = begun?.min(stores::initial_revision(&other.history, generation)?);
        let (parent, reached) = self.preserved_revision(other, previous, crash)?;
        Some((parent, reached.min(saved)))
    }

    /// Compares the final membership, unless a request may have changed it after the crash.
    fn differing_members(&self, other: &RunRecord, crash: Time) -> Option<Finding> {
        let generation = self.record.history.restored.len();
        let may_change = |record: &RunRecord| {
            record.history.operations.iter().any(|operation| {
                let is_over = operation.completed < crash && !operation.is_indefinite();
                operation.call.is_membership_change() && !is_over
            })
        };
        if other.history.restored.len() != generation
            || may_change(self.record)
            || may_change(other)
        {
            return None;
        }
        let reference = configuration(self.record, generation)?;
        let crashed = configuration(other, generation)?;
        if reference == crashed {
            return None;
        }
        let what = format!(
            "the cluster ends with {crashed}, but without the crash it ends with {reference}"
        );
        Some(finding(Rule::MembersDiffer, what, Vec::new(), other.history.ended))
    }
}

/// The first operation before the crash that differs between the reference run and the run with
/// the crash.
fn differing_operation(reference: &History, crashed: &History, crash: Time) -> Option<String> {
    let requested = |operation: &&Operation| operation.invoked < crash;
    let mut others = crashed.operations.iter().take_while(requested);
    for operation in reference.operations.iter().take_while(requested) {
        let Some(same) = others.next() else {
            return Some(format!("{operation} was invoked only in the run without the crash"));
        };
        if !is_alike(operation, same, crash) {
            return Some(format!(
                "{operation} ended as `{}` without the crash, but with the crash {same} \
                     ended as `{}`",
                words::outcome(operation),
                words::outcome(same)
            ));
        }
    }
    Some(format!("{} was invoked only in the run with the crash", others.next()?))
}

/// The first response to a watch before the crash that differs between the runs.
fn differing_watch_response(reference: &History, crashed: &History, crash: Time) -> Option<String> {
    let mut watched = crashed.watched.iter().filter(|it| it.at < crash);
    for message in reference.watched.iter().filter(|it| it.at < crash) {
        if watched.next() != Some(message) {
            return Some(format!(
                "the watch op {} received different events in the two runs",
                message.op.0
            ));
        }
    }
    Some(format!(
        "the watch op {} received additional responses in the run with the crash",
        watched.next()?.op.0
    ))
}

/// The first entry that only one of the runs has committed before the crash.
fn differing_entry(reference: &Internals, crashed: &Internals, crash: Time) -> Option<String> {
    // An inferred log also has entries that were only written, and that a crash may discard.
    if crashed.is_inferred {
        return None;
    }
    let mut committed = crashed.committed.iter().filter(|it| it.at < crash);
    for entry in reference.committed.iter().filter(|it| it.at < crash) {
        if committed.next() != Some(entry) {
            return Some(format!(
                "entry {} ({}) was committed only in the run without the crash",
                entry.index,
                describe::command(&entry.command)
            ));
        }
    }
    let extra = committed.next()?;
    let command = describe::command(&extra.command);
    Some(format!("entry {} ({command}) was committed only in the run with the crash", extra.index))
}

/// The number of the store, the cluster ID and the index of an applied entry.
fn entry_key(owners: &Owners<'_>, applied: &Applied) -> (usize, u64, u64) {
    (owners.store_at(applied.member, applied.at), applied.cluster, applied.index)
}

fn finding(rule: Rule, explanation: String, members: Vec<MemberIndex>, at: Time) -> Finding {
    Finding { members, ..Finding::of(rule, explanation, at) }
}

/// Whether two operations have the same request, and also the same outcome if either ended before
/// `crash`.
fn is_alike(one: &Operation, other: &Operation, crash: Time) -> bool {
    let has_ended = |operation: &Operation| operation.completed < crash;
    if has_ended(one) || has_ended(other) {
        return one == other;
    }
    (one.client, one.member, one.invoked, &one.call)
        == (other.client, other.member, other.invoked, &other.call)
}

/// The model after replaying a store's log on its initial state. `None` unless the log is complete, belongs to a single
/// cluster, and was recorded instead of inferred from WALs.
fn replay_log(history: &History, internals: &Internals) -> Option<Model> {
    let log = &internals.committed;
    let cluster = log.first()?.cluster;
    let is_whole = log.iter().zip(1..).all(|(it, at)| (it.cluster, it.index) == (cluster, at));
    if !is_whole || internals.is_inferred {
        return None;
    }
    let mut replay = Replay::new(history, internals);
    let mut model = Model::of(history);
    for entry in log {
        replay.apply(&mut model, entry);
    }
    Some(model)
}

/// Lists the voters and learners of the newest configuration that any member has adopted.
/// The text has every ID, so two texts are equal only if their configurations are.
fn configuration(record: &RunRecord, generation: usize) -> Option<String> {
    let owners = Owners::of(&record.history, Some(&record.internals));
    let facts = record.internals.facts.iter();
    let facts = facts.filter(|fact| owners.store_at(fact.member, fact.at) == generation);
    let taken_up = facts.filter_map(|fact| match &fact.event {
        RaftEvent::Configured { index, voters, learners }
        | RaftEvent::Loaded { index, voters, learners } => Some((*index, voters, learners)),
        _ => None,
    });
    let (_, voters, learners) = taken_up.max_by_key(|(index, ..)| *index)?;
    Some(format!(
        "voters {} and learners {}",
        describe::identities(voters),
        describe::identities(learners)
    ))
}
