//! Records members' log writes, configurations and acknowledgements: the facts against which raft's
//! durability, quorum and log invariants are checked.
//!
//! A host's log summary is kept until another process starts there. Facts that arise before a
//! process's identity is known are recorded once it is.

use std::collections::BTreeMap;

use bytes::Bytes;
use detcd::id::MemberId;
use detcd::member::RaftView;
use detcd::member::io::Role;
use detcd::message::SnapshotMark;
use detcd::storage::log::{LogImage, LogNumber, LogWrite, Staged};
use detsim_record::{MemberIndex, PerMember, RaftEvent, RaftFact};

use super::log_summary::{LogSummary, WatchedLog, Written};
use super::{LogId, Seen};

/// The number of read index requests remembered per member. A member accepts the response to any
/// request of the current round, and sends fewer than this per round.
const READ_REQUESTS_MAX: usize = 32;

/// A pending request for a read index.
#[derive(Debug)]
struct ReadRequest {
    context: u64,
    /// The cluster's commit index when the request was made. The answer must not be below it.
    commit_floor: u64,
}

/// The tracked state of one host's process.
#[derive(Debug, Default)]
struct HostState {
    log: WatchedLog,
    /// The log of the member's current or last cluster, once it is known.
    log_id: Option<LogId>,
    /// The WAL metadata, which is unique to the member.
    metadata: Bytes,
    /// The highest consistent index that the disk has reported durable.
    durable_consistent_index: u64,
    /// A fault made the disk lose data since the log was created, which voids its guarantees.
    is_damaged: bool,
    /// Events that describe the state found at startup, until they are recorded.
    startup_events: Vec<RaftEvent>,
    read_requests: Vec<ReadRequest>,
    /// The last recorded read index, and the cluster's commit index when it was requested.
    last_read: (u64, u64),
    /// The previous state, kept when a process finds no log, as with a `--wal-dir` that is not
    /// mounted. It is restored if that process creates no log either.
    before_missing_log: Option<Box<HostState>>,
}

impl HostState {
    /// If the last process found no log and created none, returns to the state before that process,
    /// so that the next log is compared with the one that was last seen.
    fn skip_process_without_log(&mut self) {
        let Some(before) = self.before_missing_log.take() else { return };
        if self.metadata.is_empty() {
            *self = HostState { is_damaged: self.is_damaged || before.is_damaged, ..*before };
        }
    }
}

/// Tracks the log of each host, and collects the facts for the checkers.
#[derive(Debug, Default)]
pub struct Ledger {
    facts: Vec<RaftFact>,
    hosts: Vec<HostState>,
    /// The highest commit index of any member, by log.
    commits: BTreeMap<LogId, u64>,
}

impl Ledger {
    /// Takes the facts recorded so far.
    pub fn take_recorded(&mut self) -> Vec<RaftFact> {
        std::mem::take(&mut self.facts)
    }

    pub fn record(&mut self, seen: Seen, event: RaftEvent) {
        self.facts.push(RaftFact {
            at: seen.at,
            cluster: seen.cluster.0,
            member: seen.member,
            identity: seen.id.0,
            incarnation: seen.incarnation,
            event,
        });
    }

    fn host(&mut self, member: MemberIndex) -> &mut HostState {
        member.entry_in(&mut self.hosts)
    }

    /// Forgets a host's state, because its disk now holds a different log.
    pub fn forget(&mut self, member: MemberIndex) {
        *self.host(member) = HostState::default();
    }

