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
    let is_change = |operation: &&Operation| {
        operation.reply().is_some()
            && matches!(
                operation.call,
                Call::MemberAdd { .. } | Call::MemberRemove { .. } | Call::MemberPromote { .. }
            )
    };
    let changes = run.operations().filter(is_change);
    let (_, second) = changes
        .clone()
        .zip(changes.skip(1))
        .find(|(first, second)| second.completed.since(first.completed) < Duration::from_secs(1))?;
    Some(second.invoked)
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

pub fn messages_reordered(run: &Evidence<'_>) -> Option<Time> {
    let faults = run.facts().faults.lasting.iter();
    let overtaken = FaultEffect::MessageOvertaken.name();
    faults.filter(|fault| fault.effect.contains_key(overtaken)).map(|fault| fault.to).min()
}

pub fn right_revoked(run: &Evidence<'_>) -> Option<Time> {
    run.success(|operation, _| {
        let Call::Auth(change) = &operation.call else { return false };
        matches!(**change, AuthCall::UserRevoke { .. } | AuthCall::RoleRevoke { .. })
    })
}

/// Whether a matching call was invoked while `operation` was in flight.
fn is_invoked_during(
    run: &Evidence<'_>,
    operation: &Operation,
    is_meant: fn(&Call) -> bool,
) -> bool {
    // An operation's ID is its index, and operations are in the order of their invocation.
    let later = run.operations().skip(operation.id.0 as usize);
    later.take_while(|other| other.invoked < operation.completed).any(|other| is_meant(&other.call))
}

/// This is an approximation, because the release may be that of another lock or election.
pub fn lock_handed_over(run: &Evidence<'_>) -> Option<Time> {
    let releases = |call: &Call| {
        let Call::Concurrency(call) = call else { return false };
        matches!(**call, ConcurrencyCall::Unlock(_) | ConcurrencyCall::Resign { .. })
    };
    run.success(|operation, reply| {
        matches!(reply.body, Body::Acquired { .. }) && is_invoked_during(run, operation, releases)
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

pub fn forced(run: &Evidence<'_>) -> Option<Time> {
    let forced = run.facts().processes.forced().next()?;
    run.success(|operation, _| operation.invoked > forced.from)
}

pub fn hash_beside_write(run: &Evidence<'_>) -> Option<Time> {
    run.success(|operation, reply| {
        matches!(reply.body, Body::HashKv { .. })
            && is_invoked_during(run, operation, Call::is_write)
    })
}

pub fn pre_vote_tied(run: &Evidence<'_>) -> Option<Time> {
    let mut asking = BTreeSet::new();
    for state in run.record.raft_states() {
        match state.role {
            RaftRole::PreCandidate => asking.insert(state.member),
            _ => asking.remove(&state.member),
        };
        if asking.len() > 1 {
            return Some(state.at);
        }
    }
    None
}

/// This notices only a member that installs no snapshot in the whole run.
pub fn snapshot_unused(run: &Evidence<'_>) -> Option<Time> {
    let jobs = || run.record.internals.transitions.iter();
    let is_installed =
        |member| jobs().any(|job| job.member == member && job.name.contains("install"));
    Some(jobs().find(|job| job.name.contains("receive snapshot") && !is_installed(job.member))?.at)
}

pub fn lease_asked_at_once(run: &Evidence<'_>) -> Option<Time> {
    let mut just_granted = BTreeMap::new();
    for operation in run.operations() {
        match operation.body() {
            Some(Body::LeaseGrant { id, .. }) => {
                let at = operation.completed;
                just_granted.insert(id, at..at.after(Duration::from_millis(100)));
            }
            Some(Body::LeaseKeepAlive { id, .. } | Body::LeaseTimeToLive { id, .. })
                if just_granted
                    .get(id)
                    .is_some_and(|period| period.contains(&operation.invoked)) =>
            {
                return Some(operation.invoked);
            }
            _ => {}
        }
    }
    None
}

pub fn restored(run: &Evidence<'_>) -> Option<Time> {
    let (member, since) = *run.record.history.restored.first()?.entered.first()?;
    run.success(|operation, _| operation.member == member && operation.invoked > since)
}
