//! Resolves targets to members.

use std::time::Duration;

use detsim_kernel::seed::Draw;
use detsim_language::ast::{Sides, Target};
use detsim_language::fault::End;
use detsim_record::{MemberIndex, PerMember};

use crate::run::runner::{Runner, Stop};

/// How long a statement that names the leader waits for one.
const LEADER_WITHIN: Duration = Duration::from_secs(10);

/// The error for a target that selects no member.
fn selects_nobody(target: &Target) -> Stop {
    let why = match target {
        Target::Minority => "a cluster of one or two needs all its members",
        Target::Follower => "no member runs beside the leader",
        Target::Followers => "the leader is the only member",
        Target::Any => "no member runs",
        Target::Rest => "`let` has named every member",
        _ => "the cluster has none",
    };
    Stop::Impossible(format!("`{target}` selects no member: {why}"))
}

impl Runner<'_> {
    /// The leader: of the members that consider themselves leader, the one with the highest term.
    pub(in crate::run) fn leader(&mut self) -> Option<MemberIndex> {
        let all: Vec<MemberIndex> = self.members.indices().collect();
        self.leader_among(&all)
    }

    /// Like `leader`, but only among `members`.
    pub(in crate::run) fn leader_among(&mut self, members: &[MemberIndex]) -> Option<MemberIndex> {
        let mut found: Option<(u64, MemberIndex)> = None;
        for &member in members {
            if !self.is_awake(member) {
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

    /// Resolves a member name or a name bound by `let`.
    pub(in crate::run) fn index_of(&self, name: &str) -> Result<MemberIndex, Stop> {
        self.members
            .index_where(|member| member.names().any(|it| it == name))
            .ok_or_else(|| Stop::Harness(format!("{name} is not in this run's cluster")))
    }

    /// Resolves a target to one member.
    pub(in crate::run) fn one(&mut self, target: &Target) -> Result<MemberIndex, Stop> {
        let members = self.indices_of(std::slice::from_ref(target))?;
        match members.first() {
            Some(member) => Ok(*member),
            None => Err(selects_nobody(target)),
        }
    }

    /// Resolves targets to members, in order and without duplicates.
    pub(in crate::run) fn indices_of(
        &mut self,
        targets: &[Target],
    ) -> Result<Vec<MemberIndex>, Stop> {
        let mut members = Vec::new();
        for target in targets {
            let selected = self.expand_target(target)?;
            // What a scheduled fault finds depends on the seed: it gets a remark instead.
            if selected.is_empty() && !self.in_fault {
                return Err(selects_nobody(target));
            }
            for member in selected {
                if !members.contains(&member) {
                    members.push(member);
                }
            }
        }
        Ok(members)
    }

    fn expand_target(&mut self, target: &Target) -> Result<Vec<MemberIndex>, Stop> {
        let inside: Vec<MemberIndex> = self
            .members
            .indices()
            .filter(|member| self.members[*member].is_in_configuration())
            .collect();
        Ok(match target {
            Target::Name(name) => vec![self.index_of(name)?],
            Target::All => inside,
            Target::Leader => vec![self.awaited_leader()?],
            Target::Followers => {
                let leader = self.awaited_leader()?;
                inside.into_iter().filter(|member| *member != leader).collect()
            }
            Target::Follower => {
                let leader = self.awaited_leader()?;
                let follows =
                    |member: &MemberIndex| *member != leader && self.members[*member].is_up;
                let followers = inside.into_iter().filter(follows).collect();
                self.drawn(followers, 1)
            }
            Target::Minority => {
                let count = (inside.len().max(1) - 1) / 2;
                self.drawn(inside, count)
            }
            Target::Majority => {
                let count = inside.len() / 2 + 1;
                self.drawn(inside, count)
            }
            Target::Any => {
                let up = inside.into_iter().filter(|member| self.members[*member].is_up).collect();
                self.drawn(up, 1)
            }
            Target::Rest => {
                inside.into_iter().filter(|it| self.members[*it].aliases.is_empty()).collect()
            }
            Target::Clients => Vec::new(),
        })
    }

    /// A random subset of `count` members, in ascending order.
    fn drawn(&mut self, mut members: Vec<MemberIndex>, count: usize) -> Vec<MemberIndex> {
        self.target_stream.shuffle(&mut members);
        members.truncate(count);
        members.sort_unstable();
        members
    }

    fn awaited_leader(&mut self) -> Result<MemberIndex, Stop> {
        // Without pre-vote, a candidate whose log lags may spoil several elections in a row.
        let within = LEADER_WITHIN.max(self.options.recovery());
        let until = self.world.now().after(self.time_limit(within));
        let mut leader = None;
        self.pass_until(until, &mut |runner| {
            leader = runner.leader();
            leader.is_some()
        })?;
        leader.ok_or_else(|| {
            self.unmet("leader", format!("no member has led for {}s", within.as_secs()))
        })
    }

    /// The ends of the links between two sides, in one direction.
    pub(in crate::run) fn ends(&mut self, sides: &Sides) -> Result<(Vec<End>, Vec<End>), Stop> {
        let named = |side: &[Target]| -> Vec<Target> {
            let plain = |target: &&Target| !matches!(target, Target::Rest | Target::Clients);
            side.iter().filter(plain).cloned().collect()
        };
        let from = self.indices_of(&named(&sides.from))?;
        let to: Vec<MemberIndex> = self.indices_of(&named(&sides.to))?;
        let from_ends = self.side_ends(&sides.from, &from, &to);
        let to_ends = self.side_ends(&sides.to, &to, &from);
        Ok((from_ends, to_ends))
    }

    fn side_ends(&self, side: &[Target], named: &[MemberIndex], other: &[MemberIndex]) -> Vec<End> {
        let mut ends: Vec<End> = named.iter().map(|member| End::Member(*member)).collect();
        if side.contains(&Target::Rest) {
            let rest = self
                .servers()
                .into_iter()
                .filter(|member| !named.contains(member) && !other.contains(member));
            ends.extend(rest.map(End::Member));
        }
        if side.contains(&Target::Clients) {
            let is_free = |app: &MemberIndex| !named.contains(app) && !other.contains(app);
            ends.extend(self.apps().into_iter().filter(is_free).map(End::Member));
            ends.push(End::Clients);
        }
        ends
    }

    /// Targets that name these members.
    pub(in crate::run) fn named(&self, members: &[MemberIndex]) -> Vec<Target> {
        members.iter().map(|member| Target::Name(self.members[*member].name.clone())).collect()
    }

    /// Targets that name these ends.
    pub(super) fn named_ends(&self, ends: &[End]) -> Vec<Target> {
        ends.iter()
            .map(|end| match end {
                End::Member(member) => Target::Name(self.members[*member].name.clone()),
                End::Clients => Target::Clients,
            })
            .collect()
    }
}
