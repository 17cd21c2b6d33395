//! Shrinks a failing run on all cores, and writes the result as a scenario.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use detsim::language::ast::Line;
use detsim::shrink::{self, Attempt, Cause, Judge, SAMPLE, Shrunk, Wanted};
use detsim_outcomes::run_summary;
use detsim_record::diagnosis::Diagnosis;
use detsim_record::words::counted;
use detsim_record::{Finding, RunRecord, Severity, Verdict};

use crate::engine::case::{Case, Probe};
use crate::engine::library::Loaded;
use crate::engine::progress::Goal;
use crate::engine::workers::{Pool, Workers, lock};
use crate::engine::worlds::Choice;
use crate::engine::{Usage, header};

/// An attempt is abandoned after this many times the CPU time of the original run, plus
/// [`COST_SLACK`]. Both are chosen margins: lower ones would save time on attempts that spin, but
/// could abandon an attempt that was about to fail.
const COST_FACTOR: u32 = 4;
const COST_SLACK: Duration = Duration::from_secs(2);

/// The comment in a scenario whose shrinking ran out of time.
const UNFINISHED: &str = "Shrinking is unfinished, so a smaller scenario may fail too. To \
    continue, give this file to `detsim shrink`.";

/// Shrinks a failing run within a budget of CPU time. Its world must be deterministic.
///
/// # Errors
///
/// If the run's plan cannot be parsed.
pub fn shrink_run(
    loaded: &Loaded,
    record: RunRecord,
    choice: &Choice,
    budget: Duration,
    workers: Workers,
) -> Result<Shrunk, Usage> {
    // The attempts must accept the same known bugs as the original run. Otherwise a new failure
    // could shrink to an accepted bug that violates the same rule.
    let mut choice = choice.of(&loaded.name).with_checkpoints();
    choice.criteria.accepted_in_runs.extend(record.policy.accepted.iter().cloned());
    let mut runs = Runs {
        scenario: loaded,
        failure: Failure::of(&record),
        cause: Cause::of(&record, loaded.registry.vocabulary()),
        choice: &choice,
        cpu_time_max: Duration::from_nanos(record.cpu_ns) * COST_FACTOR + COST_SLACK,
        cpu_time_left: budget,
        pool: workers.begin(Goal::default()),
    };
    // A plan has its faults written out, and repeats its run exactly.
    let plan = Loaded::read(&loaded.name, &record.plan, loaded.registry)?.script;
    let mut shrunk = shrink::shrink(&plan, loaded.registry.vocabulary(), record, &mut runs);
    shrunk.script = choice.criteria.apply(&shrunk.script).into_owned();
    Ok(shrunk)
}

/// Returns the text of a shrunk scenario. Its header comment says where it came from, what fails,
/// and what the failure needs.
pub fn scenario_text(loaded: &Loaded, shrunk: &Shrunk) -> String {
    let Shrunk { script, record, ingredients, is_minimal, failing_seeds, is_unfinished } = shrunk;
    let frequency = failing_seeds.map_or(String::new(), |count| {
        format!(" {count} of {SAMPLE} other seeds fail the same way.")
    });
    let diagnosis = Diagnosis::of(record).map(|diagnosis| diagnosis.sentence).unwrap_or_default();
    let mut comments = vec![format!("{}, from {}.", record.signature, loaded.name), diagnosis];
    let verb = if *is_minimal { "Needs" } else { "Shrunk to" };
    comments.push(format!("{verb} {ingredients}.{frequency}"));
    if *is_unfinished {
        comments.push(UNFINISHED.to_owned());
    }
    if record.verdict == Verdict::Unmet {
        comments
            .push("Shrinking kept all lines that the failed expectation may depend on.".to_owned());
    }
    let mut script = script.clone();
    let comments = comments
        .into_iter()
        .map(|text| Line { comment: Some(format!(" {text}")), ..Line::default() });
    script.lines.splice(0..0, comments);
    header::of_run(&script.to_string(), record)
}

/// The properties of a failed run that shrinking must preserve.
struct Failure {
    verdict: Verdict,
    /// The `checker/rule` of the primary finding, and for some rules a detail, such as the message
    /// of a crash. [`Finding::signature`] is the same without the detail.
    detailed_name: String,
    primary: Option<Finding>,
    /// The rule of each finding, as `checker/rule`, and its severity.
    rules: BTreeSet<(String, Severity)>,
    /// The known bugs of etcd that explain findings and are not accepted.
    defects: BTreeSet<String>,
    /// Part of the run was undecided.
    is_undecided: bool,
}

