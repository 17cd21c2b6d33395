//! Runs scenarios and seeds in parallel from a shared queue, each run on one thread. Jobs are
//! ordered by seed, so that every scenario runs once before any runs again.
#![allow(clippy::disallowed_types, reason = "a budget is real time, outside of the runs")]

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use detcd_os::usage::thread_cpu_time;
use detsim_record::{Finding, RunRecord, Severity, Time, Verdict};

use crate::interrupt::Interrupt;
use crate::library::{Loaded, registry};
use crate::progress::{self, Goal, Progress};
use crate::seeds::Seeds;
use crate::worlds::Choice;
use crate::{Usage, binary, header, pool};
use detsim::run::{self, Setup};
use detsim::world::{Simulation, World, WorldError, WorldEvent};

/// One run to do.
#[derive(Clone, Copy, Debug)]
pub struct Job<'a> {
    /// The scenario.
    pub scenario: &'a Loaded,
    /// The seed.
    pub seed: u64,
}

/// A scenario with its seeds.
#[derive(Clone, Copy, Debug)]
pub struct Series<'a> {
    /// The scenario.
    pub scenario: &'a Loaded,
    /// The seeds.
    pub seeds: Seeds,
}

/// Runs to do.
#[derive(Debug)]
pub struct Campaign<'a> {
    /// What is run.
    pub series: Vec<Series<'a>>,
    /// No run starts after this time, except each scenario's first.
    pub budget: Option<Duration>,
    /// The number of parallel runs.
    pub threads: usize,
    /// The world to run in.
    pub choice: Choice,
}

/// What to keep of a run beside its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// Nothing.
    Nothing,
    /// A line for each event.
    Trace,
}

impl<'a> Campaign<'a> {
    /// The number of runs; `None` if unbounded.
    pub fn count(&self) -> Option<u64> {
        let add = |sum: u64, series: &Series<'_>| Some(sum.saturating_add(series.seeds.count()?));
        self.series.iter().try_fold(0, add)
    }

