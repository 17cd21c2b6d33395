//! Checks that a member had a reason to cancel a watch.

use detsim_record::{Rule, WatchMessage, words};
use detsim_spec::errors::is_auth_error;
use detsim_spec::model::Refusal;

use super::{WatchPhase, WatchState, has_imported_watches};
use crate::check::support::attribution::uses_authentication;

/// `cancel_reason` of a watch on an empty range.
const EMPTY_RANGE: &str = "mvcc: watcher range is empty";
/// `cancel_reason` of a watch from a negative revision.
const COMPACTED: &str = Refusal::Compacted.text();

impl WatchState<'_> {
    /// Ends the watch, and checks that its cancellation is justified.
    pub(super) fn receive_cancellation(&mut self, message: &WatchMessage) {
        self.phase = WatchPhase::Cancelled;
        let reason = message.cancel_reason.as_str();
        let fits = match reason {
            // A cancellation must not also carry events, or both a reason and a compact revision.
            _ if !message.events.is_empty() || message.fragment => false,
            _ if !reason.is_empty() && message.compact_revision != 0 => false,
            "" if message.compact_revision != 0 => return self.check_compaction(message),
            // Without a reason, the response must confirm the client's own cancellation.
            "" => {
                !message.created
                    && (self.operation.completed < self.now || self.may_have_cancelled())
            }
            EMPTY_RANGE => message.created && self.has_empty_range(),
            COMPACTED => message.created && self.watch.start_revision < 0,
            reason => is_auth_error(reason) && uses_authentication(self.history),
        };
        if !fits {
            let text = format!(
                "the watch was cancelled without a valid reason: {}",
                words::message(message)
            );
            self.violate(Rule::CancelReason, text);
        }
    }

    /// Whether the client may have cancelled the watch itself. The history does not record that for
    /// applications and imported watches.
    fn may_have_cancelled(&self) -> bool {
        self.history.is_of_app(self.operation) || has_imported_watches(self.history)
    }

    /// Checks that the compaction happened, and that the watch needed a compacted revision.
    fn check_compaction(&mut self, message: &WatchMessage) {
        let compacted = message.compact_revision;
        // The revisions that other clients of an external cluster made are left out of the
        // numbering, so the compaction may really be just after `next`.
        let may_be_between = self.history.external.is_some() && self.next == compacted;
        let is_needed = self.has_diverged || self.next < compacted || may_be_between;
        if !is_needed {
            let text = format!(
                "the watch was cancelled because of a compaction at revision {compacted}, but it \
                 needs only the revisions from {} on",
                self.next
            );
            self.violate(Rule::CancelReason, text);
        }
        if let Some(timeline) = self.timeline
            && timeline.compaction_time(compacted).is_none_or(|earliest| earliest > self.now)
        {
            let text = format!(
                "the watch was cancelled because of a compaction at revision {compacted}, which \
                 never happened"
            );
            self.violate(Rule::CancelReason, text);
        }
    }
}
