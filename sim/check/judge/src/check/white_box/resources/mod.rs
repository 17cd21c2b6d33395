//! Checks that members' resource use stays within the bounds set by their flags and their clients:
//! the in-memory log, watches, stream buffers, proposals, in-flight appends, reads, leases, files,
//! the database, and what transfers of it leave behind.
//!
//! White box. Samples are taken about once a second, and a bound that takes time to reach is
//! checked across consecutive samples: once a compaction of the log was due since an earlier
//! sample, the log must be short enough, unless it was retained for a peer meanwhile. Other bounds
//! always hold.
//!
//! Not checked: memory as the operating system counts it, and transport queues.

mod files;
mod held;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use detsim_record::{
    Call, CheckReport, History, Internals, LogStats, MemberIndex, Operation, Reason,
    ResourceSample, Rule, Time,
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
        report.not_checked(Reason::NotRecorded, "resources: this world records no internal state");
        return report.finish();
    };
    for samples in &by_process(&internals.measured) {
        let process = Process { history, samples };
        process.check_log(&mut report);
        for excess in [excess_of_watches, excess_of_proposals, excess_of_queues] {
            process.check_each_sample(excess, &mut report);
        }
        process.check_files(&mut report);
        process.check_quota(&mut report);
        process.check_held(health, &mut report);
    }
    report.count_and_list(
        &[Rule::StateKept, Rule::FlowControl],
        internals.measured.len(),
        "samples of members' resource usage checked against limits",
    );
    report.finish()
}

/// The rule that a sample violates, and what the member does wrong.
type Excess = (Rule, String);

/// The samples of one process, in order.
struct Process<'a> {
    history: &'a History,
    samples: &'a [&'a ResourceSample],
}

impl Process<'_> {
    /// Reports a sample. `what` continues a sentence that begins with the member's name.
    fn find(&self, rule: Rule, sample: &ResourceSample, what: &str, report: &mut Report) {
        report.blame_member(self.history, rule, sample.member, sample.at, what);
    }

    /// Reports the first sample in which `excess` finds a violated bound.
    fn check_each_sample(
        &self,
        excess: fn(&ResourceSample) -> Option<Excess>,
        report: &mut Report,
    ) {
        for sample in self.samples {
            if let Some((rule, text)) = excess(sample) {
                return self.find(rule, sample, &text, report);
            }
        }
    }

    /// Checks that the in-memory log keeps only the configured catch-up entries below the
    /// database's index.
    fn check_log(&self, report: &mut Report) {
        // The sample after which a compaction is awaited. It stays the same until one was due or
        // the log was retained, so it can be many samples old.
        let mut baseline: Option<&LogStats> = None;
        for sample in self.samples {
            let log = &sample.log;
            // A log that is retained for a peer need not be compacted, so start anew after that.
            if log.is_held {
                baseline = None;
                continue;
            }
            // `holds` also reveals a retention that began and ended between two samples.
            let Some(before) = baseline.filter(|before| before.holds == log.holds) else {
                baseline = Some(log);
                continue;
            };
            let Some(covered) = min_compacted_index(before, log) else { continue };
            baseline = Some(log);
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

    /// The earliest time at which the member's database may have shrunk.
    fn first_shrink(&self, member: MemberIndex) -> Option<Time> {
        let defragmentations =
            self.history.sent_to(member).filter(|it| it.call == Call::Defragment);
        let shrinks = self
            .samples
            .array_windows()
            .filter(|[then, now]| now.database_bytes < then.database_bytes)
            .map(|[then, _]| then.at);
        shrinks.chain(defragmentations.map(|it| it.invoked)).min()
    }

    /// Checks that a member whose database has reached its quota acknowledges no put. The check
    /// ends when the database first shrinks or is defragmented.
    fn check_quota(&self, report: &mut Report) {
        let mut samples = self.samples.iter();
        let above = samples.find(|it| it.quota_bytes.is_some_and(|max| it.database_bytes >= max));
        let (Some(above), Some(last)) = (above, self.samples.last()) else { return };
        // A database that has shrunk accepts writes again.
        let first_shrink = self.first_shrink(above.member);
        if first_shrink.is_some_and(|at| at <= above.at) {
            return report.not_checked(
                Reason::NotReached,
                "the quota: the database was defragmented or shrank before it exceeded the quota",
            );
        }
        let until = first_shrink.map_or(last.at, |at| at.min(last.at));
        let sent = self.history.sent_to(above.member);
        for operation in sent.filter(|it| it.invoked > above.at && it.completed <= until) {
            report.count(&[Rule::QuotaExceeded], 1);
            if has_put(operation) {
                let text = format!(
                    "has a database of {} bytes, above its quota of {}, and acknowledges \
                     {operation}",
                    above.database_bytes,
                    above.quota_bytes.expect("the sample has reached its quota")
                );
                return self.find(Rule::QuotaExceeded, above, &text, report);
            }
        }
    }
}

/// Finds a leaked stream or watcher, or a response that was sent into a full flow-control window.
fn excess_of_watches(sample: &ResourceSample) -> Option<Excess> {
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
fn excess_of_proposals(sample: &ResourceSample) -> Option<Excess> {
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
fn excess_of_queues(sample: &ResourceSample) -> Option<Excess> {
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
    taken(operation).steps.iter().any(|step| matches!(step, Step::Put { .. }))
}

/// A lower bound on the index up to which a member has compacted its log between two samples,
/// before the catch-up entries are subtracted. `None` unless a compaction was certainly due.
fn min_compacted_index(before: &LogStats, now: &LogStats) -> Option<u64> {
    if now.snapshot > before.snapshot {
        // A member that has saved a snapshot compacts up to the snapshot's index. That also
        // restarts the count towards `CUT_EVERY`, so no other compaction need have followed.
        Some(now.snapshot)
    } else if now.is_cut_early && now.applied > before.applied + CUT_EVERY {
        // The member has compacted up to its applied index, but not beyond its database on disk,
        // because it needs the later entries after a crash. Neither index has fallen since
        // `before`.
        Some(before.applied.min(before.covered))
    } else {
        None
    }
}
