//! Splits a run with snapshot restores into one history per cluster ("generation"). A restored
//! cluster's history begins with the snapshot's content.
//!
//! Writes that precede the snapshot in the source cluster's log are prepended to the new cluster's
//! log and history; later writes are legitimately lost. The harness knows each member's cluster,
//! since it restored the disk. Without both
//! logs, the restored cluster begins with the snapshot's recorded content instead.

use std::collections::BTreeMap;

use detsim_record::{
    Applied, Body, Call, CheckReport, Command, Committed, Header, History, Internals, MemberIndex,
    OpId, Operation, Outcome, Reply, Restored, Sample, StatusSample, Time,
};
use detsim_spec::errors::ELSEWHERE;
use detsim_spec::model::bumped_revision;
use detsim_spec::outcomes::had_no_effect;

use super::attribution::{doubt, uses_authentication};
use super::floors::Floors;

/// One of a run's clusters.
#[derive(Clone, Debug)]
pub(in crate::check) struct Generation {
    /// The operations sent to this cluster.
    pub own: History,
    /// The internals of this cluster's members.
    pub own_internals: Option<Internals>,
    /// `own` and `own_internals`, preceded by the inherited writes and log, if there are any.
    /// Indexes refer to the combined log.
    pub inherited: Option<(History, Option<Internals>)>,
    /// The last index of the inherited log.
    pub shift: u64,
    /// Why the cluster's initial state is unknown, if it is.
    pub unknown: Option<String>,
}

impl Generation {
    /// The operations, including the inherited writes.
    pub fn whole(&self) -> &History {
        self.inherited.as_ref().map_or(&self.own, |(history, _)| history)
    }

    /// `whole_internals`, unless its members have founded several clusters, whose logs are mixed.
    pub fn single_log(&self) -> Result<&Internals, &'static str> {
        let log = self.whole_internals().ok_or("no raft log of its source cluster was recorded")?;
        super::parts::is_of_one_cluster(log)
            .then_some(log)
            .ok_or("the recorded raft log mixes the entries of several clusters")
    }

    /// `single_log`, if the snapshot of an operation stems from it. A cluster that a wiped member
    /// has founded is not the source of an imported one.
    pub fn source_log(&self, saved: OpId) -> Result<&Internals, &'static str> {
        let log = self.single_log()?;
        let is_founded =
            log.committed.first().is_some_and(|it| !matches!(it.command, Command::Imported(_)));
        if self.own.imports.contains(&saved) && is_founded {
            Err("no cluster of the run has written it")
        } else {
            Ok(log)
        }
    }

    /// The internals, including the inherited log.
    pub fn whole_internals(&self) -> Option<&Internals> {
        self.inherited.as_ref().map_or(&self.own_internals, |(_, internals)| internals).as_ref()
    }
}

/// Assigns each operation to a cluster.
pub(in crate::check) struct Owners<'a> {
    history: &'a History,
    by_entry: BTreeMap<OpId, usize>,
    /// The cluster id that each cluster reports.
    reported: BTreeMap<usize, u64>,
}

