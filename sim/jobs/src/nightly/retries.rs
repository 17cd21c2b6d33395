//! Retries the failures of earlier nightly runs, so that a nightly run passes only if they do not
//! recur.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::engine::shrink::Task;
use crate::engine::{Context, Goal, Loaded, Usage, budget, interrupt, library};
use detsim_outcomes::nights::{
    self, Failure, FailureHistory, FailureStatus, Night, Postponed, Warning, failure_histories,
    failure_name,
};
use detsim_outcomes::run_summary::{RunSummary, is_same_failure};
use detsim_record::{RunRecord, Verdict};

use super::files::is_of_files;
use super::tally;
use crate::sweep::{self, Suite, Sweep, SweepRecorder};

/// A failure is retried with its own seed and this many others. A failure that appears with one
/// seed in eight is then missed in one of 25 nightly runs.
const SEEDS: u64 = 24;
/// The number of other seeds in worlds that run in real time, where a run can take minutes.
const REAL_TIME_SEEDS: u64 = 3;
/// The other seeds begin at the nightly run's number times this, so each night tries new ones.
const SEED_STRIDE: u64 = 1_000_000;
/// If a shrunk scenario has failed with at least this many of eight seeds, then passing all retries
/// counts as a fix of the bug.
const RELIABLE: u64 = 2;

/// Retries each earlier failure that is not resolved and has not occurred in the current sweep. A
/// failure that recurs is added to `night`. If it would very likely have recurred but did not, it
/// is marked as refuted. If the budget ends first, it stays as it was.
pub fn retry(sweep: &Sweep<'_>, earlier: &[Night], recorder: &SweepRecorder, night: &mut Night) {
    let Sweep { context, suite, .. } = *sweep;
    let tonight = tally::failures(recorder);
    let mut open = failure_histories(earlier);
    open.retain(|known| known.status != FailureStatus::Resolved);
    // The red failures come first. They take turns, so that a small budget reaches each in the end.
    let red = open.partition_point(|known| known.is_red);
    open[..red].rotate_left(night.number as usize % red.max(1));
    for known in open {
        night.known.get_or_insert_default().insert(known.name.to_owned());
        // Every nightly run measures performance and reads its files again, without a retry.
        if tonight.contains_key(known.name)
            || known.failure.is_regression
            || is_of_files(known.name)
        {
            continue;
        }
        let Ok(retry) = Retry::of(sweep, known.failure, recorder) else {
            night.remarks.push(Warning::NotRetried { failure: known.name.to_owned() });
            continue;
        };
        let scripts = Vec::from_iter(retry.original.iter().chain(&retry.small));
        let Some(&last) = scripts.last() else { continue };

        let is_deterministic = suite.choice.of(&last.name).is_deterministic();
        let original_runs = scripts
            .iter()
            .map(|script| (*script, script.planned_seed().unwrap_or(known.failure.seed)));
        // The files cannot explain a failure on any other cluster.
        let is_on_files = |it: &Loaded| {
            (it.own_deployment().is_some() || it.deployment.is_some())
                && suite.choice.test_name(&it.name) == known.failure.test
        };
        let is_undone = is_deterministic
            && suite.scenarios.iter().any(is_on_files)
            && is_of_undone_change(&known, earlier, night);
        let other_runs = (1..=if is_undone { 0 } else { other_seeds(last, is_deterministic) })
            .map(|nth| (last, night.number * SEED_STRIDE + nth));
        let runs = Vec::from_iter(original_runs.chain(other_runs));
        let (failed, was_tested) = run_until_recurrence(context, suite, &runs, &known);
        let is_cut_short = budget::is_spent();
        let mut has_recurred = false;
        for (scenario, record) in failed {
            let case = suite.case(scenario, record.seed);
            for (name, again) in tally::add_failed_run(sweep, recorder, &case, record) {
                if is_same(&known, &name, again.verdict) && !has_recurred {
                    has_recurred = true;
                    night.failures.insert(known.name.to_owned(), recurred(known.failure, again));
                } else if is_server_bug(again.verdict) {
                    night.failures.entry(name).or_insert(again);
                }
            }
        }
        if is_cut_short && !has_recurred {
            postpone(sweep, &known, night);
        } else if was_tested
            && !has_recurred
            && !interrupt::is_requested()
            && (is_undone || retry.would_recur(&known, earlier, is_deterministic))
        {
            night.refuted.insert(known.name.to_owned());
        }
    }
}

