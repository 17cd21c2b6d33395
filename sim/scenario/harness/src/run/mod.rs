//! Runs a scenario's statements, workloads and nemeses in a world. The runner only records what
//! happens. The checkers examine the record afterwards.
//!
//! A run is a function of its world, script and seed. All randomness comes from the seed's named
//! streams, and the runner reads only the world's clock.

mod actions;
pub mod activity;
mod answers;
mod app_calls;
mod audit;
mod calls;
mod detached;
pub mod kubernetes;
pub mod measure;
mod memory;
mod obstacles;
mod plan;
mod policy;
mod registry;
mod runner;
mod schedule;
mod script;
mod shared_keys;
mod supervisor;
mod targets;
mod traffic;
mod watches;

use std::collections::BTreeSet;

use detsim_language::Script;
use detsim_language::ast::{Action, Statement};
use detsim_language::fault::{EffectCounts, FaultEffect, FaultTarget};
use detsim_language::steps::Step;
use detsim_language::value::show_duration;
use detsim_record::{
    Call, DeviationKind, Ending, Execution, Internals, Observed, OmissionKind, Policy, Reason,
    Rule, Time, Unchecked,
};
use detsim_world::World;

use self::plan::Scheduled;
use self::runner::Runner;
use self::script::Interpreter;
use self::script::apps::note_idle_apps;
use self::script::quiesce::{await_starts, quiesce, settle};
use self::traffic::Demand;
use crate::cluster::settings::promises;
use crate::stop::Stop;

pub use answers::hints::HINTS;
pub use detsim_record::Check;
pub use detsim_world::options::{CpuCosts, OPTIONS, Options, WARNABLE, Wire};
pub use plan::{failed_at, is_plan, stopped_at};
pub use policy::is_for_judge;
pub use registry::{Registry, RegistryError, VOCABULARY};
pub use runner::Advance;
pub use supervisor::ReadLauncher;

pub use crate::faults::{faults_of, is_unshrinkable};

/// The types that another crate needs to define a nemesis.
pub mod nemesis {
    pub use crate::faults::application::kind_of_call;
    pub use crate::faults::nemesis::feasibility::feasible;
    pub use crate::faults::nemesis::view::View;
    pub use crate::faults::nemesis::{DrawFault, EVERY, FOR, KINDS, Parts, TARGETS};
}

/// A run goes on after at most this many failed expectations, and the next one ends it. Otherwise
/// each round of a long `repeat` could wait for a timeout.
const UNMET_MAX: usize = 100;

/// The scenario and the seed of a run.
#[derive(Clone, Copy, Debug)]
pub struct Setup<'a> {
    /// The scenario's name.
    pub scenario: &'a str,
    /// The parsed scenario.
    pub script: &'a Script,
    /// The seed of all random choices.
    pub seed: u64,
}

/// The seed that a plan names.
pub fn planned_seed(script: &Script) -> Option<u64> {
    script.statements().find_map(|statement| match statement {
        Statement::Seed(seed) => Some(*seed),
        _ => None,
    })
}

/// Executes a scenario, and returns what happened.
pub fn record(
    registry: &Registry,
    setup: &Setup<'_>,
    world: &mut dyn World,
    advance: &mut Advance<'_>,
) -> Observed {
    record_against(kubernetes::Reference::default(), registry, setup, world, advance)
}

