//! Checks for leaks after snapshot transfers and defragmentations, including aborted ones. Pinned
//! database states, partly received databases and temporary files must be gone by the end of a
//! fault-free period.

use detsim_record::{Call, Held, Operation, Rule};

use super::Process;
use crate::check::health::Health;
use crate::check::report::Report;

/// Reads the number of resources of one kind.
type Count = fn(&Held) -> u64;

/// The kinds of resources, each with its name in a finding.
const KINDS: [(&str, Count); 3] = [
    ("open read views of its database", |held| held.pins),
    ("partly received snapshot databases", |held| held.receipts),
    ("temporary files", |held| held.temporary_files),
];

impl Process<'_> {
    /// Checks that no resource is held for the whole last raft round of a recovery period. A round
    /// is skipped if it has fewer than two samples or ends before recovery is due, if the member is
    /// no survivor or pinned a new state, or if a client requested a snapshot or a defragmentation.
    pub(super) fn check_held(&self, health: &Health<'_>, report: &mut Report) {
        for period in &health.recovery_periods {
            let since = period.until.before(health.bounds.round());
            let samples = self.samples.iter().filter(|it| (since..=period.until).contains(&it.at));
            let samples: Vec<_> = samples.collect();
            let [first, .., last] = samples[..] else { continue };
            let may_hold = |operation: &Operation| {
                matches!(operation.call, Call::Snapshot { .. } | Call::Defragment)
                    && operation.invoked <= last.at
                    && operation.completed >= since
            };
            if self.history.recovery_deadline(period) > last.at
                || !period.survivors.contains(&last.member)
                || first.log.holds != last.log.holds
                || self.history.operations.iter().any(may_hold)
            {
                continue;
            }
            report.count(&[Rule::LeftBehind], 1);
            for (what, count) in KINDS {
                if samples.iter().all(|it| count(&it.held) > 0) {
                    let quiet = last.at.since(period.healed).as_millis();
                    let text = format!(
                        "still has {} {what}, {quiet} ms after the last fault",
                        count(&last.held)
                    );
                    return self.find(Rule::LeftBehind, last, &text, report);
                }
            }
        }
    }
}
