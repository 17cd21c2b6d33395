//! A history together with its internals, and ways to restrict both to one store or to an earlier
//! end.

use std::borrow::Cow;
use std::collections::BTreeSet;

use detsim_record::{Call, History, Internals, MemberIndex, Operation, Outcome, Time};
use detsim_spec::errors::ELSEWHERE;

use super::Owners;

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
            early.committed.retain(|entry| entry.at < end);
            early.samples.retain(|sample| sample.at < end);
            early.discarded.take_if(|at| end <= *at);
            early
        });
        View::owned(history, internals)
    }

    /// The operations that one store has served, and the internals of its members.
    pub(super) fn of_store(&self, owners: &Owners<'_>, number: usize) -> View<'a> {
        let all = &*self.history;
        let is_member = |member, at| owners.store_at(member, at) == number;
        let mut own = all.clone();
        for operation in &mut own.operations {
            if owners.assigned(operation.id) != Some(number) {
                blank(operation);
            }
        }
        own.watched.retain(|it| owners.store_of(all.operation(it.op)) == number);
        own.survivors.retain(|member| is_member(*member, all.ended));
        if own.survivors.is_empty() && !all.survivors.is_empty() {
            own.healed = None;
        }
        for period in &mut own.quiet_periods {
            period.survivors.retain(|member| is_member(*member, period.until));
        }
        let internals = self.internals.as_deref().map(|internals| {
            let mut own = observations(internals, is_member);
            // A restored cluster may keep the ID of its source, so its generation identifies its
            // entries. The other stores all have generation 0, but their cluster IDs differ.
            let foreign_states = internals
                .raft
                .iter()
                .filter(|it| owners.store_of_generation(it.member, 0) != number);
            let foreign_ids = BTreeSet::from_iter(foreign_states.map(|state| state.cluster));
            let is_restored = (1..=all.restored.len()).contains(&number);
            let is_own = |generation, cluster| {
                if is_restored {
                    generation == number
                } else {
                    generation == 0 && !foreign_ids.contains(&cluster)
                }
            };
            own.committed.retain(|entry| is_own(entry.generation, entry.cluster));
            own.samples.retain(|sample| is_own(sample.generation, sample.cluster));
            own
        });
        View::owned(own, internals)
    }
}

/// A copy of the internals whose lists below have only the observations whose member and time
/// satisfy `is_kept`. All other fields, such as `committed` and `installs`, are copied whole.
fn observations(all: &Internals, is_kept: impl Fn(MemberIndex, Time) -> bool) -> Internals {
    let mut kept = all.clone();
    kept.applied.retain(|it| is_kept(it.member, it.at));
    kept.raft.retain(|it| is_kept(it.member, it.at));
    kept.votes.retain(|it| is_kept(it.member, it.at));
    kept.facts.retain(|it| is_kept(it.member, it.at));
    kept.measured.retain(|it| is_kept(it.member, it.at));
    kept.flags.retain(|it| is_kept(it.member, it.at));
    kept.statuses.retain(|it| is_kept(it.member, it.at));
    kept.syncs.retain(|it| is_kept(it.member, it.at));
    kept.repairs.retain(|it| is_kept(it.member, it.at));
    kept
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
