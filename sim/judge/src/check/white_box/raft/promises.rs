//! Durability: votes and acknowledged entries are on disk before the message is sent. A read index
//! covers everything committed when it was requested. At startup, the log and the database hold
//! everything that was synced, and are consistent with each other.

use detsim_record::{RaftEvent, RaftFact, Rule, VoteSent};

use super::Raft;

impl Raft<'_> {
    /// Term and vote are on the voter's disk before the vote is sent.
    pub(super) fn votes_durable(&mut self, votes: &[VoteSent]) {
        for vote in votes {
            let Some((term, voted)) = vote.durable else { continue };
            if (term, voted) == (vote.term, vote.candidate) || term > vote.term {
                continue;
            }
            let text = format!(
                "the vote of {} for {:x} in term {} is sent while its disk holds term {term} and \
                 a vote for {voted:x}",
                self.name(vote.member),
                vote.candidate,
                vote.term
            );
            self.violate(Rule::VoteDurable, vec![vote.member], vote.at, text);
        }
    }

    /// Acknowledged entries are on the member's disk, and a read index covers all earlier commits.
    pub(super) fn promises(&mut self, facts: &[RaftFact]) {
        for fact in facts {
            match fact.event {
                RaftEvent::Acknowledged { to, term, index, durable: Some(durable) }
                    if index > durable =>
                {
                    let text = format!(
                        "{} acknowledges its log up to {index} to {to:x} in term {term}, while its \
                         disk holds it up to {durable}",
                        self.name(fact.member)
                    );
                    self.violate(Rule::AckDurable, vec![fact.member], fact.at, text);
                }
                RaftEvent::ReadIndex { index, floor } if index < floor => {
                    let text = format!(
                        "{} may serve linearizable reads at index {index}, though index {floor} \
                         was already committed when it requested the read index",
                        self.name(fact.member)
                    );
                    self.violate(Rule::ReadIndex, vec![fact.member], fact.at, text);
                }
                _ => {}
            }
        }
    }

    /// A member starts from a log that holds every synced entry and vote.
    pub(super) fn logs_durable(&mut self, facts: &[RaftFact]) {
        for fact in facts {
            let RaftEvent::Resumed {
                last,
                promised,
                promised_term,
                found_term,
                promised_vote,
                found_vote,
            } = fact.event
            else {
                continue;
            };
            let who = self.name(fact.member);
            if found_term != promised_term {
                let found = match found_term {
                    0 => format!("ends at {last}"),
                    term => format!("holds one of term {term} there"),
                };
                let text = format!(
                    "the disk of {who} synced the entry of term {promised_term} at index \
                     {promised}; the log that it starts from {found}"
                );
                self.violate(Rule::LogLost, vec![fact.member], fact.at, text);
            }
            let is_other_vote = promised_vote.1 != 0 && found_vote != promised_vote;
            if found_vote.0 < promised_vote.0 || found_vote.0 == promised_vote.0 && is_other_vote {
                let text = format!(
                    "the disk of {who} synced term {} and a vote for {:x}; it starts in term {} \
                     with a vote for {:x}",
                    promised_vote.0, promised_vote.1, found_vote.0, found_vote.1
                );
                self.violate(Rule::VoteLost, vec![fact.member], fact.at, text);
            }
        }
    }

    /// A member starts from a database that covers its log's snapshot, is not ahead of the log, and
    /// holds everything that was synced.
    pub(super) fn databases(&mut self, facts: &[RaftFact]) {
        for fact in facts {
            let RaftEvent::Found { snapshot, last, consistent, promised, damage } = &fact.event
            else {
                continue;
            };
            let who = self.name(fact.member);
            let mut broken = |rule: Rule, text: String| {
                self.violate(rule, vec![fact.member], fact.at, text);
            };
            if let Some(first) = damage.first() {
                let text = format!("{who} starts from a damaged database: {first}");
                broken(Rule::DatabaseDamaged, text);
            }
            if consistent < snapshot {
                let text = format!(
                    "{who} starts with a raft snapshot at index {snapshot}, but its database's \
                     consistent index is only {consistent}"
                );
                broken(Rule::DatabaseBehindSnapshot, text);
            }
            if consistent > last {
                let text = format!(
                    "{who} starts from a database with consistent index {consistent}, but its log \
                     ends at index {last}"
                );
                broken(Rule::DatabaseAheadOfLog, text);
            }
            if consistent < promised {
                let text = format!(
                    "{who} starts from a database with consistent index {consistent}, though it \
                     had committed one with index {promised}"
                );
                broken(Rule::DatabaseLost, text);
            }
        }
    }
}
