//! Decides whether a finding has the evidence of a known bug of etcd. This module has `Case`, the
//! queries that all bugs share, and the predicates for bugs about elections, reads and exits.
//!
//! A label can make a failing run pass. So a predicate should tie its evidence as closely to the
//! finding's own members, operations and time as the record allows.

use std::cell::OnceCell;
use std::time::Duration;

use detsim_record::{
    Body, Call, Command, Committed, Downtime, ExitCause, Facts, FaultKind, Finding, History,
    Internals, KeyValue, LastingFault, Leadership, MemberIndex, MembershipChange, NewData,
    Operation, RaftRole, RunRecord, Time,
};
use detsim_spec::errors::{CONNECTION_LOST, Meaning, error_of, meaning};
use detsim_spec::outcomes::{had_no_effect, is_one_cluster};
use detsim_spec::requests::puts;

use super::Defect;
use super::divergence::Regression;
use crate::check::support::lock_queue::won_with_a_newer_key;
use crate::check::support::replay::compactions;
use crate::check::voters;

/// How long after its response a member may still be applying or saving a request. etcd commits its
/// database every 100 ms. The rest is a chosen margin for slow disks: a longer one would let a
/// bug's label cover more unrelated failures.
pub(super) const IN_PROGRESS: Duration = Duration::from_secs(1);
/// The number of keys in the first chunk of a streamed range.
const FIRST_CHUNK_KEYS: usize = 10;

/// Results about the whole history. Each is computed when a finding first needs it, and then shared
/// by all findings of the run.
#[derive(Default)]
pub(crate) struct Cache {
    /// The regressions, in the order of invocation.
    pub(super) regressions: OnceCell<Vec<Regression>>,
    /// The findings about keys that remain if `keys_only` ranges need not have leases.
    pub(super) despite_leases: OnceCell<Vec<Finding>>,
    leaderships: OnceCell<Vec<Leadership>>,
    /// The IDs of the voters, from each time on.
    voters: OnceCell<Vec<(Time, Vec<u64>)>>,
}

/// A finding that is being compared with one known bug.
pub(super) struct Case<'a> {
    pub run: &'a RunRecord,
    /// The history and the internals of `run`.
    pub history: &'a History,
    pub internals: &'a Internals,
    pub finding: &'a Finding,
    pub defect: &'a Defect,
    pub cache: &'a Cache,
}

/// Whether a member may have been working on a request at a time.
pub(super) fn is_in_progress(operation: &Operation, at: Time) -> bool {
    (operation.invoked..=operation.completed.after(IN_PROGRESS)).contains(&at)
}

