//! Decides whether a cluster must recover. It must if a quorum of its voters is running, is
//! connected, and has intact disks. Those voters are its survivors.

use detsim_record::{Facts, FaultKind, MemberIndex, Processes, Time};

use crate::run::runner::Runner;

/// The voters that must serve, or the reason why the cluster need not recover.
pub fn survivors_of(
    runner: &Runner<'_>,
    cluster: &[MemberIndex],
) -> Result<Vec<MemberIndex>, String> {
    if runner.cluster.is_config_uncertain() {
        return Err("the cluster's membership is not known for certain".to_owned());
    }
    let is_voter = |member: &MemberIndex| runner.cluster[*member].is_voter();
    let voters: Vec<MemberIndex> = cluster.iter().copied().filter(is_voter).collect();
    let facts = runner.history.facts();
    let now = runner.world.now();
    let can_serve = |member: &MemberIndex| {
        !is_impaired(facts, *member, now) && runner.cluster[*member].disk.is_intact()
    };
    let healthy: Vec<MemberIndex> = voters.iter().copied().filter(can_serve).collect();
    let connected =
        largest_connected(&healthy, |one, other| !is_partitioned(facts, one, other, now));
    // `converge` may have left members out of `cluster`, and the quorum still counts them.
    let mut whole = runner.cluster.clusters().into_iter();
    let whole = whole.find(|hosts| cluster.iter().all(|host| hosts.contains(host)));
    let whole = whole.as_deref().unwrap_or(cluster);
    let size = whole.iter().copied().filter(is_voter).count() + absent_founders(runner, whole);
    if connected.len() > size / 2 {
        return Ok(connected);
    }
    Err(format!(
        "voters: {size}; running with intact disks: {}; of these, connected: {}",
        healthy.len(),
        connected.len()
    ))
}

/// The number of a restored cluster's founders that never entered it, or that have moved to another
/// cluster. They still count as voters in its quorum.
fn absent_founders(runner: &Runner<'_>, cluster: &[MemberIndex]) -> usize {
    let generation =
        cluster.first().map_or(0, |member| runner.cluster[*member].membership.generation);
    // Generation 0 is the original cluster, which no restore has founded.
    let Some(index) = generation.checked_sub(1) else { return 0 };
    let restored = &runner.history.restored[index];
    let founders = restored.founders as usize;
    let entered = restored.entered.iter().take(founders);
    founders - entered.filter(|(host, ..)| cluster.contains(host)).count()
}

/// Whether a member does not run, is stopping, or has a fault that slows it down. Such a member is
/// not counted on for a quorum, although it is still probed if `Cluster::is_healthy` holds.
fn is_impaired(facts: &Facts, member: MemberIndex, now: Time) -> bool {
    use FaultKind::{Disk, Hang, Pause, Processor, Stall};
    let Processes { shutdowns, downtimes, .. } = &facts.processes;
    let mut faults = facts
        .faults
        .lasting
        .iter()
        .filter(|fault| fault.is_active(now))
        .map(|lasting| &lasting.fault);
    facts.processes.starts(member).next().is_none()
        || downtimes.iter().any(|downtime| downtime.host == member && now < downtime.to)
        || shutdowns.iter().any(|shutdown| shutdown.host == member && now < shutdown.to)
        || faults.any(|fault| {
            // Only a clock drift has a rate. It changes the speed of the member's Raft timers.
            let slows = matches!(fault.kind, Pause | Processor | Stall | Hang | Disk)
                || fault.rate_ppm.is_some();
            slows && fault.members.contains(&member)
        })
}

/// Whether the link between two members is blocked in either direction, by a partition or by a
/// certificate fault.
pub fn is_partitioned(facts: &Facts, one: MemberIndex, other: MemberIndex, now: Time) -> bool {
    let blocking = facts
        .faults
        .of_kind(FaultKind::Partition)
        .chain(facts.faults.of_kind(FaultKind::Certificate));
    let mut links =
        blocking.filter(|lasting| lasting.is_active(now)).flat_map(|lasting| &lasting.fault.links);
    links.any(|link| [(Some(one), Some(other)), (Some(other), Some(one))].contains(link))
}

/// The largest of the fully connected subsets that are built greedily from each member. The search
/// can miss a larger subset, in which case less is demanded of the cluster.
fn largest_connected(
    among: &[MemberIndex],
    are_connected: impl Fn(MemberIndex, MemberIndex) -> bool,
) -> Vec<MemberIndex> {
    let mut largest = Vec::new();
    for &first in among {
        let mut set = vec![first];
        for &next in among {
            if next != first && set.iter().all(|member| are_connected(*member, next)) {
                set.push(next);
            }
        }
        if set.len() > largest.len() {
            largest = set;
        }
    }
    largest.sort_unstable();
    largest
}
