//! How much acknowledged data a run's own faults destroy. Raft survives the loss of a minority's
//! disks, and no server survives the loss of all: a smaller run that destroys more than the
//! original loses writes whatever the server does, and no longer shows why the original did.

use std::collections::BTreeSet;

use detsim_language::Script;
use detsim_language::ast::Statement;
use detsim_record::{
    Call, DataChange, Facts, FaultKind, History, LastingFault, MemberIndex, NewData, Operation,
    Outcome, RunRecord, Time,
};

/// What is left of an acknowledged write, from the best case to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Loss {
    /// No voter lost its data.
    Nothing,
    /// Every quorum still has a copy.
    Minority,
    /// One member was forced to be a new cluster with the data that it had. What became of the
    /// others' disks does not matter.
    Forced,
    /// A quorum has none, and later accepts a member that has one: two histories meet.
    Rejoined,
    /// A quorum has none; a member that has one runs apart from it.
    Apart,
    /// A quorum has none; the members that have one never run again.
    Stranded,
    /// No copy is left.
    Everything,
}

impl Loss {
    /// The worst loss up to the run's failure.
    pub fn of(record: &RunRecord, plan: &Script) -> Loss {
        let losses = losses(&record.history);
        let failed = record.findings.first().map_or(Time::NEVER, |finding| finding.at);
        let forced = record.history.facts().processes.forced().find(|up| up.from <= failed);
        if let Some(forced) = forced.map(|process| process.host) {
            let is_intact = losses.iter().all(|(at, member)| *member != forced || *at > failed);
            return if is_intact { Loss::Forced } else { Loss::Everything };
        }
        let times = losses.iter().map(|(at, _)| *at).filter(|at| *at <= failed);
        times.map(|at| Loss::at(at, &losses, record, plan)).max().unwrap_or(Loss::Nothing)
    }

    /// What is left at a time of the last write that was acknowledged before it.
    fn at(at: Time, losses: &[(Time, MemberIndex)], record: &RunRecord, plan: &Script) -> Loss {
        let operations = record.history.operations.iter();
        let writes = operations.filter(|it| it.reply().is_some() && !it.call.is_read());
        let Some(write) = writes.filter(|it| it.completed <= at).max_by_key(|it| it.completed)
        else {
            return Loss::Minority;
        };
        let mut copies = reached_by(write, record);
        for (_, member) in losses.iter().filter(|(it, _)| (write.completed..=at).contains(it)) {
            copies.remove(member);
        }
        let voters = voters(at, record, plan);
        let is_intact = |member: MemberIndex, until: Time| {
            let is_lost =
                |(it, whose): &(Time, MemberIndex)| *whose == member && at < *it && *it <= until;
            copies.contains(&member) && !losses.iter().any(is_lost)
        };
        let survivors = record.history.facts().processes.running(Time::NEVER);
        if copies.is_empty() {
            Loss::Everything
        } else if voters.saturating_sub(copies.len()) <= voters / 2 {
            Loss::Minority
        } else if in_quorum(record).any(|(when, member)| at < when && is_intact(member, when)) {
            Loss::Rejoined
        } else if survivors.iter().any(|member| is_intact(*member, Time::NEVER)) {
            Loss::Apart
        } else {
            Loss::Stranded
        }
    }
}

/// When which member lost data. One that is added anew before its wipe has nothing to remember, and
/// a restore begins another cluster.
fn losses(history: &History) -> Vec<(Time, MemberIndex)> {
    let Facts { processes, faults, .. } = history.facts();
    let emptied = processes.data_changes.iter().filter(|change| match change.data {
        NewData::Wiped => !is_added_anew(change, history),
        NewData::Moved => true,
        NewData::Restored | NewData::CopiedFrom(_) => false,
    });
    let unsynced = processes.power_losses.iter().copied().filter(|(at, host)| {
        let earlier = history.processes.iter().filter(|process| process.started < *at);
        let mut own = earlier.filter(|process| process.member == *host);
        own.any(|process| process.flag("unsafe-no-fsync") == Some("true"))
    });
    let damages = faults.all().filter(|(_, fault)| fault.kind.is_damage());
    let damaged = damages.flat_map(|(at, fault)| fault.members.iter().map(move |host| (at, *host)));
    emptied.map(|change| (change.at, change.host)).chain(unsynced).chain(damaged).collect()
}

/// Whether a member was added between this one's previous start and its wipe.
fn is_added_anew(wipe: &DataChange, history: &History) -> bool {
    let started = history.facts().processes.starts(wipe.host).rfind(|at| *at < wipe.at);
    history.operations.iter().any(|operation| {
        matches!(operation.call, Call::MemberAdd { .. })
            && !matches!(operation.outcome, Some(Outcome::Fail(_)))
            && (started.unwrap_or(Time::ZERO)..=wipe.at).contains(&operation.invoked)
    })
}

/// The members that a write reached, as far as the history tells: those that ran, and were neither
/// paused nor cut off from the member that acknowledged it.
fn reached_by(write: &Operation, record: &RunRecord) -> BTreeSet<MemberIndex> {
    let mut members = record.history.facts().processes.running(write.completed);
    for &LastingFault { ref fault, from, to, .. } in &record.history.facts().faults.lasting {
        let is_active = from <= write.invoked && write.completed <= to;
        let is_out = |member: &MemberIndex| match fault.kind {
            FaultKind::Partition => fault.links.contains(&(Some(write.member), Some(*member))),
            FaultKind::Pause | FaultKind::Hang => fault.members.contains(member),
            _ => false,
        };
        members.retain(|member| !(is_active && is_out(member)));
    }
    members
}

/// The size of the cluster at a time.
fn voters(at: Time, record: &RunRecord, plan: &Script) -> usize {
    let restored = record.history.restored.iter();
    let restored = restored.filter_map(|it| Some((it.entered.first()?.1, it.founders as usize)));
    let founders = plan.statements().find_map(|(_, statement)| match statement {
        Statement::Cluster { members, .. } => Some(members.len()),
        _ => None,
    });
    let first = (Time::ZERO, founders.unwrap_or_default());
    let (since, founders) = restored.filter(|(since, _)| *since <= at).max().unwrap_or(first);
    let operations = record.history.operations.iter();
    let done = operations.filter(|it| it.reply().is_some() && (since..=at).contains(&it.completed));
    done.fold(founders, |voters, operation| match operation.call {
        Call::MemberAdd { .. } => voters + 1,
        Call::MemberRemove { .. } => voters.saturating_sub(1),
        _ => voters,
    })
}

/// When which member showed that a quorum accepts it: it became ready, or served a request that
/// needs one.
fn in_quorum(record: &RunRecord) -> impl Iterator<Item = (Time, MemberIndex)> {
    let served = record
        .history
        .operations
        .iter()
        .filter(|request| request.call.is_linearizable() && request.reply().is_some());
    let ready = record.internals.ready.iter().map(|it| (it.at, it.member));
    served.map(|it| (it.invoked, it.member)).chain(ready)
}
