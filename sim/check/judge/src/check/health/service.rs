//! Computes when each member should be able to serve. It needs white-box data to know the leader.
//!
//! A member can serve if no fault affects it, its leader, or the links from its clients to that
//! leader. A majority of the voters, and their links to the leader, must also be free of faults.

use std::collections::BTreeMap;

use detsim_record::{
    Exemption, History, Internals, MemberIndex, PerMember, Processes, RaftEvent, RaftFact,
    RaftRole, RaftState, Time, Waiver,
};
use detsim_spec::deadlines::REDIAL;

use super::Health;
use super::windows::{Scope, Window};
use crate::check::white_box::membership;

/// The term of a member that has no leader, but must serve because the scenario has turned the
/// exemption off. No leader has this term.
const NO_TERM: u64 = 0;

/// An interval in which a member has the same working leader, or lacks one for the same reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub since: Time,
    pub until: Time,
    /// Proposals from before this time may be lost. Either the member is still catching up, or its
    /// peers still write to the streams from before its power loss, and etcd's pipeline overflows.
    pub reliable_since: Time,
    /// The leader's term, or why the member need not serve. The term may be `NO_TERM`.
    pub term: Result<u64, Waiver>,
}

/// An event that may change which members can serve.
enum Change<'a> {
    Raft(&'a RaftState),
    Voters(&'a Voters),
    Exited(MemberIndex),
    PowerLost(MemberIndex),
    Begins(&'a Window),
    Ends(&'a Window),
}

/// The voters in a member's configuration from `since` on. The list is empty if they are not known.
pub(super) struct Voters {
    pub since: Time,
    pub member: MemberIndex,
    pub voters: Vec<u64>,
}

/// All members' configurations, in time order.
pub(super) fn configurations(history: &History, internals: &Internals) -> Vec<Voters> {
    if internals.is_inferred {
        let of_each = |(since, voters): (Time, Vec<u64>)| {
            let members = history.members.indices();
            members.map(move |member| Voters { since, member, voters: voters.clone() })
        };
        return membership::voters(history, internals).into_iter().flat_map(of_each).collect();
    }
    let shown = |fact: &RaftFact| match &fact.event {
        RaftEvent::Configured { voters, .. } | RaftEvent::Loaded { voters, .. } => {
            Some(Voters { since: fact.at, member: fact.member, voters: voters.clone() })
        }
        _ => None,
    };
    internals.facts.iter().filter_map(shown).collect()
}

/// For each member, spans without gaps. The last span never ends. The first begins with the run,
/// unless the exemption `Starting` is turned off: it then begins with the first change.
pub(super) fn spans(
    health: &Health<'_>,
    windows: &[Window],
    internals: &Internals,
) -> Vec<Vec<Span>> {
    let members = health.history.members.len();
    let mut cluster = Cluster {
        health,
        impaired: BTreeMap::new(),
        raft: vec![None; members],
        voters: vec![&[]; members],
        redialed: vec![Time::ZERO; members],
        last_cause: None,
    };
    let mut by_member: Vec<Vec<Span>> = vec![Vec::new(); members];
    for (at, change) in changes(health, windows, internals) {
        cluster.apply(at, change);
        for (member, spans) in MemberIndex::enumerate(&mut by_member) {
            let term = cluster.term_of(member);
            // Extend the member's current span if nothing has changed for it, or else close that
            // span.
            match spans.last_mut() {
                Some(last) if last.term == term => continue,
                Some(last) => last.until = at,
                None => {}
            }
            let reliable_since = at.after(health.bounds.catch_up()).max(cluster.redialed[member]);
            spans.push(Span { since: at, until: Time::NEVER, reliable_since, term });
        }
    }
    by_member
}

/// All changes in time order.
fn changes<'a>(
    health: &'a Health<'_>,
    windows: &'a [Window],
    internals: &'a Internals,
) -> Vec<(Time, Change<'a>)> {
    let mut changes = Vec::new();
    let impairing = windows.iter().filter(|window| window.impairs());
    changes.extend(impairing.clone().map(|window| (window.from, Change::Begins(window))));
    // A process's last raft state has the same timestamp as its exit, and must sort first.
    changes.extend(internals.raft.iter().map(|state| (state.at, Change::Raft(state))));
    let Processes { downtimes, power_losses, .. } = &health.history.facts().processes;
    changes.extend(power_losses.iter().map(|&(at, host)| (at, Change::PowerLost(host))));
    changes.extend(downtimes.iter().map(|down| (down.from, Change::Exited(down.host))));
    changes.extend(health.configurations.iter().map(|it| (it.since, Change::Voters(it))));
    changes.extend(impairing.map(|window| (window.until, Change::Ends(window))));
    changes.retain(|(at, _)| *at != Time::NEVER);
    // The sort is stable, so changes at the same time stay in the order in which they were added.
    changes.sort_by_cached_key(|(at, _)| *at);
    changes
}

/// The state of the members, and the active windows, at one point in time.
struct Cluster<'a> {
    health: &'a Health<'a>,
    /// For each scope, the waivers of its active windows.
    impaired: BTreeMap<Scope, Vec<Waiver>>,
    /// For each member, its last raft state. `None` while its process is down.
    raft: Vec<Option<&'a RaftState>>,
    /// For each member, the voters in its own configuration.
    voters: Vec<&'a [u64]>,
    /// For each member, the time by which its peers have noticed its last power loss.
    redialed: Vec<Time>,
    /// The waiver of the window that began last. It counts as the cause if a leader or a quorum is
    /// missing.
    last_cause: Option<Waiver>,
}

impl<'a> Cluster<'a> {
    fn apply(&mut self, at: Time, change: Change<'a>) {
        match change {
            Change::Raft(state) => self.raft[state.member] = Some(state),
            Change::Voters(configured) => self.voters[configured.member] = &configured.voters,
            Change::Exited(member) => self.raft[member] = None,
            Change::PowerLost(member) => self.redialed[member] = at.after(REDIAL),
            Change::Begins(window) => {
                if self.health.is_of_cluster(window) {
                    self.last_cause = Some(window.waiver());
                }
                self.impaired.entry(window.scope).or_default().push(window.waiver());
            }
            Change::Ends(window) => {
                let active = self.impaired.entry(window.scope).or_default();
                let index = active.iter().position(|it| *it == window.waiver());
                active.remove(index.expect("a window begins before it ends"));
            }
        }
    }

    /// Returns the first active waiver of any of the scopes as an error.
    fn unimpaired(&self, scopes: &[Scope]) -> Result<(), Waiver> {
        let mut active = scopes.iter().filter_map(|scope| self.impaired.get(scope)?.first());
        active.next().map_or(Ok(()), |waiver| Err(*waiver))
    }

    /// Returns a waiver for the exemption as an error. If the exemption is turned off, returns
    /// `NO_TERM` instead, so that the member must serve.
    fn exempt(&self, exemption: Exemption) -> Result<u64, Waiver> {
        match self.last_cause {
            // While the cluster is still starting, blame that and not the missing leader or quorum.
            Some(start @ Waiver { exemption: Exemption::Starting, .. }) => Err(start),
            _ if !self.health.grants(exemption) => Ok(NO_TERM),
            cause => Err(exemption.since(cause.map_or(Time::ZERO, |it| it.since))),
        }
    }

    /// The term of a member's working leader, or why the member need not serve.
    fn term_of(&self, member: MemberIndex) -> Result<u64, Waiver> {
        let clients = Scope::link(Some(member), None);
        self.unimpaired(&[Scope::Member(member), clients, Scope::Cluster])?;
        let Some(leader) = self.leader_of(member) else { return self.exempt(Exemption::NoLeader) };
        let path = |member| [Scope::Member(member), Scope::link(Some(member), Some(leader.member))];
        self.unimpaired(&path(leader.member))?;
        self.unimpaired(&path(member))?;
        let voters = self.voters[leader.member];
        let followers = self.raft.iter().flatten().filter(|state| {
            voters.contains(&state.identity)
                && (state.leader, state.term) == (leader.identity, leader.term)
                && self.unimpaired(&path(state.member)).is_ok()
        });
        if followers.count() <= voters.len() / 2 {
            // If that exemption is turned off, the member must serve in the leader's term.
            self.exempt(Exemption::NoQuorum)?;
        }
        Ok(leader.term)
    }

    /// The raft state of the member's leader, if that leader still leads in the member's term.
    fn leader_of(&self, member: MemberIndex) -> Option<&'a RaftState> {
        let known = self.raft[member]?;
        self.raft.iter().flatten().copied().find(|state| {
            state.role == RaftRole::Leader
                && (state.identity, state.term) == (known.leader, known.term)
        })
    }
}
