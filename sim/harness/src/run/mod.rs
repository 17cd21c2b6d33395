//! Runs a script in a world with a seed: statements, workloads and nemeses, the history, the
//! checkers, and the verdict.
//!
//! A run is a function of (world, script, seed): all randomness comes from the seed's named
//! streams, and the runner reads only the world's clock.

mod apps;
mod branches;
mod converge;
mod exits;
mod faults;
mod known;
mod member;
mod memory;
mod obstacles;
mod options;
mod plan;
mod registry;
mod restores;
mod runner;
mod script;
mod traffic;

use detsim_record::{
    CheckReport, Finding, Internals, RunRecord, Severity, Time, Verdict, diagnosis,
};

use crate::capability::Capability;
use crate::check::{self, Checker, Selection};
use crate::fault::{EffectCounts, FaultEffect, FaultTarget};
use crate::language::ast::{Action, Statement};
use crate::language::value::show_duration;
use crate::language::{Script, needs};
use crate::world::World;

pub use options::{DatabaseKind, OPTIONS, Options, Wire};
use plan::Head;
pub use plan::stopped_at;
pub use registry::{Check, Registry, RegistryError, VOCABULARY};
use runner::{Runner, Stop};
pub use script::{HINTS, budgets};

/// What a nemesis of another crate is made of.
pub mod nemesis {
    pub(crate) use super::faults::nemesis::feasible;
    pub use super::faults::nemesis::{DrawFault, EVERY, FOR, KINDS, Parts, TARGETS, View};
}

/// What to run.
#[derive(Clone, Copy, Debug)]
pub struct Setup<'a> {
    /// The scenario's name.
    pub scenario: &'a str,
    /// The script.
    pub script: &'a Script,
    /// The seed.
    pub seed: u64,
}

/// The seed that a plan names.
pub fn planned_seed(script: &Script) -> Option<u64> {
    script.statements().find_map(|(_, statement)| match statement {
        Statement::Seed(seed) => Some(*seed),
        _ => None,
    })
}

/// Runs a script of built-in words in a fresh world that was made for the same seed.
pub fn run(setup: &Setup<'_>, world: &mut dyn World) -> RunRecord {
    run_with(&Registry::BUILT_IN, setup, world)
}

/// Like [`run`], for a script that a registry has parsed.
pub fn run_with(registry: &Registry, setup: &Setup<'_>, world: &mut dyn World) -> RunRecord {
    let options = Options::of(setup.script, setup.seed);
    let mut runner = Runner::new(world, *registry, setup.seed, options.clone());
    runner.streams_ranges = needs(setup.script, registry.vocabulary())
        .any(|it| it.capability == Capability::RangeStream);
    runner.expects_bad_flag = obstacles::expects_bad_flag(setup.script);
    let (stop, executed) = match obstacles::obstacle(registry, setup.script, runner.world) {
        Some(why) => (Some(Stop::Skipped(why)), 0),
        None => execute(setup.script, &mut runner),
    };
    if matches!(stop, Some(Stop::Failed | Stop::Ended | Stop::Undecided(_))) {
        // Still check the history so far, using the remaining `check` and `allow` lines.
        for (_, statement) in setup.script.statements().skip(executed) {
            match statement {
                Statement::Check { checkers } => runner.select(checkers),
                Statement::Allow(what) => runner.allowed.push(what.clone()),
                _ => {}
            }
        }
    }
    if let (Some(Stop::Ended), Some(until)) = (&stop, options.until()) {
        let rest = setup.script.statements().nth(executed).map(|(_, statement)| statement);
        let why =
            format!("was not carried out to its end: the run is `until={}`", show_duration(until));
        rest.into_iter().for_each(|rest| runner.omissions.leave_out(rest, &why));
    }
    let head = Head { scenario: setup.scenario, seed: setup.seed, options: &options };
    let waiting = std::mem::take(&mut runner.timed).into_iter();
    let waiting =
        waiting.chain(std::mem::take(&mut runner.nemeses).into_iter().map(Statement::Nemesis));
    runner.plan.push_scheduled(waiting.map(|given| (given.clone(), given)));
    if matches!(stop, Some(Stop::Failed)) {
        runner.plan.stop();
    }
    let rest = &setup.script.steps()[executed..];
    let plan = std::mem::take(&mut runner.plan).finish(setup.script, &head, rest);
    conclude(setup, runner, stop, plan.to_string())
}