/// Like [`record`], with the objects that `expect reconciled` requires.
pub fn record_against(
    reference: kubernetes::Reference,
    registry: &Registry,
    setup: &Setup<'_>,
    world: &mut dyn World,
    advance: &mut Advance<'_>,
) -> Observed {
    let mut runner = Runner::new(world, advance, setup);
    runner.kubernetes.reference = reference;
    let options = runner.options.clone();
    runner.supervisors.read_launcher = registry.read_launcher;
    let mut interpreter = Interpreter::new(*registry, setup.script);
    let (stop, executed) = match obstacles::obstacle(registry, setup.script, &options, runner.world)
    {
        Some(why) => (Some(Stop::Unsupported(why)), 0),
        None => execute(setup.script, &mut interpreter, &mut runner),
    };
    if let Some(Stop::Ended) = &stop
        && let Some(until) = options.until()
        && let Some(unfinished) = setup.script.statements().nth(executed)
    {
        let why = format!("did not finish: `until={}` ended the run", show_duration(until));
        runner.omissions.leave_out(unfinished, &why);
    }

    runner.execution.script_ended = stop.is_none().then(|| runner.world.now());
    if let Some(doubt) = runner.options.doubt().map(str::to_owned) {
        runner.omissions.add_doubt(&doubt);
    }
    shared_keys::point_out(&mut runner, setup.script, registry.vocabulary());

    let Interpreter { scheduled, workloads, mut plan, .. } = interpreter;
    plan.push_scheduled(scheduled.into_iter().map(Scheduled::unchanged));
    if matches!(stop, Some(Stop::Failed)) {
        plan.mark_stop();
    }
    let rest = &setup.script.steps()[executed..];
    let plan = plan.finish(setup, &options, rest);
    let policy = policy::of(setup.script, executed, &options);
    let stop = match (stop, first_skipped(setup.script, rest)) {
        (Some(Stop::Ended), Some(skipped)) => {
            Some(Stop::CutShort(format!("the run was ended before `{skipped}` was done")))
        }
        (stop, _) => stop,
    };
    let ending = shut_down(&mut runner, stop, rest, &policy);
    let internals = end_history(&mut runner);
    let avoided = workloads.workarounds(&mut runner);
    let execution = finish_execution(&mut runner, registry, ending);
    if runner.cluster.store().is_some() {
        // An application has served all requests, so none belongs in the members' history.
        runner.history.set_all_apart();
    }
    Observed {
        world: runner.world.name().to_owned(),
        trace_hash: runner.world.simulation().map(|simulation| simulation.trace_hash()),
        simulated_ns: runner.history.ended.0,
        operations: runner.history.operations.len() as u64,
        plan: plan.to_string(),
        policy,
        avoided,
        execution,
        history: runner.history,
        internals,
        ..Observed::of(setup.scenario, setup.seed)
    }
}

/// Executes a script. Returns why it stopped early, if it did, and how many statements it got
/// past. A failed expectation stops it only if the run fails fast, or after `UNMET_MAX` of them.
fn execute(
    script: &Script,
    interpreter: &mut Interpreter,
    runner: &mut Runner<'_>,
) -> (Option<Stop>, usize) {
    let steps = script.steps();
    let mut unmet = 0;
    for (executed, step) in steps.iter().enumerate() {
        let next = steps.get(executed + 1).map(|next| next.statement);
        let began = runner.world.now();
        runner.schedule.is_heal_next = next == Some(&Statement::Do(Action::Heal(None)));
        let Err(stop) = interpreter.execute(runner, step) else { continue };
        // The interpreter records the start time only of a statement that succeeds.
        runner.execution.statements.push(began);
        // A retry storm, in which an application keeps repeating a call that fails, always ends
        // the run. It is not the failure of a statement.
        if matches!(stop, Stop::Failed) && !runner.app_calls.has_stormed {
            match attribute_deviation(runner, script, &steps[..executed], step) {
                StepFailure::Allowed => {
                    interpreter.plan.push(step.statement.clone());
                    continue;
                }
                StepFailure::Unmet if unmet < UNMET_MAX && !runner.options.fails_fast() => {
                    if unmet == 0 {
                        interpreter.plan.mark_first_failure();
                    }
                    unmet += 1;
                    interpreter.plan.push(step.statement.clone());
                    continue;
                }
                StepFailure::Unmet | StepFailure::Fatal => {}
            }
        }
        let locate =
            |what: String| format!("{}`{}`: {what}", location_prefix(step), step.statement);
        let stop = match stop {
            // After a failed expectation, a statement may be impossible as a consequence, for
            // example because there is no leader. That is not a second failure.
            Stop::Harness(_) | Stop::Impossible(_) if unmet > 0 => Stop::Failed,
            Stop::Harness(what) => Stop::Harness(locate(what)),
            Stop::Impossible(what) => runner.unmet(Rule::ExpectPossible, locate(what)),
            stop => stop,
        };
        return (Some(stop), executed);
    }
    (None, steps.len())
}

/// What a failed statement means for the rest of the script.
enum StepFailure {
    /// The scenario allows the deviation, so the script continues.
    Allowed,
    /// An expectation has failed, but the later statements do not depend on it.
    Unmet,
    /// The later statements may depend on the one that has failed.
    Fatal,
}

