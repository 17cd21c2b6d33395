//! Runs scenarios, each with several seeds.

mod demonstrations;
mod determinism;
mod results;

use std::time::Duration;

use crate::engine::progress::rough_duration;
use crate::engine::{
    Campaign, Case, Choice, Context, Files, Keep, Loaded, Probe, Seeds, Series, Usage, budget,
    shown,
};
use detsim_outcomes::outcome::Outcome;
use detsim_outcomes::policy::UserPolicy;
use detsim_outcomes::run_summary::RunSummary;
use detsim_record::words::counted;

use self::demonstrations::Demonstrated;
pub use self::demonstrations::Demonstration;
pub use self::determinism::{Compared, Repeated, check_determinism};
use self::results::Collector;
pub use self::results::Runs;

/// Without seeds or a budget, these few seeds run, so that a user does not wait long.
const DEFAULT_SEEDS: Seeds = Seeds::up_to(5);
/// The budget unless the user gives one, or gives a range of seeds that has an end.
const DEFAULT_BUDGET: Duration = Duration::from_secs(60);

/// What to run.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Names, groups or files of scenarios. An empty list selects all scenarios except the
    /// profiles and those with planted bugs.
    pub scenarios: Vec<String>,
    /// The seeds. Without seeds or a budget, the first five run for up to a minute. On an external
    /// cluster, only the first runs.
    pub seeds: Option<Seeds>,
    /// The time of the whole command. A scenario of which no run fits is undecided.
    pub budget: Option<Duration>,
    /// For how long each kind of failure is shrunk.
    pub shrink: Duration,
    /// Whether these are the introductory runs of `detsim` without a command. Each then gets an
    /// HTML report, even if it passes.
    pub is_tour: bool,
}

impl Options {
    /// The seeds and the time budget, with defaults applied.
    fn extent(&self) -> (Seeds, Option<Duration>) {
        let seeds =
            self.seeds.unwrap_or(if self.budget.is_some() { Seeds::ALL } else { DEFAULT_SEEDS });
        let has_end = self.seeds.is_some_and(|seeds| seeds.last.is_some());
        let default = if has_end { None } else { Some(DEFAULT_BUDGET) };
        (seeds, self.budget.or(default))
    }
}

/// The runs that the options select.
struct Selection {
    series: Vec<Series<Loaded>>,
    seeds: Seeds,
    budget: Option<Duration>,
    choice: Choice,
    /// How many scenarios were left out because they have planted bugs.
    planted: usize,
}

impl Selection {
    /// Selects the runs. Also returns the user's policy for them.
    fn new(context: &Context, options: &Options) -> Result<(Selection, UserPolicy), Usage> {
        let named = &options.scenarios;
        let mut scenarios = context.library().select(named)?;
        // These are meant to fail; `detsim planted` runs them.
        let is_planted = |scenario: &mut Loaded| scenario.name.starts_with("planted/");
        let planted =
            scenarios.extract_if(.., |scenario| named.is_empty() && is_planted(scenario)).count();
        if scenarios.is_empty() {
            return Err(Usage(
                "the directory `scenarios` has nothing to run: name a scenario".into(),
            ));
        }
        let policy = context.criteria.policy_of_selection(&scenarios, named)?;
        let choice = context.choose_each(&scenarios, false)?;
        let (seeds, budget) = match (&context.cluster, options.seeds, options.budget) {
            (Some(_), None, None) => (Seeds::one(1), None),
            _ => options.extent(),
        };
        let series = scenarios.into_iter().map(|scenario| {
            // A plan reproduces its run only with its own seed. Override that only if the user
            // named both the plan and the seeds.
            let is_explicit = options.seeds.is_some() && named.contains(&scenario.name);
            let seeds = match scenario.planned_seed() {
                Some(planned) if !is_explicit => Seeds::one(planned),
                _ => seeds,
            };
            Series { case: scenario, seeds }
        });
        let selection = Selection { series: series.collect(), seeds, budget, choice, planted };
        Ok((selection, policy))
    }

