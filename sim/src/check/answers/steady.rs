//! When a member has a working leader.

use std::collections::BTreeMap;
use std::time::Duration;

use detsim_reports::record::{
    Call, Fault, FaultKind, History, Incident, Internals, LastingFault, LinkEnd, Mark, RaftEvent,
    RaftFact, RaftRole, RaftState, Time, lasting_faults,
};

/// A member has a working leader, the same all the time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Steady {
    /// What was asked before is lost with the process or the connection that there was.
    pub serves_since: Time,
    pub since: Time,
    pub until: Time,
    pub leadership: Leadership,
}

/// Who leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Leadership {
    pub leader: u64,
    pub term: u64,
}

/// What may change who has a working leader.
pub(super) enum Change<'a> {
    Incident(&'a Incident),
    Raft(&'a RaftState),
    Configured(&'a RaftFact),
    /// The member at this place serves clients from now on.
    Serves(usize),
    /// An operation begins or ends that may keep a member busy, or move the leadership.
    Moment,
    /// A fault has ended, and what it held up has arrived.
    IsOver(u32),
}

/// A message that was sent over a slow link holds up those behind it for as long as this.
const ARRIVES: Duration = Duration::from_secs(10);
/// The first pause between two attempts of TCP, and as much for the way.
const RETRANSMISSION: Duration = Duration::from_millis(400);

/// Everything that may change who has a working leader, in its order.
pub(super) fn changes<'a>(
    history: &'a History,
    internals: &'a Internals,
) -> Vec<(Time, Change<'a>)> {
    let mut changes: Vec<(Time, Change<'_>)> = Vec::new();
    // The last that is known of a process comes with its end, and before it.
    changes.extend(internals.raft.iter().map(|it| (it.at, Change::Raft(it))));
    changes.extend(history.incidents.iter().map(|it| (it.at, Change::Incident(it))));
    changes.extend(internals.ready.iter().map(|it| (it.at, Change::Serves(it.member))));
    let configured = internals.facts.iter().filter(|it| voters_of(it).is_some());
    changes.extend(configured.map(|it| (it.at, Change::Configured(it))));
    let busy = history.operations.iter().filter(|it| keeps_busy(&it.call));
    changes.extend(busy.flat_map(|it| [it.invoked, it.completed]).map(|at| (at, Change::Moment)));
    let over = ends_of_effects(history);
    changes.extend(over.into_iter().map(|(at, fault)| (at, Change::IsOver(fault))));
    changes.sort_by_key(|(at, _)| *at);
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
            if open.map(|spell| spell.leadership) == leadership && !is_new_beginning {
                continue;
            }
            let serves_since = now.serves[member].unwrap_or(at);
            let begun = leadership.map(|leadership| Steady {
                serves_since,
                since: at,
                until: history.ended,
                leadership,
            });
            let ended = std::mem::replace(open, begun);
            spells[member].extend(ended.map(|spell| Steady { until: at, ..spell }));
        }
    }
    for (spells, open) in spells.iter_mut().zip(open) {
        spells.extend(open);
    }
    spells
}

/// When nothing is left of each fault that ended.
///
/// What was sent over a bad link is still on its way. What a cut held back is sent again when TCP
/// next tries, and each pause between attempts is as long as all before: a cut, or several that
/// overlap, are felt for as long again as they lasted. Of others the run knows how long.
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

/// How things are.
pub(super) struct Now<'a> {
    runs: Vec<bool>,
    /// Since when.
    serves: Vec<Option<Time>>,
    faults: BTreeMap<u32, &'a Fault>,
    raft: Vec<Option<&'a RaftState>>,
    voters: Vec<&'a [u64]>,
}

impl<'a> Now<'a> {
    pub(super) fn new(members: usize) -> Now<'a> {
        Now {
            runs: vec![false; members],
            serves: vec![None; members],
            faults: BTreeMap::new(),
            raft: vec![None; members],
            voters: vec![&[]; members],
        }
    }

    /// Tells whether something may have been lost that nobody can tell by how things are.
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
            | Mark::PowerLost(_)
            | Mark::Copied { .. } => {}
        }
        false
    }

    /// Clients whose connections are gone wait for answers, and are not told.
    fn clients_lost(&mut self, at: Time, fault: &Fault) {
        for link in &fault.links {
            if let (None, Some(member)) | (Some(member), None) = *link
                && let Some(since) = &mut self.serves[member]
            {
                *since = at;
            }
        }
    }

    /// Whether a member runs, and nothing is wrong with it.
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

    /// The voters that a member knows.
    pub(super) fn voters(&self, member: usize) -> &'a [u64] {
        self.voters[member]
    }

    /// The voters that follow a member, and can talk with it, if it leads.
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

    /// The leader that a member knows, if it works, and clients reach the member.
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
