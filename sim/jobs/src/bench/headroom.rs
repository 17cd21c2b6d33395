//! Finds the factor by which a load can grow before its p99 latency breaks a limit, on a healthy
//! cluster and while an operator or a failure disturbs it.

use std::time::Duration;

use detsim::language::limits::RATE_MAX;
use detsim::measure::benchmark::{Run, Subject};
use detsim::measure::headroom::{Headroom, INTERRUPTED, Row, Size};
use detsim::measure::saturation::{self, Saturation};
use detsim::run::measure::measurement;
use detsim_outcomes::run_summary::RunSummary;
use detsim_record::Verdict;

use super::load::{Load, Setup};
use super::{cost, inputs, variant};
use crate::engine::{Case, Choice, Context, Goal, Loaded, Usage, interrupt};

/// etcd logs a request that takes longer than this.
const USUAL_LIMIT: Duration = Duration::from_millis(100);
/// A trial measures about this many requests, within the bounds of `TRIAL_MS`.
const TRIAL_REQUESTS: u64 = 5_000;
const TRIAL_MS: (u64, u64) = (1_000, 4_000);
/// The usual number of trials under one condition: if a quota bounds the search, and if none does.
const TRIALS: (f64, f64) = (2.0, 4.0);
/// The search begins at the rate at which the busiest resource would be this busy.
const FIRST_SHARE: f64 = 0.8;

/// What happens to a cluster while it is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    Normal,
    MemberDown,
    Backup,
    Defragmentation,
    /// An API server of Kubernetes lists all objects again.
    Restart,
}

impl Condition {
    fn name(self) -> &'static str {
        match self {
            Condition::Normal => "all members up",
            Condition::MemberDown => "one follower down",
            Condition::Backup => "during a backup",
            Condition::Defragmentation => "during a defragmentation",
            Condition::Restart => "while an API server restarts",
        }
    }

    /// The statements before the load begins, and those at the beginning of the measured period.
    pub fn statements(self, members: usize) -> (Option<String>, Option<String>) {
        // An operator spares the leader if there is another member.
        let via = if members > 1 { "follower" } else { "leader" };
        match self {
            Condition::Normal | Condition::Restart => (None, None),
            Condition::MemberDown => (Some("kill follower".to_owned()), None),
            Condition::Backup => (None, Some(format!("at 0s save backup via={via} timeout=10m"))),
            Condition::Defragmentation => {
                (None, Some(format!("at 0s defragment via={via} timeout=10m")))
            }
        }
    }
}

/// The limit up to which a setup's headroom is searched. `None` if it is not searched.
///
/// # Errors
///
/// If the user has given a limit, but the load cannot be raised or the world has real time.
pub(super) fn limit(setup: &Setup, choice: &Choice) -> Result<Option<Duration>, Usage> {
    let load = setup.load.clone().unwrap_or_default();
    let given = load.p99_limit();
    let is_possible =
        *setup != Setup::default() && load.steady_rate().is_some() && choice.is_deterministic();
    if given.is_some() && !is_possible {
        let why = "--load: `p99=` needs a simulated cluster and a constant rate";
        return Err(Usage(why.to_owned()));
    }
    let is_real = load.control_plane().is_some() || load.scraped().is_some();
    // Without a real server, neither processors nor disks would ever be the limit.
    let is_useful = is_possible && is_real && !choice.servers().is_empty();
    Ok(given.or(is_useful.then_some(USUAL_LIMIT)).filter(|limit| !limit.is_zero()))
}

/// The search for the headroom of one subject.
pub(super) struct Search<'a> {
    pub context: &'a Context,
    pub setup: &'a Setup,
    /// The flags or the statement of a variant.
    pub change: &'a str,
    pub choice: &'a Choice,
    pub limit: Duration,
}

