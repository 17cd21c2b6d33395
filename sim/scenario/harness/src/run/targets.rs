//! Resolves targets such as `leader` or `minority` to members. This may wait for an election.

use std::time::Duration;

use detsim_kernel::seed::Draw;
use detsim_language::ast::{Sides, Target};
use detsim_language::fault::End;
use detsim_record::{MemberIndex, Rule};

use super::runner::Runner;
use crate::cluster::Source;
use crate::cluster::member::Member;
use crate::stop::Stop;

/// The shortest time for which a statement that names the leader waits for one.
const LEADER_WITHIN: Duration = Duration::from_secs(10);

/// The error for a target that selects no member.
fn selects_nobody(target: &Target) -> Stop {
    let why = match target {
        Target::Minority => "a cluster of one or two members has no minority",
        Target::Follower => "only the leader is running",
        Target::Followers => "the leader is the only member",
        Target::Any => "no member runs",
        Target::Rest => "`let` has named every member",
        _ => "the cluster has no such member",
    };
    Stop::Impossible(format!("`{target}` selects no member: {why}"))
}

impl Runner<'_> {
    /// Resolves a target to one member, which is the first if it selects several. It is an error if
    /// the target selects none.
    pub fn one(&mut self, target: &Target) -> Result<MemberIndex, Stop> {
        self.expand_target(target)?.first().copied().ok_or_else(|| selects_nobody(target))
    }

    /// Resolves targets to members, in order and without duplicates. Each target must select a
    /// member.
    pub fn indices_of(&mut self, targets: &[Target]) -> Result<Vec<MemberIndex>, Stop> {
        self.resolve(targets, Source::Statement)
    }

    /// Resolves targets to members, and replaces them with the members' names for the plan.
    pub fn name_targets(&mut self, targets: &mut Vec<Target>) -> Result<Vec<MemberIndex>, Stop> {
        let members = self.indices_of(targets)?;
        *targets = self.cluster.named(&members);
        Ok(members)
    }

    /// Like `indices_of`, but the target of a scheduled fault may select no member.
    pub fn resolve(
        &mut self,
        targets: &[Target],
        source: Source,
    ) -> Result<Vec<MemberIndex>, Stop> {
        let mut members = Vec::new();
        for target in targets {
            let selected = self.expand_target(target)?;
            // What a scheduled fault finds depends on the seed, so it gets a remark instead of an
            // error.
            if selected.is_empty() && source == Source::Statement {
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

    /// The members that a target selects, which may be none.
    fn expand_target(&mut self, target: &Target) -> Result<Vec<MemberIndex>, Stop> {
        let mut members = self.cluster.select(Member::is_in_configuration);
        let size = members.len();
        match target {
            Target::Name(name) => members = vec![self.cluster.index_of(name)?],
            Target::All => {}
            Target::Leader => members = vec![self.awaited_leader()?],
            Target::Followers => {
                let leader = self.awaited_leader()?;
                members.retain(|member| *member != leader);
            }
            Target::Follower => {
                let leader = self.awaited_leader()?;
                members.retain(|member| *member != leader && self.cluster[*member].is_up());
                self.keep_random(&mut members, 1);
            }
            Target::Minority => self.keep_random(&mut members, size.saturating_sub(1) / 2),
            Target::Majority => self.keep_random(&mut members, size / 2 + 1),
            Target::Any => {
                members.retain(|member| self.cluster[*member].is_up());
                self.keep_random(&mut members, 1);
            }
            Target::Rest => members.retain(|member| self.cluster[*member].aliases.is_empty()),
            Target::Clients => members.clear(),
        }
        Ok(members)
    }

    /// Keeps a random subset of at most `count` members, in ascending order.
    fn keep_random(&mut self, members: &mut Vec<MemberIndex>, count: usize) {
        self.target_stream.shuffle(members);
        members.truncate(count);
        members.sort_unstable();
    }

    /// Waits until there is a leader. If none appears, this records a failed expectation.
    fn awaited_leader(&mut self) -> Result<MemberIndex, Stop> {
        // Without pre-vote, a candidate whose log lags may spoil several elections in a row.
        let within = LEADER_WITHIN.max(self.options.recovery());
        let until = self.deadline(within);
        let mut leader = None;
        self.pass_until(until, &mut |runner| {
            leader = runner.control().leader();
            leader.is_some()
        })?;
        leader.ok_or_else(|| {
            self.unmet(
                Rule::ExpectLeader,
                format!("the cluster has had no leader for {}s", within.as_secs()),
            )
        })
    }

    /// Resolves the two sides of a link statement to hosts and clients.
    pub fn ends(&mut self, sides: &Sides, source: Source) -> Result<(Vec<End>, Vec<End>), Stop> {
        let named = |side: &[Target]| -> Vec<Target> {
            let plain = |target: &&Target| !matches!(target, Target::Rest | Target::Clients);
            side.iter().filter(plain).cloned().collect()
        };
        let from = self.resolve(&named(&sides.from), source)?;
        let to = self.resolve(&named(&sides.to), source)?;
        let from_ends = self.side_ends(&sides.from, &from, &to);
        let to_ends = self.side_ends(&sides.to, &to, &from);
        Ok((from_ends, to_ends))
    }

    /// The ends of one side. `named` are the hosts that it selects by name or role, and `other`
    /// those of the other side. `clients` includes the applications that have a host of their own.
    fn side_ends(&self, side: &[Target], named: &[MemberIndex], other: &[MemberIndex]) -> Vec<End> {
        let mut ends: Vec<End> = named.iter().map(|member| End::Member(*member)).collect();
        if side.contains(&Target::Rest) {
            let rest = self
                .cluster
                .servers()
                .into_iter()
                .filter(|member| !named.contains(member) && !other.contains(member));
            ends.extend(rest.map(End::Member));
        }
        if side.contains(&Target::Clients) {
            let is_free = |app: &MemberIndex| {
                !named.contains(app) && !other.contains(app) && self.cluster[*app].on.is_none()
            };
            ends.extend(self.cluster.apps().into_iter().filter(is_free).map(End::Member));
            ends.push(End::Clients);
        }
        ends
    }
}
