//! Coverage goals are conditions that a good sweep sometimes reaches. A coverage goal that no seed
//! reaches shows a gap in the tests. Coverage goals do not affect verdicts.
//!
//! To add one, add an entry to `GOALS`. Its function returns the time at which a run first reached
//! the condition.

mod evidence;
mod subjects;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use detsim_language::capability::Capability;
use detsim_record::{
    Body, Call, Command, Leadership, Operation, Outcome, RaftRole, RunRecord, Time,
};
use detsim_spec::exits;
use detsim_spec::model::Refusal;

use self::evidence::{Evidence, pairs};

/// A coverage goal: a condition that some runs of a sweep should reach.
#[derive(Clone, Copy, Debug)]
pub struct Goal {
    /// The name, as profiles and reports use it.
    pub name: &'static str,
    /// A description of the condition.
    pub meaning: &'static str,
    /// The capabilities that a world needs to reach the condition, and to observe it.
    pub needs: &'static [Capability],
    /// Finds the time at which a run first reached the condition.
    moment: fn(&Evidence<'_>) -> Option<Time>,
}

impl Goal {
    /// Sets the capabilities that the goal needs, in place of any earlier ones.
    const fn needing(self, needs: &'static [Capability]) -> Goal {
        Goal { needs, ..self }
    }

    /// Marks a coverage goal that needs a simulated world, for example for its Raft log.
    const fn needing_simulation(self) -> Goal {
        self.needing(&[Capability::VirtualTime])
    }

