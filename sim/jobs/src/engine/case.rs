//! Does one run: creates its world, runs its scenario there, and gives what it observed to the judge.
//!
//! A profile is a template from which each seed generates a scenario, and a [`Swarm`] is the
//! generator.
#![allow(clippy::disallowed_types, reason = "a budget is real time, outside of the runs")]
#![allow(clippy::disallowed_methods, reason = "it waits for the judge, after the run")]

use std::borrow::Cow;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::LazyLock;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use detcd_os::usage::thread_cpu_time;
use detsim::run::kubernetes::{Reference, WithoutFaults};
use detsim::run::{self, Registry, Setup};
use detsim::swarm::apps::{AppSwarm, Baseline};
use detsim::swarm::{Drawn, Swarm};
use detsim::world::{Simulation, World, WorldError, WorldEvent};
use detsim_deployment::read_launcher;
use detsim_outcomes::run_summary::RunSummary;
use detsim_record::words::panic_message;
use detsim_record::{Ending, Observed, RunRecord, Time};

use crate::engine::library::{Form, Loaded};
use crate::engine::worlds::Choice;
use crate::engine::{Usage, binary, budget, header, interrupt, memory, workers};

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
/// The reason of a run that a signal or a [`Probe`] has ended early.
const ABANDONED: &str = "the run was abandoned";

/// One run to do. If a signal arrives or the command's budget ends, it is abandoned: it is undecided,
/// and is not checked.
#[derive(Clone, Copy, Debug)]
pub struct Case<'a> {
    /// The scenario to run.
    pub scenario: &'a Loaded,
    /// The seed of all random choices.
    pub seed: u64,
    /// The world, or the worlds of several scenarios.
    pub choice: &'a Choice,
}

/// What a caller does during a run, besides waiting for it. None of it changes the run's events.
#[derive(Default)]
pub struct Probe<'a> {
    /// Gets a line for each event, if the world is simulated.
    pub trace: Option<&'a mut Vec<String>>,
    /// The run is abandoned at this moment. The checkers have no limit.
    pub deadline: Option<Instant>,
    /// The run is abandoned when it has used this much CPU time.
    pub cpu_time: Option<Duration>,
    /// Is called when the run reaches a time, and returns whether the run should go on.
    pub stop: Option<(Time, &'a mut Look<'a, bool>)>,
    /// Is called when the run has ended, unless its world could not be created.
    pub at_end: Option<&'a mut Look<'a, ()>>,
}

/// A function that looks at a run's world.
pub type Look<'a, T> = dyn FnMut(&mut dyn World) -> T + 'a;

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
        Form::Profile(_) | Form::Cluster(..) => {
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
        Form::Cluster(cluster, _) => return swarm.draw_for(cluster, seed),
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
            Case { scenario: &Loaded::generated(script.clone(), registry), seed, choice }.run()
        })
    }))
}

impl<'a> Case<'a> {
    /// A run in the loop world, with the default criteria.
    pub fn in_loop(scenario: &'a Loaded, seed: u64) -> Case<'a> {
        static LOOP: LazyLock<Choice> = LazyLock::new(Choice::default);
        Case { scenario, seed, choice: &LOOP }
    }

    /// The world of this case's scenario.
    pub fn world(&self) -> &'a Choice {
        self.choice.of(&self.scenario.name)
    }

    /// Does the run in a fresh world, judges it, and measures its CPU time. There is a record even
    /// if the world cannot be created or the harness panics.
    pub fn run(&self) -> RunRecord {
        self.run_with(Probe::default())
    }

