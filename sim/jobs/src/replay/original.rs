//! The earlier run that a replay should repeat, and the comparison with it.

use detsim_outcomes::nights::Night;
use detsim_outcomes::run_summary::RunSummary;
use detsim_record::{Build, Observed, RunRecord, Verdict};

/// An earlier run, from its record or from the archive of nightly runs.
pub struct Original {
    pub run: RunSummary,
    pub recorded_by: Option<Build>,
    /// The number of the nightly run, if the run is from the archive.
    night: Option<u64>,
    /// The digest of the detsim binary that did the run.
    binary: String,
}

impl Original {
    pub fn of_record(record: RunRecord) -> Original {
        let run = RunSummary::of(&record);
        let Observed { recorded_by, binary, .. } = record.observed;
        Original { run, recorded_by, night: None, binary }
    }

    pub fn of_night(night: Night, run: RunSummary) -> Original {
        let Night { recorded_by, number, binary, .. } = night;
        Original { run, recorded_by, night: Some(number), binary }
    }

    /// Returns a sentence if the replay differs from this run.
    pub fn difference(&self, replay: &RunRecord) -> Option<String> {
        // Another build's checkers may judge the same events differently.
        let has_lost_findings = replay.verdict == Verdict::Passed
            && self.run.has_finding_or_doubt()
            && !self.run.signature.is_empty();
        if self.run.trace_hash == replay.trace_hash && !has_lost_findings {
            return None;
        }
        let build = match &self.recorded_by {
            _ if self.binary == replay.binary => "this build of detsim".to_owned(),
            Some(build) => format!("another build ({})", build.source()),
            None => "another build of detsim".to_owned(),
        };
        let result = self.result();
        let difference = format!("this run differs from the one that {build} recorded as {result}");
        // The nightly run may have had other servers or options, which its command shows.
        Some(match self.night {
            Some(night) => format!("{difference} in nightly run {night} (`{}`)", self.run.command),
            None => difference,
        })
    }

    /// Returns a sentence on a replay that had the same events as this run. `None` unless this run
    /// is from the archive.
    pub fn confirmation(&self, replay: &RunSummary) -> Option<String> {
        let original =
            format!("the run that nightly run {} recorded as {}", self.night?, self.result());
        let is_same = replay.judged_verdict() == self.run.judged_verdict()
            && (!replay.has_finding_or_doubt() || replay.signature == self.run.signature);
        Some(if is_same {
            format!("this reproduces {original}")
        } else {
            format!(
                "this replay has the same events as {original}, but the checkers now give \
                 another result"
            )
        })
    }

    /// The run's verdict, followed by the name of its failure if it has one.
    fn result(&self) -> String {
        format!("{} {}", self.run.verdict.name(), self.run.signature).trim_end().to_owned()
    }
}
