//! Goals: conditions that a good sweep sometimes reaches. A goal that no seed reaches is a coverage
//! gap.
//!
//! Each goal finds, in a run's black-box or white-box record, the moment at which it was first
//! reached. Goals do not affect verdicts.
//!
//! To add one, add a line to `GOALS` and a function of the run's `Evidence`.

mod evidence;
mod subjects;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use detsim_language::capability::Capability;
use detsim_record::{Body, Call, Command, Leadership, Operation, Outcome, RunRecord, Time};
use detsim_spec::exits;

use self::evidence::Evidence;

/// A condition that a sweep should reach.
#[derive(Clone, Copy, Debug)]
pub struct Goal {
    /// Its name.
    pub name: &'static str,
    /// Its description.
    pub meaning: &'static str,
    /// What a world needs to reach it, and to see that.
    pub needs: &'static [Capability],
    moment: fn(&Evidence<'_>) -> Option<Time>,
}

impl Goal {
    const fn needing(self, needs: &'static [Capability]) -> Goal {
        Goal { needs, ..self }
    }

    /// The same goal, if it takes the Raft log or other means of a simulated world.
    const fn simulated(self) -> Goal {
        self.needing(&[Capability::VirtualTime])
    }

    /// The same goal, if only the members' internals show it.
    const fn inside(self) -> Goal {
        self.needing(&[Capability::Internals])
    }
}

const fn goal(
    name: &'static str,
    meaning: &'static str,
    moment: fn(&Evidence<'_>) -> Option<Time>,
) -> Goal {
    Goal { name, meaning, needs: &[], moment }
}

/// The goals of 0.2.0 that a state has replaced. Profiles may still name them.
pub(super) const COVERED: [(&str, &str); 11] = [
    ("compaction-in-cut", "compaction"),
    ("conf-change", "membership-change"),
    ("defragmented", "defragmentation"),
    ("entries-overwritten", "uncommitted-tail"),
    ("hung-leader-replaced", "disk-fault"),
    ("leader-changed-in-cut", "minority-leader"),
    ("leader-stepped-down", "minority-leader"),
    ("log-applied-again", "restart"),
    ("pre-vote-failed", "election"),
    ("snapshot-installed", "snapshot-transfer"),
    ("watched-across-snapshot", "snapshot-transfer"),
];

/// All goals.
pub const GOALS: &[Goal] = &[
    goal("two-leaders", "two members acted as leader at once, in different terms", two_leaders),
    goal(
        "stale-leader-asked",
        "a client sent a request to a deposed leader",
        stale_leader_requested,
    ),
    goal("stale-leader-wrote", "a client wrote through a deposed leader", stale_write),
    goal("split-vote", "two members campaigned in a term that nobody won", split_vote).inside(),
    goal("power-loss-of-all", "all members lost their power at once", power_loss_of_all)
        .needing(&[Capability::PowerLoss]),
    goal("entries-lost-at-restart", "a member restarted with a shorter raft log", lost_at_restart)
        .inside(),
    goal("torn-tail-repaired", "a member truncated the torn tail of its log", torn_tail).inside(),
    goal("disk-ended-a-member", "a member exited because its disk failed", disk_ended),
    goal(
        "conf-changes-in-succession",
        "a configuration change was requested while another was pending",
        changes_in_succession,
    ),
    goal("learner-promoted", "a learner became a voter", learner_promoted),
    goal("learner-not-ready", "a lagging learner was refused promotion", learner_not_ready),
    goal("proposal-dropped", "raft dropped a proposal", proposal_dropped),
    goal("leader-lost-in-flight", "a request failed because the leader changed", leader_lost),
    goal("request-timed-out", "a request timed out at a member", timed_out),
    goal("unknown-applied", "a write of unknown outcome took effect", unknown_applied).simulated(),
    goal("unknown-lost", "a write of unknown outcome never took effect", unknown_lost).inside(),
    goal("applied-after-timeout", "a write took effect after its client gave up", applied_late)
        .simulated(),
    goal("txn-else", "a transaction took its else branch", txn_else),
    goal("txn-then", "a transaction with conditions took its then branch", txn_then),
    goal("read-compacted", "a read asked for a revision that was compacted", read_compacted),
    goal("read-future", "a read asked for a future revision", read_future),
    goal("compaction-met-watch", "a watch was canceled by a compaction", compaction_met_watch),
    goal("watch-fragmented", "the events of a revision came in fragments", watch_fragmented),
    goal("compacted-by-itself", "the leader compacted history automatically", compacts_itself)
        .simulated(),
    goal("alarm-raised", "a member raised an alarm by itself", alarm_raised).simulated(),
    goal(
        "wrong-watch-in-company",
        "an invalid watch shared its stream with one that received events",
        wrong_in_company,
    ),
    goal("watch-progress", "an idle watch got a progress notification", watch_progress),
    goal("watch-leaderless", "a watch ended because its member had no leader", watch_leaderless),
    goal("large-value", "a value of more than a megabyte was written", large_value),
    goal("lease-expired", "a lease expired", lease_expired).simulated(),
    goal(
        "lease-expired-unrenewed",
        "a lease expired after its renewal failed",
        lease_expired_unrenewed,
    )
    .simulated(),
    goal("lease-expiry-takes-keys", "a key went away with its lease", lease_takes_keys).inside(),
    goal("lease-outlived-leader", "a lease was renewed under two leaders", lease_outlived_leader),
    goal("stale-serializable-read", "a serializable read saw an old revision", stale_serializable),
    goal("write-race", "two clients wrote a key at the same time", write_race),
    goal(
        "transfer-abandoned",
        "a member received only part of a raft snapshot",
        subjects::transfer_abandoned,
    )
    .inside(),
    goal(
        "round-lingered",
        "a member delayed a ReadIndex request to batch more reads",
        subjects::round_lingered,
    )
    .inside(),
    goal(
        "posts-only",
        "a follower without raft streams kept up through HTTP POSTs",
        subjects::posts_only,
    )
    .inside(),
    goal(
        "append-window-full",
        "a leader reached its limit of in-flight appends to a follower",
        subjects::window_full,
    )
    .inside(),
    goal("member-replaced", "a member was added after one was removed", subjects::member_replaced),
    goal(
        "conf-changes-in-a-second",
        "the voters changed twice within a second",
        subjects::changes_in_a_second,
    ),
    goal("single-voter-left", "removals left one voter", subjects::single_voter_left).inside(),
    goal(
        "unsafe-change-refused",
        "a membership change was refused because it would endanger the quorum",
        subjects::unsafe_change_refused,
    ),
    goal(
        "transfer-timed-out",
        "a leadership transfer did not complete",
        subjects::transfer_timed_out,
    ),
    goal(
        "term-raised-alone",
        "a candidate without pre-vote campaigned again",
        subjects::term_raised_alone,
    ),
    goal("messages-reordered", "a raft message overtook another", subjects::messages_reordered)
        .inside(),
    goal(
        "lease-checkpointed",
        "a leader checkpointed the remaining TTL of leases",
        subjects::lease_checkpointed,
    )
    .simulated(),
    goal("range-streamed", "a range was read in chunks", subjects::range_streamed)
        .needing(&[Capability::RangeStream]),
    goal("request-denied", "a request lacked permission", subjects::request_denied).simulated(),
    goal(
        "request-outdated",
        "users or roles changed while a request was in flight",
        subjects::request_outdated,
    )
    .simulated(),
    goal(
        "right-revoked",
        "a user lost a role, or a role lost a permission",
        subjects::right_revoked,
    )
    .simulated(),
    goal(
        "lock-handed-over",
        "a call of the lock or election service waited for a release",
        subjects::lock_handed_over,
    )
    .simulated(),
    goal(
        "read-delayed",
        "a linearizable read succeeded after half a second or more",
        subjects::read_delayed,
    ),
    goal(
        "overloaded",
        "a member refused writes because it was behind in applying",
        subjects::overloaded,
    )
    .inside(),
    goal("downgrade-refused", "a downgrade was refused", subjects::downgrade_refused).simulated(),
    goal("downgraded", "a downgrade was enabled, and members were restarted", subjects::downgraded)
        .inside(),
    goal("forced", "a member served after --force-new-cluster", subjects::forced).simulated(),
    goal(
        "hash-after-compaction",
        "a member answered HashKV after a compaction",
        subjects::hash_after_compaction,
    ),
    goal(
        "hash-beside-write",
        "a write was in flight during a HashKV request",
        subjects::hash_beside_write,
    ),
    goal("pre-vote-tied", "two members asked for pre-votes at once", subjects::pre_vote_tied),
    goal(
        "snapshot-unused",
        "a member did not install a snapshot that it was sent",
        subjects::snapshot_unused,
    )
    .inside(),
    goal(
        "short-log-refused",
        "a member exited because its log lacked entries",
        subjects::short_log,
    )
    .simulated(),
    goal(
        "lease-asked-at-once",
        "a lease was renewed or inspected within 100 ms of its grant",
        subjects::lease_asked_at_once,
    ),
    goal("start-refused", "a member refused to start with wrong flags", subjects::start_refused)
        .simulated(),
    goal("restored", "a cluster served from a restored snapshot", subjects::restored)
        .needing(&[Capability::Backups]),
];

/// The goals that a run reached, in the table's order, each with its first moment.
pub fn reached(run: &RunRecord) -> Vec<(&'static str, Time)> {
    let evidence = Evidence::new(run);
    let is_opaque = run.internals.is_inferred
        || run.environment.as_ref().is_some_and(|it| !it.servers.is_empty())
            && run.internals.committed.is_empty();
    let visible =
        GOALS.iter().filter(|it| !(is_opaque && it.needs.contains(&Capability::Internals)));
    visible.filter_map(|goal| Some((goal.name, (goal.moment)(&evidence)?))).collect()
}

fn two_leaders(it: &Evidence<'_>) -> Option<Time> {
    it.succession(|old, new| old.holds(new.from))
}

fn stale(it: &Evidence<'_>, operation: &Operation) -> bool {
    let at = operation.invoked;
    let is_led =
        |leadership: &&Leadership| leadership.member == operation.member && leadership.holds(at);
    it.leaderships.iter().filter(is_led).any(|leadership| {
        it.leaderships.iter().any(|other| other.term > leadership.term && other.from <= at)
    })
}

fn stale_leader_requested(it: &Evidence<'_>) -> Option<Time> {
    it.invocation(|operation| stale(it, operation))
}

fn stale_write(it: &Evidence<'_>) -> Option<Time> {
    it.invocation(|operation| operation.call.is_write() && stale(it, operation))
}

fn split_vote(it: &Evidence<'_>) -> Option<Time> {
    let mut candidates = BTreeMap::new();
    let split = it.run.internals.votes.iter().find(|vote| {
        let first = *candidates.entry((vote.cluster, vote.term)).or_insert(vote.candidate);
        first != vote.candidate && !it.is_led(vote.cluster, vote.term)
    });
    split.map(|vote| vote.at)
}

fn power_loss_of_all(evidence: &Evidence<'_>) -> Option<Time> {
    let losses = &evidence.facts().processes.power_losses;
    let mut instants = losses.chunk_by(|(at, _), (next, _)| at == next);
    Some(instants.find(|hosts| hosts.len() == evidence.run.history.members.len())?[0].0)
}

fn lost_at_restart(it: &Evidence<'_>) -> Option<Time> {
    let (_, after) = it.restarts().find(|(before, after)| after.last_index < before.last_index)?;
    Some(after.at)
}

fn torn_tail(it: &Evidence<'_>) -> Option<Time> {
    it.run.internals.repairs.first().map(|repair| repair.at)
}

fn disk_ended(it: &Evidence<'_>) -> Option<Time> {
    Some(it.run.history.own_exits().find(|exit| exits::exemption(exit).is_some())?.at)
}

fn changes_in_succession(it: &Evidence<'_>) -> Option<Time> {
    let mut until = Time::ZERO;
    let mut changes = it.operations().filter(|operation| operation.call.is_membership_change());
    changes.find_map(|operation| {
        let is_under_way = operation.invoked < until;
        until = until.max(operation.completed);
        is_under_way.then_some(operation.invoked)
    })
}

fn learner_promoted(it: &Evidence<'_>) -> Option<Time> {
    it.success(|operation, _| matches!(operation.call, Call::MemberPromote { .. }))
}

fn learner_not_ready(it: &Evidence<'_>) -> Option<Time> {
    it.error(&["can only promote a learner member which is in sync with leader"])
}

/// The first commit of a matching call that a member proposed on its own, without a client.
fn own_proposal(it: &Evidence<'_>, predicate: fn(&Call) -> bool) -> Option<Time> {
    it.commit(|entry| {
        entry.op.is_none() && matches!(&entry.command, Command::Client(call) if predicate(call))
    })
}

fn compacts_itself(it: &Evidence<'_>) -> Option<Time> {
    own_proposal(it, |call| matches!(call, Call::Compact { .. }))
}

fn alarm_raised(it: &Evidence<'_>) -> Option<Time> {
    own_proposal(it, |call| matches!(call, Call::AlarmRaise(_)))
}

fn wrong_in_company(it: &Evidence<'_>) -> Option<Time> {
    let with_events = it.run.history.watched.iter().filter(|it| !it.message.events.is_empty());
    let reported: BTreeSet<_> = with_events.map(|watched| watched.op).collect();
    let shared = || {
        it.operations().filter_map(|operation| match &operation.call {
            Call::Watch(watch) if watch.stream > 0 => Some((operation, watch)),
            _ => None,
        })
    };
    let mut invalid = shared().filter(|(_, watch)| {
        let has_end = !watch.range_end.is_empty() && *watch.range_end.0 != [0];
        watch.start_revision < 0 || has_end && watch.range_end <= watch.key
    });
    let (wrong, _) = invalid.find(|(wrong, watch)| {
        shared().any(|(right, other)| {
            (right.member, other.stream) == (wrong.member, watch.stream)
                && right.invoked < wrong.invoked
                && wrong.invoked < right.completed
                && reported.contains(&right.id)
        })
    })?;
    Some(wrong.invoked)
}

fn proposal_dropped(it: &Evidence<'_>) -> Option<Time> {
    it.error(&["raft proposal dropped"])
}

fn leader_lost(it: &Evidence<'_>) -> Option<Time> {
    it.error(&["leader changed", "previous leader failure"])
}

fn timed_out(it: &Evidence<'_>) -> Option<Time> {
    it.error(&["etcdserver: request timed out"])
}

fn is_unknown(operation: &Operation) -> bool {
    matches!(operation.outcome, None | Some(Outcome::Unknown(_)))
}

fn unknown_applied(it: &Evidence<'_>) -> Option<Time> {
    it.invocation(|operation| is_unknown(operation) && it.committed_at(operation.id).is_some())
}

fn unknown_lost(it: &Evidence<'_>) -> Option<Time> {
    it.invocation(|operation| {
        let is_write = operation.call.is_write();
        is_write && is_unknown(operation) && it.committed_at(operation.id).is_none()
    })
}

fn applied_late(it: &Evidence<'_>) -> Option<Time> {
    it.invocation(|operation| {
        it.committed_at(operation.id).is_some_and(|at| at > operation.completed)
    })
}

fn txn_else(it: &Evidence<'_>) -> Option<Time> {
    it.success(|_, reply| matches!(&reply.body, Body::Txn(txn) if !txn.succeeded))
}

fn txn_then(it: &Evidence<'_>) -> Option<Time> {
    it.success(|operation, reply| match (&operation.call, &reply.body) {
        (Call::Txn(txn), Body::Txn(reply)) => reply.succeeded && !txn.compare.is_empty(),
        _ => false,
    })
}

fn read_compacted(it: &Evidence<'_>) -> Option<Time> {
    it.error(&["required revision has been compacted"])
}

fn read_future(it: &Evidence<'_>) -> Option<Time> {
    it.error(&["required revision is a future revision"])
}

fn compaction_met_watch(it: &Evidence<'_>) -> Option<Time> {
    it.watch_message(|message| message.canceled && message.compact_revision > 0)
}

fn watch_fragmented(it: &Evidence<'_>) -> Option<Time> {
    it.watch_message(|message| message.fragment)
}

fn watch_progress(it: &Evidence<'_>) -> Option<Time> {
    it.watch_message(|message| message.progress)
}

fn watch_leaderless(it: &Evidence<'_>) -> Option<Time> {
    it.invocation(|operation| {
        let is_refused =
            matches!(&operation.outcome, Some(Outcome::Fail(text)) if text.contains("no leader"));
        is_refused && matches!(operation.call, Call::Watch(_))
    })
}

fn large_value(it: &Evidence<'_>) -> Option<Time> {
    it.success(|it, _| matches!(&it.call, Call::Put(put) if put.value.0.len() > 1 << 20))
}

fn lease_expired(it: &Evidence<'_>) -> Option<Time> {
    it.commit(|entry| matches!(entry.command, Command::LeaseExpired { .. }))
}

fn lease_expired_unrenewed(it: &Evidence<'_>) -> Option<Time> {
    let mut failed = BTreeMap::new();
    for operation in it.operations().filter(|it| !matches!(it.outcome, Some(Outcome::Ok(_)))) {
        if let Call::LeaseKeepAlive { id } = operation.call {
            failed.entry(id).or_insert(operation.invoked);
        }
    }
    it.commit(|entry| match entry.command {
        Command::LeaseExpired { id } => {
            failed.get(&id).is_some_and(|requested| *requested < entry.at)
        }
        _ => false,
    })
}

fn lease_takes_keys(it: &Evidence<'_>) -> Option<Time> {
    // A revocation that takes keys with it is the only internal entry that moves the revision.
    let expiries: Vec<u64> = it
        .run
        .internals
        .committed
        .iter()
        .filter(|entry| matches!(entry.command, Command::LeaseExpired { .. }))
        .map(|entry| entry.index)
        .collect();
    it.application(|before, after| {
        after.index == before.index + 1
            && after.revision > before.revision
            && expiries.binary_search(&after.index).is_ok()
    })
}

fn lease_outlived_leader(it: &Evidence<'_>) -> Option<Time> {
    let mut terms = BTreeMap::new();
    it.success(|_, reply| match reply.body {
        Body::LeaseKeepAlive { id, ttl_s } if ttl_s > 0 => {
            let term = reply.header.raft_term;
            *terms.entry(id).or_insert(term) < term
        }
        _ => false,
    })
}

fn stale_serializable(it: &Evidence<'_>) -> Option<Time> {
    let mut newest = (Time::ZERO, 0);
    let mut seen: Vec<(Time, i64)> = Vec::new();
    for operation in it.operations() {
        if let Some(Outcome::Ok(reply)) = &operation.outcome
            && operation.call.is_write()
        {
            seen.push((operation.completed, reply.header.revision));
        }
    }
    seen.sort_unstable();
    let mut written = seen.into_iter().peekable();
    it.success(|operation, reply| {
        while let Some(next) = written.next_if(|(at, _)| *at < operation.invoked) {
            newest = (next.0, next.1.max(newest.1));
        }
        let is_serializable = matches!(&operation.call, Call::Range(range) if range.serializable);
        is_serializable && reply.header.revision < newest.1
    })
}

fn write_race(it: &Evidence<'_>) -> Option<Time> {
    let puts = it.operations().filter_map(|operation| match &operation.call {
        Call::Put(put) => Some((&put.key, operation)),
        _ => None,
    });
    let mut last: BTreeMap<_, Time> = BTreeMap::new();
    puts.into_iter().find_map(|(key, operation)| {
        let ends = last.entry(key).or_insert(Time::ZERO);
        let races = *ends > operation.invoked;
        *ends = (*ends).max(operation.completed);
        races.then_some(operation.invoked)
    })
}
