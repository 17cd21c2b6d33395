//! Why and when a member stops: on removal from its cluster, on request, or on a fatal error.

use std::time::Duration;

use crate::report::Stop;
use crate::time::Monotonic;

/// How long a removed member keeps running, so that peers learn of the removal. etcd waits as long.
const REMOVED_LINGER: Duration = Duration::from_secs(1);

/// The member's shutdown state.
#[derive(Debug, Default)]
pub(super) struct Shutdown {
    removed_at: Option<Monotonic>,
    /// The deadline of a requested graceful shutdown.
    leaves_by: Option<Monotonic>,
    stop: Option<Stop>,
}

impl Shutdown {
    /// Stops the member at the end of this step.
    ///
    /// A clean stop never replaces an earlier reason, because a timer that fires in the step of a
    /// failure would otherwise hide that failure. Of two failures, the later one is reported.
    pub fn stop(&mut self, stop: Stop) {
        if self.stop.is_none() || stop.exit_code != 0 {
            self.stop = Some(stop);
        }
    }

    /// Why the member is stopping, if it is.
    pub fn stop_reason(&self) -> Option<&Stop> {
        self.stop.as_ref()
    }

    /// Whether the member stops at the end of this step.
    pub fn is_stopping(&self) -> bool {
        self.stop.is_some()
    }

    /// Takes the stop reason.
    pub fn take_stop_reason(&mut self) -> Option<Stop> {
        self.stop.take()
    }

    /// Records the member's removal from its cluster.
    pub fn mark_removed(&mut self, now: Monotonic) {
        self.removed_at = Some(now);
    }

    /// Whether the member was removed.
    pub fn is_removed(&self) -> bool {
        self.removed_at.is_some()
    }

    /// Whether `REMOVED_LINGER` has passed since the removal.
    pub fn has_lingered(&self, now: Monotonic) -> bool {
        self.removed_at.is_some_and(|at| now >= at.after(REMOVED_LINGER))
    }

    /// Starts a graceful shutdown that ends by `at`.
    pub fn begin_graceful(&mut self, at: Monotonic) {
        self.leaves_by = Some(at);
    }

    /// Whether a graceful shutdown was requested. It may last for many steps.
    pub fn is_leaving(&self) -> bool {
        self.leaves_by.is_some()
    }

    /// The deadline of the graceful shutdown, if one was requested.
    pub fn leaves_by(&self) -> Option<Monotonic> {
        self.leaves_by
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_outranks_a_clean_stop_of_the_same_step() {
        for exit_codes in [[2, 0], [0, 2]] {
            let mut shutdown = Shutdown::default();
            for exit_code in exit_codes {
                shutdown.stop(Stop { exit_code, reason: String::new() });
            }
            assert_eq!(shutdown.take_stop_reason().map(|stop| stop.exit_code), Some(2));
        }
    }
}
