//! Checks file purging. Every 30 s by its own clock, a member deletes old files beyond
//! `--max-snapshots` and `--max-wals`, except log segments that a snapshot still needs.

use detsim_record::{FileStats, ResourceSample};

use super::Process;
use crate::check::bounds::{PURGE_INTERVAL, TIMER_DELAY};
use crate::check::report::Report;
use crate::check::rules;

impl Process<'_> {
    /// Checks that purges are requested on time and leave no excess files.
    pub(super) fn files(&self, report: &mut Report) {
        let mut asked: Option<(&ResourceSample, FileStats)> = None;
        // The newest snapshot index at the time each purge was requested.
        let mut known: Vec<(u64, u64)> = Vec::new();
        let mut done = None;
        for figures in self.figures {
            let Some(files) = figures.files.filter(|_| figures.files_max != (0, 0)) else {
                return;
            };
            report.count(rules::FILES, 1);
            match asked {
                Some((since, before)) if files.asked == before.asked => {
                    let waited = figures.clock_ms.saturating_sub(since.clock_ms);
                    if u128::from(waited) > (PURGE_INTERVAL + TIMER_DELAY).as_millis() {
                        let text = format!(
                            "has not purged its files for {waited} ms; it does every {} ms",
                            PURGE_INTERVAL.as_millis()
                        );
                        return self.find("purge-missed", figures, &text, report);
                    }
                }
                _ => asked = Some((figures, files)),
            }
            if done.replace(files.done) != Some(files.done) {
                let snapshot = known.iter().rev().find(|(asked, _)| *asked < files.done);
                if let Some(text) = excess(figures, files, snapshot.map(|(_, snapshot)| *snapshot))
                {
                    return self.find("files-kept", figures, &text, report);
                }
            }
            match known.last_mut() {
                Some((asked, snapshot)) if *asked == files.asked => {
                    *snapshot = figures.log.snapshot
                }
                _ => known.push((files.asked, figures.log.snapshot)),
            }
        }
    }
}

/// Describes the excess files left by a purge that knew of `snapshot`.
fn excess(figures: &ResourceSample, files: FileStats, snapshot: Option<u64>) -> Option<String> {
    let (snapshots_max, segments_max) = figures.files_max;
    let kinds = [(files.snapshots, "snapshots"), (files.received, "databases of snapshots")];
    for (count, what) in kinds {
        if snapshots_max > 0 && count > snapshots_max {
            return Some(format!("has kept {count} {what}; {snapshots_max} are to be kept"));
        }
    }
    let is_free = snapshot.is_some_and(|snapshot| files.second_begins <= snapshot);
    let is_above = segments_max > 0 && files.segments > segments_max;
    (is_free && is_above).then(|| {
        format!(
            "has kept {} segments of its log, the first of which no snapshot needs; {segments_max} \
             are to be kept",
            files.segments
        )
    })
}
