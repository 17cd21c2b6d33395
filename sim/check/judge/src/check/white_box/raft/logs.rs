//! Checks raft logs, including unapplied entries, by the indexes at which their terms begin. A term
//! begins at the same index in every log, committed entries are never replaced, leaders only
//! append, and a new leader has every entry committed by earlier leaders.

use std::collections::BTreeMap;

use detsim_record::{MemberIndex, RaftEvent, RaftFact, Rule, Time};

use super::Raft;

/// A leader's log at its election.
struct LeaderLog<'a> {
    member: MemberIndex,
    term: u64,
    /// The first index and the term of each run of entries with the same term.
    runs: &'a [(u64, u64)],
    /// The index of the last entry.
    last: u64,
    /// The index that the leader has committed since its election; 0 for none.
    committed: u64,
    /// When the leader was elected.
    at: Time,
}

impl LeaderLog<'_> {
    /// The term of the entry at `index`. `None` if the log had no such entry at the election.
    fn term_at(&self, index: u64) -> Option<u64> {
        let (_, term) = self.runs.iter().rfind(|(first, _)| *first <= index)?;
        (index <= self.last).then_some(*term)
    }

    /// The first committed index at which this log differs from the log of a `later` leader.
    fn first_difference(&self, later: &LeaderLog<'_>) -> Option<u64> {
        // The term is constant within a run, so it is enough to compare at the start of each run,
        // just past the end of each log, and at the last committed index.
        let starts = self.runs.iter().chain(later.runs).map(|(first, _)| *first);
        let bounds = starts.chain([self.last + 1, later.last + 1, self.committed]);
        let differs = |&index: &u64| {
            // Everything that this leader has appended since its election is of its own term.
            let term = if index > self.last { Some(self.term) } else { self.term_at(index) };
            term != later.term_at(index)
        };
        bounds.filter(|index| (1..=self.committed).contains(index)).filter(differs).min()
    }
}

impl Raft<'_> {
    /// Checks that a term begins at the same index, and after the same term, in every log.
    pub(super) fn check_term_starts(&mut self, facts: &[RaftFact]) {
        // By cluster and term: the term's first index, the term before it, and the member whose log
        // first showed this.
        let mut known = BTreeMap::new();
        for fact in facts {
            let RaftEvent::Run { first, term, before } = fact.event else { continue };
            if before > term {
                let text = format!(
                    "in the log of {}, an entry of term {term} at index {first} follows an entry \
                     of the higher term {before}",
                    self.name(fact.member)
                );
                self.violate(Rule::LogMatching, vec![fact.member], fact.at, text);
            }
            let key = (fact.cluster, term);
            let (known_first, known_before, witness) =
                *known.entry(key).or_insert((first, before, fact.member));
            if (known_first, known_before) != (first, before) {
                let earlier = if witness == fact.member {
                    "its own earlier log, before a restart or a truncation".to_owned()
                } else {
                    format!("the log of {}", self.name(witness))
                };
                let text = format!(
                    "in the log of {}, term {term} begins at index {first} and follows term \
                     {before}, but it begins at index {known_first} and follows term \
                     {known_before} in {earlier}",
                    self.name(fact.member),
                );
                self.violate(Rule::LogMatching, vec![witness, fact.member], fact.at, text);
            }
        }
    }

    /// Checks that committed entries are never replaced, and that leaders only append.
    pub(super) fn check_replacements(&mut self, facts: &[RaftFact]) {
        for fact in facts {
            let RaftEvent::Replaced { first, last, commit, leads } = fact.event else { continue };
            if first <= commit {
                let text = format!(
                    "overwrites its log from index {first}, although its commit index is \
                     {commit}"
                );
                self.blame(Rule::CommittedReplaced, fact.member, fact.at, text);
            }
            if leads {
                let text =
                    format!("replaces entries {first} to {last} of its log while it is the leader");
                self.blame(Rule::LeaderAppendOnly, fact.member, fact.at, text);
            }
        }
    }

    /// Checks that a leader's log has every entry committed in earlier terms, including entries
    /// that were committed after its election.
    pub(super) fn check_leaders_complete(&mut self, facts: &[RaftFact]) {
        // The leaders so far, by cluster and term.
        let mut leaders: BTreeMap<(u64, u64), LeaderLog<'_>> = BTreeMap::new();
        for fact in facts {
            let cluster = fact.cluster;
            match &fact.event {
                RaftEvent::Elected { term, log, last } => {
                    let leader = LeaderLog {
                        member: fact.member,
                        term: *term,
                        runs: log,
                        last: *last,
                        committed: 0,
                        at: fact.at,
                    };
                    // Compare the new leader's log with that of the last earlier leader that has
                    // committed anything.
                    let mut earlier = leaders.range((cluster, 0)..(cluster, *term));
                    if let Some((_, earlier)) = earlier.rfind(|(_, log)| log.committed > 0)
                        && let Some(index) = earlier.first_difference(&leader)
                    {
                        self.report_incomplete(&leader, earlier, index);
                    }
                    leaders.entry((cluster, *term)).or_insert(leader);
                }
                RaftEvent::Committed { term, index, .. } => {
                    let Some(leader) = leaders.get_mut(&(cluster, *term)) else { continue };
                    leader.committed = leader.committed.max(*index);
                    let leader = &leaders[&(cluster, *term)];
                    // A deposed leader may still commit, so compare with the later leaders too.
                    for (_, later) in leaders.range((cluster, *term + 1)..=(cluster, u64::MAX)) {
                        if let Some(index) = leader.first_difference(later) {
                            self.report_incomplete(later, leader, index);
                            break;
                        }
                    }
                }
                _ => {}
            }
        }
    }

    /// Reports a `leader` whose log differs at `index` from what an `earlier` leader had committed.
    fn report_incomplete(&mut self, leader: &LeaderLog<'_>, earlier: &LeaderLog<'_>, index: u64) {
        let text = format!(
            "leads term {}, but its log differs at index {index} from the entries that the leader \
             of term {} had committed up to index {}",
            leader.term, earlier.term, earlier.committed
        );
        self.blame(Rule::LeaderCompleteness, leader.member, leader.at, text);
    }
}
