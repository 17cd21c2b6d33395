//! The states that users and roles may be in over time. A change takes effect at some moment after
//! its invocation: by its response if it is acknowledged, and otherwise at any time, or never.

use detsim_record::{AuthCall, Call, History, OpId, Operation, Outcome, Time};

use super::users::Users;

/// More possible states than this at one time end the check.
const STATES_MAX: usize = 512;

/// An interval in which no change is invoked or acknowledged.
pub(super) struct Phase {
    pub from: Time,
    pub to: Time,
    pub states: Vec<AuthState>,
}

/// One possible state.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct AuthState {
    pub users: Users,
    /// The unacknowledged changes that it includes, in ascending order.
    applied: Vec<OpId>,
    /// It includes a change whose outcome stays unknown.
    pub is_doubtful: bool,
}

/// Consecutive phases from the beginning of the run. The last one ends where there are too many
/// possible states, or never.
pub(super) fn of(history: &History) -> Vec<Phase> {
    let mut events: Vec<(Time, &Operation, &AuthCall)> = Vec::new();
    for operation in &history.operations {
        let Call::Auth(change) = &operation.call else { continue };
        if **change != AuthCall::Status && !matches!(operation.outcome, Some(Outcome::Fail(_))) {
            events.push((operation.invoked, operation, change));
            events.extend(is_acknowledged(operation).then_some((
                operation.completed,
                operation,
                &**change,
            )));
        }
    }
    events.sort_by_key(|(at, ..)| *at);
    let first = AuthState { users: Users::default(), applied: Vec::new(), is_doubtful: false };
    let mut phase = Phase { from: Time::ZERO, to: Time::NEVER, states: vec![first] };
    let mut phases = Vec::new();
    let mut pending: Vec<(&Operation, &AuthCall)> = Vec::new();
    for (at, operation, change) in events {
        let mut states = phase.states.clone();
        phases.push(Phase { to: at, ..phase });
        match pending.iter().position(|(other, _)| other.id == operation.id) {
            None => pending.push((operation, change)),
            Some(position) => {
                pending.remove(position);
                states.retain(|state| state.applied.contains(&operation.id));
                states.iter_mut().for_each(|state| state.applied.retain(|id| *id != operation.id));
            }
        }
        let Some(states) = reachable(states, &pending) else { return phases };
        phase = Phase { from: at, to: Time::NEVER, states };
    }
    phases.push(phase);
    phases
}

fn is_acknowledged(operation: &Operation) -> bool {
    matches!(operation.outcome, Some(Outcome::Ok(_)))
}

/// The states that any of the pending changes lead to, in any order. `None` if there are too many.
fn reachable(
    mut states: Vec<AuthState>,
    pending: &[(&Operation, &AuthCall)],
) -> Option<Vec<AuthState>> {
    let mut next = 0;
    while let Some(state) = states.get(next).cloned() {
        for (operation, change) in pending {
            let Err(position) = state.applied.binary_search(&operation.id) else { continue };
            let mut after = state.clone();
            after.users.change(change);
            after.applied.insert(position, operation.id);
            after.is_doubtful |= !is_acknowledged(operation);
            // A change that may never happen adds nothing where it changes nothing.
            let is_void = !is_acknowledged(operation) && after.users == state.users;
            if !is_void && !states.contains(&after) {
                states.push(after);
            }
        }
        if states.len() > STATES_MAX {
            return None;
        }
        next += 1;
    }
    Some(states)
}
