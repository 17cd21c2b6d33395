//! `detsim run`, which is also the default command.

mod demonstrations;
pub(super) mod determinism;
mod output;
mod tour;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use detsim_campaign::demands::Gate;
use detsim_campaign::job::{self, Job, Keep};
use detsim_campaign::library::{Library, Loaded};
use detsim_campaign::paths::shown;
use detsim_campaign::progress::rough_duration;
use detsim_campaign::seeds::Seeds;
use detsim_campaign::worlds::Choice;
use detsim_campaign::{Campaign, Series, Usage, folder, inside, interrupt};
use detsim_record::words::counted;
use detsim_results::run_summary::json_line;

use self::output::{Output, OutputFormat};
use super::planted;
use crate::args::{CampaignArgs, DemandArgs, EndpointArgs, WorldArgs, time};
use crate::commands::shrink::AutoShrinkArgs;
use crate::output::{ColourArgs, INTERRUPTED, replay_command};

/// The default seeds and time budget, sized for interactive use.
const FEW: (Seeds, Duration) = (Seeds { first: 1, last: Some(5) }, Duration::from_secs(60));

/// What to run, and how.
#[derive(Args, Debug)]
pub struct Run {
    /// Scenarios by name, groups of them (`partition`), or files. Default: all.
    scenarios: Vec<String>,
    #[command(flatten)]
    how: RunArgs,
    /// Run one seed of each scenario.
    #[arg(skip)]
    is_quick: bool,
}

/// How to run scenarios.
#[derive(Args, Debug)]
pub struct RunArgs {
    /// Run only this seed.
    #[arg(long, conflicts_with = "seeds")]
    seed: Option<u64>,
    /// An inclusive or open range of seeds: `1..500`, `1000..`. Without seeds or `--budget`, the
    /// first five seeds run for up to a minute.
    #[arg(long, value_name = "A..B")]
    seeds: Option<Seeds>,
    /// Stop starting runs after this time: `10m`, `90s`. Every scenario still runs at least once.
    #[arg(long, value_name = "TIME", value_parser = time)]
    budget: Option<Duration>,
    #[command(flatten)]
    campaign: CampaignArgs,
    #[command(flatten)]
    world: WorldArgs,
    #[command(flatten)]
    demands: DemandArgs,
    /// Run every seed twice in fresh processes and compare the traces.
    #[arg(long)]
    check_determinism: bool,
    /// Print a row for each scenario, even if there are many.
    #[arg(long, conflicts_with = "json")]
    rows: bool,
    #[command(flatten)]
    afterwards: AutoShrinkArgs,
    #[command(flatten)]
    look: ColourArgs,
    /// Write the event trace of a single run to this file, one event per line.
    #[arg(long, value_name = "FILE", hide = true, conflicts_with_all = ["junit", "check_determinism"])]
    trace: Option<PathBuf>,
    #[command(flatten)]
    cluster: EndpointArgs,
}

/// Runs the selected scenarios.
pub(crate) fn run(command: Run) -> Result<u8, Usage> {
    let Run { scenarios: selected, how, is_quick } = command;
    let library = Library::find();
    let tour = tour::scenarios();
    // Beside a folder of the user's own scenarios, success must mean that those have passed.
    let is_tour = is_quick && tour.iter().all(|name| library.names().any(|it| it == name));
    let selected = if is_tour { tour } else { selected };
    let mut scenarios = library.select(&selected)?;
    let named = scenarios.len();
    if selected.is_empty() {
        // These are meant to fail; `detsim planted` runs them.
        scenarios.retain(|scenario| !scenario.name.starts_with("planted/"));
    }
    let left_out = named - scenarios.len();
    if scenarios.is_empty() {
        return Err(Usage("the folder `scenarios` has nothing to run: name a scenario".to_owned()));
    }
    let gate =
        how.demands.on_selected(&scenarios, &selected)?.less(how.world.defects.file.path())?;
    let external = how.cluster.choose(&scenarios)?;
    let is_quick = is_quick || external.is_some() && !how.names_seeds() && how.budget.is_none();
    let choice = external.map_or_else(|| how.world.choose_each(&scenarios, false), Ok)?;
    let (seeds, budget) = if is_quick { (Seeds::one(1), None) } else { how.extent() };
    let series = scenarios.iter().map(|scenario| {
        // A plan reproduces its run only with its own seed. Override that only if the user named
        // both the plan and the seeds.
        let is_explicit = how.names_seeds() && selected.contains(&scenario.name);
        let planned = detsim::run::planned_seed(&scenario.script).filter(|_| !is_explicit);
        Series { case: scenario, seeds: planned.map_or(seeds, Seeds::one) }
    });
    let series: Vec<Series<&Loaded>> = series.collect();
    let format = how.campaign.format();
    if let Some(file) = &how.trace {
        return trace_only(&series, &choice, &gate, file, format.json);
    }
    if how.check_determinism {
        return determinism::check(&how.campaign, gate, &series, budget, &choice);
    }
    let campaign = how.campaign.open("run", gate)?;
    if only_job(&series).is_none() && !is_tour {
        eprintln!("{}", announcement(&campaign, series.len(), seeds, budget));
    }
    let form = match (format.json, how.rows) {
        (true, _) => OutputFormat::Json,
        (false, true) => OutputFormat::Rows(how.look.colours()),
        (false, false) if is_tour => OutputFormat::Tour(how.look.colours()),
        (false, false) => OutputFormat::Table(how.look.colours()),
    };
    let mut output = Output::new(form, &campaign, &choice);
    let work = |scenario: &&Loaded, seed| inside::run_explained(&Job { scenario, seed }, &choice);
    campaign.run(&series, budget, work, |scenario, record| output.finished(scenario, &record));
    if !format.json {
        output.shrink(how.afterwards);
    }
    if left_out > 0 {
        output.remark(format!(
            "{left_out} scenarios with planted defects were not run; to run them, use `{}`",
            planted::COMMAND
        ));
    }
    if interrupt::is_requested() {
        output.remark(INTERRUPTED.to_owned());
    } else if budget.is_some() && series.len() > 1 {
        let each = match output.runs_per_scenario() {
            (1, 1) => "1 seed".to_owned(),
            (least, most) if least == most => format!("{most} seeds"),
            (least, most) => format!("{least} to {most} seeds"),
        };
        output.remark(format!("each scenario ran with {each}; `--budget 10m` runs more"));
    }
    Ok(output.conclude(format))
}

