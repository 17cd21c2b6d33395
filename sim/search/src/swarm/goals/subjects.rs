//! Coverage goals that random scenarios rarely reach. Profiles are written to reach them.
//!
//! Each function belongs to an entry of `GOALS`, which states its condition. It returns the time at
//! which a run first reached that condition.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use detsim_kernel::effects::FaultEffect;
use detsim_record::{
    AuthCall, Body, Call, Command, ConcurrencyCall, DowngradeAction, Operation, RaftEvent,
    RaftRole, Time,
};

use super::evidence::Evidence;

/// The threshold is high because a few messages are posted whenever a stream is dialed again.
pub fn posts_only(run: &Evidence<'_>) -> Option<Time> {
    run.sample(|sample| sample.paths.posted_acknowledgements >= 100)
}

/// etcd allows 512 appends in flight.
pub fn window_full(run: &Evidence<'_>) -> Option<Time> {
    run.sample(|sample| sample.appends_in_flight >= 512)
}

fn first_removal(run: &Evidence<'_>) -> Option<Time> {
    run.success(|operation, _| matches!(operation.call, Call::MemberRemove { .. }))
}

pub fn member_replaced(run: &Evidence<'_>) -> Option<Time> {
    let removed = first_removal(run)?;
    run.success(|operation, _| {
        operation.invoked > removed && matches!(operation.call, Call::MemberAdd { .. })
    })
}

pub fn changes_in_a_second(run: &Evidence<'_>) -> Option<Time> {
    let mut last: Option<Time> = None;
    run.success(|operation, _| {
        if !matches!(
            operation.call,
            Call::MemberAdd { .. } | Call::MemberRemove { .. } | Call::MemberPromote { .. }
        ) {
            return false;
        }
        let previous = last.replace(operation.completed);
        previous
            .is_some_and(|previous| operation.completed.since(previous) < Duration::from_secs(1))
    })
}

pub fn single_voter_left(run: &Evidence<'_>) -> Option<Time> {
    let removed = first_removal(run)?;
    let is_single = |event: &RaftEvent| match event {
        RaftEvent::Configured { voters, .. } => voters.len() == 1,
        _ => false,
    };
    let mut facts = run.record.internals.facts.iter();
    Some(facts.find(|fact| fact.at > removed && is_single(&fact.event))?.at)
}

pub fn messages_reordered(evidence: &Evidence<'_>) -> Option<Time> {
    let faults = evidence.facts().faults.lasting.iter();
    let overtaken = FaultEffect::MessageOvertaken.name();
    faults.filter(|fault| fault.effect.contains_key(overtaken)).map(|fault| fault.to).min()
}

pub fn right_revoked(run: &Evidence<'_>) -> Option<Time> {
    run.success(|operation, _| {
        let Call::Auth(change) = &operation.call else { return false };
        matches!(**change, AuthCall::UserRevoke { .. } | AuthCall::RoleRevoke { .. })
    })
}

pub fn lock_handed_over(run: &Evidence<'_>) -> Option<Time> {
    run.success(|operation, reply| {
        let releases = |other: &Operation| {
            let Call::Concurrency(call) = &other.call else { return false };
            matches!(**call, ConcurrencyCall::Unlock(_) | ConcurrencyCall::Resign { .. })
        };
        let later = run.operations().skip(operation.id.0 as usize);
        matches!(reply.body, Body::Acquired { .. })
            && later.take_while(|other| other.invoked < operation.completed).any(releases)
    })
}

/// The threshold is 500 ms because etcd repeats a ReadIndex request after that time.
pub fn read_delayed(run: &Evidence<'_>) -> Option<Time> {
    run.success(|operation, _| {
        matches!(&operation.call, Call::Range(range) if !range.serializable)
            && operation.completed.since(operation.invoked) >= Duration::from_millis(500)
    })
}

pub fn downgraded(run: &Evidence<'_>) -> Option<Time> {
    let enabled = run.success(|operation, _| {
        matches!(operation.call, Call::Downgrade { action: DowngradeAction::Enable, .. })
    })?;
    run.commit(|entry| entry.at > enabled && matches!(entry.command, Command::Attributes { .. }))
}

pub fn forced(evidence: &Evidence<'_>) -> Option<Time> {
    let forced = evidence.facts().processes.forced().next()?;
    evidence.success(|operation, _| operation.invoked > forced.from)
}

pub fn hash_beside_write(run: &Evidence<'_>) -> Option<Time> {
    run.success(|operation, reply| {
        let later = run.operations().skip(operation.id.0 as usize);
        matches!(reply.body, Body::HashKv { .. })
            && later
                .take_while(|other| other.invoked < operation.completed)
                .any(|other| other.call.is_write())
    })
}

pub fn pre_vote_tied(run: &Evidence<'_>) -> Option<Time> {
    let mut asking = BTreeSet::new();
    let mut states = run.record.raft_states().iter();
    let tied = states.find(|state| {
        match state.role {
            RaftRole::PreCandidate => asking.insert(state.member),
            _ => asking.remove(&state.member),
        };
        asking.len() > 1
    });
    Some(tied?.at)
}

pub fn snapshot_unused(run: &Evidence<'_>) -> Option<Time> {
    let jobs = || run.record.internals.transitions.iter();
    let is_installed =
        |member| jobs().any(|job| job.member == member && job.name.contains("install"));
    Some(jobs().find(|job| job.name.contains("receive snapshot") && !is_installed(job.member))?.at)
}

pub fn lease_asked_at_once(run: &Evidence<'_>) -> Option<Time> {
    let mut granted = BTreeMap::new();
    run.success(|operation, reply| match reply.body {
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

pub fn restored(run: &Evidence<'_>) -> Option<Time> {
    let (member, since) = *run.record.history.restored.first()?.entered.first()?;
    run.success(|operation, _| operation.member == member && operation.invoked > since)
}
