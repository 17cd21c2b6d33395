//! Shrinks a failing run, tests the result against controls, and writes it as a scenario.

mod controls;
mod failure;
mod lab;
mod reverts;
mod suspects;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use detsim::language::Script;
use detsim::language::ast::Line;
use detsim::run::Options;
use detsim::shrink::{self, Attempt, Cause, Judge, SAMPLE, Shrunk, Wanted};
use detsim_outcomes::confirmation::Confirmation;
use detsim_record::diagnosis::Diagnosis;
use detsim_record::words::counted;
use detsim_record::{RunRecord, Sign, Suspect, Verdict};
use detsim_reports::shrinking::{self, suspects_text};
use detsim_sandbox::{Change, Code, source_name};

use self::controls::Controls;
use self::failure::Failure;
use self::lab::{Experiment, Lab};
use self::suspects::{Comparison, Effort};
use crate::engine::base::Base;
use crate::engine::library::Loaded;
use crate::engine::progress::{Goal, Monitor};
use crate::engine::worlds::Choice;
use crate::engine::{Context, Usage, header};

/// An attempt is abandoned after this many times the CPU time of the original run, plus
/// [`COST_SLACK`]. Both are chosen margins: lower ones would save time on attempts that spin, but
/// could abandon an attempt that was about to fail.
const COST_FACTOR: u32 = 4;
const COST_SLACK: Duration = Duration::from_secs(2);
/// The search leaves this fraction of the budget for testing its result.
const RESERVE_DIVISOR: u32 = 3;
/// An early list of suspects is announced if the failure depends on at most this many of them.
const MATTERING_MAX: usize = 2;
/// An early list is tried only if the search has time for this many runs. It needs about a third.
const RUNS_FOR_EARLY_LIST: u32 = 50;

/// The comment in a scenario whose shrinking ran out of time.
const UNFINISHED: &str = "Shrinking is unfinished, so a smaller scenario may fail too. To \
    continue, give this file to `detsim shrink`.";

/// A failing run to shrink. Its world must be deterministic.
#[derive(Clone, Copy)]
pub struct Task<'a> {
    /// Its scenario.
    pub loaded: &'a Loaded,
    /// Its world and server.
    pub choice: &'a Choice,
    /// A build of the server that does not have the failure, if the user has named one.
    pub base: Option<&'a Base>,
    /// The CPU time of all runs.
    pub budget: Duration,
}

/// A shrunk run. If there was a base, its record has the suspected functions.
#[derive(Clone, Debug)]
pub struct Tested {
    /// The result of the search.
    pub shrunk: Shrunk,
    /// Whether it is known to show the original's bug.
    pub confirmation: Confirmation,
}

