//! Measures which states of a cluster have overlapped in a run. Most bugs need two ordinary
//! conditions at once, such as a partition and a restart, so a sweep reports how often each pair
//! overlapped.
//!
//! A state is a set of periods. They are derived from what the record shows, not from what the
//! scenario has asked for. Where the record is ambiguous, the shorter period is used.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use detsim_language::capability::Capability::{self, *};
use detsim_record::{
    Body, Call, FaultKind, LastingFault, MemberEntry, MemberIndex, Operation, RaftEvent, RaftRole,
    RunRecord, Time,
};

/// A watcher lags once an acknowledged event is this late. etcd serves unsynced watchers at this
/// interval.
const LAG: Duration = Duration::from_millis(100);

type Periods = Vec<Range<Time>>;

/// A moment at which a condition was seen to hold, or not to hold.
struct Observation {
    at: Time,
    /// The member that was observed. `None` stands for the whole cluster.
    member: Option<MemberIndex>,
    holds: bool,
}

/// A condition that some member of a cluster is in for a while.
#[derive(Clone, Copy, Debug)]
pub struct State {
    /// The name, as profiles and reports use it.
    pub name: &'static str,
    /// A description of the condition.
    pub meaning: &'static str,
    /// The capabilities that a world needs to cause the state, and to observe it.
    pub needs: &'static [Capability],
    periods: fn(&RunRecord) -> Periods,
}

const fn state(
    name: &'static str,
    meaning: &'static str,
    needs: &'static [Capability],
    periods: fn(&RunRecord) -> Periods,
) -> State {
    State { name, meaning, needs, periods }
}

/// All states. Any two can overlap, because they need not be states of the same member.
pub const STATES: &[State] = &[
    state("partition", "two members are partitioned from each other", &[LinkFaults], |run| {
        partitions(run).map(|partition| partition.from..partition.to).collect()
    }),
    state(
        "minority-leader",
        "a partition keeps a leader from reaching a majority",
        &[LinkFaults],
        minority_leaders,
    ),
    state("election", "a member asks for votes or pre-votes", &[], elections),
    state("restart", "a member has gone down, and is not serving again yet", &[], restarts),
    state(
        "uncommitted-tail",
        "a member's log ends with entries that will never be committed",
        &[VirtualTime],
        uncommitted_tails,
    ),
    state("learner", "the cluster has a learner", &[], |run| {
        let seen = member_lists(run).into_iter().map(|(at, members)| Observation {
            at,
            member: None,
            holds: members.iter().any(|member| member.is_learner),
        });
        during(run, seen)
    }),
    state("snapshot-transfer", "a leader sends its snapshot to a member", &[VirtualTime], |run| {
        let seen = run.internals.transfers.iter().map(|transfer| Observation {
            at: transfer.at,
            member: Some(transfer.sender),
            holds: transfer.begins,
        });
        during(run, seen)
    }),
    state("backup", "a member streams a snapshot to a client", &[Backups], |run| {
        served(run, |call| matches!(call, Call::Snapshot { .. }))
    }),
    state("compaction", "a client waits for a compaction to remove old revisions", &[], |run| {
        served(run, |call| matches!(call, Call::Compact { physical: true, .. }))
    }),
    state("defragmentation", "a member defragments its database", &[], |run| {
        served(run, |call| *call == Call::Defragment)
    }),
    state(
        "membership-change",
        "a member is being added, promoted, updated or removed",
        &[],
        |run| served(run, Call::is_membership_change),
    ),
    state(
        "lagging-watcher",
        "a watcher has waited over 100 ms for an acknowledged change",
        &[],
        lagging_watchers,
    ),
    state("disk-fault", "a disk is slow, hangs or refuses writes", &[DiskFaults], |run| {
        faults(run, &[FaultKind::Disk, FaultKind::Hang])
    }),
    state("wrong-clock", "a clock has jumped, drifts or is frozen", &[VirtualTime], |run| {
        faults(run, &[FaultKind::Clock])
    }),
    state("stall", "a member is paused or slowed down, or its threads are delayed", &[], |run| {
        faults(run, &[FaultKind::Pause, FaultKind::Processor, FaultKind::Stall])
    }),
];

