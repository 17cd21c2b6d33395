//! Classifies how much acknowledged data a run's own faults destroy.
//!
//! Raft survives the loss of a minority's disks, and no server survives the loss of all disks. A
//! smaller run that destroys more than the original would lose writes on any server, so it would no
//! longer show the original bug.

use std::collections::BTreeSet;

use detsim_language::Script;
use detsim_language::ast::Statement;
use detsim_record::{
    Call, DataChange, Facts, FaultKind, History, LastingFault, MemberIndex, NewData, Operation,
    RunRecord, Time,
};

/// What is left of an acknowledged write, from the best case to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Loss {
    /// No member lost its data.
    Nothing,
    /// Every quorum still includes a member that has the write, or there was no write to lose.
    Minority,
    /// One member was started with `force-new-cluster` on its own data. The other disks then do not
    /// matter.
    Forced,
    /// Some quorum lacks the write, and later accepts a member that has it, so two histories meet.
    Rejoined,
    /// Some quorum lacks the write, and a member that has it runs outside that quorum.
    Apart,
    /// Some quorum lacks the write, and the members that have it never run again.
    Stranded,
    /// No copy is left, or the member that was forced to form a new cluster has lost its data.
    Everything,
}

impl Loss {
    /// The worst loss up to the run's failure.
    pub fn of(record: &RunRecord, plan: &Script) -> Loss {
        let losses = losses(&record.history);
        let failed = record.primary().map_or(Time::NEVER, |finding| finding.at);
        let forced = record.history.facts().processes.forced().find(|up| up.from <= failed);
        if let Some(forced) = forced {
            let is_intact =
                losses.iter().all(|(at, member)| *member != forced.host || *at > failed);
            return if is_intact { Loss::Forced } else { Loss::Everything };
        }
        let times = losses.iter().map(|(at, _)| *at).filter(|at| *at <= failed);
        times.map(|at| Loss::at(at, &losses, record, plan)).max().unwrap_or(Loss::Nothing)
    }

    /// What is left, at the time `at`, of the last write that was acknowledged before then.
    fn at(at: Time, losses: &[(Time, MemberIndex)], record: &RunRecord, plan: &Script) -> Loss {
        let operations = record.history.operations.iter();
        let writes =
            operations.filter(|operation| operation.has_succeeded() && !operation.call.is_read());
        let Some(write) =
            writes.filter(|write| write.completed <= at).max_by_key(|write| write.completed)
        else {
            // A member lost its data, but no write was acknowledged yet.
            return Loss::Minority;
        };
        let mut copies = reached_by(write, record);
        for (_, member) in losses.iter().filter(|(when, _)| (write.completed..=at).contains(when)) {
            copies.remove(member);
        }
        let size = cluster_size(at, record, plan);
        let is_intact = |member: MemberIndex, until: Time| {
            let is_lost = |&(when, whose): &(Time, MemberIndex)| {
                whose == member && at < when && when <= until
            };
            copies.contains(&member) && !losses.iter().any(is_lost)
        };
        let survivors = record.history.facts().processes.running(Time::NEVER);
        // A quorum has more than `size / 2` members. If at most that many lack the write, every
        // quorum includes a member that has it.
        let lacking = size.saturating_sub(copies.len());
        let has_rejoined =
            signs_of_quorum(record).any(|(when, member)| at < when && is_intact(member, when));
        if copies.is_empty() {
            Loss::Everything
        } else if lacking <= size / 2 {
            Loss::Minority
        } else if has_rejoined {
            Loss::Rejoined
        } else if survivors.iter().any(|member| is_intact(*member, Time::NEVER)) {
            Loss::Apart
        } else {
            Loss::Stranded
        }
    }
}

/// The times at which members lost data. A wipe does not count if it follows the addition of a
/// member, because the wiped member is then taken to be the new one, which has no data to keep. A
/// restore does not count, because it begins another cluster.
fn losses(history: &History) -> Vec<(Time, MemberIndex)> {
    let Facts { processes, faults, .. } = history.facts();
    let emptied = processes.data_changes.iter().filter(|change| match change.data {
        NewData::Wiped => !follows_member_add(change, history),
        NewData::Moved => true,
        NewData::Restored | NewData::CopiedFrom(_) => false,
    });
    // A power loss destroys data only on a host that has ever run without syncs.
    let unsynced = processes.power_losses.iter().copied().filter(|(at, host)| {
        let earlier = history.processes.iter().filter(|process| process.started < *at);
        let mut own = earlier.filter(|process| process.member == *host);
        own.any(|process| process.features.unsafe_no_fsync)
    });
    let damages = faults.all().filter(|(_, fault)| fault.kind.is_damage());
    let damaged = damages.flat_map(|(at, fault)| fault.members.iter().map(move |host| (at, *host)));
    emptied.map(|change| (change.at, change.host)).chain(unsynced).chain(damaged).collect()
}

/// Whether any member was added between the wiped member's previous start and its wipe.
fn follows_member_add(wipe: &DataChange, history: &History) -> bool {
    let started = history.facts().processes.starts(wipe.host).rfind(|at| *at < wipe.at);
    history.operations.iter().any(|operation| {
        matches!(operation.call, Call::MemberAdd { .. })
            && !operation.has_failed()
            && (started.unwrap_or(Time::ZERO)..=wipe.at).contains(&operation.invoked)
    })
}

/// The members that a write has reached, as far as the history shows. They were running, and
/// neither paused nor partitioned from the member that acknowledged the write.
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

/// The size of the cluster at a time. Learners count too, because they also hold copies of writes.
fn cluster_size(at: Time, record: &RunRecord, plan: &Script) -> usize {
    let restored = record.history.restored.iter();
    let restored = restored.filter_map(|cluster| {
        let (_, since) = cluster.entered.first()?;
        Some((*since, cluster.founders as usize))
    });
    let founders = plan.statements().find_map(|statement| match statement {
        Statement::Cluster { members, .. } => Some(members.len()),
        _ => None,
    });
    let first = (Time::ZERO, founders.unwrap_or_default());
    let (since, founders) = restored.filter(|(since, _)| *since <= at).max().unwrap_or(first);
    let operations = record.history.operations.iter();
    let done = operations
        .filter(|change| change.has_succeeded() && (since..=at).contains(&change.completed));
    done.fold(founders, |size, operation| match operation.call {
        Call::MemberAdd { .. } => size + 1,
        Call::MemberRemove { .. } => size.saturating_sub(1),
        _ => size,
    })
}

/// The times at which members showed that a quorum accepts them, by becoming ready or by serving a
/// linearizable request.
fn signs_of_quorum(record: &RunRecord) -> impl Iterator<Item = (Time, MemberIndex)> {
    let served = record
        .history
        .operations
        .iter()
        .filter(|request| request.call.is_linearizable() && request.has_succeeded());
    let ready = record.internals.ready.iter().map(|ready| (ready.at, ready.member));
    served.map(|request| (request.invoked, request.member)).chain(ready)
}
