//! Decides which running members `converge` covers. It must cover each one that can reach a quorum.
//! Any other is an omission, unless the statement has excepted it.

use detsim_record::{FaultKind, MemberIndex, OmissionKind};

use super::converge::{probe_read, probe_timeout};
use super::survivors::is_partitioned;
use crate::run::runner::Runner;
use crate::stop::Stop;

/// The hosts of each cluster that must recover together. One whose disk hangs cannot.
pub fn clusters(runner: &Runner<'_>, excepted: &[MemberIndex]) -> Vec<Vec<MemberIndex>> {
    let mut clusters = runner.cluster.clusters();
    for hosts in &mut clusters {
        let all = hosts.clone();
        let hangs = |host| runner.cluster.faults.has_any(host, |it| it.kind == FaultKind::Hang);
        hosts.retain(|host| reaches_quorum(runner, *host, &all) && !hangs(*host));
        // If no host reaches a quorum, the wait for a leader fails and explains why.
        if hosts.is_empty() {
            *hosts = all;
        }
        hosts.retain(|host| !excepted.contains(host));
    }
    clusters.retain(|hosts| !hosts.is_empty());
    clusters
}

/// Whether a host's links to a majority of the cluster's voters are open. One that is down counts
/// as reaching them, so that it still counts towards the size of the quorum.
fn reaches_quorum(runner: &Runner<'_>, host: MemberIndex, cluster: &[MemberIndex]) -> bool {
    let (facts, now) = (runner.history.facts(), runner.world.now());
    let voters = || cluster.iter().filter(|member| runner.cluster[**member].is_voter());
    let reached = voters().filter(|voter| !is_partitioned(facts, host, **voter, now)).count();
    !runner.cluster[host].is_up() || reached * 2 > voters().count()
}

/// Covers the running members that the recovery of `clusters` has not probed, such as one with a
/// slow disk or one that has founded its own cluster: each must serve a linearizable read. A voter
/// that never ran is an omission too.
pub fn cover_others(
    runner: &mut Runner<'_>,
    clusters: &[Vec<MemberIndex>],
    excepted: &[MemberIndex],
) -> Result<(), Stop> {
    for &host in clusters.iter().flatten() {
        let member = &runner.cluster[host];
        if member.is_voter() && member.launch.is_none() {
            let name = &member.name;
            let why = format!(
                "has left out the voter {name}, which was never started: start it, or write \
                 `converge except {name}`"
            );
            runner.omissions.add(OmissionKind::LeftOut, &"converge", &why);
        }
    }
    for host in runner.cluster.select(|host| !host.is_app() && host.is_up()) {
        let member = &runner.cluster[host];
        let is_in_cluster = member.is_in_configuration() && clusters.concat().contains(&host);
        // A learner serves no such read. It has had to apply the same entries.
        let is_covered = is_in_cluster
            && if member.is_voter() {
                runner.cluster.is_healthy(host)
            } else {
                runner.cluster.is_awake(host)
            };
        if is_covered || excepted.contains(&host) {
            continue;
        }
        let why = if runner.cluster.is_paused(host) {
            "is paused"
        } else if runner.options.is_lenient() {
            "was not asked for a read"
        } else if runner.world.status(host).leader.is_none() {
            "runs, but has no leader"
        } else if runner.ask(host, probe_read(), probe_timeout(runner))?.outcome.is_ok() {
            continue;
        } else {
            "runs, but serves no linearizable read"
        };
        let name = &runner.cluster[host].name;
        let why = format!(
            "has left out {name}, which {why}: repair or stop it first, or write `converge except \
             {name}`"
        );
        runner.omissions.add(OmissionKind::LeftOut, &"converge", &why);
    }
    Ok(())
}
