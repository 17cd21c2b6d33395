//! Changes the cluster and reads its members' status, without letting time pass.

use std::collections::BTreeSet;

use detsim_language::fault::{DiskFault, End, FaultTarget};
use detsim_record::{History, MemberIndex, MemberName, NemesisEvent, PerMember};
use detsim_world::World;

use super::Cluster;
use super::active_faults::ActiveFault;
use super::member::{Join, Member, Process, Restart, Role};
use crate::omissions::Omissions;

/// What has caused an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// A statement of the scenario. An impossible action is an error in the scenario.
    Statement,
    /// An `at` line or a nemesis. An impossible action is skipped, and `heal` undoes the others.
    Schedule,
    /// A supervisor such as systemd. An impossible action is skipped, and `heal` undoes no action.
    Supervisor,
}

/// The parts of a run that a fault may change.
pub struct Control<'a> {
    pub world: &'a mut dyn World,
    pub cluster: &'a mut Cluster,
    pub history: &'a mut History,
    pub omissions: &'a mut Omissions,
    /// The origin of the current action.
    pub source: Source,
}

impl Control<'_> {
    /// Records the host that the world has just added.
    pub fn note_host(&mut self, index: MemberIndex, host: Member) {
        assert_eq!(index.0, self.cluster.members.len(), "worlds number members in order");
        self.history.members.push(MemberName(host.name.clone()));
        self.cluster.members.push(host);
    }

    /// Begins a fault on a member.
    pub fn begin_member_fault(&mut self, what: ActiveFault, member: MemberIndex) {
        self.begin_fault_on(what, FaultTarget::Member(member));
    }

    /// Begins a fault on a member or link.
    pub fn begin_fault_on(&mut self, what: ActiveFault, target: FaultTarget) {
        let before = self.world.effect_counts(target);
        self.cluster.faults.begin(what, target, before);
    }

    /// Ends a fault on a member.
    pub fn end_member_fault(&mut self, what: ActiveFault, member: MemberIndex) {
        self.cluster.faults.end(FaultTarget::Member(member), |fault| fault == what);
    }

    /// Makes a fault active on exactly these links.
    pub fn set_link_faults(&mut self, what: ActiveFault, links: &BTreeSet<(End, End)>) {
        let before: BTreeSet<(End, End)> =
            self.cluster.faults.links(|fault| fault == what).collect();
        for &(from, to) in before.difference(links) {
            self.cluster.faults.end(FaultTarget::Link(from, to), |fault| fault == what);
        }
        for &(from, to) in links.difference(&before) {
            self.begin_fault_on(what, FaultTarget::Link(from, to));
            self.cluster.was_disturbed = true;
        }
    }

    /// Records a nemesis event, with the faults that have begun or ended since the last one.
    pub fn nemesis_event(&mut self, members: Vec<MemberIndex>, what: String) {
        let at = self.world.now();
        let last = self.history.nemesis_events.last();
        assert!(last.is_none_or(|event| event.at <= at), "a world's time never goes back");
        let fault_events = self.cluster.faults.take_events(self.world);
        let event = NemesisEvent { at, members, what, fault_events };
        self.world.announce(&event);
        self.history.nemesis_events.push(event);
    }

    /// Makes a change that records its own nemesis event in the middle of another action. The fault
    /// events of that other action are held back meanwhile.
    pub fn separately<T>(&mut self, change: impl FnOnce(&mut Self) -> T) -> T {
        let of_the_action = self.cluster.faults.take_events(self.world);
        let result = change(self);
        self.cluster.faults.restore_events(of_the_action);
        result
    }

    /// Sets `History::healed` to the current time if the run was disturbed and nothing needs
    /// healing, and otherwise clears it. So it must be called only when a fault begins or ends.
    pub fn note_healed(&mut self) {
        let has_faults = self.cluster.faults.need_healing()
            || self.cluster.members.iter().any(|member| member.restart == Restart::ByHeal);
        self.history.healed = (self.cluster.was_disturbed && !has_faults).then(|| self.world.now());
    }

    /// The errors that were injected into a member's disk and have not occurred yet.
    pub fn pending_disk_errors(&self, member: MemberIndex) -> Vec<DiskFault> {
        self.world
            .simulation()
            .map_or_else(Vec::new, |simulation| simulation.disk(member).pending_errors)
    }

    /// Notes which joining members have become ready.
    pub fn note_joined(&mut self) {
        for member in self.cluster.members.indices() {
            if self.cluster[member].is_joining() && self.world.status(member).ready {
                // A member that was added again has joined under its old ID, and must join anew.
                let join = &mut self.cluster[member].membership.join;
                *join = if *join == Join::Readded { Join::Added } else { Join::Joined };
            }
        }
    }

    /// The leader: of the awake and ready members that consider themselves leader, the one with the
    /// highest term.
    pub fn leader(&mut self) -> Option<MemberIndex> {
        let all: Vec<MemberIndex> = self.cluster.members.indices().collect();
        self.leader_among(&all)
    }

    /// Like `leader`, but only among `members`.
    pub fn leader_among(&mut self, members: &[MemberIndex]) -> Option<MemberIndex> {
        let mut found: Option<(u64, MemberIndex)> = None;
        for &member in members {
            if !self.cluster.is_awake(member) {
                continue;
            }
            let status = self.world.status(member);
            let leads = status.running && status.ready && status.leader == Some(member);
            if leads && found.is_none_or(|(term, _)| term < status.term) {
                found = Some((status.term, member));
            }
        }
        found.map(|(_, member)| member)
    }

    /// The leader that all awake members in `members` agree on, if it is one of them.
    pub fn agreed_leader(&mut self, members: &[MemberIndex]) -> Option<MemberIndex> {
        let mut leader = None;
        for &member in members {
            if !self.cluster.is_awake(member) {
                continue;
            }
            let status = self.world.status(member);
            let known = status.leader?;
            if !status.ready || leader.is_some_and(|earlier| earlier != known) {
                return None;
            }
            leader = Some(known);
        }
        let leader = leader?;
        let leads = members.contains(&leader)
            && self.cluster.is_awake(leader)
            && self.world.status(leader).leader == Some(leader);
        leads.then_some(leader)
    }

    /// Chooses the member for a request without `via=`: the first member that serves, or else the
    /// first that runs. Learners and removed members, which refuse most requests, come last. The
    /// member that is `leaving` comes after other members that serve.
    pub fn any_ready(&mut self, leaving: Option<MemberIndex>) -> MemberIndex {
        let mut awake = self.cluster.servers();
        awake.retain(|member| self.cluster.is_awake(*member));
        awake.sort_by_cached_key(|&member| {
            let is_unfit =
                matches!(self.cluster[member].membership.role, Role::Learner | Role::Removed);
            (is_unfit, !self.world.status(member).ready, Some(member) == leaving)
        });
        // If no member is awake, the request goes to the first one, and fails there.
        awake.first().copied().unwrap_or_default()
    }

    /// Describes the state of each member in a few words, for error messages.
    pub fn describe_members(&mut self) -> String {
        let mut words = Vec::new();
        for index in self.cluster.members.indices() {
            let status = self.world.status(index);
            let member = &self.cluster[index];
            let name = &member.name;
            let leader = status.leader.map_or("no leader".to_owned(), |leader| {
                format!("leader {}", self.cluster[leader].name)
            });
            words.push(match (member.is_up(), member.exit()) {
                (true, _) if self.cluster.is_paused(index) => format!("{name} paused"),
                (true, _) if member.is_app() => format!("{name} runs"),
                (false, None) if member.process == Process::Settled => {
                    format!("{name} was stopped by `settle`, `converge` or `check`")
                }
                (true, _) if !status.ready => format!("{name} not ready, {leader}"),
                (true, _) => format!(
                    "{name} {leader} term {} applied {} revision {}",
                    status.term, status.applied, status.revision
                ),
                (false, Some(exit)) => {
                    let exit = &self.history.exits[exit];
                    format!("{name} exited code={} \"{}\"", exit.code, exit.reason)
                }
                (false, None) => format!("{name} down"),
            });
        }
        words.join("; ")
    }
}
