//! Checks durability in real servers, whose raft messages are not decoded. A quorum must have
//! synced its votes before a member leads, and must have synced an entry before a client gets its
//! response (Raft paper, figure 2). This finds a missing or late sync without needing a crash at
//! the right moment.
//!
//! A WAL also shows the member's term, vote and commit index, which may only advance.

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{
    Body, Committed, Facts, Internals, MemberIndex, RaftRole, RaftState, Rule, Time, WalSync,
};

use super::Raft;
use crate::check::white_box::membership;

/// The voters of one cluster, and what their WALs have held.
struct Cluster<'a> {
    /// The committed entries from index 1 on, without gaps.
    log: &'a [Committed],
    /// The index of each entry that changes the voters, and the voters after it.
    voters: Vec<(u64, Vec<u64>)>,
    /// The states of all WALs, in the order of time.
    syncs: Vec<&'a WalSync>,
    /// For each member, the syncs that took its log further than it had ever been. Logs are
    /// compared as in Raft: by the term of their last entry, and then by its index.
    advances: BTreeMap<MemberIndex, Vec<&'a WalSync>>,
    /// Each member ID with each host on which it has run.
    hosts: BTreeSet<(u64, MemberIndex)>,
    /// Each host with each term in which it was a follower, and so may have voted for another.
    followers: BTreeSet<(MemberIndex, u64)>,
}

/// The index of the last entry of a WAL.
fn last_index(sync: &WalSync) -> u64 {
    let (_, index) = sync.last;
    index
}

/// Selects the syncs for `Cluster::advances`.
fn advances<'a>(syncs: &[&'a WalSync]) -> BTreeMap<MemberIndex, Vec<&'a WalSync>> {
    let mut advances = BTreeMap::<_, Vec<&WalSync>>::new();
    for &sync in syncs {
        let of_member = advances.entry(sync.member).or_default();
        if of_member.last().is_none_or(|latest| latest.last < sync.last) {
            of_member.push(sync);
        }
    }
    advances
}

impl Cluster<'_> {
    /// Like `shortfall`, for the hosts that had synced `entry` by the time `by`.
    fn shortfall_of_syncs(&self, entry: &Committed, by: Time) -> Option<String> {
        self.shortfall(entry.index, |host| {
            let Some(syncs) = self.advances.get(&host) else { return false };
            let first = syncs.partition_point(|sync| sync.last < (entry.term, entry.index));
            syncs.get(first).is_some_and(|sync| sync.at <= by)
        })
    }

    /// Returns `None` if the hosts for which `counts` holds are a quorum for the entry at `index`,
    /// and otherwise a text such as `only 1 of 3 voters`. It also returns `None` if the log names
    /// no voters before the entry, or if a configuration that may decide has a single voter.
    ///
    /// A membership change takes effect when it is applied. So the quorum may be of the voters
    /// after the last change before the entry, or of the voters before that change. A quorum of
    /// still older voters need not overlap with the current quorum (Ongaro's dissertation, section
    /// 4.1).
    fn shortfall(&self, index: u64, counts: impl Fn(MemberIndex) -> bool) -> Option<String> {
        let shortfall_among = |(_, voters): &(u64, Vec<u64>)| {
            // A voter that has run on two hosts still has one vote.
            let hosts = self.hosts.iter().filter(|(id, host)| voters.contains(id) && counts(*host));
            let count = BTreeSet::from_iter(hosts.map(|(id, _)| id)).len();
            // A single voter sends no messages, so only a crash can show that it synced too late.
            (voters.len() > 1 && count <= voters.len() / 2)
                .then(|| format!("only {count} of {} voters", voters.len()))
        };
        let mut earlier = self.voters.iter().rev().filter(|(changed_at, _)| *changed_at < index);
        let last @ (changed_at, _) = earlier.next()?;
        // The initial members apply all changes of term 1 before any election, so the voters before
        // such a change do not count.
        let may_use_previous = self.log[*changed_at as usize - 1].term > 1;
        if may_use_previous && earlier.next().and_then(shortfall_among).is_none() {
            return None;
        }
        shortfall_among(last)
    }
}

