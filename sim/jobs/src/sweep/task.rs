//! One run of a sweep: its scenario is generated and run, perhaps checked for determinism or against
//! a base, and then counted towards the sweep's coverage.

use std::borrow::Cow;

use detsim::language::ast::Action;
use detsim::requests;
use detsim::seed::{Draw, Streams};
use detsim::swarm::profiles::Subject;
use detsim::swarm::states::{STATES, overlaps};
use detsim::swarm::{Drawn, goals};
use detsim_outcomes::outcome::Outcome;
use detsim_outcomes::run_summary::{RunSummary, Unmet};
use detsim_outcomes::sweep::obligations::Counts;
use detsim_outcomes::sweep::{Point, SeedResult};
use detsim_record::{Ending, Remark, RunRecord, Verdict};

use super::{Suite, Sweep, apps, code};
use crate::engine::library::Form;
use crate::engine::{Artifact, Case, Context, Keep, Loaded, budget, interrupt};
use crate::repeat::{repeat, show_hash};

/// One run of a sweep.
pub(super) enum Task<'a> {
    /// The scenario that this seed generates.
    Generated(u64),
    /// A scenario or a profile that the user has named.
    Given(Case<'a>),
    /// A run that is repeated only as an example, and does not count.
    Example(Case<'a>),
}

/// The result of [`Sweep::run_case`].
struct Finished {
    outcome: Outcome,
    /// The text of the scenario, if it was generated.
    script: Option<String>,
    /// Whether the run was repeated to check its determinism.
    repeated: bool,
    /// The executed lines of the server's code, for [`code::Meter::has_entered`].
    lines: Vec<usize>,
    /// Why a known bug is not accepted in this run, if the patch seems to cause it.
    blame: Option<Remark>,
}

impl Sweep<'_> {
    /// Generates a task's scenario if necessary, runs it, and notes which coverage goals, states,
    /// requests and obligations the run has reached. `profile` is the saved profile of `--app`,
    /// which replay commands name.
    pub(super) fn perform(&self, task: &Task<'_>, profile: Option<&str>) -> SeedResult {
        let suite = self.suite;
        let (scenario, seed, features, profiles) = match *task {
            Task::Given(Case { scenario, seed, .. }) if scenario.is_generator() => {
                let Drawn { script, features, profiles } = suite.draw(scenario, seed);
                (Cow::Owned(scenario.drawn(script)), seed, features, profiles)
            }
            Task::Given(case) | Task::Example(case) => {
                (Cow::Borrowed(case.scenario), case.seed, Vec::new(), Vec::new())
            }
            Task::Generated(seed) => {
                let Drawn { script, features, profiles } = suite.swarm.draw(seed);
                let scenario = Loaded::generated(script, self.context.registry);
                (Cow::Owned(scenario), seed, features, profiles)
            }
        };
        let counts = !matches!(task, Task::Example(_));
        let Finished { outcome, script, repeated, lines, blame } =
            self.run_case(&suite.case(&scenario, seed), profile, counts);
        let (record, mut summary) = outcome.into_parts();
        add_expectations(&mut summary, &scenario, &record);
        summary
            .explanation
            .extend(blame.map(|why| format!(" {}", detsim_reports::notes::remark(&why))));
        let mut goals =
            Vec::from_iter(goals::reached(&record).iter().map(|(name, _)| name.to_string()));
        goals.extend(overlaps(&record));
        let reached = |(name, subject): (String, Subject)| {
            Some((name.replace(' ', "-"), has_reached(&subject, suite, &goals, &lines)?))
        };
        let controller =
            if let Task::Given(case) = task { suite.controller(case.scenario) } else { None };
        let is_aimed = scenario.script.has(|it| matches!(it.action(), Some(Action::Intercept(..))));
        let point = controller.map(|controller| Point {
            index: controller.point_of(seed),
            total: controller.point_count(),
            has_struck: (!is_aimed
                || record.history.apps.iter().any(|app| !app.intercepted.is_empty()))
                && summary.verdict != Verdict::Undecided,
        });
        SeedResult {
            summary,
            point,
            features,
            subjects: profiles.into_iter().filter_map(reached).collect(),
            goals,
            requests: requests::reached(&record).iter().map(ToString::to_string).collect(),
            obligations: Counts::of(&record),
            repeated,
            script: script.unwrap_or_default(),
        }
    }

    /// Does one run. In a simulated world, some of the runs that count are done twice to check
    /// their determinism.
    fn run_case(&self, case: &Case<'_>, profile: Option<&str>, counts: bool) -> Finished {
        let Sweep { context, options, suite, campaign, .. } = *self;
        let Case { scenario, seed, .. } = *case;
        let choice = case.world();
        // The criteria are written into a generated script, so that it fails without the sweep's
        // options.
        let mut script = scenario.is_drawn().then(|| choice.amend(&scenario.script).to_string());

        let is_sampled = counts
            && choice.is_deterministic()
            && Streams::new(seed)
                .stream("check-determinism")
                .chance_per_10k(options.repeated_per_10k);
        let choice = if is_sampled { &choice.hashing_memory() } else { choice };
        let case = Case { choice, ..*case };
        let line_coverage = suite.meter.as_ref().map(code::Meter::begin_run);
        let metered = line_coverage.clone().map(|coverage| choice.covering(coverage));
        let mut record = Case { choice: metered.as_ref().unwrap_or(choice), ..case }.run();
        let lines = line_coverage.map(|coverage| coverage.lines()).unwrap_or_default();

        // If the patch seems to cause an accepted bug, the run is repeated without accepting it.
        let regression =
            suite.base.as_ref().and_then(|base| base.regression(choice, scenario, &record));
        if let Some((_, strict)) = &regression {
            record = Case { scenario: strict, ..case }.run();
            script = Some(strict.text());
        }
        let mut repeated =
            is_sampled && record.trace_hash.is_some() && record.verdict != Verdict::Skipped;
        if repeated && !interrupt::is_requested() {
            match budget::attempt(true, || repeat(context, &case, false)) {
                Some(again) => record = compared(context, record, again.map(|(run, _)| run)),
                None => repeated = false,
            }
        }
        let blame = regression.map(|(why, _)| why);
        record.remarks.extend(blame.clone());

        // A failure is replayed from its saved scenario, unless its seed alone generates that again
        // and does so quickly.
        let is_altered = !counts
            || blame.is_some()
            || !record.history.apps.is_empty()
            || options.reproduce.is_some()
            || suite.swarm.faults != suite.swarm.scale.faults;
        let replay_from = (is_altered && script.is_some()).then_some(Artifact::Scenario);
        let keep = Keep { scenario: script.as_deref(), replay_from, ..Keep::default() };
        let replay =
            context.replay_command(&Case { scenario: &apps::as_file(scenario, profile), ..case });
        let outcome = if counts {
            campaign.add(&case, record, replay, &keep)
        } else {
            campaign.keep(&case, record, replay, &keep)
        };
        Finished { outcome, script, repeated, lines, blame }
    }
}

