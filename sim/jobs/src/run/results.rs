//! Collects the runs of `detsim run`, and writes their index.

use std::collections::{BTreeMap, BTreeSet};

use crate::engine::{Campaign, Choice, Conclusion, Context, Loaded, interrupt};
use detsim::requests;
use detsim_outcomes::outcome::Outcome;
use detsim_outcomes::run_summary::RunSummary;
use detsim_outcomes::sweep::reached::Reached;
use detsim_outcomes::tally::Tally;
use detsim_record::Verdict;
use detsim_reports::summary;
use detsim_reports::sweep::catalog::{self, Catalog, Entry, Found};
use detsim_reports::sweep::index;
use detsim_reports::sweep::requests::RequestTable;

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
    pub fn add(&mut self, scenario: &Loaded, outcome: Outcome) -> Verdict {
        let summary = outcome.summary();
        let RunSummary { seed, verdict, ref command, .. } = *summary;
        if summary.has_finding_or_doubt()
            && self.noted.insert((summary.scenario.clone(), summary.failure().to_owned()))
        {
            self.context.monitor.note(&failure_line(summary));
        }
        // Runs end in any order, so a lower seed replaces the demonstration of a higher one.
        if let Some(html_report) = summary.html_report.clone()
            && self.done.demonstrations.get(&scenario.name).is_none_or(|shown| seed < shown.seed)
            && let Some(diagnosis) = violation(scenario, outcome.record())
        {
            let command = command.clone();
            let (sentence, signature) = (diagnosis.headline(), diagnosis.signature);
            let demonstration = Demonstration { seed, signature, sentence, html_report, command };
            self.done.demonstrations.insert(scenario.name.clone(), demonstration);
        }
        self.catalog.scenarios.entry(scenario.name.clone()).or_insert_with(|| Entry {
            description: scenario.description(),
            text: scenario.text(),
            explain: match self.context.cluster {
                Some(_) => command.to_string(),
                None => command.clone().with(["--explain"]).to_string(),
            },
        });
        self.done.requested.add(summary, &requests::reached(outcome.record()));
        self.done.runs.push(outcome.into_summary());
        verdict
    }

    /// Shrinks the failures, and writes the reports.
    pub fn conclude(self) -> Runs {
        let Collector { context, options, campaign, choice, mut done, mut catalog, .. } = self;
        let directory = &campaign.directory;
        shrink_failures(context, &mut done.runs, campaign, (choice, None), options.shrink);
        // Runs arrived in completion order.
        done.runs
            .sort_by(|one, other| (&one.scenario, one.seed).cmp(&(&other.scenario, other.seed)));
        let verdict = campaign.fold(&mut done.runs, |run| choice.test(&run.scenario));
        catalog.found.extend(done.demonstrations.iter().map(|(scenario, shown)| Found {
            scenario: scenario.clone(),
            sentence: shown.sentence.clone(),
            html_report: shown.html_report.clone(),
        }));
        directory.put_or_defer(catalog::FILE, catalog.html());
        let requests = done.requests().section(&done.requested);
        directory.put_or_defer("index.html", index("detsim run", &done.runs, &catalog, &requests));
        let is_interrupted = interrupt::is_requested();
        let json = serde_json::json!({
            "verdict": if is_interrupted { verdict.max(Verdict::Undecided) } else { verdict },
            "interrupted": is_interrupted,
            "tally": detsim_reports::tally::json(&Tally::of(&done.runs)),
        });
        directory.put_or_defer(SUMMARY, format!("{json:#}\n"));
        Runs { conclusion: campaign.finish(verdict.exit_code()), ..done }
    }
}
