//! Rehearses a change of the user's files, fails only for what the old files do not have, and names
//! the lines that cause it.
//!
//! A failure of the new files is a `Symptom`. It counts if it occurs with more seeds than with the
//! old files. Parts of the change are then undone until it is gone, and those parts are its cause.

mod causes;
mod git;
mod parts;
mod search;
mod since;
mod statistics;
mod symptoms;
mod versions;

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use detsim_outcomes::nights::Postponed;
use detsim_record::Verdict;
use detsim_reports::rehearsal::{self, ChangedLine, Edit, Effect, Lost, Outcome, Report, Since};
use tempfile::TempDir;

pub(crate) use self::causes::Explained;
use self::causes::{Causes, Sought};
pub(crate) use self::git::{Repository, ask_git};
use self::parts::Applied;
pub(crate) use self::search::symptom_of;
pub(super) use self::since::since;
use self::statistics::{Count, Finding, SAMPLES};
pub(crate) use self::symptoms::Symptom;
use self::symptoms::Trials;
pub(crate) use self::versions::{Versions, read as read_version};
use super::round::{Judged, Round, Stage};
use super::steps::Step;
use super::subject::Subject;
use super::{Options, rounds, understood};
use crate::engine::{About, Campaign, Files, Store, Usage, budget};

/// Without a guard against empty directories, each `initial-cluster-state` loses something.
const LESSER_LOSS: &str = "The change trades one loss for a smaller one: emptied members no longer \
    replace all data, but one can lose the writes that another member has missed. ";

/// The trials of one change, and what they have shown.
pub(crate) struct Gate<'a> {
    causes: Causes<'a>,
    repository: &'a Repository,
    /// The failures that are not shown to be new or old.
    undecided: Vec<Effect>,
    /// The failures that other seeds did not repeat.
    rare: Vec<Effect>,
    /// The failures of scenarios that the old files have too.
    old: Vec<Effect>,
}

/// A campaign whose files are deleted with it.
pub(crate) struct Scratch {
    pub campaign: Campaign,
    _directory: TempDir,
}

/// A temporary directory that only this user can read, because the user's files may hold secrets.
fn private_directory() -> Result<TempDir, Usage> {
    let mut builder = tempfile::Builder::new();
    let private = builder.prefix("detsim-change").permissions(Permissions::from_mode(0o700));
    private.tempdir().about("cannot create a temporary directory")
}

impl Scratch {
    pub fn new(versions: &Versions<'_>) -> Result<Scratch, Usage> {
        let directory = private_directory()?;
        let store = Store::open(Some(directory.path()), "rehearse")?;
        let context = versions.context;
        let campaign = Campaign::new(context.workers(), store, Default::default());
        Ok(Scratch { campaign, _directory: directory })
    }
}

