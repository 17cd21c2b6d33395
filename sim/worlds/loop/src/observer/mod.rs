//! Records members' internals: committed entries with the operations that proposed them, every
//! apply, raft states and votes. Facts about logs, disks and configurations go to the ledger.
//!
//! Recording costs a comparison per step where nothing changed.

mod ledger;
mod log_summary;
mod meter;
mod probe;
mod trace;
mod transitions;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use detcd::id::{ClusterId, MemberId};
use detcd::member::io::{Note, Role};
use detcd::member::{Member, RaftView};
use detcd::membership::MemberInfo;
use detcd::message::RaftMessage;
use detcd::mvcc::Counting;
use detcd::proto::etcdserverpb::RangeRequest;
use detcd::proto::raftpb::MessageType;
use detcd::storage::log::{EntryKind, LogEntry};
use detsim_client::convert::{self, decode_conf_change, decode_normal};
use detsim_record::{
    Applied, Call, Command, Committed, Imported, Internals, MemberEntry, MemberIndex,
    MembershipChange, OpId, PerMember, RaftEvent, RaftRole, RaftState, Sample, Time, VoteSent,
};

use self::ledger::Ledger;
pub use self::probe::{Probe, WorkerCounts};
pub use self::transitions::Transitions;

/// The member and time of an observation.
#[derive(Clone, Copy, Debug)]
pub struct Seen {
    /// The virtual time.
    pub at: Time,
    /// The member's index.
    pub member: MemberIndex,
    /// How many processes were started on the member's host before this one.
    pub incarnation: u32,
    /// Which of the run's clusters the member belongs to. Each restore begins a new generation.
    pub generation: usize,
    /// The member's ID.
    pub id: MemberId,
    /// The ID of the member's cluster.
    pub cluster: ClusterId,
}

/// Identifies a replicated log by its generation and its cluster. The cluster's ID is not enough,
/// because a restored cluster may have the same one.
pub type LogId = (usize, ClusterId);

impl Seen {
    /// The log that its cluster writes.
    pub fn log_id(&self) -> LogId {
        (self.generation, self.cluster)
    }
}

/// Records members' internals.
#[derive(Debug, Default)]
pub struct Observer {
    /// The record so far. Events that need no interpretation are added to it directly.
    pub internals: Internals,
    /// The operation behind each proposal, by log and request ID, until the entry is committed.
    proposed: BTreeMap<(LogId, u64), OpId>,
    /// The last index recorded as committed, by log.
    committed: BTreeMap<LogId, u64>,
    /// Per member, the newest unrecorded raft state, in which only log indices have advanced.
    deferred: Vec<Option<RaftState>>,
    /// The generation of each member.
    generations: Vec<usize>,
    /// Per log and index, the state digest of the first member that applied the entry.
    digests: BTreeMap<LogId, Vec<Option<u64>>>,
    /// Processes whose state has diverged, by member index and incarnation.
    diverged: BTreeSet<(MemberIndex, u32)>,
    /// A process has diverged since the last `take_divergence`.
    has_new_divergence: bool,
    /// Logs, disks, configurations and reads.
    pub ledger: Ledger,
}

impl Observer {
    /// Takes everything recorded so far.
    pub fn take_recorded(&mut self, now: Time) -> Internals {
        for member in self.deferred.indices() {
            self.flush_deferred(member, now);
        }
        // A process reports its identity only once, so the identities stay for the next call.
        let identities = self.internals.identities.clone();
        self.internals.facts = self.ledger.take_recorded();
        std::mem::replace(&mut self.internals, Internals { identities, ..Internals::default() })
    }

    /// Notes that a member forces a new cluster from its entries up to index `kept`. If that
    /// discards a committed entry, the time is recorded. The entries that count are those of the
    /// cluster in which the member last ran.
    pub fn forced_new_cluster(&mut self, now: Time, member: MemberIndex, kept: u64) {
        let Some(last) = self.internals.raft.iter().rfind(|state| state.member == member) else {
            return;
        };
        // If the member has changed its generation since it last ran, the ledger has forgotten the
        // earlier one. Then all generations count, because a missed loss would cause a false alarm.
        let log_id = self.ledger.log_id(member);
        let is_discarded = |entry: &Committed| {
            entry.cluster == last.cluster
                && log_id.is_none_or(|(generation, _)| generation == entry.generation)
                && entry.index > kept
        };
        if self.internals.committed.iter().any(is_discarded) {
            self.internals.discarded.get_or_insert(now);
        }
    }

    /// Notes that a member proposed a client operation.
    pub fn proposed(&mut self, seen: Seen, entry_id: u64, op: OpId) {
        self.proposed.insert((seen.log_id(), entry_id), op);
    }

