//! Runs scenarios or a load, and measures the latency, throughput and outages that their clients
//! saw.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::engine::case::draw;
use crate::engine::library::parse;
use crate::engine::{
    self, About, Campaign, Choice, Context, Files, Keep, Loaded, Seeds, Series, Store, Usage,
    interrupt, shown,
};
use detsim::language::Script;
use detsim::language::flags::SERVER;
use detsim::measure::benchmark::{Mark, Run, Subject};
use detsim::measure::comparison::Comparison;
use detsim::measure::{Requests, alerts};
use detsim::run::measure::measurement;
use detsim_outcomes::formats::baseline::read_baseline;
use detsim_outcomes::outcome::Outcome;
use detsim_outcomes::run_summary::RunSummary;
use detsim_outcomes::tally::Tally;
use detsim_record::text::{self, bytes_max};
use detsim_record::{RunRecord, Verdict};
use detsim_reports::measured::bench as report;
use detsim_reports::measured::bench::Report;
use detsim_reports::{measured, summary};

use super::load::{Load, Placed, Setup};
use super::processor::{Fit, Processor};
use super::ramp::{Ramp, Unconfirmed};
use super::variant::Variant;
use super::{
    COMPARISON_SEEDS, Measured, Rendered, conclude, cost, headroom, inputs, note_interrupt, open,
    subject, usual_error, variant,
};
use crate::engine::workers::lock;

/// A run with more operations gets no HTML report, because a browser could not display it.
const REPORT_OPERATIONS_MAX: u64 = 50_000;

const BUSY_CLIENTS_NOTE: &str =
    "detsim's own clients used more than half a core, and may have limited the load.";

/// What to measure. Each of the context's servers is measured separately and compared with the
/// first, unless a scenario runs several of them in one cluster.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Names, groups or files of scenarios. If the list is empty, `setup` is measured. If `setup`
    /// is the default too, the group `benchmarks` is measured.
    pub scenarios: Vec<String>,
    /// A cluster and a load, in place of scenarios.
    pub setup: Setup,
    /// Each seed gives one sample of each figure. `None` means 1..3, or one seed for a ramp, or
    /// 1..10 for a comparison; rounded up to try the leader in each zone.
    pub seeds: Option<Seeds>,
    /// The changes with which everything is measured again.
    pub variants: Vec<Variant>,
    /// Whether all scenarios are compared with the first.
    pub compare: bool,
    /// The `figures.json` of an earlier measurement, with which these figures are compared.
    pub baseline: Option<PathBuf>,
    /// By how many parts of 10,000 a median may be worse than the baseline's.
    pub tolerance_per_10k: u32,
    /// Whether the figures may be saved as a baseline. They then get as many seeds as a comparison
    /// needs.
    pub may_become_baseline: bool,
}

/// The scenarios and the world that are run for one subject of the report.
struct Case {
    /// One scenario for each zone in which the leader is tried. The seeds use them in turn.
    placed: Vec<Placed>,
    /// The script of the first scenario, without the defaults that detsim has added.
    given: Script,
    choice: Choice,
    /// The cluster and the load, and the flags or the statement of a variant.
    setup: Setup,
    change: String,
    /// The index of the subject with which this one is compared. If that is its own index, there is
    /// no comparison.
    compared_with: usize,
}

impl Case {
    /// The index in `placed` of a seed's scenario. Seeds begin at 1, which gets the first one.
    fn placement_of(&self, seed: u64) -> usize {
        (seed.wrapping_sub(1) % self.placed.len() as u64) as usize
    }

    /// The first scenario. The others differ from it only in where they move the leader.
    fn scenario(&self) -> &Loaded {
        &self.placed[0].scenario
    }
}