/// Marks the latest deviation as that of `step`, which has just failed after the steps `earlier`.
fn attribute_deviation(
    runner: &mut Runner<'_>,
    script: &Script,
    earlier: &[Step<'_>],
    step: &Step<'_>,
) -> StepFailure {
    let Some(deviation) = runner.execution.deviations.last_mut() else { return StepFailure::Fatal };
    deviation.statement = label(earlier, step);
    // The rounds of a `repeat` have the same text, so the message needs the location.
    if step.round.is_some() && matches!(deviation.event, DeviationKind::Unmet(_)) {
        deviation.what.insert_str(0, &location_prefix(step));
    }
    let is_allowed = deviation.is_allowed(&policy::of(script, earlier.len(), &runner.options));
    match step.statement {
        Statement::Operation(_) | Statement::Expect(_) if is_allowed => StepFailure::Allowed,
        // A request without `; expect` prepares later lines, which need its success.
        Statement::Operation(request) if request.expect.is_empty() => StepFailure::Fatal,
        Statement::Operation(_) | Statement::Expect(_) => StepFailure::Unmet,
        _ => StepFailure::Fatal,
    }
}

/// A step's location as the beginning of a message. It is empty if the step has no location.
fn location_prefix(step: &Step<'_>) -> String {
    step.location().map(|location| format!("{location}: ")).unwrap_or_default()
}

/// The text of a step's statement. If earlier lines have the same text, a comment numbers this
/// occurrence.
fn label(earlier: &[Step<'_>], step: &Step<'_>) -> String {
    let alike = earlier.iter().filter(|other| other.statement == step.statement);
    let lines =
        BTreeSet::from_iter(alike.map(|other| other.number).filter(|number| *number < step.number));
    match lines.len() {
        0 => step.statement.to_string(),
        count => format!("{} # occurrence {}", step.statement, count + 1),
    }
}

/// The first statement, other than a wait, that a run skips by ending early. A branch (`from`)
/// skips none, because it only explores a few seconds of a run that was already executed in full.
fn first_skipped<'a>(script: &Script, rest: &[Step<'a>]) -> Option<&'a Statement> {
    let is_branch = script.has(|statement| matches!(statement, Statement::From(_)));
    if is_branch {
        return None;
    }
    rest.iter().map(|step| step.statement).find(|statement| {
        !is_for_judge(statement)
            && !matches!(statement, Statement::Run(_) | Statement::Wait(_) | Statement::WarmUp(_))
    })
}

