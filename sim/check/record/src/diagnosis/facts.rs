//! The recorded facts that an expert asks for first when a run has failed. None is called a cause:
//! only shrinking tests what a failure needs.

use std::collections::{BTreeMap, BTreeSet};

use super::is_change;
use super::sentence::{member_names, quote};
use crate::names::Names;
use crate::{
    Body, Call, FaultEvent, Finding, History, LogEvent, LogLevel, MemberIndex, NewData, PerMember,
    RunRecord, Severity, Time, words,
};

/// A sentence for each fact that held at the time of a finding.
pub fn of(run: &RunRecord, finding: &Finding, names: &Names) -> Vec<String> {
    if finding.severity == Severity::Harness {
        return Vec::new();
    }
    let mut facts = lost_data(&run.history, finding);
    facts.extend(two_clusters(&run.history, finding.at));
    facts.extend(leading_learner(run, finding.at, names));
    facts.extend(removed_members(&run.history, finding, names));
    facts.extend(last_error(run, finding));
    facts.extend(is_undisturbed(run, finding).then(|| "There had been no fault.".to_owned()));
    facts
}

/// Says whose data was replaced or damaged. That concerns the whole cluster if it was restored or
/// forced, or if a majority has lost data. Otherwise it concerns only the finding's own members.
fn lost_data(history: &History, finding: &Finding) -> Vec<String> {
    const WIPED: [&str; 2] = ["The disk of # had been wiped.", "The disks of # had been wiped."];
    const DAMAGED: [&str; 2] =
        ["The disk of # had been damaged.", "The disks of # had been damaged."];
    const MOVED: [&str; 2] =
        ["# had changed its data directory.", "# had changed their data directories."];
    const COPIED: [&str; 2] =
        ["# had a copy of another member's disk.", "# had copies of other members' disks."];
    const RESTORED: [&str; 2] = ["# had been restored from a snapshot."; 2];
    const FORCED: [&str; 2] = ["# had been started with --force-new-cluster."; 2];

    let facts = history.facts();
    let changes = history.completed_data_changes().map(|change| {
        let phrase = match change.data {
            NewData::Wiped => WIPED,
            NewData::Restored => RESTORED,
            NewData::Moved => MOVED,
            NewData::CopiedFrom(_) => COPIED,
        };
        (change.at, change.host, phrase)
    });
    let forced = facts.processes.forced().map(|up| (up.from, up.host, FORCED));
    let damages = facts.faults.all().filter(|(_, fault)| fault.kind.is_damage());
    let damaged =
        damages.flat_map(|(at, fault)| fault.members.iter().map(move |host| (at, *host, DAMAGED)));
    let mut all = Vec::from_iter(changes.chain(forced).chain(damaged));
    all.retain(|(at, ..)| *at <= finding.at);
    all.sort_by_key(|(at, ..)| *at);
    // Only the last change of each host counts. A restore, for example, follows a wipe.
    let last = BTreeMap::from_iter(all.into_iter().map(|(_, host, phrase)| (host, phrase)));
    let is_majority = 2 * last.len() > facts.processes.running(finding.at).len();
    let mut hosts: BTreeMap<[&str; 2], Vec<MemberIndex>> = BTreeMap::new();
    for (host, phrase) in last {
        if is_majority || [RESTORED, FORCED].contains(&phrase) || finding.members.contains(&host) {
            hosts.entry(phrase).or_default().push(host);
        }
    }
    let sentence = |(phrase, hosts): ([&str; 2], Vec<MemberIndex>)| {
        phrase[usize::from(hosts.len() > 1)].replace('#', &member_names(history, hosts))
    };
    hosts.into_iter().map(sentence).collect()
}

/// Lists the cluster IDs with which the running processes have last answered, if they differ.
fn two_clusters(history: &History, at: Time) -> Option<String> {
    let processes = &history.facts().processes;
    let mut clusters: BTreeMap<u64, Vec<MemberIndex>> = BTreeMap::new();
    for up in processes.uptimes.iter().filter(|up| up.from <= at && at <= up.to) {
        let own = history.operations.iter().filter(|operation| {
            operation.member == up.host && up.from <= operation.invoked && operation.completed <= at
        });
        if let Some(id) = own.rev().find_map(|operation| operation.cluster_id()) {
            clusters.entry(id).or_default().push(up.host);
        }
    }
    let count = clusters.len();
    let each = clusters
        .into_iter()
        .map(|(id, hosts)| format!("{id:x} through {}", member_names(history, hosts)));
    (count > 1)
        .then(|| format!("{count} cluster IDs answered: {}.", Vec::from_iter(each).join("; ")))
}

