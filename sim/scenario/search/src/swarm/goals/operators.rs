//! The conditions of the coverage goals for membership, maintenance, permissions and recovery.
//!
//! The entries of `GOALS` describe the conditions. A comment here adds only limits and reasons.

use std::time::Duration;

use detsim_record::{AuthCall, Body, Call, Command, DowngradeAction, Operation, RaftEvent, Time};

use super::evidence::Evidence;

pub fn changes_in_succession(run: &Evidence<'_>) -> Option<Time> {
    let mut pending_until = Time::ZERO;
    for change in run.operations().filter(|operation| operation.call.is_membership_change()) {
        if change.invoked < pending_until {
            return Some(change.invoked);
        }
        pending_until = change.completed;
    }
    None
}

pub fn changes_in_a_second(run: &Evidence<'_>) -> Option<Time> {
    let is_change = |operation: &&Operation| {
        operation.has_succeeded()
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

fn first_removal(run: &Evidence<'_>) -> Option<Time> {
    run.success(|operation, _| matches!(operation.call, Call::MemberRemove { .. }))
}

pub fn member_replaced(run: &Evidence<'_>) -> Option<Time> {
    let removed = first_removal(run)?;
    run.success(|operation, _| {
        operation.invoked > removed && matches!(operation.call, Call::MemberAdd { .. })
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

/// Only a write that was invoked after the HashKV request counts.
pub fn hash_beside_write(run: &Evidence<'_>) -> Option<Time> {
    run.success(|operation, reply| {
        matches!(reply.body, Body::HashKv { .. })
            && run.is_invoked_during(operation, Call::is_write)
    })
}

pub fn right_revoked(run: &Evidence<'_>) -> Option<Time> {
    run.success(|operation, _| {
        let Call::Auth(change) = &operation.call else { return false };
        matches!(**change, AuthCall::UserRevoke { .. } | AuthCall::RoleRevoke { .. })
    })
}

/// A member publishes its attributes whenever it starts, so such an entry shows a restart.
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

pub fn restored(run: &Evidence<'_>) -> Option<Time> {
    let (member, since) = *run.record.history.restored.first()?.entered.first()?;
    run.success(|operation, _| operation.member == member && operation.invoked > since)
}