    /// Like [`Case::run`], with a probe.
    pub fn run_with(&self, probe: Probe<'_>) -> RunRecord {
        let choice = self.world();
        let drawn = draw(choice, self.scenario, self.seed);
        // If no script can be drawn, the record of that failure shows the scenario's sample script.
        let script = &*choice.amend(&drawn.as_deref().unwrap_or(self.scenario).script);
        let setup = Setup { scenario: &self.scenario.name, script, seed: self.seed };
        let reference = self.reference(script);
        let began = thread_cpu_time();
        // The world is kept outside the closure, so that the members' logs and files survive a
        // panic of the harness.
        let mut world = None;
        let mut observed = or_broken(&setup, || {
            let scenario = match &drawn {
                Ok(scenario) => scenario,
                Err(Usage(what)) => return unobserved(&setup, Ending::Broken(what.clone())),
            };
            if budget::cuts() {
                return unobserved(&setup, Ending::Abandoned(budget::SPENT.to_owned()));
            }
            match choice.make(scenario, self.seed) {
                Ok(made) => self.observe(&setup, reference, world.insert(made).as_mut(), probe),
                Err(WorldError::Harness(what)) => unobserved(&setup, Ending::Broken(what)),
                Err(error) => unobserved(&setup, Ending::NotBegun(error.to_string())),
            }
        })
        .unwrap_or_else(|broken| *broken);
        let evidence = world.as_mut().map(|world| world.evidence()).unwrap_or_default();
        self.add_circumstances(&mut observed, evidence.files.as_deref());
        let mut record = self.judge(&setup, observed);
        record.evidence = evidence;
        if record.primary().is_some() {
            record.evidence.suspects = header::suspects(&self.scenario.story, choice.environment());
        }
        let mut guest_cpu_time = Duration::ZERO;
        if let Some(world) = world {
            if record.history.members.is_empty() {
                record.history.members = world.members().to_vec();
            }
            guest_cpu_time = world.simulation().map_or(Duration::ZERO, Simulation::guest_cpu_time);
        }
        record.cpu_ns +=
            (thread_cpu_time().saturating_sub(began) + guest_cpu_time).as_nanos() as u64;
        record.plan = header::of_run(&record.plan, &record);
        interrupt::wait_if_signalled(&record);
        record
    }

    /// What `expect reconciled` requires in this case's `script`. The first case that needs the two runs
    /// without faults makes them.
    fn reference(&self, script: &detsim::language::Script) -> Reference {
        let Some(without_faults) = WithoutFaults::of(script) else { return Reference::default() };
        let choice = &self.world().for_references();
        if let Some(known) =
            workers::lock(&choice.learned).iter().find_map(|it| without_faults.reference(it))
        {
            return known;
        }
        let mut seeds = 1..;
        let runs: [RunRecord; 2] = without_faults.scripts().map(|script| {
            let scenario = &Loaded::generated(script, self.scenario.registry);
            Case { scenario, seed: seeds.next().expect("it has no end"), choice }.run()
        });
        let failed = runs.iter().find(|run| !run.verdict.is_green());
        let why = |run| {
            format!("a run without faults has not passed: {}", RunSummary::of(run).explanation)
        };
        let learned = without_faults.learn([&runs[0].observed, &runs[1].observed], failed.map(why));
        let reference = without_faults.reference(&learned).expect("they are its own runs");
        if !runs.iter().any(|run| matches!(run.execution.ending, Ending::Abandoned(_))) {
            workers::lock(&choice.learned).push(learned);
        }
        reference
    }

    /// Runs the scenario in `world`. The run is abandoned if the probe or a signal asks for that, or
    /// if memory runs short.
    fn observe(
        &self,
        setup: &Setup<'_>,
        reference: Reference,
        world: &mut dyn World,
        mut probe: Probe<'_>,
    ) -> Observed {
        if let Some(simulation) = world.simulation_mut().filter(|_| probe.trace.is_some()) {
            simulation.keep_trace();
        }
        let registry = self.scenario.registry.with_launchers(read_launcher);
        let mut pace = Pace::new(&probe, self.world().has_audience());
        let mut abandoned_because = None;
        let mut events = 0u64;
        let observed =
            run::record_against(reference, &registry, setup, world, &mut |world, until| {
                events += 1;
                if events.is_multiple_of(EVENTS_PER_MEMORY_CHECK)
                    && let Some(why) = memory::shortage()
                {
                    abandoned_because = Some(why);
                } else if let Some(event) = pace.advance_past(&mut probe.stop, world, until) {
                    return event;
                }
                let reason = abandoned_because.get_or_insert_with(why_abandoned);
                WorldEvent::Failed(WorldError::Harness(reason.clone()))
            });
        if let Some((trace, simulation)) = probe.trace.zip(world.simulation()) {
            *trace = simulation.trace();
        }
        if let Some(look) = probe.at_end {
            look(world);
        }
        match abandoned_because {
            None => observed,
            // The history may be too large to be written.
            Some(why) if memory::shortage().is_some() => {
                Observed { plan: observed.plan, ..unobserved(setup, Ending::Abandoned(why)) }
            }
            Some(why) => observed.ended(Ending::Abandoned(why)),
        }
    }

