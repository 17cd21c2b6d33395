//! Coverage goals that random scenarios rarely reach. Profiles are written to reach them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use detsim_kernel::effects::FaultEffect;
use detsim_record::{
    AuthCall, Body, Call, Command, ConcurrencyCall, DowngradeAction, Operation, Outcome, RaftEvent,
    RaftRole, ResourceSample, Time,
};

use super::evidence::Evidence;

fn is_ok(operation: &Operation) -> bool {
    matches!(operation.outcome, Some(Outcome::Ok(_)))
}

fn measured(it: &Evidence<'_>, predicate: fn(&ResourceSample) -> bool) -> Option<Time> {
    Some(it.run.internals.measured.iter().find(|sample| predicate(sample))?.at)
}

pub(super) fn transfer_abandoned(it: &Evidence<'_>) -> Option<Time> {
    measured(it, |sample| sample.paths.abandoned_transfers > 0)
}

pub(super) fn round_lingered(it: &Evidence<'_>) -> Option<Time> {
    measured(it, |sample| sample.paths.lingered > 0)
}

/// A few are posted whenever a stream is dialed again.
pub(super) fn posts_only(it: &Evidence<'_>) -> Option<Time> {
    measured(it, |sample| sample.paths.posted_acknowledgements >= 100)
}

/// 512 is etcd's limit.
pub(super) fn window_full(it: &Evidence<'_>) -> Option<Time> {
    measured(it, |sample| sample.appends_in_flight >= 512)
}

pub(super) fn member_replaced(it: &Evidence<'_>) -> Option<Time> {
    let removed = it.success(|operation, _| matches!(operation.call, Call::MemberRemove { .. }))?;
    it.success(|operation, _| {
        operation.invoked > removed && matches!(operation.call, Call::MemberAdd { .. })
    })
}

pub(super) fn changes_in_a_second(it: &Evidence<'_>) -> Option<Time> {
    let mut last: Option<Time> = None;
    it.success(|operation, _| {
        matches!(
            operation.call,
            Call::MemberAdd { .. } | Call::MemberRemove { .. } | Call::MemberPromote { .. }
        ) && last
            .replace(operation.completed)
            .is_some_and(|last| operation.completed.since(last) < Duration::from_secs(1))
    })
}

pub(super) fn single_voter_left(it: &Evidence<'_>) -> Option<Time> {
    let removed = it.success(|operation, _| matches!(operation.call, Call::MemberRemove { .. }))?;
    let is_single = |event: &RaftEvent| match event {
        RaftEvent::Configured { voters, .. } => voters.len() == 1,
        _ => false,
    };
    Some(it.run.internals.facts.iter().find(|fact| fact.at > removed && is_single(&fact.event))?.at)
}

pub(super) fn unsafe_change_refused(it: &Evidence<'_>) -> Option<Time> {
    it.error(&["unhealthy cluster"])
}

pub(super) fn transfer_timed_out(it: &Evidence<'_>) -> Option<Time> {
    it.invocation(|operation| {
        matches!(operation.call, Call::MoveLeader { .. })
            && matches!(operation.outcome, Some(Outcome::Unknown(_)))
    })
}

pub(super) fn term_raised_alone(it: &Evidence<'_>) -> Option<Time> {
    it.raft_step(|before, after| {
        (before.role, after.role) == (RaftRole::Candidate, RaftRole::Candidate)
            && before.term < after.term
    })
}

pub(super) fn messages_reordered(evidence: &Evidence<'_>) -> Option<Time> {
    let faults = evidence.facts().faults.lasting.iter();
    let overtaken = FaultEffect::MessageOvertaken.name();
    faults.filter(|fault| fault.effect.contains_key(overtaken)).map(|fault| fault.to).min()
}

pub(super) fn lease_checkpointed(it: &Evidence<'_>) -> Option<Time> {
    it.commit(|entry| matches!(entry.command, Command::LeaseCheckpoints(_)))
}

pub(super) fn range_streamed(it: &Evidence<'_>) -> Option<Time> {
    it.success(|operation, _| matches!(&operation.call, Call::Range(range) if range.streamed))
}

pub(super) fn request_denied(it: &Evidence<'_>) -> Option<Time> {
    it.error(&["permission denied"])
}

pub(super) fn request_outdated(it: &Evidence<'_>) -> Option<Time> {
    it.error(&["revision of auth store is old"])
}

