//! Quorums and configurations. Elections and commits need a majority of the voters in the leader's
//! configuration; learners do not count. Only entries of the leader's own term are committed by
//! counting replicas. Configurations change one voter at a time, with at most one change pending.

use std::collections::BTreeMap;

use detsim_record::{Internals, MemberIndex, RaftEvent, RaftFact, Rule, Time};
use detsim_spec::describe::identities;

use super::Raft;

/// The configuration in force in a process.
#[derive(Clone, Copy, Default)]
struct Configuration<'a> {
    voters: &'a [u64],
    learners: &'a [u64],
    /// The previous voters. They are still valid at the instant `changed_at`, because a step may
    /// act before it applies the change.
    previous_voters: &'a [u64],
    changed_at: Time,
}

impl Configuration<'_> {
    /// Whether the voters that satisfy `counts` form a majority. If the configuration changed at
    /// `at`, a majority of the previous voters also suffices.
    fn has_majority(&self, at: Time, counts: impl Fn(u64) -> bool) -> bool {
        let is_majority_of = |voters: &[u64]| {
            voters.iter().filter(|voter| counts(**voter)).count() >= majority(voters)
        };
        is_majority_of(self.voters)
            || (at == self.changed_at && is_majority_of(self.previous_voters))
    }
}

/// The quorum size. An empty voter set can never reach it.
fn majority(voters: &[u64]) -> usize {
    voters.len() / 2 + 1
}

/// State accumulated while reading the facts in order.
#[derive(Default)]
struct Observations<'a> {
    /// The configuration of each process, by member and incarnation.
    configured: BTreeMap<(MemberIndex, u32), Configuration<'a>>,
    /// Voter and time of each vote, by cluster, term and candidate.
    votes: BTreeMap<(u64, u64, u64), Vec<(u64, Time)>>,
    /// How far a voter acknowledged a leader's log, by cluster, term, leader and voter.
    acknowledged: BTreeMap<(u64, u64, u64, u64), u64>,
    /// The first configuration reported for each cluster and index.
    agreed: BTreeMap<(u64, u64), Reported<'a>>,
}

impl<'a> Observations<'a> {
    /// The configuration of the fact's process. A process that has reported none has no voters, so
    /// its elections and commits are findings.
    fn in_force(&self, fact: &RaftFact) -> Configuration<'a> {
        self.configured.get(&(fact.member, fact.incarnation)).copied().unwrap_or_default()
    }

    /// Switches a process to a new configuration. Returns the previous voters.
    fn enter(&mut self, fact: &RaftFact, voters: &'a [u64], learners: &'a [u64]) -> &'a [u64] {
        let process = self.configured.entry((fact.member, fact.incarnation)).or_default();
        let previous = process.voters;
        // After several changes at one instant, the voters from before the first are still valid.
        let previous_voters =
            if fact.at == process.changed_at { process.previous_voters } else { previous };
        *process = Configuration { voters, learners, previous_voters, changed_at: fact.at };
        previous
    }
}

/// A configuration that a member has adopted at a log index.
#[derive(Clone, Copy)]
struct Reported<'a> {
    index: u64,
    voters: &'a [u64],
    learners: &'a [u64],
    member: MemberIndex,
}