/// Executes a script. Returns why it stopped early, if it did, and how many statements completed.
fn execute(script: &Script, runner: &mut Runner<'_>) -> (Option<Stop>, usize) {
    let steps = script.steps();
    for (executed, step) in steps.iter().enumerate() {
        let next = steps.get(executed + 1).map(|next| next.statement);
        runner.is_heal_next = next == Some(&Statement::Do(Action::Heal(None)));
        runner.plan.reach(step);
        runner.line = step.number;
        let Err(stop) = runner.execute(step.statement) else { continue };
        let location = step.location().map(|location| format!("{location}: ")).unwrap_or_default();
        let locate = |what: String| format!("{location}`{}`: {what}", step.statement);
        let stop = match stop {
            Stop::Harness(what) => Stop::Harness(locate(what)),
            Stop::Impossible(what) => runner.unmet("possible", locate(what)),
            // The statement's text does not tell one round from another.
            Stop::Failed if step.round.is_some() => {
                let unmet = runner.findings.last_mut().filter(|it| it.severity == Severity::Unmet);
                unmet.into_iter().for_each(|it| it.explanation.insert_str(0, &location));
                Stop::Failed
            }
            stop => stop,
        };
        return (Some(stop), executed);
    }
    (None, steps.len())
}

/// Settles the workloads before checking. Returns the best verdict still possible, and its reason.
fn begin_shutdown(runner: &mut Runner<'_>, stop: Option<Stop>) -> (Verdict, String) {
    let is_complete = stop.is_none();
    let (verdict, reason) = match stop {
        Some(Stop::Skipped(why)) => return (Verdict::Skipped, why),
        Some(Stop::Harness(what) | Stop::Impossible(what) | Stop::App(what)) => {
            harness_finding(&mut runner.findings, runner.world.now(), &what);
            return (Verdict::Passed, String::new());
        }
        Some(Stop::Undecided(why)) => (Verdict::Undecided, why),
        None | Some(Stop::Failed | Stop::Ended) => (Verdict::Passed, String::new()),
    };
    let settled =
        runner.settle().and_then(|()| if is_complete { runner.await_starts() } else { Ok(()) });
    match settled {
        Err(Stop::Skipped(why)) => return (Verdict::Skipped, why),
        Err(Stop::Harness(what) | Stop::App(what)) => {
            harness_finding(&mut runner.findings, runner.world.now(), &what);
        }
        _ => {}
    }
    (verdict, reason)
}

/// Finalizes the history with the end time and the faults that are still active, and takes the
/// internals.
fn end_history(runner: &mut Runner<'_>) -> (Time, Internals) {
    let now = runner.world.now();
    runner.history.ended = now;
    // The last quiet period is checked as the end of the run.
    let healed = runner.history.healed;
    runner.history.quiet_periods.retain(|quiet_periods| Some(quiet_periods.healed) != healed);
    runner.history.unended = runner.active_faults.active_effects(runner.world);
    let mut internals = runner.world.simulation_mut().map(|it| it.internals()).unwrap_or_default();
    runner.world.free_members();
    check::attribute_entries(&runner.history, &mut internals);
    (now, internals)
}

/// Checks what was recorded and forms the verdict.
fn conclude(
    setup: &Setup<'_>,
    mut runner: Runner<'_>,
    stop: Option<Stop>,
    plan: String,
) -> RunRecord {
    let (mut least, mut reason) = begin_shutdown(&mut runner, stop);
    if runner.database() == Some(DatabaseKind::Logical) {
        let what =
            "databases: what crashes do to their pages, because the harness keeps their rows";
        runner.not_checked.push(what.to_owned());
    }
    let (simulated, internals) = end_history(&mut runner);
    if runner.checkers.is_none() {
        runner.not_checked.push("the history: the scenario does not say `check`".to_owned());
    }
    let reports = if least == Verdict::Skipped { Vec::new() } else { check(&runner, &internals) };
    let mut findings = std::mem::take(&mut runner.findings);
    findings.extend(reports.iter().flat_map(|report| report.findings.iter().cloned()));
    runner.allow_known(&findings);
    let (expected, mut findings) = sort_out(findings, &runner.expected, &runner.allowed);
    let gather = |of: fn(&CheckReport) -> &Vec<String>| {
        reports.iter().flat_map(move |report| of(report).iter().map(|what| report.named(what)))
    };
    let mut checked = std::mem::take(&mut runner.checked);
    checked.extend(gather(|report| &report.checked));
    if least == Verdict::Passed {
        absent_findings(&mut findings, &expected, &runner.expected, simulated);
        absent_checks(&mut findings, &checked, &runner.expected_checks, simulated);
    }
    if reports.iter().any(|report| report.undecided) && least == Verdict::Passed {
        least = Verdict::Undecided;
        "a checker reached its search limit".clone_into(&mut reason);
    }
    let worst = findings.iter().map(|finding| Verdict::from(finding.severity)).max();
    let verdict = worst.unwrap_or(least).max(least);
    let judged = reports.iter().map(|report| report.checked.len()).sum();
    let judged = runner.checkers.is_some().then_some(judged);
    let is_vacuous = verdict == Verdict::Passed && runner.omissions.is_vacuous(judged);
    let remarks = omitted(&mut runner, verdict, judged);
    let mut not_checked = std::mem::take(&mut runner.not_checked);
    not_checked.extend(gather(|report| &report.not_checked));
    let mut record = RunRecord {
        world: runner.world.name().to_owned(),
        verdict,
        findings,
        expected,
        reason,
        remarks,
        is_vacuous,
        trace_hash: runner.world.simulation().map(|it| it.trace_hash()),
        simulated_ns: simulated.0,
        operations: runner.history.operations.len() as u64,
        checked,
        not_checked,
        plan,
        checks: reports,
        history: runner.history,
        internals,
        ..RunRecord::of(setup.scenario, setup.seed)
    };
    diagnosis::rank(&mut record);
    record
}

