//! Durability: votes and acknowledged entries are on disk before the message is sent. A read index
//! covers everything committed when it was requested. At startup, the log and the database hold
//! everything that was synced, and are consistent with each other.

use detsim_record::{RaftEvent, RaftFact, Rule, VoteSent};

use super::Raft;

impl Raft<'_> {
    /// Checks that term and vote are on the voter's disk before the vote is sent.
    pub(super) fn check_votes_durable(&mut self, votes: &[VoteSent]) {
        for vote in votes {
            let Some((term, voted)) = vote.durable else { continue };
            // A higher term on the disk also keeps the member from voting again in this term.
            if (term, voted) == (vote.term, vote.candidate) || term > vote.term {
                continue;
            }
            let text = format!(
                "sends its vote for {:x} in term {} before syncing it: its disk still has \
                 term {term} and a vote for {voted:x}",
                vote.candidate, vote.term
            );
            self.blame(Rule::VoteDurable, vote.member, vote.at, text);
        }
    }

    /// Checks that acknowledged entries are on the member's disk, and that a read index covers all
    /// earlier commits.
    pub(super) fn check_acks_and_read_indexes(&mut self, facts: &[RaftFact]) {
        for fact in facts {
            match fact.event {
                RaftEvent::Acknowledged { to, term, index, durable: Some(durable) }
                    if index > durable =>
                {
                    let text = format!(
                        "acknowledges the entries up to index {index} to the leader {to:x} in \
                         term {term}, but has synced its log only up to index {durable}"
                    );
                    self.blame(Rule::AckDurable, fact.member, fact.at, text);
                }
                RaftEvent::ReadIndex { index, floor } if index < floor => {
                    let text = format!(
                        "may serve linearizable reads at index {index}, although index \
                         {floor} was already committed when it requested the read index"
                    );
                    self.blame(Rule::ReadIndex, fact.member, fact.at, text);
                }
                _ => {}
            }
        }
    }

    /// Checks that a member starts from a log that has every entry and vote that it had synced.
    pub(super) fn check_logs_durable(&mut self, facts: &[RaftFact]) {
        for fact in facts {
            let RaftEvent::Resumed {
                last,
                promised,
                promised_term,
                found_term,
                promised_vote: (synced_term, synced_vote),
                found_vote: (start_term, start_vote),
            } = fact.event
            else {
                continue;
            };
            if found_term != promised_term {
                let found = match found_term {
                    0 => format!("ends at index {last}"),
                    term => format!("has an entry of term {term} at that index"),
                };
                let text = format!(
                    "had synced an entry of term {promised_term} at index {promised}, but \
                     the log that it starts with {found}"
                );
                self.blame(Rule::LogLost, fact.member, fact.at, text);
            }
            let is_other_vote = synced_vote != 0 && start_vote != synced_vote;
            if start_term < synced_term || (start_term == synced_term && is_other_vote) {
                let text = format!(
                    "had synced term {synced_term} and a vote for {synced_vote:x}, but it starts \
                     in term {start_term} with a vote for {start_vote:x}"
                );
                self.blame(Rule::VoteLost, fact.member, fact.at, text);
            }
        }
    }

    /// Checks that a member starts from a database that covers its log's snapshot, is not ahead of
    /// the log, and has everything that was synced.
    pub(super) fn check_databases(&mut self, facts: &[RaftFact]) {
        for fact in facts {
            let RaftEvent::Found { snapshot, last, consistent, promised, damage } = &fact.event
            else {
                continue;
            };
            let mut broken = |rule: Rule, text: String| {
                self.blame(rule, fact.member, fact.at, text);
            };
            if let Some(first) = damage.first() {
                let text = format!("starts from a damaged database: {first}");
                broken(Rule::DatabaseDamaged, text);
            }
            if consistent < snapshot {
                let text = format!(
                    "starts with a raft snapshot at index {snapshot}, but its database's \
                     consistent index is only {consistent}"
                );
                broken(Rule::DatabaseBehindSnapshot, text);
            }
            if consistent > last {
                let text = format!(
                    "starts from a database with consistent index {consistent}, but its log \
                     ends at index {last}"
                );
                broken(Rule::DatabaseAheadOfLog, text);
            }
            if consistent < promised {
                let text = format!(
                    "starts from a database with consistent index {consistent}, although \
                     it had committed a database with consistent index {promised}"
                );
                broken(Rule::DatabaseLost, text);
            }
        }
    }
}