impl Search<'_> {
    fn load(&self) -> Load {
        self.setup.load.clone().unwrap_or_default()
    }

    /// The kind of request to which the limit applies.
    fn kind(&self) -> &'static str {
        if self.load().has_writes() { "write" } else { "all" }
    }

    /// The scenario of a trial.
    fn scenario(&self, condition: Condition, rate: u64) -> Result<Loaded, Usage> {
        let millis = (TRIAL_REQUESTS * 1_000 / rate).clamp(TRIAL_MS.0, TRIAL_MS.1);
        let (load, time) = (Some(self.load().at(rate)), Some(Duration::from_millis(millis)));
        let setup = Setup { load, time, ..self.setup.clone() };
        let placed = setup.scenarios_under(condition, 0, self.context.registry)?;
        variant::with_usual_disk(
            &variant::benchmark(&placed[0].scenario, self.change)?,
            self.choice,
        )
    }

    /// Warns if the searches under these conditions, each from its rate, will take long.
    fn warn(&self, searches: impl Iterator<Item = (Condition, u64)>) -> Result<(), Usage> {
        let trials = if self.load().control_plane().is_some() { TRIALS.0 } else { TRIALS.1 };
        let mut seconds = 0.0;
        for (condition, rate) in searches {
            seconds += trials * cost::seconds(&self.scenario(condition, rate)?.script, self.choice);
        }
        if let Some(warning) = cost::warning("The search for the headroom", seconds) {
            self.context.monitor.note(&warning);
        }
        Ok(())
    }

    /// Measures the load at a rate. Fails with a sentence if the run has measured nothing.
    fn trial(&self, condition: Condition, rate: u64) -> Result<Subject, String> {
        let scenario = self.scenario(condition, rate).map_err(|Usage(why)| why)?;
        let record = Case { scenario: &scenario, seed: 1, choice: self.choice }.run();
        if interrupt::is_requested() {
            return Err(INTERRUPTED.to_owned());
        }
        // A missed limit is the ordinary result of too high a rate, but a failed backup is not.
        let is_overloaded = record.verdict == Verdict::Unmet
            && record.execution.performance.iter().any(|result| !result.holds);
        if !record.verdict.is_green() && !is_overloaded {
            return Err(format!("At {rate}/s: {}", RunSummary::of(&record).explanation));
        }
        let (measured, mut subject) = (measurement(&record.history), Subject::default());
        subject.add(Run::of(record.seed, &measured), &measured.requests);
        Ok(subject)
    }

    /// Searches the rates from `least` to `most`, beginning with `first`.
    fn row(&self, condition: Condition, [least, first, most]: [u64; 3]) -> Row {
        let mut row = Row::new(condition.name());
        let mut breaks = |rate| {
            let trial = self.trial(condition, rate)?;
            let p99_ns = trial.median(&format!("{}.p99_ns", self.kind())).unwrap_or(f64::INFINITY);
            let is_broken =
                p99_ns > self.limit.as_nanos() as f64 || trial.unsustained_rate().is_some();
            let (name, how) = (condition.name(), if is_broken { "breaks" } else { "holds" });
            self.context.monitor.note(&format!("headroom, {name}: the limit {how} at {rate}/s"));
            row.note(trial, p99_ns, is_broken);
            Ok(is_broken)
        };
        // This often breaks the limit at any load, and the lowest rate shows that most cheaply.
        let is_stall = condition == Condition::Defragmentation;
        let at_once = if is_stall && least < first { breaks(least) } else { Ok(false) };
        let found = at_once.and_then(|is_broken| match is_broken {
            true => Ok(Saturation::Below(least)),
            false => saturation::search(least..=most, first, &mut breaks),
        });
        Row { found, ..row }
    }

    /// Searches under each condition. `subject` has the figures of the load itself.
    pub fn run(&self, subject: &Subject) -> Result<Headroom, Usage> {
        let load = self.load();
        let rate = load.steady_rate().expect("`limit` has checked that");
        let placed = self.setup.scenarios(0, self.context.registry)?;
        let script = variant::benchmark(&placed[0].scenario, self.change)?.script;
        let size = load.control_plane().map(|plane| Size {
            nodes: plane.nodes,
            database_bytes: plane.database_bytes(),
            quota_bytes: inputs::config(&script).quota.bytes_or_default(),
        });
        // A larger cluster would not fit into the database, however fast its requests are.
        let most = size.map_or(RATE_MAX, |it| rate * it.quota_bytes / it.database_bytes);
        let most = most.clamp(rate, RATE_MAX);
        let busiest = subject.runs.iter().flat_map(|run| run.utilizations.iter().flatten());
        let share = busiest.map(|it| it.share).fold(0.01, f64::max);
        let first = if size.is_some() { most } else { (rate as f64 * FIRST_SHARE / share) as u64 };
        let members = load.cluster(&self.setup.cluster, 0)?.size();
        let others = [
            (Condition::MemberDown, members > 2),
            (Condition::Backup, true),
            (Condition::Defragmentation, true),
            (Condition::Restart, size.is_some()),
        ];
        let mut others = Vec::from_iter(others.iter().filter(|it| it.1).map(|it| it.0));
        let all = others.iter().chain([&Condition::Normal]);
        let start =
            |it| if it == Condition::Defragmentation { rate } else { first.clamp(rate, most) };
        self.warn(all.map(|it| (*it, start(*it))))?;
        let normal = self.row(Condition::Normal, [rate, first, most]);

        // No disturbance is credited with more headroom than the healthy cluster has.
        let most = normal.sustained().unwrap_or(rate);
        others.retain(|_| normal.found.is_ok());
        let work = |condition: &Condition| self.row(*condition, [rate, most, most]);
        let mut rows =
            self.context.workers().begin(Goal::default()).map(others.iter(), work, |_| false);
        // After a signal, some searches do not end.
        for condition in others {
            if rows.iter().all(|row| row.condition != condition.name()) {
                rows.push(Row::new(condition.name()));
            }
        }
        rows.insert(0, normal);
        let leader_zone = placed[0].zone.clone();
        Ok(Headroom { limit: self.limit, kind: self.kind(), rate, size, leader_zone, rows })
    }
}
