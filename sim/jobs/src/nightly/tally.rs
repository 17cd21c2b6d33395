//! Totals a sweep's runs into the result of a nightly run.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::engine::seeds::shard::Shard;
use crate::engine::{Artifact, Case, Keep};
use detsim_outcomes::groups::Group;
use detsim_outcomes::groups::groups;
use detsim_outcomes::nights::{Coverage, Failure, Night, Part, Warning, failure_name};
use detsim_outcomes::run_summary::RunSummary;
use detsim_outcomes::tally::Tally;
use detsim_record::{RunRecord, Verdict};
use detsim_reports::sweep::swarm::{limits, seeds_per_goal, weak_profiles};

use crate::sweep::{self, ShardState, Sweep, SweepRecorder};

/// A nightly run fails if more than one in this many runs of a test are undecided.
const UNDECIDED_ONE_IN: u64 = 50;

/// Adds the figures, the coverage and the failures of the runs, which belong to these `shards`.
pub fn add_runs(night: &mut Night, recorder: &SweepRecorder, shards: &[ShardState]) {
    for (shard, gap) in shards {
        let new = || Part { gap: gap.clone(), ..part(*shard, recorder) };
        let part = night.parts.entry(shard.to_string()).or_insert_with(new);
        // A shard that was run twice is complete if one of its attempts is.
        if gap.is_none() {
            part.gap = None;
        }
    }
    night.environment.clone_from(&recorder.head.environment);
    night.tally = Tally::of(&recorder.results.runs);
    let runs = recorder.results.runs.iter();
    let seeds = runs.filter(|run| !recorder.head.has_own_seed(&run.scenario)).map(|run| run.seed);
    night.next_seed = seeds.map(|seed| seed.saturating_add(1)).fold(night.next_seed, u64::max);
    night.total();
    add_skips(night, recorder);
    let all = recorder.coverage();
    night.limits.extend(limits(&recorder.results, &all));
    for (profile, warning) in weak_profiles(&recorder.results) {
        // A weak profile is a remark only if the user has selected it by name.
        let mut stems =
            recorder.results.runs.iter().filter_map(|run| Path::new(&run.scenario).file_stem());
        let is_named = stems.any(|stem| stem == profile);
        warn(night, warning, is_named);
    }
    let goals = seeds_per_goal(&recorder.results, &all.goals).into_iter();
    night.coverage = Coverage {
        goals: goals.map(|(goal, runs)| (goal.name.to_owned(), runs)).collect(),
        outcomes: (
            recorder.results.requests.counts().len() as u64,
            (all.requested.requests.len() * all.requested.endings.len()) as u64,
        ),
    };
    add_failures(night, recorder);
    night.total();
}

/// Totals the runs of one shard.
fn part(shard: Shard, recorder: &SweepRecorder) -> Part {
    let head = &recorder.head;
    let is_own = |run: &&RunSummary| {
        if head.has_own_seed(&run.scenario) { shard.is_first() } else { shard.has(run.seed) }
    };
    let runs = || recorder.results.runs.iter().filter(is_own);
    let seeds = runs().filter(|run| !head.has_own_seed(&run.scenario)).map(|run| run.seed);
    let mut part = Part {
        seeds: BTreeSet::from_iter(seeds).len() as u64,
        verdicts: Tally::of(runs()).counts().map(|(_, count)| count),
        ..Part::default()
    };
    for run in runs() {
        part.cpu_ns += run.cpu_ns;
        let test = head.test_name(&run.scenario);
        if run.has_failed() {
            for failed in run.by_failure() {
                *part.failed.entry(failure_name(failed.failure(), &test)).or_default() += 1;
            }
        }
        *part.tests.entry(test).or_default() += u64::from(!run.was_skipped());
    }
    part
}

/// Says which tests were skipped, and why. `night.tests` must already count the runs.
fn add_skips(night: &mut Night, recorder: &SweepRecorder) {
    let mut skipped = BTreeMap::<_, Vec<_>>::new();
    for run in recorder.results.runs.iter().filter(|run| run.verdict == Verdict::Skipped) {
        skipped.entry(recorder.head.test_name(&run.scenario)).or_default().push(run);
    }
    for (test, runs) in skipped {
        let why = runs[0].explanation.clone();
        let has_run = night.runs_of(&test) > 0;
        let in_runs = has_run.then_some(runs.len());
        // The user cannot fix a generated scenario, so its skips are a limit of the run and not a
        // remark.
        let is_limit = has_run && test == recorder.head.test_name(sweep::NAME);
        warn(night, Warning::Skipped { test, in_runs, why }, !is_limit);
    }
}

/// Adds a warning, or a line about the run's limits if the user cannot act on it.
fn warn(night: &mut Night, warning: Warning, can_act: bool) {
    if can_act {
        night.remarks.push(warning);
    } else {
        night.limits.push(detsim_reports::notes::warning(&warning));
    }
}

