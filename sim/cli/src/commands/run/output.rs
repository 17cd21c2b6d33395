//! The output of `detsim run`: failures as they occur, a verdict table, failures by signature, the
//! report's path, and the replay command of the worst failure. Alternatively, JSON lines.

use std::collections::{BTreeMap, BTreeSet};

use detsim::requests;
use detsim_campaign::library::Loaded;
use detsim_campaign::paths::shown;
use detsim_campaign::worlds::Choice;
use detsim_campaign::{Campaign, interrupt};
use detsim_record::words::counted;
use detsim_record::{RunRecord, Verdict};
use detsim_reports::summary::{self, Colours};
use detsim_reports::sweep::catalog::{Catalog, Entry};
use detsim_reports::sweep::requests::{Reached, Table};
use detsim_results::run_summary::{RunSummary, json_line};
use detsim_results::tally::Tally;

use super::demonstrations::Demonstrations;
use super::tour;
use crate::args::FormatArgs;
use crate::commands::shrink::AutoShrinkArgs;
use crate::console;
use crate::output::{at_once, command_on_run, junit, overruled, replay_command, request_table};

/// The file with the verdict and the tally of all runs.
const SUMMARY: &str = "summary.json";

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutputFormat {
    /// A table with a row per scenario, or per folder if there are many scenarios.
    Table(Colours),
    /// A table with a row for each scenario.
    Rows(Colours),
    /// The screen of the [`tour`], or a table if that does not go as it should.
    Tour(Colours),
    /// A line of JSON for each run.
    Json,
}

/// Collects and prints the results of runs.
pub struct Output<'a> {
    form: OutputFormat,
    campaign: &'a Campaign,
    choice: &'a Choice,
    runs: Vec<RunSummary>,
    demonstrations: Demonstrations,
    catalog: Catalog,
    /// The runs' request coverage.
    requested: Reached,
    /// The (scenario, failure) pairs already printed.
    printed: BTreeSet<(String, String)>,
    remarks: Vec<String>,
}