impl Task<'_> {
    /// Shrinks the run that has this record.
    ///
    /// # Errors
    ///
    /// If the run's plan cannot be parsed.
    pub fn shrink(&self, context: &Context, record: RunRecord) -> Result<Tested, Usage> {
        self.search(context, record, self.budget / RESERVE_DIVISOR)
    }

    /// Tests a run's scenario against the controls as it is.
    ///
    /// # Errors
    ///
    /// If the run's plan cannot be parsed.
    pub fn confirm(&self, context: &Context, record: RunRecord) -> Result<Confirmation, Usage> {
        Ok(self.search(context, record, self.budget)?.confirmation)
    }

    fn search(
        &self,
        context: &Context,
        record: RunRecord,
        reserve: Duration,
    ) -> Result<Tested, Usage> {
        let Task { loaded, choice, base, budget } = *self;
        // The attempts must accept the same known bugs as the original run. Otherwise a new failure
        // could shrink to an accepted bug that violates the same rule.
        let mut plain = choice.of(&loaded.name).clone();
        plain.criteria.accepted_in_runs.extend(record.policy.accepted.iter().cloned());
        let choice = &plain.with_checkpoints();
        let vocabulary = loaded.registry.vocabulary();
        // A plan has its faults written out, and repeats its run exactly.
        let plan = &Loaded::read(&loaded.name, &record.plan, loaded.registry)?.script;
        let mut failure = Failure::of(&record);
        failure.has_base = base.is_some() || Options::of(plan, record.seed).planted().is_some();
        let failure = &failure;
        let changes = base.and_then(|base| base.changes(choice));
        let base = base.map(|base| base.in_place_of(&plain)).transpose()?;
        let mut runs = Runs {
            lab: Lab {
                scenario: loaded,
                cpu_time_max: Duration::from_nanos(record.cpu_ns) * COST_FACTOR + COST_SLACK,
                cpu_time_left: budget,
                pool: context.workers().begin(Goal::default()),
            },
            controls: Controls::new(context, (choice, base.as_ref()), (plan, &record), failure),
            cause: Cause::of(&record, vocabulary),
            comparison: base
                .as_ref()
                .zip(changes)
                .map(|(base, it)| Comparison::new(&plain, base, it)),
            culprit: None,
            monitor: context.monitor,
            budget,
            failure,
            choice,
            reserve,
        };
        if runs.cause.needs_fault() && runs.controls.fails_without_faults(&mut runs.lab) {
            runs.cause.needs_no_fault();
        }
        let mut shrunk = shrink::shrink(plan, vocabulary, record, &mut runs);
        let Shrunk { script, record, failing_seeds, .. } = &shrunk;
        let mut suspects = runs.suspects((script, record, Effort::Full { rate: *failing_seeds }));
        let Runs { mut lab, mut controls, .. } = runs;
        let confirmation = controls.confirm(&mut lab, script, record.seed, *failing_seeds);
        // No change is to blame for a failure that the base has too.
        suspects.retain(|_| !controls.base_fails());
        shrunk.record.evidence.suspects = suspects;
        shrunk.record.plan = header::of_run(&shrunk.record.plan, &shrunk.record);
        shrunk.script = choice.amend(&shrunk.script).into_owned();
        Ok(Tested { shrunk, confirmation })
    }
}

/// Returns the text of a shrunk scenario. Its header comment says where it came from, what fails,
/// what the failure needs, and whether that is confirmed.
pub fn scenario_text(loaded: &Loaded, Tested { shrunk, confirmation }: &Tested) -> String {
    let Shrunk { script, record, ingredients, is_minimal, failing_seeds, is_unfinished } = shrunk;
    let frequency = failing_seeds.map_or(String::new(), |count| {
        format!(" {count} of {SAMPLE} other seeds fail the same way.")
    });
    let diagnosis = Diagnosis::of(record).map(|diagnosis| diagnosis.headline()).unwrap_or_default();
    let mut comments = vec![format!("{}, from {}.", record.signature, loaded.name), diagnosis];
    let verb = if *is_minimal { "Needs" } else { "Shrunk to" };
    comments.push(format!("{verb} {ingredients}.{frequency}"));
    comments.push(shrinking::confirmation(confirmation));
    if *is_unfinished {
        comments.push(UNFINISHED.to_owned());
    }
    if record.verdict == Verdict::Unmet {
        comments
            .push("Shrinking kept all lines that the failed expectation may depend on.".to_owned());
    }
    let mut script = script.clone();
    let comments = comments
        .into_iter()
        .map(|text| Line { comment: Some(format!(" {text}")), ..Line::default() });
    script.lines.splice(0..0, comments);
    header::of_run(&script.to_string(), record)
}

/// Runs attempts until the budget is spent.
struct Runs<'a> {
    lab: Lab<'a>,
    controls: Controls<'a>,
    failure: &'a Failure,
    cause: Cause,
    choice: &'a Choice,
    comparison: Option<Comparison<'a>>,
    /// The function that has headed an early list of suspects.
    culprit: Option<String>,
    monitor: &'a dyn Monitor,
    budget: Duration,
    /// The CPU time that the search must leave.
    reserve: Duration,
}

