//! Records a sweep's results in its directory, and writes its reports.

use std::path::PathBuf;
use std::sync::Arc;

use crate::engine::worlds::WorldKind;
use crate::engine::{Campaign, Choice, Store, Usage, interrupt};
use detsim_outcomes::code::CodeCoverage;
use detsim_outcomes::nights::Gap;
use detsim_outcomes::policy::worst;
use detsim_outcomes::run_summary::RunSummary;
use detsim_outcomes::sweep::{Results, SeedResult};
use detsim_record::Verdict;
use detsim_reports::sweep::code::{PROFILE, profile};
use detsim_reports::sweep::swarm as report;
use detsim_reports::sweep::swarm::CoverageGoals;

use super::state::{Head, Merged, ShardState, StateFile};
use super::{HTML_FILE, JSON_FILE, Swept, code, coverage};

/// A sweep's results.
pub struct SweepRecorder {
    state: StateFile,
    /// The options and scenarios of the sweep.
    pub head: Head,
    /// The output directory.
    pub directory: Arc<Store>,
    /// The finished runs.
    pub results: Results,
    /// Missing or unfinished shards of a merge.
    pub gaps: Vec<Gap>,
    /// All shards of a merge. One that was given twice is listed twice.
    pub shards: Vec<ShardState>,
}

impl SweepRecorder {
    /// Begins a sweep in a directory that has no state file.
    pub(super) fn begin(head: Head, directory: Arc<Store>) -> Result<SweepRecorder, Usage> {
        let state = StateFile::begin(&directory, &head)?;
        Ok(SweepRecorder::new(state, head, directory, Results::default()))
    }

    /// Continues the sweep in a directory.
    pub(super) fn resume(head: Head, directory: Arc<Store>) -> Result<SweepRecorder, Usage> {
        let (state, mut results) = StateFile::resume(directory.path(), &head)?;
        results.code = code::saved(directory.path());
        Ok(SweepRecorder::new(state, head, directory, results))
    }

    /// Merges compatible sweeps into `directory`, counting each run once.
    ///
    /// # Errors
    ///
    /// If a directory holds no sweep, or the sweeps have different options.
    pub fn merged(directories: &[PathBuf], directory: Store) -> Result<SweepRecorder, Usage> {
        let Merged { state, head, results, gaps, shards } =
            StateFile::merge(directories, &directory)?;
        let mut merged = SweepRecorder {
            gaps,
            shards,
            ..SweepRecorder::new(state, head, directory.into(), results)
        };
        for directory in directories {
            merged.add_code(code::saved(directory));
        }
        Ok(merged)
    }

    /// Adds the line coverage of some runs, if it was measured.
    pub(super) fn add_code(&mut self, code: Option<CodeCoverage>) {
        if let Some(code) = code {
            self.results.code.get_or_insert_default().add(code);
        }
    }

    fn new(state: StateFile, head: Head, directory: Arc<Store>, results: Results) -> SweepRecorder {
        SweepRecorder { state, head, directory, results, gaps: Vec::new(), shards: Vec::new() }
    }

    /// The coverage goals that the runs could reach in their world. A sweep without real servers
    /// has no environment, and gets the goals of the default world.
    pub fn coverage(&self) -> CoverageGoals<'static> {
        let named = self
            .head
            .environment
            .as_ref()
            .and_then(|environment| WorldKind::named(&environment.world).ok());
        CoverageGoals {
            left_out: self.head.left_out.clone(),
            caveats: self.head.caveats.clone(),
            ..coverage(named.unwrap_or(Choice::default().kind()))
        }
    }

    /// Records a finished run.
    pub(super) fn add(&mut self, swept: SeedResult) {
        self.directory.defer_error(self.state.add(&swept));
        self.results.add(swept);
    }

    /// Calls `visit` with each run in the log. A run that was shrunk appears twice, and the later
    /// call has the newer summary.
    ///
    /// # Errors
    ///
    /// If the state file cannot be read.
    pub fn logged(&self, visit: impl FnMut(SeedResult)) -> Result<(), Usage> {
        self.state.read(visit)
    }

    /// Logs shrunk runs again, so that `detsim merge` sees their results.
    pub(super) fn log_shrunk_runs(&mut self) {
        let mut shrunk = Vec::from_iter(self.results.runs.iter().filter(|run| run.small.is_some()));
        if shrunk.is_empty() {
            return;
        }
        // `results` has only each run's summary, so the rest comes from the run's earlier line.
        let mut again = Vec::new();
        let read = self.state.read(|run| {
            if let Some(index) = shrunk.iter().position(|other| other.key() == run.summary.key()) {
                again.push(SeedResult { summary: shrunk.swap_remove(index).clone(), ..run });
            }
        });
        self.directory.defer_error(read);
        self.directory.defer_error(again.iter().try_for_each(|run| self.state.add(run)));
    }

    /// Marks the sweep as complete.
    pub(super) fn finish(&mut self) {
        self.directory.defer_error(self.state.finish());
    }

    /// Writes `sweep.json`, and the HTML report of all runs to the file `html_report`. Returns the
    /// content of `sweep.json`.
    pub fn write_reports(&self, title: &str, html_report: &str) -> String {
        let coverage = self.coverage();
        let mut json = report::json(&self.results, &coverage);
        // The runs' verdicts alone would not show that other runs are missing.
        json["interrupted"] = interrupt::is_requested().into();
        json["gaps"] =
            serde_json::json!(Vec::from_iter(self.gaps.iter().map(detsim_reports::notes::gap)));
        let json = json.to_string();
        self.directory.put_or_defer(html_report, report::html(title, &self.results, &coverage));
        self.directory.put_or_defer(JSON_FILE, &json);
        if let Some(lines) = &self.results.code {
            let saved = serde_json::to_string(lines).expect("coverage is plain data");
            self.directory.put_or_defer(PROFILE, profile(lines));
            self.directory.put_or_defer(code::NAME, saved);
        }
        json
    }

    /// Folds the runs, and writes the reports. A merged sweep fails if shards are
    /// missing or unfinished.
    pub fn conclude(mut self, campaign: &Campaign) -> Swept {
        campaign.fold(&mut self.results.runs, |run| self.head.test(run));
        let mut title = "detsim sweep".to_owned();
        if interrupt::is_requested() {
            title += ", interrupted";
        }
        let mut incomplete = None;
        if !self.gaps.is_empty() {
            let gaps = Vec::from_iter(self.gaps.iter().map(detsim_reports::notes::gap));
            let explanation = format!("incomplete sweep: {}", gaps.join(", "));
            title = format!("{title}, {explanation}");
            incomplete = Some(RunSummary::of_job("merge", Verdict::Harness, explanation));
        }
        let json = self.write_reports(&title, HTML_FILE);
        let goals = self.coverage();
        let exit_code = worst(self.results.runs.iter().chain(&incomplete)).exit_code();
        Swept {
            results: self.results,
            goals,
            incomplete,
            json,
            conclusion: campaign.finish(exit_code),
        }
    }
}
