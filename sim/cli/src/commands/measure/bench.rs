//! `detsim bench`: runs scenarios or a load, and prints the latency, throughput and outages that
//! their clients saw. Its subcommands benchmark real servers and the simulator itself.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use detsim::capability::Capability;
use detsim::fault::{DiskModel, SyncTime};
use detsim::language::Script;
use detsim::language::flags::SERVER;
use detsim::language::value::{Value, ValueType};
use detsim::measure::benchmark::{Mark, Run, Subject};
use detsim::measure::{Requests, alerts};
use detsim::run::measure::measurement;
use detsim_campaign::folder::Folder;
use detsim_campaign::job::{draw, run_in};
use detsim_campaign::library::{Library, Loaded, parse};
use detsim_campaign::paths::shown;
use detsim_campaign::seeds::{self, Seeds};
use detsim_campaign::worlds::Choice;
use detsim_campaign::{Campaign, Series, Usage};
use detsim_record::{RunRecord, Verdict};
use detsim_reports::measured::bench as report;
use detsim_reports::measured::bench::{Comparison, Report};
use detsim_reports::summary;
use detsim_results::run_summary::RunSummary;
use detsim_results::tally::Tally;

use super::load::{BenchLoadArgs, Placed};
use super::ramp::Ramp;
use super::{
    ExportArgs, Rendered, bench_process, cost, note_assumptions, note_interrupt, promtool, subject,
    summary_of, usual_error, variant, workers,
};
use crate::args::disks::{read_syncs, usual_disks};
use crate::args::{DemandArgs, EndpointArgs, WorkerArgs, WorldArgs, own_command, value};
use crate::output::{own_case, replay_command};

/// A run with more operations gets no page of its own, because no browser would show that.
const PAGE_OPERATIONS_MAX: u64 = 50_000;

const BUSY: &str =
    "detsim's own clients used more than half a core, and may have limited the load.";

/// The command line.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Bench {
    #[command(subcommand)]
    other: Option<Other>,
    /// Names, groups or files of scenarios. Default: the group `benchmarks`, unless options
    /// describe a load or a cluster.
    scenarios: Vec<String>,
    /// The seeds to run. Each gives one sample of each figure. Default: 1..3, or one for a
    /// ramp, or 1..10 with a comparison or `--json`; rounded up to try the leader in each zone.
    #[arg(long, value_name = "A..B", value_parser = seeds::ending)]
    seeds: Option<Seeds>,
    #[command(flatten)]
    workers: WorkerArgs,
    #[command(flatten)]
    world: WorldArgs,
    #[command(flatten)]
    demands: DemandArgs,
    #[command(flatten)]
    export: ExportArgs,
    #[command(flatten)]
    against: ComparisonArgs,
    #[command(flatten)]
    load: BenchLoadArgs,
    #[command(flatten)]
    cluster: EndpointArgs,
}

#[derive(Args, Debug)]
#[command(next_help_heading = "A against B (to compare servers, repeat --server)")]
struct ComparisonArgs {
    /// Also measure with these flags (`election-timeout=500`) or with this statement
    /// (`disk all iops=500 usual`), and compare. Can be repeated.
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    variant: Vec<String>,
    /// Compare all scenarios with the first.
    #[arg(long)]
    compare: bool,
    /// Compare with what an earlier `--json` printed. Exit with code 7 if a figure is shown to be
    /// worse.
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// By how much a median may be worse than the baseline's.
    #[arg(long, value_name = "PERCENT", default_value = "5%", requires = "baseline",
          value_parser = value(ValueType::Percent))]
    tolerance: Value,
}

#[derive(Subcommand, Debug)]
enum Other {
    /// Compare real servers under full load: calls per second, CPU time and memory.
    Process(bench_process::Servers),
    /// Print the statement that describes a real disk, for a scenario.
    Disk {
        /// The output of `fio --fdatasync=1 --output-format=json`, or a page of etcd's `/metrics`.
        file: PathBuf,
    },
    /// Measure the simulator itself: simulated seconds and operations per CPU second.
    #[command(hide = true)]
    Simulator {
        /// Default: all.
        #[arg(value_parser = clap::builder::PossibleValuesParser::new(detsim::bench::MEASURES))]
        measures: Vec<String>,
        /// Run at 1% of the full size.
        #[arg(long)]
        quick: bool,
    },
}

/// Runs a benchmark and prints its results.
pub(crate) fn bench(command: &Bench) -> Result<u8, Usage> {
    match &command.other {
        None => return scenarios(command),
        Some(Other::Process(command)) => return bench_process::servers(command),
        Some(Other::Disk { file }) => {
            let syncs = read_syncs(file)?;
            let model = DiskModel {
                sync: Some(SyncTime::Percentiles(syncs.percentiles)),
                ..DiskModel::default()
            };
            println!(
                "# {} syncs, from {}\n{}",
                syncs.count,
                shown(file),
                usual_disks(model).expect("it has a latency")
            );
        }
        Some(Other::Simulator { measures, quick }) => {
            let scale = if *quick { 1 } else { 100 };
            print!("{}", detsim::bench::table(&detsim::bench::measure(measures, scale)));
        }
    }
    Ok(0)
}

