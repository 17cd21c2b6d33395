//! Records a sweep's results in its directory, and writes its reports.

use std::path::PathBuf;
use std::sync::Arc;

use crate::engine::output_directory::SavedRuns;
use crate::engine::worlds::WorldKind;
use crate::engine::{Campaign, Choice, Context, OutputDirectory, Usage, header, interrupt, shown};
use detsim_record::{RunRecord, Verdict};
use detsim_reports::sweep::code::{PROFILE, profile};
use detsim_reports::sweep::results::{Results, SeedResult};
use detsim_reports::sweep::swarm as report;
use detsim_reports::sweep::swarm::CoverageGoals;
use detsim_results::code::CodeCoverage;

use super::state::{Head, Merged, ShardState, StateFile};
use super::{HTML_FILE, JSON_FILE, NAME, Swept, code, coverage};
use crate::cases::own_case;

/// After this many runs of one scenario with the same failure, only shorter runs are saved. A
/// scenario that fails with every seed would otherwise fill the disk overnight.
const SAVED_MAX: usize = 100;

/// A sweep's results.
pub struct SweepRecorder {
    state: StateFile,
    /// The options and scenarios of the sweep.
    pub head: Head,
    /// The output directory.
    pub directory: Arc<OutputDirectory>,
    /// The finished runs.
    pub results: Results,
    /// Missing or unfinished shards of a merge.
    pub gaps: Vec<String>,
    /// All shards of a merge. One that was given twice is listed twice.
    pub shards: Vec<ShardState>,
    saved: SavedRuns,
}

impl SweepRecorder {
    /// Begins a sweep in a directory that has no state file.
    pub(super) fn begin(
        head: Head,
        directory: Arc<OutputDirectory>,
    ) -> Result<SweepRecorder, Usage> {
        let state = StateFile::begin(&directory, &head)?;
        Ok(SweepRecorder::new(state, head, directory, Results::default()))
    }

    /// Continues the sweep in a directory.
    pub(super) fn resume(
        head: Head,
        directory: Arc<OutputDirectory>,
    ) -> Result<SweepRecorder, Usage> {
        let (state, mut results) = StateFile::resume(directory.path(), &head)?;
        results.code = code::saved(directory.path());
        Ok(SweepRecorder::new(state, head, directory, results))
    }

    /// Merges compatible sweeps into `directory`, counting each run once.
    ///
    /// # Errors
    ///
    /// If a directory holds no sweep, or the sweeps have different options.
    pub fn merged(
        directories: &[PathBuf],
        directory: OutputDirectory,
    ) -> Result<SweepRecorder, Usage> {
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

    fn new(
        state: StateFile,
        head: Head,
        directory: Arc<OutputDirectory>,
        results: Results,
    ) -> SweepRecorder {
        SweepRecorder {
            state,
            head,
            directory,
            results,
            gaps: Vec::new(),
            shards: Vec::new(),
            saved: SavedRuns::default(),
        }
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

    /// Records a finished run, with its record if it failed. Returns its replay command.
    pub(super) fn add(
        &mut self,
        context: &Context,
        mut swept: SeedResult,
        record: Option<&RunRecord>,
    ) -> &str {
        if swept.summary.has_failed()
            && let Some(record) = record
        {
            let saved = self.save(context, &mut swept, record);
            self.directory.defer_error(saved);
        }
        self.directory.defer_error(self.state.add(&swept));
        self.results.add(swept);
        &self.results.runs.last().expect("it was just added").command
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

    /// Saves a failed run, and its scenario if that was generated. If the run has no replay command
    /// yet, it gets one that names the saved scenario. Beyond [`SAVED_MAX`], a run of a named
    /// scenario is dropped, except for the file that such a command needs.
    pub(super) fn save(
        &mut self,
        context: &Context,
        swept: &mut SeedResult,
        record: &RunRecord,
    ) -> Result<(), Usage> {
        let run = &mut swept.summary;
        // Only a run of a generated scenario or of a profile carries its script.
        let is_generated = !swept.script.is_empty();
        let needs_file = run.command.is_empty();
        let is_dropped = record.scenario != NAME && !self.saved.admit(run, SAVED_MAX);
        if is_dropped && !needs_file {
            return Ok(());
        }
        let name = self.directory.reserve_for(record);
        if is_generated {
            let script = header::of_run(&swept.script, record);
            let file = self.directory.put(&format!("{name}.scenario"), script)?;
            if needs_file {
                run.command =
                    context.command(&["replay", &shown(&file)], &record.world_arguments());
            }
        }
        if is_dropped { Ok(()) } else { self.directory.keep(&name, record, run) }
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
        json["gaps"] = self.gaps.clone().into();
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

    /// Applies the demands to the runs, and writes the reports. A merged sweep fails if shards are
    /// missing or unfinished.
    pub fn conclude(mut self, campaign: &Campaign) -> Swept {
        let test = |scenario: &str| self.head.test_name(scenario);
        let mut exit_code = campaign.gate.judge_tests(&mut self.results.runs, test).exit_code();
        let mut title = "detsim sweep".to_owned();
        if interrupt::is_requested() {
            title += ", interrupted";
        }
        let mut incomplete = None;
        if !self.gaps.is_empty() {
            let explanation = format!("incomplete sweep: {}", self.gaps.join(", "));
            title = format!("{title}, {explanation}");
            if exit_code == 0 {
                exit_code = Verdict::Harness.exit_code();
            }
            incomplete = Some(own_case("merge", Verdict::Harness, explanation));
        }
        let json = self.write_reports(&title, HTML_FILE);
        let goals = self.coverage();
        Swept {
            results: self.results,
            goals,
            incomplete,
            json,
            conclusion: campaign.finish(exit_code),
        }
    }
}
