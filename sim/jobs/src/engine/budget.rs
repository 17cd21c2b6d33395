//! The time limit of a whole command, `--budget`.
//!
//! The limit belongs to the thread that runs the command, and a pool hands it to its workers. So no
//! run can escape it, whichever part of a job starts the run. No optional work begins after the
//! *soft* end. A run that is still going on at the *hard* end is abandoned.
#![allow(clippy::disallowed_types, reason = "a budget is real time, outside of the runs")]

use std::cell::Cell;
use std::time::{Duration, Instant};

/// The hard end follows the soft one by this time and a twentieth of the budget. That is half of
/// the overrun that a command may have. The other half is for writing the reports.
const GRACE: Duration = Duration::from_secs(5);

/// The reason of a run that the budget has ended.
pub(crate) const SPENT: &str = "the run did not fit into the budget";

thread_local! {
    static LIMIT: Cell<Option<Limit>> = const { Cell::new(None) };
    static WORK: Cell<Work> = const { Cell::new(Work::Required) };
}

/// When a command, or a part of it, must end.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limit {
    soft: Instant,
    hard: Instant,
}

/// What becomes of this thread's work if the budget cuts it short.
#[derive(Clone, Copy, PartialEq)]
enum Work {
    /// It is reported as undecided.
    Required,
    /// It is dropped.
    Optional,
    /// It was optional, and has been cut short.
    Dropped,
}

/// Restores the earlier limit when it is dropped.
#[derive(Debug)]
#[must_use]
pub struct Scope(Option<Limit>);

impl Drop for Scope {
    fn drop(&mut self) {
        LIMIT.set(self.0);
    }
}

/// Begins a command's budget. `None` leaves the limit as it is.
pub fn begin(budget: Option<Duration>) -> Scope {
    let limit = budget.map(|budget| {
        let soft = Instant::now() + budget;
        Limit { soft, hard: soft + budget / 20 + GRACE }
    });
    adopt(limit.or(current()))
}

/// Gives a part of the command only this percentage of the time that is left.
pub fn share(percent: u32) -> Scope {
    let now = Instant::now();
    let part = |end: Instant| now + end.saturating_duration_since(now) * percent / 100;
    adopt(current().map(|limit| Limit { soft: part(limit.soft), hard: part(limit.hard) }))
}

/// Moves the soft end forward, so that this percentage of the time stays for later work.
pub fn keeping(percent: u32) -> Scope {
    let kept = left().unwrap_or_default() * percent / 100;
    adopt(current().map(|limit| Limit { soft: limit.soft - kept, ..limit }))
}

/// Lets work begin until the hard end, because its results count only if all are there.
pub fn overtime() -> Scope {
    adopt(current().map(|limit| Limit { soft: limit.hard, ..limit }))
}

/// Takes off the time that an earlier command has spent on the same work.
pub(crate) fn charge(spent: Duration) {
    let spent = spent.min(left().unwrap_or_default());
    LIMIT.set(current().map(|it| Limit { soft: it.soft - spent, hard: it.hard - spent }));
}

/// Does work whose time does not count, such as obtaining etcd.
pub fn exempt<T>(work: impl FnOnce() -> T) -> T {
    let began = Instant::now();
    let result = work();
    let took = began.elapsed();
    LIMIT.set(current().map(|it| Limit { soft: it.soft + took, hard: it.hard + took }));
    result
}

pub(crate) fn current() -> Option<Limit> {
    LIMIT.get()
}

pub(crate) fn adopt(limit: Option<Limit>) -> Scope {
    Scope(LIMIT.replace(limit))
}

/// The time until the soft end. `None` if there is no budget.
pub fn left() -> Option<Duration> {
    Some(current()?.soft.saturating_duration_since(Instant::now()))
}

/// The time until the hard end. `None` if there is no budget.
pub fn left_at_most() -> Option<Duration> {
    Some(current()?.hard.saturating_duration_since(Instant::now()))
}

/// Whether the hard end has come.
pub fn is_spent() -> bool {
    left_at_most() == Some(Duration::ZERO)
}

/// Whether a run must be abandoned now. The caller must then do so.
pub(crate) fn cuts() -> bool {
    let is_spent = is_spent();
    if is_spent && WORK.get() == Work::Optional {
        WORK.set(Work::Dropped);
    }
    is_spent
}

/// Does work, and returns `None` if it `is_optional` and the budget has cut one of its runs short.
/// That has no effect on the work around it.
pub(crate) fn attempt<T>(is_optional: bool, work: impl FnOnce() -> T) -> Option<T> {
    let outer = WORK.replace(if is_optional { Work::Optional } else { Work::Required });
    let result = work();
    (WORK.replace(outer) != Work::Dropped).then_some(result)
}

/// Whether the result of this thread's [`attempt`] will be dropped.
pub(crate) fn is_dropped() -> bool {
    WORK.get() == Work::Dropped
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn a_share_ends_with_its_scope() {
        let _budget = begin(Some(HOUR));
        let minutes = || left().unwrap().as_secs().div_ceil(60);
        let part = share(25);
        assert_eq!(minutes(), 15);
        drop(part);
        charge(HOUR / 2);
        assert_eq!(minutes(), 30);
    }

    #[test]
    fn only_optional_work_that_was_cut_short_is_dropped() {
        let _budget = begin(Some(HOUR));
        assert_eq!(attempt(true, cuts), Some(false));
        let _nothing = share(0);
        assert_eq!([attempt(true, cuts), attempt(false, cuts)], [None, Some(true)]);
        assert_eq!(attempt(true, || attempt(true, cuts)), Some(None));
    }
}
