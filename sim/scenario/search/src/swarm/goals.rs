//! Coverage goals are conditions that a good sweep sometimes reaches. A coverage goal that no seed
//! reaches shows a gap in the tests. Coverage goals do not affect verdicts.
//!
//! To add one, add an entry to `GOALS`. Its function returns the time at which a run first reached
//! the condition. A function of more than a few lines goes into the module of its topic.

mod clients;
mod evidence;
mod operators;
mod raft;
#[cfg(test)]
mod tests;

use detsim_language::capability::Capability;
use detsim_record::{Body, Call, Command, Outcome, RunRecord, Time};
use detsim_spec::exits;
use detsim_spec::model::Refusal;

use self::evidence::Evidence;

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

/// All coverage goals, by topic.
pub const GOALS: &[Goal] = &[
    // Leaders and elections.
    goal(
        "two-leaders",
        "two members acted as leader at once, in different terms",
        raft::two_leaders,
    ),
    goal("stale-leader-asked", "a client sent a request to a deposed leader", |run| {
        run.invocation(|operation| raft::goes_to_deposed_leader(run, operation))
    }),
    goal("stale-leader-wrote", "a client wrote through a deposed leader", |run| {
        run.invocation(|operation| {
            operation.call.is_write() && raft::goes_to_deposed_leader(run, operation)
        })
    }),
    goal("split-vote", "two members campaigned in a term that nobody won", raft::split_vote)
        .needing_internals(),
    goal("pre-vote-tied", "two members asked for pre-votes at once", raft::pre_vote_tied),
    goal(
        "term-raised-alone",
        "a candidate without pre-vote campaigned again",
        raft::term_raised_alone,
    ),
    goal("transfer-timed-out", "a leadership transfer did not complete", |run| {
        run.invocation(|operation| {
            matches!(operation.call, Call::MoveLeader { .. })
                && matches!(operation.outcome, Some(Outcome::Unknown(_)))
        })
    }),
    // Disks and the log.
    goal("power-loss-of-all", "all members lost their power at once", raft::power_loss_of_all)
        .needing(&[Capability::PowerLoss]),
    goal(
        "entries-lost-at-restart",
        "a member restarted with a shorter raft log",
        raft::lost_at_restart,
    )
    .needing_internals(),
    goal("torn-tail-repaired", "a member truncated the torn tail of its log", |run| {
        run.record.internals.repairs.first().map(|repair| repair.at)
    })
    .needing_internals(),
    goal("disk-ended-a-member", "a member exited because its disk failed", |run| {
        Some(run.record.history.own_exits().find(|exit| exits::exemption(exit).is_some())?.at)
    }),
    goal("short-log-refused", "a member exited because its log lacked entries", |run| {
        // Such a member reports an index that "is out of range [lastIndex(N)]".
        Some(run.record.history.exits.iter().find(|exit| exit.reason.contains("[lastIndex("))?.at)
    })
    .needing_simulation(),
    // Raft messages and snapshots.
    goal("transfer-abandoned", "a member received only part of a raft snapshot", |run| {
        run.sample(|sample| sample.paths.abandoned_transfers > 0)
    })
    .needing_internals(),
    goal(
        "snapshot-unused",
        "a member did not install a snapshot that it was sent",
        raft::snapshot_unused,
    )
    .needing_internals(),
    goal("round-lingered", "a member delayed a ReadIndex request to batch more reads", |run| {
        run.sample(|sample| sample.paths.lingered > 0)
    })
    .needing_internals(),
    goal(
        "posts-only",
        "a follower without Raft streams kept up through HTTP POSTs",
        raft::posts_only,
    )
    .needing_internals(),
    goal(
        "append-window-full",
        "a leader reached its limit of in-flight appends to a follower",
        raft::window_full,
    )
    .needing_internals(),
    goal("messages-reordered", "a raft message overtook another", raft::messages_reordered)
        .needing_internals(),
    // Requests that fail, or whose outcome is unknown.
    goal("proposal-dropped", "raft dropped a proposal", |run| {
        run.error(&["raft proposal dropped"])
    }),
    goal("leader-lost-in-flight", "a request failed because the leader changed", |run| {
        run.error(&["leader changed", "previous leader failure"])
    }),
    goal("request-timed-out", "a request timed out at a member", |run| {
        run.error(&["etcdserver: request timed out"])
    }),
    goal("overloaded", "a member refused writes because it was behind in applying", |run| {
        run.error(&["too many requests"])
    })
    .needing_internals(),
    goal("unknown-applied", "a write of unknown outcome took effect", |run| {
        run.invocation(|operation| {
            operation.is_indefinite() && run.committed_at(operation.id).is_some()
        })
    })
    .needing_simulation(),
    goal("unknown-lost", "a write of unknown outcome never took effect", clients::unknown_lost)
        .needing_internals(),
    goal("applied-after-timeout", "a write took effect after its client gave up", |run| {
        run.invocation(|operation| {
            run.committed_at(operation.id).is_some_and(|at| at > operation.completed)
        })
    })
    .needing_simulation(),
    // Reads and writes.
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
    goal(
        "read-delayed",
        "a linearizable read succeeded after half a second or more",
        clients::read_delayed,
    ),
    goal(
        "stale-serializable-read",
        "a serializable read saw an old revision",
        clients::stale_serializable,
    ),
    goal("range-streamed", "a range was read in chunks", |run| {
        run.success(|operation, _| matches!(&operation.call, Call::Range(range) if range.streamed))
    })
    .needing(&[Capability::RangeStream]),
    goal("large-value", "a value of more than a megabyte was written", |run| {
        run.success(|op, _| matches!(&op.call, Call::Put(put) if put.value.0.len() > 1 << 20))
    }),
    goal("write-race", "two clients wrote a key at the same time", clients::write_race),
    // Watches.
    goal("compaction-met-watch", "a watch was canceled by a compaction", |run| {
        run.watch_message(|message| message.canceled && message.compact_revision > 0)
    }),
    goal("watch-fragmented", "the events of a revision came in fragments", |run| {
        run.watch_message(|message| message.fragment)
    }),
    goal(
        "wrong-watch-in-company",
        "an invalid watch shared its stream with one that received events",
        clients::invalid_watch_on_shared_stream,
    ),
    goal("watch-progress", "an idle watch got a progress notification", |run| {
        run.watch_message(|message| message.progress)
    }),
    goal(
        "watch-leaderless",
        "a watch ended because its member had no leader",
        clients::watch_leaderless,
    ),
    // Leases and locks.
    goal("lease-expired", "a lease expired", |run| {
        run.commit(|entry| matches!(entry.command, Command::LeaseExpired { .. }))
    })
    .needing_simulation(),
    goal(
        "lease-expired-unrenewed",
        "a lease expired after its renewal failed",
        clients::lease_expired_unrenewed,
    )
    .needing_simulation(),
    goal(
        "lease-expiry-takes-keys",
        "a key was deleted when its lease expired",
        clients::lease_takes_keys,
    )
    .needing_internals(),
    goal(
        "lease-outlived-leader",
        "a lease was renewed under two leaders",
        clients::lease_outlived_leader,
    ),
    goal("lease-checkpointed", "a leader checkpointed the remaining TTL of leases", |run| {
        run.commit(|entry| matches!(entry.command, Command::LeaseCheckpoints(_)))
    })
    .needing_simulation(),
    goal(
        "lease-asked-at-once",
        "a lease was renewed or inspected within 100 ms of its grant",
        clients::lease_asked_at_once,
    ),
    goal(
        "lock-handed-over",
        "a call of the lock or election service waited for a release",
        clients::lock_handed_over,
    )
    .needing_simulation(),
    // Membership.
    goal(
        "conf-changes-in-succession",
        "a configuration change was requested while another was pending",
        operators::changes_in_succession,
    ),
    goal(
        "conf-changes-in-a-second",
        "the membership changed twice within a second",
        operators::changes_in_a_second,
    ),
    goal("learner-promoted", "a learner became a voter", |run| {
        run.success(|operation, _| matches!(operation.call, Call::MemberPromote { .. }))
    }),
    goal("learner-not-ready", "a lagging learner was refused promotion", |run| {
        run.error(&["can only promote a learner member which is in sync with leader"])
    }),
    goal("member-replaced", "a member was added after one was removed", operators::member_replaced),
    goal("single-voter-left", "removals left one voter", operators::single_voter_left)
        .needing_internals(),
    goal(
        "unsafe-change-refused",
        "a membership change was refused because it would endanger the quorum",
        |run| run.error(&["unhealthy cluster"]),
    ),
    // Maintenance.
    goal("compacted-by-itself", "the leader compacted history automatically", |run| {
        run.own_proposal(|call| matches!(call, Call::Compact { .. }))
    })
    .needing_simulation(),
    goal("alarm-raised", "a member raised an alarm by itself", |run| {
        run.own_proposal(|call| matches!(call, Call::AlarmRaise(_)))
    })
    .needing_simulation(),
    goal("hash-after-compaction", "a member answered HashKV after a compaction", |run| {
        run.success(|_, reply| matches!(reply.body, Body::HashKv { compact_revision: 1.., .. }))
    }),
    goal(
        "hash-beside-write",
        "a write was in flight during a HashKV request",
        operators::hash_beside_write,
    ),
    // Permissions.
    goal("request-denied", "a request lacked permission", |run| run.error(&["permission denied"]))
        .needing_simulation(),
    goal("request-outdated", "users or roles changed while a request was in flight", |run| {
        run.error(&["revision of auth store is old"])
    })
    .needing_simulation(),
    goal(
        "right-revoked",
        "a user lost a role, or a role lost a permission",
        operators::right_revoked,
    )
    .needing_simulation(),
    // Downgrades, starts and recovery.
    goal("downgrade-refused", "a downgrade was refused", |run| {
        run.error(&["invalid downgrade target", "downgrade job in progress"])
    })
    .needing_simulation(),
    goal(
        "downgraded",
        "a downgrade was enabled, and members were restarted",
        operators::downgraded,
    )
    .needing_internals(),
    goal("start-refused", "a member refused to start with wrong flags", |run| {
        Some(run.record.history.exits.iter().find(|exit| exit.expected)?.at)
    })
    .needing_simulation(),
    goal("forced", "a member served after --force-new-cluster", operators::forced)
        .needing_simulation(),
    goal("restored", "a cluster served from a restored snapshot", operators::restored)
        .needing(&[Capability::Backups]),
];

/// The coverage goals that a run has reached, in the order of [`GOALS`]. Each has the time at which
/// it was first reached.
pub fn reached(record: &RunRecord) -> Vec<(&'static str, Time)> {
    let run = Evidence::new(record);
    let has_servers = record.environment.as_ref().is_some_and(|known| !known.servers.is_empty());
    // The internals of real servers are either inferred from the outside, or missing altogether.
    let lacks_internals =
        record.internals.is_inferred || (has_servers && record.internals.committed.is_empty());
    // Without the members' internals, a goal such as `unknown-lost` would seem to be reached.
    let visible = GOALS
        .iter()
        .filter(|goal| !(lacks_internals && goal.needs.contains(&Capability::Internals)));
    visible.filter_map(|goal| Some((goal.name, (goal.moment)(&run)?))).collect()
}
