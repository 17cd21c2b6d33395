//! Shrinks a failing run on all cores, and writes the result as a scenario.

use std::collections::BTreeSet;
use std::mem::{Discriminant, discriminant};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use detsim::language::ast::Line;
use detsim::shrink::{self, Attempt, Cause, Judge, SAMPLE, Shrunk};
use detsim_record::diagnosis::Diagnosis;
use detsim_record::words::counted;
use detsim_record::{Call, Finding, RunRecord, Verdict};
use detsim_results::run_summary;

use crate::job::{Job, run_within};
use crate::library::Loaded;
use crate::progress::Goal;
use crate::workers::{Pool, Workers};
use crate::worlds::Choice;
use crate::{Usage, header};

/// An attempt is abandoned after this many times the CPU time of the original run, and this much.
const COST_MAX: (u32, Duration) = (4, Duration::from_secs(2));

/// Shrinks a failing run within a time budget. Its world must be deterministic.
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
    // Without its `option accept=`, a new failure could shrink to an accepted one of the same rule.
    let mut choice = choice.of(&loaded.name).with_checkpoints();
    choice.criteria.accepted.extend(record.policy.accepted.iter().cloned());
    let mut runs = Runs {
        scenario: loaded,
        failure: Failure::of(&record),
        cause: Cause::of(&record, loaded.registry.vocabulary()),
        choice: &choice,
        cpu_time_max: Duration::from_nanos(record.cpu_ns) * COST_MAX.0 + COST_MAX.1,
        pool: workers.begin(Goal::within(budget)),
    };
    // Prefer the plan, whose faults are explicit. If it does not reproduce the failure, fall back
    // to the scenario.
    let plan = Loaded::read(&loaded.name, &record.plan, loaded.registry)?.script;
    let attempt = Attempt { script: plan, seed: record.seed, operations_max: u64::MAX };
    let (script, record) = match runs.first(std::slice::from_ref(&attempt)) {
        Some((_, record)) => (attempt.script, record),
        None => (loaded.script.clone(), record),
    };
    let mut shrunk = shrink::shrink(&script, loaded.registry.vocabulary(), record, &mut runs);
    shrunk.script = choice.criteria.apply(&shrunk.script).into_owned();
    Ok(shrunk)
}

/// The shrunk scenario's text, with a header on its origin, finding and requirements.
pub fn scenario_text(loaded: &Loaded, shrunk: &Shrunk) -> String {
    let Shrunk { script, record, often, is_unfinished } = shrunk;
    let often = match often {
        Some(often) => format!(" {often} of {SAMPLE} other seeds fail the same way."),
        None => String::new(),
    };
    let needs = shrink::needs(record, loaded.registry.vocabulary());
    let found = Diagnosis::of(record).map(|it| it.sentence).unwrap_or_default();
    let mut comments = vec![
        format!("{}, from {}.", record.signature, loaded.name),
        found,
        format!("Needs {needs}.{often}"),
    ];
    if record.verdict == Verdict::Unmet {
        comments
            .push("Shrinking kept all lines that the unmet expectation may depend on.".to_owned());
    }
    if *is_unfinished {
        comments.push("Shrinking ran out of time: a smaller scenario may fail too.".to_owned());
    }
    let mut script = script.clone();
    let comments = comments
        .into_iter()
        .map(|text| Line { comment: Some(format!(" {text}")), ..Line::default() });
    script.lines.splice(0..0, comments);
    header::of_run(&script.to_string(), record)
}

/// What identifies a failure: verdict, signature, and the kinds of requests in its evidence.
struct Failure {
    verdict: Verdict,
    signature: String,
    calls: Vec<Discriminant<Call>>,
    /// The signatures of all findings.
    rules: BTreeSet<String>,
    /// Part of the run was undecided.
    is_undecided: bool,
}

impl Failure {
    fn of(record: &RunRecord) -> Failure {
        let operations = &record.history.operations;
        let first = record.findings.first();
        let proof = first.map_or(&[][..], |finding| &finding.operations);
        let calls = proof.iter().filter_map(|op| operations.get(op.0 as usize));
        let calls = calls.map(|operation| discriminant(&operation.call)).collect();
        Failure {
            verdict: record.verdict,
            signature: run_summary::signature(record),
            calls,
            rules: record.findings.iter().map(Finding::signature).collect(),
            is_undecided: !record.reason.is_empty(),
        }
    }

    /// Whether another run fails the same way, with no new kinds of requests as evidence and no
    /// additional problems, so that it will pass once the bug is fixed.
    fn is_like(&self, record: &RunRecord) -> bool {
        let other = Failure::of(record);
        (other.verdict, &other.signature) == (self.verdict, &self.signature)
            && other.rules.is_subset(&self.rules)
            && other.is_undecided <= self.is_undecided
            && other.calls.iter().all(|call| self.calls.contains(call))
    }
}

/// Runs attempts until the deadline.
struct Runs<'a> {
    scenario: &'a Loaded,
    failure: Failure,
    cause: Cause,
    choice: &'a Choice,
    /// The limit of one attempt.
    cpu_time_max: Duration,
    pool: Pool,
}

impl<'a> Runs<'a> {
    /// What runs one attempt, on any thread.
    fn runner(&self) -> impl Fn(&Attempt) -> RunRecord + use<'a> {
        let Runs { scenario, choice, cpu_time_max, .. } = *self;
        let deadline = self.pool.deadline();
        move |Attempt { script, seed, .. }| {
            let job = Job { scenario: &scenario.with_script(script.clone()), seed: *seed };
            run_within(&job, choice, deadline, cpu_time_max)
        }
    }

    /// Runs attempts in parallel and returns those that reproduce the failure. Unless `wants_all`
    /// is set, attempts after the first such one are not started.
    fn judge(&mut self, attempts: &[Attempt], wants_all: bool) -> Vec<(usize, RunRecord)> {
        let first = AtomicUsize::new(usize::MAX);
        let run = self.runner();
        let work = |(at, attempt): (usize, &Attempt)| {
            if at > first.load(Ordering::Relaxed) && !wants_all {
                return None;
            }
            let record = run(attempt);
            let fails = self.failure.is_like(&record)
                && record.operations <= attempt.operations_max
                && self.cause.is_kept_by(&record);
            if fails {
                first.fetch_min(at, Ordering::Relaxed);
            }
            Some((at, fails.then_some(record)))
        };
        let mut failed = Vec::new();
        self.pool.run(attempts.iter().enumerate(), work, |done, progress| {
            let Some((at, record)) = done else { return };
            progress.count(false);
            failed.extend(record.map(|record| (at, record)));
        });
        failed
    }
}

impl Judge for Runs<'_> {
    fn has_time(&self) -> bool {
        self.pool.has_time()
    }

    fn run(&mut self, attempt: &Attempt) -> RunRecord {
        self.pool.progress.count(false);
        self.runner()(attempt)
    }

    fn first(&mut self, attempts: &[Attempt]) -> Option<(usize, RunRecord)> {
        self.judge(attempts, false).into_iter().min_by_key(|(at, _)| *at)
    }

    fn count(&mut self, attempts: &[Attempt]) -> Option<u64> {
        let failed = self.judge(attempts, true).len() as u64;
        self.has_time().then_some(failed)
    }

    fn now_has(&mut self, lines: usize) {
        self.pool.progress.status = Some(counted(lines, "lines left"));
    }
}