/// Runs the script's checkers. Exits and the claims of applications are checked in every run.
fn check(runner: &Runner<'_>, internals: &Internals) -> Vec<CheckReport> {
    let names = runner.checkers.iter().flatten().map(String::as_str);
    let built_in = names.clone().filter(|name| runner.registry.checkers().all(|it| it != *name));
    let selection =
        Selection::named(built_in.chain([Checker::Process, Checker::App].map(Checker::name)))
            .expect("the parser knows the checkers' names")
            .without(runner.options.withheld());
    let seen = (*internals != Internals::default()).then_some(internals);
    let mut reports = check::all(&runner.history, seen, &selection);
    let is_selected = |name: &str| names.clone().any(|it| it == "all" || it == name);
    reports.extend(runner.registry.check(&runner.history, seen, is_selected));
    reports
}

/// Remarks on the parts of its script that a passing run did not test.
fn omitted(runner: &mut Runner<'_>, verdict: Verdict, judged: Option<usize>) -> Vec<String> {
    if !verdict.is_green() {
        return Vec::new();
    }
    runner.note_idle_apps();
    let mut omissions = std::mem::take(&mut runner.omissions);
    for branch in runner.branches.drain(..) {
        omissions.leave_out(&Statement::From(branch), "was never reached: the run ended first");
    }
    for (member, action) in std::mem::take(&mut omissions.stalled_functions) {
        let effects = runner.world.effect_counts(FaultTarget::Member(member));
        if effects.since(&EffectCounts::default(), FaultEffect::ThreadStalled) == 0 {
            omissions.leave_out(&action, "never happened");
        }
    }
    omissions.remarks(&runner.traffic.unanswered(), judged)
}

fn harness_finding(findings: &mut Vec<Finding>, at: Time, what: &str) {
    findings.push(Finding::without_evidence(
        ("harness", "script"),
        Severity::Harness,
        what.to_owned(),
        at,
    ));
}

/// Whether a finding is what a scenario expects: by its checker, its rule, or both.
fn matches(finding: &Finding, expected: &str) -> bool {
    finding.checker == expected || finding.rule == expected || finding.signature() == expected
}

/// Splits findings into the expected or allowed ones, and the rest.
fn sort_out(
    findings: Vec<Finding>,
    expected: &[String],
    allowed: &[String],
) -> (Vec<Finding>, Vec<Finding>) {
    let fine = |finding: &Finding| expected.iter().chain(allowed).any(|it| matches(finding, it));
    findings.into_iter().partition(fine)
}

/// Reports each unmet `expect finding`.
fn absent_findings(
    findings: &mut Vec<Finding>,
    expected: &[Finding],
    required: &[String],
    at: Time,
) {
    for required in required {
        if !expected.iter().any(|finding| matches(finding, required)) {
            let text = format!("expected to find {required}, and did not");
            findings.push(unmet("finding", text, at));
        }
    }
}

/// Reports each unmet `expect checked`.
fn absent_checks(findings: &mut Vec<Finding>, checked: &[String], expected: &[String], at: Time) {
    for expected in expected {
        if !checked.iter().any(|checked| checked.contains(expected.as_str())) {
            let text = format!("expected to check {expected:?}, and there was nothing to check");
            findings.push(unmet("checked", text, at));
        }
    }
}

fn unmet(rule: &str, explanation: String, at: Time) -> Finding {
    Finding::without_evidence(("expect", rule), Severity::Unmet, explanation, at)
}
