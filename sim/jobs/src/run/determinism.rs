//! Does every run twice and compares the trace hashes. If they differ, both runs are repeated with
//! full traces, to show the first event that differs.

use crate::engine::{About, Campaign, Case, Context, Loaded, Store, Usage, budget};
use detsim::trace::{Difference, first_difference};
use detsim_outcomes::run_summary::RunSummary;
use detsim_process::Scratch;
use detsim_record::Verdict;

use super::{Options, Selection};
use crate::repeat::{repeat, show_hash};

/// How two runs of one scenario and seed compare.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Compared {
    /// Both runs have this trace hash. It is `none` if they were skipped.
    Equal(String),
    /// The runs have these different trace hashes. The explanation in the run's summary shows the
    /// first event that differs.
    Differ([String; 2]),
    /// One of the runs could not be done. The explanation in the run's summary says why.
    Broken,
}

/// The result of [`check_determinism`].
#[derive(Debug)]
pub struct Repeated {
    /// A summary of each run. A run that differed from its repetition has the verdict of a harness
    /// error.
    pub runs: Vec<RunSummary>,
    /// How many runs had the same events when they were repeated.
    pub equal: usize,
    /// The exit code of the worst run.
    pub exit_code: u8,
}

/// Does each selected run twice, and gives the comparison to `on_run`. It writes no report.
///
/// # Errors
///
/// As [`run`](super::run), and if the world is not deterministic.
pub fn check_determinism(
    context: &Context,
    options: &Options,
    mut on_run: impl FnMut(&RunSummary, &Compared),
) -> Result<Repeated, Usage> {
    let _budget = budget::begin(options.budget);
    let (Selection { series, budget: time, choice, .. }, policy) =
        Selection::new(context, options)?;
    choice.require_deterministic("--check-determinism")?;
    let hashing = choice.hashing_memory();
    // The working directory need not be writable.
    let scratch = Scratch::create().about("cannot create a temporary directory")?;
    let campaign =
        Campaign::new(context.workers(), Store::open(Some(scratch.as_ref()), "run")?, policy);
    let mut runs = Vec::new();
    let mut equal = 0;
    let work = |scenario: &Loaded, seed| {
        (seed, compare(context, &Case { scenario, seed, choice: &hashing }))
    };
    campaign.run(&series, time, work, |scenario, (seed, compared)| {
        let (run, compared) = match compared {
            Ok(run) => {
                let command = context.replay_command(&Case { scenario, seed, choice: &hashing });
                let mut run = RunSummary { command, ..run };
                campaign.policy.apply(&mut run, detsim_reports::notes::missed);
                equal += usize::from(!run.was_skipped());
                let compared = Compared::Equal(show_hash(run.trace_hash));
                (run, compared)
            }
            Err((compared, why)) => {
                let name = &scenario.name;
                let words = ["run", name, "--seed", &seed.to_string(), "--check-determinism"];
                let command = context.command(&words, &choice.arguments_for(scenario));
                let verdict =
                    if budget::is_spent() { Verdict::Undecided } else { Verdict::Harness };
                (RunSummary { seed, command, ..RunSummary::of_job(name, verdict, why) }, compared)
            }
        };
        on_run(&run, &compared);
        let verdict = run.verdict;
        runs.push(run);
        verdict
    });
    let worst = campaign.fold(&mut runs, |run| choice.test(&run.scenario));
    Ok(Repeated { runs, equal, exit_code: campaign.finish(worst.exit_code()).exit_code })
}

/// Does a run twice. Returns its summary if the trace hashes are equal, and otherwise how the
/// runs compare, with an explanation for the user.
fn compare(context: &Context, case: &Case<'_>) -> Result<RunSummary, (Compared, String)> {
    let once =
        |keeps_trace| repeat(context, case, keeps_trace).map_err(|why| (Compared::Broken, why));
    let (one, _) = once(false)?;
    let (other, _) = once(false)?;
    if one.trace_hash == other.trace_hash {
        return Ok(one);
    }
    let difference = match (once(true), once(true)) {
        (Ok((_, one)), Ok((_, other))) => describe_difference(&one, &other),
        (Err((_, why)), _) | (_, Err((_, why))) => format!("cannot get the events: {why}"),
    };
    Err((Compared::Differ([one.trace_hash, other.trace_hash].map(show_hash)), difference))
}

fn describe_difference(one: &[String], other: &[String]) -> String {
    let Some(Difference { number, lines }) = first_difference(one, other) else {
        return "detsim repeated both runs to find the difference, but this time their events were \
             the same".to_owned();
    };
    let [one, other] = lines.map(|line| line.unwrap_or("nothing: the run had ended"));
    format!("the first event that differs is number {number}\n  {one}\n  {other}")
}