    /// Marks a coverage goal that only the members' internals show.
    const fn needing_internals(self) -> Goal {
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

/// The coverage goals of 0.2.0 that are gone, each with the state that replaces it. Profiles may
/// still name them.
pub(super) const REPLACED_GOALS: [(&str, &str); 11] = [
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

/// All coverage goals.
pub const GOALS: &[Goal] = &[
    goal("two-leaders", "two members acted as leader at once, in different terms", two_leaders),
    goal("stale-leader-asked", "a client sent a request to a deposed leader", |run| {
        run.invocation(|operation| goes_to_deposed_leader(run, operation))
    }),
    goal("stale-leader-wrote", "a client wrote through a deposed leader", |run| {
        run.invocation(|operation| {
            operation.call.is_write() && goes_to_deposed_leader(run, operation)
        })
    }),
    goal("split-vote", "two members campaigned in a term that nobody won", split_vote)
        .needing_internals(),
    goal("power-loss-of-all", "all members lost their power at once", power_loss_of_all)
        .needing(&[Capability::PowerLoss]),
    goal("entries-lost-at-restart", "a member restarted with a shorter raft log", lost_at_restart)
        .needing_internals(),
    goal("torn-tail-repaired", "a member truncated the torn tail of its log", |run| {
        run.record.internals.repairs.first().map(|repair| repair.at)
    })
    .needing_internals(),
    goal("disk-ended-a-member", "a member exited because its disk failed", |run| {
        Some(run.record.history.own_exits().find(|exit| exits::exemption(exit).is_some())?.at)
    }),
    goal(
        "conf-changes-in-succession",
        "a configuration change was requested while another was pending",
        changes_in_succession,
    ),
    goal("learner-promoted", "a learner became a voter", |run| {
        run.success(|operation, _| matches!(operation.call, Call::MemberPromote { .. }))
    }),
    goal("learner-not-ready", "a lagging learner was refused promotion", |run| {
        run.error(&["can only promote a learner member which is in sync with leader"])
    }),
    goal("proposal-dropped", "raft dropped a proposal", |run| {
        run.error(&["raft proposal dropped"])
    }),
    goal("leader-lost-in-flight", "a request failed because the leader changed", |run| {
        run.error(&["leader changed", "previous leader failure"])
    }),
    goal("request-timed-out", "a request timed out at a member", |run| {
        run.error(&["etcdserver: request timed out"])
    }),
    goal("unknown-applied", "a write of unknown outcome took effect", |run| {
        run.invocation(|operation| {
            is_unknown(operation) && run.committed_at(operation.id).is_some()
        })
    })
    .needing_simulation(),
    goal("unknown-lost", "a write of unknown outcome never took effect", unknown_lost)
        .needing_internals(),
    goal("applied-after-timeout", "a write took effect after its client gave up", |run| {
        run.invocation(|operation| {
            run.committed_at(operation.id).is_some_and(|at| at > operation.completed)
        })
    })
    .needing_simulation(),
    goal("txn-else", "a transaction took its else branch", |run| {
        run.success(|_, reply| matches!(&reply.body, Body::Txn(txn) if !txn.succeeded))
    }),
    goal("txn-then", "a transaction with conditions took its then branch", |run| {
        run.success(|operation, reply| match (&operation.call, &reply.body) {
            (Call::Txn(txn), Body::Txn(reply)) => reply.succeeded && !txn.compare.is_empty(),
            _ => false,
        })
    }),
    goal("read-compacted", "a read asked for a revision that was compacted", |run| {
        run.refused_read(Refusal::Compacted)
    }),
    goal("read-future", "a read asked for a future revision", |run| {
        run.refused_read(Refusal::FutureRevision)
    }),
    goal("compaction-met-watch", "a watch was canceled by a compaction", |run| {
        run.watch_message(|message| message.canceled && message.compact_revision > 0)
    }),
    goal("watch-fragmented", "the events of a revision came in fragments", |run| {
        run.watch_message(|message| message.fragment)
    }),
    goal("compacted-by-itself", "the leader compacted history automatically", |run| {
        own_proposal(run, |call| matches!(call, Call::Compact { .. }))
    })
    .needing_simulation(),
    goal("alarm-raised", "a member raised an alarm by itself", |run| {
        own_proposal(run, |call| matches!(call, Call::AlarmRaise(_)))
    })
    .needing_simulation(),
    goal(
        "wrong-watch-in-company",
        "an invalid watch shared its stream with one that received events",
        invalid_watch_on_shared_stream,
    ),
    goal("watch-progress", "an idle watch got a progress notification", |run| {
        run.watch_message(|message| message.progress)
    }),
    goal("watch-leaderless", "a watch ended because its member had no leader", watch_leaderless),
    goal("large-value", "a value of more than a megabyte was written", |run| {
        run.success(|op, _| matches!(&op.call, Call::Put(put) if put.value.0.len() > 1 << 20))
    }),
    goal("lease-expired", "a lease expired", |run| {
        run.commit(|entry| matches!(entry.command, Command::LeaseExpired { .. }))
    })
    .needing_simulation(),
    goal(
        "lease-expired-unrenewed",
        "a lease expired after its renewal failed",
        lease_expired_unrenewed,
    )
    .needing_simulation(),
    goal("lease-expiry-takes-keys", "a key was deleted when its lease expired", lease_takes_keys)
        .needing_internals(),
    goal("lease-outlived-leader", "a lease was renewed under two leaders", lease_outlived_leader),
    goal("stale-serializable-read", "a serializable read saw an old revision", stale_serializable),
    goal("write-race", "two clients wrote a key at the same time", write_race),
    goal("transfer-abandoned", "a member received only part of a raft snapshot", |run| {
        run.sample(|sample| sample.paths.abandoned_transfers > 0)
    })
    .needing_internals(),
    goal("round-lingered", "a member delayed a ReadIndex request to batch more reads", |run| {
        run.sample(|sample| sample.paths.lingered > 0)
    })
    .needing_internals(),
    goal(
        "posts-only",
        "a follower without Raft streams kept up through HTTP POSTs",
        subjects::posts_only,
    )
    .needing_internals(),
    goal(
        "append-window-full",
        "a leader reached its limit of in-flight appends to a follower",
        subjects::window_full,
    )
    .needing_internals(),
    goal("member-replaced", "a member was added after one was removed", subjects::member_replaced),
    goal(
        "conf-changes-in-a-second",
        "the voters changed twice within a second",
        subjects::changes_in_a_second,
    ),
    goal("single-voter-left", "removals left one voter", subjects::single_voter_left)
        .needing_internals(),
    goal(
        "unsafe-change-refused",
        "a membership change was refused because it would endanger the quorum",
        |run| run.error(&["unhealthy cluster"]),
    ),
    goal("transfer-timed-out", "a leadership transfer did not complete", |run| {
        run.invocation(|operation| {
            matches!(operation.call, Call::MoveLeader { .. })
                && matches!(operation.outcome, Some(Outcome::Unknown(_)))
        })
    }),
    goal("term-raised-alone", "a candidate without pre-vote campaigned again", |run| {
        run.raft_step(|before, after| {
            (before.role, after.role) == (RaftRole::Candidate, RaftRole::Candidate)
                && before.term < after.term
        })
    }),
    goal("messages-reordered", "a raft message overtook another", subjects::messages_reordered)
        .needing_internals(),
    goal("lease-checkpointed", "a leader checkpointed the remaining TTL of leases", |run| {
        run.commit(|entry| matches!(entry.command, Command::LeaseCheckpoints(_)))
    })
    .needing_simulation(),
    goal("range-streamed", "a range was read in chunks", |run| {
        run.success(|operation, _| matches!(&operation.call, Call::Range(range) if range.streamed))
    })
    .needing(&[Capability::RangeStream]),
    goal("request-denied", "a request lacked permission", |run| run.error(&["permission denied"]))
        .needing_simulation(),
    goal("request-outdated", "users or roles changed while a request was in flight", |run| {
        run.error(&["revision of auth store is old"])
    })
    .needing_simulation(),
    goal(
        "right-revoked",
        "a user lost a role, or a role lost a permission",
        subjects::right_revoked,
    )
    .needing_simulation(),
    goal(
        "lock-handed-over",
        "a call of the lock or election service waited for a release",
        subjects::lock_handed_over,
    )
    .needing_simulation(),
    goal(
        "read-delayed",
        "a linearizable read succeeded after half a second or more",
        subjects::read_delayed,
    ),
    goal("overloaded", "a member refused writes because it was behind in applying", |run| {
        run.error(&["too many requests"])
    })
    .needing_internals(),
    goal("downgrade-refused", "a downgrade was refused", |run| {
        run.error(&["invalid downgrade target", "downgrade job in progress"])
    })
    .needing_simulation(),
    goal("downgraded", "a downgrade was enabled, and members were restarted", subjects::downgraded)
        .needing_internals(),
    goal("forced", "a member served after --force-new-cluster", subjects::forced)
        .needing_simulation(),
    goal("hash-after-compaction", "a member answered HashKV after a compaction", |run| {
        run.success(|_, reply| matches!(reply.body, Body::HashKv { compact_revision: 1.., .. }))
    }),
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
    .needing_internals(),
    goal("short-log-refused", "a member exited because its log lacked entries", |run| {
        Some(run.record.history.exits.iter().find(|exit| exit.reason.contains("[lastIndex("))?.at)
    })
    .needing_simulation(),
    goal(
        "lease-asked-at-once",
        "a lease was renewed or inspected within 100 ms of its grant",
        subjects::lease_asked_at_once,
    ),
    goal("start-refused", "a member refused to start with wrong flags", |run| {
        Some(run.record.history.exits.iter().find(|exit| exit.expected)?.at)
    })
    .needing_simulation(),
    goal("restored", "a cluster served from a restored snapshot", subjects::restored)
        .needing(&[Capability::Backups]),
];

/// The coverage goals that a run has reached, in the order of [`GOALS`]. Each has the time at which
/// it was first reached.
pub fn reached(run: &RunRecord) -> Vec<(&'static str, Time)> {
    let evidence = Evidence::new(run);
    // Without the members' internals, a goal such as `unknown-lost` would seem to be reached.
    let has_servers = run.environment.as_ref().is_some_and(|known| !known.servers.is_empty());
    let is_opaque = run.internals.is_inferred || has_servers && run.internals.committed.is_empty();
    let visible =
        GOALS.iter().filter(|goal| !(is_opaque && goal.needs.contains(&Capability::Internals)));
    visible.filter_map(|goal| Some((goal.name, (goal.moment)(&evidence)?))).collect()
}

fn two_leaders(run: &Evidence<'_>) -> Option<Time> {
    run.leaderships.iter().filter_map(|leadership| deposed_at(run, leadership)).min()
}

fn goes_to_deposed_leader(run: &Evidence<'_>, operation: &Operation) -> bool {
    run.leaderships.iter().any(|leadership| {
        leadership.member == operation.member
            && leadership.holds(operation.invoked)
            && deposed_at(run, leadership).is_some_and(|deposed| deposed <= operation.invoked)
    })
}

/// When the cluster first elected a leader of a later term while `old` still acted as leader. The
/// terms of another cluster do not count, because terms start again after a restore.
fn deposed_at(run: &Evidence<'_>, old: &Leadership) -> Option<Time> {
    let deposes = |new: &&Leadership| {
        new.cluster == old.cluster && new.term > old.term && old.holds(new.from)
    };
    Some(run.leaderships.iter().find(deposes)?.from)
}

fn split_vote(run: &Evidence<'_>) -> Option<Time> {
    let mut candidates = BTreeMap::new();
    let split = run.record.internals.votes.iter().find(|vote| {
        let first = *candidates.entry((vote.cluster, vote.term)).or_insert(vote.candidate);
        first != vote.candidate && !run.is_led(vote.cluster, vote.term)
    });
    split.map(|vote| vote.at)
}

/// Every host of the run counts, so a spare host that keeps its power hides this goal.
fn power_loss_of_all(evidence: &Evidence<'_>) -> Option<Time> {
    let losses = &evidence.facts().processes.power_losses;
    let mut instants = losses.chunk_by(|(at, _), (next, _)| at == next);
    let (at, _) = instants.find(|hosts| hosts.len() == evidence.record.history.members.len())?[0];
    Some(at)
}

fn lost_at_restart(run: &Evidence<'_>) -> Option<Time> {
    let (_, after) = run.restarts().find(|(before, after)| after.last_index < before.last_index)?;
    Some(after.at)
}

fn changes_in_succession(run: &Evidence<'_>) -> Option<Time> {
    let mut until = Time::ZERO;
    let mut changes = run.operations().filter(|operation| operation.call.is_membership_change());
    changes.find_map(|operation| {
        let is_under_way = operation.invoked < until;
        until = until.max(operation.completed);
        is_under_way.then_some(operation.invoked)
    })
}

/// The first commit of a matching call that a member proposed on its own, without a client.
fn own_proposal(run: &Evidence<'_>, predicate: fn(&Call) -> bool) -> Option<Time> {
    run.commit(|entry| {
        entry.op.is_none() && matches!(&entry.command, Command::Client(call) if predicate(call))
    })
}

fn invalid_watch_on_shared_stream(run: &Evidence<'_>) -> Option<Time> {
    let with_events =
        run.record.history.watched.iter().filter(|watched| !watched.message.events.is_empty());
    let reported: BTreeSet<_> = with_events.map(|watched| watched.op).collect();
    let shared = || {
        run.operations().filter_map(|operation| match &operation.call {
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

fn is_unknown(operation: &Operation) -> bool {
    matches!(operation.outcome, None | Some(Outcome::Unknown(_)))
}

fn unknown_lost(run: &Evidence<'_>) -> Option<Time> {
    run.invocation(|operation| {
        let is_write = operation.call.is_write();
        is_write && is_unknown(operation) && run.committed_at(operation.id).is_none()
    })
}

fn watch_leaderless(run: &Evidence<'_>) -> Option<Time> {
    run.invocation(|operation| {
        let is_refused =
            operation.outcome.as_ref().is_some_and(|outcome| outcome.failed_with("no leader"));
        is_refused && matches!(operation.call, Call::Watch(_))
    })
}

fn lease_expired_unrenewed(run: &Evidence<'_>) -> Option<Time> {
    let mut failed = BTreeMap::new();
    for operation in run.operations().filter(|operation| operation.reply().is_none()) {
        if let Call::LeaseKeepAlive { id } = operation.call {
            failed.entry(id).or_insert(operation.invoked);
        }
    }
    run.commit(|entry| match entry.command {
        Command::LeaseExpired { id } => {
            failed.get(&id).is_some_and(|requested| *requested < entry.at)
        }
        _ => false,
    })
}

/// An expiry advances the revision only if the lease has keys.
fn lease_takes_keys(run: &Evidence<'_>) -> Option<Time> {
    let internals = &run.record.internals;
    let mut expiries = BTreeSet::new();
    for entry in &internals.committed {
        if let Command::LeaseExpired { .. } = entry.command {
            expiries.insert((entry.cluster, entry.index));
        }
    }
    let mut steps = pairs(&internals.applied, |applied| applied.member);
    let (_, expiry) = steps.find(|(before, after)| {
        after.index == before.index + 1
            && after.revision > before.revision
            && expiries.contains(&(after.cluster, after.index))
    })?;
    Some(expiry.at)
}

fn lease_outlived_leader(run: &Evidence<'_>) -> Option<Time> {
    let mut terms = BTreeMap::new();
    run.success(|_, reply| match reply.body {
        Body::LeaseKeepAlive { id, ttl_s } if ttl_s > 0 => {
            let term = reply.header.raft_term;
            *terms.entry(id).or_insert(term) < term
        }
        _ => false,
    })
}

fn stale_serializable(run: &Evidence<'_>) -> Option<Time> {
    let writes = run.operations().filter(|operation| operation.call.is_write());
    let mut seen = Vec::from_iter(
        writes.filter_map(|write| Some((write.completed, write.reply()?.header.revision))),
    );
    seen.sort_unstable();
    let mut newest = 0;
    let mut written = seen.into_iter().peekable();
    run.success(|operation, reply| {
        while let Some((_, revision)) = written.next_if(|(at, _)| *at < operation.invoked) {
            newest = revision.max(newest);
        }
        let is_serializable = matches!(&operation.call, Call::Range(range) if range.serializable);
        is_serializable && reply.header.revision < newest
    })
}

/// Finds two overlapping puts of one key.
fn write_race(run: &Evidence<'_>) -> Option<Time> {
    let mut last: BTreeMap<_, Time> = BTreeMap::new();
    run.operations().find_map(|operation| {
        let Call::Put(put) = &operation.call else { return None };
        let ends = last.entry(&put.key).or_default();
        let races = *ends > operation.invoked;
        *ends = operation.completed.max(*ends);
        races.then_some(operation.invoked)
    })
}
