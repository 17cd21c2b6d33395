//! Runs a round, which is all steps with one version of the user's files, and decides the outcome
//! of each step.
//!
//! Two things besides its runs decide a step's outcome. A [`Concern`] is a problem with its remedy.
//! A [`Guess`] is something that the files do not reveal, so that detsim had to assume it.

use std::collections::{BTreeMap, BTreeSet};

use crate::engine::criteria::STEP;
use crate::engine::{
    Artifact, Campaign, Case, Choice, Context, Files, Keep, Loaded, Seeds, Series, Usage, budget,
    header, interrupt, shown,
};
use detsim::language::value::show_duration;
use detsim_deployment::{Guess, Topic};
use detsim_outcomes::advice::Advice;
use detsim_outcomes::run_summary::RunSummary;
use detsim_record::Verdict;
use detsim_reports::rehearsal::{Downtime, Lost, Outcome, Replay, Row};

use super::Options;
use super::concern::Concern;
use super::observed::Observed;
use super::steps::{BUMP, Step};
use super::subject::Subject;

const INTERRUPTED: &str = "The rehearsal was interrupted.";
const NO_TIME: &str = "The step did not fit into the budget. Give a larger `--budget`.";
const CANNOT_START: &str = "The real cluster would not start: see the step first-start.";
const OWN_PLAN: &str = "detsim's own plan has failed, which says nothing against your files. ";
const UNRELIABLE: &str =
    "The result is not reliable, because detsim had to guess a setting that this step depends on.";

/// Whether a guess on which a step depends leaves the step undecided, however its run ended. Other
/// guesses assume the best case, so a failure counts in spite of them.
fn makes_run_unreliable(guess: &Guess, step: Step) -> bool {
    match guess.topic {
        Topic::Everything | Topic::Starts | Topic::EmptyDisk | Topic::Scripts => true,
        Topic::Data | Topic::Restarts => true,
        Topic::Bootstrap => step != Step::FirstStart,
        _ => false,
    }
}

/// The parts of a run that the report needs.
struct Run {
    summary: RunSummary,
    observed: Observed,
    replay: Replay,
}

/// The result of a step.
pub struct Judged {
    pub step: Step,
    pub row: Row,
    /// The verdict that this step contributes to the exit code.
    pub verdict: Verdict,
    /// The step's concerns, each with the outcome that it causes.
    pub concerns: Vec<(Outcome, Concern)>,
    /// Whether the step's run has failed, and the earlier files have no decided run to compare with.
    pub is_uncompared: bool,
}

impl Judged {
    pub fn new(step: Step) -> Judged {
        let row = Row { name: step.name(), story: step.story(), ..Row::default() };
        Judged { step, row, verdict: Verdict::Passed, concerns: Vec::new(), is_uncompared: false }
    }

    /// Adds a concern. The step's outcome can only get worse from it.
    fn add(&mut self, outcome: Outcome, concern: Concern) {
        self.worsen(outcome);
        self.concerns.push((outcome, concern));
    }

    /// Makes the outcome at least this bad.
    pub fn worsen(&mut self, outcome: Outcome) {
        self.row.outcome = self.row.outcome.max(outcome);
        self.verdict = self.verdict.max(match outcome {
            Outcome::Failed => Verdict::Unmet,
            Outcome::Undecided => Verdict::Undecided,
            _ => Verdict::Passed,
        });
    }

    /// Whether [`Round::excuse`] should compare this step with another version of the files. A step
    /// that changes the files uses both versions, so it has nothing to be compared with.
    pub fn needs_excuse(&self) -> bool {
        self.row.outcome >= Outcome::Warning && !self.step.is_change()
    }

    /// Excuses the step, so that it affects neither the advice nor the exit code.
    pub fn allow(&mut self) {
        self.row.outcome = Outcome::Allowed;
        self.verdict = Verdict::Passed;
        self.concerns.clear();
    }

    /// Excuses the step, and puts the sentence first in its row.
    pub fn allow_because(&mut self, sentence: &str) {
        self.allow();
        self.row.seen.insert(0, sentence.to_owned());
    }

    /// Turns a failure into a warning, and begins its description with the sentence.
    pub fn soften_because(&mut self, sentence: &str) {
        (self.row.outcome, self.verdict) = (Outcome::Warning, Verdict::Passed);
        self.concerns.iter_mut().for_each(|(outcome, _)| *outcome = Outcome::Warning);
        self.row.seen.iter_mut().take(1).for_each(|seen| seen.insert_str(0, sentence));
    }

