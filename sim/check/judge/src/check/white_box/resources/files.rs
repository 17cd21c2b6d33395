//! Checks file purging. Every 30 s by its own clock, a member deletes old files beyond
//! `--max-snapshots` and `--max-wals`, except log segments that a snapshot still needs.

use std::collections::BTreeMap;

use detsim_record::{ResourceSample, Rule};
use detsim_spec::deadlines::{PURGE_INTERVAL, TIMER_DELAY};

use super::Process;
use crate::check::report::Report;

impl Process<'_> {
    /// Checks that purges are requested on time and leave no excess files.
    pub(super) fn check_files(&self, report: &mut Report) {
        // The first sample that showed the current number of requested purges.
        let mut requested: Option<&ResourceSample> = None;
        // For each number of requested purges, the newest snapshot index that the member had before
        // it requested the next one.
        let mut snapshots: BTreeMap<u64, u64> = BTreeMap::new();
        // The number of finished purges in the previous sample.
        let mut done = None;
        for sample in self.samples {
            // A limit of 0 turns purging off for its kind of file. If both are 0, no purge is due.
            if sample.files_max == (0, 0) {
                return;
            }
            let files = sample.files;
            report.count(&[Rule::FilesKept], 1);
            match requested {
                Some(since) if files.requested == since.files.requested => {
                    let waited = sample.clock_ms.saturating_sub(since.clock_ms);
                    if u128::from(waited) > (PURGE_INTERVAL + TIMER_DELAY).as_millis() {
                        let text = format!(
                            "has not purged its files for {waited} ms; the purge interval is {} ms",
                            PURGE_INTERVAL.as_millis()
                        );
                        return self.find(Rule::FilesKept, sample, &text, report);
                    }
                }
                _ => requested = Some(sample),
            }
            // Only a purge that has just finished must have left no excess.
            if done != Some(files.done) {
                done = Some(files.done);
                // A snapshot that came after the request for this purge cannot count against it.
                let snapshot = snapshots.range(..files.done).next_back().map(|(_, index)| *index);
                if let Some(text) = excess(sample, snapshot) {
                    return self.find(Rule::FilesKept, sample, &text, report);
                }
            }
            snapshots.insert(files.requested, sample.log.snapshot);
        }
    }
}

/// Describes the files that a purge should have deleted. `snapshot` is the newest snapshot index
/// when the purge was requested.
fn excess(sample: &ResourceSample, snapshot: Option<u64>) -> Option<String> {
    let files = sample.files;
    let (snapshots_max, segments_max) = sample.files_max;
    let kinds = [(files.snapshots, "snapshots"), (files.received, "received snapshot databases")];
    for (count, what) in kinds {
        if snapshots_max > 0 && count > snapshots_max {
            return Some(format!("has kept {count} {what}; the limit is {snapshots_max}"));
        }
    }
    // The oldest segment is obsolete once a snapshot reaches the second one's first index.
    let is_oldest_obsolete = snapshot.is_some_and(|snapshot| files.second_begins <= snapshot);
    let is_above = segments_max > 0 && files.segments > segments_max;
    (is_oldest_obsolete && is_above).then(|| {
        format!(
            "has kept {} WAL segments, though no snapshot needs the oldest; the limit is \
             {segments_max}",
            files.segments
        )
    })
}
