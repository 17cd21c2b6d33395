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
    /// The first committed index at which this log differs from the log of a `later` leader.
    fn first_difference(&self, later: &LeaderLog<'_>) -> Option<u64> {
        // Everything that this leader has appended since its election is of its own term.
        let own = [(self.last + 1, self.term)];
        let runs = || self.runs.iter().chain(&own);
        let end = self.committed;
        let later_term_at = |index: u64| {
            let run = later.runs.iter().rfind(|(first, _)| *first <= index);
            run.filter(|_| index <= later.last).map(|(_, term)| term)
        };
        // The term is constant within a run, so it is enough to compare at the start of each run of
        // either log, and just past the end of the later log.
        let bounds = runs().chain(later.runs).map(|(first, _)| *first).chain([later.last + 1, end]);
        let mut bounds: Vec<_> = bounds.filter(|index| (1..=end).contains(index)).collect();
        bounds.sort_unstable();
        let own_term_at =
            |index: u64| runs().rfind(|(first, _)| *first <= index).map(|(_, term)| term);
        bounds.into_iter().find(|&index| own_term_at(index) != later_term_at(index))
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
            let (index, other, by) = *known.entry(key).or_insert((first, before, fact.member));
            if (index, other) != (first, before) {
                let earlier = if by == fact.member {
                    "its own earlier log, before a restart or a truncation".to_owned()
                } else {
                    format!("the log of {}", self.name(by))
                };
                let text = format!(
                    "in the log of {}, term {term} begins at index {first} and follows term \
                     {before}, but it begins at index {index} and follows term {other} in \
                     {earlier}",
                    self.name(fact.member),
                );
                self.violate(Rule::LogMatching, vec![by, fact.member], fact.at, text);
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
        let mut led: BTreeMap<(u64, u64), LeaderLog<'_>> = BTreeMap::new();
        for fact in facts {
            let cluster = fact.cluster;
            match &fact.event {
                RaftEvent::Elected { term, log, last } => {
                    let own = LeaderLog {
                        member: fact.member,
                        term: *term,
                        runs: log,
                        last: *last,
                        committed: 0,
                        at: fact.at,
                    };
                    // Compare the new leader's log with that of the last earlier leader that has
                    // committed anything.
                    let mut earlier = led.range((cluster, 0)..(cluster, *term));
                    if let Some((_, earlier)) = earlier.rfind(|(_, led)| led.committed > 0)
                        && let Some(index) = earlier.first_difference(&own)
                    {
                        self.report_incomplete(&own, earlier, index);
                    }
                    led.entry((cluster, *term)).or_insert(own);
                }
                RaftEvent::Committed { term, index, .. } => {
                    let Some(own) = led.get_mut(&(cluster, *term)) else { continue };
                    own.committed = own.committed.max(*index);
                    let own = &led[&(cluster, *term)];
                    // A deposed leader may still commit, so compare with the later leaders too.
                    for (_, later) in led.range((cluster, *term + 1)..=(cluster, u64::MAX)) {
                        if let Some(index) = own.first_difference(later) {
                            self.report_incomplete(later, own, index);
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
