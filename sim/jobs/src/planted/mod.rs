//! Tests the harness on planted bugs, which are deliberately switched on in detcd. Each bug has a
//! scenario, whose header says which checker must find it, and within how many seeds. As controls,
//! the scenario must pass without the bug, and also with the bug but without its trigger.
//!
//! Turning the trigger off removes the nemeses, and replaces every line that has a `quiet:` comment
//! with the rest of that comment.
//!
//! Each measurement announces its rows to the monitor, and needs a build with the feature
//! `planted`.
#![allow(clippy::disallowed_types, reason = "a budget is real time, outside of the runs")]

mod sweep;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use crate::engine::Case;
use crate::engine::library::parse;
use crate::engine::shrink::Task;
use crate::engine::{Choice, Context, Loaded, Usage};
use detsim::HAS_PLANTED_DEFECTS;
use detsim::run::Options;
use detsim::shrink::Shrunk;
use detsim_outcomes::run_summary;
use detsim_record::words::counted;
use detsim_record::{Finding, RunRecord, Verdict};

pub use self::sweep::sweep;

/// A control runs as many seeds as the search needed, within these chosen bounds on its cost.
const CONTROL_SEEDS_MIN: u64 = 5;
const CONTROL_SEEDS_MAX: u64 = 20;

/// The values of `Mechanism:`, which say how a planted bug relates to the historical bug of etcd
/// that it imitates.
const MECHANISMS: [&str; 2] = ["same", "analogue"];

/// The claims in a scenario's header comment: `Mechanism: same.`, `Seen by: a, b/rule.` and
/// `Within: 20 seeds.` For two bugs, `Seen by: a and b.` requires that neither bug masks the other.
struct Claim {
    /// One of [`MECHANISMS`].
    mechanism: &'static str,
    /// For each bug, the checkers or rules that may detect it.
    seen_by: Vec<Vec<String>>,
    /// The most seeds that the search may need.
    seeds: u64,
}

/// The result of the search for one planted bug.
struct Search {
    /// The first run that showed the bug.
    found: Option<RunRecord>,
    /// The number of seeds that were run.
    seeds: u64,
    cpu: Duration,
}

/// The command that builds detsim with planted bugs, and searches for all of them.
pub const COMMAND: &str = "cargo run --release --bin detsim --features planted -- planted";

/// Fails in a build without planted bugs.
fn require_defects() -> Result<(), Usage> {
    if HAS_PLANTED_DEFECTS {
        Ok(())
    } else {
        Err(Usage(format!("this build has no planted bugs; run `{COMMAND}`")))
    }
}

/// Searches for every planted bug. Returns true if every bug is found, stays found when unrelated
/// events are added to its record, and all control runs pass. `budget` limits the search for each
/// bug.
///
/// # Errors
///
/// If this build has no planted bugs, or a scenario cannot be read, plants no bug or lacks its
/// claims.
pub fn test(context: &Context, selected: &[String], budget: Duration) -> Result<bool, Usage> {
    let scenarios = select(context, selected)?;
    let mut is_sound = true;
    // The mechanism of each bug that was tried, and of each that was found.
    let mut tried = Vec::new();
    let mut found = Vec::new();
    for scenario in &scenarios {
        let defect = defect_of(scenario)?;
        let claim = claim_of(scenario)?;
        let search = search(scenario, &claim, budget);
        tried.push(claim.mechanism);
        if search.found.is_some() {
            found.push(claim.mechanism);
        }
        context.monitor.announce(&search_row(scenario, &defect, &search));
        for change in search.found.iter().flat_map(detsim::invariance::hidden_by) {
            context.monitor.announce(&format!("{:32} HIDDEN by {change}", scenario.name));
            is_sound = false;
        }
        let seeds = search.seeds.clamp(CONTROL_SEEDS_MIN, CONTROL_SEEDS_MAX);
        for (what, control) in
            [("trigger", without_trigger(scenario)?), ("defect", without_bug(scenario)?)]
        {
            let failure = first_failure(&control, seeds);
            is_sound &= failure.is_none();
            context.monitor.announce(&control_row(scenario, what, failure.as_ref()));
        }
    }
    let count =
        |bugs: &[&str], mechanism: &str| bugs.iter().filter(|bug| **bug == mechanism).count();
    let shares =
        MECHANISMS.map(|name| format!("{name} {} of {}", count(&found, name), count(&tried, name)));
    context.monitor.announce(&format!(
        "found {} of {}: {}",
        found.len(),
        tried.len(),
        shares.join(", ")
    ));
    Ok(is_sound && found.len() == tried.len())
}