impl Runs<'_> {
    fn suspects(&mut self, run: (&Script, &RunRecord, Effort)) -> Vec<Suspect> {
        let Some(comparison) = &self.comparison else { return Vec::new() };
        suspects::rank(&mut self.lab, comparison, run, self.failure)
    }

    /// The code of the failing server. It is empty unless that is etcd.
    fn code(&self) -> Arc<Code> {
        self.choice.servers().first().map(|server| Code::of(&server.program)).unwrap_or_default()
    }
}

impl Judge for Runs<'_> {
    fn has_time(&self) -> bool {
        self.lab.has_time(self.reserve)
    }

    fn failing(&mut self, attempts: &[Attempt], wanted: Wanted) -> Vec<(usize, RunRecord)> {
        // The index of the first attempt that is known to fail.
        let first_failing = AtomicUsize::new(usize::MAX);
        let is_needed =
            |index| wanted != Wanted::First || index <= first_failing.load(Ordering::Relaxed);
        let read = |index: usize, record: RunRecord| {
            let attempt = &attempts[index];
            let fails = self.failure.is_repeated_by(&record)
                && record.operations <= attempt.operations_max
                && attempt.signature.as_ref().is_none_or(|required| *required == record.signature)
                && self.cause.is_kept_by(&record);
            if fails {
                first_failing.fetch_min(index, Ordering::Relaxed);
            }
            fails.then_some((index, record))
        };
        let experiments = attempts.iter().map(|Attempt { script, seed, .. }| Experiment {
            script,
            seed: *seed,
            choice: self.choice,
        });
        let reserve = if wanted == Wanted::Required { Duration::ZERO } else { self.reserve };
        let results = self.lab.run(&Vec::from_iter(experiments), reserve, is_needed, read);
        results.into_iter().flatten().collect()
    }

    fn passes_controls(&mut self, script: &Script, seed: u64) -> bool {
        self.controls.are_passed_by(&mut self.lab, script, seed)
    }

    fn places_in(&self, function: &str) -> Vec<String> {
        let code = self.code();
        let name = source_name(function);
        code.places(|line| source_name(&code.functions[code.lines[line].function].name) == name)
    }

    fn changed_places(&self) -> Vec<Vec<String>> {
        let code = self.code();
        let places = |change: &Change| {
            let own = BTreeSet::from_iter(change.patched.indices());
            code.places(|line| own.contains(&line))
        };
        self.comparison.iter().flat_map(|it| &it.changes.functions).map(places).collect()
    }

    fn has_progressed(&mut self, script: &Script, record: &RunRecord) {
        let cost = Duration::from_nanos(record.cpu_ns) * RUNS_FOR_EARLY_LIST;
        let can_revert = self.comparison.as_ref().is_some_and(Comparison::can_revert);
        if self.culprit.is_some() || !can_revert || !self.lab.has_time(self.reserve + cost) {
            return;
        }
        let suspects = self.suspects((script, record, Effort::OwnSeed));
        let matter = Vec::from_iter(suspects.iter().filter(|it| it.signs.contains(&Sign::Matters)));
        // If many functions matter, reverting them has only changed the schedule.
        if (1..=MATTERING_MAX).contains(&matter.len()) {
            self.culprit = Some(matter[0].function.clone());
            let spent = (self.budget - self.lab.cpu_time_left).as_secs();
            let list = suspects_text(&suspects, "");
            self.monitor.note(&format!(
                "{list}That is a first list, after {spent} CPU s. Shrinking goes on."
            ));
        }
    }

    fn likeliest_places(&self) -> Vec<String> {
        self.culprit.iter().flat_map(|function| self.places_in(function)).collect()
    }

    fn end_search(&mut self) {
        self.reserve = Duration::ZERO;
    }

    fn now_has(&mut self, lines: usize) {
        let (lines, left) = (counted(lines, "lines"), self.lab.cpu_time_left.as_secs());
        self.lab.pool.progress.status = Some(format!("{lines}, {left} CPU s left"));
    }
}