    /// Makes the step undecided, and with it the concerns that had failed it.
    pub fn leave_undecided(&mut self) {
        (self.row.outcome, self.verdict) = (Outcome::Undecided, Verdict::Undecided);
        for (outcome, _) in &mut self.concerns {
            *outcome = Outcome::Undecided.min(*outcome);
        }
    }

    /// Fails the step for one of its concerns, which may have been only a warning.
    pub fn fail_for(&mut self, concern: &Concern) {
        self.worsen(Outcome::Failed);
        for (outcome, _) in self.concerns.iter_mut().filter(|(_, own)| own.is_like(concern)) {
            *outcome = Outcome::Failed;
        }
    }

    /// Worsens the outcome, and puts the sentence first in the step's row.
    fn worsen_because(&mut self, outcome: Outcome, sentence: impl Into<String>) {
        self.worsen(outcome);
        self.row.seen.insert(0, sentence.into());
    }
}

/// What all rounds of a rehearsal share.
#[derive(Clone, Copy)]
pub struct Stage<'a> {
    pub context: &'a Context,
    pub options: &'a Options,
    pub campaign: &'a Campaign,
    pub choice: &'a Choice,
    /// The same world with checkpoints, so that runs with the same beginning simulate it only once.
    pub shared: &'a Choice,
    /// What is saved of each run.
    pub files: Files,
}

/// The runs of all steps with one version of the user's files.
pub struct Round<'a> {
    pub stage: Stage<'a>,
    pub subject: Subject<'a>,
    /// The suffix of this round's file names, such as `-patch1`.
    suffix: String,
    runs: BTreeMap<Step, Vec<Run>>,
    /// The run of the step `restore` without a new token and a bump.
    plain_restore: Option<Run>,
}