/// The states that a run was in while a write was in flight, and the pairs of states that it was in
/// together at such a moment. A pair is written `partition+restart`, in the order of [`STATES`].
pub fn overlaps(run: &RunRecord) -> Vec<String> {
    let writes = run.history.operations.iter().filter(|operation| operation.call.is_write());
    let writes = merged(writes.map(|write| write.invoked..write.completed).collect());
    let mut earlier: Vec<(&str, Periods)> = Vec::new();
    let mut names = Vec::new();
    for State { name, periods, .. } in STATES {
        let while_writing = Vec::from_iter(intersection(&merged(periods(run)), &writes));
        if !while_writing.is_empty() {
            names.push(name.to_string());
        }
        let overlapping = earlier
            .iter()
            .filter(|(_, other)| intersection(&while_writing, other).next().is_some());
        names.extend(overlapping.map(|(other, _)| format!("{other}+{name}")));
        earlier.push((name, while_writing));
    }
    names
}

/// Merges periods into ones that are sorted, disjoint and not empty.
fn merged(mut periods: Periods) -> Periods {
    periods.retain(|period| !period.is_empty());
    periods.sort_by_key(|period| period.start);
    periods.dedup_by(|next, last| {
        let touches = next.start <= last.end;
        if touches {
            last.end = last.end.max(next.end);
        }
        touches
    });
    periods
}

/// The intersection of two lists from [`merged`].
fn intersection(one: &[Range<Time>], other: &[Range<Time>]) -> impl Iterator<Item = Range<Time>> {
    one.iter().flat_map(|own| {
        let later = other[other.partition_point(|period| period.end <= own.start)..].iter();
        later
            .take_while(|period| period.start < own.end)
            .map(|period| period.start.max(own.start)..period.end.min(own.end))
    })
}

/// The periods in which a condition holds. `seen` must be in time order. A member's condition
/// also ends with its process.
fn during(run: &RunRecord, seen: impl DoubleEndedIterator<Item = Observation>) -> Periods {
    let processes = &run.history.facts().processes;
    let mut next = BTreeMap::new();
    let mut periods = Vec::new();
    // An observation lasts until the next one of its member, so go backwards in time.
    for Observation { at, member, holds } in seen.rev() {
        let until = next.insert(member, at).unwrap_or(Time::NEVER);
        if holds {
            let ended = member.and_then(|member| processes.ends(member).find(|end| at <= *end));
            periods.push(at..until.min(ended.unwrap_or(until)));
        }
    }
    periods
}

/// The periods in which a fault of one of these kinds lasted.
fn faults(run: &RunRecord, kinds: &[FaultKind]) -> Periods {
    let all = run.history.facts().faults.lasting.iter();
    all.filter(|lasting| kinds.contains(&lasting.fault.kind))
        .map(|lasting| lasting.from..lasting.to)
        .collect()
}

/// The periods in which successful requests of a kind were in flight.
fn served(run: &RunRecord, predicate: fn(&Call) -> bool) -> Periods {
    let all = run.history.operations.iter();
    all.filter(|request| predicate(&request.call) && request.has_succeeded())
        .map(|request| request.invoked..request.completed)
        .collect()
}

/// The partitions that affect links between members.
fn partitions(run: &RunRecord) -> impl Iterator<Item = &LastingFault> {
    let all = run.history.facts().faults.of_kind(FaultKind::Partition);
    all.filter(|partition| {
        partition.fault.links.iter().any(|link| matches!(link, (Some(_), Some(_))))
    })
}

/// The member list after each successful membership change, by the time of its response.
fn member_lists(run: &RunRecord) -> BTreeMap<Time, &Vec<MemberEntry>> {
    let changes = run.history.operations.iter().filter(|change| change.call.is_membership_change());
    let lists = changes.filter_map(|change| match &change.reply()?.body {
        Body::Members { members, .. } => Some((change.completed, members)),
        _ => None,
    });
    lists.collect()
}

