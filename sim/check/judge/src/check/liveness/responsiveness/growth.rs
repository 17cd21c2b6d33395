//! A leader must accept a new member once it has been connected long enough to a majority of the
//! enlarged voter set, even if other voters are down.

use detsim_record::{Body, Call, History, OpId, Operation, Rule, Time, Waiver};
use detsim_spec::deadlines::REDIAL;

use crate::check::health::Health;
use crate::check::report::Report;

/// The error with which `--strict-reconfig-check` refuses an addition.
const UNHEALTHY: &str = "etcdserver: unhealthy cluster";

/// Checks the member additions that were sent to a leader.
pub(super) fn check(history: &History, health: &Health<'_>, report: &mut Report) {
    let is_addition = |operation: &&Operation| {
        matches!(operation.call, Call::MemberAdd { .. }) && operation.outcome.is_some()
    };
    for operation in history.operations.iter().filter(is_addition) {
        let Some(since) = may_grow_since(operation, health) else { continue };
        let is_refused = operation.failure() == Some(UNHEALTHY);
        if !is_refused {
            report.count(&[Rule::CannotGrow], 1);
            continue;
        }
        match since {
            Err(waiver) => report.exempt(Rule::CannotGrow, waiver),
            Ok(since) => {
                report.count(&[Rule::CannotGrow], 1);
                let fact = format!(
                    "was refused with {UNHEALTHY:?} by {}, although that leader had been \
                     connected to a majority for {} ms",
                    history.member_name(operation.member),
                    operation.invoked.since(since).as_millis()
                );
                report.blame(Rule::CannotGrow, operation, fact);
            }
        }
    }
}

/// Since when the operation's member has led enough followers for a majority after the addition, or
/// why it need not accept the addition yet. `None` unless the member leads several voters.
fn may_grow_since(operation: &Operation, health: &Health<'_>) -> Option<Result<Time, Waiver>> {
    // A successful addition changes the voters, so look at the voters before it.
    let at = if operation.has_succeeded() { operation.invoked } else { operation.completed };
    // Peers do not notice a power loss, and drop their old streams only when those time out.
    let mut voters = health.following_voters(operation.member, at, REDIAL);
    let leader = *voters.first()?;
    // The voters that follow the leader sort first, and among them those that have followed
    // longest.
    voters.sort_unstable();
    // With one more voter, a majority is `len.div_ceil(2) + 1` voters. This is the last of them.
    // `Err` sorts after `Ok`, so the result is a waiver if that voter or the leader has one.
    let since = leader.max(*voters.get(voters.len().div_ceil(2))?);
    // Peers can dial a member only at its current URLs, and may still be waiting at the old ones.
    let dialing = operation.invoked.before(health.bounds.healthy_interval() + REDIAL);
    let mut recent = health.during(dialing, operation.invoked);
    let is_update = |op: OpId| may_change_urls(health.history, op);
    if let Some(update) = recent.find(|it| it.operation.is_some_and(is_update)) {
        return Some(Err(update.waiver()));
    }
    Some(match since {
        Ok(since) if operation.invoked < since.after(health.bounds.healthy_interval()) => {
            Err(health.without_quorum(since))
        }
        _ => since,
    })
}

/// Whether an operation may change a member's peer URLs. An update does not, if all earlier member
/// lists and updates show that the member already has these URLs.
fn may_change_urls(history: &History, op: OpId) -> bool {
    let Call::MemberUpdate { id, peer_urls } = &history.operation(op).call else { return false };
    let mut is_confirmed = false;
    for operation in history.operations_before(op) {
        let urls = match (&operation.call, operation.body()) {
            (Call::MemberUpdate { id: updated, peer_urls }, _) if updated == id => Some(peer_urls),
            (_, Some(Body::Members { members, .. })) => {
                members.iter().find(|it| it.id == *id).map(|it| &it.peer_urls)
            }
            _ => None,
        };
        if urls.is_some_and(|urls| urls != peer_urls) {
            return true;
        }
        // An update without a reply may have had no effect.
        is_confirmed |= urls.is_some() && operation.has_succeeded();
    }
    !is_confirmed
}