    /// Records which build and world a run came from, and how they differ from what its scenario
    /// names. `files` is the checksum of the files that the run has read.
    fn add_circumstances(&self, observed: &mut Observed, files: Option<&str>) {
        let choice = self.world();
        observed.recorded_by = Some(binary::build());
        binary::digest().clone_into(&mut observed.binary);
        choice.kind().name.clone_into(&mut observed.world);
        observed.environment = choice.environment().cloned();
        observed.policy.caveat.clone_from(&self.scenario.caveat);
        let files = header::files(&self.scenario.story).zip(files);
        let changed = files.filter(|(then, now)| then != now).map(|(then, now)| {
            detsim_record::Remark::OtherFiles { recorded: then.to_string(), used: now.to_string() }
        });
        observed.execution.substitutions.extend(choice.replacement.iter().cloned().chain(changed));
    }

    /// Judges a run. If a checker panics or a signal interrupts them, that becomes its ending.
    fn judge(&self, setup: &Setup<'_>, observed: Observed) -> RunRecord {
        let registry = self.scenario.registry;
        let length = observed.history.operations.len() + observed.history.watched.len();
        // Under `detsim serve`, a signal is the normal end of the run, and must not prevent its
        // check.
        // The search for a linearization can take minutes in a short history too, which a budget must end.
        let is_quick =
            (length < LONG_HISTORY && budget::left().is_none()) || self.world().has_audience();
        let judged = or_broken(setup, || {
            if is_quick {
                Some(run::judge(&registry, observed))
            } else {
                judge_until_interrupted(registry, observed)
            }
        });
        let mut unjudged = match judged {
            Ok(Some(record)) => return record,
            Ok(None) => unobserved(setup, Ending::Abandoned(why_abandoned())),
            Err(broken) => *broken,
        };
        self.add_circumstances(&mut unjudged, None);
        run::judge(&registry, unjudged)
    }
}

/// Advances a world in steps, between which a run can be abandoned. The runner sees the same events
/// as without these pauses.
struct Pace {
    next_pause: Time,
    deadline: Option<Instant>,
    cpu_time: Option<Duration>,
    /// Under `detsim serve`, Ctrl-C is the normal end. The world then ends the run itself, so that
    /// the history is still checked.
    ignores_signals: bool,
    cpu_time_before: Duration,
    last_check: Instant,
}

impl Pace {
    fn new(&Probe { deadline, cpu_time, .. }: &Probe<'_>, ignores_signals: bool) -> Pace {
        Pace {
            next_pause: Time::ZERO.after(STEP),
            deadline,
            cpu_time,
            ignores_signals,
            cpu_time_before: thread_cpu_time(),
            last_check: Instant::now(),
        }
    }