    /// Records what a note of a member says about its log, its configuration or its reads.
    pub fn note(&mut self, seen: Seen, note: &Note, member: &Member) {
        let ids = |members: &[MemberId]| members.iter().map(|member| member.0).collect();
        match note {
            Note::Applied { entry, revision, digest } => {
                self.applied(seen, entry.index, entry.term, *revision, *digest);
                // Entries are recorded in order, so any gap before this one is filled first.
                self.commit_up_to(seen, entry.index - 1, member);
                self.commit_entry(seen, entry);
            }
            Note::Loaded { index, term, revision, digest, voters, learners } => {
                let loaded = RaftEvent::Loaded {
                    index: *index,
                    voters: ids(voters),
                    learners: ids(learners),
                };
                self.ledger.record(seen, loaded);
                self.commit_founders(seen, *index, *term, voters);
                self.applied(seen, *index, *term, *revision, *digest);
                self.commit_up_to(seen, *index, member);
            }
            Note::Configured { index, voters, learners } => {
                let configured = RaftEvent::Configured {
                    index: *index,
                    voters: ids(voters),
                    learners: ids(learners),
                };
                self.ledger.record(seen, configured);
            }
            Note::ReadAsked { context } => self.ledger.read_requested(seen, *context),
            Note::ReadConfirmed { context, index } => {
                self.ledger.read_confirmed(seen, *context, *index);
            }
            Note::Role { .. } | Note::Proposed { .. } | Note::Granted(_) | Note::Compacted(_) => {}
        }
    }

    /// Synthesizes the entries that added a restored cluster's founders, from the configuration
    /// that its first member loads. These entries cannot be read from any member's log.
    fn commit_founders(&mut self, seen: Seen, index: u64, term: u64, voters: &[MemberId]) {
        let is_new = seen.generation > 0 && !self.committed.contains_key(&seen.log_id());
        // A restore writes one entry for each founder, and nothing else.
        if !is_new || index != voters.len() as u64 {
            return;
        }
        for (index, voter) in (1..).zip(voters) {
            let change = Some(MembershipChange::AddById { member: voter.0, is_learner: false });
            self.internals.committed.push(Committed {
                at: seen.at,
                cluster: seen.cluster.0,
                generation: seen.generation,
                index,
                term,
                command: Command::ConfChange { what: format!("add {voter}"), change },
                op: None,
                caller: None,
            });
        }
        self.committed.insert(seen.log_id(), index);
    }

    /// Records an imported snapshot as the entire log of the first cluster, which never runs.
    pub fn imported(&mut self, at: Time, imported: Imported) {
        self.internals.committed.push(Committed {
            at,
            cluster: 0,
            generation: 0,
            index: detsim_world::IMPORTED_INDEX,
            term: 1,
            command: Command::Imported(Box::new(imported)),
            op: None,
            caller: None,
        });
    }

    /// Moves a member to another of the run's clusters, and forgets its log.
    pub fn enter_generation(&mut self, member: MemberIndex, generation: usize) {
        *member.entry_in(&mut self.generations) = generation;
        self.ledger.forget(member);
    }

    /// Which of the run's clusters a member belongs to.
    pub fn generation(&self, member: MemberIndex) -> usize {
        self.generations.at(member).copied().unwrap_or(0)
    }

    /// Records that a member's state includes all entries up to `index`.
    fn applied(&mut self, seen: Seen, index: u64, term: u64, revision: i64, digest: u64) {
        self.internals.applied.push(Applied {
            at: seen.at,
            cluster: seen.cluster.0,
            member: seen.member,
            incarnation: seen.incarnation,
            index,
            term,
            revision,
            digest,
        });
        self.compare_digest(seen, index, digest);
        self.ledger.applied(seen, index);
    }

    /// Notes a divergence if the digest differs from that of the first member to apply the entry.
    fn compare_digest(&mut self, seen: Seen, index: u64, digest: u64) {
        let digests = self.digests.entry(seen.log_id()).or_default();
        let position = index as usize;
        if digests.len() <= position {
            digests.resize(position + 1, None);
        }
        let first_digest = *digests[position].get_or_insert(digest);
        if first_digest != digest {
            let is_new = self.diverged.insert((seen.member, seen.incarnation));
            self.has_new_divergence |= is_new;
        }
    }

    /// Returns whether a member has diverged since the last call, and resets that flag. If one has,
    /// the caller should sample all members' states.
    pub fn take_divergence(&mut self) -> bool {
        std::mem::take(&mut self.has_new_divergence)
    }

    /// Records the entries up to `index` that no member applied before, as far as the log has them.
    fn commit_up_to(&mut self, seen: Seen, index: u64, member: &Member) {
        let last = self.committed.get(&seen.log_id()).copied().unwrap_or(0);
        for missing in last + 1..=index {
            let Some(entry) = member.log_entry(missing) else { return };
            self.commit_entry(seen, &entry);
        }
    }