/// Whether the deployment files are again those of a green nightly run, and the failure has occurred
/// only with other files. Its own seed then shows whether it is gone.
fn is_of_undone_change(known: &FailureHistory<'_>, earlier: &[Night], night: &Night) -> bool {
    let mut same = earlier.iter().enumerate().filter(|(_, it)| it.deployment == night.deployment);
    let has_it = |other: &Night| other.failures.get(known.name).is_some_and(|it| !it.is_carried);
    night.deployment.is_some()
        && same.clone().any(|(index, _)| nights::verdict(&earlier[..=index]).is_green())
        && !same.any(|(_, other)| has_it(other))
}

/// Keeps a failure of the previous nightly run for which there is no time tonight.
pub fn postpone(sweep: &Sweep<'_>, known: &FailureHistory<'_>, night: &mut Night) {
    sweep.campaign.postpone(Postponed::Retry { failure: known.name.to_owned() });
    carry(known, night);
}

/// Keeps a failure of the previous nightly run that is not tested tonight.
pub fn carry(known: &FailureHistory<'_>, night: &mut Night) {
    if known.status.is_seen() {
        night.failures.entry(known.name.to_owned()).or_insert_with(|| known.failure.carried());
    }
}

/// With how many seeds a script is retried in addition to the one that has failed.
fn other_seeds(script: &Loaded, is_deterministic: bool) -> u64 {
    if script.own_seed().is_some() {
        0
    } else if is_deterministic {
        SEEDS
    } else {
        REAL_TIME_SEEDS
    }
}

/// The scripts with which a failure is retried. The last one is also run with further seeds. There
/// is none if the failure is an undecided run, or its test is no longer in the suite.
#[derive(Default)]
struct Retry {
    /// The scenario that has failed.
    original: Option<Loaded>,
    /// Its shrunk form, if that is confirmed.
    small: Option<Loaded>,
}

impl Retry {
    /// # Errors
    ///
    /// If the failure is one of a generated scenario, and has no script that can be used.
    fn of(sweep: &Sweep<'_>, failure: &Failure, recorder: &SweepRecorder) -> Result<Retry, Usage> {
        let Sweep { context, suite, .. } = *sweep;
        if failure.verdict == Verdict::Undecided {
            return Ok(Retry::default());
        }
        let is_same_test = |name: &str| suite.choice.test_name(name) == failure.test;
        let parse = |text: &str| {
            let parsed = library::parse(&failure.test, &failure.test, text, context.registry);
            parsed.map(|(loaded, _)| loaded.script)
        };
        // A failed expectation is valid only in the script for which it was written.
        let small = failure.small().filter(|_| is_server_bug(failure.verdict));
        let small = small.and_then(|text| parse(text).ok());
        if let Some(scenario) = suite.scenarios.iter().find(|it| is_same_test(&it.name)) {
            let original = if scenario.is_generator() {
                scenario.drawn(suite.draw(scenario, failure.seed).script)
            } else {
                scenario.clone()
            };
            // A change of the user's file may be the fix.
            let is_unchanged = failure.source == recorder.head.digest(&scenario.name);
            let small = small.filter(|_| failure.is_confirmed && is_unchanged);
            return Ok(Retry {
                original: Some(original),
                small: small.map(|it| scenario.drawn(it)),
            });
        }
        if failure.plan.is_empty() || !suite.generates || !is_same_test(sweep::NAME) {
            return Ok(Retry::default());
        }
        let generated = |script| Loaded::generated(script, context.registry);
        let original =
            parse(&failure.original).ok().filter(|_| !failure.original.is_empty()).map(generated);
        // An older archive has only the shrunk scenario, so that gets a chance to be confirmed now.
        let small = small.map(generated).filter(|small| {
            failure.is_confirmed
                || (original.is_none() && is_confirmed_now(sweep, small, failure.seed))
        });
        if original.is_none() && small.is_none() {
            return Err(Usage("no script of the failure can be used".to_owned()));
        }
        Ok(Retry { original, small })
    }

