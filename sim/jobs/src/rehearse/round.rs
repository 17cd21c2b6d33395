//! Runs the steps for one version of the user's files, and judges each.

use std::collections::BTreeMap;

use detsim::language::value::show_duration;
use detsim_campaign::criteria::STEP;
use detsim_campaign::job::run_in;
use detsim_campaign::library::Loaded;
use detsim_campaign::paths::shown;
use detsim_campaign::seeds::Seeds;
use detsim_campaign::worlds::Choice;
use detsim_campaign::{Campaign, Context, Series, Usage, header, interrupt};
use detsim_deployment::{Guess, Remedy, Topic};
use detsim_record::Verdict;
use detsim_reports::rehearsal::{Downtime, Outcome, Replay, Row};
use detsim_results::run_summary::RunSummary;

use super::Options;
use super::concern::Concern;
use super::observed::Observed;
use super::steps::{Step, Subject};

const INTERRUPTED: &str = "The rehearsal was interrupted.";

/// What is kept of a run.
struct Run {
    summary: RunSummary,
    observed: Observed,
    replay: Replay,
}

/// The result of a step.
pub struct Judged {
    pub row: Row,
    /// The verdict that it stands for.
    pub verdict: Verdict,
    /// Why it has not simply passed, each with what it makes of the step.
    pub concerns: Vec<(Outcome, Concern)>,
}

impl Judged {
    /// Adds a reason, which can only make the step worse.
    fn add(&mut self, outcome: Outcome, concern: Concern) {
        self.worsen(outcome);
        self.concerns.push((outcome, concern));
    }

    fn worsen(&mut self, outcome: Outcome) {
        self.row.outcome = self.row.outcome.max(outcome);
        self.verdict = self.verdict.max(match outcome {
            Outcome::Failed => Verdict::Unmet,
            Outcome::Undecided => Verdict::Undecided,
            _ => Verdict::Passed,
        });
    }

    fn say(&mut self, outcome: Outcome, sentence: impl Into<String>) {
        self.worsen(outcome);
        self.row.seen.insert(0, sentence.into());
    }
}

pub struct Round<'a> {
    context: &'a Context,
    options: &'a Options,
    subject: Subject<'a>,
    choice: &'a Choice,
    campaign: &'a Campaign,
    /// What the names of its files end with.
    suffix: String,
    runs: BTreeMap<Step, Vec<Run>>,
}

