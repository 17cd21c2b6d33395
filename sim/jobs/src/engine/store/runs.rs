//! Saves runs. No job writes the files of a run itself, or knows their names.
//!
//! To bound the output, records and HTML reports are kept only for the first few runs of each
//! failure, and for any later run that is shorter. Plans are kept for many more runs, and so are the
//! logs of real servers, which a replay may not reproduce.

use std::collections::BTreeMap;
use std::path::Path;

use detsim::Json;
use detsim_outcomes::command::Command;
use detsim_outcomes::outcome::Outcome;
use detsim_outcomes::run_summary::RunSummary;
use detsim_outcomes::tally::GENERATED;
use detsim_record::RunRecord;
use detsim_record::text::{self, bytes_max};

use super::directory::Store;
use super::evidence;
use super::files::write_json;
use crate::engine::workers::lock;
use crate::engine::{About, Usage, header};

/// The number of runs per failure whose records and reports are kept regardless of length.
const RECORDS_MAX: usize = 10;
/// The same for plans. A scenario that fails with every seed would otherwise fill the disk
/// overnight. Generated scenarios have no limit, because another build cannot generate them again.
const PLANS_MAX: usize = 100;

/// One of the files of a saved run. They differ only in their extensions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Artifact {
    /// The generated scenario.
    Scenario,
    /// The plan.
    Plan,
    /// The record.
    Record,
    /// The HTML report.
    Report,
    /// The bundle.
    Bundle,
}

impl Artifact {
    fn extension(self) -> &'static str {
        match self {
            Artifact::Scenario => "scenario",
            Artifact::Plan => "plan",
            Artifact::Record => "json",
            Artifact::Report => "html",
            Artifact::Bundle => "bundle",
        }
    }

    /// The name of this file for a run with this base name.
    pub fn of(self, stem: &str) -> String {
        format!("{stem}.{}", self.extension())
    }

    /// The relative path of this file for the run with this HTML report.
    pub fn beside(self, html_report: &str) -> String {
        Path::new(html_report).with_extension(self.extension()).display().to_string()
    }

    /// The same for the shrunk copy of that run.
    pub fn of_shrunk(self, html_report: &str) -> String {
        self.of(&format!("{}-small", Path::new(html_report).with_extension("").display()))
    }
}

/// Which files of a run are saved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Files {
    /// None.
    None,
    /// Only the plan.
    Plan,
    /// Only the HTML report, with the members' files.
    Report,
    /// The plan, the record and the report.
    All,
}

/// What a job wants kept of a run. By default, that is all files if the judge has failed the run.
#[derive(Clone, Debug)]
pub struct Keep<'a> {
    /// The files of a run that the judge has failed.
    pub if_failed: Files,
    /// The files of any other run.
    pub otherwise: Files,
    /// The base name of the files. `None` means `SCENARIO-SEED`.
    pub name: Option<String>,
    /// The text of a generated scenario, which is saved with the plan.
    pub scenario: Option<&'a str>,
    /// The saved file that the replay command of a failed run names, in place of its scenario.
    pub replay_from: Option<Artifact>,
}

impl Default for Keep<'_> {
    fn default() -> Self {
        Keep {
            if_failed: Files::All,
            otherwise: Files::None,
            name: None,
            scenario: None,
            replay_from: None,
        }
    }
}

impl Keep<'_> {
    /// These files of any run.
    pub fn always(files: Files) -> Self {
        Keep { if_failed: files, otherwise: files, ..Keep::default() }
    }
}

/// Limits how many runs with the same scenario and failure are saved.
#[derive(Debug, Default)]
pub(super) struct SavedRuns {
    /// The number of saved runs and the fewest operations of any, by scenario and failure.
    similar: BTreeMap<(String, String), (usize, u64)>,
}

impl SavedRuns {
    /// Reduces the files that are `wanted` of a run to those that the limits allow.
    fn admit(&mut self, run: &RunSummary, wanted: Files) -> Files {
        if matches!(wanted, Files::None | Files::Report) {
            return wanted;
        }
        let key = (run.scenario.clone(), run.failure().to_owned());
        let (count, shortest) = self.similar.entry(key).or_insert((0, u64::MAX));
        let is_shortest = run.operations < *shortest;
        *shortest = run.operations.min(*shortest);
        *count += 1;
        if is_shortest || *count <= RECORDS_MAX {
            wanted
        } else if *count <= PLANS_MAX || run.scenario == GENERATED {
            Files::Plan
        } else {
            Files::None
        }
    }
}

