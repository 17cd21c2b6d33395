//! Checks that members' resource use stays within the bounds set by their flags and their clients:
//! the in-memory log, watches, stream buffers, proposals, in-flight appends, reads, leases, files,
//! the database, and what transfers of it leave behind.
//!
//! White box. Samples are taken about once a second, and a bound that takes time to reach is
//! checked across consecutive samples: the log must be compacted according to what the database
//! covered a second ago, unless it was retained for a peer meanwhile. Other bounds always hold.
//!
//! Not checked: memory as the operating system counts it, and transport queues.

mod files;
mod held;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use detsim_record::{
    Call, CheckReport, History, Internals, LogStats, MemberIndex, Operation, ResourceSample, Rule,
};
use detsim_spec::deadlines::TIMER_DELAY;
use detsim_spec::requests::{Step, taken};

use crate::check::Checker;
use crate::check::health::Health;
use crate::check::report::Report;

/// A member refuses writes when it has more committed entries than this left to apply
/// (`maxGapBetweenApplyAndCommitIndex` of etcd's server).
const BEHIND_MAX: u64 = 5_000;

/// If a member compacts its log between snapshots, the number of entries that it applies between
/// attempts (`memorySnapshotCount` of etcd's server).
const CUT_EVERY: u64 = 100;

/// etcd's limit on in-flight appends to one peer (`maxInflightMsgs` of etcd's server).
const INFLIGHT_MAX: u64 = 512;

/// The samples of each process, by member and incarnation.
pub(super) fn by_process<'a>(
    samples: impl IntoIterator<Item = &'a ResourceSample>,
) -> Vec<Vec<&'a ResourceSample>> {
    let mut processes: BTreeMap<(MemberIndex, u32), Vec<_>> = BTreeMap::new();
    for sample in samples {
        processes.entry((sample.member, sample.incarnation)).or_default().push(sample);
    }
    processes.into_values().collect()
}

/// Checks the resource samples of all members.
pub(in crate::check) fn check(
    history: &History,
    internals: Option<&Internals>,
    health: &Health<'_>,
) -> CheckReport {
    let mut report = Report::new(Checker::Resources);
    let Some(internals) = internals else {
        report.not_checked("resources: this world records no internal state");
        return report.finish();
    };
    for samples in &by_process(&internals.measured) {
        let process = Process { history, samples };
        process.check_log(&mut report);
        for excess in [excess_of_watches, excess_of_proposals, excess_of_queues] {
            if let Some((sample, (rule, text))) =
                samples.iter().find_map(|it| Some((it, excess(it)?)))
            {
                process.find(rule, sample, &text, &mut report);
            }
        }
        process.check_files(&mut report);
        process.check_quota(&mut report);
        process.check_held(health, &mut report);
    }
    report.checked(
        &[Rule::StateKept, Rule::FlowControl],
        internals.measured.len(),
        "samples of members' resource usage checked against limits",
    );
    report.finish()
}

/// The samples of one process, in order.
struct Process<'a> {
    history: &'a History,
    samples: &'a [&'a ResourceSample],
}

impl Process<'_> {
    fn find(&self, rule: Rule, sample: &ResourceSample, what: &str, report: &mut Report) {
        report.blame_member(self.history, rule, sample.member, sample.at, what);
    }

    /// Checks that the in-memory log keeps only the configured catch-up entries below the
    /// database's index.
    fn check_log(&self, report: &mut Report) {
        // The statistics at the last check, or when the log was last found not to be retained.
        let mut since: Option<&LogStats> = None;
        for sample in self.samples {
            let log = &sample.log;
            // A log that is retained for a peer need not be compacted, so start anew after that.
            let was_held = since.is_some_and(|since| since.holds != log.holds);
            if log.is_held || was_held {
                since = (!log.is_held).then_some(log);
                continue;
            }
            let Some(before) = since else {
                since = Some(log);
                continue;
            };
            let Some(covered) = covered_at_compaction(before, log) else { continue };
            since = Some(log);
            report.count(&[Rule::LogKept], 1);
            let due = covered.saturating_sub(log.catchup_entries);
            if log.base < due {
                let text = format!(
                    "has the log in memory from index {} to {}, though its database includes index \
                     {covered} and only {} entries must be kept for slow followers",
                    log.base + 1,
                    log.last,
                    log.catchup_entries
                );
                return self.find(Rule::LogKept, sample, &text, report);
            }
        }
    }

    /// Checks that a member whose database has reached its quota acknowledges no put. The check
    /// ends when the database first shrinks or is defragmented.
    fn check_quota(&self, report: &mut Report) {
        let is_above = |sample: &ResourceSample| {
            sample.quota_bytes.is_some_and(|quota| sample.database_bytes >= quota)
        };
        let above = self.samples.iter().find(|it| is_above(it));
        let (Some(above), Some(last)) = (above, self.samples.last()) else { return };
        // A database that has shrunk accepts writes again.
        let of_member = || self.history.sent_to(above.member);
        let defragmented = of_member().filter(|it| it.call == Call::Defragment);
        let shrinks = self
            .samples
            .array_windows()
            .filter(|[then, now]| now.database_bytes < then.database_bytes)
            .map(|[then, _]| then.at);
        let first_shrink = shrinks.chain(defragmented.map(|it| it.invoked)).min();
        if first_shrink.is_some_and(|at| at <= above.at) {
            return report.not_checked(
                "the quota: the database was defragmented or shrank before it exceeded the quota",
            );
        }
        let until = first_shrink.map_or(last.at, |at| at.min(last.at));
        for operation in of_member().filter(|it| it.invoked > above.at && it.completed <= until) {
            report.count(&[Rule::QuotaExceeded], 1);
            if has_put(operation) {
                let text = format!(
                    "has a database of {} bytes, above its quota of {}, and acknowledges \
                     {operation}",
                    above.database_bytes,
                    above.quota_bytes.unwrap_or_default()
                );
                return self.find(Rule::QuotaExceeded, above, &text, report);
            }
        }
    }
}