/// Lets the operations in flight complete, unless the run has stopped with an error or at an
/// unsupported statement. Returns how the run ended. `rest` begins with the statement at which the
/// scenario stopped.
fn shut_down(
    runner: &mut Runner<'_>,
    stop: Option<Stop>,
    rest: &[Step<'_>],
    policy: &Policy,
) -> Ending {
    let settled = match stop {
        None => settle(runner)
            .and_then(|()| await_starts(runner))
            .and_then(|()| quiesce(runner, policy)),
        Some(Stop::Failed | Stop::Ended | Stop::CutShort(_)) => settle(runner),
        Some(Stop::Unsupported(_) | Stop::Impossible(_) | Stop::Harness(_) | Stop::App(_)) => {
            Ok(())
        }
    };
    // An error while the run settles takes the place of the original reason. A failure does not,
    // because it is recorded as a deviation, and neither does reaching the end of the run.
    let later = settled.err().filter(|error| !matches!(error, Stop::Failed | Stop::Ended));
    match later.or(stop) {
        None | Some(Stop::Ended) => Ending::Completed,
        // A storm leaves the later expectations unchecked, which the script must have accepted.
        Some(Stop::Failed) if runner.app_calls.has_stormed && runner.options.accepts_storms() => {
            Ending::Completed
        }
        Some(Stop::Failed) => {
            match rest.iter().skip(1).find(|step| !is_for_judge(step.statement)) {
                Some(next) => {
                    Ending::CutShort(format!("the run stopped before `{}`", next.statement))
                }
                None => Ending::Completed,
            }
        }
        // A run has not begun as long as no process was started.
        Some(Stop::Unsupported(why)) if !runner.cluster.has_started() => Ending::NotBegun(why),
        Some(Stop::Unsupported(why) | Stop::CutShort(why)) => Ending::CutShort(why),
        Some(Stop::Harness(what) | Stop::Impossible(what) | Stop::App(what)) => {
            Ending::HarnessError(what)
        }
    }
}

/// Completes the history with the end time, the faults that are still active, and the stacks of
/// members that should have exited. Then frees the members, so everything that reads them must come
/// before that. Returns what the world has observed inside the members.
fn end_history(runner: &mut Runner<'_>) -> Internals {
    runner.history.ended = runner.world.now();
    // A final `converge` has recorded its recovery period twice: in `healed` with `survivors`, and
    // in `quiet_periods`. The checkers read both, so the second copy is removed.
    let healed = runner.history.healed.filter(|_| !runner.history.survivors.is_empty());
    runner.history.quiet_periods.retain(|period| Some(period.healed) != healed);
    runner.history.unended = runner.cluster.faults.active_effects(runner.world);
    let mut internals =
        runner.world.simulation_mut().map(|simulation| simulation.internals()).unwrap_or_default();
    runner.world.conclude(&mut runner.history);
    for deviation in &mut runner.execution.deviations {
        if let DeviationKind::StillRunning(member) = deviation.event {
            deviation.stacks = runner.world.stacks(member);
        }
    }
    if let Some(external) = &mut runner.history.external {
        external.unanswered = runner.traffic.unanswered().into_iter().map(str::to_owned).collect();
    }
    runner.world.free_members();
    if internals.is_inferred {
        internals.flags = promises(&runner.history, &internals.ready);
    }
    internals
}

/// Completes the account of the scenario with the statements that had no effect, and with what the
/// run cannot show.
fn finish_execution(runner: &mut Runner<'_>, registry: &Registry, ending: Ending) -> Execution {
    note_idle_apps(runner);
    note_shortfalls(runner, registry);
    let mut omissions = std::mem::take(&mut runner.omissions);
    for member in runner.cluster.members.iter().filter(|member| member.launch.is_some()) {
        if let Some((flag, _)) = member.new_flags.first() {
            let why = format!(
                "had no effect, because {0} did not start again: add `restart {0}`",
                member.name
            );
            omissions.leave_out(&format!("flags {} {flag}=…", member.name), &why);
        }
    }
    for branch in runner.branches.drain(..) {
        omissions.leave_out(&Statement::From(branch), "was never reached: the run ended first");
    }
    for (member, action) in std::mem::take(&mut omissions.named_stalls) {
        let effects = runner.world.effect_counts(FaultTarget::Member(member));
        if effects.since(&EffectCounts::default(), FaultEffect::ThreadStalled) == 0 {
            omissions.leave_out(&action, "never happened");
        }
    }
    for (_, action) in std::mem::take(&mut omissions.interceptions) {
        omissions.leave_out(&action, "never happened: the controller made no such request");
    }
    let omissions = omissions.finish(&runner.traffic.unanswered());
    Execution { ending, omissions, ..std::mem::take(&mut runner.execution) }
}

/// Reports the workloads that have made far fewer requests than their rates ask for. Each client
/// waits for its responses, so a shortfall is expected during faults or before the first election.
/// It is then listed only among the things that were not checked.
fn note_shortfalls(runner: &mut Runner<'_>, registry: &Registry) {
    /// A smaller shortfall can be due to chance.
    const MISSING_MIN: u64 = 20;
    let requests = || {
        runner
            .history
            .operations
            .iter()
            .filter(|operation| !matches!(operation.call, Call::Watch(_)))
    };
    // Clients are held up until the first election. That phase is over when every request that was
    // sent before the first linearizable success has completed.
    let first_success = requests()
        .find(|request| request.call.is_linearizable() && request.has_succeeded())
        .map_or(Time::NEVER, |request| request.completed);
    let started = requests()
        .take_while(|request| request.invoked < first_success)
        .map(|request| request.completed)
        .fold(first_success, Time::max);
    let has_faults = runner.history.facts().disturbances().next().is_some();
    for Demand { kind, made, asked, asked_after_start } in runner.traffic.demands(started) {
        let what = format!(
            "made only {made} of {asked} requests, because each client waits for a response \
             before it sends again"
        );
        // If more than half of the requests are missing although no fault has slowed the cluster,
        // the scenario has too few clients, which is an omission. If more than a tenth are
        // missing, the report only says that the full rate was not tested.
        if made + MISSING_MIN.max(asked_after_start / 2) < asked_after_start && !has_faults {
            let parameters = registry.workload(&kind).map_or_default(|(entry, _)| entry.parameters);
            let has_writers = parameters.iter().any(|parameter| parameter.name == "writers");
            let senders = if has_writers { "writers" } else { "clients" };
            let why = format!("{what}: raise `{senders}=`");
            runner.omissions.add(OmissionKind::NoLoad, &format!("workload {kind}"), &why);
        } else if made + MISSING_MIN.max(asked / 10) < asked {
            runner.execution.limits.push(Unchecked::new(
                Reason::NotReached,
                format!("the full rate: `workload {kind}` {what}"),
            ));
        }
    }
}