/// The periods in which one partition leaves a leader and the members that it reaches without a
/// majority. A link that is blocked in either direction counts, because replication needs both.
/// Each partition is judged alone, with the membership at the beginning of the period.
fn minority_leaders(run: &RunRecord) -> Periods {
    let facts = run.history.facts();
    // Until the first membership change, the voters are the members of the `cluster` statement.
    let founders = run.history.endpoints.as_ref().map_or(run.history.members.len(), Vec::len);
    let lists = member_lists(run);
    let mut periods = Vec::new();
    for leadership in facts.leaderships(run.raft_states()) {
        for partition in partitions(run) {
            let from = partition.from.max(leadership.from);
            let list = lists.range(..=from).next_back();
            let members = list.map_or(founders, |(_, members)| members.len());
            let voters = list.map_or(founders, |(_, all)| {
                all.iter().filter(|member| !member.is_learner).count()
            });
            let leader = Some(leadership.member);
            let links =
                partition.fault.links.iter().flat_map(|&(from, to)| [(from, to), (to, from)]);
            let unreached = BTreeSet::from_iter(
                links.filter(|(from, _)| *from == leader).flat_map(|(_, to)| to),
            );
            // A reachable learner counts as if it voted, which can only shorten the periods.
            if members.saturating_sub(unreached.len()) * 2 <= voters {
                periods.push(from..partition.to.min(leadership.until));
            }
        }
    }
    periods
}

fn elections(run: &RunRecord) -> Periods {
    let seen = run.raft_states().iter().map(|state| Observation {
        at: state.at,
        member: Some(state.member),
        holds: matches!(state.role, RaftRole::PreCandidate | RaftRole::Candidate),
    });
    during(run, seen)
}

/// The periods from a member's end until it is ready again, or until its start if the record has
/// no later readiness. A member that stays down does not count.
fn restarts(run: &RunRecord) -> Periods {
    let downtimes = run.history.facts().processes.downtimes.iter();
    let restarts =
        downtimes.filter(|down| down.to != Time::NEVER && run.history.app_on(down.host).is_none());
    let periods = restarts.map(|down| {
        let ready = run
            .internals
            .ready
            .iter()
            .find(|ready| ready.member == down.host && down.to <= ready.at);
        down.from..ready.map_or(down.to, |ready| ready.at)
    });
    periods.collect()
}

/// The periods in which a member's log ends with an entry that another one replaces.
fn uncommitted_tails(run: &RunRecord) -> Periods {
    let internals = &run.internals;
    // For a real server, the record has the last log entry after each sync of its WAL.
    let mut terms = BTreeMap::new();
    if internals.is_inferred {
        terms.extend(
            internals.committed.iter().map(|entry| ((entry.cluster, entry.index), entry.term)),
        );
    }
    let syncs = internals.syncs.iter().map(|sync| {
        let (term, index) = sync.last;
        let is_lost = terms.get(&(sync.cluster, index)).is_some_and(|committed| *committed != term);
        Observation { at: sync.at, member: Some(sync.member), holds: is_lost }
    });
    let mut periods = during(run, syncs);
    // For a simulated member, the record has the moment at which uncommitted entries are
    // overwritten.
    for fact in &internals.facts {
        let RaftEvent::Replaced { first, .. } = fact.event else { continue };
        let earlier = internals
            .raft
            .iter()
            .rev()
            .filter(|state| state.member == fact.member && state.at < fact.at);
        periods.extend(
            earlier.take_while(|state| first <= state.last_index).map(|state| state.at..fact.at),
        );
    }
    periods
}

/// Only messages that begin with the event of an acknowledged put are examined.
fn lagging_watchers(run: &RunRecord) -> Periods {
    let puts =
        run.history.operations.iter().filter(|operation| matches!(operation.call, Call::Put(_)));
    let acknowledged =
        BTreeMap::from_iter(puts.filter_map(|put| Some((put.revision()?, put.completed))));
    let periods = run.history.watched.iter().filter_map(|watched| {
        let Operation { invoked, .. } = run.history.operation(watched.op);
        let since = acknowledged.get(&watched.message.events.first()?.kv.mod_revision)?;
        Some(since.max(invoked).after(LAG)..watched.at)
    });
    periods.collect()
}