    fn only_case(&self) -> Option<Case<'_>> {
        let [Series { case, seeds }] = &self.series[..] else { return None };
        (seeds.count() == Some(1)).then_some(Case {
            scenario: case,
            seed: seeds.first,
            choice: &self.choice,
        })
    }
}

/// Runs the scenarios, shrinks their failures, and writes the reports.
///
/// # Errors
///
/// If a scenario cannot be read, its world is not available, or the directory is not empty.
pub fn run(context: &Context, options: &Options) -> Result<Runs, Usage> {
    let _budget = budget::begin(options.budget);
    let (selection, policy) = Selection::new(context, options)?;
    let Selection { series, seeds, budget, choice, planted } = &selection;
    let mut campaign = Campaign::open(context, "run", policy)?;
    campaign.after_failure = options.shrink;
    if selection.only_case().is_none() && !options.is_tour {
        context.monitor.note(&announcement(&campaign, series.len(), *seeds, *budget));
    }
    let mut collector = Collector::new(context, options, &campaign, choice);
    let demonstrated = Demonstrated::default();
    let work = |scenario: &Loaded, seed| {
        let case = Case { scenario, seed, choice };
        let record = case.run();
        let is_example = options.is_tour || demonstrated.is_lowest(scenario, &record);
        let otherwise = if is_example { Files::Report } else { Files::None };
        campaign.add(
            &case,
            record,
            context.replay_command(&case),
            &Keep { otherwise, ..Keep::default() },
        )
    };
    campaign.run(series, *budget, work, |scenario, outcome| collector.add(scenario, outcome));
    Ok(Runs { planted: *planted, had_budget: budget.is_some(), ..collector.conclude() })
}

/// Does the only run that the options select, and saves nothing. Returns its summary as the judge
/// has left it, and its outcome. `trace` gets a line for each of its events.
///
/// # Errors
///
/// As [`run`], and if they select several runs.
pub fn only_run(
    context: &Context,
    options: &Options,
    trace: Option<&mut Vec<String>>,
) -> Result<(RunSummary, Outcome), Usage> {
    let (mut selection, policy) = Selection::new(context, options)?;
    // A name such as `partition/shapes` selects a directory, and is also that of one scenario.
    if let [name] = &options.scenarios[..]
        && selection.series.iter().any(|series| series.case.name == *name)
    {
        selection.series.retain(|series| series.case.name == *name);
    }
    let Some(case) = selection.only_case() else {
        return Err(Usage("--trace needs one scenario and one seed".to_owned()));
    };
    let record = case.run_with(Probe { trace, ..Probe::default() });
    let judged = RunSummary::of(&record);
    let outcome =
        Outcome::of(record, context.replay_command(&case), &policy, detsim_reports::notes::missed)
            .alone(&policy, case.choice.test(&case.scenario.name));
    context.monitor.run_ended(outcome.summary(), &outcome.details());
    Ok((judged, outcome))
}

/// The line that is shown before the runs start.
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
    let directory = shown(campaign.directory.path());
    format!("{scenarios} with seeds {seeds}{budget}; {jobs} at a time, reports in {directory}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extent(seeds: &str, seconds: Option<u64>) -> (Seeds, Option<u64>) {
        let budget = seconds.map(Duration::from_secs);
        let (seeds, budget) =
            Options { seeds: seeds.parse().ok(), budget, ..Options::default() }.extent();
        (seeds, budget.map(|budget| budget.as_secs()))
    }

    #[test]
    fn an_explicit_seed_range_has_no_default_budget() {
        let to = |first, last| Seeds { first, last };
        assert_eq!(extent("1..50", None), (to(1, Some(50)), None));
        assert_eq!(extent("7..7", None), (Seeds::one(7), None));
        assert_eq!(extent("1..50", Some(300)), (to(1, Some(50)), Some(300)));
    }

    #[test]
    fn without_a_bounded_seed_range_the_budget_defaults_to_a_minute() {
        let to = |last| Seeds { first: 1, last };
        assert_eq!(extent("", None), (to(Some(5)), Some(60)));
        assert_eq!(extent("", Some(600)), (to(None), Some(600)));
        assert_eq!(extent("1..", None), (to(None), Some(60)));
    }
}