impl Options {
    /// The scenarios to measure, each with its copies for the zones in which the leader is tried.
    fn selected(&self, context: &Context, setup: &Setup) -> Result<Vec<Vec<Placed>>, Usage> {
        let endpoints = context.cluster.as_ref().map_or(0, |cluster| cluster.endpoints.len());
        let is_described = *setup != Setup::default();
        let files = match &self.scenarios[..] {
            [] if is_described || endpoints > 0 => {
                return Ok(vec![setup.scenarios(endpoints, context.registry)?]);
            }
            [] => context.library().select(&["benchmarks".to_owned()]),
            _ if is_described => Err(Usage(
                "a scenario describes its own cluster and load, so options cannot describe them \
                 too. Give a statement instead, such as `--variant 'link all | all latency=5ms \
                 usual'` or `--variant 'disk all sync-latency=6ms usual'`"
                    .into(),
            )),
            named => context.library().select(named),
        };
        Ok(files?.into_iter().map(|scenario| vec![Placed::of_file(scenario)]).collect())
    }

    /// One case for each scenario, variant and server, and the subject at the same index.
    fn cases(
        &self,
        context: &Context,
        scenarios: &[Vec<Placed>],
    ) -> Result<(Vec<Case>, Vec<Subject>), Usage> {
        let mut cases = Vec::new();
        let mut subjects = Vec::<Subject>::new();
        // The empty variant is the scenario as it was given.
        let given = Variant::Scenario(String::new());
        for (nth, plain) in scenarios.iter().enumerate() {
            let compared_with = if self.compare { 0 } else { cases.len() };
            for variant in [&given].into_iter().chain(&self.variants) {
                let mut context = context.clone();
                let (text, change, setup, mut placed) = match variant {
                    Variant::Scenario(text) => (text, &**text, &self.setup, plain.clone()),
                    Variant::Inputs { text, setup, server } => {
                        context.server = server.clone().map_or(context.server, |it| vec![it]);
                        let all =
                            self.selected(&context, setup).about(format!("--variant `{text}`"));
                        (text, "", &**setup, all?.swap_remove(nth))
                    }
                };
                for Placed { scenario, .. } in &mut placed {
                    *scenario = variant::benchmark(scenario, change)?;
                }
                let scenario = &placed[0].scenario;
                for (number, choice) in (1..).zip(choices(&context, scenario)?) {
                    let mut subject = subject(&plain[0].scenario.name, text, &choice);
                    subject.is_closed_loop = inputs::is_closed_loop(&scenario.script);
                    subject.notes.extend(setup.load.iter().flat_map(Load::notes));
                    // Two builds of one version are told apart by their positions.
                    if subjects.iter().any(|other| other.title() == subject.title()) {
                        subject.server += &format!(" ({number})");
                    }
                    subjects.push(subject);
                    let mut placed = placed.clone();
                    for Placed { scenario, .. } in &mut placed {
                        *scenario = variant::with_usual_disk(scenario, &choice)?;
                    }
                    let (given, setup, change) =
                        (scenario.script.clone(), setup.clone(), change.to_owned());
                    cases.push(Case { placed, given, choice, setup, change, compared_with });
                }
            }
        }
        Ok((cases, subjects))
    }

    /// The user's seeds, or the default that the field `seeds` describes.
    fn seeds(&self, context: &Context, cases: &[Case]) -> Seeds {
        let compares = cases.iter().enumerate().any(|(index, case)| case.compared_with != index);
        let has_ramp = cases.iter().any(|case| Ramp::of(case.scenario()).is_some());
        let zones = cases.iter().map(|case| case.placed.len() as u64).max().unwrap_or(1);
        let last: u64 = if compares || self.baseline.is_some() || self.may_become_baseline {
            COMPARISON_SEEDS
        } else if context.cluster.is_some() || has_ramp {
            1
        } else {
            3
        };
        self.seeds.unwrap_or(Seeds::up_to(last.next_multiple_of(zones)))
    }
}

