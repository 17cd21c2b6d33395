//! Does one run: creates its world, runs its scenario there, and gives the record to the checkers.
//!
//! A [`Job`] here is that one run, and not a whole command as outside of the engine. A profile
//! is a template from which each seed generates a scenario, and a [`Swarm`] is the generator.
#![allow(clippy::disallowed_types, reason = "a budget is real time, outside of the runs")]
#![allow(clippy::disallowed_methods, reason = "it waits for the judge, after the run")]

use std::borrow::Cow;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::thread;
use std::time::{Duration, Instant};

use detcd_os::usage::thread_cpu_time;
use detsim::run::{self, Registry, Setup};
use detsim::swarm::apps::{AppSwarm, Baseline};
use detsim::swarm::{Drawn, Swarm};
use detsim::world::{Simulation, World, WorldError, WorldEvent};
use detsim_deployment::read_launcher;
use detsim_record::words::panic_message;
use detsim_record::{Finding, Rule, RunRecord, Time, Verdict};

use crate::engine::library::{Form, Loaded};
use crate::engine::worlds::Choice;
use crate::engine::{Usage, binary, header, interrupt, memory, workers};

/// After each such interval of simulated time, a run reports its progress and may be abandoned.
/// Doing that only at events would not suffice, because members can work for long without one.
const STEP: Duration = Duration::from_millis(100);
/// A run checks how much memory is left after this many events.
const EVENTS_PER_MEMORY_CHECK: u64 = 4_096;
/// From this many operations and watch responses on, the checkers may need seconds, so a signal
/// must be able to interrupt them.
const LONG_HISTORY: usize = 20_000;
/// The real time between two checks of a run's limits. Reading the CPU time of servers is too slow
/// for every step.
const LIMIT_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The real time between two checks of whether the checkers have finished or a signal has arrived.
const JUDGE_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The reason of a run that a signal or a supervisor has ended early.
const ABANDONED: &str = "the run was abandoned";

/// One run to do. If a signal arrives, it is abandoned: it is undecided, and is not checked.
#[derive(Clone, Copy, Debug)]
pub struct Job<'a> {
    /// The scenario to run.
    pub scenario: &'a Loaded,
    /// The seed of all random choices.
    pub seed: u64,
}

/// What to keep of a run beside its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// Only the record is kept.
    Nothing,
    /// The trace is kept too, with one line for each event.
    Trace,
}

/// Resolves a scenario's random choices for one seed. For a profile or a deployment, it generates
/// the seed's script.
///
/// # Errors
///
/// If a script must be generated, and the world cannot be created to learn its capabilities.
pub fn draw<'a>(
    choice: &Choice,
    scenario: &'a Loaded,
    seed: u64,
) -> Result<Cow<'a, Loaded>, Usage> {
    let script = match &scenario.form {
        Form::Fixed | Form::Drawn => return Ok(Cow::Borrowed(scenario)),
        Form::Choices(template) => template.of_seed(seed),
        Form::Profile(_) | Form::Cluster(_) => {
            draw_with(&choice.of(&scenario.name).swarm()?, choice, scenario, seed).script
        }
    };
    Ok(Cow::Owned(scenario.drawn(script)))
}

/// Returns the script that a seed runs for a scenario. For a profile or a deployment, `swarm`
/// generates the script. For any other scenario, the result lists no features and no profiles.
pub fn draw_with(swarm: &Swarm, choice: &Choice, scenario: &Loaded, seed: u64) -> Drawn {
    let script = match &scenario.form {
        Form::Fixed | Form::Drawn => scenario.script.clone(),
        Form::Choices(template) => template.of_seed(seed),
        Form::Cluster(cluster) => return swarm.draw_for(cluster, seed),
        Form::Profile(profile) => {
            let apps = AppSwarm { swarm, profile, vocabulary: scenario.registry.vocabulary() };
            return match baseline(swarm, choice, scenario) {
                Some(baseline) => apps.draw(baseline, seed),
                None => swarm.draw_around(profile, seed),
            };
        }
    };
    Drawn { script, features: Vec::new(), profiles: Vec::new() }
}

