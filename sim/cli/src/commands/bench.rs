//! `detsim bench`: runs scenarios, and prints the latency, throughput and outages that their
//! clients saw. Its subcommands benchmark real servers and the simulator itself.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use detsim_record::{RunRecord, Verdict};
use detsim_reports::table::{Column, Table};
use detsim_reports::{cells, summary};
use detsim_results::run_summary::RunSummary;

use super::bench_process;
use detsim::language::ast::{Expect, Line, Statement};
use detsim::language::budget::{MAX, RequestClass};
use detsim::language::value::Value;
use detsim::run::budgets::{Outage, Requests, longest_outage, period, show_measured};
use detsim_campaign::campaign::{Campaign, Job, Series, run_in};
use detsim_campaign::demands::{DemandArgs, Demands};
use detsim_campaign::folder::Folder;
use detsim_campaign::library::{Library, shown};
use detsim_campaign::output::{replay_command, with_write_error};
use detsim_campaign::seeds::{self, Seeds};
use detsim_campaign::worlds::{Choice, WorldArgs};
use detsim_campaign::{Usage, pool};
use detsim_results::tally::Tally;

/// The command line.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Bench {
    #[command(subcommand)]
    other: Option<Other>,
    /// Names, groups or files of scenarios. Their performance limits fail only `detsim run`.
    #[arg(default_value = "benchmarks")]
    scenarios: Vec<String>,
    /// The seeds to run. The figures cover the requests of all seeds together.
    #[arg(long, value_name = "A..B", default_value = "1..3", value_parser = seeds::ending)]
    seeds: Seeds,
    /// Number of parallel runs. Default: one per core, or 1 with real processes.
    #[arg(long, short)]
    jobs: Option<usize>,
    #[command(flatten)]
    world: WorldArgs,
    #[command(flatten)]
    demands: DemandArgs,
    /// Write the report to this folder, which must be empty. Default: a new folder in
    /// `detsim-out/bench` (`reports/out/bench` inside detsim's repository).
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

