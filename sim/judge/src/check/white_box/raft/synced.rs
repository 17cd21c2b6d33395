//! Durability in real servers, whose messages are not seen: a quorum has synced its votes before a
//! member leads, and an entry before a client hears of it (Raft paper, figure 2). So a sync that is
//! missing or late shows without a crash at the right moment.
//!
//! A WAL also shows the member's persistent state, which may only advance.
//!
//! The quorum is that of the founding members, so the rules end at the first change of members.

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{
    Call, Command, Committed, Facts, Internals, MemberIndex, Outcome, RaftRole, Rule, Time, WalSync,
};
use detsim_spec::describe;

use super::Raft;
use crate::check::report::Evidence;

/// By member: ascending values, each with the time at which it first had one as high on disk.
type Marks = BTreeMap<MemberIndex, Vec<((u64, u64), Time)>>;

impl Raft<'_> {
    pub(super) fn synced(&mut self, internals: &Internals) {
        self.hard_states(&internals.syncs);
        for log in internals.committed.chunk_by(|one, next| one.cluster == next.cluster) {
            let is_change =
                |entry: &&Committed| matches!(entry.command, Command::ConfChange { .. });
            let voters = log.iter().take_while(|it| it.term == 1 && is_change(it)).count();
            let until = log[voters..].iter().find(is_change).map_or(Time::NEVER, |it| it.at);
            let syncs = internals.syncs.iter().filter(|it| it.cluster == log[0].cluster);
            let syncs = Vec::from_iter(syncs);
            // A lone voter sends no message, so only a crash can show what it has promised.
            if voters > 1 && !syncs.is_empty() {
                self.votes_synced(internals, &syncs, voters, until);
                self.entries_synced(log, &syncs, voters, until);
            }
        }
    }

    /// A member's term never decreases, and it keeps its vote for the whole term. Its commit index
    /// need not be durable, so a restart may take that back.
    fn hard_states(&mut self, syncs: &[WalSync]) {
        let Facts { faults, processes, .. } = self.history.facts();
        let mut last = BTreeMap::new();
        // A member may have got its last entries in a snapshot, but some WAL has had each of them.
        let longest = syncs.iter().map(|sync| sync.last.1).max();
        for next in syncs {
            let Some(before) = last.insert((next.cluster, next.member), next) else { continue };
            let is_between = |at: Time| (before.at..=next.at).contains(&at);
            let has_restarted = processes.starts(next.member).any(is_between);
            let has_other_data =
                processes.data_changed(next.member).any(is_between) || faults.has_damaged(next.at);
            if has_restarted && has_other_data {
                continue;
            }
            let (term, vote) = before.vote;
            let wrong = if next.vote.0 < term {
                Some((Rule::TermMonotone, format!("term {} after term {term}", next.vote.0)))
            } else if next.vote.0 == term && vote != 0 && next.vote.1 != vote {
                Some((
                    Rule::VoteOnce,
                    format!("the vote {:x} after {vote:x} in term {term}", next.vote.1),
                ))
            } else if next.commit < before.commit && !has_restarted {
                Some((
                    Rule::CommitMonotone,
                    format!("commit index {} after {}", next.commit, before.commit),
                ))
            } else if next.last.1 < before.commit.min(before.last.1) && !has_restarted {
                Some((
                    Rule::CommittedReplaced,
                    format!("entry {} again, which was committed", next.last.1),
                ))
            } else if longest < Some(next.commit) && before.commit < next.commit {
                Some((
                    Rule::CommitBeyondLog,
                    format!("commit index {}, beyond every log,", next.commit),
                ))
            } else {
                None
            };
            self.report.count(&[Rule::TermMonotone, Rule::VoteOnce, Rule::CommitMonotone], 1);
            if let Some((rule, what)) = wrong {
                let text = format!("{} has written {what} to its WAL", self.name(next.member));
                self.violate(rule, vec![next.member], next.at, text);
            }
        }
    }

    fn votes_synced(&mut self, all: &Internals, syncs: &[&WalSync], voters: usize, until: Time) {
        let own = all.raft.iter().filter(|it| it.cluster == syncs[0].cluster && it.at < until);
        for state in own.filter(|it| it.role == RaftRole::Leader) {
            let before = syncs.iter().take_while(|it| it.at <= state.at);
            let voted = before.filter(|it| it.vote == (state.term, state.identity));
            let count = BTreeSet::from_iter(voted.map(|it| it.member)).len();
            self.report.count(&[Rule::ElectionQuorum], 1);
            if count <= voters / 2 {
                let text = format!(
                    "{} becomes leader of term {}, but only {count} of {voters} voters have synced \
                     a vote for it",
                    self.name(state.member),
                    state.term
                );
                self.violate(Rule::ElectionQuorum, vec![state.member], state.at, text);
            }
        }
    }

    fn entries_synced(
        &mut self,
        log: &[Committed],
        syncs: &[&WalSync],
        voters: usize,
        until: Time,
    ) {
        let mut marks = Marks::new();
        for sync in syncs {
            let own = marks.entry(sync.member).or_default();
            own.extend(
                own.last().is_none_or(|it| it.0 < sync.last).then_some((sync.last, sync.at)),
            );
        }
        let synced = |entry: &Committed, by: Time| {
            let firsts = marks.values().filter_map(|own| {
                own.get(own.partition_point(|it| it.0 < (entry.term, entry.index)))
            });
            firsts.filter(|it| it.1 <= by).count()
        };
        for sync in syncs.iter().filter(|sync| sync.at < until) {
            // The founders write the entries of term 1 as committed, without a leader.
            let entry =
                log.get((sync.commit as usize).wrapping_sub(1)).filter(|entry| entry.term > 1);
            if let Some(count) =
                entry.map(|entry| synced(entry, sync.at)).filter(|count| *count <= voters / 2)
            {
                let text = format!(
                    "the WAL of {} has commit index {}, but only {count} of {voters} voters have synced that entry",
                    self.name(sync.member),
                    sync.commit
                );
                self.violate(Rule::CommitQuorum, vec![sync.member], sync.at, text);
            }
        }
        for entry in log {
            let operation = entry.op.and_then(|op| self.history.operations.get(op.0 as usize));
            let Some(put) = operation.filter(|request| {
                matches!((&request.call, &request.outcome), (Call::Put(_), Some(Outcome::Ok(_))))
                    && request.completed < until
            }) else {
                continue;
            };
            let count = synced(entry, put.completed);
            self.report.count(&[Rule::CommitQuorum], 1);
            if count <= voters / 2 {
                let text = format!(
                    "{} was acknowledged when only {count} of {voters} voters had synced its entry, \
                     at index {}",
                    describe::operation(put),
                    entry.index
                );
                self.report.find(Rule::CommitQuorum, Evidence::of(&[put]), text);
            }
        }
    }
}