/// The worlds in which a scenario is measured: one for each server, unless it mixes them.
fn choices(context: &Context, scenario: &Loaded) -> Result<Vec<Choice>, Usage> {
    if context.server.len() < 2 || mixes_servers(scenario)? {
        return Ok(vec![context.choose(scenario)?]);
    }
    let with = |server: &String| Context { server: vec![server.clone()], ..context.clone() };
    context.server.iter().map(|server| with(server).choose(scenario)).collect()
}

/// Whether a scenario says which server a member runs, in any of its choices.
fn mixes_servers(scenario: &Loaded) -> Result<bool, Usage> {
    let (_, samples) = parse(&scenario.name, &scenario.name, &scenario.text(), scenario.registry)?;
    let statements = samples.iter().flat_map(Script::statements);
    Ok(statements.flat_map(|statement| statement.flags()).any(|flag| flag.name == SERVER))
}

/// For each subject, finds the matching subject in a stored baseline.
fn baselines(file: &Path, subjects: &[Subject]) -> Result<Vec<Subject>, String> {
    let text = text::read(file, bytes_max::SETTINGS).map_err(|error| error.to_string())?;
    if text.is_empty() {
        let why = "the file is empty. A shell empties the file after `>` before detsim can read \
            it, so send the new figures to another file";
        return Err(why.to_owned());
    }
    let stored = read_baseline(&text)?;
    let counterpart = |now: &Subject| {
        let alike = stored
            .iter()
            .filter(|then| then.scenario == now.scenario && then.variant == now.variant);
        // Prefer the same server. Any other also matches, so that a new release can be compared
        // with the old one.
        let found = alike.min_by_key(|then| then.server != now.server).cloned();
        found.ok_or_else(|| {
            format!("the baseline has no figures of {}; save a new one with `--json`", now.name())
        })
    };
    subjects.iter().map(counterpart).collect()
}

/// What one run has measured.
struct Done {
    run: Run,
    requests: Vec<(&'static str, Requests)>,
    /// Set if the run has a ramp whose saturation point was not found.
    unconfirmed: Option<Unconfirmed>,
}

impl Done {
    /// Adds the run's figures to its subject, with the reasons to doubt them.
    fn add_to(&self, subject: &mut Subject, outcome: &Outcome, choice: &Choice) {
        let (record, summary) = (outcome.record(), outcome.summary());
        if matches!(summary.judged_verdict(), Verdict::Skipped | Verdict::Harness) {
            subject.note(format!("A run measured nothing: {}", summary.explanation));
        } else {
            subject.add(self.run.clone(), &self.requests);
            // In real time, the servers are other processes, so `cpu_ns` is detsim's own work.
            let used_half_a_core = 2 * record.cpu_ns > record.history.ended.0;
            if !choice.is_deterministic() && used_half_a_core {
                subject.note(BUSY_CLIENTS_NOTE.to_owned());
            }
        }
        // A missed expectation, such as a limit on latency, is an ordinary result of a benchmark.
        // Any worse verdict means that the cluster itself has failed.
        if record.verdict > Verdict::Unmet {
            subject.problem.get_or_insert(format!("A run has failed. {}", summary.headline()));
        }
    }