impl<'a> Round<'a> {
    fn new(stage: Stage<'a>, subject: Subject<'a>, suffix: &str) -> Round<'a> {
        Round {
            stage,
            subject,
            suffix: suffix.to_owned(),
            runs: BTreeMap::new(),
            plain_restore: None,
        }
    }

    /// Begins a round by running `first-start`, and `ageing` if it is among `steps`. All other
    /// steps build on these two.
    pub fn begin(
        stage: Stage<'a>,
        subject: Subject<'a>,
        suffix: &str,
        steps: &[Step],
    ) -> Result<Round<'a>, Usage> {
        let mut round = Round::new(stage, subject, suffix);
        round.run_steps(&[Step::FirstStart], stage.shared)?;
        if round.has_started() && steps.contains(&Step::Ageing) {
            round.run_steps(&[Step::Ageing], stage.shared)?;
            round.subject.is_aged = round.has_passed(Step::Ageing);
        }
        Ok(round)
    }

    /// For each seed, whether the run of a step fails with at least this verdict. `None` stands for
    /// an undecided run.
    pub fn failing_seeds(
        stage: Stage<'a>,
        subject: Subject<'a>,
        step: Step,
        verdict: Verdict,
    ) -> Result<Vec<Option<bool>>, Usage> {
        if subject.why_skipped(step).is_some() {
            return Ok(Vec::new());
        }
        let mut round = Round::new(stage, subject, "");
        round.run_steps(&[step], stage.shared)?;
        let fails = |run: &Run| {
            let mut judged = Judged::new(step);
            round.judge_run(step, run, &mut judged);
            // A cluster that does not start ends the run early, and so shows nothing better.
            let has_begun = step == Step::FirstStart || run.observed.has_begun;
            let fails =
                judged.row.outcome == Outcome::Failed && (judged.verdict >= verdict || !has_begun);
            run.summary.judged_verdict().is_decided().then_some(fails)
        };
        Ok(round.runs.values().flatten().map(fails).collect())
    }

    /// Runs those `steps` that have not run yet, and returns the outcomes of all `steps`.
    pub fn judge_all(&mut self, steps: &[Step]) -> Result<Vec<Judged>, Usage> {
        // A change starts from the old files, so it can run even if the new files cannot create a
        // cluster.
        let can_run = |step: &Step| {
            (self.has_started() || self.subject.running.is_some() && step.is_change())
                && *step != Step::Settings
                && !self.runs.contains_key(step)
                && self.subject.why_skipped(*step).is_none()
        };
        // The last steps take longest, so they start first.
        let due = steps.iter().rev().copied().filter(can_run);
        let (heavy, light): (Vec<Step>, Vec<Step>) =
            due.partition(|step| self.subject.is_heavy(*step));
        self.run_steps(&light, self.stage.shared)?;
        heavy.iter().try_for_each(|step| self.run_steps(&[*step], self.stage.choice))?;
        if self.suffix.is_empty() && self.has_passed(Step::Restore) && self.subject.can_bump() {
            self.restore_plainly()?;
        }
        Ok(steps.iter().map(|step| self.judge(*step)).collect())
    }

    /// Runs the step `restore` once more, without the flags that operators often leave out.
    fn restore_plainly(&mut self) -> Result<(), Usage> {
        if self.plain_restore.is_none() {
            let options = &Options {
                seeds: Seeds::one(self.stage.options.seeds.first),
                ..self.stage.options.clone()
            };
            let subject = Subject { restores_plainly: true, ..self.subject };
            let mut plain = Round::new(Stage { options, ..self.stage }, subject, "-plain");
            plain.run_steps(&[Step::Restore], self.stage.shared)?;
            self.plain_restore = plain.runs.into_values().flatten().next();
        }
        Ok(())
    }

    /// Says which flags the step `restore` has used, and what has happened without them.
    fn restore_flags(&self) -> String {
        let mut flags = "--name, --initial-cluster, --initial-advertise-peer-urls and a new \
            --initial-cluster-token"
            .to_owned();
        if self.subject.can_bump() {
            flags += &format!(", and with --bump-revision {BUMP} --mark-compacted");
        }
        let without =
            self.plain_restore.iter().filter(|run| run.summary.judged_verdict().is_decided());
        let without = without.map(|run| match run.observed.seen.first() {
            Some(seen) if !run.summary.judged_verdict().is_green() => {
                format!(" With the old token and no bump, the step fails. {seen}")
            }
            _ => " With the old token and no bump, it passes too.".to_owned(),
        });
        format!("detsim restored with {flags}.{}", String::from_iter(without))
    }

    /// Excuses the steps of another round that go no better in this round. Their problems are then
    /// not caused by the other round's files. If this round has not run those steps, it runs them.
    pub fn excuse<'j>(
        &mut self,
        others: impl IntoIterator<Item = &'j mut Judged>,
    ) -> Result<(), Usage> {
        let others = Vec::from_iter(others.into_iter().filter(|other| other.needs_excuse()));
        let steps = Vec::from_iter(others.iter().map(|other| other.step));
        for (own, other) in self.judge_all(&steps)?.into_iter().zip(others) {
            let is_old = |(outcome, concern): &(Outcome, Concern)| {
                own.concerns
                    .iter()
                    .any(|(old_outcome, old)| old_outcome >= outcome && old.covers(concern))
            };
            other.is_uncompared |= other.row.outcome == Outcome::Failed
                && !other.row.is_found_by_reading
                && own.row.outcome == Outcome::Undecided
                && self
                    .worst(own.step)
                    .is_none_or(|run| !run.summary.judged_verdict().is_decided());
            // With `--to`, an undecided step stays undecided, even if the old files needed the same
            // guess.
            let is_excusable =
                other.row.outcome != Outcome::Undecided || self.stage.options.to.is_empty();
            other.concerns.retain(|concern| !(is_excusable && is_old(concern)));
            if is_excusable
                && other.concerns.is_empty()
                && other.row.outcome <= own.row.outcome
                && other.verdict <= own.verdict
            {
                other.allow_because("The step goes no better with the old files.");
            }
        }
        Ok(())
    }

    /// Whether the steps after `ageing` can run.
    pub fn can_run_later_steps(&self) -> bool {
        self.has_started()
            && self.worst(Step::Ageing).is_none_or(|run| run.summary.judged_verdict().is_green())
    }

    /// Whether the step `first-start` has created a cluster that serves clients.
    pub fn has_started(&self) -> bool {
        self.has_passed(Step::FirstStart)
    }

    /// Whether the step `first-start` has run to its end, and has failed.
    pub fn cannot_start(&self) -> bool {
        self.worst(Step::FirstStart)
            .is_some_and(|run| run.summary.judged_verdict() >= Verdict::Unmet)
    }

    /// The seed of a step's worst run.
    pub fn worst_seed(&self, step: Step) -> u64 {
        self.worst(step).map_or(self.stage.options.seeds.first, |run| run.summary.seed)
    }

    /// The seeds of a step. One with a large backup gets only the first, because its runs are slow.
    fn seeds(&self, step: Step) -> Seeds {
        if self.subject.is_heavy(step) {
            Seeds::one(self.stage.options.seeds.first)
        } else {
            self.stage.options.seeds
        }
    }

    /// The worst run of a step. A failure ranks first, then a forbidden election, then the verdict,
    /// in which all kinds of passing are equal, and then the outage. The lowest seed wins a tie.
    fn worst(&self, step: Step) -> Option<&Run> {
        let rank = |Run { summary, observed, .. }: &&Run| {
            (
                !summary.judged_verdict().is_green(),
                observed.has_election && step.forbids_elections(),
                summary.judged_verdict().max(Verdict::Accepted),
                observed.outage,
            )
        };
        self.runs.get(&step)?.iter().rev().max_by_key(rank)
    }

    fn has_passed(&self, step: Step) -> bool {
        self.worst(step).is_some_and(|run| run.summary.judged_verdict().is_green())
    }

    /// Runs steps that have not run yet, and keeps the runs of each in the order of their seeds.
    fn run_steps(&mut self, steps: &[Step], choice: &Choice) -> Result<(), Usage> {
        let directory = &self.stage.campaign.directory;
        let mut series = Vec::new();
        for &step in steps {
            let text = header::write(&self.subject.scenario(step), choice.environment());
            let path =
                shown(&directory.put(&format!("{}{}.scenario", step.name(), self.suffix), &text)?);
            series.push(Series {
                case: (step, Loaded::read(&path, &text, self.stage.context.registry)?),
                seeds: self.seeds(step),
            });
        }
        let mut done = BTreeMap::<Step, Vec<Run>>::new();
        let work =
            |(step, scenario): &(Step, Loaded), seed| self.run_step(*step, scenario, choice, seed);
        self.stage.campaign.run(&series, None, work, |(step, _), run| {
            let verdict = run.summary.judged_verdict();
            let runs = done.entry(*step).or_default();
            runs.push(run);
            runs.sort_by_key(|run| run.summary.seed);
            verdict
        });
        self.runs.append(&mut done);
        Ok(())
    }

    fn run_step(&self, step: Step, scenario: &Loaded, choice: &Choice, seed: u64) -> Run {
        let Stage { context, campaign, .. } = self.stage;
        let case = Case { scenario, seed, choice };
        let record = case.run();
        let observed = Observed::of(&record);
        let name = format!("{}{}", step.name(), self.suffix);
        let stem = format!("{name}-{seed}");
        let html_report = Artifact::Report.of(&stem);
        let command =
            context.command_on_run("replay", scenario, seed, &choice.criteria.arguments());
        let keep = Keep { name: Some(stem), ..Keep::always(self.stage.files) };
        let summary = campaign.add(&case, record, command, &keep).into_summary();
        let replay = Replay {
            scenario: Artifact::Scenario.of(&name),
            html_report: summary.html_report.clone().unwrap_or(html_report),
            command: summary.command.to_string(),
        };
        Run { summary, observed, replay }
    }

    pub fn summaries(&self) -> impl Iterator<Item = &RunSummary> {
        self.runs.values().flatten().map(|run| &run.summary)
    }

    /// Sentences on how the simulated clusters of this round's steps differ from the user's
    /// cluster.
    pub fn deviations(&self) -> impl Iterator<Item = String> {
        self.runs.keys().filter_map(|step| self.subject.deviation(*step))
    }

    /// Decides the outcome of a step from its runs, its configuration and detsim's guesses.
    fn judge(&self, step: Step) -> Judged {
        let mut judged = Judged::new(step);
        if let Some(why) = self.subject.why_skipped(step) {
            judged.worsen_because(Outcome::Skipped, why);
            return judged;
        }
        let guesses = self.subject.versions(step).map(|version| &version.deployment.guesses);
        let guesses = guesses.into_iter().flatten().filter(|guess| step.depends_on(guess.topic));
        let guesses = BTreeSet::from_iter(guesses);
        match self.worst(step) {
            Some(run) => {
                self.describe(step, run, &mut judged.row);
                if guesses.iter().any(|guess| makes_run_unreliable(guess, step)) {
                    judged.worsen_because(Outcome::Undecided, UNRELIABLE);
                } else {
                    self.judge_run(step, run, &mut judged);
                }
            }
            None if step == Step::Settings => judged.worsen(Outcome::Passed),
            None if interrupt::is_requested() => {
                judged.worsen_because(Outcome::Undecided, INTERRUPTED)
            }
            None if budget::is_spent() => judged.worsen_because(Outcome::Undecided, NO_TIME),
            None => judged.worsen_because(Outcome::Skipped, "The first start did not succeed."),
        }
        // If any setting may have been misread, the files prove nothing.
        if guesses.iter().all(|guess| guess.topic != Topic::Everything) {
            self.judge_files(&mut judged);
        }
        // The sandbox can start a cluster that the real launcher cannot.
        let mut problems = self.subject.deployment.problems.iter();
        if judged.row.outcome == Outcome::Passed
            && ![Step::FirstStart, Step::Settings].contains(&step)
            && problems.any(|problem| problem.is_fatal && problem.topic == Topic::FirstStart)
        {
            judged.row.outcome = Outcome::Skipped;
            judged.row.seen = vec![CANNOT_START.to_owned()];
        }
        if judged.row.outcome != Outcome::Skipped {
            for Guess { what, settled_by, .. } in guesses.into_iter().chain(self.new_guesses(step))
            {
                judged.add(
                    Outcome::Undecided,
                    Concern::manual(what.clone(), Advice::SettleGuess { how: settled_by.clone() }),
                );
            }
        }
        // `--accept` excuses a step, but must not hide that the rehearsal was interrupted.
        if judged.row.outcome > Outcome::Passed
            && self.stage.context.criteria.accepted(STEP).any(|name| name == step.name())
            && !interrupt::is_requested()
        {
            judged.allow();
        }
        judged
    }

    /// Adds the concerns that follow from reading the files to a step whose run has been judged.
    fn judge_files(&self, judged: &mut Judged) {
        let is_shown_by_run = judged.row.outcome == Outcome::Failed;
        let is_unexplained = is_shown_by_run && judged.concerns.is_empty();
        for concern in self.subject.concerns(judged.step) {
            // A problem in the files gets the blame for a failure that nothing else explains.
            let mut problems = self.subject.deployment.problems.iter();
            let explains =
                is_unexplained && problems.any(|problem| problem.remedy == concern.remedy);
            judged.add(
                if concern.is_fatal || explains { Outcome::Failed } else { Outcome::Warning },
                concern,
            );
        }
        judged.row.is_found_by_reading = judged.row.outcome == Outcome::Failed && !is_shown_by_run;
    }

    /// For the step `change`, the guesses that only the new files need. The run has not tried that
    /// part of the change, so it cannot show that the change is safe.
    fn new_guesses(&self, step: Step) -> Vec<&'a Guess> {
        let (Step::Change, Some(running)) = (step, self.subject.running) else {
            return Vec::new();
        };
        let is_new =
            |guess: &&Guess| !running.deployment.guesses.iter().any(|old| old.covers(guess));
        self.subject.deployment.guesses.iter().filter(is_new).collect()
    }

    /// Decides the outcome of a step from its worst run, and adds the remedies that the run
    /// suggests.
    fn judge_run(&self, step: Step, Run { summary, observed, .. }: &Run, judged: &mut Judged) {
        let limit = self.subject.conditions.max_outage;
        match summary.judged_verdict() {
            Verdict::Skipped | Verdict::Undecided => return judged.worsen(Outcome::Undecided),
            Verdict::Harness => {
                judged.verdict = Verdict::Harness;
                return judged.worsen(Outcome::Undecided);
            }
            failure if !failure.is_green() => {
                if step == Step::Runbook
                    && let Some(excuse) = observed.scripts.excuse(&self.subject)
                {
                    return judged.add(Outcome::Undecided, excuse);
                }
                if self.is_own_plan(step) {
                    judged.row.lost = None;
                    judged
                        .row
                        .seen
                        .iter_mut()
                        .take(1)
                        .for_each(|seen| seen.insert_str(0, OWN_PLAN));
                    return judged.add(Outcome::Undecided, Concern::manual("", Advice::PlanByHand));
                }
                judged.row.outcome = Outcome::Failed;
                judged.verdict = failure;
            }
            _ if step.forbids_elections() && observed.has_election => {
                judged.worsen_because(Outcome::Failed, "There was an election.")
            }
            _ if self.subject.limits_outages(step) && observed.exceeds(limit) => {
                let limit = show_duration(limit);
                let why = format!("An outage lasted longer than {limit}, or never ended.");
                judged.worsen_because(Outcome::Failed, why);
            }
            _ => self.judge_passed(step, observed, judged),
        }
        let has_failed = judged.row.outcome == Outcome::Failed;
        let concerns = match step {
            Step::Runbook if has_failed => vec![observed.scripts.remedy(&self.subject)],
            Step::Runbook => Vec::from_iter(observed.scripts.missing_bump(&self.subject)),
            // The further steps are what the operator does besides restarts, such as `etcdctl
            // member update`. They are advised only if the step `change` has shown that they work.
            Step::RestartsOnly if has_failed && self.has_passed(Step::Change) => {
                vec![Concern::manual("", Advice::TakeFurtherSteps)]
            }
            Step::RestartsOnly => Vec::new(),
            _ if has_failed => self.subject.remedies(step, observed),
            _ => Vec::new(),
        };
        let fixes =
            summary.defects.iter().filter(|defect| !defect.is_accepted).filter_map(|defect| {
                let action = Advice::Upgrade { release: defect.fixed_in.as_ref()?.to_string() };
                Some(Concern::manual(
                    format!("That release fixes the known bug {}.", defect.name),
                    action,
                ))
            });
        for concern in concerns.into_iter().chain(fixes) {
            judged.add(if has_failed { Outcome::Failed } else { Outcome::Warning }, concern);
        }
    }

    /// Whether a failure of this step is one of detsim's plan. The new files create a sound cluster,
    /// and only the operations that detsim has chosen lead there from the old one.
    fn is_own_plan(&self, step: Step) -> bool {
        let [old, new] = self.subject.versions(step);
        let is_downgrade = self.subject.downgrade_target(old.server, new.server).is_some();
        matches!(step, Step::Change | Step::Rollback)
            && (is_downgrade || self.subject.plan(step).has_further_steps())
            && self.has_started()
            && self.subject.is_aged
    }

    /// Decides the outcome of a step whose worst run passed. The step is still undecided if some of
    /// its seeds did not run, or if a run does not meet the demands of `--fail-on`.
    fn judge_passed(&self, step: Step, observed: &Observed, judged: &mut Judged) {
        let mut runs = Vec::from_iter(self.runs[&step].iter().map(|run| run.summary.clone()));
        self.stage.campaign.fold(&mut runs, |run| self.stage.choice.test(&run.scenario));
        judged.worsen(Outcome::Passed);
        judged.row.note = match step {
            Step::Restore => Some(self.restore_flags()),
            _ => self.subject.lesson(step, observed),
        };
        if self.seeds(step).count() != Some(runs.len() as u64) {
            let why = if interrupt::is_requested() { INTERRUPTED } else { NO_TIME };
            judged.worsen_because(Outcome::Undecided, why);
        } else if let Some(run) = runs.iter().find(|run| run.overruled.is_some()) {
            judged.worsen_because(Outcome::Undecided, &run.explanation);
        }
    }

    /// Fills a step's row with what its worst run has shown.
    fn describe(&self, step: Step, Run { summary, observed, replay }: &Run, row: &mut Row) {
        row.seen.clone_from(&observed.seen);
        // Most steps begin with a restore, whose loss belongs to the step `ageing`.
        let restores = matches!(step, Step::Ageing | Step::Restore | Step::Backup | Step::Runbook);
        row.lost = observed.lost.filter(|lost| restores || !matches!(lost, Lost::SinceBackup(_)));
        row.run = Some(replay.clone());
        if let Step::Backup | Step::Runbook = step {
            let recovery = observed.recovery.filter(|_| summary.judged_verdict().is_green());
            row.outage = recovery.map(|lasts| Downtime { lasts, has_ended: true });
        } else if step != Step::SecondCluster {
            // In that step, the load has ended before the fault, so it cannot measure the outage.
            row.outage = observed.outage.map(Downtime::of);
            // Other classes of requests are sent too seldom to measure an outage.
            row.outages = observed
                .outages
                .iter()
                .filter(|(class, _)| ["get", "write", "put"].contains(class))
                .map(|(class, outage)| (*class, Downtime::of(*outage)))
                .collect();
        }
        row.limit = self.subject.limits_outages(step).then_some(self.subject.conditions.max_outage);
    }
}
