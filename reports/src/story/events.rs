//! Collects the events that a run's summary ("story") may mention, each as one line: faults, wiped
//! and restored disks, elections, and changes in membership and availability.

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::names::Names;
use detsim_record::{
    Body, Call, FaultEvent, Finding, MemberIndex, NewData, Operation, PerMember, RunRecord,
    ServerProcess, Time,
};

use super::bands::Band;
use super::service::Service;
use super::timelines::{MemberState, MemberTimelines, Segment};
use super::{cited, member_name};

/// The kind of an event in a story.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    /// The primary finding.
    Finding,
    /// A disk was wiped, restored from a snapshot, or copied.
    Disk,
    /// A process ended, and may have restarted.
    Process,
    /// A fault was active.
    Fault,
    /// The membership changed.
    Membership,
    /// An operator's request, such as a compaction.
    Maintenance,
    /// A leader was elected.
    Election,
    /// A member began or stopped serving clients.
    Service,
    /// Members started for the first time.
    Beginning,
}

impl Topic {
    /// The sort order among simultaneous events, which puts causes before their effects. A disk is
    /// wiped after its process was killed, and the finding comes last.
    pub const fn rank(self) -> u8 {
        match self {
            Topic::Process | Topic::Fault => 0,
            Topic::Disk => 1,
            Topic::Finding => 3,
            _ => 2,
        }
    }

    /// The topic's CSS class.
    pub const fn name(self) -> &'static str {
        match self {
            Topic::Finding => "found",
            Topic::Disk => "disk",
            Topic::Process => "process",
            Topic::Fault => "fault",
            Topic::Maintenance => "maintenance",
            Topic::Membership => "membership",
            Topic::Election => "election",
            Topic::Service => "service",
            Topic::Beginning => "beginning",
        }
    }
}

/// An event that a story can mention.
#[derive(Clone, Debug)]
pub struct Event {
    /// The start time, in nanoseconds.
    pub from: u64,
    /// The end time, or `None` if the event lasts to the end of the run.
    pub to: Option<u64>,
    /// The kind of event.
    pub topic: Topic,
    /// The description of the event.
    pub text: String,
    /// The affected members; empty for the whole cluster.
    pub members: Vec<MemberIndex>,
}

impl Event {
    /// An event without a duration.
    fn instant(at: u64, topic: Topic, text: String, members: Vec<MemberIndex>) -> Event {
        Event { from: at, to: Some(at), topic, text, members }
    }
}

/// A story ignores differences in time below this many nanoseconds. Members that restart or begin
/// serving within it count as simultaneous, and a shorter outage is omitted.
const RESOLUTION_NS: u64 = 1_000_000_000;

/// The names of the members with these indices, separated by spaces.
pub fn member_names(run: &RunRecord, members: &[MemberIndex]) -> String {
    Vec::from_iter(members.iter().map(|member| member_name(run, *member))).join(" ")
}

/// The names of some members, followed by the form of a verb that agrees with their number.
fn with_verb(run: &RunRecord, members: &[MemberIndex], singular: &str, plural: &str) -> String {
    format!("{} {}", member_names(run, members), if members.len() == 1 { singular } else { plural })
}

/// Events for faults and for the downtime of processes. A fault that killed processes appears only
/// as their downtime, and a [`Band::MOMENT`] does not appear at all.
pub fn faults(run: &RunRecord, bands: &[Band], timelines: &MemberTimelines) -> Vec<Event> {
    let killed_processes = |band: &Band| {
        band.kind != Band::DOWN
            && bands.iter().any(|other| other.kind == Band::DOWN && other.event == band.event)
    };
    let shown = bands.iter().filter(|band| band.kind != Band::MOMENT && !killed_processes(band));
    let event = |band: &Band| {
        let (topic, text) = match band.kind {
            Band::DOWN => (Topic::Process, describe_downtime(run, band, timelines)),
            _ => (Topic::Fault, band.what.clone()),
        };
        Event { from: band.from, to: band.to, topic, text, members: band.members.clone() }
    };
    shown.map(event).collect()
}

