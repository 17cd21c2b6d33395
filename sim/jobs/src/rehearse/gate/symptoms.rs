//! Tries a failure of the new files on any version of them.

use std::cell::RefCell;
use std::collections::BTreeMap;

use detsim_outcomes::run_summary::{RunSummary, is_same_failure};
use detsim_record::{RunRecord, Verdict};

use super::parts::Applied;
use super::statistics::Count;
use super::versions::{Version, Versions};
use crate::engine::case::draw;
use crate::engine::{Campaign, Case, Choice, Files, Goal, Loaded, Seeds, budget, interrupt};
use crate::rehearse::Options;
use crate::rehearse::concern::Concern;
use crate::rehearse::round::{Round, Stage};
use crate::rehearse::steps::Step;
use crate::rehearse::subject::Subject;
use crate::sweep::add_expectations;

/// Says whether a scenario is too slow in a world. `None` if that cannot be told.
pub type IsSlow<'a> = &'a dyn Fn(&Loaded, &Choice) -> Option<bool>;

/// How much a run's failure is like the one that is sought.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Likeness {
    None,
    /// The verdict is the same, as for two crashes with different messages.
    Verdict,
    Same,
}

impl From<bool> for Likeness {
    fn from(is_same: bool) -> Likeness {
        if is_same { Likeness::Same } else { Likeness::None }
    }
}

/// A failure of the new files.
pub enum Symptom<'a> {
    /// A mistake that reading the files has shown.
    Read(Step, Concern),
    /// The run of a step has failed with this verdict, or a worse one.
    Step { step: Step, verdict: Verdict, seed: u64, is_aged: bool },
    /// A scenario has failed. If it is a generator, this seed has drawn its script. Another run
    /// has this failure if its own has at least the likeness `least`.
    Run { scenario: String, seed: u64, signature: String, verdict: Verdict, least: Likeness },
    /// A scenario has become slower.
    Slow { scenario: String, is_slow: IsSlow<'a> },
}

impl Symptom<'_> {
    pub fn seed(&self) -> u64 {
        match self {
            Symptom::Step { seed, .. } | Symptom::Run { seed, .. } => *seed,
            Symptom::Read(..) | Symptom::Slow { .. } => 0,
        }
    }

    /// Whether its result may differ between seeds.
    pub fn has_seeds(&self) -> bool {
        matches!(self, Symptom::Step { .. } | Symptom::Run { .. })
    }

    /// For a crash with one message, any crash in its scenario. A damaged file, for example, crashes
    /// etcd in many places, each of them rarely.
    pub fn widened(&self) -> Option<Symptom<'static>> {
        let Symptom::Run { scenario, seed, signature, verdict, least } = self else { return None };
        (*verdict == Verdict::Crash && *least == Likeness::Same).then(|| Symptom::Run {
            scenario: scenario.clone(),
            seed: *seed,
            signature: signature.clone(),
            verdict: *verdict,
            least: Likeness::Verdict,
        })
    }

    fn is_shown_by(&self, likeness: Likeness) -> bool {
        match self {
            Symptom::Run { least, .. } => likeness >= *least,
            _ => likeness == Likeness::Same,
        }
    }

    /// Symptoms with equal keys share their runs.
    fn key(&self) -> String {
        match self {
            Symptom::Read(step, concern) => format!("{step:?} {}", concern.why.text),
            Symptom::Step { step, verdict, seed, is_aged } => {
                format!("{step:?} {verdict:?} {seed} {is_aged}")
            }
            Symptom::Run { scenario, seed, signature, .. } => {
                format!("{scenario} {seed} {signature}")
            }
            Symptom::Slow { scenario, .. } => scenario.clone(),
        }
    }
}

/// The runs that only answer a question. They leave no files.
pub struct Trials<'a> {
    pub versions: &'a Versions<'a>,
    /// Its directory is temporary.
    pub campaign: &'a Campaign,
    /// Whether the step `ageing` passes with the old files.
    pub is_old_aged: bool,
    /// For the effects of a version and a symptom, the runs so far.
    pub known: RefCell<BTreeMap<(Vec<String>, String), Runs>>,
}

/// For each seed, how much its run is like a failure. `None` stands for an undecided run.
type Runs = Vec<Option<Likeness>>;

fn has_time() -> bool {
    !budget::is_spent() && !interrupt::is_requested()
}

