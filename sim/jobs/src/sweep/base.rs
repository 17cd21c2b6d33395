//! Judges a patched etcd against its base, the same build without the patch.
//!
//! Two binaries schedule their threads differently, so one seed gives two different runs. A failure
//! is therefore put down to the patch only if the base has it with none of several seeds.

#![allow(clippy::disallowed_types, reason = "a budget is real time, outside of the runs")]

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use detsim::capability::Capability;
use detsim::language::Script;
use detsim::language::ast::Statement;
use detsim::language::value::{Settings, Value};
use detsim::run::Options;
use detsim_campaign::job::{Job, run_in, run_within};
use detsim_campaign::library::{Library, Loaded};
use detsim_campaign::worlds::Choice;
use detsim_campaign::{Context, Usage, interrupt};
use detsim_record::{RunRecord, Verdict};
use detsim_results::run_summary::RunSummary;

/// The groups of built-in scenarios with which a sweep begins, in this order. The others measure,
/// need other servers or programs, or simulate hours.
const GROUPS: [&str; 11] = [
    "incidents",
    "etcd",
    "lease",
    "snapshot",
    "membership",
    "disaster",
    "auth",
    "near-miss",
    "crash",
    "partition",
    "bootstrap",
];
/// A built-in scenario is left out when it has used this much CPU time.
pub const CPU_TIME_MAX: Duration = Duration::from_secs(4);
/// A known defect must show again with the first number of so many other seeds on the patched
/// build.
const REPEATS: (usize, u64) = (2, 5);
/// The base gets so many seeds to show a failure. A known defect that is equally likely on both
/// builds is then blamed on the patch in at most one of 100 comparisons.
const SEEDS: u64 = 20;
/// The same for a built-in scenario, which is written to end alike with all seeds.
const BUILT_IN_SEEDS: u64 = 8;

/// The build without the patch.
pub struct Base {
    choice: Choice,
    /// The built-in scenarios that the world can run.
    scenarios: Vec<Loaded>,
    /// How many of them have run, but say nothing about the patch.
    discarded: AtomicUsize,
}

impl Base {
    /// `server` is the value of `--base`.
    pub fn new(
        context: &Context,
        server: &str,
        patched: &Choice,
        accept: Option<&str>,
    ) -> Result<Base, Usage> {
        let choice = patched
            .with_server(server)
            .map_err(|it| Usage(it.0.replacen("--server", "--base", 1)))?;
        let [own, other] = [&choice, patched].map(|it| it.servers().first()?.sha256().ok());
        if own == other {
            context.monitor.note("--base and --server are the same binary, so no patch is tested");
        }
        let mut scenarios = Vec::new();
        let shipped = Library::embedded(context.registry);
        for group in GROUPS {
            scenarios.extend(shipped.group(group)?);
        }
        let can = |need: Capability| {
            choice.kind().has(need) && !matches!(need, Capability::Apps | Capability::Sidecars)
        };
        // Generated scenarios have nemeses too, and cost less.
        let is_nemesis =
            |(_, statement): (_, &Statement)| matches!(statement, Statement::Nemesis(_));
        scenarios.retain(|scenario| {
            !scenario.script.statements().any(is_nemesis) && scenario.needs().into_iter().all(can)
        });
        let accepting = |scenario: &Loaded| match accept {
            Some(names) => scenario.drawn(with_option(&scenario.script, "accept", names)),
            None => scenario.drawn(scenario.script.clone()),
        };
        Ok(Base {
            scenarios: scenarios.iter().map(accepting).collect(),
            choice,
            discarded: AtomicUsize::new(0),
        })
    }

    /// The runs of the built-in scenarios, until this much time has passed.
    pub fn jobs(&self, seed: u64, time: Duration) -> impl Iterator<Item = Job<'_>> + Send {
        let began = Instant::now();
        let has_time = move |_: &_| began.elapsed() < time;
        self.scenarios.iter().take_while(has_time).map(move |scenario| Job { scenario, seed })
    }

    /// Whether a run of a built-in scenario says anything about the patch: it has passed, or the
    /// base does.
    pub fn counts(&self, scenario: &Loaded, run: &RunRecord) -> bool {
        let counts = match run.verdict {
            Verdict::Passed | Verdict::Accepted => true,
            Verdict::Skipped => false,
            // The patch may make etcd spin, but a scenario may also just be dear.
            Verdict::Undecided => (1..=BUILT_IN_SEEDS).all(|nth| {
                let job = Job { scenario, seed: run.seed.wrapping_add(nth) };
                run_within(&job, &self.choice, None, CPU_TIME_MAX / 4).verdict.is_green()
            }),
            _ => others(&self.choice, scenario, run.seed, BUILT_IN_SEEDS)
                .all(|it| it.verdict.is_green()),
        };
        self.discarded.fetch_add(usize::from(!counts), Relaxed);
        counts
    }

    /// Says how many of the built-in scenarios are not among a sweep's results.
    pub fn left_out(&self, runs: &[RunSummary]) -> Option<String> {
        let lacking =
            self.scenarios.iter().filter(|it| runs.iter().all(|run| run.scenario != it.name));
        let count = lacking.count();
        let all = self.scenarios.len();
        let discarded = self.discarded.load(Relaxed);
        let unreached = count.saturating_sub(discarded);
        (count > 0).then(|| {
            format!(
                "{count} of {all} built-in scenarios: the base does not pass {discarded} in the \
                 time allowed, and the budget did not reach {unreached}"
            )
        })
    }

    /// If only the patched build shows a known defect that a run has accepted: a sentence that says
    /// so, and the scenario that does not accept it.
    pub fn regression(
        &self,
        patched: &Choice,
        scenario: &Loaded,
        run: &RunRecord,
    ) -> Option<(String, Loaded)> {
        let mut accepted =
            Vec::from_iter(run.labels.iter().filter(|it| it.is_accepted).map(|it| &it.defect));
        accepted.sort_unstable();
        accepted.dedup();
        let name =
            accepted.into_iter().filter(|_| run.verdict == Verdict::Accepted).find(|name| {
                let shows =
                    |other: &RunRecord| other.labels.iter().any(|label| label.defect == **name);
                others(patched, scenario, run.seed, REPEATS.1)
                    .filter(shows)
                    .nth(REPEATS.0 - 1)
                    .is_some()
                    && !others(&self.choice, scenario, run.seed, SEEDS).any(|it| shows(&it))
                    && !interrupt::is_requested()
            })?;
        // The plan says what the workloads avoid, so that this changes only the verdict.
        let plan = Loaded::read(&scenario.name, &run.plan, scenario.registry).ok()?.script;
        let options = Options::of(&plan, run.seed);
        let names = Vec::from_iter(options.reproduced().chain([name.as_str()])).join(",");
        let why = format!(
            "The known defect {name} is not accepted here: this scenario shows it with several \
             seeds on the patched build, and with none of {SEEDS} on the base."
        );
        Some((why, scenario.drawn(with_option(&plan, "reproduce", &names))))
    }
}

/// The runs of a scenario with the seeds that follow one.
fn others(
    choice: &Choice,
    scenario: &Loaded,
    seed: u64,
    count: u64,
) -> impl Iterator<Item = RunRecord> {
    (1..=count).map(move |nth| run_in(choice, scenario, seed.wrapping_add(nth)))
}

fn with_option(script: &Script, name: &str, value: &str) -> Script {
    let option = Settings(vec![(name.to_owned(), Value::Text(value.to_owned()))]);
    script.before_cluster(Statement::Option(option))
}