impl<'a> Gate<'a> {
    pub fn new(
        versions: &'a Versions<'a>,
        repository: &'a Repository,
        scratch: &'a Scratch,
    ) -> Gate<'a> {
        let campaign = &scratch.campaign;
        let trials = Trials { versions, campaign, is_old_aged: true, known: Default::default() };
        let causes = Causes { trials, found: Vec::new(), sought: Sought::Lines };
        Gate { causes, repository, undecided: Vec::new(), rare: Vec::new(), old: Vec::new() }
    }

    /// Rehearses the change, and explains each step that fails. `None` if the old files create no
    /// cluster.
    pub fn rehearse(&mut self, campaign: &Campaign) -> Result<Option<(Report, Verdict)>, Usage> {
        let versions = self.causes.trials.versions;
        let new = versions.with(&versions.all())?;
        let options = &Options {
            no_patch: true,
            to: versions.options.files.clone(),
            ..versions.options.clone()
        };
        let (context, choice) = (versions.context, &new.choice);
        let stage =
            Stage { context, options, campaign, choice, shared: choice, files: Files::Report };
        let old = Round::begin(stage, versions.running(&new), "-old", Step::ALL)?;
        if old.cannot_start() {
            return Ok(None);
        }
        let running = old.subject;
        self.causes.trials.is_old_aged = running.is_aged;
        let cluster = understood::cluster(&new.deployment, &versions.conditions);
        let review = |round: &Round<'_>, steps: &mut [Judged]| self.review(round, steps);
        rounds(stage, cluster, new.after(&running), Some(old), review).map(Some)
    }

    /// Whether the change causes any failure of a step.
    fn does_harm(mut self, campaign: &Campaign) -> Result<bool, Usage> {
        self.causes.sought = Sought::Harm;
        self.rehearse(campaign)?;
        Ok(!self.causes.found.is_empty())
    }

    /// Explains the failed steps, and excuses those for which the change is not to blame. Mistakes
    /// that reading has shown come first, because their trials need no runs.
    fn review(&mut self, round: &Round<'_>, steps: &mut [Judged]) {
        let mut symptoms = Vec::new();
        for (index, judged) in steps.iter_mut().enumerate() {
            if judged.step == Step::DiskLoss
                && judged.row.outcome == Outcome::Failed
                && self.ends_total_loss(round)
            {
                judged.soften_because(LESSER_LOSS);
            }
            symptoms.extend(symptoms_of(round, judged).into_iter().map(|it| (index, it)));
        }
        symptoms.sort_by_key(|(_, (symptom, effect))| (symptom.has_seeds(), !effect.loses_data));
        let mut outcomes = vec![None; steps.len()];
        // A failure that needs many seeds waits for those that need few.
        for seeds in SAMPLES {
            for (index, (symptom, effect)) in std::mem::take(&mut symptoms) {
                if self.causes.sought == Sought::Harm && !self.causes.found.is_empty() {
                    return;
                }
                self.announce(&symptom, &effect);
                if self.causes.needs_more(&symptom, seeds) {
                    symptoms.push((index, (symptom, effect)));
                    continue;
                }
                let outcome = match self.settle(round.stage.campaign, &symptom, effect) {
                    Explained::By(_) => Outcome::Failed,
                    Explained::Not(Finding::Old | Finding::Rare) => Outcome::Allowed,
                    Explained::Not(_) | Explained::Unknown => Outcome::Undecided,
                };
                if let (Outcome::Failed, Symptom::Read(_, concern)) = (outcome, &symptom) {
                    steps[index].fail_for(concern);
                }
                outcomes[index] = outcomes[index].max(Some(outcome));
            }
        }
        assert!(symptoms.is_empty(), "the last sample decides");
        // The rows show these.
        self.old.clear();
        for (judged, outcome) in steps.iter_mut().zip(outcomes) {
            match outcome {
                Some(Outcome::Failed) => judged.worsen(Outcome::Failed),
                Some(Outcome::Allowed) if judged.row.outcome == Outcome::Failed => {
                    judged.allow_because(
                        "Over several seeds, the step goes no worse than with the old files.",
                    );
                }
                Some(Outcome::Undecided) => judged.leave_undecided(),
                _ => {}
            }
        }
    }

    /// Whether emptied members replace all data with the old files, and no longer with the new ones.
    fn ends_total_loss(&self, round: &Round<'_>) -> bool {
        let (trials, is_aged) = (&self.causes.trials, round.subject.is_aged);
        let loss =
            Symptom::Step { step: Step::SecondCluster, verdict: Verdict::Safety, seed: 0, is_aged };
        let count = |applied| trials.failing(&applied, &loss, 2);
        count(Applied::new()).is_some_and(|old| old.failed == 2)
            && count(trials.versions.all()) == Some(Count::default())
    }

    /// Finds out whether the change is to blame for a failure, and which of its lines.
    pub fn explain(
        &mut self,
        campaign: &Campaign,
        symptom: &Symptom<'_>,
        effect: Effect,
    ) -> Explained {
        self.announce(symptom, &effect);
        self.settle(campaign, symptom, effect)
    }

    fn announce(&self, symptom: &Symptom<'_>, effect: &Effect) {
        let monitor = self.causes.trials.versions.context.monitor;
        if symptom.has_seeds() {
            monitor.note(&format!("comparing {} with the old files", effect.name));
        }
    }

    fn settle(&mut self, campaign: &Campaign, symptom: &Symptom<'_>, effect: Effect) -> Explained {
        let explained = self.causes.explain(symptom, effect.clone());
        let is_unfinished = match explained {
            Explained::By(index) => !self.causes.found[index].is_narrowed,
            other => other == Explained::Unknown && budget::is_spent(),
        };
        if is_unfinished {
            campaign.postpone(Postponed::Attribution { failure: effect.name.clone() });
        }
        match explained {
            Explained::By(_) => {}
            Explained::Not(Finding::Old) => self.old.push(effect),
            Explained::Not(Finding::Rare) => self.rare.push(effect),
            Explained::Not(_) | Explained::Unknown => {
                // Reading the files may have traced another failure of this step.
                let mut traced = self.causes.found.iter().flat_map(|cause| &cause.effects);
                let is_further = traced.any(|it| it.name == effect.name);
                let name = if is_further {
                    format!("a further failure of {}", effect.name)
                } else {
                    effect.name
                };
                self.undecided.push(Effect { name, ..effect });
            }
        }
        explained
    }

    /// What has been found so far. `revision` names the old files.
    pub fn findings(&self, revision: &str) -> Since {
        let cause = |cause: &causes::Cause| rehearsal::Cause {
            lines: self.lines(&cause.parts),
            is_narrowed: cause.is_narrowed,
            effects: cause.effects.clone(),
        };
        Since {
            revision: revision.to_owned(),
            causes: self.causes.found.iter().map(cause).collect(),
            undecided: self.undecided.clone(),
            rare: self.rare.clone(),
            old: self.old.clone(),
            ..Since::default()
        }
    }

    fn lines(&self, parts: &Applied) -> Vec<ChangedLine> {
        let versions = self.causes.trials.versions;
        let relative = |file: &Path| -> Option<PathBuf> { self.repository.relative(file) };
        let line = |part: &usize| match versions.upgrade() {
            Some(upgrade) if upgrade == *part => ChangedLine {
                edit: Edit::Release,
                text: versions.options.upgrade_to.clone(),
                ..ChangedLine::default()
            },
            _ => versions.parts.line(*part, relative),
        };
        parts.iter().map(line).collect()
    }
}