    /// Measures a run that had its leader in `zone`. A ramp causes further runs, which confirm its
    /// result.
    fn of(
        context: &Context,
        &engine::Case { scenario, seed, choice }: &engine::Case<'_>,
        zone: Option<String>,
        record: &RunRecord,
    ) -> Done {
        let history = &record.history;
        let measured = measurement(history);
        let period = measured.begins..=measured.ends;
        let events = history.nemesis_events.iter().filter(|event| period.contains(&event.at.0));
        let mut run = Run {
            leader_zone: zone,
            performance: record.execution.performance.clone(),
            usual_error: usual_error(history).map(str::to_owned),
            alerts: alerts::Series::of(history).as_ref().map(alerts::evaluate),
            marks: events.map(|event| Mark { at: event.at.0, what: event.what.clone() }).collect(),
            ..Run::of(seed, &measured)
        };
        let mut unconfirmed = None;
        if history.load.ramp.is_some() {
            let drawn = draw(choice, scenario, seed).expect("it was run");
            unconfirmed = match Ramp::of(&drawn) {
                Some(ramp) => ramp.confirm(context, choice, record, &mut run).err(),
                None => Some(Unconfirmed {
                    verdict: Verdict::Undecided,
                    why: "The saturation point is unknown, because the ramp is inside a `repeat`. \
                      Move it outside."
                        .to_owned(),
                }),
            };
        }
        Done { run, requests: measured.requests, unconfirmed }
    }
}

/// What is kept of a run. The first seed's run is the subject's example. Of a failed run that is too
/// large for a report, only the plan is kept.
fn keep(record: &RunRecord, stem: &str, is_example: bool) -> Keep<'static> {
    let name = Some(format!("{stem}-{}", record.seed));
    if record.operations > REPORT_OPERATIONS_MAX {
        return Keep { name, if_failed: Files::Plan, ..Keep::default() };
    }
    let has_report = is_example && record.verdict != Verdict::Skipped;
    Keep {
        name,
        otherwise: if has_report { Files::Report } else { Files::None },
        ..Keep::default()
    }
}

/// Writes a scenario to a file, exactly as it is run. Returns it under that file's name, which
/// replay commands use.
fn write_scenario(
    directory: &Store,
    Placed { zone, scenario, stem }: &Placed,
) -> Result<Loaded, Usage> {
    let place = zone.as_ref().map(|zone| format!("-leader-in-{}", zone.replace('/', "-")));
    let file = directory.reserve(stem.clone() + &place.unwrap_or_default()) + ".scenario";
    let path = directory.put(&file, scenario.text())?;
    Ok(Loaded { name: shown(&path), ..scenario.clone() })
}

/// Compares each subject with the first of its group, and with its stored baseline if there is one.
fn comparisons(
    options: &Options,
    cases: &[Case],
    subjects: &[Subject],
    stored: &[Subject],
) -> Vec<Comparison> {
    let mut comparisons = Vec::new();
    for (index, case) in cases.iter().enumerate() {
        if case.compared_with != index {
            comparisons.push(Comparison::of(&subjects[case.compared_with], &subjects[index]));
        }
    }
    let tolerance = f64::from(options.tolerance_per_10k) / 1e4;
    for (then, now) in stored.iter().zip(subjects) {
        comparisons.push(Comparison::with_baseline(then, now, tolerance));
    }
    comparisons
}