impl<'a> Case<'a> {
    /// The operations that the finding cites.
    pub fn cited(&self) -> impl Iterator<Item = &'a Operation> {
        self.finding.operations.iter().filter_map(|it| self.history.find_operation(*it))
    }

    /// All operations that were invoked by the time of the finding.
    pub fn earlier(&self) -> impl Iterator<Item = &'a Operation> {
        self.history.operations.iter().take_while(|it| it.invoked <= self.finding.at)
    }

    pub fn facts(&self) -> &'a Facts {
        self.history.facts()
    }

    pub fn leaderships(&self) -> &'a [Leadership] {
        self.cache.leaderships.get_or_init(|| self.facts().leaderships(&self.internals.raft))
    }

    /// Whether a member ran a release with the bug just before the time `at`. If the member was
    /// restarted at that very instant, the process that ended counts, and not its successor.
    pub fn is_affected(&self, member: MemberIndex, at: Time) -> bool {
        let process = self.history.process_at(member, at.before(Duration::from_nanos(1)));
        process.and_then(|it| self.defect.range_of(it.release?)).is_some()
    }

    /// Whether a cited health probe was refused for its login, while users or roles were being
    /// changed. A probe logs in as root just before it reads.
    pub fn probe_met_a_change_of_users(&self) -> bool {
        let fails_only_for_its_login = |page: &str| {
            let logins = page.matches("revision in header is old").count();
            // `/livez` and `/readyz` mark each failed check. `/health` gives a single reason.
            logins > 0 && logins >= page.matches("[-]").count()
        };
        self.cited().any(|probe| {
            let changes_users = |it: &Operation| {
                matches!(&it.call, Call::Auth(call) if !call.is_read())
                    && (is_in_progress(it, probe.invoked) || is_in_progress(it, probe.completed))
            };
            matches!(probe.call, Call::Http { .. })
                && error_of(probe).is_some_and(fails_only_for_its_login)
                && self.is_affected(probe.member, probe.completed)
                && self.history.operations.iter().any(changes_users)
        })
    }

    /// Whether a cited request has lost its connection soon after its member's wall clock has
    /// jumped. A fault of that kind may step back when it begins, or when it ends.
    pub fn connection_ended_after_a_clock_step(&self) -> bool {
        const INTERVAL_MAX_MS: u64 = 5_000;
        /// That interval, and the default timeout of 20 s.
        const KEEPALIVE: Duration = Duration::from_secs(25);
        if self.history.settings.keepalive_interval_ms.is_none_or(|it| it > INTERVAL_MAX_MS) {
            return false;
        }
        self.cited().filter(|it| error_of(it) == Some(CONNECTION_LOST)).any(|lost| {
            let recently = lost.completed.before(KEEPALIVE)..=lost.completed;
            let mut clocks = self.facts().faults.of_kind(FaultKind::Clock);
            self.is_affected(lost.member, lost.completed)
                && clocks.any(|it| {
                    it.fault.rate_ppm.is_none()
                        && it.fault.members.contains(&lost.member)
                        && [it.from, it.to].iter().any(|at| recently.contains(at))
                })
        })
    }

    /// Whether each cited request timed out while the Raft loop of its member or of the leader was
    /// waiting to hand over a read index.
    pub fn timed_out_behind_a_read_index(&self) -> bool {
        /// How long the loop waits before it logs that.
        const WAIT: Duration = Duration::from_secs(1);
        let is_held_up = |operation: &Operation| {
            self.internals.read_index_waits.iter().any(|&(member, logged)| {
                let began = logged.before(WAIT);
                let mut own = self.internals.raft.iter().filter(|it| it.member == member);
                let leads =
                    own.rfind(|it| it.at <= began).is_some_and(|it| it.role == RaftRole::Leader);
                (leads || member == operation.member)
                    && self.is_affected(member, logged)
                    && (began..=logged.after(IN_PROGRESS)).contains(&operation.completed)
                    && operation.invoked < logged
            })
        };
        let has_timed_out = |operation: &Operation| {
            error_of(operation)
                .is_some_and(|it| meaning(&operation.call, it) == Meaning::ClientTimeout)
        };
        self.cited().next().is_some() && self.cited().all(|it| has_timed_out(it) && is_held_up(it))
    }

    /// Whether faults destroyed the data of a quorum at or after `since`, which explains any loss
    /// without a bug.
    pub fn is_data_destroyed(&self, since: Time) -> bool {
        self.history.has_lost_quorum_data(since, Time::NEVER)
    }

    /// Whether wrong data has an explanation other than a bug: the loss of a quorum's data, a
    /// second cluster, or a change to the disk of one of the finding's members between `since` and
    /// the finding.
    pub fn has_other_cause(&self, since: Time) -> bool {
        let history = self.history;
        let is_own = |member| self.finding.members.contains(member);
        let is_replaced = self.facts().processes.data_changes.iter().any(|change| {
            matches!(change.data, NewData::Wiped | NewData::Moved)
                && is_own(&change.host)
                && (since..=self.finding.at).contains(&change.at)
        });
        let is_damaged = self.facts().faults.lasting.iter().any(|lasting| {
            lasting.fault.kind.is_damage()
                && lasting.fault.members.iter().any(is_own)
                && lasting.from <= self.finding.at
                && since <= lasting.to
        });
        let is_split = history.restored.is_empty() && !is_one_cluster(history);
        is_replaced || is_damaged || is_split || self.is_data_destroyed(since)
    }

    /// The crashes of the finding's members after which they kept their disks. A crash shortly
    /// after the finding counts too, because a finding about the log has the time of the lost
    /// write.
    pub fn crashes(&self) -> impl Iterator<Item = (MemberIndex, Time)> {
        self.facts().processes.downtimes.iter().filter_map(|downtime| {
            let Downtime { host: member, from: at, .. } = *downtime;
            let mut exits = self.history.exits.iter();
            let is_crash = self.finding.members.contains(&member)
                && at <= self.finding.at.after(IN_PROGRESS)
                && self.is_affected(member, at)
                && !exits.any(|it| (it.member, it.at) == (member, at) && it.is_orderly_stop())
                && !self.has_other_cause(at);
            is_crash.then_some((member, at))
        })
    }

    /// The compactions that may have happened by the time of the finding, with their revisions.
    pub fn compactions(&self) -> impl Iterator<Item = (Time, i64)> {
        compactions(self.history, Some(self.internals)).filter(|(at, _)| *at <= self.finding.at)
    }

    /// The compactions, except those at a revision that is known to be a put.
    pub fn compacted_deletions(&self) -> impl Iterator<Item = (Time, i64)> {
        self.compactions().filter(|(_, revision)| {
            let mut replies = self.earlier().filter_map(Operation::reply);
            !replies
                .any(|it| it.header.revision == *revision && matches!(it.body, Body::Put { .. }))
        })
    }

    /// The crashes that may have interrupted the compaction of a deletion.
    pub fn crashes_after_compacting_a_deletion(&self) -> impl Iterator<Item = (MemberIndex, Time)> {
        self.crashes().filter(|&(_, crashed)| {
            self.compacted_deletions()
                .any(|(at, _)| (at..=at.after(IN_PROGRESS)).contains(&crashed))
        })
    }

    /// The times at which a member installed a leader's snapshot.
    pub fn installs(&self, member: MemberIndex) -> impl Iterator<Item = Time> {
        self.internals.installs.iter().filter(move |(host, _)| *host == member).map(|(_, at)| *at)
    }

    /// Whether a member lost power after installing a snapshot. Only a run that reproduces this bug
    /// can match, because other runs work around it.
    pub fn lost_power_after_a_snapshot(&self) -> bool {
        self.run.policy.reproduces(self.defect.name)
            && self.crashes().any(|(member, at)| {
                self.facts().processes.power_losses.contains(&(at, member))
                    && self.installs(member).any(|installed| installed <= at)
            })
    }

    /// Whether a leader that lacked a committed entry was elected before the finding, with the vote
    /// of a member that had the entry. That voter must have restarted with a longer, overwritten
    /// tail in its WAL.
    pub fn revived_entries_decided_an_election(&self) -> bool {
        self.leaderships().iter().filter(|leader| leader.from <= self.finding.at).any(|leader| {
            let earlier = || self.internals.syncs.iter().take_while(|sync| sync.at <= leader.from);
            let last_of_leader = earlier().filter(|sync| sync.member == leader.member).last();
            let Some(elected) = last_of_leader else { return false };
            earlier().filter(|sync| sync.vote == (leader.term, leader.identity)).any(|voter| {
                // `last` is the term and the index of a WAL's last entry. `tail` is an earlier
                // state of the voter's WAL that reached a higher index.
                let tails = earlier().filter(|it| it.member == voter.member);
                let tail = tails.filter(|it| it.last.1 > voter.last.1).last();
                let mut starts = self.facts().processes.starts(voter.member);
                // The voter should have refused its vote, because its log and its commit index were
                // ahead of the candidate's. A restart between `tail` and the vote can have brought
                // the overwritten entries back.
                elected.last < voter.last
                    && elected.commit < voter.commit
                    && tail.is_some_and(|tail| starts.any(|at| (tail.at..voter.at).contains(&at)))
                    && self.is_affected(voter.member, voter.at)
            })
        })
    }

    /// Whether the latest leader has committed at least two changes of members in its term, and
    /// its threads were stalled between the second-to-last change and the finding. The
    /// after-effects of a stall count as part of it.
    pub fn slow_leader_changed_voters_twice(&self) -> bool {
        let at = self.finding.at;
        let Some(leader) = self.leaderships().iter().rfind(|it| it.from <= at) else {
            return false;
        };
        let changes_members = |entry: &&Committed| match &entry.command {
            Command::ConfChange { change, .. } => {
                !matches!(change, Some(MembershipChange::Update { .. }))
            }
            _ => false,
        };
        let log = self.internals.committed.iter();
        let mut changes =
            log.filter(|it| it.term == leader.term && it.at <= at).filter(changes_members);
        let Some(last_but_one) = changes.nth_back(1) else { return false };
        let mut stalls = self.facts().faults.of_kind(FaultKind::Stall);
        self.is_affected(leader.member, at)
            && stalls.any(|stall| {
                stall.fault.members.contains(&leader.member)
                    && stall.from <= at
                    && last_but_one.at <= stall.felt_until
            })
    }

    /// Whether a fault delayed a leader until it was replaced, during or just before the cited
    /// operations.
    pub fn leader_was_replaced_before_the_read(&self) -> bool {
        use FaultKind::{Disk, Hang, Pause, Stall};
        let Some(first) = self.cited().map(|it| it.invoked).min() else { return false };
        let since = first.before(IN_PROGRESS);
        let mut faults = self.facts().faults.lasting.iter().filter(|lasting| {
            matches!(lasting.fault.kind, Pause | Hang | Disk | Stall)
                && lasting.from <= self.finding.at
                && since <= lasting.felt_until
        });
        !self.is_data_destroyed(since)
            && faults.any(|fault| {
                let mut members = fault.fault.members.iter();
                members.any(|it| self.is_affected(*it, fault.to) && self.was_replaced(*it, fault))
            })
    }

    /// Whether another leader was elected during a fault, while `member` still believed that it was
    /// the leader. Where roles are not recorded, another member must have replied during the fault
    /// with a higher term than that of any reply before the fault.
    pub fn was_replaced(&self, member: MemberIndex, fault: &LastingFault) -> bool {
        let until = fault.felt_until.min(self.finding.at);
        if self.internals.raft.is_empty() {
            let term = |request: &Operation| Some(request.reply()?.header.raft_term);
            let before = self.earlier().filter(|it| it.completed <= fault.from);
            let others = self.earlier().filter(|it| it.member != member && it.completed <= until);
            return before.filter_map(term).max() < others.filter_map(term).max();
        }
        let begun = || self.leaderships().iter().filter(|led| led.from <= until);
        let old = begun().find(|led| led.member == member && fault.from < led.until);
        old.is_some_and(|old| begun().any(|new| new.member != member && new.term > old.term))
    }

    /// Whether a cited read began before or just after its member, by then the only voter, took
    /// over from another leader.
    pub fn last_voter_took_over_at_the_read(&self) -> bool {
        let voters = self.cache.voters.get_or_init(|| voters(self.history, self.internals));
        let mut reads = self.cited().filter(|it| matches!(it.call, Call::Range(_) | Call::Txn(_)));
        reads.any(|read| {
            let begun = self.leaderships().partition_point(|led| led.from <= read.completed);
            let [.., old, new] = self.leaderships()[..begun] else { return false };
            let known =
                voters.iter().rfind(|(since, ids)| *since <= read.completed && !ids.is_empty());
            new.member == read.member
                && old.member != read.member
                && read.invoked <= new.from.after(IN_PROGRESS)
                && known.is_some_and(|(_, ids)| *ids == [new.identity])
                && self.is_affected(read.member, read.completed)
                && self.lacks_only_what_followed_a_removal(read, old.identity)
                && !self.has_other_cause(new.from)
        })
    }

    /// Whether the read includes everything from before the removal of member `id`. The last voter
    /// knows that the removal is committed, so the bug cannot hide earlier writes.
    fn lacks_only_what_followed_a_removal(&self, read: &Operation, id: u64) -> bool {
        let removal =
            self.earlier().find(|it| it.call == Call::MemberRemove { id } && !had_no_effect(it));
        removal.is_some_and(|removal| {
            self.earlier()
                .filter(|it| it.precedes(removal))
                .all(|it| it.revision() <= read.revision())
        })
    }

    /// Whether a range was streamed at a negative revision, in several chunks and during a write,
    /// and shows only values that were written.
    pub fn streamed_at_a_negative_revision(&self) -> bool {
        let is_written = |kv: &KeyValue| {
            let mut all = self.earlier().flat_map(|it| puts(&it.call));
            kv.mod_revision <= self.history.imported
                || all.any(|it| it.key == kv.key && (kv.value.is_empty() || it.value == kv.value))
        };
        self.cited().filter(|it| self.is_affected(it.member, it.completed)).any(|read| {
            let (Call::Range(range), Some(Body::Range(reply))) = (&read.call, read.body()) else {
                return false;
            };
            // A write can land between two chunks if it overlaps the read. For a serializable read,
            // so can an earlier write that the member had not applied yet.
            let may_interfere = |operation: &Operation| {
                operation.call.is_mutation()
                    && !read.precedes(operation)
                    && (range.serializable
                        || !operation.has_succeeded()
                        || !operation.precedes(read))
            };
            range.streamed
                && range.revision < 0
                && reply.kvs.len() >= FIRST_CHUNK_KEYS
                && self.earlier().any(may_interfere)
                && reply.kvs.iter().all(is_written)
        })
    }

    /// Whether a member may have been removed by the time of the finding.
    pub fn follows_a_removal(&self) -> bool {
        self.earlier().any(|it| matches!(it.call, Call::MemberRemove { .. }))
            || self.facts().processes.forced().any(|it| it.from <= self.finding.at)
    }

    /// Whether a cited `Lock` call kept its place in the queue although its key was created anew.
    pub fn lock_was_won_with_a_newer_key(&self) -> bool {
        let mut own = self.cited().filter(|it| self.is_affected(it.member, it.completed));
        own.any(|it| won_with_a_newer_key(self.history, self.internals, it))
    }

    /// Whether the finding is about an exit whose message contains `reason`, and which has this
    /// `cause` if one is given.
    pub fn exited_with(&self, cause: Option<ExitCause>, reason: &str) -> bool {
        self.history.own_exits().any(|exit| {
            exit.at == self.finding.at
                && self.finding.members == [exit.member]
                && self.is_affected(exit.member, exit.at)
                && cause.is_none_or(|cause| exit.causes.contains(&cause))
                && exit.reason.contains(reason)
        })
    }

    /// Whether the finding's member has crashed with the bug's message and stack, or hangs in the
    /// same place.
    pub fn has_trace(&self) -> bool {
        let Finding { at, members, .. } = self.finding;
        let mut exits = self.history.own_exits().filter(|it| members.contains(&it.member));
        // The record of a hang has stacks, but no message.
        let mut hangs = self.run.execution.deviations.iter().filter(|it| it.at == *at);
        members.iter().all(|member| self.is_affected(*member, *at))
            && (exits.any(|it| it.at == *at && self.defect.has_trace(&it.reason, &it.stacks))
                || hangs.any(|it| self.defect.has_trace("", &it.stacks)))
    }

    /// Whether a leader exited at etcd's assertion about a snapshot, and its database had the
    /// higher index. A lower index, or the same exit in a follower, would mean that entries are
    /// missing.
    pub fn database_was_ahead_of_its_snapshot(&self) -> bool {
        let Finding { at, members, .. } = self.finding;
        let mut exits = self.history.own_exits().filter(|it| it.at == *at);
        let mut roles = self.internals.raft.iter().filter(|it| members.contains(&it.member));
        self.has_trace()
            && roles.rfind(|it| it.at <= *at).is_some_and(|it| it.role == RaftRole::Leader)
            && exits.any(|exit| {
                // The assertion's message has the database's index first, and then the snapshot's.
                let words = exit.reason.split(|character: char| !character.is_ascii_digit());
                let mut numbers = words.filter_map(|it| it.parse::<u64>().ok());
                numbers.next().zip(numbers.next()).is_some_and(|(own, sent)| own > sent)
            })
    }
}
