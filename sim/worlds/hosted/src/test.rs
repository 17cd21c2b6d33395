//! Runs an application beside a scenario for a range of seeds, and reports the first failure.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use detsim::language::{Script, refuse_idle};
use detsim::record::{Deviation, DeviationKind, Ending, RunRecord, Verdict};
use detsim::run::{self, Registry, Setup};
use detsim::trace::{Difference, first_difference};
use detsim::world::{Hosts, World};
use detsim_reports::{run_report, story};

use crate::cluster::Cluster;
use crate::simulator::Simulator;
use crate::world::HostedWorld;

/// The environment variable that replaces a test's seeds by one.
const SEED: &str = "DETSIM_SEED";
/// Where reports go, below the current directory.
const REPORTS: &str = "detsim-out/tests";

/// Why a test has failed. Its text is for a developer: it has the seed, and ends with the command
/// that replays it.
#[derive(thiserror::Error)]
#[error("{text}")]
pub struct Failure {
    text: String,
    /// The run that did not pass; none if the scenario or the seeds are invalid.
    pub record: Option<Box<RunRecord>>,
}

/// Test runners print an error in this form.
impl std::fmt::Debug for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "\n{self}")
    }
}

fn invalid(text: String) -> Failure {
    Failure { text, record: None }
}

/// The result of one seed.
struct Run {
    record: RunRecord,
    /// The lines of the trace, if it was kept.
    trace: Vec<String>,
}

type Configure<S> = Box<dyn Fn(&mut <S as Simulator>::Config) + Sync>;

/// A scenario that runs beside an application.
///
/// The application is a function that adds hosts to a fresh simulation. These run from time zero
/// until the scenario ends, and those that are clients must have returned by then.
#[must_use = "a test does nothing until `run` or `run_twice`"]
pub struct Test<S: Simulator> {
    scenario: String,
    seeds: RangeInclusive<u64>,
    configure: Configure<S>,
    /// The calling test's name, which Rust's test runner gives to its thread.
    name: Option<String>,
}

impl<S: Simulator> Test<S> {
    /// A test with the text of a scenario, and the seeds 1 to 10.
    pub fn new(scenario: &str) -> Test<S> {
        let name = std::thread::current().name().filter(|it| *it != "main").map(str::to_owned);
        Test { scenario: scenario.to_owned(), seeds: 1..=10, configure: Box::new(|_| {}), name }
    }

    /// Sets the seeds. The environment variable `DETSIM_SEED` overrides them with one.
    pub fn seeds(self, seeds: RangeInclusive<u64>) -> Test<S> {
        Test { seeds, ..self }
    }

    /// Changes the simulator's own settings, except its seed and its time limit.
    pub fn configure(self, change: impl Fn(&mut S::Config) + Sync + 'static) -> Test<S> {
        Test { configure: Box::new(change), ..self }
    }

    /// Runs the application beside the scenario, once for each seed.
    ///
    /// # Errors
    ///
    /// If the seeds are invalid, or as [`Test::run_seed`] with the first run that does not pass.
    pub fn run(
        &self,
        application: impl Fn(&mut S::Sim, &Cluster<S>) + Sync,
    ) -> Result<(), Failure> {
        self.chosen_seeds()?.try_for_each(|seed| self.run_seed(seed, &application).map(drop))
    }

    /// Runs one seed. Returns the record, for checks of your own on its history.
    ///
    /// # Errors
    ///
    /// If the scenario is invalid. Or if the run does not pass: a task of the application has
    /// failed, a client has not returned, or the scenario's checks or expectations do not hold. Its
    /// report is then written to `detsim-out/tests`.
    pub fn run_seed(
        &self,
        seed: u64,
        application: impl Fn(&mut S::Sim, &Cluster<S>) + Sync,
    ) -> Result<RunRecord, Failure> {
        let Run { record, .. } = self.run_once(&self.script()?, seed, &application, |_| {});
        if record.verdict == Verdict::Passed {
            return Ok(record);
        }
        Err(self.failure(story::render(&record, story::Detail::Brief), record))
    }

    /// Runs each seed twice, and compares all that the members see and do. Whether the runs pass
    /// does not matter.
    ///
    /// # Errors
    ///
    /// If the scenario or the seeds are invalid. Or with the first seed whose runs differ, and the
    /// events at which they first differ.
    pub fn run_twice(
        &self,
        application: impl Fn(&mut S::Sim, &Cluster<S>) + Sync,
    ) -> Result<(), Failure> {
        let script = self.script()?;
        for seed in self.chosen_seeds()? {
            let trace = |world: &mut HostedWorld<S>| {
                world.simulation_mut().expect("it is simulated").keep_trace();
            };
            let [one, other] = [(); 2].map(|()| self.run_once(&script, seed, &application, trace));
            if let Some(difference) = difference(&one, &other) {
                let text = format!("two runs with seed {seed} differ\n{difference}");
                return Err(self.failure(text, one.record));
            }
        }
        Ok(())
    }