impl Raft<'_> {
    /// Checks elections, commits and configuration changes in order.
    pub(super) fn check_quorums(&mut self, internals: &Internals) {
        let mut known = Observations::default();
        for vote in &internals.votes {
            let ballot = (vote.cluster, vote.term, vote.candidate);
            known.votes.entry(ballot).or_default().push((vote.identity, vote.at));
        }
        for fact in &internals.facts {
            match &fact.event {
                RaftEvent::Configured { index, voters, learners } => {
                    let adopted = Reported { index: *index, voters, learners, member: fact.member };
                    self.check_configured(&mut known, fact, adopted);
                }
                RaftEvent::Loaded { index, voters, learners } => {
                    let adopted = Reported { index: *index, voters, learners, member: fact.member };
                    self.check_loaded(&mut known, fact, adopted);
                }
                RaftEvent::Acknowledged { to, term, index, .. } => {
                    let key = (fact.cluster, *term, *to, fact.identity);
                    let furthest = known.acknowledged.entry(key).or_insert(0);
                    *furthest = (*furthest).max(*index);
                }
                RaftEvent::ChangeAppended { index, before, applied } if before > applied => {
                    let text = format!(
                        "appends a configuration change at index {index}, although it has \
                         applied only up to index {applied} and the previous change is at index \
                         {before}"
                    );
                    self.blame(Rule::OneChange, fact.member, fact.at, text);
                }
                RaftEvent::Elected { term, .. } => {
                    let ballot = (fact.cluster, *term, fact.identity);
                    let votes = known.votes.get(&ballot).map_or(&[][..], |votes| votes);
                    self.check_elected(known.in_force(fact), fact, *term, votes);
                }
                RaftEvent::Committed { .. } => self.check_commit(&known, fact),
                _ => {}
            }
        }
    }

    /// Checks that a new configuration's quorums overlap those of the previous configuration, and
    /// that all members agree on it.
    fn check_configured<'a>(
        &mut self,
        known: &mut Observations<'a>,
        fact: &RaftFact,
        adopted: Reported<'a>,
    ) {
        let Reported { index, voters, learners, .. } = adopted;
        let before = known.enter(fact, voters, learners);
        let union_len =
            before.iter().filter(|voter| !voters.contains(voter)).count() + voters.len();
        // Two majorities can be disjoint if both fit into the union of the voters.
        let can_be_disjoint = majority(before) + majority(voters) <= union_len;
        // `before` is empty for a process's first configuration. An empty set has no quorum.
        if !before.is_empty() && !voters.is_empty() && can_be_disjoint {
            let text = format!(
                "at index {index}, {} changes its voters from {} to {}; a majority of the old \
                 voters need not overlap with a majority of the new ones",
                self.name(fact.member),
                identities(before),
                identities(voters)
            );
            self.violate(Rule::QuorumOverlap, vec![fact.member], fact.at, text);
        }
        let agreed = *known.agreed.entry((fact.cluster, index)).or_insert(adopted);
        self.check_agreement(adopted, agreed, fact.at);
    }

    /// Checks that a loaded database has the configuration of the last change up to its index. That
    /// may be several changes ahead of the member's previous configuration.
    fn check_loaded<'a>(
        &mut self,
        known: &mut Observations<'a>,
        fact: &RaftFact,
        adopted: Reported<'a>,
    ) {
        known.enter(fact, adopted.voters, adopted.learners);
        let earlier = (fact.cluster, 0)..=(fact.cluster, adopted.index);
        if let Some((_, agreed)) = known.agreed.range(earlier).next_back() {
            self.check_agreement(adopted, *agreed, fact.at);
        }
    }

    /// Checks that a member's `own` configuration equals the one that was reported first.
    fn check_agreement(&mut self, own: Reported<'_>, agreed: Reported<'_>, at: Time) {
        if (own.voters, own.learners) != (agreed.voters, agreed.learners) {
            let text = format!(
                "after index {}, {} has voters {} and learners {}, but {} has voters {} and \
                 learners {}",
                own.index,
                self.name(own.member),
                identities(own.voters),
                identities(own.learners),
                self.name(agreed.member),
                identities(agreed.voters),
                identities(agreed.learners)
            );
            self.violate(Rule::ConfigurationAgreement, vec![agreed.member, own.member], at, text);
        }
    }

    /// Checks that a new leader is a voter, and that a majority of the voters had voted for it by
    /// then. `votes` has the voter and the time of each vote that it got in this term.
    fn check_elected(
        &mut self,
        configured: Configuration<'_>,
        fact: &RaftFact,
        term: u64,
        votes: &[(u64, Time)],
    ) {
        let at = fact.at;
        let granted: Vec<_> =
            votes.iter().filter_map(|&(voter, sent)| (sent <= at).then_some(voter)).collect();
        // A candidate votes for itself without a message.
        if !configured.has_majority(at, |voter| voter == fact.identity || granted.contains(&voter))
        {
            let text = format!(
                "becomes leader of term {term} without a quorum: it has the votes of {}, \
                 but the voters are {} and the learners are {}",
                identities(&granted),
                identities(configured.voters),
                identities(configured.learners)
            );
            self.blame(Rule::ElectionQuorum, fact.member, at, text);
        }
        let was_voter =
            at == configured.changed_at && configured.previous_voters.contains(&fact.identity);
        if !was_voter && !configured.voters.contains(&fact.identity) {
            let text = format!(
                "becomes leader of term {term}, but is not among the voters {}",
                identities(configured.voters)
            );
            self.blame(Rule::LeaderNotVoter, fact.member, at, text);
        }
    }

    /// If `fact` is a commit, checks that a majority of the voters have the entry on disk, and that
    /// the entry is of the leader's own term.
    fn check_commit(&mut self, known: &Observations<'_>, fact: &RaftFact) {
        let RaftEvent::Committed { term, index, entry_term, durable } = fact.event else { return };
        let configured = known.in_force(fact);
        let has_entry = |voter: u64| {
            let key = (fact.cluster, term, fact.identity, voter);
            if voter == fact.identity {
                durable >= index
            } else {
                known.acknowledged.get(&key).is_some_and(|furthest| *furthest >= index)
            }
        };
        if !configured.has_majority(fact.at, has_entry) {
            let holders: Vec<_> =
                configured.voters.iter().copied().filter(|voter| has_entry(*voter)).collect();
            let text = format!(
                "commits up to index {index} in term {term}, but among the voters {} only {} have \
                 that entry on disk. The leader has synced up to index {durable}; learners are {}",
                identities(configured.voters),
                identities(&holders),
                identities(configured.learners)
            );
            self.blame(Rule::CommitQuorum, fact.member, fact.at, text);
        }
        if entry_term != term {
            let text = format!(
                "commits up to index {index} in term {term} by counting replicas, although the \
                 entry at that index is of the older term {entry_term}"
            );
            self.blame(Rule::CommitOldTerm, fact.member, fact.at, text);
        }
    }
}