pub(super) fn right_revoked(it: &Evidence<'_>) -> Option<Time> {
    it.success(|operation, _| {
        let Call::Auth(change) = &operation.call else { return false };
        matches!(**change, AuthCall::UserRevoke { .. } | AuthCall::RoleRevoke { .. })
    })
}

pub(super) fn lock_handed_over(it: &Evidence<'_>) -> Option<Time> {
    it.success(|operation, reply| {
        let releases = |other: &Operation| {
            let Call::Concurrency(call) = &other.call else { return false };
            matches!(**call, ConcurrencyCall::Unlock(_) | ConcurrencyCall::Resign { .. })
        };
        let later = it.operations().skip(operation.id.0 as usize);
        matches!(reply.body, Body::Acquired { .. })
            && later.take_while(|it| it.invoked < operation.completed).any(releases)
    })
}

/// etcd asks again after 500 ms.
pub(super) fn read_delayed(it: &Evidence<'_>) -> Option<Time> {
    it.success(|operation, _| {
        matches!(&operation.call, Call::Range(range) if !range.serializable)
            && operation.completed.since(operation.invoked) >= Duration::from_millis(500)
    })
}

pub(super) fn overloaded(it: &Evidence<'_>) -> Option<Time> {
    it.error(&["too many requests"])
}

pub(super) fn downgrade_refused(it: &Evidence<'_>) -> Option<Time> {
    it.error(&["invalid downgrade target", "downgrade job in progress"])
}

pub(super) fn downgraded(it: &Evidence<'_>) -> Option<Time> {
    let enabled = it.success(|operation, _| {
        matches!(operation.call, Call::Downgrade { action: DowngradeAction::Enable, .. })
    })?;
    it.commit(|entry| entry.at > enabled && matches!(entry.command, Command::Attributes { .. }))
}

pub(super) fn forced(evidence: &Evidence<'_>) -> Option<Time> {
    let forced = evidence.facts().processes.forced().next()?;
    evidence.invocation(|operation| operation.invoked > forced.from && is_ok(operation))
}

pub(super) fn hash_after_compaction(it: &Evidence<'_>) -> Option<Time> {
    it.success(|_, reply| matches!(reply.body, Body::HashKv { compact_revision: 1.., .. }))
}

pub(super) fn hash_beside_write(it: &Evidence<'_>) -> Option<Time> {
    it.success(|operation, reply| {
        let later = it.operations().skip(operation.id.0 as usize);
        matches!(reply.body, Body::HashKv { .. })
            && later.take_while(|it| it.invoked < operation.completed).any(|it| it.call.is_write())
    })
}

pub(super) fn pre_vote_tied(it: &Evidence<'_>) -> Option<Time> {
    let mut asking = BTreeSet::new();
    let mut states = it.run.raft_states().iter();
    let tied = states.find(|state| {
        match state.role {
            RaftRole::PreCandidate => asking.insert(state.member),
            _ => asking.remove(&state.member),
        };
        asking.len() > 1
    });
    Some(tied?.at)
}

pub(super) fn snapshot_unused(it: &Evidence<'_>) -> Option<Time> {
    let jobs = || it.run.internals.transitions.iter();
    let is_installed =
        |member| jobs().any(|job| job.member == member && job.name.contains("install"));
    Some(jobs().find(|job| job.name.contains("receive snapshot") && !is_installed(job.member))?.at)
}

pub(super) fn short_log(it: &Evidence<'_>) -> Option<Time> {
    Some(it.run.history.exits.iter().find(|exit| exit.reason.contains("[lastIndex("))?.at)
}

pub(super) fn lease_asked_at_once(it: &Evidence<'_>) -> Option<Time> {
    let mut granted = BTreeMap::new();
    it.success(|operation, reply| match reply.body {
        Body::LeaseGrant { id, .. } => {
            granted.insert(id, operation.completed);
            false
        }
        Body::LeaseKeepAlive { id, .. } | Body::LeaseTimeToLive { id, .. } => {
            granted.get(&id).is_some_and(|at| {
                (*at..at.after(Duration::from_millis(100))).contains(&operation.invoked)
            })
        }
        _ => false,
    })
}

pub(super) fn start_refused(it: &Evidence<'_>) -> Option<Time> {
    Some(it.run.history.exits.iter().find(|exit| exit.expected)?.at)
}

pub(super) fn restored(it: &Evidence<'_>) -> Option<Time> {
    let (member, since) = *it.run.history.restored.first()?.entered.first()?;
    it.invocation(|operation| {
        operation.member == member && operation.invoked > since && is_ok(operation)
    })
}