/// Finds a leaked stream or watcher, or a response that was sent into a full flow-control window.
fn excess_of_watches(sample: &ResourceSample) -> Option<(Rule, String)> {
    let &ResourceSample {
        streams: (streams, open),
        watchers: (watchers, known),
        queued_answers,
        without_room,
        ..
    } = sample;
    Some(if streams > open {
        (Rule::StateKept, format!("keeps {streams} streams, but clients have only {open} open"))
    } else if watchers > known + queued_answers {
        let text = format!(
            "keeps {watchers} watchers, but clients know of only {known}, and only \
             {queued_answers} responses are queued"
        );
        (Rule::StateKept, text)
    } else if without_room > 0 {
        let text = format!(
            "has sent {without_room} responses on streams whose flow-control window was full"
        );
        (Rule::FlowControl, text)
    } else {
        return None;
    })
}

/// Finds a write that was accepted although the member was far behind with applying, or a proposal
/// that has outlived its timeout.
fn excess_of_proposals(sample: &ResourceSample) -> Option<(Rule, String)> {
    let &ResourceSample { taken_behind, longest_wait_ms, wait_limit_ms, .. } = sample;
    Some(if taken_behind > BEHIND_MAX {
        let text = format!(
            "has accepted a write with {taken_behind} committed entries still to apply; it must \
             refuse writes above {BEHIND_MAX}"
        );
        (Rule::FlowControl, text)
    } else if longest_wait_ms > wait_limit_ms + TIMER_DELAY.as_millis() as u64 {
        let text = format!(
            "has a proposal that has waited {longest_wait_ms} ms; {wait_limit_ms} ms is the limit"
        );
        (Rule::StateKept, text)
    } else {
        return None;
    })
}

/// Finds more appends in flight than etcd allows, more pending requests than clients wait for, or
/// more expiry timers than leases.
fn excess_of_queues(sample: &ResourceSample) -> Option<(Rule, String)> {
    let &ResourceSample {
        appends_in_flight,
        requests: (kept, awaited),
        leases: (leases, timers),
        ..
    } = sample;
    Some(if appends_in_flight > INFLIGHT_MAX {
        let text = format!(
            "has {appends_in_flight} appends in flight to one peer; {INFLIGHT_MAX} is the limit"
        );
        (Rule::FlowControl, text)
    } else if kept > awaited {
        let text = format!("keeps {kept} pending requests, but clients wait for only {awaited}");
        (Rule::StateKept, text)
    } else if timers > leases {
        (Rule::StateKept, format!("has {timers} expiry timers for {leases} leases"))
    } else {
        return None;
    })
}

/// Whether the operation was acknowledged and executed a put.
fn has_put(operation: &Operation) -> bool {
    let Some(reply) = operation.reply() else { return false };
    taken(&operation.call, reply).steps.iter().any(|step| matches!(step, Step::Put { .. }))
}

/// The index that the database covered at the last log compaction between two samples. `None`
/// unless a compaction was certainly due.
fn covered_at_compaction(before: &LogStats, now: &LogStats) -> Option<u64> {
    // Prefer the snapshot. Saving one restarts the count of entries, although on a slow disk the
    // snapshot is older than the database.
    if now.snapshot > before.snapshot {
        Some(now.snapshot)
    } else if now.is_cut_early && now.applied > before.applied + CUT_EVERY {
        Some(before.applied.min(before.covered))
    } else {
        None
    }
}