/// The failures in a step that the old files do not excuse. A setting without an effect is one,
/// although a plain rehearsal may only warn of it.
fn symptoms_of(round: &Round<'_>, judged: &Judged) -> Vec<(Symptom<'static>, Effect)> {
    let (step, row) = (judged.step, &judged.row);
    if row.outcome < Outcome::Warning {
        return Vec::new();
    }
    let subject: &Subject<'_> = &round.subject;
    let effect = |what: String, verdict| Effect {
        name: step.name().to_owned(),
        what,
        verdict,
        ..Effect::default()
    };
    let ineffective = if step == Step::Settings { subject.ineffective() } else { Vec::new() };
    let mut all = Vec::new();
    for concern in subject.concerns(step) {
        let counts = |(outcome, own): &(Outcome, super::concern::Concern)| {
            own.is_like(&concern)
                && (*outcome == Outcome::Failed || ineffective.iter().any(|it| it.is_like(own)))
        };
        if judged.concerns.iter().any(counts) {
            let effect = effect(concern.why.text.clone(), Verdict::Unmet);
            all.push((Symptom::Read(step, concern), effect));
        }
    }
    if row.outcome == Outcome::Failed && !row.is_found_by_reading {
        let (verdict, seed, is_aged) = (judged.verdict, round.worst_seed(step), subject.is_aged);
        let effect = Effect {
            loses_data: row.lost == Some(Lost::Acknowledged),
            run: row.run.clone(),
            ..effect(row.seen.first().cloned().unwrap_or_default(), verdict)
        };
        all.push((Symptom::Step { step, verdict, seed, is_aged }, effect));
    }
    all
}
