//! Cuts a part out of a record, for checkers that cannot take all of it.

pub mod forced;
pub mod undecoded;

use std::collections::BTreeSet;

use detsim_record::{Call, History, Internals, Time};

/// The run as if it had ended just before a time.
pub(in crate::check) fn before(
    history: &History,
    internals: Option<&Internals>,
    end: Time,
) -> (History, Option<Internals>) {
    let (mut history, mut internals) = (end_calls(history, end), internals.cloned());
    history.restored.retain(|it| it.entered.iter().any(|(_, at)| *at < end));
    history.quiet_periods.retain(|it| it.until < end);
    history.waits.retain(|it| it.until < end);
    (history.healed, history.ended) = (None, end);
    if let Some(internals) = &mut internals {
        internals.committed.retain(|it| it.at < end);
        internals.applied.retain(|it| it.at < end);
        internals.samples.retain(|it| it.at < end);
        internals.statuses.retain(|it| it.at < end);
        internals.raft.retain(|it| it.at < end);
        internals.votes.retain(|it| it.at < end);
        internals.facts.retain(|it| it.at < end);
        internals.syncs.retain(|it| it.at < end);
        internals.repairs.retain(|it| it.at < end);
        internals.discarded.take_if(|at| end <= *at);
    }
    (history, internals)
}

/// A history in which no call gets a response from a time on. Operations keep their numbers.
pub(in crate::check) fn end_calls(history: &History, end: Time) -> History {
    let mut history = history.clone();
    for operation in history.operations.iter_mut().filter(|it| end <= it.completed) {
        (operation.completed, operation.outcome) = (Time::NEVER, None);
        if end < operation.invoked {
            operation.call = Call::Status;
        }
    }
    history.watched.retain(|it| it.at < end);
    history
}

pub(super) fn is_of_one_cluster(internals: &Internals) -> bool {
    internals.committed.is_sorted_by(|a, b| a.cluster == b.cluster)
}

/// The log of the only cluster that clients have called, if the logs of others are mixed with it.
pub(in crate::check) fn called_cluster(
    history: &History,
    internals: &Internals,
) -> Option<Internals> {
    if is_of_one_cluster(internals) {
        return None;
    }
    let called = BTreeSet::from_iter(history.operations.iter().map(|it| it.member));
    let states = internals.raft.iter().filter(|it| called.contains(&it.member));
    let cluster = states.clone().next()?.cluster;
    if states.clone().any(|it| it.cluster != cluster)
        || BTreeSet::from_iter(states.map(|it| it.member)) != called
    {
        return None;
    }
    let mut own = internals.clone();
    own.committed.retain(|it| it.cluster == cluster);
    own.applied.retain(|it| it.cluster == cluster);
    own.samples.retain(|it| it.cluster == cluster);
    own.statuses.retain(|it| it.cluster == cluster);
    own.syncs.retain(|it| it.cluster == cluster);
    Some(own)
}
