//! Resolves targets to members.

use std::time::Duration;

use crate::fault::End;
use crate::language::ast::{Sides, Target};
use crate::run::runner::{Runner, Stop};
use crate::seed::Draw;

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
    pub(in crate::run) fn leader(&mut self) -> Option<usize> {
        let all: Vec<usize> = (0..self.members.len()).collect();
        self.leader_among(&all)
    }

    /// Like `leader`, but only among `places`.
    pub(in crate::run) fn leader_among(&mut self, places: &[usize]) -> Option<usize> {
        let mut found: Option<(u64, usize)> = None;
        for &place in places {
            if !self.is_awake(place) {
                continue;
            }
            let status = self.world.status(place);
            let leads = status.running && status.ready && status.leader == Some(place);
            if leads && found.is_none_or(|(term, _)| term < status.term) {
                found = Some((status.term, place));
            }
        }
        found.map(|(_, place)| place)
    }

    /// Resolves a member name or a name bound by `let`.
    pub(in crate::run) fn place(&self, name: &str) -> Result<usize, Stop> {
        self.members
            .iter()
            .position(|member| member.names().any(|it| it == name))
            .ok_or_else(|| Stop::Harness(format!("{name} is not in this run's cluster")))
    }

    /// Resolves a target to one member.
    pub(in crate::run) fn one(&mut self, target: &Target) -> Result<usize, Stop> {
        let places = self.places(std::slice::from_ref(target))?;
        match places.first() {
            Some(place) => Ok(*place),
            None => Err(selects_nobody(target)),
        }
    }

    /// Resolves targets to members, in order and without duplicates.
    pub(in crate::run) fn places(&mut self, targets: &[Target]) -> Result<Vec<usize>, Stop> {
        let mut places = Vec::new();
        for target in targets {
            let selected = self.expand_target(target)?;
            // What a scheduled fault finds depends on the seed: it gets a remark instead.
            if selected.is_empty() && !self.in_fault {
                return Err(selects_nobody(target));
            }
            for place in selected {
                if !places.contains(&place) {
                    places.push(place);
                }
            }
        }
        Ok(places)
    }

    fn expand_target(&mut self, target: &Target) -> Result<Vec<usize>, Stop> {
        let inside: Vec<usize> = (0..self.members.len())
            .filter(|place| self.members[*place].is_in_configuration())
            .collect();
        Ok(match target {
            Target::Name(name) => vec![self.place(name)?],
            Target::All => inside,
            Target::Leader => vec![self.awaited_leader()?],
            Target::Followers => {
                let leader = self.awaited_leader()?;
                inside.into_iter().filter(|place| *place != leader).collect()
            }
            Target::Follower => {
                let leader = self.awaited_leader()?;
                let follows = |place: &usize| *place != leader && self.members[*place].is_up;
                let followers = inside.into_iter().filter(follows).collect();
                self.drawn(followers, 1)
            }
            Target::Minority => {
                let many = (inside.len().max(1) - 1) / 2;
                self.drawn(inside, many)
            }
            Target::Majority => {
                let many = inside.len() / 2 + 1;
                self.drawn(inside, many)
            }
            Target::Any => {
                let up = inside.into_iter().filter(|place| self.members[*place].is_up).collect();
                self.drawn(up, 1)
            }
            Target::Rest => {
                inside.into_iter().filter(|it| self.members[*it].aliases.is_empty()).collect()
            }
            Target::Clients => Vec::new(),
        })
    }

    /// A random subset of `many` members, in ascending order.
    fn drawn(&mut self, mut places: Vec<usize>, many: usize) -> Vec<usize> {
        self.target_stream.shuffle(&mut places);
        places.truncate(many);
        places.sort_unstable();
        places
    }

    fn awaited_leader(&mut self) -> Result<usize, Stop> {
        let until = self.world.now().after(self.time_limit(LEADER_WITHIN));
        let mut leader = None;
        self.pass_until(until, &mut |runner| {
            leader = runner.leader();
            leader.is_some()
        })?;
        leader.ok_or_else(|| {
            self.unmet("leader", format!("no member has led for {}s", LEADER_WITHIN.as_secs()))
        })
    }

    /// The ends of the links between two sides, in one direction.
    pub(in crate::run) fn ends(&mut self, sides: &Sides) -> Result<(Vec<End>, Vec<End>), Stop> {
        let named = |side: &[Target]| -> Vec<Target> {
            let plain = |target: &&Target| !matches!(target, Target::Rest | Target::Clients);
            side.iter().filter(plain).cloned().collect()
        };
        let from = self.places(&named(&sides.from))?;
        let to: Vec<usize> = self.places(&named(&sides.to))?;
        let from_ends = self.side_ends(&sides.from, &from, &to);
        let to_ends = self.side_ends(&sides.to, &to, &from);
        Ok((from_ends, to_ends))
    }

    fn side_ends(&self, side: &[Target], named: &[usize], other: &[usize]) -> Vec<End> {
        let mut ends: Vec<End> = named.iter().map(|place| End::Member(*place)).collect();
        if side.contains(&Target::Rest) {
            let rest = (0..self.members.len())
                .filter(|place| !named.contains(place) && !other.contains(place));
            ends.extend(rest.map(End::Member));
        }
        if side.contains(&Target::Clients) {
            ends.push(End::Clients);
        }
        ends
    }

    /// Targets that name these members.
    pub(in crate::run) fn named(&self, places: &[usize]) -> Vec<Target> {
        places.iter().map(|place| Target::Name(self.members[*place].name.clone())).collect()
    }

    /// Targets that name these ends.
    pub(super) fn named_ends(&self, ends: &[End]) -> Vec<Target> {
        ends.iter()
            .map(|end| match end {
                End::Member(place) => Target::Name(self.members[*place].name.clone()),
                End::Clients => Target::Clients,
            })
            .collect()
    }
}
