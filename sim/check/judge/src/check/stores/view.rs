//! A history together with its internals, and ways to restrict both to an earlier end.

use std::borrow::Cow;

use detsim_record::{Call, History, Internals, MemberIndex, Operation, Outcome, Time};
use detsim_spec::errors::ELSEWHERE;

/// A history, with the members' internals if they were recorded.
#[derive(Clone, Debug)]
pub(in crate::check) struct View<'a> {
    pub history: Cow<'a, History>,
    pub internals: Option<Cow<'a, Internals>>,
}

impl<'a> View<'a> {
    pub fn of(history: &'a History, internals: Option<&'a Internals>) -> View<'a> {
        View { history: Cow::Borrowed(history), internals: internals.map(Cow::Borrowed) }
    }

    pub(super) fn owned(history: History, internals: Option<Internals>) -> View<'a> {
        View { history: Cow::Owned(history), internals: internals.map(Cow::Owned) }
    }

    pub(super) fn borrowed(&self) -> View<'_> {
        View::of(&self.history, self.internals.as_deref())
    }

    /// The run as if it had ended just before `end`. The history still has its later faults and
    /// processes, and the internals their later `ready` and `installs`.
    pub fn before(&self, end: Time) -> View<'a> {
        let mut history = end_calls(&self.history, end);
        history.restored.retain(|it| it.entered.iter().any(|(_, at)| *at < end));
        history.quiet_periods.retain(|it| it.until < end);
        history.waits.retain(|it| it.until < end);
        history.healed = None;
        history.ended = end;
        let internals = self.internals.as_deref().map(|all| {
            let mut early = observations(all, |_, at| at < end);
            early.committed = kept(&all.committed, |entry| entry.at < end);
            early.samples = kept(&all.samples, |sample| sample.at < end);
            early.discarded.take_if(|at| end <= *at);
            early
        });
        View::owned(history, internals)
    }
}

/// A copy of the internals whose lists below have only the observations whose member and time
/// satisfy `is_kept`. It lacks `committed` and `samples`. The other fields are copied whole.
pub(super) fn observations(
    all: &Internals,
    is_kept: impl Fn(MemberIndex, Time) -> bool,
) -> Internals {
    Internals {
        committed: Vec::new(),
        samples: Vec::new(),
        applied: kept(&all.applied, |it| is_kept(it.member, it.at)),
        raft: kept(&all.raft, |it| is_kept(it.member, it.at)),
        votes: kept(&all.votes, |it| is_kept(it.member, it.at)),
        facts: kept(&all.facts, |it| is_kept(it.member, it.at)),
        measured: kept(&all.measured, |it| is_kept(it.member, it.at)),
        flags: kept(&all.flags, |it| is_kept(it.member, it.at)),
        statuses: kept(&all.statuses, |it| is_kept(it.member, it.at)),
        syncs: kept(&all.syncs, |it| is_kept(it.member, it.at)),
        repairs: kept(&all.repairs, |it| is_kept(it.member, it.at)),
        transitions: all.transitions.clone(),
        ready: all.ready.clone(),
        identities: all.identities.clone(),
        installs: all.installs.clone(),
        read_index_waits: all.read_index_waits.clone(),
        transfers: all.transfers.clone(),
        ..*all
    }
}

/// Copies of the items that satisfy `is_kept`.
pub(super) fn kept<T: Clone>(all: &[T], is_kept: impl Fn(&T) -> bool) -> Vec<T> {
    all.iter().filter(|it| is_kept(it)).cloned().collect()
}

/// Replaces an operation with a placeholder that no checker looks at. The placeholder takes no
/// time, because otherwise a watch that ended with a restore would look like a call that hung.
pub(super) fn blank(operation: &mut Operation) {
    operation.call = Call::Status;
    operation.completed = operation.invoked;
    operation.outcome = Some(Outcome::Fail(ELSEWHERE.to_owned()));
}

/// A copy of the history in which no call gets a response at or after `end`. Operations keep their
/// numbers, so a call that was invoked after `end` becomes a `Status`, which changes nothing.
pub(in crate::check) fn end_calls(history: &History, end: Time) -> History {
    let mut history = history.clone();
    for operation in history.operations.iter_mut().filter(|it| end <= it.completed) {
        operation.completed = Time::NEVER;
        operation.outcome = None;
        if end < operation.invoked {
            operation.call = Call::Status;
        }
    }
    history.watched.retain(|it| it.at < end);
    history
}
