//! Detects statements that can never take effect, so that a script cannot pass vacuously.
//!
//! Only definite mistakes are rejected here, with a suggested fix. Statements that merely had no
//! effect in one run are reported with its verdict.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Vocabulary;
use super::ast::{Action, Expect, Named, Script, Statement};
use super::error::SyntaxError;
use super::value::show_duration;

/// Rejects a script with statements that can never take effect. `file` is only used in errors.
///
/// # Errors
///
/// Returns one error for each such statement. Of those that no `run` follows, only the first `at`
/// and the first nemesis are reported.
pub fn refuse_idle(
    file: &str,
    script: &Script,
    vocabulary: Vocabulary,
) -> Result<(), Vec<SyntaxError>> {
    let error = |(line, what)| SyntaxError::invalid(file, line, 1, what);
    let errors = Vec::from_iter(find_problems(script, vocabulary).into_iter().map(error));
    if errors.is_empty() { Ok(()) } else { Err(errors) }
}

/// Statements that still need time to pass, with their line numbers.
#[derive(Default)]
struct Waiting<'a> {
    vocabulary: Vocabulary,
    /// Whether the script is the plan of an earlier run, which is recognized by its `seed` line. A
    /// plan's faults are generated, so shortening its `run` is expected to drop some.
    is_plan: bool,
    /// The offsets of the `at` statements since the last `run`.
    timed: Vec<(u32, Duration)>,
    /// The nemeses since the last `run`.
    nemeses: Vec<(u32, &'a Named)>,
    /// Workloads that have had no time to do anything.
    workloads: Vec<(u32, &'a Named)>,
    /// The line numbers and messages so far. This is a set because a line in a `repeat` has the
    /// same problem in each round.
    problems: BTreeSet<(u32, String)>,
}

/// Returns the line number and error message of each statement that can never take effect.
fn find_problems(script: &Script, vocabulary: Vocabulary) -> BTreeSet<(u32, String)> {
    let is_plan = script.has(|statement| matches!(statement, Statement::Seed(_)));
    let mut waiting = Waiting { vocabulary, is_plan, ..Waiting::default() };
    for (line, statement) in script.numbered_statements() {
        match statement {
            Statement::At(after, _) => waiting.timed.push((line, *after)),
            Statement::Nemesis(nemesis) => waiting.nemeses.push((line, nemesis)),
            Statement::Workload(workload) => waiting.workloads.push((line, workload)),
            Statement::Run(time) => waiting.report_late_faults(line, *time),
            Statement::Settle | Statement::Check { .. } => {
                waiting.report_idle_workloads(&format!("`{statement}` in line {line}"));
            }
            _ => {}
        }
        if takes_time(statement) {
            waiting.workloads.clear();
        }
    }
    waiting.report_idle_workloads("the end of the script");
    waiting.report_pending_faults();
    waiting.problems.extend(never_started(script));
    waiting.problems
}

impl Waiting<'_> {
    /// Reports the faults that come too late for the `run` in `run_line`, which lasts for `time`.
    /// No fault is pending afterwards.
    fn report_late_faults(&mut self, run_line: u32, time: Duration) {
        let run = format!("`run {}` in line {run_line}", show_duration(time));
        for (line, after) in std::mem::take(&mut self.timed) {
            if after >= time && !self.is_plan {
                let after = show_duration(after);
                let what = format!(
                    "`at {after}` is never reached, because {run} ends first: run longer, or use \
                     an earlier time"
                );
                self.problems.insert((line, what));
            }
        }
        for (line, nemesis) in std::mem::take(&mut self.nemeses) {
            let first = self.first_fault(nemesis);
            if first >= time && !self.is_plan {
                let kind = &nemesis.kind;
                let first = show_duration(first);
                let sooner = format!("{}..{}", show_duration(time / 4), show_duration(time / 2));
                let what = format!(
                    "`nemesis {kind}` never fires, because it waits at least {first} and {run} \
                     ends first: run longer, or use `every={sooner}`"
                );
                self.problems.insert((line, what));
            }
        }
    }

    /// The earliest moment at which a nemesis begins a fault. It is zero for a nemesis without
    /// `every=`, which is thus too late only for `run 0s`.
    fn first_fault(&self, nemesis: &Named) -> Duration {
        let entry = self.vocabulary.nemeses.iter().find(|entry| entry.name == nemesis.kind);
        let settings = entry.map(|entry| nemesis.settings.with_defaults(entry.parameters));
        let every = settings.and_then(|settings| settings.span("every"));
        every.map_or(Duration::ZERO, |(low, _)| low)
    }

    /// Reports the workloads that are stopped before they had time to run. `by` names the statement
    /// that stops them.
    fn report_idle_workloads(&mut self, by: &str) {
        for (line, workload) in std::mem::take(&mut self.workloads) {
            let what = format!(
                "`workload {}` has no time to send requests before {by}: put `run 10s` between \
                 them",
                workload.kind
            );
            self.problems.insert((line, what));
        }
    }

    /// Reports faults that are still pending at the end of the script.
    fn report_pending_faults(&mut self) {
        if let Some((line, _)) = self.timed.first() {
            let what = "`at` is relative to the next `run`, and no `run` follows: put one below it";
            self.problems.insert((*line, what.to_owned()));
        }
        if let Some((line, _)) = self.nemeses.first() {
            let what = "a nemesis fires during the next `run`, and no `run` follows: put `run \
                        30s` below it (`wait` passes without faults)";
            self.problems.insert((*line, what.to_owned()));
        }
    }
}