    fn script(&self) -> Result<Script, Failure> {
        let registry = Registry::BUILT_IN;
        let script = registry.parse("scenario", &self.scenario).and_then(|script| {
            refuse_idle("scenario", &script, registry.vocabulary()).map(|()| script)
        });
        script.map_err(|errors| invalid(errors.iter().map(|it| format!("{it}\n")).collect()))
    }

    fn chosen_seeds(&self) -> Result<RangeInclusive<u64>, Failure> {
        match std::env::var_os(SEED).map(|it| it.to_string_lossy().into_owned()) {
            Some(given) => match given.parse() {
                Ok(seed) => Ok(seed..=seed),
                Err(_) => Err(invalid(format!("{SEED}: expected a number, found `{given}`"))),
            },
            None if self.seeds.is_empty() => Err(invalid(format!(
                "there are no seeds in the range {:?}: give a range that is not empty",
                self.seeds
            ))),
            None => Ok(self.seeds.clone()),
        }
    }

    fn name(&self) -> &str {
        self.name.as_deref().unwrap_or("test")
    }

    /// Performs one run on a new thread. `prepare` may enable the trace.
    #[allow(clippy::disallowed_methods, reason = "the caller only waits")]
    fn run_once(
        &self,
        script: &Script,
        seed: u64,
        application: &(impl Fn(&mut S::Sim, &Cluster<S>) + Sync),
        prepare: fn(&mut HostedWorld<S>),
    ) -> Run {
        let run = || {
            let mut config = S::config();
            (self.configure)(&mut config);
            let mut world = HostedWorld::new(script, seed, S::new(config, seed));
            prepare(&mut world);
            let (sim, cluster) = world.application();
            application(sim, cluster);
            let mut record = run::run(&Setup { scenario: self.name(), script, seed }, &mut world);
            let is_complete = record.execution.ending == Ending::Completed;
            if is_complete && record.findings.is_empty() && !world.is_finished() {
                let what = "the scenario ended before all clients had returned: let it `run` \
                    longer, or give the clients less to do"
                    .to_owned();
                let at = world.now();
                let event = DeviationKind::ApplicationUnfinished;
                record.execution.deviations.push(Deviation::new(at, event, what));
                record = detsim::judge(record.observed, &[]);
            }
            record.evidence = world.evidence();
            Run { record, trace: world.simulation().expect("it is simulated").trace() }
        };
        // No seed may inherit thread-local state from another, such as the keys of hash maps.
        let ran = std::thread::scope(|scope| scope.spawn(run).join());
        ran.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Writes a run's report, and adds its path and the command that replays it to the text.
    fn failure(&self, text: String, record: RunRecord) -> Failure {
        let seed = record.seed;
        let filter = self.name.as_deref().unwrap_or_default();
        let command = format!("{SEED}={seed} cargo test {filter}").trim_end().to_owned();
        let directory = std::path::absolute(REPORTS).unwrap_or_else(|_| PathBuf::from(REPORTS));
        let stem = self.name().replace("::", "-").replace('/', "-");
        let file = directory.join(format!("{stem}-{}-{seed}.html", S::NAME));
        let written = std::fs::create_dir_all(&directory)
            .and_then(|()| std::fs::write(&file, run_report::html(&record, &command, None)));
        let html_report = match written {
            Ok(()) => file.display().to_string(),
            Err(error) => format!("cannot write {}: {error}", file.display()),
        };
        let text = format!("{}\n\n{html_report}\n{command}", text.trim_end());
        Failure { text, record: Some(Box::new(record)) }
    }
}

/// Describes where two runs first differ, in their stories and in their traces. Returns `None` if
/// the runs are equal.
fn difference(one: &Run, other: &Run) -> Option<String> {
    if one.record.trace_hash == other.record.trace_hash
        && one.record.findings == other.record.findings
    {
        return None;
    }
    let mut text =
        story::compare::render([&one.record, &other.record], ["first run", "second run"]);
    if let Some(Difference { number, lines }) = first_difference(&one.trace, &other.trace) {
        let [one, other] = lines.map(|line| line.unwrap_or("nothing: the run had ended"));
        text.push_str(&format!("\nthe traces first differ at event {number}\n  {one}\n  {other}"));
    }
    Some(text)
}