#[derive(Subcommand, Debug)]
enum Other {
    /// Compare real servers under full load: calls per second, CPU time and memory.
    Process(bench_process::Servers),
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

/// What the clients of one scenario saw in all its runs.
#[derive(Default)]
struct Measurements {
    /// In the order of `RequestClass::WORDS`.
    requests: [Requests; RequestClass::WORDS.len()],
    /// The longest outage of each run.
    outages: Vec<Outage>,
    /// The page of the first seed if it passed, or why it was skipped. Failures list their own.
    footnote: String,
}

/// Runs a benchmark and prints its results.
pub(crate) fn bench(command: &Bench) -> Result<u8, Usage> {
    match &command.other {
        None => scenarios(command),
        Some(Other::Process(command)) => bench_process::servers(command),
        Some(Other::Simulator { measures, quick }) => {
            let scale = if *quick { 1 } else { 100 };
            print!("{}", detsim::bench::table(&detsim::bench::measure(measures, scale)));
            Ok(0)
        }
    }
}

fn scenarios(command: &Bench) -> Result<u8, Usage> {
    let scenarios = Library::find().select(&command.scenarios)?;
    let choice = Choice::of_each(&scenarios, false, &command.world)?;
    let demands = Demands::of(&command.demands, &scenarios, &command.scenarios)?;
    let gate = demands.less(&command.world.defects.file)?;
    let (threads, clock) = match scenarios.iter().all(|it| choice.of(&it.name).is_deterministic()) {
        true => (pool::threads(command.jobs), "simulated"),
        false => (command.jobs.unwrap_or(1), "real"),
    };
    let series = scenarios.iter().map(|scenario| Series { scenario, seeds: command.seeds });
    let campaign = Campaign { series: series.collect(), budget: None, threads, choice };
    let mut folder = Folder::open(command.out.as_deref(), "bench")?;
    let mut measurements: BTreeMap<String, Measurements> = BTreeMap::new();
    let (mut runs, mut write_error) = (Vec::new(), None);
    let work = |job: &Job<'_>| run_without_budgets(job, &campaign.choice);
    let interrupt = campaign.each(work, &mut |job, record, progress| {
        let again = replay_command(job.scenario, &record, &campaign.choice);
        let measurements = measurements.entry(job.scenario.name.clone()).or_default();
        measurements.add(&record);
        let mut run_summary = RunSummary { command: again, ..RunSummary::of(&record) };
        if record.verdict == Verdict::Skipped {
            measurements.footnote = format!("skipped: {}", record.reason);
        } else if run_summary.has_failed() {
            let name = folder.name(&record);
            if let Err(error) = folder.keep(&name, &record, &mut run_summary) {
                write_error = Some(format!("{name}: {error}"));
            }
        } else if job.seed == command.seeds.first {
            let file = format!("{}.html", folder.name(&record));
            match folder.put_run(&file, &record, &run_summary.command) {
                Ok(path) => measurements.footnote = shown(&path),
                Err(error) => write_error = Some(format!("{file}: {error}")),
            }
        }
        progress.done(record.verdict > Verdict::Accepted);
        // A measurement needs no check.
        runs.push(RunSummary { is_vacuous: false, ..run_summary });
    })?;
    println!("What clients saw with seeds {}, in {clock} time.", command.seeds);
    for (name, measurements) in &measurements {
        println!("\n{name}\n{}{}", measurements.table(), measurements.footnote);
    }
    let worst = gate.judge(&mut runs, &campaign.choice).exit_code();
    println!("\n{}", Tally::of(&runs).lines().join("\n"));
    let failures = summary::failures(&runs, &shown(folder.path()));
    if !failures.is_empty() {
        print!("\n{failures}");
    }
    Ok(interrupt.code(with_write_error(worst, write_error.as_deref())))
}

/// An exceeded budget would end the run, and the measurement with it.
fn run_without_budgets(job: &Job<'_>, choice: &Choice) -> RunRecord {
    // If nothing can be drawn, the run reports why.
    let drawn = job.scenario.of_seed(job.seed, choice);
    let mut scenario = drawn.as_deref().unwrap_or(job.scenario).clone();
    let is_budget = |it: &Line| matches!(it.statement, Some(Statement::Expect(Expect::Budget(_))));
    scenario.script.lines.retain(|line| !is_budget(line));
    run_in(choice, &scenario, job.seed)
}

impl Measurements {
    fn add(&mut self, record: &RunRecord) {
        let history = &record.history;
        let period = period(history, history.ended);
        for (requests, (_, class)) in self.requests.iter_mut().zip(RequestClass::WORDS) {
            requests.add(Requests::of(history, class, &period));
        }
        self.outages.extend(longest_outage(history, &period));
        self.outages.sort();
    }

    /// A row for each class of requests that occurred, and a line on outages.
    fn table(&self) -> String {
        let numbers = ["count", "throughput", "p50", "p99", "max", "errors"].map(Column::number);
        let mut table = Table::new(std::iter::once(Column::text("request")).chain(numbers));
        for (requests, (name, _)) in self.requests.iter().zip(RequestClass::WORDS) {
            let Some(errors) = requests.errors() else { continue };
            let latency = |share| requests.latency(share).map(|(time, _)| show_measured(time));
            let [p50, p99, max] =
                [MAX / 2, MAX / 100 * 99, MAX].map(|it| latency(it).unwrap_or_default());
            let rate = format!("{}/s", requests.throughput().unwrap_or_default());
            let errors = Value::Percent(errors).to_string();
            table.row(cells![name, requests.ended, rate, p50, p99, max, errors]);
        }
        if table.is_empty() {
            return "no request was measured\n".to_owned();
        }
        let mut text = table.text();
        if let (Some(least), Some(most)) = (self.outages.first(), self.outages.last()) {
            let (least, most) = (show_measured(least.lasts), show_measured(most.lasts));
            let range = if least == most { most } else { format!("{least} to {most}") };
            let _ = writeln!(text, "longest outage of a run: {range}");
        }
        text
    }
}