/// What a profile's applications do without faults. `None` unless the scenario is a profile with
/// applications. The first call for a profile runs the applications, and caches the result.
pub fn baseline<'a>(swarm: &Swarm, choice: &Choice, scenario: &'a Loaded) -> Option<&'a Baseline> {
    let Form::Profile(profile) = &scenario.form else { return None };
    let registry = scenario.registry;
    let choice = choice.of(&scenario.name);
    let apps = AppSwarm { swarm, profile, vocabulary: registry.vocabulary() };
    Some(profile.baseline.as_ref()?.get_or_init(|| {
        apps.learn(|script, seed| {
            run_in(choice, &Loaded::generated(script.clone(), registry), seed)
        })
    }))
}

/// Does one run in the loop world.
pub fn simulate(scenario: &Loaded, seed: u64) -> RunRecord {
    run_in(&Choice::default(), scenario, seed)
}

/// Does one run in a world.
pub fn run_in(choice: &Choice, scenario: &Loaded, seed: u64) -> RunRecord {
    run_one(&Job { scenario, seed }, choice, Keep::Nothing).0
}

/// Runs a job in a fresh world and measures its CPU time. Returns the record and the lines of the
/// trace, which are empty unless `keep` asks for them and the world is simulated.
pub fn run_one(job: &Job<'_>, choice: &Choice, keep: Keep) -> (RunRecord, Vec<String>) {
    inspect(job, choice, keep, |simulation, _| simulation.trace())
}

/// Like [`run_one`], but calls `look` after the run and returns its result. `look` gets the
/// simulation and the number of members. The result is the default value if the world is not
/// simulated or cannot be created, or if the harness panics.
pub fn inspect<T: Default>(
    job: &Job<'_>,
    choice: &Choice,
    keep: Keep,
    look: impl FnOnce(&dyn Simulation, usize) -> T,
) -> (RunRecord, T) {
    // Under `detsim serve`, Ctrl-C is the normal end. The world then ends the run itself, so that
    // the history is still checked.
    let may_continue = |_: &dyn World| choice.has_audience() || !interrupt::is_requested();
    execute(job, choice, keep, &mut in_steps(may_continue), look)
}

/// A function that the runner calls instead of [`World::advance`]. It returns `None` to abandon the
/// run.
pub(crate) type Supervisor<'a> = dyn FnMut(&mut dyn World, Time) -> Option<WorldEvent> + 'a;

/// Runs a job under a supervisor. If the supervisor abandons the run, the run is undecided and is
/// not checked.
pub(crate) fn supervise(
    job: &Job<'_>,
    choice: &Choice,
    supervisor: &mut Supervisor<'_>,
) -> RunRecord {
    execute(job, choice, Keep::Nothing, supervisor, |_, _| ()).0
}

/// Runs a job, but abandons it at a deadline, or when it has used this much CPU time. Both limits
/// are checked only between steps of simulated time, and do not apply to the checkers.
pub fn run_within(
    job: &Job<'_>,
    choice: &Choice,
    deadline: Option<Instant>,
    cpu_time: Duration,
) -> RunRecord {
    let began = thread_cpu_time();
    let mut last_check = Instant::now();
    let may_continue = |world: &dyn World| {
        if last_check.elapsed() < LIMIT_CHECK_INTERVAL {
            return true;
        }
        last_check = Instant::now();
        let guests = world.simulation().map_or(Duration::ZERO, Simulation::guest_cpu_time);
        let used = thread_cpu_time() - began + guests;
        used <= cpu_time && !workers::is_past(deadline) && !interrupt::is_requested()
    };
    supervise(job, choice, &mut in_steps(may_continue))
}