impl<'a> Output<'a> {
    /// Creates the output for runs in the world `choice`.
    pub fn new(form: OutputFormat, campaign: &'a Campaign, choice: &'a Choice) -> Output<'a> {
        Output {
            form,
            campaign,
            choice,
            runs: Vec::new(),
            demonstrations: Demonstrations::default(),
            catalog: Catalog::default(),
            requested: Reached::default(),
            printed: BTreeSet::new(),
            remarks: Vec::new(),
        }
    }

    /// Adds a line to print after the table.
    pub fn remark(&mut self, remark: String) {
        self.remarks.push(remark);
    }

    /// The minimum and maximum number of runs per scenario.
    pub fn runs_per_scenario(&self) -> (usize, usize) {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for run in &self.runs {
            *counts.entry(&run.scenario).or_default() += 1;
        }
        let least = counts.values().min().copied().unwrap_or(0);
        (least, counts.values().max().copied().unwrap_or(0))
    }

    /// Records a finished run, and returns its verdict.
    pub fn finished(&mut self, loaded: &Loaded, record: &RunRecord) -> Verdict {
        let folder = &self.campaign.folder;
        let mut summary = RunSummary::of(record);
        summary.command = replay_command(loaded, record, self.choice);
        if summary.has_failed() {
            folder.note(folder.keep(&folder.name(record), record, &mut summary));
            if self.printed.insert((summary.scenario.clone(), summary.failure().to_owned())) {
                console::suspend(|| eprintln!("{}", at_once(&summary)));
            }
        }
        folder.note(self.demonstrations.add(loaded, record, &mut summary, folder));
        if matches!(self.form, OutputFormat::Tour(_)) && summary.page.is_none() {
            let file = format!("{}.html", folder.name(record));
            summary.page =
                folder.note(folder.put_run(&file, record, &summary.command)).map(|_| file);
        }
        self.catalog.scenarios.entry(loaded.name.clone()).or_insert_with(|| Entry {
            description: loaded.description(),
            text: loaded.text(),
            explain: command_on_run("explain", loaded, record, self.choice),
        });
        if self.form == OutputFormat::Json {
            let demanded = self.campaign.gate.as_demanded(record, self.choice);
            console::suspend(|| println!("{}", json_line(&demanded, &summary.command)));
        }
        self.requested.add(&summary, &requests::reached(record));
        self.runs.push(summary);
        record.verdict
    }

    /// Shrinks the failures.
    pub fn shrink(&mut self, how: AutoShrinkArgs) {
        how.shrink(&mut self.runs, self.campaign, self.choice);
    }

    /// Writes the reports, prints the summary, and returns the exit code.
    pub fn conclude(mut self, format: &FormatArgs) -> u8 {
        let Campaign { folder, gate, .. } = self.campaign;
        // Runs arrived in completion order.
        self.runs
            .sort_by(|one, other| (&one.scenario, one.seed).cmp(&(&other.scenario, other.seed)));
        let verdict = gate.judge(&mut self.runs, self.choice);
        // Request coverage is meaningful only across many scenarios.
        let table = if self.is_long() { request_table() } else { Table::default() };
        self.catalog.found = self.demonstrations.found();
        let index = folder.index(&self.runs, &self.catalog, &self.requested.section(&table));
        let report = folder.note(index).map(|path| shown(&path)).unwrap_or_default();
        let tally = Tally::of(&self.runs);
        let is_interrupted = interrupt::is_requested();
        let json = serde_json::json!({
            "verdict": if is_interrupted { verdict.max(Verdict::Undecided) } else { verdict },
            "interrupted": is_interrupted,
            "tally": tally,
        });
        folder.note(folder.put(SUMMARY, format!("{json:#}\n")));
        self.print(&tally, &table, &report);
        format.finish(self.campaign, verdict.exit_code(), || junit(&self.runs, &[]))
    }

    /// Prints the summary. `report` is the path of the index.
    fn print(&self, tally: &Tally, requests: &Table<'_>, report: &str) {
        let folder = shown(self.campaign.folder.path());
        let rows = match self.form {
            OutputFormat::Tour(_)
                if let Some(screen) = tour::screen(&self.runs, &self.demonstrations, &folder) =>
            {
                print!("{screen}");
                return;
            }
            OutputFormat::Json => {
                eprint!("{}", overruled(&self.runs));
                return;
            }
            OutputFormat::Table(colours) => {
                summary::renamed_table(&summary::by_folder(&self.runs), tally, colours)
            }
            OutputFormat::Rows(colours) | OutputFormat::Tour(colours) => {
                summary::table(&self.runs, colours)
            }
        };
        print!("{rows}{}", self.requested.summary(requests));
        for remark in self.skipped().iter().chain(&self.remarks) {
            println!("{remark}");
        }
        let found = &self.demonstrations;
        print!("{}", if self.is_long() { found.summary() } else { found.all() });
        match summary::groups(&self.runs).first().and_then(|group| group.runs.first()) {
            // The command for the worst failure's shortest run comes last, for easy copying.
            Some(worst) => {
                let failures = summary::failures(&self.runs, &folder);
                println!("\n{failures}\n{report}\n{}", worst.command);
            }
            None => println!("\n{report}"),
        }
    }

    /// One line on the scenarios that were skipped, if the table has no row for each.
    fn skipped(&self) -> Option<String> {
        let mut reasons: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for run in self.runs.iter().filter(|run| run.verdict == Verdict::Skipped) {
            reasons.entry(&run.explanation).or_default().insert(&run.scenario);
        }
        let all: usize = reasons.values().map(BTreeSet::len).sum();
        let (reason, most) = reasons.iter().max_by_key(|(_, scenarios)| scenarios.len())?;
        let some =
            if most.len() < all { format!("for {} of them, ", most.len()) } else { String::new() };
        let world = if self.choice.servers().is_empty() { "process" } else { "loop" };
        let all = counted(all, "scenarios");
        let line = format!("skipped {all}: {some}{reason}; try `--world {world}`");
        (self.is_long() && matches!(self.form, OutputFormat::Table(_))).then_some(line)
    }

    fn scenarios(&self) -> BTreeSet<&str> {
        self.runs.iter().map(|run| run.scenario.as_str()).collect()
    }

    /// Whether there are too many scenarios for a row each.
    fn is_long(&self) -> bool {
        self.scenarios().len() > summary::ROWS_MAX
    }
}