impl Trials<'_> {
    /// With how many of this number of seeds the old files with some parts of the change have a
    /// failure. The seeds follow the one with which it was found, and all are undecided for a version
    /// that cannot be tried. `None` if time has run out, or if that version is the old one.
    pub fn failing(&self, applied: &Applied, symptom: &Symptom<'_>, seeds: u64) -> Option<Count> {
        let untried = (!applied.is_empty()).then_some(Count { failed: 0, undecided: seeds });
        let Ok(version) = self.versions.with(applied) else { return untried };
        let key = (self.versions.effects(&version), symptom.key());
        let mut runs = self.known.borrow().get(&key).cloned().unwrap_or_default();
        let needed = if symptom.has_seeds() { seeds } else { 1 };
        if (runs.len() as u64) < needed {
            let (first, last) = (symptom.seed() + 1 + runs.len() as u64, symptom.seed() + needed);
            let Some(more) = self.run(&version, symptom, Seeds { first, last: Some(last) }) else {
                return untried.filter(|_| has_time());
            };
            runs.extend(more);
            // A step that does not apply to this version has no runs.
            runs.resize(needed as usize, Some(Likeness::None));
            self.known.borrow_mut().insert(key, runs.clone());
        }
        let runs = runs.into_iter().map(|run| run.map(|it| symptom.is_shown_by(it)));
        Some(Count::of(runs.cycle().take(seeds as usize)))
    }

    /// `None` if the version cannot be tried, or time has run out.
    fn run(&self, version: &Version, symptom: &Symptom<'_>, seeds: Seeds) -> Option<Runs> {
        let _overtime = budget::overtime();
        let Versions { context, options, .. } = *self.versions;
        let mut running = self.versions.running(version);
        running.is_aged = self.is_old_aged;
        let mut subject = version.after(&running);
        let runs = match symptom {
            Symptom::Read(step, concern) => {
                let concerns = |subject: Subject<'_>| match subject.why_skipped(*step) {
                    None => subject.concerns(*step),
                    Some(_) => Vec::new(),
                };
                let unchanged = self.versions.with(&Applied::new()).ok()?;
                let old = concerns(unchanged.after(&self.versions.running(&unchanged)));
                // The same mistake in another member's file may be worded otherwise.
                let is_same = |it: &Concern| {
                    it.remedy.advice == concern.remedy.advice
                        && it.is_fatal >= concern.is_fatal
                        && old.iter().all(|old| !old.covers(it) || (it.is_fatal && !old.is_fatal))
                };
                return Some(vec![Some(concerns(subject).iter().any(is_same).into())]);
            }
            &Symptom::Step { step, verdict, is_aged, .. } => {
                subject.is_aged = is_aged;
                let options = &Options { seeds, ..options.clone() };
                let (campaign, choice) = (self.campaign, &version.choice);
                let stage = Stage {
                    context,
                    options,
                    campaign,
                    choice,
                    shared: choice,
                    files: Files::None,
                };
                let runs = Round::failing_seeds(stage, subject, step, verdict).ok();
                runs.map(|all| all.into_iter().map(|run| run.map(Likeness::from)).collect())
            }
            Symptom::Run { scenario, seed, signature: sought, verdict, .. } => {
                let compare = |scenario: &Loaded, record: RunRecord| {
                    let mut summary = RunSummary::of(&record);
                    add_expectations(&mut summary, scenario, &record);
                    let likeness = |run: &RunSummary| {
                        if is_same_failure((run.failure(), run.verdict), (sought, *verdict)) {
                            Likeness::Same
                        } else if run.verdict == *verdict {
                            Likeness::Verdict
                        } else {
                            Likeness::None
                        }
                    };
                    let best = summary.by_failure().iter().map(likeness).max();
                    let best = best.unwrap_or(Likeness::None);
                    (best == Likeness::Same || record.verdict.is_decided()).then_some(best)
                };
                let drawn = self.scenario(version, scenario).and_then(|(loaded, choice)| {
                    Some((draw(&choice, &loaded, *seed).ok()?.into_owned(), choice))
                });
                drawn.map(|(ref scenario, ref choice)| {
                    let work = |seed| compare(scenario, Case { scenario, seed, choice }.run());
                    let mut pool = context.workers().begin(Goal::default());
                    pool.map(seeds.iter(), work, |_| false)
                })
            }
            Symptom::Slow { scenario, is_slow } => {
                let (loaded, choice) = self.scenario(version, scenario)?;
                return is_slow(&loaded, choice.of(scenario)).map(|it| vec![Some(it.into())]);
            }
        };
        runs.filter(|_| has_time())
    }

    fn scenario(&self, version: &Version, name: &str) -> Option<(Loaded, Choice)> {
        let (all, choice) = self.versions.scenarios(version).ok()?;
        let is_named = |it: &Loaded| crate::engine::paths::tidy_path(&it.name) == name;
        Some((all.into_iter().find(is_named)?, choice))
    }
}