impl<'a> Round<'a> {
    /// Runs the steps for the files after so many patches.
    pub fn run(
        context: &'a Context,
        options: &'a Options,
        subject: Subject<'a>,
        choice: &'a Choice,
        campaign: &'a Campaign,
        patches: usize,
    ) -> Result<Round<'a>, Usage> {
        let suffix = if patches == 0 { String::new() } else { format!("-patch{patches}") };
        let mut round =
            Round { context, options, subject, choice, campaign, suffix, runs: BTreeMap::new() };
        let shared = choice.with_checkpoints();
        round.run_steps(&[Step::FirstStart], &shared)?;
        if !round.has_passed(Step::FirstStart) {
            return Ok(round);
        }
        let mut steps = round.steps();
        steps.retain(|step| {
            ![Step::FirstStart, Step::Settings].contains(step)
                && subject.why_skipped(*step).is_none()
        });
        if steps.first() == Some(&Step::Ageing) {
            round.run_steps(&[steps.remove(0)], &shared)?;
            round.subject.has_past = round.has_passed(Step::Ageing);
        }
        // The last ones take longest.
        steps.reverse();
        let (heavy, light): (Vec<Step>, Vec<Step>) =
            steps.iter().partition(|step| round.subject.is_heavy(**step));
        round.run_steps(&light, &shared)?;
        heavy.iter().try_for_each(|step| round.run_steps(&[*step], choice))?;
        Ok(round)
    }

    /// The steps that are selected, and those that they begin with.
    fn steps(&self) -> Vec<Step> {
        let is_selected = |step: &Step| self.options.only.is_empty() || self.options.names(*step);
        let needs_past = |step: &Step| {
            is_selected(step) && ![Step::FirstStart, Step::Backup, Step::Settings].contains(step)
        };
        let is_needed = |step: &Step| match step {
            Step::FirstStart => true,
            Step::Ageing => Step::ALL.iter().any(needs_past),
            _ => is_selected(step),
        };
        Step::ALL.iter().copied().filter(is_needed).collect()
    }

    fn seeds(&self, step: Step) -> Seeds {
        if self.subject.is_heavy(step) {
            Seeds::one(self.options.seeds.first)
        } else {
            self.options.seeds
        }
    }

    /// The run of a step with the worst verdict, and among those with the longest outage.
    fn worst(&self, step: Step) -> Option<&Run> {
        let rank = |Run { summary, observed, .. }: &&Run| {
            (
                !summary.verdict.is_green(),
                observed.has_election && step.forbids_elections(),
                summary.verdict.max(Verdict::Accepted),
                observed.outage,
            )
        };
        self.runs.get(&step)?.iter().rev().max_by_key(rank)
    }

    fn has_passed(&self, step: Step) -> bool {
        self.worst(step).is_some_and(|run| run.summary.verdict.is_green())
    }

    fn run_steps(&mut self, steps: &[Step], choice: &Choice) -> Result<(), Usage> {
        let folder = &self.campaign.folder;
        let unwritten = |error| Usage(format!("cannot write to {}: {error}", shown(folder.path())));
        let mut series = Vec::new();
        let mut done = Vec::new();
        for &step in steps {
            let text = header::write(&self.subject.scenario(step), choice.environment());
            let path = shown(
                &folder
                    .put(&format!("{}{}.scenario", step.name(), self.suffix), &text)
                    .map_err(unwritten)?,
            );
            series.push(Series {
                case: (step, Loaded::read(&path, &text, self.context.registry)?),
                seeds: self.seeds(step),
            });
        }
        let work =
            |(step, scenario): &(Step, Loaded), seed| self.run_one(*step, scenario, choice, seed);
        self.campaign.run(&series, None, work, |(step, _), run| {
            done.push_mut((*step, run)).1.summary.verdict
        });
        done.sort_by_key(|(_, run)| run.summary.seed);
        done.into_iter().for_each(|(step, run)| self.runs.entry(step).or_default().push(run));
        Ok(())
    }

    fn run_one(&self, step: Step, scenario: &Loaded, choice: &Choice, seed: u64) -> Run {
        let record = run_in(choice, scenario, seed);
        let name = format!("{}{}", step.name(), self.suffix);
        let replay = Replay {
            scenario: format!("{name}.scenario"),
            page: format!("{name}-{seed}.html"),
            command: self.context.command_on_run(
                "replay",
                scenario,
                seed,
                &choice.criteria.arguments(),
            ),
        };
        let folder = &self.campaign.folder;
        if !interrupt::is_requested() {
            folder.note(folder.put_run(&replay.page, &record, &replay.command));
        }
        Run { summary: RunSummary::of(&record), observed: Observed::of(&record), replay }
    }

    pub fn summaries(&self) -> impl Iterator<Item = &RunSummary> {
        self.runs.values().flatten().map(|run| &run.summary)
    }

    /// How the clusters of its steps differ from the user's, in sentences.
    pub fn changes(&self) -> impl Iterator<Item = String> {
        self.runs.keys().filter_map(|step| self.subject.change(*step))
    }

    pub fn judge_all(&self) -> Vec<Judged> {
        self.steps().into_iter().map(|step| self.judge(step)).collect()
    }

    fn judge(&self, step: Step) -> Judged {
        let row = Row { name: step.name(), story: step.story(), ..Row::default() };
        let mut judged = Judged { row, verdict: Verdict::Passed, concerns: Vec::new() };
        if let Some(why) = self.subject.why_skipped(step) {
            judged.say(Outcome::Skipped, why);
            return judged;
        }
        let guesses = Vec::from_iter(
            self.subject.deployment.guesses.iter().filter(|guess| step.hangs_on(guess.topic)),
        );
        // The other guesses assume the best, so a failure stands in spite of them.
        let is_open = guesses.iter().any(|guess| match guess.topic {
            Topic::Everything | Topic::Starts | Topic::EmptyDisk | Topic::Scripts => true,
            Topic::Bootstrap => step != Step::FirstStart,
            _ => false,
        });
        match self.worst(step) {
            Some(run) => self.judge_run(step, run, is_open, &mut judged),
            None if step == Step::Settings => judged.worsen(Outcome::Passed),
            None if interrupt::is_requested() => judged.say(Outcome::Undecided, INTERRUPTED),
            None => judged.say(Outcome::Skipped, "The first start did not succeed."),
        }
        let is_shown_by_run = judged.row.outcome == Outcome::Failed;
        let is_unexplained = is_shown_by_run && judged.concerns.is_empty();
        if guesses.iter().all(|guess| guess.topic != Topic::Everything) {
            for concern in self.subject.concerns(step) {
                let mut problems = self.subject.deployment.problems.iter();
                let explains = is_unexplained
                    && (step == Step::Upgrade || problems.any(|it| it.remedy == concern.remedy));
                judged.add(
                    if concern.is_fatal || explains { Outcome::Failed } else { Outcome::Warning },
                    concern,
                );
            }
        }
        judged.row.is_found_by_reading = judged.row.outcome == Outcome::Failed && !is_shown_by_run;
        if judged.row.outcome != Outcome::Skipped {
            for Guess { what, settled_by, .. } in guesses {
                judged.add(Outcome::Undecided, Concern::warning(what, Remedy::new(settled_by, [])));
            }
        }
        if judged.row.outcome > Outcome::Passed
            && self.context.criteria.accepted(STEP).any(|name| name == step.name())
            && !interrupt::is_requested()
        {
            (judged.row.outcome, judged.verdict, judged.concerns) =
                (Outcome::Allowed, Verdict::Passed, Vec::new());
        }
        judged
    }

    /// `is_open` says that the run rests on a guess, however it has ended.
    fn judge_run(&self, step: Step, run: &Run, is_open: bool, judged: &mut Judged) {
        let Run { summary, observed, .. } = run;
        let limit = self.subject.conditions.max_outage;
        self.describe(step, run, &mut judged.row);
        let excuse = (step == Step::Runbook && !summary.verdict.is_green())
            .then(|| observed.scripts.excuse(&self.subject));
        match summary.verdict {
            _ if is_open => return judged.say(Outcome::Undecided, "This run rests on a guess."),
            Verdict::Skipped | Verdict::Undecided => return judged.worsen(Outcome::Undecided),
            Verdict::Harness => {
                judged.verdict = Verdict::Harness;
                return judged.worsen(Outcome::Undecided);
            }
            _ if let Some(excuse) = excuse.flatten() => {
                return judged.add(Outcome::Undecided, excuse);
            }
            failure if !failure.is_green() => {
                (judged.row.outcome, judged.verdict) = (Outcome::Failed, failure)
            }
            _ if step.forbids_elections() && observed.has_election => {
                judged.say(Outcome::Failed, "There was an election.")
            }
            _ if step.limits_outages() && observed.exceeds(limit) => {
                judged.say(
                    Outcome::Failed,
                    format!(
                        "An outage lasted longer than {}, or never ended.",
                        show_duration(limit)
                    ),
                );
            }
            _ => self.judge_passed(step, judged),
        }
        let has_failed = judged.row.outcome == Outcome::Failed;
        let concerns = match step {
            Step::Runbook => Vec::from_iter(observed.scripts.concern(&self.subject, !has_failed)),
            _ if has_failed => self.subject.remedies(step, observed),
            _ => Vec::new(),
        };
        let fixes =
            summary.defects.iter().filter(|defect| !defect.is_accepted).filter_map(|defect| {
                let remedy = Remedy::new(
                    format!("Upgrade to etcd {} or later.", defect.fixed_in.as_ref()?),
                    [],
                );
                Some(Concern::warning(
                    format!("It fixes the known defect {}.", defect.name),
                    remedy,
                ))
            });
        for concern in concerns.into_iter().chain(fixes) {
            judged.add(if has_failed { Outcome::Failed } else { Outcome::Warning }, concern);
        }
    }

    /// A step is undecided if some of its seeds were not run, or if a run falls short of the
    /// demands.
    fn judge_passed(&self, step: Step, judged: &mut Judged) {
        let mut runs = Vec::from_iter(self.runs[&step].iter().map(|run| run.summary.clone()));
        self.campaign.gate.judge(&mut runs, self.choice);
        judged.worsen(Outcome::Passed);
        judged.row.seen.extend(self.subject.notes(step));
        if self.seeds(step).count() != Some(runs.len() as u64) {
            judged.say(Outcome::Undecided, INTERRUPTED);
        } else if let Some(run) = runs.iter().find(|run| run.overruled.is_some()) {
            judged.say(Outcome::Undecided, &run.explanation);
        }
    }

    fn describe(&self, step: Step, Run { summary, observed, replay }: &Run, row: &mut Row) {
        (row.seen, row.lost, row.run) =
            (observed.seen.clone(), observed.lost, Some(replay.clone()));
        if let Step::Backup | Step::Runbook = step {
            let recovery = observed.recovery.filter(|_| summary.verdict.is_green());
            row.outage = recovery.map(|lasts| Downtime { lasts, has_ended: true });
        } else {
            row.outage = observed.outage.map(Downtime::of);
            // The other requests are too rare to time an outage.
            row.outages = observed
                .outages
                .iter()
                .filter(|(class, _)| ["get", "write", "put"].contains(class))
                .map(|(class, outage)| (*class, Downtime::of(*outage)))
                .collect();
        }
        row.limit = step.limits_outages().then_some(self.subject.conditions.max_outage);
    }
}
