//! How a member comes to its end: removed from its cluster, asked to leave, or for a reason of its
//! own.

use std::time::Duration;

use crate::report::Stop;
use crate::time::Monotonic;

/// A removed member stays for so long, so that others hear of it.
const REMOVED_LINGER: Duration = Duration::from_secs(1);

/// What is known of the end.
#[derive(Debug, Default)]
pub(super) struct Shutdown {
    removed_at: Option<Monotonic>,
    /// Asked to leave, it goes then at the latest.
    leaves_by: Option<Monotonic>,
    stop: Option<Stop>,
}

impl Shutdown {
    /// The member is at its end.
    pub fn stop(&mut self, exit_code: u8, reason: impl Into<String>) {
        self.stop_as(Stop { exit_code, reason: reason.into() });
    }

    /// The same.
    pub fn stop_as(&mut self, stop: Stop) {
        self.stop = Some(stop);
    }

    /// Why the member is at its end, if it is.
    pub fn stop_reason(&self) -> Option<&Stop> {
        self.stop.as_ref()
    }

    /// The same, told once.
    pub fn take(&mut self) -> Option<Stop> {
        self.stop.take()
    }

    /// The member was removed from its cluster. False if that was known.
    pub fn removed(&mut self, now: Monotonic) -> bool {
        let is_regression = self.removed_at.is_none();
        self.removed_at.get_or_insert(now);
        is_regression
    }

    /// Whether it was removed.
    pub fn is_removed(&self) -> bool {
        self.removed_at.is_some()
    }

    /// Whether others have heard of it by now.
    pub fn has_lingered(&self, now: Monotonic) -> bool {
        self.removed_at.is_some_and(|at| now >= at.after(REMOVED_LINGER))
    }

    /// The member was asked to leave. False if that was known.
    pub fn leave_by(&mut self, at: Monotonic) -> bool {
        let is_regression = self.leaves_by.is_none();
        self.leaves_by.get_or_insert(at);
        is_regression
    }

    /// Until when at the latest it leaves, if it was asked to.
    pub fn leaves_by(&self) -> Option<Monotonic> {
        self.leaves_by
    }
}