/// Measures scenarios or a load, and writes the reports.
///
/// # Errors
///
/// If a scenario or the baseline cannot be read, the setup does not describe a cluster, the speed
/// of the processor cannot be fitted, a world is not available, or the scenarios cannot be written
/// to the output directory.
pub fn bench(context: &Context, options: &Options) -> Result<Measured<Report>, Usage> {
    let options = &mut options.clone();
    let fit = match &options.setup.cluster.cpu {
        Some(Processor::Like(file)) => Some(Fit::new(context, &options.setup, file)?),
        _ => None,
    };
    if let Some(fit) = &fit {
        let like = options.setup.cluster.cpu.clone();
        let varied = options.variants.iter_mut().filter_map(|variant| match variant {
            Variant::Inputs { setup, .. } => Some(&mut **setup),
            Variant::Scenario(_) => None,
        });
        for setup in varied.chain([&mut options.setup]).filter(|it| it.cluster.cpu == like) {
            setup.cluster.cpu = fit.speed.map(Processor::Percent);
        }
    }
    let scenarios = options.selected(context, &options.setup)?;
    let (cases, mut subjects) = options.cases(context, &scenarios)?;
    let scenarios = Vec::from_iter(scenarios.iter().map(|placed| placed[0].scenario.clone()));
    let policy = context.criteria.policy_of_selection(&scenarios, &options.scenarios)?;
    let limits = cases.iter().map(|case| headroom::limit(&case.setup, &case.choice));
    let limits: Vec<Option<Duration>> = limits.collect::<Result<_, _>>()?;
    let stored = match &options.baseline {
        Some(file) => baselines(file, &subjects).in_file(file).about("--baseline")?,
        None => Vec::new(),
    };
    let campaign = open(context, policy, cases.iter().all(|case| case.choice.is_deterministic()))?;
    let seeds = options.seeds(context, &cases);
    if let Some(warning) = cost_warning(&cases, seeds, limits.iter().any(Option::is_some)) {
        context.monitor.note(&warning);
    }
    let Outcomes { mut runs, mut unconfirmed } =
        measure(context, &campaign, &cases, seeds, &mut subjects)?;
    let mut headroom = BTreeMap::new();
    for (index, (subject, case)) in subjects.iter_mut().zip(&cases).enumerate() {
        let Case { setup, change, choice, given, .. } = case;
        subject.notes.extend(inputs::notes(subject, given, choice, setup.is_measured()));
        subject.scraped = setup.load.as_ref().and_then(Load::scraped);
        if let Some(limit) =
            limits[index].filter(|_| subject.problem.is_none() && !subject.runs.is_empty())
        {
            let found = headroom::Search { context, setup, change, choice, limit }.run(subject)?;
            let failures = found.rows.iter().filter_map(|row| row.found.clone().err());
            unconfirmed.extend(
                failures.map(|why| RunSummary::of_job("headroom", Verdict::Undecided, why)),
            );
            subject.note(measured::headroom::note(&found));
            headroom.insert(index, found);
        }
    }
    note_interrupt(&mut subjects);
    let fit = fit.map(|fit| fit.describe(&subjects[0])).unwrap_or_default();
    let comparisons = comparisons(options, &cases, &subjects, &stored);
    let report = Report { fit, subjects, headroom, comparisons, tally: Tally::of(&runs) };
    let mut text = report.text();
    let failures = summary::failures(&runs, &shown(campaign.directory.path()));
    if !failures.is_empty() {
        text = format!("{text}\n{failures}");
    }
    runs.extend(unconfirmed);
    runs.extend(cases_of_figures(&report));
    let html_report = report.html(&context.command_line.to_string());
    let rendered = Rendered { text, json: report.json(), csv: report::csv(&report.subjects) };
    Ok(conclude(&campaign, report, html_report, rendered, runs))
}

/// The test cases that judge the figures: one for each subject that served no request, and one for
/// each comparison that has a verdict.
fn cases_of_figures(report: &Report) -> Vec<RunSummary> {
    let mut cases = Vec::new();
    for subject in &report.subjects {
        if subject.requests_of("all").is_some_and(|requests| requests.served == 0) {
            cases.push(RunSummary::of_job(
                &subject.title(),
                Verdict::Unmet,
                "No request was served.".into(),
            ));
        }
    }
    for comparison in &report.comparisons {
        let case =
            |verdict| RunSummary::of_job("baseline", verdict, report::conclusion(comparison));
        cases.extend(comparison.verdict().map(case));
    }
    cases
}

/// A warning for the user, if the simulations are expected to take long. The cost of a search depends
/// on what they measure, so each search gives a warning of its own.
fn cost_warning(cases: &[Case], seeds: Seeds, has_headroom: bool) -> Option<String> {
    let has_search = has_headroom || cases.iter().any(|case| Ramp::of(case.scenario()).is_some());
    let what = if has_search { "The runs before the search" } else { "This" };
    let costs = cases.iter().map(|case| cost::seconds(&case.scenario().script, &case.choice));
    let warning = cost::warning(what, seeds.count().unwrap_or(1) as f64 * costs.sum::<f64>())?;
    Some(warning + " To reduce that, use fewer --seeds or a shorter --time.")
}