    /// Notes what a starting process found on disk: its log, and its database's consistent index
    /// and corruption. `record_step` records these facts at the process's first step.
    pub fn started(
        &mut self,
        member: MemberIndex,
        image: Option<&LogImage>,
        consistent_index: u64,
        mut damage: Vec<String>,
    ) {
        self.host(member).skip_process_without_log();
        let prefix = image.and_then(|image| self.prefix_at_snapshot(member, &image.snapshot));
        let log = WatchedLog::found(image, prefix);
        let host = self.host(member);
        let old = std::mem::take(host);
        host.log = log;
        host.log_id = old.log_id;
        let Some(image) = image else {
            host.before_missing_log = Some(Box::new(old));
            return;
        };
        host.metadata.clone_from(&image.metadata);
        let snapshot = image.snapshot.index;
        // Different WAL metadata means a new member, which has promised nothing.
        if image.metadata == old.metadata {
            if old.is_damaged {
                host.is_damaged = true;
                // Corruption that a fault has caused is not the member's.
                damage.clear();
            } else {
                host.durable_consistent_index = old.durable_consistent_index;
                host.startup_events.push(resumed(&old.log, &host.log, snapshot));
            }
        }
        host.startup_events.push(RaftEvent::Found {
            snapshot,
            last: host.log.staged().last(),
            consistent: consistent_index,
            promised: host.durable_consistent_index,
            damage,
        });
    }

    /// Notes that a host's database is durable up to a consistent index.
    pub fn database_durable(&mut self, member: MemberIndex, consistent_index: u64) {
        let host = self.host(member);
        host.durable_consistent_index = host.durable_consistent_index.max(consistent_index);
    }

    /// Notes that a host's disk loses durable data, now or later.
    pub fn damaged(&mut self, member: MemberIndex) {
        self.host(member).is_damaged = true;
    }

    /// Notes a staged log write.
    pub fn staged(&mut self, member: MemberIndex, staged: &Staged) {
        let prefix = match staged.write() {
            LogWrite::Snapshot(mark) => self.prefix_at_snapshot(member, mark),
            LogWrite::Create { metadata, .. } => {
                self.host(member).metadata.clone_from(metadata);
                None
            }
            LogWrite::Save { .. } => None,
        };
        self.host(member).log.stage(staged, prefix);
    }

    /// The log summary up to a snapshot, taken from this member or another in its cluster. By
    /// raft's log matching property, logs that share an entry share all earlier entries.
    fn prefix_at_snapshot(
        &mut self,
        member: MemberIndex,
        mark: &SnapshotMark,
    ) -> Option<LogSummary> {
        let log_id = self.host(member).log_id;
        let own = std::iter::once(&self.hosts[member]);
        let others = self.hosts.iter().filter(|host| host.log_id == log_id);
        let mut logs = own.chain(others).map(|host| host.log.staged());
        logs.find(|log| log.holds(mark)).map(|log| log.up_to(mark))
    }

    /// Notes that a host's log writes up to `number` are durable.
    pub fn durable(&mut self, member: MemberIndex, number: LogNumber) {
        self.host(member).log.durable_up_to(number);
    }

    /// The log that a member last wrote to, unless its host's state was forgotten since.
    pub fn log_id(&self, member: MemberIndex) -> Option<LogId> {
        self.hosts.at(member)?.log_id
    }

    /// A host's durable term and vote.
    pub fn durable_vote(&self, member: MemberIndex) -> Option<(u64, u64)> {
        Some(self.hosts.at(member)?.log.durable_vote)
    }

    /// Notes that a member has applied the entry at this index.
    pub fn applied(&mut self, seen: Seen, index: u64) {
        self.host(seen.member).log.applied = index;
    }

    /// Records that a member acknowledged its log up to `index` to a leader. An acknowledgement
    /// that goes no further than an earlier one, or that covers no entry, is not recorded.
    pub fn acknowledged(&mut self, seen: Seen, to: MemberId, term: u64, index: u64) {
        let log = &mut self.host(seen.member).log;
        if (term, index) <= log.acknowledged || index == 0 {
            return;
        }
        log.acknowledged = (term, index);
        // An acknowledgement from an earlier term says nothing about the log as it is now.
        let is_past = term < log.staged_term;
        let durable = (!is_past).then(|| log.durable_index());
        self.record(seen, RaftEvent::Acknowledged { to: to.0, term, index, durable });
    }