    /// Like [`Pace::advance`], but also makes the `stop` if its time comes.
    fn advance_past(
        &mut self,
        stop: &mut Option<(Time, &mut Look<'_, bool>)>,
        world: &mut dyn World,
        until: Time,
    ) -> Option<WorldEvent> {
        let next = stop.as_ref().map_or(until, |(at, _)| until.min(*at));
        let event = self.advance(world, next)?;
        if let Some((_, look)) = stop.take_if(|(at, _)| world.now() >= *at)
            && !look(world)
        {
            return None;
        }
        // The runner must not see the extra stop.
        if next < until && event == WorldEvent::Reached {
            return self.advance(world, until);
        }
        Some(event)
    }

    /// Returns the world's next event, or `None` to abandon the run.
    fn advance(&mut self, world: &mut dyn World, until: Time) -> Option<WorldEvent> {
        while until > self.next_pause {
            match world.advance(self.next_pause) {
                WorldEvent::Reached if self.may_continue(world) => {}
                WorldEvent::Reached => return None,
                event => return Some(event),
            }
            workers::report_time(world.now());
            self.next_pause = world.now().after(STEP);
        }
        Some(world.advance(until))
    }

    fn may_continue(&mut self, world: &dyn World) -> bool {
        if budget::cuts() {
            return false;
        }
        let has_limit = self.deadline.is_some() || self.cpu_time.is_some();
        if has_limit && self.last_check.elapsed() >= LIMIT_CHECK_INTERVAL {
            self.last_check = Instant::now();
            let guests = world.simulation().map_or(Duration::ZERO, Simulation::guest_cpu_time);
            let used = thread_cpu_time() - self.cpu_time_before + guests;
            if self.cpu_time.is_some_and(|limit| used > limit) || workers::is_past(self.deadline) {
                return false;
            }
        }
        self.ignores_signals || !interrupt::is_requested()
    }
}

fn why_abandoned() -> String {
    if budget::is_spent() { budget::SPENT } else { ABANDONED }.to_owned()
}

/// Runs the checkers, and returns `None` if a signal or the end of the budget comes first. They
/// cannot be cancelled, so they run on a thread of their own, which is then left behind.
fn judge_until_interrupted(registry: Registry, observed: Observed) -> Option<RunRecord> {
    let (finished, waiting) = mpsc::channel::<()>();
    let judge = thread::spawn(move || {
        // The channel closes when this thread ends, also in a panic.
        let _finished = finished;
        let mut record = run::judge(&registry, observed);
        // The caller adds the CPU time of its own thread.
        record.cpu_ns = thread_cpu_time().as_nanos() as u64;
        record
    });
    while waiting.recv_timeout(JUDGE_POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        if interrupt::is_requested() || budget::cuts() {
            return None;
        }
    }
    Some(judge.join().unwrap_or_else(|panic| resume_unwind(panic)))
}

/// Does some work of the harness. If that panics, the error is a run that says so.
fn or_broken<T>(setup: &Setup<'_>, work: impl FnOnce() -> T) -> Result<T, Box<Observed>> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|panic| {
        let what = format!("the harness panicked: {}", panic_message(&*panic));
        Box::new(unobserved(setup, Ending::Broken(what)))
    })
}

/// A run with nothing but its script and its ending.
fn unobserved(setup: &Setup<'_>, ending: Ending) -> Observed {
    Observed { plan: setup.script.to_string(), ..Observed::of(setup.scenario, setup.seed) }
        .ended(ending)
}

#[cfg(test)]
mod tests {
    use detsim_record::Verdict;

    use super::*;

    #[test]
    fn a_budget_ends_the_check_of_a_short_history() {
        let never_ends = |history: &detsim_record::History, _: Option<&_>, _: &mut _| {
            while !history.operations.is_empty() {
                thread::park();
            }
        };
        let registry = Registry::BUILT_IN.with_checker("slow", never_ends).unwrap();
        let scenario = Loaded::read("short", "cluster n1\nstart all\nput k v", registry).unwrap();
        let _budget = budget::begin(Some(Duration::ZERO));
        let record = Case::in_loop(&scenario, 1).run();
        assert_eq!((record.verdict, &*record.reason), (Verdict::Undecided, budget::SPENT));
    }

    #[test]
    fn a_run_is_abandoned_at_its_deadline_and_at_its_limit_of_cpu_time() {
        let text = "cluster n1\nstart all\nworkload register\nrun 1000h\ncheck all";
        let scenario = Loaded::read("long", text, Registry::BUILT_IN).expect("legal");
        for (deadline, cpu_time) in [(Some(Instant::now()), None), (None, Some(Duration::ZERO))] {
            let probe = Probe { deadline, cpu_time, ..Probe::default() };
            let record = Case::in_loop(&scenario, 1).run_with(probe);
            assert_eq!(
                (record.verdict, &*record.reason),
                (Verdict::Undecided, "the run was abandoned")
            );
        }
    }
}
