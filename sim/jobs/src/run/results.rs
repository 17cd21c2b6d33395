//! Collects the runs of `detsim run`, saves those that failed or demonstrate a violation, and
//! writes their index.

use std::collections::{BTreeMap, BTreeSet};

use crate::engine::{Campaign, Choice, Conclusion, Context, Loaded, interrupt};
use detsim::requests;
use detsim_record::diagnosis::Diagnosis;
use detsim_record::{RunRecord, Verdict};
use detsim_reports::summary;
use detsim_reports::sweep::catalog::{self, Catalog, Entry, Found};
use detsim_reports::sweep::index;
use detsim_reports::sweep::requests::{Reached, RequestTable};
use detsim_results::run_summary::RunSummary;
use detsim_results::tally::Tally;

use super::Options;
use super::demonstrations::{Demonstration, violation};
use crate::cases::{failure_line, request_table};
use crate::shrink::shrink_failures;

/// The file with the verdict and the tally of all runs.
const SUMMARY: &str = "summary.json";

/// The result of [`run`](super::run).
#[derive(Debug, Default)]
pub struct Runs {
    /// All runs, by scenario and seed.
    pub runs: Vec<RunSummary>,
    /// For each scenario that expects a finding, the run with the lowest seed that shows it.
    pub demonstrations: BTreeMap<String, Demonstration>,
    /// The outcomes of requests that have occurred.
    pub requested: Reached,
    /// How many scenarios were left out because they have planted bugs.
    pub planted: usize,
    /// Whether time limited the number of seeds.
    pub had_budget: bool,
    /// The exit code and the directory.
    pub conclusion: Conclusion,
}

impl Runs {
    /// The number of runs of each scenario.
    pub fn counts(&self) -> BTreeMap<&str, usize> {
        let mut counts = BTreeMap::new();
        for run in &self.runs {
            *counts.entry(&*run.scenario).or_default() += 1;
        }
        counts
    }

    /// Whether there are too many scenarios to show a row for each.
    pub fn is_long(&self) -> bool {
        self.counts().len() > summary::ROWS_MAX
    }

    /// The table of all possible requests and outcomes, with which `requested` is compared. It is
    /// empty for few scenarios, because nobody expects those to cover every request.
    pub fn requests(&self) -> RequestTable<'static> {
        if self.is_long() { request_table() } else { RequestTable::default() }
    }
}

/// Collects the runs as they finish.
pub(super) struct Collector<'a> {
    context: &'a Context,
    options: &'a Options,
    campaign: &'a Campaign,
    choice: &'a Choice,
    done: Runs,
    catalog: Catalog,
    /// The scenarios and failures that the user has been told about.
    noted: BTreeSet<(String, String)>,
}

impl<'a> Collector<'a> {
    pub fn new(
        context: &'a Context,
        options: &'a Options,
        campaign: &'a Campaign,
        choice: &'a Choice,
    ) -> Collector<'a> {
        Collector {
            context,
            options,
            campaign,
            choice,
            done: Runs::default(),
            catalog: Catalog::default(),
            noted: BTreeSet::new(),
        }
    }

    /// Records a finished run, and returns its verdict.
    pub fn add(&mut self, scenario: &Loaded, record: &RunRecord) -> Verdict {
        let directory = &self.campaign.directory;
        let command = self.context.replay_command(scenario, record, self.choice);
        let mut summary = RunSummary { command: command.clone(), ..RunSummary::of(record) };
        if summary.has_failed() {
            let stem = directory.reserve_for(record);
            directory.defer_error(directory.keep(&stem, record, &mut summary));
            if self.noted.insert((summary.scenario.clone(), summary.failure().to_owned())) {
                self.context.monitor.note(&failure_line(&summary));
            }
        }
        let seed = record.seed;
        // Runs end in any order, so a lower seed replaces the demonstration of a higher one.
        let shown = self.done.demonstrations.get(&scenario.name);
        let is_lowest = shown.is_none_or(|shown| seed < shown.seed);
        let violation = if is_lowest { violation(scenario, record) } else { None };
        if summary.html_report.is_none() && (violation.is_some() || self.options.is_tour) {
            let file = format!("{}.html", directory.reserve_for(record));
            summary.html_report =
                directory.defer_error(directory.put_run(&file, record, &command)).map(|_| file);
        }
        self.campaign.show_run(record, self.choice, &command);
        if let Some((Diagnosis { signature, sentence, .. }, html_report)) =
            violation.zip(summary.html_report.clone())
        {
            let demonstration = Demonstration { seed, signature, sentence, html_report, command };
            self.done.demonstrations.insert(scenario.name.clone(), demonstration);
        }
        self.catalog.scenarios.entry(scenario.name.clone()).or_insert_with(|| Entry {
            description: scenario.description(),
            text: scenario.text(),
            explain: match self.context.cluster {
                Some(_) => summary.command.clone(),
                None => format!("{} --explain", summary.command),
            },
        });
        self.done.requested.add(&summary, &requests::reached(record));
        self.done.runs.push(summary);
        record.verdict
    }

    /// Shrinks the failures, and writes the reports.
    pub fn conclude(self) -> Runs {
        let Collector { context, options, campaign, choice, mut done, mut catalog, .. } = self;
        let Campaign { directory, gate, .. } = campaign;
        shrink_failures(context, &mut done.runs, campaign, choice, options.shrink);
        // Runs arrived in completion order.
        done.runs
            .sort_by(|one, other| (&one.scenario, one.seed).cmp(&(&other.scenario, other.seed)));
        let verdict = gate.judge(&mut done.runs, choice);
        catalog.found.extend(done.demonstrations.iter().map(|(scenario, shown)| Found {
            scenario: scenario.clone(),
            sentence: shown.sentence.clone(),
            html_report: shown.html_report.clone(),
        }));
        directory.put_or_defer(catalog::FILE, catalog.html());
        let requests = done.requested.section(&done.requests());
        directory.put_or_defer("index.html", index("detsim run", &done.runs, &catalog, &requests));
        let is_interrupted = interrupt::is_requested();
        let json = serde_json::json!({
            "verdict": if is_interrupted { verdict.max(Verdict::Undecided) } else { verdict },
            "interrupted": is_interrupted,
            "tally": Tally::of(&done.runs),
        });
        directory.put_or_defer(SUMMARY, format!("{json:#}\n"));
        Runs { conclusion: campaign.finish(verdict.exit_code()), ..done }
    }
}