impl Store {
    /// Saves a run, and notes its report and its replay command in the outcome.
    ///
    /// # Errors
    ///
    /// If a file cannot be written.
    pub fn save(&self, outcome: &mut Outcome, keep: &Keep<'_>) -> Result<(), Usage> {
        let has_failed = outcome.summary().has_finding_or_doubt();
        let wanted = if has_failed { keep.if_failed } else { keep.otherwise };
        let replay_from = keep.replay_from.filter(|_| has_failed);
        let files = match lock(&self.saved).admit(outcome.summary(), wanted) {
            Files::None if replay_from.is_none() => return Ok(()),
            Files::None => Files::Plan,
            files => files,
        };
        let record = outcome.record();
        let stem = match &keep.name {
            Some(name) => self.reserve(name.clone()),
            None => self.reserve_for(&record.scenario, record.seed),
        };
        if files != Files::Report {
            self.put(&Artifact::Plan.of(&stem), &record.plan)?;
            if let Some(text) = keep.scenario {
                self.put(&Artifact::Scenario.of(&stem), header::of_run(text, record))?;
            }
        }
        if let Some(artifact) = replay_from {
            let file = self.shown_file(&artifact.of(&stem));
            let program = outcome.summary().command.program();
            let replay = Command::new([program, "replay", &file]).with(record.world_arguments());
            outcome.set_replay(replay);
        }
        self.save_evidence(outcome, files, Artifact::Report.of(&stem))
    }

    /// Saves the record and the report, if `files` has them, and otherwise the logs of real servers.
    fn save_evidence(
        &self,
        outcome: &mut Outcome,
        files: Files,
        report: String,
    ) -> Result<(), Usage> {
        let record = outcome.record();
        if files == Files::All {
            write_json(&self.path().join(Artifact::Record.beside(&report)), record)?;
        }
        if files != Files::Plan {
            self.put_run(&report, record, &outcome.summary().command)?;
            outcome.set_html_report(report);
        } else if record.evidence.directory.is_some() {
            evidence::write_logs(&evidence::beside(&self.path().join(report)), record)?;
        }
        Ok(())
    }

    /// Reads the record of the saved run with this HTML report.
    ///
    /// # Errors
    ///
    /// If the file is missing or damaged.
    pub fn record_of(&self, html_report: &str) -> Result<RunRecord, Usage> {
        read_record(&self.path().join(Artifact::Record.beside(html_report)))
    }
}

/// Reads a run's record.
///
/// # Errors
///
/// If the file cannot be read, or is no record.
pub fn read_record(path: &Path) -> Result<RunRecord, Usage> {
    let text = text::read(path, bytes_max::RECORD).in_file(path)?;
    RunRecord::from_json(&text).about("cannot be read as a run record").in_file(path)
}

#[cfg(test)]
mod tests {
    use detsim_outcomes::policy::UserPolicy;
    use detsim_process::Scratch;
    use detsim_record::{Observed, Verdict};

    use super::*;

    fn outcome(seed: u64, verdict: Verdict, operations: u64) -> Outcome {
        let observed = Observed { operations, ..Observed::of("a", seed) };
        let replay = Command::new(["detsim", "replay", "a"]);
        Outcome::of(
            RunRecord::new(observed, verdict),
            replay,
            &UserPolicy::default(),
            detsim_reports::notes::missed,
        )
    }

    #[test]
    fn later_failures_keep_fewer_files_unless_they_are_shorter() {
        let scratch = Scratch::create().unwrap();
        let store = Store::open(Some(&scratch.join("out")), "run").unwrap();
        let saved = |seed, verdict, operations, keep: &Keep<'_>| {
            let mut outcome = outcome(seed, verdict, operations);
            store.save(&mut outcome, keep).unwrap();
            let has = |extension| store.path().join(format!("a-{seed}.{extension}")).exists();
            assert_eq!(outcome.summary().html_report.is_some(), has("html"));
            ["plan", "json", "html"].map(has)
        };
        let usual = &Keep::default();
        assert_eq!(saved(0, Verdict::Passed, 5, usual), [false; 3]);
        for seed in 1..=101 {
            let expected = [seed <= 100, seed <= 10, seed <= 10];
            assert_eq!(saved(seed, Verdict::Unmet, 5, usual), expected, "{seed}");
        }
        assert_eq!(saved(102, Verdict::Unmet, 4, usual), [true; 3]);
        let by_plan = &Keep { replay_from: Some(Artifact::Plan), ..Keep::default() };
        assert_eq!(saved(103, Verdict::Unmet, 5, by_plan), [true, false, false]);
        let large = &Keep { if_failed: Files::Plan, ..Keep::default() };
        assert_eq!(saved(104, Verdict::Safety, 5, large), [true, false, false]);
    }
}