    /// Notes that a member asks for a read index.
    pub fn read_requested(&mut self, seen: Seen, context: u64) {
        let commit_floor = self.commits.get(&seen.log_id()).copied().unwrap_or(0);
        let requested = &mut self.host(seen.member).read_requests;
        if requested.len() == READ_REQUESTS_MAX {
            requested.remove(0);
        }
        requested.push(ReadRequest { context, commit_floor });
    }

    /// Records that a member is given a read index. It is not recorded if its request is unknown,
    /// or if the fact would repeat the previous one.
    pub fn read_confirmed(&mut self, seen: Seen, context: u64, index: u64) {
        let host = self.host(seen.member);
        let asked = host.read_requests.iter().rposition(|request| request.context == context);
        let Some(position) = asked else { return };
        let commit_floor = host.read_requests[position].commit_floor;
        // The answer also settles all earlier requests.
        host.read_requests.drain(..=position);
        if host.last_read != (index, commit_floor) {
            host.last_read = (index, commit_floor);
            self.record(seen, RaftEvent::ReadIndex { index, floor: commit_floor });
        }
    }

    /// Records the log writes of a step that took the raft state from `before` to `view`. `before`
    /// is `None` at the first step in which a process has a raft state.
    pub fn record_step(&mut self, seen: Seen, before: Option<RaftView>, view: RaftView) {
        // The state found at startup is recorded first.
        if before.is_none() {
            for found in std::mem::take(&mut self.host(seen.member).startup_events) {
                self.record(seen, found);
            }
        }
        let commit = before.map_or(0, |before| before.commit);
        for written in std::mem::take(&mut self.host(seen.member).log.unreported) {
            let leads = |term: u64| view.role == Role::Leader && view.term == term;
            let event = match written {
                Written::Run { first, term, previous_term } => {
                    RaftEvent::Run { first, term, before: previous_term }
                }
                Written::Replaced { first, last, term } => {
                    RaftEvent::Replaced { first, last, commit, leads: leads(term) }
                }
                Written::Change { index, term, previous_change, applied } if leads(term) => {
                    RaftEvent::ChangeAppended { index, before: previous_change, applied }
                }
                // A follower only copies the change that its leader has appended.
                Written::Change { .. } => continue,
            };
            self.record(seen, event);
        }
    }

    /// Records elections and commits when the raft state changes from `before` to `view`.
    pub fn raft_changed(&mut self, seen: Seen, before: Option<RaftView>, view: RaftView) {
        self.host(seen.member).log_id = Some(seen.log_id());
        let highest = self.commits.entry(seen.log_id()).or_insert(0);
        *highest = view.commit.max(*highest);
        if view.role != Role::Leader {
            return;
        }
        let log = &self.host(seen.member).log;
        let was_leader =
            before.is_some_and(|before| before.role == Role::Leader && before.term == view.term);
        let has_advanced = before.is_some_and(|before| view.commit > before.commit);
        let committed = has_advanced.then(|| RaftEvent::Committed {
            term: view.term,
            index: view.commit,
            entry_term: log.staged().term(view.commit),
            durable: log.durable_index(),
        });
        if !was_leader {
            let (runs, last) = log.staged().before_term(view.term);
            self.record(seen, RaftEvent::Elected { term: view.term, log: runs, last });
        }
        if let Some(committed) = committed {
            self.record(seen, committed);
        }
    }
}

/// Compares the log found at restart, which starts at `snapshot`, with the old durable log.
fn resumed(old: &WatchedLog, found: &WatchedLog, snapshot: u64) -> RaftEvent {
    let (promised, promised_term) = old.last_durable();
    // An entry that the snapshot covers cannot be read, and counts as kept.
    let found_term =
        if promised <= snapshot { promised_term } else { found.staged().term(promised) };
    RaftEvent::Resumed {
        last: found.staged().last(),
        promised,
        promised_term,
        found_term,
        promised_vote: old.durable_vote,
        found_vote: found.durable_vote,
    }
}