    /// Records an entry as committed, if it directly follows the last recorded one.
    fn commit_entry(&mut self, seen: Seen, entry: &LogEntry) {
        let log = seen.log_id();
        let last = self.committed.entry(log).or_insert(0);
        if entry.index != *last + 1 {
            return;
        }
        *last += 1;
        let decoded = match entry.kind {
            EntryKind::Normal => decode_normal(&entry.data),
            EntryKind::ConfChange => decode_conf_change(&entry.data),
        };
        // An entry with the ID 0 belongs to no request.
        let op = self.proposed.remove(&(log, decoded.id)).filter(|_| decoded.id != 0);
        let command = match (decoded.command, op) {
            // No client requested the revocation, so the leader expired the lease.
            (Command::Client(Call::LeaseRevoke { id }), None) => Command::LeaseExpired { id },
            (command, _) => command,
        };
        self.internals.committed.push(Committed {
            at: seen.at,
            cluster: seen.cluster.0,
            generation: seen.generation,
            index: entry.index,
            term: entry.term,
            command,
            op,
            caller: decoded.caller,
        });
    }

    /// Records the vote or acknowledgement in an outgoing raft message.
    pub fn sent(&mut self, seen: Seen, to: MemberId, message: &RaftMessage) {
        let candidate = match message.kind() {
            MessageType::MsgVote => seen.id,
            MessageType::MsgVoteResp if !message.is_reject() => to,
            MessageType::MsgAppResp if !message.is_reject() => {
                return self.ledger.acknowledged(seen, to, message.term(), message.index());
            }
            _ => return,
        };
        self.internals.votes.push(VoteSent {
            at: seen.at,
            cluster: seen.cluster.0,
            member: seen.member,
            identity: seen.id.0,
            term: message.term(),
            candidate: candidate.0,
            durable: self.ledger.durable_vote(seen.member),
        });
    }

    /// Records a change of a member's raft state from `before` to `view`. If only its log indices
    /// have advanced, the state is deferred, and the next such change replaces it.
    pub fn raft_changed(&mut self, seen: Seen, before: Option<RaftView>, view: RaftView) {
        self.ledger.raft_changed(seen, before, view);
        let state = RaftState {
            at: seen.at,
            cluster: seen.cluster.0,
            member: seen.member,
            identity: seen.id.0,
            incarnation: seen.incarnation,
            term: view.term,
            vote: view.vote,
            role: match view.role {
                Role::Follower => RaftRole::Follower,
                Role::PreCandidate => RaftRole::PreCandidate,
                Role::Candidate => RaftRole::Candidate,
                Role::Leader => RaftRole::Leader,
            },
            leader: view.leader.0,
            commit: view.commit,
            last_index: view.last_index,
        };
        if before.is_some_and(|before| only_grows(before, view)) {
            *seen.member.entry_in(&mut self.deferred) = Some(state);
        } else {
            self.flush_deferred(seen.member, seen.at);
            self.internals.raft.push(state);
        }
    }

    /// Records the member's deferred state with the time `now`, because its process has ended or
    /// something other than log indices has changed.
    pub fn flush_deferred(&mut self, member: MemberIndex, now: Time) {
        let deferred = self.deferred.at_mut(member).and_then(Option::take);
        self.internals.raft.extend(deferred.map(|state| RaftState { at: now, ..state }));
    }

    /// Records a member's state in full. Returns its number of keys. A member that has no store
    /// yet, or cannot read it, gives no sample and counts as having no keys.
    pub fn sample(&mut self, seen: Seen, member: &Member) -> u64 {
        let Some((view, raft)) = member.view().zip(raft_view(member)) else { return 0 };
        // In etcd's API, the range from `\0` to `\0` means all keys.
        let all = Bytes::from_static(b"\0");
        let everything =
            RangeRequest { key: all.clone(), range_end: all, ..RangeRequest::default() };
        let Ok(found) = view.range(&everything, Counting::Range) else { return 0 };
        let keys: Vec<_> = found.kvs.into_iter().map(convert::key_value).collect();
        let count = keys.len() as u64;
        // Members are sampled one after another, so share the previous sample's keys if they are
        // equal.
        let keys = match self.internals.samples.last() {
            Some(last) if *last.keys == keys => last.keys.clone(),
            _ => keys.into(),
        };
        self.internals.samples.push(Sample {
            at: seen.at,
            cluster: seen.cluster.0,
            generation: seen.generation,
            member: seen.member,
            index: raft.applied,
            revision: view.revision(),
            compact_revision: view.compact_revision(),
            keys,
            leases: member.leases(),
            members: member.members().into_iter().map(member_entry).collect(),
            alarms: convert::alarms(&member.alarms()),
        });
        count
    }
}

/// A member's raft state, with the index that its state machine has reached.
pub fn raft_view(member: &Member) -> Option<RaftView> {
    member.raft_view().map(|view| RaftView { applied: member.applied(), ..view })
}

fn member_entry(member: MemberInfo) -> MemberEntry {
    let MemberInfo { id, name, peer_urls, client_urls, is_learner } = member;
    MemberEntry { id: id.0, name, peer_urls, client_urls, is_learner }
}

/// Whether the only change is that a non-empty log has grown or its commit index has advanced.
fn only_grows(before: RaftView, view: RaftView) -> bool {
    let RaftView { commit, applied, last_index, .. } = view;
    (RaftView { commit, applied, last_index, ..before }) == view
        && (before.commit..=last_index).contains(&commit)
        && (1..=last_index).contains(&before.last_index)
}
