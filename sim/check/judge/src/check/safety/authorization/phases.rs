//! Computes the possible states of users and roles at each time. An acknowledged change takes
//! effect between its invocation and its response. A change of unknown outcome may take effect at
//! any later time or never, which multiplies the possible states. If there are many such changes,
//! the raft log is used to resolve them.

use std::collections::BTreeMap;

use detsim_record::{AuthCall, Call, Command, History, Internals, OpId, Operation, Outcome, Time};
use detsim_spec::model::users::Users;
use detsim_spec::outcomes::{Completion, completion};

use crate::check::support::attribution::is_same_request;
use crate::check::support::progress::applied_by;

/// The most possible states at one time. Beyond that, the rest of the run is not checked, and
/// the run is undecided. The number is chosen to bound the time of the check.
const STATES_MAX: usize = 512;

/// If more changes than this have unknown outcomes, the raft log is used to find out whether and
/// when each was applied. The number is chosen: each such change may double the states.
const UNKNOWN_MAX: usize = 3;

/// An interval in which no change is invoked or acknowledged.
pub(super) struct Phase {
    pub from: Time,
    pub to: Time,
    /// The change that is invoked or acknowledged at the beginning of the phase.
    pub after: Option<OpId>,
    pub states: Vec<AuthState>,
}

/// One possible state of users and roles.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct AuthState {
    pub users: Users,
    /// The pending changes that this state includes, in ascending order.
    applied: Vec<OpId>,
    /// Whether this state includes a change whose outcome stays unknown.
    pub is_doubtful: bool,
}

/// Consecutive phases from the beginning of the run. The last one ends where there are too many
/// possible states, or never.
pub(super) fn of(history: &History, internals: Option<&Internals>) -> Vec<Phase> {
    let first = AuthState { users: Users::default(), applied: Vec::new(), is_doubtful: false };
    let mut phase = Phase { from: Time::ZERO, to: Time::NEVER, after: None, states: vec![first] };
    let mut phases = Vec::new();
    let mut pending: Vec<(&Operation, &AuthCall)> = Vec::new();
    for (at, operation, change) in events(history, internals) {
        let mut states = phase.states.clone();
        phases.push(Phase { to: at, ..phase });
        // A change's first event makes it pending, and its second event settles it.
        match pending.iter().position(|(other, _)| other.id == operation.id) {
            None => pending.push((operation, change)),
            Some(position) => {
                pending.remove(position);
                states = settled(states, operation);
            }
        }
        let Some(states) = reachable(states, &pending) else { return phases };
        phase = Phase { from: at, to: Time::NEVER, after: Some(operation.id), states };
    }
    phases.push(phase);
    phases
}

/// Two events for each change, in time order: when it can first take effect, and when it can last
/// take effect. A change of unknown outcome may lack the second event.
fn events<'a>(
    history: &'a History,
    internals: Option<&Internals>,
) -> Vec<(Time, &'a Operation, &'a AuthCall)> {
    let changes = history.operations.iter().filter_map(|it| match (&it.call, &it.outcome) {
        (_, Some(Outcome::Fail(_))) => None,
        (Call::Auth(change), _) if !change.is_read() => Some((it, &**change)),
        _ => None,
    });
    let unknown_count = changes.clone().filter(|(operation, _)| !operation.has_succeeded()).count();
    // If the history has an `origin`, its log lacks the changes from before that restore.
    let log = match internals {
        Some(internals) if unknown_count > UNKNOWN_MAX && history.origin.is_none() => {
            applied_times(history, internals)
        }
        _ => None,
    };
    let mut events = Vec::new();
    for (operation, change) in changes {
        let end = if operation.has_succeeded() {
            Some(operation.completed)
        } else if let Some(log) = &log {
            // A change that the log lacks never took effect.
            let Some(&applied) = log.get(&operation.id) else { continue };
            (applied != Time::NEVER).then_some(applied)
        } else {
            None
        };
        events.push((operation.invoked, operation, change));
        events.extend(end.map(|at| (at, operation, change)));
    }
    events.sort_by_key(|(at, ..)| *at);
    events
}

/// The changes that may be in the log, and by when each was applied, which is `Time::NEVER` if that
/// is not known. `None` if an inferred log is empty or has gaps.
fn applied_times(history: &History, internals: &Internals) -> Option<BTreeMap<OpId, Time>> {
    let log = &internals.committed;
    if !internals.is_inferred {
        return Some(log.iter().filter_map(|entry| Some((entry.op?, entry.at))).collect());
    }
    // An incomplete log does not prove that a change is missing.
    if log.last()?.index != log.len() as u64 {
        return None;
    }
    let auth_calls = history.operations.iter().filter(|it| matches!(it.call, Call::Auth(_)));
    let unacknowledged = Vec::from_iter(auth_calls.filter(|it| !it.has_succeeded()));
    let mut times = BTreeMap::new();
    for (entry, by) in log.iter().zip(applied_by(history, internals)) {
        let Command::Client(call @ Call::Auth(_)) = &entry.command else { continue };
        if entry.op.is_none_or(|op| completion(history.operation(op)) == Completion::Unknown) {
            // The entry was matched by its content, so it may belong to any equal request.
            let equal = unacknowledged
                .iter()
                .filter(|it| it.invoked <= entry.at && is_same_request(call, &it.call));
            times.extend(equal.map(|it| (it.id, by)));
        }
    }
    Some(times)
}

/// The possible states once a change can no longer take effect. An acknowledged change must be in
/// the state. Any other change may have been refused for lack of permission.
fn settled(mut states: Vec<AuthState>, operation: &Operation) -> Vec<AuthState> {
    states.retain(|state| !operation.has_succeeded() || state.applied.contains(&operation.id));
    // Of two states that become equal, the one that is not doubtful must remain.
    states.sort_by_key(|state| state.is_doubtful);
    let mut distinct: Vec<AuthState> = Vec::new();
    for mut state in states {
        state.applied.retain(|id| *id != operation.id);
        if !distinct.iter().any(|it| (&it.applied, &it.users) == (&state.applied, &state.users)) {
            distinct.push(state);
        }
    }
    distinct
}

/// The states that any of the pending changes lead to, in any order. `None` if there are too many.
fn reachable(
    mut states: Vec<AuthState>,
    pending: &[(&Operation, &AuthCall)],
) -> Option<Vec<AuthState>> {
    // This is a breadth-first search. The states from `next` on have not been extended yet.
    let mut next = 0;
    while let Some(state) = states.get(next).cloned() {
        for (operation, change) in pending {
            let Err(position) = state.applied.binary_search(&operation.id) else { continue };
            let mut after = state.clone();
            after.users.change(change);
            after.applied.insert(position, operation.id);
            after.is_doubtful |= !operation.has_succeeded();
            // If a change of unknown outcome has no effect in this state, it adds no new state.
            let is_void = !operation.has_succeeded() && after.users == state.users;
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