impl<'a> Owners<'a> {
    pub fn of(history: &'a History, internals: Option<&Internals>) -> Owners<'a> {
        let entries = internals.map_or(&[][..], |internals| &internals.committed);
        let by_entry =
            entries.iter().filter_map(|entry| Some((entry.op?, entry.generation))).collect();
        let mut owners = Owners { history, by_entry, reported: BTreeMap::new() };
        for operation in &history.operations {
            let (first, last) = owners.between(operation);
            if let Some(identity) = identity(operation).filter(|_| first == last) {
                owners.reported.entry(first).or_insert(identity);
            }
        }
        owners
    }

    /// The cluster of an operation's member at invocation and at completion.
    fn between(&self, operation: &Operation) -> (usize, usize) {
        let at = |time| self.member(operation.member, time);
        (at(operation.invoked), at(operation.completed))
    }

    /// The cluster whose log holds the operation, or else its member's cluster at that time. If the
    /// member was restored while the request was in flight, the reply's cluster id decides.
    pub fn generation(&self, operation: &Operation) -> usize {
        if let Some(generation) = self.by_entry.get(&operation.id) {
            return *generation;
        }
        let (first, last) = self.between(operation);
        let Some(identity) = identity(operation).filter(|_| first != last) else { return first };
        let is_of_the_first = self.reported.get(&first) == Some(&identity);
        let is_of_the_last = self.reported.get(&last) == Some(&identity);
        if is_of_the_first && !is_of_the_last { first } else { last }
    }

    /// Whether a refusal cannot be assigned to a cluster: the member was restored meanwhile, and
    /// errors carry no cluster id. A refused request has no effect on either cluster.
    fn is_nobodys(&self, operation: &Operation) -> bool {
        let (first, last) = self.between(operation);
        let is_refused = matches!(operation.outcome, Some(Outcome::Fail(_)));
        is_refused && first != last && !self.by_entry.contains_key(&operation.id)
    }

    /// The cluster of a member at a time.
    pub fn member(&self, member: MemberIndex, at: Time) -> usize {
        let last = |entered: &[(MemberIndex, Time)]| {
            let times = entered.iter().filter(|(who, when)| *who == member && *when <= at);
            times.map(|(_, when)| *when).max()
        };
        let restored = self.history.restored.iter().map(|restored| &restored.entered);
        let generations = std::iter::once(&self.history.returned).chain(restored).enumerate();
        let known =
            generations.filter_map(|(generation, entered)| Some((last(entered)?, generation)));
        known.max().map_or(0, |(_, generation)| generation)
    }
}

/// The cluster id in the reply's header.
fn identity(operation: &Operation) -> Option<u64> {
    match &operation.outcome {
        Some(Outcome::Ok(reply)) if reply.header.cluster_id != 0 => Some(reply.header.cluster_id),
        _ => None,
    }
}

/// Splits a run into its clusters.
pub(in crate::check) fn generations(
    history: &History,
    internals: Option<&Internals>,
) -> Vec<Generation> {
    let owners = Owners::of(history, internals);
    let mut generations: Vec<Generation> = Vec::new();
    for number in 0..=history.restored.len() {
        let own = own_history(history, &owners, number);
        let own_internals = internals.map(|internals| own_facts(internals, &owners, number));
        let mut generation =
            Generation { own, own_internals, inherited: None, shift: 0, unknown: None };
        if let Some(restored) = number.checked_sub(1).map(|at| &history.restored[at]) {
            let parent = origin(history, restored, &owners).filter(|(parent, _)| *parent < number);
            let inherited = match parent {
                Some((parent, index)) => {
                    inherit(history, &mut generation, restored, &generations[parent], index)
                }
                None => Err("the source cluster of its snapshot is unknown".to_owned()),
            };
            if inherited.is_err() && restored.content.is_some() {
                let source = parent.map(|(parent, _)| generations[parent].whole());
                generation.inherited = Some(from_content(history, &generation, restored, source));
            } else {
                generation.unknown = inherited.err();
            }
        }
        generations.push(generation);
    }
    generations
}

/// The cluster that a snapshot was taken from, and the last index of its log whose effects the
/// snapshot holds.
pub(in crate::check) fn origin(
    history: &History,
    restored: &Restored,
    owners: &Owners<'_>,
) -> Option<(usize, u64)> {
    let saved = history.operations.get(restored.saved.0 as usize)?;
    match &saved.outcome {
        Some(Outcome::Ok(reply)) => match reply.body {
            Body::Snapshot { index, .. } => Some((owners.generation(saved), index)),
            _ => None,
        },
        _ => None,
    }
}

/// The revision that a restored cluster began at.
pub(in crate::check) fn begun_at(history: &History, generation: usize) -> Option<i64> {
    let restored = history.restored.get(generation.checked_sub(1)?)?;
    match &history.operations.get(restored.saved.0 as usize)?.outcome {
        Some(Outcome::Ok(reply)) => match reply.body {
            Body::Snapshot { revision, .. } => Some(bumped_revision(revision, restored.bumped)),
            _ => None,
        },
        _ => None,
    }
}

/// Prepends the source cluster's log and writes, up to `index`, to those of a restored cluster.
fn inherit(
    history: &History,
    generation: &mut Generation,
    restored: &Restored,
    parent: &Generation,
    index: u64,
) -> Result<(), String> {
    if let Some(unknown) = &parent.unknown {
        return Err(unknown.clone());
    }
    if parent.whole().origin.is_some() {
        return Err("the log of its source cluster does not begin with an empty store".to_owned());
    }
    let Some(own) = &generation.own_internals else {
        return Err("no raft log of its initial state was recorded".to_owned());
    };
    let old = parent.source_log(restored.saved)?;
    if own.is_inferred && uses_authentication(history) && doubt(history, own).is_some() {
        return Err("the WAL does not show who changed its users and roles".to_owned());
    }
    if own.is_inferred && own.committed.is_empty() {
        return Err("its own log is not known".to_owned());
    }
    let shift = parent.shift + index;
    if old.committed.len() < shift as usize {
        return Err(format!(
            "only {} entries of its source cluster's log are known",
            old.committed.len()
        ));
    }
    let cluster = own.committed.first().map_or(0, |entry| entry.cluster);
    let held = &old.committed[..shift as usize];
    let mut committed: Vec<Committed> =
        held.iter().map(|entry| Committed { cluster, ..entry.clone() }).collect();
    let begins = Command::Restored {
        bumped: restored.bumped,
        size_bytes: snapshot_bytes(history, restored),
    };
    committed.extend(own.committed.iter().map(|entry| Committed {
        index: shift + entry.index,
        command: if entry.index == 1 { begins.clone() } else { entry.command.clone() },
        ..entry.clone()
    }));
    let old_states = old.applied.iter().filter(|applied| applied.index <= shift);
    let mut applied: Vec<Applied> =
        old_states.map(|applied| Applied { cluster, ..*applied }).collect();
    let shifted = |applied: &Applied| Applied { index: shift + applied.index, ..*applied };
    applied.extend(own.applied.iter().map(shifted));
    // A new member that still waits for its first snapshot has inherited nothing. It may well run
    // on the host of a founder.
    let samples = own.samples.iter().filter(|it| it.index > 0);
    let samples = samples.map(|it| Sample { index: shift + it.index, ..it.clone() }).collect();
    let statuses =
        own.statuses.iter().map(|it| StatusSample { applied: shift + it.applied, ..*it }).collect();
    let mut whole = generation.own.clone();
    let writes = held.iter().filter_map(|entry| entry.op);
    // Who made a write follows from the logins before it, which no entry names.
    let last = writes.clone().map(|op| history.operations[op.0 as usize].invoked).max();
    let is_login = |it: &&Operation| {
        matches!(it.call, Call::Authenticate { .. }) && Some(it.completed) <= last
    };
    let logins = parent.whole().operations.iter().filter(is_login).map(|it| it.id);
    for op in writes.chain(logins) {
        let mut operation = history.operations[op.0 as usize].clone();
        if let Some(Outcome::Ok(reply)) = &mut operation.outcome {
            reply.header.cluster_id = cluster;
        }
        whole.operations[op.0 as usize] = operation;
    }
    generation.inherited =
        Some((whole, Some(Internals { committed, applied, samples, statuses, ..own.clone() })));
    generation.shift = shift;
    Ok(())
}

fn snapshot_bytes(history: &History, restored: &Restored) -> u64 {
    match history.operations[restored.saved.0 as usize].reply().map(|it| &it.body) {
        Some(Body::Snapshot { size_bytes, .. }) => *size_bytes,
        _ => 0,
    }
}

/// A restored cluster's history and log, beginning with the content of its snapshot. Users and
/// roles are those that the `source` cluster was given before the snapshot was saved.
fn from_content(
    history: &History,
    generation: &Generation,
    restored: &Restored,
    source: Option<&History>,
) -> (History, Option<Internals>) {
    let mut whole = History { origin: Some(restored.clone()), ..generation.own.clone() };
    let save = &history.operations[restored.saved.0 as usize];
    let cluster_id = generation.own.operations.iter().find_map(identity).unwrap_or(0);
    let applied = source.map(|it| Floors::of(it).before(save).current_at).unwrap_or_default();
    for operation in source.iter().flat_map(|it| &it.operations).filter(|it| !save.precedes(it)) {
        let is_applied = operation.completion() < applied
            || operation.member == save.member && operation.precedes(save);
        let outcome = match (&operation.call, operation.reply()) {
            (Call::Auth(it), Some(_)) if !it.is_read() && !is_applied => {
                Outcome::Unknown(ELSEWHERE.to_owned())
            }
            (Call::Auth(it), _) if it.is_read() => continue,
            (Call::Auth(_) | Call::Authenticate { .. }, Some(reply)) => Outcome::Ok(Reply {
                header: Header { cluster_id, revision: 0, ..reply.header },
                body: reply.body.clone(),
            }),
            (Call::Auth(_), None) if !had_no_effect(operation) => {
                Outcome::Unknown(ELSEWHERE.to_owned())
            }
            _ => continue,
        };
        whole.operations[operation.id.0 as usize] =
            Operation { outcome: Some(outcome), ..operation.clone() };
    }
    if source.is_none() {
        whole.imported = whole.preexisting();
    }
    let mut internals = generation.own_internals.clone();
    if let Some(first) = internals.as_mut().and_then(|it| it.committed.first_mut()) {
        first.command =
            Command::Restored { bumped: 0, size_bytes: snapshot_bytes(history, restored) };
    }
    (whole, internals)
}

/// The history with other clusters' operations blanked out. Operations keep their ids.
fn own_history(history: &History, owners: &Owners<'_>, number: usize) -> History {
    let mut own = history.clone();
    for operation in &mut own.operations {
        if owners.generation(operation) != number || owners.is_nobodys(operation) {
            // It takes no time, or a watch that ended with the restore would be a call that hung.
            (operation.call, operation.completed) = (Call::Status, operation.invoked);
            operation.outcome = Some(Outcome::Fail(ELSEWHERE.to_owned()));
        }
    }
    let is_own = |op: OpId| owners.generation(&history.operations[op.0 as usize]) == number;
    own.watched.retain(|watched| is_own(watched.op));
    own.watched.shrink_to_fit();
    own.survivors.retain(|member| owners.member(*member, history.ended) == number);
    if own.survivors.is_empty() && !history.survivors.is_empty() {
        own.healed = None;
    }
    own.quiet_periods.retain_mut(|quiet_periods| {
        quiet_periods
            .survivors
            .retain(|member| owners.member(*member, quiet_periods.until) == number);
        !quiet_periods.survivors.is_empty()
    });
    own
}

/// The internals recorded while members belonged to this cluster.
fn own_facts(internals: &Internals, owners: &Owners<'_>, number: usize) -> Internals {
    let is_own = |member: MemberIndex, at: Time| owners.member(member, at) == number;
    let mut own = internals.clone();
    own.committed.retain(|entry| entry.generation == number);
    own.applied.retain(|it| is_own(it.member, it.at));
    own.raft.retain(|it| is_own(it.member, it.at));
    own.votes.retain(|it| is_own(it.member, it.at));
    own.facts.retain(|it| is_own(it.member, it.at));
    own.measured.retain(|it| is_own(it.member, it.at));
    own.flags.retain(|it| is_own(it.member, it.at));
    own.statuses.retain(|it| is_own(it.member, it.at));
    own.syncs.retain(|it| is_own(it.member, it.at));
    own.repairs.retain(|it| is_own(it.member, it.at));
    own.samples.retain(|it| it.generation == number);
    own.committed.shrink_to_fit();
    own.applied.shrink_to_fit();
    own.facts.shrink_to_fit();
    own
}

/// Merges the per-cluster reports, labelling the lines that concern a restored cluster.
pub(in crate::check) fn merge(reports: Vec<CheckReport>) -> CheckReport {
    let mut merged = CheckReport::default();
    for (number, mut report) in reports.into_iter().enumerate() {
        // What a world cannot check is the same for each cluster.
        report.not_checked.retain(|line| !merged.not_checked.contains(line));
        let note = |line: String| match number {
            0 => line,
            number => format!("{line}, in restored cluster {number}"),
        };
        report.checked = report.checked.into_iter().map(note).collect();
        report.not_checked = report.not_checked.into_iter().map(note).collect();
        merged.checker.clone_from(&report.checker);
        merged.append(report);
    }
    merged
}