/// Names the last leader if it was added as a learner, and no promotion can have taken effect.
fn leading_learner(run: &RunRecord, at: Time, names: &Names) -> Option<String> {
    let leaderships = run.history.facts().leaderships(run.raft_states());
    let leader = leaderships.iter().rfind(|led| led.from <= at)?;
    let earlier = || run.history.operations.iter().filter(|operation| operation.invoked <= at);
    let learner =
        earlier().rev().find_map(|operation| match (&operation.call, operation.body()?) {
            (Call::MemberAdd { is_learner: true, .. }, Body::Members { added, .. }) => {
                added.filter(|id| *id == leader.identity)
            }
            _ => None,
        })?;
    let promotion = Call::MemberPromote { id: learner };
    let is_promoted = earlier().any(|it| it.call == promotion && !it.has_failed());
    // A restore or a forced cluster makes voters without a promotion.
    let is_refounded =
        !run.history.restored.is_empty() || run.history.facts().processes.forced().next().is_some();
    (!is_promoted && !is_refounded)
        .then(|| format!("The leader, {}, was a learner.", names.of_identity(learner)))
}

/// Names the finding's members that were removed, and still have their data from before.
fn removed_members(history: &History, finding: &Finding, names: &Names) -> Option<String> {
    let processes = &history.facts().processes;
    let removed = history.operations.iter().filter_map(|operation| {
        let Call::MemberRemove { id } = operation.call else { return None };
        let host = names.index_of(id).filter(|host| finding.members.contains(host))?;
        let since = operation.invoked..=finding.at;
        let is_replaced = processes.data_changed(host).any(|at| since.contains(&at));
        (operation.has_succeeded() && since.contains(&operation.completed) && !is_replaced)
            .then_some(host)
    });
    let removed = BTreeSet::from_iter(removed);
    (!removed.is_empty())
        .then(|| format!("{} had been removed from the cluster.", member_names(history, removed)))
}

/// Quotes the last error of the current process of one of the finding's servers, or of any server
/// if the finding names none. A server that has acknowledged a write since is past its error.
/// A wrong response is its own evidence, and a crash has its message.
fn last_error(run: &RunRecord, finding: &Finding) -> Option<String> {
    if !matches!(finding.severity, Severity::Liveness | Severity::Unmet) {
        return None;
    }
    let history = &run.history;
    let logs = history.members.indices().zip(&run.evidence.logs).filter(|(host, _)| {
        history.app_on(*host).is_none()
            && (finding.members.is_empty() || finding.members.contains(host))
    });
    let errors = logs.filter_map(|(host, log)| {
        let started = history.facts().processes.starts(host).rfind(|at| *at <= finding.at)?;
        let writes = history.operations.iter().filter(|write| {
            write.member == host && write.completed <= finding.at && is_change(write)
        });
        let since = writes.map(|write| write.invoked).fold(started, Time::max);
        let is_error = |line: &&LogEvent| {
            line.level >= LogLevel::Error && (since..=finding.at).contains(&line.at)
        };
        Some((host, log.lines.iter().rfind(is_error)?))
    });
    let (host, line) = errors.max_by_key(|(_, line)| line.at)?;
    let text = match line.fields.iter().find(|(name, _)| name == "error") {
        Some((_, error)) => format!("{}: {error}", line.message),
        None => line.message.clone(),
    };
    let (name, at) = (member_names(history, [host]), words::moment(run, line.at));
    Some(format!("The last error that {name} logged, at {at}, was \"{}\".", quote(&text)))
}

/// Whether members were only started before a finding. That is not known of an external cluster,
/// and says nothing about a failed expectation.
fn is_undisturbed(run: &RunRecord, finding: &Finding) -> bool {
    let history = &run.history;
    let is_no_fault = |at: Time, change: &FaultEvent| match *change {
        FaultEvent::Started(_) => true,
        FaultEvent::Ended(host) => {
            history.own_exits().any(|exit| (exit.at, exit.member) == (at, host))
        }
        _ => false,
    };
    let earlier = || history.nemesis_events.iter().filter(|event| event.at <= finding.at);
    history.external.is_none()
        && finding.severity != Severity::Unmet
        && earlier().next().is_some()
        && earlier().all(|event| event.fault_events.iter().all(|it| is_no_fault(event.at, it)))
}