/// Describes a band of downtime. It lasts until the last member is up again, so the text names that
/// member if others returned sooner.
fn describe_downtime(run: &RunRecord, band: &Band, timelines: &MemberTimelines) -> String {
    // Keep the members that were down for about as long as the band lasts.
    let mut last = band.members.clone();
    last.retain(|member| match (timelines.up_after(*member, band.from), band.to) {
        (Some(up), Some(to)) => to < up + RESOLUTION_NS,
        // If the band never ends, these are the members that never run again.
        (up, _) => up.is_none(),
    });
    if last.is_empty() || last == band.members {
        return band.what.clone();
    }
    let completion = if band.to.is_some() { "restarted last" } else { "down" };
    format!("{}; {} {completion}", band.what, member_names(run, &last))
}

/// Events for the first start of each member. [`faults`] describes restarts.
pub fn first_starts(run: &RunRecord) -> Vec<Event> {
    let mut events = Vec::new();
    let mut never_started = BTreeSet::from_iter(run.history.members.indices());
    for event in run.history.nemesis_events.iter() {
        let mut members = Vec::new();
        for fault_event in &event.fault_events {
            if let FaultEvent::Started(member) = fault_event
                && never_started.remove(member)
            {
                members.push(*member);
            }
        }
        if !members.is_empty() {
            let text = with_verb(run, &members, "starts", "start");
            events.push(Event::instant(event.at.0, Topic::Beginning, text, members));
        }
    }
    events
}

/// Events for wiped, restored or copied disks. A restore that is not known to have succeeded is
/// told as an attempt.
pub fn disk_changes(run: &RunRecord) -> Vec<Event> {
    let mut events = Vec::new();
    let changes = run.history.attempted_data_changes();
    let changes =
        Vec::from_iter(changes.map(|(it, is_completed)| (it.host, (it.at, it.data, is_completed))));
    for together in changes.chunk_by(|(_, one), (_, next)| one == next) {
        let (_, (at, data, is_completed)) = together[0];
        let mut members = Vec::from_iter(together.iter().map(|(host, _)| *host));
        members.dedup();
        let subject = match members.len() {
            1 => format!("the disk of {} is", member_names(run, &members)),
            _ => format!("the disks of {} are", member_names(run, &members)),
        };
        let text = match data {
            NewData::Wiped => format!("{subject} wiped"),
            NewData::Restored if is_completed => format!("{subject} restored from a snapshot"),
            NewData::Restored => format!("a restore of {} is tried", member_names(run, &members)),
            NewData::CopiedFrom(original) => {
                members.push(original);
                format!("{subject} copied from {}", member_name(run, original))
            }
            NewData::Moved => continue,
        };
        events.push(Event::instant(at.0, Topic::Disk, text, members));
    }
    events
}

/// Lists each member's first process, and each later process whose version differs from that of its
/// predecessor, as (predecessor, process). The list is empty if the whole run has one version.
pub fn versions(run: &RunRecord) -> Vec<(Option<&ServerProcess>, &ServerProcess)> {
    let all = &run.history.processes;
    if all.iter().all(|process| process.version() == all[0].version()) {
        return Vec::new();
    }
    let mut latest = BTreeMap::new();
    let mut changes = Vec::new();
    for process in all {
        let predecessor = latest.insert(process.member, process);
        if predecessor.is_none_or(|old| old.version() != process.version()) {
            changes.push((predecessor, process));
        }
    }
    changes
}

/// Events for upgrades and downgrades. A member's first process has no predecessor, and so gets no
/// event.
pub fn version_changes(run: &RunRecord) -> impl Iterator<Item = Event> {
    versions(run).into_iter().filter_map(move |(old, new)| {
        let who = member_name(run, new.member);
        let text = format!("{who} changes from {} to {}", old?.version(), new.version());
        Some(Event::instant(new.started.0, Topic::Process, text, vec![new.member]))
    })
}

