//! The periods in which a member has a working leader.

use std::collections::BTreeMap;
use std::time::Duration;

use detsim_reports::record::{
    Call, Fault, FaultKind, History, Incident, Internals, LastingFault, LinkEnd, Mark, RaftEvent,
    RaftFact, RaftRole, RaftState, Time, lasting_faults,
};

/// A period in which a member has the same working leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Steady {
    /// Requests invoked before this time were lost with the previous process or connection.
    pub serves_since: Time,
    /// Before this time, the member's messages may go through etcd's pipeline, which overflows.
    pub streams_since: Time,
    pub since: Time,
    pub until: Time,
    pub leadership: Leadership,
}

/// A leader and its term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Leadership {
    pub leader: u64,
    pub term: u64,
}

/// An event that may change which members have a working leader.
pub(super) enum Change<'a> {
    Incident(&'a Incident),
    Raft(&'a RaftState),
    Configured(&'a RaftFact),
    /// This member starts serving clients.
    Serves(usize),
    /// The start or end of an operation that may keep a member busy or transfer leadership.
    Moment,
    /// A fault has ended, and everything it delayed has arrived.
    IsOver(u32),
}

/// How long a message sent over a slow link can delay those behind it.
const ARRIVES: Duration = Duration::from_secs(10);
/// TCP's initial retransmission timeout, plus the same again for transit.
const RETRANSMISSION: Duration = Duration::from_millis(400);

/// How long peers take to replace the streams of a host that lost power: etcd's read timeout, and a
/// second to dial.
const REDIALED: Duration = Duration::from_secs(6);

/// All events that may change which members have a working leader, in time order.
pub(super) fn changes<'a>(
    history: &'a History,
    internals: &'a Internals,
) -> Vec<(Time, Change<'a>)> {
    let mut changes: Vec<(Time, Change<'_>)> = Vec::new();
    // A process's last raft state has the same timestamp as its exit, and must sort first.
    changes.extend(internals.raft.iter().map(|it| (it.at, Change::Raft(it))));
    changes.extend(history.incidents.iter().map(|it| (it.at, Change::Incident(it))));
    changes.extend(internals.ready.iter().map(|it| (it.at, Change::Serves(it.member))));
    let configured = internals.facts.iter().filter(|it| voters_of(it).is_some());
    changes.extend(configured.map(|it| (it.at, Change::Configured(it))));
    let busy = history.operations.iter().filter(|it| keeps_busy(&it.call));
    changes.extend(busy.flat_map(|it| [it.invoked, it.completed]).map(|at| (at, Change::Moment)));
    let over = ends_of_effects(history);
    changes.extend(over.into_iter().map(|(at, fault)| (at, Change::IsOver(fault))));
    changes.sort_by_cached_key(|(at, _)| *at);
    changes
}

/// For each member, when it had a working leader.
pub(super) fn steady(history: &History, internals: &Internals) -> Vec<Vec<Steady>> {
    let mut now = Now::new(history.members.len());
    let mut spells = vec![Vec::new(); history.members.len()];
    let mut open: Vec<Option<Steady>> = vec![None; history.members.len()];
    for (at, change) in changes(history, internals) {
        let is_new_beginning = now.change(at, &change);
        for (member, open) in open.iter_mut().enumerate() {
            let leadership = now.working_leader(member);
            if open.map(|period| period.leadership) == leadership && !is_new_beginning {
                continue;
            }
            let serves_since = now.serves[member].unwrap_or(at);
            let begun = leadership.map(|leadership| Steady {
                serves_since,
                streams_since: now.streams_since[member],
                since: at,
                until: history.ended,
                leadership,
            });
            let ended = std::mem::replace(open, begun);
            spells[member].extend(ended.map(|period| Steady { until: at, ..period }));
        }
    }
    for (spells, open) in spells.iter_mut().zip(open) {
        spells.extend(open);
    }
    spells
}

/// When the effects of each finished fault are over.
///
/// Messages sent over a degraded link may still be in flight. Data held back by a cut waits for
/// TCP's next retransmission, with exponential backoff, so a cut (or several overlapping cuts)
/// lingers for as long again as it lasted. For other faults the run records the time.
fn ends_of_effects(history: &History) -> Vec<(Time, u32)> {
    let lasting = lasting_faults(&history.incidents);
    let mut cuts: Vec<(Time, Time)> = Vec::new();
    let mut over = Vec::new();
    for LastingFault { fault, from, to, felt_until } in lasting {
        let after = match fault.kind {
            FaultKind::Link => ARRIVES,
            FaultKind::Cut => {
                let overlapping = cuts.iter().filter(|(_, until)| *until >= from);
                let since = overlapping.map(|(since, _)| *since).fold(from, Time::min);
                cuts.push((since, to));
                to.since(since) + RETRANSMISSION
            }
            _ => felt_until.since(to),
        };
        if to != Time::NEVER {
            over.push((to.after(after), fault.id));
        }
    }
    over.retain(|(at, _)| *at <= history.ended);
    over
}

fn keeps_busy(call: &Call) -> bool {
    matches!(
        call,
        Call::MoveLeader { .. }
            | Call::Defragment
            | Call::Snapshot { .. }
            | Call::Compact { physical: true, .. }
    )
}

pub(super) fn voters_of(fact: &RaftFact) -> Option<&[u64]> {
    match &fact.event {
        RaftEvent::Configured { voters, .. } | RaftEvent::Loaded { voters, .. } => Some(voters),
        _ => None,
    }
}

/// The state of members and faults at one point in time.
pub(super) struct Now<'a> {
    runs: Vec<bool>,
    /// Since when each member has been serving clients.
    serves: Vec<Option<Time>>,
    /// When each member's peers have noticed its last power loss.
    streams_since: Vec<Time>,
    faults: BTreeMap<u32, &'a Fault>,
    raft: Vec<Option<&'a RaftState>>,
    voters: Vec<&'a [u64]>,
}

impl<'a> Now<'a> {
    pub(super) fn new(members: usize) -> Now<'a> {
        Now {
            runs: vec![false; members],
            serves: vec![None; members],
            streams_since: vec![Time::ZERO; members],
            faults: BTreeMap::new(),
            raft: vec![None; members],
            voters: vec![&[]; members],
        }
    }

    /// Applies a change. Returns whether it may have lost messages without showing in the state.
    pub(super) fn change(&mut self, at: Time, change: &Change<'a>) -> bool {
        match change {
            Change::Raft(state) => self.raft[state.member] = Some(*state),
            Change::Configured(fact) => {
                self.voters[fact.member] = voters_of(fact).unwrap_or_default();
            }
            Change::Incident(incident) => {
                let mut may_have_lost = false;
                for mark in &incident.marks {
                    may_have_lost |= self.mark(at, mark);
                }
                return may_have_lost;
            }
            Change::Serves(member) => self.serves[*member] = Some(at),
            Change::Moment => return true,
            Change::IsOver(fault) => {
                self.faults.remove(fault);
            }
        }
        false
    }

    fn mark(&mut self, at: Time, mark: &'a Mark) -> bool {
        match mark {
            Mark::Started(place) => self.runs[*place] = true,
            Mark::Ended(place) => {
                (self.runs[*place], self.serves[*place]) = (false, None);
                self.raft[*place] = None;
            }
            Mark::PowerLost(place) => self.streams_since[*place] = at.after(REDIALED),
            Mark::Begins(fault) if fault.kind != FaultKind::KillToCome => {
                self.faults.insert(fault.id, fault);
            }
            Mark::Happens { fault, .. } => {
                if fault.kind == FaultKind::HalfOpen {
                    self.clients_lost(at, fault);
                }
                return fault.kind != FaultKind::Operation;
            }
            Mark::Begins(_)
            | Mark::Ends { .. }
            | Mark::Wiped(_)
            | Mark::ToolKilled(_)
            | Mark::Restored(_)
            | Mark::Elsewhere(_)
            | Mark::Copied { .. } => {}
        }
        false
    }

    /// Clients on half-open connections get no error and keep waiting for their replies.
    fn clients_lost(&mut self, at: Time, fault: &Fault) {
        for link in &fault.links {
            if let (None, Some(member)) | (Some(member), None) = *link
                && let Some(since) = &mut self.serves[member]
            {
                *since = at;
            }
        }
    }

    /// Whether a member is running and has no active fault.
    fn is_well(&self, member: usize) -> bool {
        self.runs[member] && !self.faults.values().any(|fault| fault.members.contains(&member))
    }

    fn can_talk(&self, one: LinkEnd, other: LinkEnd) -> bool {
        let concerns = |(from, to): &(LinkEnd, LinkEnd)| {
            (*from, *to) == (one, other) || (*to, *from) == (one, other)
        };
        !self.faults.values().any(|fault| fault.links.iter().any(concerns))
    }

    /// How many members there are.
    pub(super) fn members(&self) -> usize {
        self.runs.len()
    }

    /// The voters in a member's configuration.
    pub(super) fn voters(&self, member: usize) -> &'a [u64] {
        self.voters[member]
    }

    /// The healthy voters that follow a member and can reach it; none unless it is a leader.
    pub(super) fn followers(&self, place: usize) -> impl Iterator<Item = u64> {
        let leads = self.raft[place].filter(|state| state.role == RaftRole::Leader);
        let follows = move |voter: &u64| {
            let Some(state) = leads else { return false };
            let mut states = self.raft.iter().flatten();
            let voter = states.find(|state| state.identity == *voter);
            voter.is_some_and(|voter| {
                (voter.leader, voter.term) == (state.identity, state.term)
                    && self.is_well(voter.member)
                    && (voter.member == place || self.can_talk(Some(voter.member), Some(place)))
            })
        };
        self.voters[place].iter().copied().filter(follows)
    }

    /// A member's leader, if that leader is working and clients can reach the member.
    fn working_leader(&self, member: usize) -> Option<Leadership> {
        let known = self.raft[member].filter(|state| state.leader != 0)?;
        let RaftState { leader, term, .. } = *known;
        let leads = |state: &&RaftState| {
            state.role == RaftRole::Leader && (state.identity, state.term) == (leader, term)
        };
        let place = self.raft.iter().flatten().copied().find(leads)?.member;
        let is_served = self.serves[member].is_some()
            && self.is_well(member)
            && self.is_well(place)
            && (member == place || self.can_talk(Some(member), Some(place)))
            && self.can_talk(Some(member), None);
        let works = self.followers(place).count() > self.voters[place].len() / 2;
        (is_served && works).then_some(Leadership { leader, term })
    }
}