impl Raft<'_> {
    /// Checks the WALs of each cluster whose log is complete.
    pub(super) fn check_wals(&mut self, internals: &Internals) {
        self.check_hard_states(&internals.syncs);
        let member_lists = membership::logs(self.history, internals, &mut self.report);
        for log in internals.committed.chunk_by(|one, next| one.cluster == next.cluster) {
            let id = log[0].cluster;
            let syncs = Vec::from_iter(internals.syncs.iter().filter(|sync| sync.cluster == id));
            let Some(members) = member_lists.get(&id).filter(|_| !syncs.is_empty()) else {
                continue;
            };
            let states = internals.raft.iter().filter(|state| state.cluster == id);
            let hosts = states.clone().map(|state| (state.identity, state.member)).collect();
            let mut voters =
                Vec::from_iter(members.changes().map(|it| (it.index, it.members.voters())));
            voters.dedup_by(|(_, next), (_, last)| next == last);
            let followers = states.clone().filter(|state| state.role == RaftRole::Follower);
            let followers = followers.map(|state| (state.member, state.term)).collect();
            let cluster =
                Cluster { log, voters, advances: advances(&syncs), syncs, hosts, followers };
            for leader in states.filter(|state| state.role == RaftRole::Leader) {
                self.check_votes_synced(&cluster, leader);
                self.check_complete_log(&cluster, leader);
            }
            self.check_commits_synced(&cluster);
            self.check_puts_synced(&cluster);
        }
    }

    /// Checks that a member's term never decreases, and that it keeps its vote for the whole term.
    /// Within one process, the commit index must not fall and committed entries must not be
    /// replaced. A restart may lower the commit index, which need not be durable. No commit index
    /// may rise beyond the end of every log. Each state of a WAL is compared with the one before
    /// it, and only the first rule that it breaks is reported.
    fn check_hard_states(&mut self, syncs: &[WalSync]) {
        let Facts { faults, processes, .. } = self.history.facts();
        let mut last = BTreeMap::new();
        // A member may have got its last entries in a snapshot, but some WAL has had each of them.
        let highest_index = syncs.iter().map(last_index).max();
        for next in syncs {
            let Some(before) = last.insert((next.cluster, next.member), next) else { continue };
            let is_between = |at: Time| (before.at..=next.at).contains(&at);
            let has_restarted = processes.starts(next.member).any(is_between);
            // The WAL is read whenever any file is synced, so its last state may not have been
            // durable before a power loss.
            let has_other_data = processes.lost_power(next.member).any(is_between)
                || processes.data_changed(next.member).any(is_between)
                || faults.has_damaged(next.at);
            if has_restarted && has_other_data {
                continue;
            }
            let (term, vote) = before.vote;
            let (next_term, next_vote) = next.vote;
            self.report.count(&[Rule::TermMonotone, Rule::VoteOnce, Rule::CommitMonotone], 1);
            let (rule, what) = if next_term < term {
                (Rule::TermMonotone, format!("term {next_term} after term {term}"))
            } else if next_term == term && vote != 0 && next_vote != vote {
                (
                    Rule::VoteOnce,
                    format!("a vote for {next_vote:x} after a vote for {vote:x} in term {term}"),
                )
            } else if next.commit < before.commit && !has_restarted {
                (
                    Rule::CommitMonotone,
                    format!("commit index {} after {}", next.commit, before.commit),
                )
            } else if last_index(next) < before.commit.min(last_index(before)) && !has_restarted {
                // A WAL's last index falls only if entries are overwritten. The `min` is needed
                // because a snapshot raises the commit index, but not the last index.
                (
                    Rule::CommittedReplaced,
                    format!("entry {} again, although that entry was committed,", last_index(next)),
                )
            } else if highest_index < Some(next.commit) && before.commit < next.commit {
                (
                    Rule::CommitBeyondLog,
                    format!("commit index {}, which is beyond the end of every log,", next.commit),
                )
            } else {
                continue;
            };
            let text = format!("has written {what} to its WAL");
            self.blame(rule, next.member, next.at, text);
        }
    }

    /// Checks that a quorum had synced its votes for a leader before that leader took over.
    fn check_votes_synced(&mut self, cluster: &Cluster<'_>, leader: &RaftState) {
        let &RaftState { at, member, term, identity, .. } = leader;
        let has_voted = |host| {
            let before = cluster.syncs.iter().take_while(|sync| sync.at <= at);
            let mut votes = before.filter(|sync| sync.member == host).map(|sync| sync.vote);
            // A member with a slow disk may vote and reach a later term before it syncs. That term
            // prevents a second vote too.
            let deciding = votes.find(|&(own, vote)| own > term || (own == term && vote != 0));
            deciding.is_some_and(|(own, vote)| match own > term {
                true => cluster.followers.contains(&(host, term)),
                false => vote == identity,
            })
        };
        // The voters that decide are those at the first entry of the leader's term.
        let first_index = cluster.log.partition_point(|entry| entry.term < term) as u64 + 1;
        self.report.count(&[Rule::ElectionQuorum], 1);
        if let Some(too_few) = cluster.shortfall(first_index, has_voted) {
            let text =
                format!("becomes leader of term {term}, but {too_few} have synced a vote for it");
            self.blame(Rule::ElectionQuorum, member, at, text);
        }
    }

    /// Checks that a new leader's WAL has the last entry that any WAL records as committed (Raft
    /// paper, section 5.4.1).
    fn check_complete_log(&mut self, cluster: &Cluster<'_>, leader: &RaftState) {
        let &RaftState { at, member, term, .. } = leader;
        let earlier = cluster.syncs.iter().take_while(|sync| sync.at <= at);
        let Some(own) = earlier.clone().filter(|sync| sync.member == member).last() else { return };
        // A member that was paused may count its votes after a later leader has committed more.
        let commit = earlier.filter(|sync| sync.vote.0 <= term).map(|sync| sync.commit).max();
        let Some(entry) = cluster.log.iter().find(|entry| Some(entry.index) == commit) else {
            return;
        };
        // A snapshot raises the commit index of a WAL, but not its last entry.
        let is_complete = entry.index <= own.commit || (entry.term, entry.index) <= own.last;
        // Raft promises nothing once a quorum has lost its disks.
        if self.history.has_lost_quorum_data(Time::ZERO, at) {
            return;
        }
        self.report.count(&[Rule::LeaderCompleteness], 1);
        if !is_complete {
            let (own_term, own_index) = own.last;
            let text = format!(
                "becomes leader of term {term} with a log that ends at entry {own_index} of \
                 term {own_term}, although entry {} was committed",
                entry.index
            );
            self.blame(Rule::LeaderCompleteness, member, at, text);
        }
    }

    /// Checks that a quorum had synced each entry before a WAL recorded it as committed.
    fn check_commits_synced(&mut self, cluster: &Cluster<'_>) {
        for sync in &cluster.syncs {
            // The initial members write the entries of term 1 as committed, without a leader.
            if let Some(position) = sync.commit.checked_sub(1)
                && let Some(entry) = cluster.log.get(position as usize)
                && entry.term > 1
                && let Some(too_few) = cluster.shortfall_of_syncs(entry, sync.at)
            {
                let text = format!(
                    "the WAL of {} has commit index {}, but {too_few} have synced that entry",
                    self.name(sync.member),
                    sync.commit
                );
                self.violate(Rule::CommitQuorum, vec![sync.member], sync.at, text);
            }
        }
    }

    /// Checks that a quorum had synced the entry of each put before the put was acknowledged.
    fn check_puts_synced(&mut self, cluster: &Cluster<'_>) {
        for entry in cluster.log {
            let operation = entry.op.and_then(|op| self.history.find_operation(op));
            let Some(put) = operation.filter(|put| matches!(put.body(), Some(Body::Put { .. })))
            else {
                continue;
            };
            self.report.count(&[Rule::CommitQuorum], 1);
            if let Some(too_few) = cluster.shortfall_of_syncs(entry, put.completed) {
                let fact = format!(
                    "was acknowledged when {too_few} had synced its entry, at index {}",
                    entry.index
                );
                self.report.blame(Rule::CommitQuorum, put, fact);
            }
        }
    }
}
