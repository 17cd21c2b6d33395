//! Checks the timeouts of `Lock`, `Campaign` and `Observe`, which wait by design. If a healthy
//! member lets such a call time out, it thereby claims that the caller's turn had not come, or that
//! the election had no leader.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{Blob, ConcurrencyCall, Contender, Operation, Time};
use detsim_spec::model::{Model, Span};

use super::{Fit, Known, require};
use crate::check::support::concurrency::{Entrants, oldest, owner_at};

/// For each contender's key and create revision, the revision at which that contender became the
/// oldest.
type Turns<'a> = BTreeMap<(&'a Blob, i64), i64>;

/// Checks the calls that timed out while they waited.
pub(super) struct Waits<'a> {
    known: &'a Known<'a>,
    entrants: OnceCell<Entrants>,
    /// The turns of each lock or election, by its name.
    turns: BTreeMap<Blob, Turns<'a>>,
    /// Whether a call timed out after its key's turn, which may have been that of an earlier call.
    pub has_skipped_turn: bool,
}

impl<'a> Waits<'a> {
    pub fn new(known: &'a Known<'a>) -> Waits<'a> {
        Waits { known, entrants: OnceCell::new(), turns: BTreeMap::new(), has_skipped_turn: false }
    }

    /// Checks a call that has failed with an error that asserts nothing, usually a timeout. The
    /// claim lies in the wait, so the error itself does not matter. `None` unless the call waited
    /// on a healthy member for longer than that member may take to notify it. The calls of
    /// applications are not checked.
    pub fn check(&mut self, operation: &Operation) -> Option<Fit> {
        let call = operation.concurrency_call()?;
        let Operation { member, invoked, completed, .. } = *operation;
        // The member had enough time to notify the caller of anything that happened by `due`.
        let due = completed.before(self.known.health.bounds.silence());
        if due <= invoked
            || self.known.history.is_of_app(operation)
            || self.known.is_excused(member, invoked, completed)
        {
            return None;
        }
        match call {
            ConcurrencyCall::Observe { .. } => Some(check_no_leader(self.known, operation, due)),
            ConcurrencyCall::Lock(contender) | ConcurrencyCall::Campaign { contender, .. } => {
                Some(self.check_queued(operation, contender, due))
            }
            _ => None,
        }
    }

    /// Checks that the contender's key was created, and that this key was not yet the oldest at the
    /// time `due`. Without a timeline nothing is checked, and the creation is checked only with a
    /// log.
    fn check_queued(&mut self, operation: &Operation, contender: &Contender, due: Time) -> Fit {
        let Some(timeline) = self.known.timeline else { return Ok(()) };
        let model = &timeline.model;
        let key = contender.key();
        let at_invocation = self.known.revision_by(operation.invoked);
        let at_due = self.known.revision_by(due);
        require!(
            self.known.log.is_none()
                || model.get_at(&key, at_invocation).is_some()
                || model.changes_in(Span::One(&key), at_invocation, i64::MAX).next().is_some(),
            "the caller's key {key:?} was never created"
        );
        let entrants = self.entrants.get_or_init(|| Entrants::of(self.known.history));
        let name = &contender.name;
        let turns = self.turns.entry(name.clone()).or_insert_with(|| replay_queue(model, name));
        for (&(_, created), &turn) in turns.range((&key, at_invocation)..(&key, i64::MAX)) {
            // Calls with the same lease share a key, so the key may be that of an earlier call.
            let is_own = timeline.earliest_time(created) >= Some(operation.invoked)
                || entrants.is_first(operation, &key);
            self.has_skipped_turn |= !is_own && turn <= at_due;
            require!(
                !is_own || at_due < turn || !timeline.is_certain_at(turn),
                "the caller's key {key:?} had been first in the queue since revision {turn}"
            );
        }
        Ok(())
    }
}

/// Replays the changes of a lock's or election's keys, and notes when each key reached the head of
/// the queue.
fn replay_queue<'a>(model: &'a Model, name: &Blob) -> Turns<'a> {
    let range = oldest(name);
    let mut created = BTreeMap::new();
    let mut queue = BTreeSet::new();
    let mut turns = Turns::new();
    for change in model.changes_in(range.span(), 0, i64::MAX) {
        let key = &change.kv.key;
        if !change.is_delete {
            created.insert(key, change.kv.create_revision);
            queue.insert((change.kv.create_revision, key));
        } else if let Some(revision) = created.remove(key) {
            queue.remove(&(revision, key));
        }
        if let Some(&(revision, key)) = queue.first() {
            turns.entry((key, revision)).or_insert(change.kv.mod_revision);
        }
    }
    turns
}

/// Checks the claim that an election has no leader. The claim is false if one key led the election
/// from the operation's invocation until `until`, and the member already knew that key.
/// Nothing is checked unless the whole timeline is certain.
pub(super) fn check_no_leader(known: &Known<'_>, operation: &Operation, until: Time) -> Fit {
    let timeline = known.timeline_up_to(i64::MAX);
    let Some((timeline, call)) = timeline.zip(operation.concurrency_call()) else { return Ok(()) };
    let current = known.log.map_or(0, |log| log.effect(log.committed(operation.invoked)).revision);
    let floor = known.floors.before(operation).revision.max(current);
    let Some(leader) = owner_at(&timeline.model, call.name(), floor) else { return Ok(()) };
    let deletion = timeline
        .model
        .changes_in(Span::One(&leader.key), floor + 1, i64::MAX)
        .find(|it| it.is_delete);
    let deleted_at = deletion.and_then(|it| timeline.earliest_time(it.kv.mod_revision));
    // Without a log, the history may not show that the leader's lease expired after the last
    // known revision.
    let may_expire =
        known.log.is_none() && timeline.earliest_time(timeline.model.revision()) <= Some(until);
    require!(
        may_expire || deleted_at.is_some_and(|at| at <= until),
        "the election had the leader {:?} for the whole time",
        leader.key
    );
    Ok(())
}