/// Events for elections, naming any stale leaders.
pub fn elections(run: &RunRecord, timelines: &MemberTimelines) -> Vec<Event> {
    let mut events = Vec::new();
    for (member, timeline) in timelines.0.indexed() {
        for (before, segment) in timeline.iter().zip(timeline.iter().skip(1)) {
            let leads =
                |other: &Segment| other.state == MemberState::Leader && other.term == segment.term;
            if !leads(segment) || leads(before) {
                continue;
            }
            let stale_leaders = stale_leaders(run, timelines, member, segment);
            let mut text = segment.describe(member_name(run, member));
            if !stale_leaders.is_empty() {
                let still_lead = with_verb(run, &stale_leaders, "still does", "still do");
                text += &format!("; {still_lead} in an earlier term");
            }
            let members = [vec![member], stale_leaders].concat();
            events.push(Event::instant(segment.from, Topic::Election, text, members));
        }
    }
    events
}

/// The members of the same cluster that still lead in an earlier term when `leader` begins to lead
/// in `segment`.
fn stale_leaders(
    run: &RunRecord,
    timelines: &MemberTimelines,
    leader: MemberIndex,
    segment: &Segment,
) -> Vec<MemberIndex> {
    // Terms of different clusters cannot be compared, such as those before and after a restore.
    let cluster = |host| {
        let mut states = run.raft_states().iter();
        states
            .rfind(|state| state.member == host && state.at.0 <= segment.from)
            .map(|state| state.cluster)
    };
    let is_stale = |other: &MemberIndex| {
        cluster(*other) == cluster(leader)
            && timelines
                .at(*other, segment.from)
                .is_some_and(|then| then.state == MemberState::Leader && then.term < segment.term)
    };
    timelines.0.indices().filter(is_stale).collect()
}

/// Events for the long outages of members. The wait for a member's first answer counts only if it
/// lasts to the end of the run.
pub fn outages(run: &RunRecord, services: &[Vec<Service>]) -> Vec<Event> {
    let mut events = Vec::new();
    for (member, intervals) in services.indexed() {
        let name = member_name(run, member);
        let mut has_served = false;
        for &Service { from, to, is_served } in intervals {
            has_served |= is_served;
            if is_served || to - from < RESOLUTION_NS {
                continue;
            }
            let to = (to < run.history.ended.0).then_some(to);
            // Blame the symptom and not the member: it may be healthy again while its clients still
            // wait for lost requests.
            let text = if has_served {
                format!("clients of {name} get no answers")
            } else if to.is_none() {
                format!("{name} answers no client")
            } else {
                continue;
            };
            events.push(Event { from, to, topic: Topic::Service, text, members: vec![member] });
        }
    }
    events
}

/// Events for members that serve clients for the first time. Those that begin together share one.
pub fn first_services(run: &RunRecord, services: &[Vec<Service>]) -> Vec<Event> {
    let mut beginnings = Vec::from_iter(services.indexed().filter_map(|(member, intervals)| {
        Some((intervals.iter().find(|interval| interval.is_served)?.from, member))
    }));
    beginnings.sort_unstable();
    let groups = beginnings.chunk_by(|(one, _), (next, _)| next - one < RESOLUTION_NS);
    Vec::from_iter(groups.map(|group| {
        let mut members = Vec::from_iter(group.iter().map(|(_, member)| *member));
        members.sort_unstable();
        let text = with_verb(run, &members, "serves clients", "serve clients");
        let (last, _) = group[group.len() - 1];
        Event::instant(last, Topic::Service, text, members)
    }))
}

/// Events for acknowledged membership changes.
pub fn membership_changes(run: &RunRecord, known: &Names) -> Vec<Event> {
    let change = |operation: &Operation| {
        let (identity, what) = match (&operation.call, operation.body()?) {
            (Call::MemberAdd { is_learner: true, .. }, Body::Members { added, .. }) => {
                ((*added)?, "is added as a learner")
            }
            (Call::MemberAdd { .. }, Body::Members { added, .. }) => {
                ((*added)?, "is added as a voter")
            }
            (Call::MemberRemove { id }, _) => (*id, "is removed"),
            (Call::MemberPromote { id }, _) => (*id, "is promoted"),
            _ => return None,
        };
        let text = format!("{} {what}", known.of_identity(identity));
        let members = known.index_of(identity).into_iter().collect();
        Some(Event::instant(operation.completed.0, Topic::Membership, text, members))
    };
    run.history.operations.iter().filter_map(change).collect()
}