    /// Runs `work` on all jobs in parallel, passing each result to `finished` as it arrives. Stops
    /// early on an interrupt, which the return value reports.
    ///
    /// # Errors
    ///
    /// If the signal handlers cannot be installed.
    pub fn each<T: Send>(
        &self,
        work: impl Fn(&Job<'a>) -> T + Sync,
        finished: &mut dyn FnMut(&Job<'a>, T, &mut Progress),
    ) -> Result<Interrupt, Usage> {
        let interrupt = Interrupt::catch()?;
        let goal = Goal { runs: self.count(), time: self.budget, least: self.series.len() as u64 };
        let work = |job: Job<'a>| (job, work(&job));
        let jobs = self.within(pool::deadline(self.budget));
        progress::follow(
            (self.threads, None),
            goal,
            &interrupt,
            jobs,
            work,
            &mut |done, progress| {
                let (job, result) = done;
                finished(&job, result, progress);
            },
        );
        Ok(interrupt)
    }

    /// Yields jobs until the deadline, and each scenario's first job regardless.
    fn within(&self, deadline: Option<Instant>) -> impl Iterator<Item = Job<'a>> + Send {
        let is_in_time = move || deadline.is_none_or(|deadline| Instant::now() < deadline);
        let jobs = self.jobs().take_while(move |(round, _)| *round == 0 || is_in_time());
        jobs.map(|(_, job)| job)
    }

    /// All jobs, seed by seed, each with its round number.
    fn jobs(&self) -> impl Iterator<Item = (u64, Job<'a>)> + Send {
        let counts = self.series.iter().map(|series| series.seeds.count().unwrap_or(u64::MAX));
        (0..counts.max().unwrap_or(0)).flat_map(move |round| {
            self.series.iter().filter_map(move |series| {
                let seed = series.seeds.at(round)?;
                Some((round, Job { scenario: series.scenario, seed }))
            })
        })
    }
}

/// Does one run in the loop world.
pub fn simulate(scenario: &Loaded, seed: u64) -> RunRecord {
    run_in(&Choice::default(), scenario, seed)
}

/// Does one run in a world.
pub fn run_in(choice: &Choice, scenario: &Loaded, seed: u64) -> RunRecord {
    run_one(&Job { scenario, seed }, choice, Keep::Nothing).0
}

/// Runs a job in a fresh world and measures its CPU time. Returns the trace if requested.
pub fn run_one(job: &Job<'_>, choice: &Choice, keep: Keep) -> (RunRecord, Vec<String>) {
    inspect(job, choice, keep, |simulation, _| simulation.trace())
}

/// Like [`run_one`], but returns what `look` sees in a simulated world with this many members
/// after the run.
pub fn inspect<T: Default>(
    job: &Job<'_>,
    choice: &Choice,
    keep: Keep,
    look: impl FnOnce(&dyn Simulation, usize) -> T,
) -> (RunRecord, T) {
    execute(job, choice, keep, &mut |world, until| Some(world.advance(until)), look)
}

/// Stands in for [`World::advance`]. It returns `None` to abandon the run.
pub(crate) type Supervisor<'a> = dyn FnMut(&mut dyn World, Time) -> Option<WorldEvent> + 'a;

/// Runs a job under a supervisor. A run that it abandons is undecided, and is not checked.
pub(crate) fn supervise(
    job: &Job<'_>,
    choice: &Choice,
    supervisor: &mut Supervisor<'_>,
) -> RunRecord {
    execute(job, choice, Keep::Nothing, supervisor, |_, _| ()).0
}

/// Runs a job, but abandons it at a deadline, or when it has used this much CPU time.
pub fn run_within(
    job: &Job<'_>,
    choice: &Choice,
    deadline: Option<Instant>,
    cpu_time: Duration,
) -> RunRecord {
    const INTERVAL: Duration = Duration::from_millis(50);
    let (began, mut checked) = (thread_cpu_time(), Instant::now());
    // Real servers can compute for long without an event for the runner.
    let has_servers = !choice.of(&job.scenario.name).servers().is_empty();
    supervise(job, choice, &mut |world, until| loop {
        if checked.elapsed() >= INTERVAL {
            checked = Instant::now();
            let guests = world.simulation().map_or(Duration::ZERO, Simulation::guest_cpu_time);
            if pool::is_past(deadline) || thread_cpu_time() - began + guests > cpu_time {
                return None;
            }
        }
        let next = if has_servers { until.min(world.now().after(INTERVAL)) } else { until };
        let event = world.advance(next);
        if next == until || event != WorldEvent::Reached {
            return Some(event);
        }
    })
}

fn execute<T: Default>(
    job: &Job<'_>,
    choice: &Choice,
    keep: Keep,
    supervisor: &mut Supervisor<'_>,
    look: impl FnOnce(&dyn Simulation, usize) -> T,
) -> (RunRecord, T) {
    let choice = choice.of(&job.scenario.name);
    let drawn = choice.draw(job.scenario, job.seed);
    let script = &*choice.accepted.add_to(&drawn.as_deref().unwrap_or(job.scenario).script);
    let setup = Setup { scenario: &job.scenario.name, script, seed: job.seed };
    let began = thread_cpu_time();
    // The world outlives a panic of the harness, so that what its members left is not lost.
    let mut made = None;
    let ran = catch_unwind(AssertUnwindSafe(|| {
        let scenario = drawn.as_ref().map_err(|Usage(what)| WorldError::Harness(what.clone()))?;
        let world = made.insert(choice.make(scenario, job.seed)?);
        if let Some(simulation) = world.simulation_mut().filter(|_| keep == Keep::Trace) {
            simulation.keep_trace();
        }
        let record = judged(&setup, world.as_mut(), supervisor);
        let seen = world.simulation().map(|it| look(it, world.members().len()));
        Ok::<_, WorldError>((record, seen.unwrap_or_default()))
    }));
    let (mut record, seen) = match ran {
        Ok(Ok(ran)) => ran,
        Ok(Err(WorldError::Harness(what))) => (broken(&setup, what), T::default()),
        Ok(Err(lack)) => {
            let (verdict, reason) = (Verdict::Skipped, lack.to_string());
            (RunRecord { verdict, reason, ..unrun(&setup) }, T::default())
        }
        Err(panic) => {
            let text = panic.downcast_ref::<String>().cloned();
            let text = text.or_else(|| panic.downcast_ref::<&str>().map(|it| (*it).to_owned()));
            let what = format!("the harness panicked: {}", text.unwrap_or_default());
            (broken(&setup, what), T::default())
        }
    };
    let mut guests = Duration::ZERO;
    if let Some(mut world) = made {
        record.evidence = world.evidence();
        if record.history.members.is_empty() {
            record.history.members = world.members().to_vec();
        }
        guests = world.simulation().map_or(guests, Simulation::guest_cpu_time);
    }
    record.cpu_ns = (thread_cpu_time().saturating_sub(began) + guests).as_nanos() as u64;
    record.remarks.extend(choice.replacement.clone());
    record.recorded_by = Some(binary::build());
    record.binary = binary::digest().to_owned();
    choice.kind().name.clone_into(&mut record.world);
    record.environment = choice.environment().cloned();
    record.plan = header::of_run(&record.plan, &record);
    let files = record.evidence.files.as_deref();
    if let Some((then, now)) =
        header::files(&job.scenario.story).zip(files).filter(|it| it.0 != it.1)
    {
        record.remarks.push(format!(
            "the applications have read other files ({now}) than when the plan was recorded \
             ({then}); a bundle can carry the files"
        ));
    }
    (record, seen)
}

fn judged(setup: &Setup<'_>, world: &mut dyn World, supervisor: &mut Supervisor<'_>) -> RunRecord {
    let (mut is_abandoned, reason) = (false, "the run was abandoned".to_owned());
    let record = run::record(registry(), setup, world, &mut |world, until| {
        supervisor(world, until).unwrap_or_else(|| {
            is_abandoned = true;
            WorldEvent::Failed(WorldError::Harness(reason.clone()))
        })
    });
    match is_abandoned {
        true => RunRecord { verdict: Verdict::Undecided, reason, ..record },
        false => registry().judge(record),
    }
}

/// The record of a run in which the harness itself failed.
fn broken(setup: &Setup<'_>, what: String) -> RunRecord {
    let finding =
        Finding::without_evidence(("harness", "broken"), Severity::Harness, what, Time::ZERO);
    RunRecord {
        verdict: Verdict::Harness,
        signature: finding.signature(),
        findings: vec![finding],
        ..unrun(setup)
    }
}

/// A record with nothing but the script.
fn unrun(setup: &Setup<'_>) -> RunRecord {
    RunRecord { plan: setup.script.to_string(), ..RunRecord::of(setup.scenario, setup.seed) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::library::read;

    fn loaded(name: &str) -> Loaded {
        let script = read(name, "cluster n1").expect("it is legal");
        Loaded::new(name, script)
    }

    #[test]
    fn every_scenario_runs_once_before_any_repeats_even_past_the_deadline() {
        let (one, plan, other) = (loaded("one"), loaded("plan"), loaded("other"));
        let (few, own) = (Seeds { first: 1, last: Some(3) }, Seeds::one(7));
        let campaign = Campaign {
            series: [(&one, few), (&plan, own), (&other, few)]
                .map(|(scenario, seeds)| Series { scenario, seeds })
                .to_vec(),
            budget: None,
            threads: 1,
            choice: Choice::default(),
        };
        let shown = |deadline| {
            let jobs = campaign.within(deadline);
            jobs.map(|job| format!("{} {}", job.scenario.name, job.seed)).collect::<Vec<_>>()
        };
        let first = ["one 1", "plan 7", "other 1"];
        assert_eq!(shown(None), [&first[..], &["one 2", "other 2", "one 3", "other 3"]].concat());
        assert_eq!(shown(Some(Instant::now())), first);
        assert_eq!(campaign.count(), Some(7));
    }

    #[test]
    fn a_run_is_abandoned_at_its_deadline_and_at_its_limit_of_cpu_time() {
        let text = "cluster n1\nstart all\nworkload register\nrun 1000h\ncheck all";
        let job =
            Job { scenario: &Loaded::new("long", read("long", text).expect("legal")), seed: 1 };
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