/// Adds the sweep's failures. `night.tests` must already count the runs.
fn add_failures(night: &mut Night, recorder: &SweepRecorder) {
    for (name, failure) in failures(recorder) {
        // A rare undecided run is only a remark: it shows no bug, and the other runs have tested
        // the scenario.
        let is_rare = failure.runs * UNDECIDED_ONE_IN <= night.runs_of(&failure.test);
        if is_rare && name == failure_name(Verdict::Undecided.name(), &failure.test) {
            let Failure { runs, explanation, command, .. } = failure;
            night.remarks.push(Warning::Undecided {
                runs,
                command: command.to_string(),
                explanation,
            });
        } else {
            night.failures.insert(name, failure);
        }
    }
}

/// Returns a remark if the servers have changed since these tests last ran. That may explain why a
/// failure has appeared or disappeared.
pub fn other_servers(night: &Night, earlier: &[Night]) -> Option<Warning> {
    let has_a_test = |other: &&Night| other.tests.keys().any(|test| night.tests.contains_key(test));
    let last = earlier.iter().rfind(has_a_test)?;
    let change = night.environment.as_ref()?.change_since(last.environment.as_ref()?)?;
    Some(Warning::OtherServers { since: last.number, change })
}

/// The failures of a sweep, by name.
pub fn failures(recorder: &SweepRecorder) -> BTreeMap<String, Failure> {
    failures_of(&recorder.results.runs, recorder)
}

/// Gives the campaign a failed run that is not part of the sweep, such as a retry, and returns its
/// failures by name.
pub fn add_failed_run(
    sweep: &Sweep<'_>,
    recorder: &SweepRecorder,
    case: &Case<'_>,
    record: RunRecord,
) -> BTreeMap<String, Failure> {
    let keep = Keep { replay_from: Some(Artifact::Plan), ..Keep::default() };
    let replay = sweep.context.replay_command(case);
    let (record, mut summary) = sweep.campaign.keep(case, record, replay, &keep).into_parts();
    sweep::add_expectations(&mut summary, case.scenario, &record);
    let mut failures = failures_of(&[summary], recorder);
    // The failure rate is that of the sweep, so this run does not count towards it.
    for failure in failures.values_mut() {
        failure.runs = 0;
    }
    failures
}

fn failures_of(runs: &[RunSummary], recorder: &SweepRecorder) -> BTreeMap<String, Failure> {
    let mut failed: BTreeMap<String, Vec<RunSummary>> = BTreeMap::new();
    for run in runs.iter().filter(|run| run.has_failed()) {
        failed.entry(recorder.head.test_name(&run.scenario)).or_default().extend(run.by_failure());
    }
    let mut failures = BTreeMap::new();
    for (test, runs) in &failed {
        for group in groups(runs) {
            failures.insert(failure_name(group.name, test), failure(&group, test, recorder));
        }
    }
    failures
}

/// Describes the failure of a group of runs. One run serves as the example, preferably one that has
/// an HTML report.
fn failure(group: &Group<'_>, test: &str, recorder: &SweepRecorder) -> Failure {
    let run = group.runs.iter().find(|run| run.html_report.is_some()).unwrap_or(&group.runs[0]);
    let beside_report = |artifact: Artifact| Some(artifact.beside(run.html_report.as_ref()?));
    // A scenario of the user's is retried from its file.
    let original = beside_report(Artifact::Plan).filter(|_| run.scenario == sweep::NAME);
    // If a file cannot be read, the command fails at its end.
    let read = |file: Option<String>| {
        let directory = &recorder.directory;
        file.and_then(|file| directory.defer_error(directory.read(&file))).unwrap_or_default()
    };
    // The worst result of each expectation that belongs to this failure.
    let mut expectations = BTreeMap::new();
    for unmet in
        group.runs.iter().flat_map(|run| &run.unmet).filter(|unmet| unmet.signature == group.name)
    {
        let worst = expectations.entry(unmet.statement.clone()).or_insert(unmet.badness);
        *worst = unmet.badness.max(*worst);
    }
    Failure {
        runs: group.runs.len() as u64,
        seed: run.seed,
        needs: match &run.small {
            Some(small) if !small.has_untested => small.needs.clone(),
            _ => String::new(),
        },
        html_report: run.html_report.clone(),
        bundle: beside_report(Artifact::Bundle)
            .filter(|file| recorder.directory.path().join(file).is_file()),
        plan: read(run.small.as_ref().map(|small| small.scenario.clone()).or(original.clone())),
        original: read(original),
        is_confirmed: run.confirmed().is_some(),
        failing_seeds: run.small.as_ref().map_or(0, |small| small.failing_seeds),
        source: recorder.head.digest(&run.scenario),
        expectations,
        ..Failure::new(test, group.verdict, run.headline().to_owned(), run.command.clone())
    }
}