/// Returns a [`Supervisor`] that calls `may_continue` after each [`STEP`]. The runner sees the same
/// events as without these pauses.
pub(crate) fn in_steps(
    mut may_continue: impl FnMut(&dyn World) -> bool,
) -> impl FnMut(&mut dyn World, Time) -> Option<WorldEvent> {
    let mut pause = Time::ZERO.after(STEP);
    move |world, until| loop {
        if until <= pause {
            return Some(world.advance(until));
        }
        match world.advance(pause) {
            WorldEvent::Reached if may_continue(world) => {}
            WorldEvent::Reached => return None,
            event => return Some(event),
        }
        workers::report_time(world.now());
        pause = world.now().after(STEP);
    }
}

/// Does a run and returns its record, even if the world cannot be created or the harness panics.
fn execute<T: Default>(
    job: &Job<'_>,
    choice: &Choice,
    keep: Keep,
    supervisor: &mut Supervisor<'_>,
    look: impl FnOnce(&dyn Simulation, usize) -> T,
) -> (RunRecord, T) {
    let choice = choice.of(&job.scenario.name);
    let drawn = draw(choice, job.scenario, job.seed);
    // If no script can be drawn, the record of that failure shows the scenario's sample script.
    let script = &*choice.criteria.apply(&drawn.as_deref().unwrap_or(job.scenario).script);
    let setup = Setup { scenario: &job.scenario.name, script, seed: job.seed };
    let began = thread_cpu_time();
    // The world is kept outside the closure, so that the members' logs and files survive a panic of
    // the harness.
    let mut created_world = None;
    let caught = catch_unwind(AssertUnwindSafe(|| {
        let scenario = drawn.as_ref().map_err(|Usage(what)| WorldError::Harness(what.clone()))?;
        let world = created_world.insert(choice.make(scenario, job.seed)?);
        if keep == Keep::Trace
            && let Some(simulation) = world.simulation_mut()
        {
            simulation.keep_trace();
        }
        let record =
            run_and_check(job.scenario.registry, &setup, choice, world.as_mut(), supervisor);
        let seen = world.simulation().map(|simulation| look(simulation, world.members().len()));
        Ok((record, seen.unwrap_or_default()))
    }));
    let outcome = caught.unwrap_or_else(|panic| {
        Err(WorldError::Harness(format!("the harness panicked: {}", panic_message(&*panic))))
    });
    let (mut record, seen) =
        outcome.unwrap_or_else(|error| (record_of_error(&setup, error), T::default()));
    interrupt::wait_if_signalled(&record);
    let mut guest_cpu_time = Duration::ZERO;
    if let Some(mut world) = created_world {
        record.evidence = world.evidence();
        if record.history.members.is_empty() {
            record.history.members = world.members().to_vec();
        }
        guest_cpu_time = world.simulation().map_or(Duration::ZERO, Simulation::guest_cpu_time);
    }
    record.cpu_ns += (thread_cpu_time().saturating_sub(began) + guest_cpu_time).as_nanos() as u64;
    if let Some(caveat) = job.scenario.caveat {
        caveat.apply(&mut record);
    }
    add_provenance(&mut record, job.scenario, choice);
    (record, seen)
}

/// Records which build, world and files a run came from, in the record and in its plan's header.
fn add_provenance(record: &mut RunRecord, scenario: &Loaded, choice: &Choice) {
    record.remarks.extend(remarks_on_setup(scenario, choice, record));
    record.recorded_by = Some(binary::build());
    record.binary = binary::digest().to_owned();
    choice.kind().name.clone_into(&mut record.world);
    record.environment = choice.environment().cloned();
    record.plan = header::of_run(&record.plan, record);
}

/// Returns remarks on how a run's world and files differ from those that its scenario names. They
/// are added to the remarks of the checkers.
pub fn remarks_on_setup(scenario: &Loaded, choice: &Choice, record: &RunRecord) -> Vec<String> {
    let files = header::files(&scenario.story).zip(record.evidence.files.as_deref());
    let changed = files.filter(|(then, now)| then != now).map(|(then, now)| {
        format!(
            "the files that the applications read ({now}) differ from those that they read when \
             the plan was recorded ({then}); to carry the original files, use `--bundle` with \
             `--with-files`"
        )
    });
    choice.replacement.iter().cloned().chain(changed).collect()
}