/// Events for the maintenance requests of a shrunk run, which the failure probably needs. Requests
/// that `membership_changes` reports are left out.
pub fn maintenance(run: &RunRecord) -> impl Iterator<Item = Event> {
    let sent = run.history.operations.iter().filter(|operation| {
        let is_listed_elsewhere = operation.call.is_membership_change()
            && !matches!(operation.call, Call::MemberUpdate { .. });
        run.is_shrunk && !is_listed_elsewhere && !operation.has_failed()
    });
    sent.filter_map(|request| {
        let who = member_name(run, request.member);
        let text = format!("{who} is asked for {}", request.call.maintenance()?);
        Some(Event::instant(request.invoked.0, Topic::Maintenance, text, vec![request.member]))
    })
}

/// Events that are not faults, but that a finding may depend on: the saving of each snapshot that
/// was later restored, the last compaction before the finding and before each of its
/// operations, and the last Raft snapshot that one of the finding's members installed.
pub fn preconditions(run: &RunRecord, finding: &Finding) -> Vec<Event> {
    let history = &run.history;
    let event = |at: Time, topic, member: MemberIndex, what: &str| {
        Event::instant(at.0, topic, format!("{} {what}", member_name(run, member)), vec![member])
    };
    let saves = BTreeSet::from_iter(history.restored.iter().map(|restored| restored.saved));
    // An imported backup was not saved during the run.
    let saves =
        saves.iter().filter(|op| !history.imports.contains(op)).map(|op| history.operation(*op));
    let mut events = Vec::from_iter(
        saves.map(|save| event(save.invoked, Topic::Disk, save.member, "saves a snapshot")),
    );
    // For a shrunk run, `maintenance` already lists all compactions.
    if !run.is_shrunk {
        let completions = cited(run, &finding.operations).map(|op| op.completed.min(finding.at));
        let times = completions.chain([finding.at]);
        let compactions = BTreeSet::from_iter(times.filter_map(|at| last_compaction(run, at)));
        for (at, member, revision) in compactions {
            let what = format!("compacts revision {revision}");
            events.push(event(at, Topic::Maintenance, member, &what));
        }
    }
    if let Some((member, at)) = last_install(run, finding) {
        events.push(event(at, Topic::Disk, member, "installs its leader's snapshot"));
    }
    events
}

/// The invocation time, member and revision of the last successful compaction up to `until`.
fn last_compaction(run: &RunRecord, until: Time) -> Option<(Time, MemberIndex, i64)> {
    run.history.operations.iter().rev().find_map(|operation| match operation.call {
        Call::Compact { revision, .. }
            if operation.invoked <= until && operation.has_succeeded() =>
        {
            Some((operation.invoked, operation.member, revision))
        }
        _ => None,
    })
}

/// The last installation of a Raft snapshot by one of a finding's members, up to the finding.
fn last_install(run: &RunRecord, finding: &Finding) -> Option<(MemberIndex, Time)> {
    // A simulated member also loads its state at each start. Only a second load by the same process
    // is the installation of a snapshot.
    let loads = Vec::from_iter(run.internals.loads());
    let is_install = |&&(member, at): &&(MemberIndex, Time)| {
        let started =
            run.history.process_at(member, at).map_or(Time::ZERO, |process| process.started);
        loads.iter().any(|(host, earlier)| *host == member && (started..at).contains(earlier))
    };
    let installs = loads.iter().filter(is_install).chain(&run.internals.installs);
    let own = installs.filter(|(member, at)| finding.members.contains(member) && *at <= finding.at);
    own.max_by_key(|(_, at)| *at).copied()
}