    /// Whether the retries would very likely show the failure if its bug remained. Only then do
    /// passing retries refute the failure.
    fn would_recur(
        &self,
        known: &FailureHistory<'_>,
        earlier: &[Night],
        is_deterministic: bool,
    ) -> bool {
        match (&self.original, &self.small) {
            // A script that names its own seed repeats exactly, unless it runs in real time.
            (Some(original), _) if original.own_seed().is_some() => is_deterministic,
            (_, Some(_)) => known.failure.failing_seeds >= RELIABLE,
            // The failure rate of earlier nightly runs decides. That rate says nothing about a
            // script that only one seed of the scenario has generated.
            (Some(original), None) => {
                let needed = known.runs_to_resolve(earlier);
                !original.is_drawn()
                    && needed
                        .is_some_and(|needed| needed <= other_seeds(original, is_deterministic))
            }
            (None, None) => false,
        }
    }
}

/// Whether a shrunk scenario still fails, and a correct server confirms it.
fn is_confirmed_now(sweep: &Sweep<'_>, small: &Loaded, seed: u64) -> bool {
    let Sweep { context, suite, options, .. } = *sweep;
    let record = suite.case(small, small.planned_seed().unwrap_or(seed)).run();
    let task = Task {
        loaded: small,
        choice: &suite.choice,
        base: suite.base.as_ref(),
        budget: options.shrink,
    };
    is_server_bug(record.verdict) && task.confirm(context, record).is_ok_and(|it| it.is_confirmed())
}

/// Does the runs until one shows the known failure. Returns those that showed it or another bug of
/// the server, in their original order. Also returns whether any run has tested the server, which a
/// skipped run, an undecided run or a harness error has not.
fn run_until_recurrence<'a>(
    context: &Context,
    suite: &Suite,
    runs: &[(&'a Loaded, u64)],
    known: &FailureHistory<'_>,
) -> (Vec<(&'a Loaded, RunRecord)>, bool) {
    let has_recurred = AtomicBool::new(false);
    let was_tested = AtomicBool::new(false);
    let work = |&(scenario, seed): &(&'a Loaded, u64)| {
        let record = suite.case(scenario, seed).run();
        was_tested.fetch_or(record.verdict.is_decided(), Ordering::Relaxed);
        let mut summary = RunSummary::of(&record);
        sweep::add_expectations(&mut summary, scenario, &record);
        let failures = summary.by_failure();
        let is_known = failures.iter().any(|run| {
            is_same(known, &failure_name(run.failure(), &known.failure.test), run.verdict)
        });
        has_recurred.fetch_or(is_known, Ordering::Relaxed);
        (is_known || is_server_bug(record.verdict)).then_some((scenario, record))
    };
    let left = runs.iter().take_while(|_| !has_recurred.load(Ordering::Relaxed));
    if !budget::is_spent() {
        context.monitor.note(&format!("retrying {}", known.name));
    }
    let goal = Goal { runs: Some(runs.len() as u64), ..Goal::default() };
    let results = context.workers().begin(goal).map(left, work, Option::is_some);
    (results.into_iter().flatten().collect(), was_tested.into_inner())
}

/// Whether a retry has shown the known failure.
fn is_same(known: &FailureHistory<'_>, name: &str, verdict: Verdict) -> bool {
    is_same_failure((known.name, known.failure.verdict), (name, verdict))
}

/// Whether a verdict shows a bug in the server, whatever the script. A failed expectation does not:
/// a shrunk scenario's expectation may be wrong for another seed.
fn is_server_bug(verdict: Verdict) -> bool {
    matches!(verdict, Verdict::Liveness | Verdict::Crash | Verdict::Safety)
}

/// Combines a known failure with the run that has shown it again. The known seed and scripts are kept,
/// so that later nightly runs can retry it in the same way.
fn recurred(known: &Failure, again: Failure) -> Failure {
    let Failure {
        seed,
        needs,
        plan,
        original,
        is_confirmed,
        source,
        failing_seeds,
        expectations,
        ..
    } = known.clone();
    let expectations =
        if again.expectations.is_empty() { expectations } else { again.expectations };
    Failure {
        seed,
        needs,
        plan,
        original,
        is_confirmed,
        source,
        failing_seeds,
        expectations,
        ..again
    }
}