impl Failure {
    fn of(record: &RunRecord) -> Failure {
        let labels = record.labels.iter().filter(|label| !label.is_accepted);
        Failure {
            verdict: record.verdict,
            detailed_name: run_summary::signature(record),
            primary: record.primary().cloned(),
            rules: record
                .findings
                .iter()
                .map(|finding| (finding.signature(), finding.severity))
                .collect(),
            defects: labels.map(|label| label.defect.clone()).collect(),
            is_undecided: !record.reason.is_empty(),
        }
    }

    /// Whether another run has this failure, and no further problem that would remain once the bug
    /// is fixed. The other run may violate more safety rules, because one wrong state violates many
    /// of them.
    fn is_repeated_by(&self, record: &RunRecord) -> bool {
        let other = Failure::of(record);
        other.verdict == self.verdict
            && (self.is_undecided || !other.is_undecided)
            && other
                .rules
                .difference(&self.rules)
                .all(|(_, severity)| *severity == Severity::Safety)
            && (other.detailed_name == self.detailed_name || self.has_same_cause(&other))
    }

    /// Whether another run's violation of a different safety rule probably has the same cause. The
    /// runs must share a rule or a checker, and the other run must show no further known bug. An
    /// assertion is never exchanged for another finding. Nor is a finding exchanged for one of the
    /// same rule, because a different detail, such as a crash's message, marks a different failure.
    ///
    /// A finding that cites operations is never exchanged for one that cites none, because a wrong
    /// response is better evidence than a broken invariant that no client sees.
    fn has_same_cause(&self, other: &Failure) -> bool {
        let Some((original, found)) = self.primary.as_ref().zip(other.primary.as_ref()) else {
            return false;
        };
        original.severity == Severity::Safety
            && original.signature() != found.signature()
            && !original.is_assertion()
            && (original.rule.checker_name() == found.rule.checker_name()
                || !self.rules.is_disjoint(&other.rules))
            && other.defects.is_subset(&self.defects)
            && (original.operations.is_empty() || !found.operations.is_empty())
    }
}

/// An attempt that has run.
struct Tried {
    index: usize,
    /// The record, if the attempt has repeated the failure.
    failure: Option<RunRecord>,
}

/// Runs attempts until the budget is spent.
struct Runs<'a> {
    scenario: &'a Loaded,
    failure: Failure,
    cause: Cause,
    choice: &'a Choice,
    /// The CPU time after which one attempt is abandoned.
    cpu_time_max: Duration,
    /// The CPU time that is left for all attempts together.
    cpu_time_left: Duration,
    pool: Pool,
}

impl Judge for Runs<'_> {
    fn has_time(&self) -> bool {
        !self.cpu_time_left.is_zero() && self.pool.has_time()
    }

    fn failing(&mut self, attempts: &[Attempt], wanted: Wanted) -> Vec<(usize, RunRecord)> {
        // The index of the first attempt that is known to fail.
        let first_failing = AtomicUsize::new(usize::MAX);
        let left = Mutex::new(self.cpu_time_left);
        // Runs one attempt, unless the time is spent or an earlier attempt has made it needless.
        let work = |(index, attempt): (usize, &Attempt)| {
            let cpu_time = self.cpu_time_max.min(*lock(&left));
            let is_needed = wanted == Wanted::All || index <= first_failing.load(Ordering::Relaxed);
            if cpu_time.is_zero() || !is_needed {
                return None;
            }
            let scenario = &self.scenario.with_script(attempt.script.clone());
            let case = Case { scenario, seed: attempt.seed, choice: self.choice };
            let record = case.run_with(Probe { cpu_time: Some(cpu_time), ..Probe::default() });
            let mut left = lock(&left);
            *left = left.saturating_sub(Duration::from_nanos(record.cpu_ns));
            // The other workers need not wait while this run is judged.
            drop(left);
            let fails = self.failure.is_repeated_by(&record)
                && record.operations <= attempt.operations_max
                && attempt.signature.as_ref().is_none_or(|required| *required == record.signature)
                && self.cause.is_kept_by(&record);
            if fails {
                first_failing.fetch_min(index, Ordering::Relaxed);
            }
            Some(Tried { index, failure: fails.then_some(record) })
        };
        let mut failed = Vec::new();
        self.pool.run(attempts.iter().enumerate(), work, |tried, progress| {
            let Some(Tried { index, failure }) = tried else { return };
            // No attempt counts as a finding, because `now_has` replaces the number of findings on
            // the display with the size of the script.
            progress.count(false);
            failed.extend(failure.map(|record| (index, record)));
        });
        self.cpu_time_left = *lock(&left);
        failed.sort_by_key(|(index, _)| *index);
        failed
    }

    fn now_has(&mut self, lines: usize) {
        let lines = counted(lines, "lines");
        self.pool.progress.status =
            Some(format!("{lines}, {} CPU s left", self.cpu_time_left.as_secs()));
    }
}