/// What is run for one subject.
struct Case {
    /// Seeds take these in turn.
    placed: Vec<Placed>,
    choice: Choice,
    /// The index of the subject that it is compared with, which may be its own.
    first: usize,
}

impl Case {
    /// The index of a seed's scenario.
    fn turn(&self, seed: u64) -> usize {
        (seed.wrapping_sub(1) % self.placed.len() as u64) as usize
    }

    fn script(&self) -> &Script {
        &self.placed[0].scenario.script
    }
}

impl Bench {
    fn selected(&self) -> Result<Vec<Vec<Placed>>, Usage> {
        let endpoints = self.cluster.endpoints.len();
        let is_described = self.load != BenchLoadArgs::default();
        let files = match &self.scenarios[..] {
            [] if is_described || endpoints > 0 => {
                return Ok(vec![self.load.scenarios(endpoints)?]);
            }
            [] => Library::find().select(&["benchmarks".to_owned()]),
            _ if is_described => Err(Usage(
                "a scenario describes its own cluster and load: change it, or use --variant".into(),
            )),
            named => Library::find().select(named),
        };
        Ok(files?.into_iter().map(|scenario| vec![Placed { zone: None, scenario }]).collect())
    }

    /// The worlds in which a scenario is measured: one for each server, unless it mixes them.
    fn choices(&self, scenario: &Loaded) -> Result<Vec<Choice>, Usage> {
        if let Some(external) = self.cluster.choose(std::slice::from_ref(scenario))? {
            return Ok(vec![external]);
        }
        let world = &self.world;
        if world.server.len() < 2 || mixes_servers(scenario)? {
            return Ok(vec![world.choose(scenario)?]);
        }
        let with = |server: &String| WorldArgs { server: vec![server.clone()], ..world.clone() };
        world.server.iter().map(|server| with(server).choose(scenario)).collect()
    }

    fn cases(&self, scenarios: &[Vec<Placed>]) -> Result<(Vec<Case>, Vec<Subject>), Usage> {
        let mut cases = Vec::new();
        let mut subjects = Vec::<Subject>::new();
        for plain in scenarios {
            let first = if self.against.compare { 0 } else { cases.len() };
            for text in [""].into_iter().chain(self.against.variant.iter().map(String::as_str)) {
                let mut placed = plain.clone();
                for Placed { scenario, .. } in &mut placed {
                    *scenario = variant::of(scenario, text)?;
                }
                let scenario = &placed[0].scenario;
                for (number, choice) in (1..).zip(self.choices(scenario)?) {
                    let mut subject = subject(&scenario.name, text, &choice);
                    note_assumptions(&mut subject, &scenario.script, &choice);
                    subject.notes.extend(self.load.note());
                    if subjects.iter().any(|it| it.title() == subject.title()) {
                        subject.server += &format!(" ({number})");
                    }
                    subjects.push(subject);
                    cases.push(Case { placed: placed.clone(), choice, first });
                }
            }
        }
        Ok((cases, subjects))
    }

    fn seeds(&self, cases: &[Case]) -> Seeds {
        let compares = cases.iter().enumerate().any(|(index, case)| case.first != index);
        let has_ramp = cases.iter().any(|case| Ramp::of(case.script()).is_some());
        let zones = cases.iter().map(|case| case.placed.len() as u64).max().unwrap_or(1);
        let last: u64 =
            match compares || self.against.baseline.is_some() || self.export.report.format.json {
                true => 10,
                false if self.cluster.endpoints.is_empty() && !has_ramp => 3,
                false => 1,
            };
        self.seeds.unwrap_or(Seeds { first: 1, last: Some(last.next_multiple_of(zones)) })
    }
}

/// Whether a scenario says which server a member runs, in any of its choices.
fn mixes_servers(scenario: &Loaded) -> Result<bool, Usage> {
    let (_, samples) = parse(&scenario.name, &scenario.name, &scenario.text())?;
    let statements = samples.iter().flat_map(Script::statements);
    Ok(statements.flat_map(|(_, statement)| statement.flags()).any(|flag| flag.name == SERVER))
}

