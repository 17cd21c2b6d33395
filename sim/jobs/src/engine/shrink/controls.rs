//! The control experiments, which test whether a shrunk scenario still shows the original bug.
//!
//! A **control** is a condition under which the original passes: a correct server, or the absence
//! of faults. A result must pass under all controls, and only a correct server confirms it. Any
//! change shifts a run's schedule, so each comparison takes several seeds.
//!
//! The original is expensive to run. So it is tried under a condition only when that matters, which
//! is when a result has failed there, or is about to be confirmed there.

use std::collections::BTreeMap;

use detsim::defects::DEFECTS;
use detsim::language::Script;
use detsim::language::ast::Statement;
use detsim::run::Options;
use detsim::shrink::{SAMPLE, variants};
use detsim_outcomes::confirmation::{Confirmation, Reference};
use detsim_record::RunRecord;

use super::failure::{Failure, Trial};
use super::lab::Lab;
use crate::engine::Context;
use crate::engine::worlds::{Choice, LOOP};

/// The fewest seeds of a comparison.
const SEEDS_MIN: u64 = 3;
/// The most seeds with which a result runs on a correct server.
const SEEDS_MAX: u64 = 32;
/// A result is confirmed if two equal servers would differ as much with at most this probability.
const SIGNIFICANCE: f64 = 0.05;
/// The minor releases that are looked for in the cache, the newest first. None is downloaded.
const RELEASES: [&str; 3] = ["3.7", "3.6", "3.5"];

/// A condition under which the original may pass.
struct Control {
    /// `None` stands for the failing server itself, in a run without faults.
    server: Option<Reference>,
    choice: Choice,
    /// Whether the original passes, once that is known.
    passes_original: Option<bool>,
    /// The results so far, by the text of the script and by seed.
    trials: BTreeMap<String, BTreeMap<u64, Trial>>,
}

/// A script as a control can run it.
struct Adapted {
    script: Script,
    /// It has lost no step that the failure may need.
    is_whole: bool,
}

/// All controls of one failure.
pub struct Controls<'a> {
    failure: &'a Failure,
    /// The failing server.
    subject: &'a Choice,
    original: &'a Script,
    seed: u64,
    /// The correct servers, the most similar first, and then the run without faults.
    all: Vec<Control>,
}