/// Finds every planted bug, shrinks its failing run within the time `each`, and reports the size
/// and the time. Returns whether every shrunk scenario passes without its bug. A bug that is not
/// found is only reported, because [`test()`] checks that.
///
/// # Errors
///
/// If this build has no planted bugs, or a scenario cannot be read or lacks its claims, or
/// shrinking fails.
pub fn shrink(
    context: &Context,
    selected: &[String],
    budget: Duration,
    each: Duration,
) -> Result<bool, Usage> {
    let scenarios = select(context, selected)?;
    let mut lines = Vec::new();
    let mut seconds = Vec::new();
    let mut fail_without_bug = 0;
    for scenario in &scenarios {
        let claim = claim_of(scenario)?;
        let Some(record) = search(scenario, &claim, budget).found else {
            context.monitor.announce(&format!("{:32} not found", scenario.name));
            continue;
        };
        let began = Instant::now();
        let task = Task { loaded: scenario, choice: &Choice::default(), base: None, budget: each };
        let small = task.shrink(context, record)?.shrunk;
        let took = began.elapsed().as_secs();
        seconds.push(took);
        let Shrunk { script, record, ingredients, .. } = small;
        let length = script.lines.iter().filter(|line| line.statement.is_some()).count() as u64;
        lines.push(length);
        let control = without_bug(&scenario.with_script(script))?;
        let passes_without_bug =
            Case::in_loop(&control, record.seed).run().verdict == Verdict::Passed;
        fail_without_bug += u64::from(!passes_without_bug);
        context.monitor.announce(&format!(
            "{:32} {length:3} lines after {took:3} s: {ingredients}{}",
            scenario.name,
            if passes_without_bug { "" } else { "; FAILS WITHOUT ITS BUG" }
        ));
    }
    context.monitor.announce(&format!(
        "median of {}: {} lines after {} s; {fail_without_bug} failed without the bug",
        lines.len(),
        median(&mut lines),
        median(&mut seconds)
    ));
    Ok(fail_without_bug == 0)
}

/// Reports the signatures of each planted bug's first `seeds` failing runs, or of as many as fit
/// into the budget. Ideally each bug has one signature, and few bugs share a signature.
///
/// # Errors
///
/// If this build has no planted bugs, or a scenario cannot be read or plants no bug.
pub fn signatures(
    context: &Context,
    selected: &[String],
    budget: Duration,
    seeds: usize,
) -> Result<(), Usage> {
    let scenarios = select(context, selected)?;
    let mut distinct = BTreeSet::new();
    let mut with_several_signatures = 0;
    let mut with_few_failures = 0;
    for scenario in &scenarios {
        // This refuses a scenario that plants no bug.
        defect_of(scenario)?;
        let began = Instant::now();
        let runs = (1..)
            .take_while(|_| began.elapsed() < budget)
            .map(|seed| Case::in_loop(scenario, seed).run());
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for record in runs.filter(|record| record.verdict >= Verdict::Unmet).take(seeds) {
            *counts.entry(run_summary::signature(&record)).or_default() += 1;
        }
        let failed: usize = counts.values().sum();
        let shown: Vec<String> =
            counts.iter().map(|(signature, runs)| format!("{runs} {signature}")).collect();
        context.monitor.announce(&format!(
            "{:40} {failed:2} failed: {}",
            scenario.name,
            shown.join(", ")
        ));
        with_several_signatures += usize::from(counts.len() > 1);
        with_few_failures += usize::from(failed < seeds);
        distinct.extend(counts.into_keys());
    }
    context.monitor.announce(&format!(
        "bugs with more than one signature: {with_several_signatures} of {}\n\
         distinct signatures: {}\n\
         bugs with fewer than {}: {with_few_failures}",
        scenarios.len(),
        distinct.len(),
        counted(seeds, "failing seeds")
    ));
    Ok(())
}

/// The median, or 0 if nothing was measured.
fn median(measurements: &mut [u64]) -> u64 {
    measurements.sort_unstable();
    measurements.get(measurements.len() / 2).copied().unwrap_or(0)
}

/// The named scenarios, or the whole group `planted` if none is named.
fn select(context: &Context, selected: &[String]) -> Result<Vec<Loaded>, Usage> {
    require_defects()?;
    let all = ["planted".to_owned()];
    context.library().select(if selected.is_empty() { &all } else { selected })
}

/// The value of a scenario's `option planted=`.
fn defect_of(scenario: &Loaded) -> Result<String, Usage> {
    let planted = Options::of(&scenario.script, 1).planted().map(str::to_owned);
    planted.ok_or_else(|| {
        Usage(format!("{} plants no bug: it lacks the line `option planted=NAME`", scenario.name))
    })
}