/// For a user's scenario, says in the summary which expectations failed, and whether the rest of the
/// scenario was skipped. A nightly run needs that, so that a muted failure does not hide a new one.
pub(crate) fn add_expectations(summary: &mut RunSummary, scenario: &Loaded, record: &RunRecord) {
    if matches!(scenario.form, Form::Fixed) && record.verdict >= Verdict::Unmet {
        summary.unmet = Unmet::all(record);
        if let Ending::CutShort(why) = &record.execution.ending {
            summary.remarks.push(Remark::CutShort { why: why.clone() });
        }
    }
}

/// Whether a run reached the function or the coverage goal that its profile aims at. `None` if this
/// world cannot observe that.
fn has_reached(
    subject: &Subject,
    suite: &Suite,
    goals: &[String],
    lines: &[usize],
) -> Option<bool> {
    let by_function = || suite.meter.as_ref()?.has_entered(lines, subject.enters.as_ref()?);
    let by_goal = || {
        let states = STATES.iter().map(|state| (state.name, state.needs));
        let mut all = goals::GOALS.iter().map(|goal| (goal.name, goal.needs)).chain(states);
        let (name, needs) = all.find(|(name, _)| Some(*name) == subject.goal)?;
        let is_visible = needs.iter().all(|need| suite.swarm.capabilities.has(*need));
        is_visible.then(|| goals.iter().any(|goal| goal == name))
    };
    by_function().or_else(by_goal)
}

/// If the trace hash of a repetition differs, judges the run again with that observation.
fn compared(
    context: &Context,
    mut record: RunRecord,
    again: Result<RunSummary, String>,
) -> RunRecord {
    let difference = match again {
        Ok(again) if again.trace_hash == record.trace_hash => return record,
        Ok(again) => {
            let [here, there] = [record.trace_hash, again.trace_hash].map(show_hash);
            format!("the trace hash was {here} here, but {there} in a fresh process")
        }
        Err(why) => format!("the run could not be repeated in a fresh process: {why}"),
    };
    record.execution.nondeterminism = Some(difference);
    detsim::run::judge(&context.registry, record.observed)
}