impl<'a> Controls<'a> {
    /// Finds the servers that may be correct, given the plan and the record of the failing run.
    pub fn new(
        context: &Context,
        (subject, base): (&'a Choice, Option<&Choice>),
        (original, record): (&'a Script, &RunRecord),
        failure: &'a Failure,
    ) -> Controls<'a> {
        let mut servers =
            Vec::from_iter(base.map(|base| (Reference::Base, base.with_checkpoints())));
        if Options::of(original, record.seed).planted().is_some() {
            servers.push((Reference::Unplanted, subject.clone()));
        } else if subject.servers().iter().any(|server| server.release.is_some()) {
            servers.extend(fixed_release(context, subject, failure));
            servers.extend(
                elsewhere(context, subject, LOOP, None)
                    .map(|it| (Reference::Other("detcd".to_owned()), it)),
            );
        } else {
            let etcd = installed(context, subject).next();
            servers.extend(
                etcd.map(|etcd| (Reference::Other(etcd.servers()[0].version.clone()), etcd)),
            );
        }
        let servers = servers.into_iter().map(|(server, choice)| (Some(server), choice));
        let all = servers.chain([(None, subject.clone())]);
        let all = all.map(|(server, choice)| Control {
            server,
            choice,
            passes_original: None,
            trials: BTreeMap::new(),
        });
        Controls { failure, subject, original, seed: record.seed, all: all.collect() }
    }

    /// Whether a script passes under all controls. If time runs out, [`Controls::confirm`] says so.
    pub fn are_passed_by(&mut self, lab: &mut Lab<'_>, script: &Script, seed: u64) -> bool {
        (0..self.all.len()).all(|at| {
            self.all[at].passes_original == Some(false)
                || self.passes(lab, at, script, &seeds(seed, SEEDS_MIN)) != Some(false)
                || self.applies(lab, at) == Some(false)
        })
    }

    /// Tests a result on the correct servers. `failing` of `SAMPLE` seeds fail on the subject.
    pub fn confirm(
        &mut self,
        lab: &mut Lab<'_>,
        script: &Script,
        seed: u64,
        failing: Option<u64>,
    ) -> Confirmation {
        let mut doubt = Confirmation::NoReference;
        for at in 0..self.all.len() {
            let Some(server) = self.all[at].server.clone() else { continue };
            if !self.adapt(lab, at, script).is_some_and(|adapted| adapted.is_whole) {
                continue;
            }
            let (Some(applies), Some(failing)) = (self.applies(lab, at), failing) else {
                return Confirmation::OutOfTime;
            };
            if !applies {
                if server == Reference::Base {
                    doubt = Confirmation::BaseFails;
                }
                continue;
            }
            let Some(count) = seeds_to_tell_apart(failing) else { return Confirmation::TooRare };
            return match self.passes(lab, at, script, &seeds(seed, count)) {
                Some(true) => Confirmation::Confirmed { on: server, seeds: count },
                Some(false) => Confirmation::FailsOn(server),
                None => Confirmation::OutOfTime,
            };
        }
        doubt
    }

    /// Whether the original is known to fail without its faults too.
    pub fn fails_without_faults(&mut self, lab: &mut Lab<'_>) -> bool {
        self.passes_original(lab, self.all.len() - 1) == Some(false)
    }

    /// Whether the base is known to have the failure too.
    pub fn base_fails(&self) -> bool {
        let is_base = |control: &&Control| control.server == Some(Reference::Base);
        self.all.iter().find(is_base).is_some_and(|base| base.passes_original == Some(false))
    }

    /// Whether the original passes under a condition, so that it is a control. `None` if time runs
    /// out.
    fn applies(&mut self, lab: &mut Lab<'_>, at: usize) -> Option<bool> {
        if self.all[at].passes_original.is_none() {
            let mut passes = self.passes_original(lab, at)?;
            // A rare failure passes without its faults by chance, and may need none. Where a correct
            // server protects the result, the faults count only if other seeds fail with them.
            let is_calm = self.all[at].server.is_none();
            if passes && is_calm && (0..at).any(|server| self.applies(lab, server) == Some(true)) {
                let others = &seeds(self.seed, SEEDS_MIN)[1..];
                let is_repeated = |record: &RunRecord| self.failure.is_repeated_by(record);
                passes = !lab
                    .sample((self.original, self.subject), others, is_repeated)?
                    .contains(&false);
            }
            self.all[at].passes_original = Some(passes);
        }
        self.all[at].passes_original
    }

    /// A plan names the members that had each role in its run. With other seeds it may therefore miss
    /// an expectation, and further seeds replace those.
    fn passes_original(&mut self, lab: &mut Lab<'_>, at: usize) -> Option<bool> {
        let Some(Adapted { script, .. }) = self.adapt(lab, at, self.original) else {
            return Some(false);
        };
        let mut passed = 0;
        for seed in seeds(self.seed, SAMPLE) {
            match self.trials(lab, at, &script, &[seed])?[0] {
                Trial::Failed => return Some(false),
                Trial::Passed if passed + 1 == SEEDS_MIN => return Some(true),
                Trial::Passed => passed += 1,
                Trial::Void => {}
            }
        }
        Some(passed > 0)
    }

    /// Whether a script passes under a condition with all of these seeds. `None` if time runs out.
    fn passes(
        &mut self,
        lab: &mut Lab<'_>,
        at: usize,
        script: &Script,
        seeds: &[u64],
    ) -> Option<bool> {
        let is_calm = self.all[at].server.is_none();
        let Some(Adapted { script, .. }) = self.adapt(lab, at, script) else {
            // A script that has no faults to remove has just failed without any.
            return Some(!is_calm);
        };
        // Without its faults, a script may miss an expectation about them.
        let is_pass = |trial: &Trial| *trial == Trial::Passed || (is_calm && *trial == Trial::Void);
        // The first seed alone usually shows a failure.
        for part in [&seeds[..1], &seeds[1..]] {
            if !self.trials(lab, at, &script, part)?.iter().all(is_pass) {
                return Some(false);
            }
        }
        Some(true)
    }

    fn trials(
        &mut self,
        lab: &mut Lab<'_>,
        at: usize,
        script: &Script,
        seeds: &[u64],
    ) -> Option<Vec<Trial>> {
        let Control { choice, trials, .. } = &mut self.all[at];
        let known = trials.entry(script.to_string()).or_default();
        let new = Vec::from_iter(seeds.iter().copied().filter(|seed| !known.contains_key(seed)));
        let results = lab.sample((script, choice), &new, |record| self.failure.trial(record))?;
        known.extend(new.into_iter().zip(results));
        Some(seeds.iter().map(|seed| known[seed]).collect())
    }

    /// The form in which a script runs under a condition, if it can.
    fn adapt(&self, lab: &Lab<'_>, at: usize, script: &Script) -> Option<Adapted> {
        let Control { server, choice, .. } = &self.all[at];
        let whole = |script| Adapted { script, is_whole: true };
        let vocabulary = lab.vocabulary();
        match server {
            None => variants::without_faults(script, vocabulary).map(whole),
            Some(Reference::Unplanted) => Some(whole(without_planted_bug(script))),
            Some(_) if choice.servers().iter().any(|server| server.release.is_some()) => {
                variants::for_other_build(script, vocabulary).map(whole)
            }
            Some(_) => variants::without_go(script, vocabulary)
                .map(|(script, has_lost_steps)| Adapted { script, is_whole: !has_lost_steps }),
        }
    }
}

/// A script's own seed, and those that follow it.
pub fn seeds(own: u64, count: u64) -> Vec<u64> {
    (0..count).map(|nth| own.wrapping_add(nth)).collect()
}

/// With how many seeds a correct server must pass a script that fails with `failing` of `SAMPLE`
/// seeds, by Fisher's exact test. `None` if that is more than [`SEEDS_MAX`].
pub fn seeds_to_tell_apart(failing: u64) -> Option<u64> {
    // The probability that all failures fall to the subject, if both servers are equal.
    let chance = |passing: u64| -> f64 {
        (0..failing).map(|nth| (SAMPLE - nth) as f64 / (SAMPLE + passing - nth) as f64).product()
    };
    (SEEDS_MIN..=SEEDS_MAX).find(|passing| chance(*passing) <= SIGNIFICANCE)
}

/// A script without its `planted=` options.
fn without_planted_bug(script: &Script) -> Script {
    let mut script = script.clone();
    script.lines.retain_mut(|line| {
        let Some(Statement::Option(options)) = &mut line.statement else { return true };
        options.0.retain(|(name, _)| name != "planted");
        !options.0.is_empty()
    });
    script
}

/// Another world with the subject's criteria, if this machine has it.
fn elsewhere(
    context: &Context,
    subject: &Choice,
    world: &str,
    server: Option<String>,
) -> Option<Choice> {
    let context = Context {
        world: Some(world.to_owned()),
        server: server.into_iter().collect(),
        tls: false,
        hash_memory: false,
        criteria: subject.criteria.clone(),
        ..context.clone()
    };
    Some(Choice::new(&context).ok()?.with_checkpoints())
}

/// The releases of etcd that the cache has, in the sandbox.
fn installed(context: &Context, subject: &Choice) -> impl Iterator<Item = Choice> {
    RELEASES.into_iter().filter_map(detsim_servers::installed).filter_map(|program| {
        let server = format!("etcd={}", program.to_str()?);
        elsewhere(context, subject, detsim_sandbox::NAME, Some(server))
    })
}

/// An installed release that has none of the known bugs with which the failure is labelled.
fn fixed_release(
    context: &Context,
    subject: &Choice,
    failure: &Failure,
) -> Option<(Reference, Choice)> {
    let bugs = Vec::from_iter(DEFECTS.iter().filter(|bug| failure.labels.contains(bug.name)));
    bugs.first()?;
    let has_fixes = |choice: &Choice| {
        let release = choice.servers()[0].release;
        release.is_some_and(|release| bugs.iter().all(|bug| bug.range_of(release).is_none()))
    };
    let choice = installed(context, subject).find(has_fixes)?;
    Some((Reference::Fixed(choice.servers()[0].version.clone()), choice))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rarer_failure_needs_more_passing_seeds() {
        let needed = [8, 5, 4, 3, 2, 1, 0].map(seeds_to_tell_apart);
        assert_eq!(needed, [Some(3), Some(5), Some(8), Some(12), Some(26), None, None]);
    }
}