/// For each subject, its counterpart in a stored baseline.
fn baselines(file: &Path, subjects: &[Subject]) -> Result<Vec<Subject>, Usage> {
    let wrong = |why: String| Usage(format!("--baseline: {}: {why}", shown(file)));
    let text = std::fs::read_to_string(file).map_err(|error| wrong(error.to_string()))?;
    if text.is_empty() {
        let why = "it is empty. A shell empties the file after `>` before detsim can read it, so \
                   send the new figures to another file";
        return Err(wrong(why.to_owned()));
    }
    let stored = report::read_baseline(&text).map_err(wrong)?;
    let counterpart = |now: &Subject| {
        let alike =
            stored.iter().filter(|it| it.scenario == now.scenario && it.variant == now.variant);
        // A new release is held against the old one.
        let found = alike.min_by_key(|it| it.server != now.server).cloned();
        found.ok_or_else(|| wrong(format!("it has no figures of {}", now.name())))
    };
    subjects.iter().map(counterpart).collect()
}

/// One run, and what it has measured.
struct Done {
    record: RunRecord,
    run: Run,
    requests: Vec<(&'static str, Requests)>,
    /// Why its ramp has no saturation point.
    unconfirmed: Option<(Verdict, String)>,
}

fn run_case(case: &Case, seed: u64) -> Done {
    let Placed { zone, scenario } = &case.placed[case.turn(seed)];
    let record = run_in(&case.choice, scenario, seed);
    let history = &record.history;
    let measured = measurement(history);
    let period = measured.begins..=measured.ends;
    let events = history.nemesis_events.iter().filter(|event| period.contains(&event.at.0));
    let fired = alerts::Series::of(history).map(|series| promtool::fired(&series));
    let mut run = Run {
        leader_zone: zone.clone(),
        budgets: record.execution.budgets.clone(),
        is_by_promtool: fired.as_ref().is_some_and(|it| it.1),
        usual_error: usual_error(history).map(str::to_owned),
        alerts: fired.map(|it| it.0),
        marks: events.map(|it| Mark { at: it.at.0, what: it.what.clone() }).collect(),
        ..Run::of(seed, &measured)
    };
    let unconfirmed = history.load.ramp.and_then(|_| {
        match Ramp::of(&draw(&case.choice, scenario, seed).expect("it was run").script) {
            Some(ramp) => ramp.confirm(&case.choice, &record, &mut run).err(),
            None => Some((
                Verdict::Undecided,
                "A ramp in a `repeat` has no saturation point.".to_owned(),
            )),
        }
    });
    Done { record, run, requests: measured.requests, unconfirmed }
}

/// What the files of a scenario are named after: `load-200` for `load 200/s`.
fn stem(scenario: &str) -> String {
    let load = scenario
        .strip_prefix("load ")
        .map(|it| format!("load-{}", it.replace("/s", "").replace(' ', "-")));
    load.unwrap_or_else(|| {
        Path::new(scenario).file_stem().unwrap_or_default().display().to_string()
    })
}

/// Saves a run that has failed, or the page of one that is to be shown. Returns that page.
fn save(
    folder: &Folder,
    record: &RunRecord,
    summary: &mut RunSummary,
    is_shown: bool,
) -> std::io::Result<Option<String>> {
    if record.operations > PAGE_OPERATIONS_MAX || !is_shown && !summary.has_failed() {
        return Ok(None);
    }
    let name = folder.free(format!("{}-{}", stem(&record.scenario), record.seed));
    if summary.has_failed() {
        return folder.keep(&name, record, summary).map(|()| summary.page.clone());
    }
    let page = format!("{name}.html");
    folder.put_run(&page, record, &summary.command).map(|_| Some(page))
}

/// Writes a scenario as it is run, and returns it under that file's name, for replays.
fn saved(folder: &Folder, Placed { zone, scenario }: &Placed) -> Result<Loaded, Usage> {
    let place = zone.as_ref().map(|zone| format!("-leader-in-{}", zone.replace('/', "-")));
    let file = folder.free(stem(&scenario.name) + &place.unwrap_or_default()) + ".scenario";
    let path =
        folder.put(&file, scenario.text()).map_err(|error| Usage(format!("{file}: {error}")))?;
    Ok(Loaded { name: shown(&path), ..scenario.clone() })
}

/// Each subject against the first of its group, and against its stored counterpart if it has one.
fn comparisons(
    command: &Bench,
    cases: &[Case],
    subjects: &[Subject],
    stored: &[Subject],
) -> Vec<Comparison> {
    let pairs = cases.iter().enumerate().filter(|(index, case)| case.first != *index);
    let mut comparisons = Vec::from_iter(
        pairs.map(|(index, it)| Comparison::of(&subjects[it.first], &subjects[index])),
    );
    let tolerance = if let Value::Percent(share) = command.against.tolerance {
        f64::from(share) / 1e4
    } else {
        0.0
    };
    let stored = stored.iter().zip(subjects);
    comparisons.extend(stored.map(|(then, now)| Comparison::with_baseline(then, now, tolerance)));
    comparisons
}

fn scenarios(command: &Bench) -> Result<u8, Usage> {
    let scenarios = command.selected()?;
    let (cases, mut subjects) = command.cases(&scenarios)?;
    let scenarios = Vec::from_iter(scenarios.iter().map(|placed| placed[0].scenario.clone()));
    let demands = command.demands.on_selected(&scenarios, &command.scenarios)?;
    let gate = demands.less(command.world.defects.file.path())?;
    let stored =
        command.against.baseline.as_ref().map(|file| baselines(file, &subjects)).transpose()?;
    let workers = workers(command.workers, cases.iter().map(|case| &case.choice));
    let campaign = Campaign::new(workers, command.export.report.folder("bench")?, gate);
    let seeds = command.seeds(&cases);
    warn_of_cost(&cases, seeds);
    let (mut runs, unconfirmed) = measure(&campaign, &cases, seeds, &mut subjects)?;
    note_interrupt(&mut subjects);
    let comparisons = comparisons(command, &cases, &subjects, &stored.unwrap_or_default());
    let report = Report { subjects, comparisons, tally: Tally::of(&runs) };
    let mut text = report.text();
    let failures = summary::failures(&runs, &shown(campaign.folder.path()));
    if !failures.is_empty() {
        text = format!("{text}\n{failures}");
    }
    runs.extend(unconfirmed);
    for subject in &report.subjects {
        if subject.requests_of("all").is_some_and(|requests| requests.served == 0) {
            runs.push(own_case(&subject.title(), Verdict::Unmet, "No request was served.".into()));
        }
    }
    for comparison in &report.comparisons {
        let case = |verdict| own_case("baseline", verdict, comparison.conclusion());
        runs.extend(comparison.verdict().map(case));
    }
    let page = report.page(&own_command());
    let figures = Rendered { text, page, json: report.json(), csv: report::csv(&report.subjects) };
    Ok(command.export.publish(&campaign, figures, &runs))
}

fn warn_of_cost(cases: &[Case], seeds: Seeds) {
    let simulated = cases.iter().filter(|case| case.choice.is_deterministic());
    let each = simulated
        .map(|case| cost::seconds(case.script(), case.choice.kind().has(Capability::Cores)));
    let count = seeds.last.map_or(0, |last| last - seeds.first) as f64 + 1.0;
    if let Some(warning) = cost::warning(count * each.sum::<f64>()) {
        eprintln!("{warning}");
    }
}

/// Runs each case with each seed, and adds the figures to its subject. Returns the judged runs, and
/// a test case for each saturation point that stays unknown.
fn measure(
    campaign: &Campaign,
    cases: &[Case],
    seeds: Seeds,
    subjects: &mut [Subject],
) -> Result<(Vec<RunSummary>, Vec<RunSummary>), Usage> {
    let folder = &campaign.folder;
    let save_all = |case: &Case| case.placed.iter().map(|placed| saved(folder, placed)).collect();
    let files: Vec<Vec<Loaded>> = cases.iter().map(save_all).collect::<Result<_, _>>()?;
    let mut unknown = Vec::new();
    let mut summaries = vec![Vec::new(); cases.len()];
    let series = Vec::from_iter((0..cases.len()).map(|case| Series { case, seeds }));
    let work = |index: &usize, seed| run_case(&cases[*index], seed);
    campaign.run(&series, None, work, |&index, Done { record, run, requests, unconfirmed }| {
        let Case { placed, choice, .. } = &cases[index];
        let turn = cases[index].turn(record.seed);
        let scenario = &placed[turn].scenario;
        let subject = &mut subjects[index];
        let command = replay_command(&files[index][turn], &record, choice);
        let mut summary = RunSummary { command, ..summary_of(scenario, choice, &record) };
        if matches!(record.verdict, Verdict::Skipped | Verdict::Harness) {
            subject.note(format!("A run measured nothing: {}", summary.explanation));
        } else {
            subject.add(run, &requests);
            if !choice.is_deterministic() && 2 * record.cpu_ns > record.history.ended.0 {
                subject.note(BUSY.to_owned());
            }
        }
        if let Some((verdict, why)) = unconfirmed {
            subject.note(why.clone());
            unknown.push(own_case("saturation", verdict, why));
        }
        let is_shown = record.seed == seeds.first && record.verdict != Verdict::Skipped;
        let page = folder.note(save(folder, &record, &mut summary, is_shown));
        if is_shown {
            subject.page = page.flatten();
        }
        summaries[index].push(summary);
        record.verdict
    });
    for ((case, runs), subject) in cases.iter().zip(&mut summaries).zip(subjects) {
        campaign.gate.judge(runs, &case.choice);
        if (1..case.placed.len()).contains(&runs.len()) {
            let zones = case.placed.len();
            subject.note(format!(
                "The leader's zone matters here. Use {zones} seeds to try each, or --leader."
            ));
        }
    }
    Ok((summaries.concat(), unknown))
}
