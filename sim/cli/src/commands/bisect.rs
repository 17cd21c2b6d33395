//! `detsim bisect`: finds the release or commit of etcd that introduced a failure, or fixed it.

use clap::Args;
use detsim_jobs::bisect::{self, Options, Tested};
use detsim_jobs::engine::{Context, Seeds, Usage, seeds};
use detsim_outcomes::run_summary::RunSummary;
use detsim_record::Verdict;
use serde_json::json;

use crate::args::{CriteriaArgs, FormatArgs, WorkerArgs, configured, share};
use crate::output::junit;

/// The exit code at which `git bisect run` skips a commit.
const GIT_SKIP: u8 = 125;
/// The exit code at which `git bisect run` aborts.
pub const GIT_ABORT: u8 = 128;

#[derive(Args, Debug)]
pub struct Bisect {
    /// A scenario's name or file, or a plan.
    scenario: String,
    /// The builds of etcd, oldest first: `3.5.0..3.5.16`.
    ///
    /// Each build is a range of patch releases, a single release, or the path of a binary. Either
    /// the first or the last build must fail, and the other must pass.
    #[arg(required = true)]
    builds: Vec<String>,
    /// The failure to look for.
    ///
    /// Write it as `detsim run` prints it. By default, detsim looks for the failure that best
    /// distinguishes the first build from the last. With --failure-rate, any failure counts.
    #[arg(long, value_name = "CHECKER/RULE")]
    finding: Option<String>,
    /// The seeds that a build may be run with.
    #[arg(long, value_name = "A..B", default_value = "1..200", value_parser = seeds::bounded)]
    seeds: Seeds,
    /// Test one build, for `git bisect run`.
    ///
    /// SHARE is the share of seeds that fail on a build with the bug, such as `20%`. The exit code
    /// is 0 if the build passes, 1 if it fails, and 125 if that is unknown.
    #[arg(long, value_name = "SHARE", value_parser = share)]
    failure_rate: Option<u32>,
    /// With --failure-rate: exchange the exit codes 0 and 1, to find the commit that fixed the bug.
    #[arg(long, requires = "failure_rate")]
    find_fix: bool,
    #[command(flatten)]
    workers: WorkerArgs,
    #[command(flatten)]
    format: FormatArgs,
    #[command(flatten)]
    criteria: CriteriaArgs,
}

/// Prints each build's result. The exit code is 6 if no single build can be named. With
/// `--failure-rate`, the exit codes are those that `git bisect run` expects.
pub fn bisect(context: &Context, command: Bisect) -> Result<u8, Usage> {
    let context = &configured(context, &[&command.workers, &command.format, &command.criteria])?;
    let Bisect { scenario, builds, finding, seeds, format, .. } = command;
    let options = &Options { scenario, finding, seeds };
    if let Some(rate) = command.failure_rate {
        let [build] = &builds[..] else {
            return Err(Usage(
                "--failure-rate tests one build at a time: name exactly one release or binary"
                    .to_owned(),
            ));
        };
        let tested = bisect::test_build(context, options, build, rate)?;
        let case = print_build(&tested, &format);
        format.write_junit(|| junit(&[case], &[]))?;
        let Some(fails) = tested.fails else { return Ok(GIT_SKIP) };
        // git looks for the first "bad" commit, which it knows by the exit code 1. With
        // `--find-fix`, a build that passes is the bad one.
        let is_bad = fails != command.find_fix;
        return Ok(u8::from(is_bad));
    }
    let mut cases = Vec::new();
    let change = bisect::bisect(context, options, &builds, |tested| {
        cases.push(print_build(tested, &format));
        // The JUnit report is written after each build, so that an interrupt leaves one. It must
        // not pass before the failure has been seen.
        let why = "No build has shown the failure so far.".to_owned();
        let awaits_failure = !cases.iter().any(RunSummary::has_failed);
        let undecided =
            awaits_failure.then(|| RunSummary::of_job("bisect", Verdict::Undecided, why));
        format.write_junit(|| junit(&cases, undecided.as_slice()))
    })?;
    let Some(change) = change else {
        // The first and the last build are tested before any other.
        let [first, last] = [0, 1].map(|end| &cases[end].scenario);
        format.say(&format!(
            "To bisect, one of {first} and {last} must fail, and the other must pass."
        ));
        return Ok(Verdict::Undecided.exit_code());
    };
    if format.json {
        println!("{}", json!(change));
    }
    let verb = if change.fails { "fails" } else { "passes" };
    if let [only] = &change.first_is_among[..] {
        format.say(&format!("{only} is the first that {verb}."));
        return Ok(0);
    }
    format.say(&format!("The first that {verb} is one of {}.", change.first_is_among.join(", ")));
    Ok(Verdict::Undecided.exit_code())
}

/// Prints the result of one build, and returns it as a JUnit test case.
fn print_build(tested: &Tested, format: &FormatArgs) -> RunSummary {
    format.say(&format!("{:<8} {}", tested.build, tested.text));
    if format.json {
        println!("{}", json!(tested));
    }
    let verdict = match tested.fails {
        Some(true) => Verdict::Unmet,
        Some(false) => Verdict::Passed,
        None => Verdict::Undecided,
    };
    RunSummary::of_job(&tested.build, verdict, tested.text.clone())
}