/// Runs the scenario in `world`, and then checks the record. The run is undecided if the supervisor
/// abandons it, memory runs short, or a signal interrupts the checkers.
fn run_and_check(
    registry: Registry,
    setup: &Setup<'_>,
    choice: &Choice,
    world: &mut dyn World,
    supervisor: &mut Supervisor<'_>,
) -> RunRecord {
    let mut abandoned_because = None;
    let mut events = 0u64;
    let registry = registry.with_launchers(read_launcher);
    let mut record = run::record(&registry, setup, world, &mut |world, until| {
        events += 1;
        if events.is_multiple_of(EVENTS_PER_MEMORY_CHECK)
            && let Some(why) = memory::shortage()
        {
            abandoned_because = Some(why);
        } else if let Some(event) = supervisor(world, until) {
            return event;
        }
        let reason = abandoned_because.get_or_insert_with(|| ABANDONED.to_owned());
        WorldEvent::Failed(WorldError::Harness(reason.clone()))
    });
    // The checkers need this to recognize a custom build of etcd, and `add_provenance` sets it only
    // after they have run.
    record.environment = choice.environment().cloned();
    if let Some(reason) = abandoned_because {
        if memory::shortage().is_some() {
            // The history may be too large to be written.
            record = RunRecord { plan: record.plan, ..empty_record(setup) };
        }
        return RunRecord { verdict: Verdict::Undecided, reason, ..record };
    }
    let length = record.history.operations.len() + record.history.watched.len();
    // Under `detsim serve`, a signal is the normal end of the run, and must not prevent its check.
    if length < LONG_HISTORY || choice.has_audience() {
        return run::judge(&registry, record);
    }
    judge_until_interrupted(registry, record).unwrap_or_else(|| RunRecord {
        verdict: Verdict::Undecided,
        reason: ABANDONED.to_owned(),
        ..empty_record(setup)
    })
}

/// Runs the checkers, and returns `None` if a signal arrives first. They cannot be cancelled, so
/// they run on a thread of their own, which is then left behind.
fn judge_until_interrupted(registry: Registry, record: RunRecord) -> Option<RunRecord> {
    let judge = thread::spawn(move || {
        let checked = run::judge(&registry, record);
        // The caller adds the CPU time of its own thread.
        RunRecord { cpu_ns: thread_cpu_time().as_nanos() as u64, ..checked }
    });
    while !judge.is_finished() {
        if interrupt::is_requested() {
            return None;
        }
        thread::sleep(JUDGE_POLL_INTERVAL);
    }
    Some(judge.join().unwrap_or_else(|panic| resume_unwind(panic)))
}

/// The record of a run that its world does not support, or in which the harness itself failed.
fn record_of_error(setup: &Setup<'_>, error: WorldError) -> RunRecord {
    let WorldError::Harness(what) = error else {
        return RunRecord {
            verdict: Verdict::Skipped,
            reason: error.to_string(),
            ..empty_record(setup)
        };
    };
    let finding = Finding::of(Rule::HarnessBroken, what, Time::ZERO);
    RunRecord {
        verdict: Verdict::Harness,
        signature: finding.signature(),
        findings: vec![finding],
        ..empty_record(setup)
    }
}

/// A record with nothing but the script.
fn empty_record(setup: &Setup<'_>) -> RunRecord {
    RunRecord { plan: setup.script.to_string(), ..RunRecord::of(setup.scenario, setup.seed) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_abandoned_at_its_deadline_and_at_its_limit_of_cpu_time() {
        let text = "cluster n1\nstart all\nworkload register\nrun 1000h\ncheck all";
        let job = Job {
            scenario: &Loaded::read("long", text, Registry::BUILT_IN).expect("legal"),
            seed: 1,
        };
        for (deadline, cpu_time) in [(Some(Instant::now()), Duration::MAX), (None, Duration::ZERO)]
        {
            let record = run_within(&job, &Choice::default(), deadline, cpu_time);
            assert_eq!(
                (record.verdict, &*record.reason),
                (Verdict::Undecided, "the run was abandoned")
            );
        }
    }
}