/// Reads the claims in a scenario's header comment.
fn claim_of(scenario: &Loaded) -> Result<Claim, Usage> {
    let story = scenario.story.join(" ");
    // The text between a label and the next full stop.
    let given = |label: &str| {
        let (_, rest) = story.split_once(label)?;
        rest.split_once('.').map(|(given, _)| given.trim().to_owned())
    };
    let seeds = given("Within:").and_then(|given| given.split_once(" seed")?.0.parse().ok());
    let mechanism = given("Mechanism:").and_then(|given| {
        MECHANISMS.into_iter().find(|name| given.split(',').next() == Some(name))
    });
    match (given("Seen by:"), seeds, mechanism) {
        (Some(checkers), Some(seeds), Some(mechanism)) => {
            let of_one = |checkers: &str| checkers.split(", ").map(str::to_owned).collect();
            Ok(Claim { mechanism, seen_by: checkers.split(" and ").map(of_one).collect(), seeds })
        }
        _ => Err(Usage(format!(
            "the header comment of {} must contain three sentences: `Mechanism: same.` (or \
             `Mechanism: analogue, REASON.`), `Seen by: CHECKERS.` and `Within: N seeds.`",
            scenario.name
        ))),
    }
}

/// Runs the seeds from 1 on, until one shows the bug, or the claimed seeds or the budget run out.
fn search(scenario: &Loaded, claim: &Claim, budget: Duration) -> Search {
    let began = Instant::now();
    let mut search = Search { found: None, seeds: 0, cpu: Duration::ZERO };
    while search.found.is_none() && search.seeds < claim.seeds && began.elapsed() < budget {
        search.seeds += 1;
        let record = Case::in_loop(scenario, search.seeds).run();
        search.cpu += Duration::from_nanos(record.cpu_ns);
        if is_found(&record, claim) {
            search.found = Some(record);
        }
    }
    search
}

/// Whether the primary finding is from a claimed checker, and this run detects every planted bug.
/// Harness errors and undecided runs do not count.
fn is_found(record: &RunRecord, claim: &Claim) -> bool {
    let is_seen = |finding: &Finding, by: &Vec<String>| {
        by.iter().any(|name| *name == finding.rule.checker_name() || *name == finding.signature())
    };
    record.verdict >= Verdict::Unmet
        && record.primary().is_some_and(|first| claim.seen_by.iter().any(|by| is_seen(first, by)))
        && claim.seen_by.iter().all(|by| record.findings.iter().any(|finding| is_seen(finding, by)))
}

/// The first run that does not pass, among the seeds from 1 to `seeds`.
fn first_failure(scenario: &Loaded, seeds: u64) -> Option<RunRecord> {
    let mut runs = (1..=seeds).map(|seed| Case::in_loop(scenario, seed).run());
    runs.find(|record| record.verdict != Verdict::Passed)
}

/// Returns the scenario with its bug, but without the faults that trigger the bug.
fn without_trigger(scenario: &Loaded) -> Result<Loaded, Usage> {
    let quiet = |line: &str| match line.split_once(" # quiet:") {
        Some((_, instead)) => instead.trim().to_owned(),
        None if line.starts_with("nemesis ") => String::new(),
        None => line.to_owned(),
    };
    without("trigger", scenario, quiet)
}

/// Returns the scenario without its planted bug.
fn without_bug(scenario: &Loaded) -> Result<Loaded, Usage> {
    let is_kept = |word: &&str| !word.starts_with("planted=");
    let unplanted = |line: &str| {
        if line.starts_with("option ") {
            line.split(' ').filter(is_kept).collect::<Vec<_>>().join(" ")
        } else {
            line.to_owned()
        }
    };
    without("bug", scenario, unplanted)
}

/// Returns the scenario without `what`, which `change` removes from each line. An `option` line
/// that has lost all its options is dropped, because it would not parse.
fn without(
    what: &str,
    scenario: &Loaded,
    change: impl Fn(&str) -> String,
) -> Result<Loaded, Usage> {
    let name = format!("{} without its {what}", scenario.name);
    let text = scenario.text();
    let lines: Vec<String> = text.lines().map(change).filter(|line| line != "option").collect();
    Ok(parse(&name, &name, &(lines.join("\n") + "\noption lenient"), scenario.registry)?.0)
}

fn search_row(scenario: &Loaded, defect: &str, search: &Search) -> String {
    let cost =
        format!("{}, {:.1} s of CPU", counted(search.seeds, "seeds"), search.cpu.as_secs_f64());
    match &search.found {
        Some(record) => {
            format!("{:32} {defect:28} found by {} after {cost}", scenario.name, record.signature)
        }
        None => format!("{:32} {defect:28} NOT FOUND within {cost}", scenario.name),
    }
}

fn control_row(scenario: &Loaded, what: &str, failure: Option<&RunRecord>) -> String {
    let name = &scenario.name;
    match failure {
        None => format!("{name:32} no failure without its {what}"),
        Some(record) => format!(
            "{name:32} DOES NOT PASS without its {what}: {} {} with seed {}",
            record.verdict.name(),
            record.signature,
            record.seed
        ),
    }
}