impl Run {
    /// The default command: the tour, or all scenarios if the user gives seeds or a budget.
    pub fn all(how: RunArgs) -> Run {
        let is_quick = !how.names_seeds() && how.budget.is_none();
        Run { scenarios: Vec::new(), how, is_quick }
    }
}

impl RunArgs {
    fn names_seeds(&self) -> bool {
        self.seed.is_some() || self.seeds.is_some()
    }

    /// The seeds and the time budget, with defaults applied.
    fn extent(&self) -> (Seeds, Option<Duration>) {
        let (few, minute) = FEW;
        let seeds = self.seed.map(Seeds::one).or(self.seeds);
        match (seeds, self.budget) {
            (None, None) => (few, Some(minute)),
            (None, budget) => (Seeds { first: 1, last: None }, budget),
            (Some(endless @ Seeds { last: None, .. }), None) => (endless, Some(minute)),
            (Some(seeds), budget) => (seeds, budget),
        }
    }
}

/// The line printed before the runs start.
fn announcement(
    campaign: &Campaign,
    count: usize,
    seeds: Seeds,
    budget: Option<Duration>,
) -> String {
    let scenarios = counted(count, "scenarios");
    let budget = budget.map_or_else(String::new, |budget| {
        format!(" for up to {}, at least one seed each", rough_duration(budget))
    });
    let jobs = campaign.workers.threads;
    let folder = shown(campaign.folder.path());
    format!("{scenarios} with seeds {seeds}{budget}; {jobs} at a time, reports in {folder}")
}

fn only_job<'a>(series: &[Series<&'a Loaded>]) -> Option<Job<'a>> {
    let [Series { case, seeds }] = series else { return None };
    (seeds.count() == Some(1)).then_some(Job { scenario: case, seed: seeds.first })
}

/// Runs the only job and writes its trace.
fn trace_only(
    series: &[Series<&Loaded>],
    choice: &Choice,
    gate: &Gate,
    file: &Path,
    is_json: bool,
) -> Result<u8, Usage> {
    let Some(job) = only_job(series) else {
        return Err(Usage("--trace needs one scenario and one seed".to_owned()));
    };
    let (mut record, trace) = job::run_one(&job, choice, Keep::Trace);
    write_trace(file, &trace)?;
    if is_json {
        let command = replay_command(job.scenario, &record, choice);
        println!("{}", json_line(&record, &command));
    }
    gate.judge_one(&mut record, choice);
    Ok(record.verdict.exit_code())
}

/// Writes the events of a run, a line for each.
pub(crate) fn write_trace(file: &Path, trace: &[String]) -> Result<(), Usage> {
    folder::write(file, trace.join("\n") + "\n")
        .map_err(|error| Usage(format!("{}: {error}", file.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extent(arguments: &[&str]) -> (Seeds, Option<u64>) {
        #[derive(clap::Parser)]
        struct Line {
            #[command(flatten)]
            run: Run,
        }
        let words = std::iter::once(&"run").chain(arguments);
        let (seeds, budget) = <Line as clap::Parser>::parse_from(words).run.how.extent();
        (seeds, budget.map(|budget| budget.as_secs()))
    }

    #[test]
    fn an_explicit_seed_range_has_no_default_budget() {
        let to = |first, last| Seeds { first, last };
        assert_eq!(extent(&["--seeds", "1..50"]), (to(1, Some(50)), None));
        assert_eq!(extent(&["--seed", "7"]), (Seeds::one(7), None));
        assert_eq!(extent(&["--seeds", "1..50", "--budget", "5m"]), (to(1, Some(50)), Some(300)));
    }

    #[test]
    fn without_a_bounded_seed_range_the_budget_defaults_to_a_minute() {
        let to = |last| Seeds { first: 1, last };
        assert_eq!(extent(&[]), (to(Some(5)), Some(60)));
        assert_eq!(extent(&["--budget", "10m"]), (to(None), Some(600)));
        assert_eq!(extent(&["--seeds", "1.."]), (to(None), Some(60)));
    }
}