/// Whether clients may get to send requests while the statement executes. In doubt the answer is
/// yes, because only definite mistakes are rejected.
fn takes_time(statement: &Statement) -> bool {
    match statement {
        Statement::Run(time)
        | Statement::Wait(time)
        | Statement::WarmUp(time)
        | Statement::StandIn { time, .. } => !time.is_zero(),
        Statement::Expect(expect) => {
            !matches!(expect, Expect::Finding(_) | Expect::Checked(_) | Expect::Performance(_))
        }
        Statement::Needs(_)
        | Statement::Seed(_)
        | Statement::From(_)
        | Statement::Reseed
        | Statement::Option(_)
        | Statement::Cluster { .. }
        | Statement::Member { .. }
        | Statement::Configure(..)
        | Statement::Authority { .. }
        | Statement::App { .. }
        | Statement::At(..)
        | Statement::Workload(_)
        | Statement::Nemesis(_)
        | Statement::Settle
        | Statement::Check { .. }
        | Statement::Allow(_)
        | Statement::Import { .. }
        | Statement::Preload(_)
        | Statement::Data { .. }
        | Statement::Inspect { .. }
        | Statement::CorruptBackup { .. } => false,
        Statement::Do(action) => !matches!(action, Action::Start(_) | Action::Heal(_)),
        Statement::Let { .. }
        | Statement::CollectGarbage
        | Statement::Converge { .. }
        | Statement::Operation(_)
        | Statement::Restore(_)
        | Statement::Copy { .. }
        | Statement::DefragmentOffline { .. } => true,
    }
}

/// Detects a script that uses a cluster but never starts a member.
fn never_started(script: &Script) -> Option<(u32, String)> {
    let needs_members = |statement: &Statement| {
        matches!(
            statement,
            Statement::Run(_)
                | Statement::Wait(_)
                | Statement::Converge { .. }
                | Statement::Check { .. }
        )
    };
    let mut actions = script.statements().filter_map(Statement::action);
    if actions.any(|action| matches!(action, Action::Start(_) | Action::Restart(_))) {
        return None;
    }
    let (line, _) = script.numbered_statements().find(|(_, statement)| needs_members(statement))?;
    let what =
        "no member runs, because the script never starts one: put `start all` below `cluster`";
    Some((line, what.to_owned()))
}