/// The test cases that a measurement gives.
struct Outcomes {
    /// The runs, with their final verdicts.
    runs: Vec<RunSummary>,
    /// A test case for each saturation point that was not found.
    unconfirmed: Vec<RunSummary>,
}

/// Refuses a variant whose cluster has served nothing, since it has no figures to compare.
fn require_service(subject: &Subject, runs: &[RunSummary]) -> Result<(), Usage> {
    let is_idle = subject.requests_of("all").is_none_or(|requests| requests.served == 0);
    match runs.first() {
        Some(run) if is_idle && !subject.variant.is_empty() && !interrupt::is_requested() => {
            let (variant, why) = (&subject.variant, &run.explanation);
            Err(Usage(format!("--variant `{variant}`: the cluster has served no request. {why}")))
        }
        _ => Ok(()),
    }
}

/// Runs each case with each seed, and adds the figures to its subject.
fn measure(
    context: &Context,
    campaign: &Campaign,
    cases: &[Case],
    seeds: Seeds,
    subjects: &mut [Subject],
) -> Result<Outcomes, Usage> {
    let directory = &campaign.directory;
    let write_all =
        |case: &Case| case.placed.iter().map(|placed| write_scenario(directory, placed)).collect();
    let files: Vec<Vec<Loaded>> = cases.iter().map(write_all).collect::<Result<_, _>>()?;
    let mut unconfirmed_cases = Vec::new();
    let mut summaries = vec![Vec::new(); cases.len()];
    let series = Vec::from_iter((0..cases.len()).map(|case| Series { case, seeds }));
    // The workers drop what a signal has interrupted, but a search has results by then.
    let interrupted = std::sync::Mutex::new(Vec::new());
    let work = |&index: &usize, seed| {
        let placement = cases[index].placement_of(seed);
        let Case { placed, choice, .. } = &cases[index];
        let Placed { scenario, stem, zone } = &placed[placement];
        let case = engine::Case { scenario, seed, choice };
        let record = case.run();
        let has_run_whole = !interrupt::is_requested();
        let done = Done::of(context, &case, zone.clone(), &record);
        if let Some(Unconfirmed { why, .. }) = &done.unconfirmed
            && has_run_whole
            && interrupt::is_requested()
        {
            lock(&interrupted).push((index, done.run.clone(), done.requests.clone(), why.clone()));
        }
        let replay =
            context.replay_command(&engine::Case { scenario: &files[index][placement], ..case });
        let keep = keep(&record, stem, seed == seeds.first);
        (campaign.add(&case, record, replay, &keep), done)
    };
    campaign.run(&series, None, work, |&index, (outcome, done)| {
        let subject = &mut subjects[index];
        done.add_to(subject, &outcome, &cases[index].choice);
        if let Some(Unconfirmed { verdict, why }) = done.unconfirmed {
            subject.problem.get_or_insert(why.clone());
            unconfirmed_cases.push(RunSummary::of_job("saturation", verdict, why));
        }
        let summary = outcome.into_summary();
        if summary.seed == seeds.first {
            subject.html_report.clone_from(&summary.html_report);
        }
        let verdict = summary.verdict;
        summaries[index].push(summary);
        verdict
    });
    for (index, run, requests, why) in lock(&interrupted).drain(..) {
        subjects[index].add(run, &requests);
        subjects[index].problem.get_or_insert(why);
    }
    for ((case, runs), subject) in cases.iter().zip(&mut summaries).zip(subjects) {
        require_service(subject, runs)?;
        campaign.fold(runs, |run| case.choice.test(&run.scenario));
        let zones = case.placed.len();
        if (1..zones).contains(&runs.len()) {
            subject.note(format!(
                "The leader's zone may matter here. Use {zones} seeds to try each zone, or choose \
                 one with --leader."
            ));
        }
    }
    Ok(Outcomes { runs: summaries.concat(), unconfirmed: unconfirmed_cases })
}
