//! Spends the rest of the budget on the user's scenarios and on generated seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use detsim_outcomes::run_summary::RunSummary;
use detsim_record::Verdict;
use detsim_reports::rehearsal::{Effect, Replay};

use super::symptoms::Likeness;
use super::{Gate, Symptom};
use crate::engine::case::draw;
use crate::engine::paths::tidy_path;
use crate::engine::{
    Artifact, Campaign, Case, Choice, Context, Goal, Keep, Loaded, Usage, budget, interrupt,
};
use crate::sweep::add_expectations;

/// The percentage of its time that the search leaves for explaining a late failure.
const RESERVE: u32 = 30;
/// The search ends if each scenario has had this many runs, and none was decided.
const HOPELESS: usize = 10;

/// A failed run as a symptom, with its description.
pub(crate) fn symptom_of(run: &RunSummary, name: String) -> (Symptom<'static>, Effect) {
    let replay = run.html_report.as_ref().map(|report| Replay {
        scenario: Artifact::Plan.beside(report),
        html_report: report.clone(),
        command: run.command.to_string(),
    });
    let effect = Effect {
        name,
        what: run.explanation.clone(),
        verdict: run.verdict,
        loses_data: crate::rehearse::observed::is_loss(&run.signature),
        run: replay,
        rates: None,
    };
    let (scenario, signature) = (tidy_path(&run.scenario), run.failure().to_owned());
    let (seed, verdict) = (run.seed, run.verdict);
    (Symptom::Run { scenario, seed, signature, verdict, least: Likeness::Same }, effect)
}

impl Gate<'_> {
    /// Runs seeds until the budget ends or a cause is found. Returns the number of decided runs of
    /// each scenario that has any.
    pub(super) fn search(&mut self, campaign: &Campaign) -> Result<BTreeMap<String, u64>, Usage> {
        let versions = self.causes.trials.versions;
        let (scenarios, choice) = versions.scenarios(&versions.with(&versions.all())?)?;
        let _reserve = budget::keeping(RESERVE);
        let mut cases = (1..).flat_map(|seed| {
            scenarios.iter().filter_map(move |scenario| match scenario.own_seed() {
                Some(own) => (seed == 1).then_some((scenario, own)),
                None => Some((scenario, seed)),
            })
        });
        let mut runs: Vec<RunSummary> = Vec::new();
        let mut seen = BTreeSet::new();
        while self.causes.found.is_empty() && !interrupt::is_requested() {
            let runs_min = scenarios.len().saturating_sub(runs.len()) as u64;
            let must_pause = AtomicBool::new(false);
            let due =
                std::iter::from_fn(|| if must_pause.load(Relaxed) { None } else { cases.next() });
            let work =
                |(scenario, seed)| run(versions.context, campaign, (scenario, &choice), seed);
            let mut failed = Vec::new();
            campaign.run_each(due, Goal { runs_min, ..Goal::default() }, work, |run| {
                let verdict = run.verdict;
                // An old failure of a run must not hide a new one.
                for own in run.by_failure().into_iter().filter(|_| verdict >= Verdict::Unmet) {
                    if seen.insert((own.scenario.clone(), own.failure().to_owned())) {
                        must_pause.store(true, Relaxed);
                        failed.push(own);
                    }
                }
                runs.push(run);
                let is_undecided = |run: &RunSummary| run.verdict == Verdict::Undecided;
                if runs.len() >= HOPELESS * scenarios.len() && runs.iter().all(is_undecided) {
                    must_pause.store(true, Relaxed);
                }
                verdict
            });
            if failed.is_empty() {
                break;
            }
            for run in failed {
                let (symptom, effect) = symptom_of(&run, title(&scenarios, &run.scenario));
                self.explain(campaign, &symptom, effect);
            }
        }
        campaign.fold(&mut runs, |run| choice.test(&run.scenario));
        let mut counts = BTreeMap::new();
        for scenario in scenarios.iter().filter(|_| !interrupt::is_requested()) {
            let own = Vec::from_iter(runs.iter().filter(|run| run.scenario == scenario.name));
            let name = title(&scenarios, &scenario.name);
            if own.iter().all(|run| run.verdict == Verdict::Undecided) {
                self.undecided.extend(own.first().map(|run| symptom_of(run, name).1));
            } else {
                let decided = own.iter().filter(|run| run.verdict != Verdict::Undecided);
                counts.insert(name, decided.count() as u64);
            }
        }
        Ok(counts)
    }
}

/// The name of a scenario in the report. The last one is the generator.
fn title(scenarios: &[Loaded], name: &str) -> String {
    let is_generator = scenarios.last().is_some_and(|last| last.name == name);
    if is_generator { "random faults" } else { name }.to_owned()
}

fn run(
    context: &Context,
    campaign: &Campaign,
    (scenario, choice): (&Loaded, &Choice),
    seed: u64,
) -> RunSummary {
    let drawn = draw(choice, scenario, seed);
    let case = Case { scenario: drawn.as_deref().unwrap_or(scenario), seed, choice };
    let keep = Keep { replay_from: Some(Artifact::Plan), ..Keep::default() };
    let outcome = campaign.add(&case, case.run(), context.replay_command(&case), &keep);
    let (record, mut summary) = outcome.into_parts();
    add_expectations(&mut summary, case.scenario, &record);
    summary
}
