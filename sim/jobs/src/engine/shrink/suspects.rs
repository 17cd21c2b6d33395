//! Ranks the functions that differ between a failing server and its base.
//!
//! Reverting a function tests it, but that is not always possible or conclusive. So the functions are
//! first ordered by their coverage. The shrunk scenario runs on both builds, and scenarios that lack one of its steps run on the
//! failing one. A change that keeps the behaviour makes the same calls on both builds, wherever its
//! lines have moved. A change that the failure needs tends to run only if all steps are there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use detsim::language::Script;
use detsim::shrink::variants;
use detsim_record::{RunRecord, Sign, Suspect, Verdict};
use detsim_sandbox::{Change, Changes, Effect, Graft, RunCoverage, Side, source_name};

use super::failure::Failure;
use super::lab::{Experiment, Lab};
use super::reverts::Reverts;
use crate::engine::worlds::Choice;

/// The length of the list.
const SUSPECTS_MAX: usize = 5;
/// The most lines that are shown of one function.
const LINES_MAX: usize = 6;
/// The number of seeds with which the scenario runs on each build.
const SEEDS: u64 = 3;
/// The most scenarios with a missing step.
const NEIGHBOURS_MAX: usize = 8;

/// The addresses of the basic blocks that one run has reached.
type Executed = BTreeSet<u64>;

/// What the runs have shown.
struct Runs<'a> {
    changes: &'a Changes,
    /// The record of the scenario's own seed.
    record: &'a RunRecord,
    failing: Vec<Executed>,
    /// The runs of the scenarios with a missing step that do not have the failure.
    passing: Vec<Executed>,
    on_base: Vec<Executed>,
}

/// How many runs a ranking may take.
#[derive(Clone, Copy)]
pub enum Effort {
    /// The script is still expensive, so it runs with only the seed that is known to fail.
    OwnSeed,
    /// The script is small. `rate` of `SAMPLE` other seeds fail, if that is known.
    Full { rate: Option<u64> },
}

/// The two builds, both without checkpoints.
pub struct Comparison<'a> {
    pub subject: &'a Choice,
    pub base: &'a Choice,
    pub changes: Changes,
    graft: Option<Graft>,
}

impl<'a> Comparison<'a> {
    pub fn new(subject: &'a Choice, base: &'a Choice, changes: Changes) -> Comparison<'a> {
        let [patched, old] = [subject, base].map(|choice| &choice.servers()[0].program);
        Comparison { graft: Graft::new(patched, old, &changes), subject, base, changes }
    }

    /// Whether functions can be tested by reverting them.
    pub fn can_revert(&self) -> bool {
        self.graft.is_some()
    }
}

/// The most suspicious of the changed functions. The list is empty if the base has the failure too,
/// or time runs out.
pub fn rank(
    lab: &mut Lab<'_>,
    Comparison { subject, base, changes, graft }: &Comparison<'_>,
    (script, record, effort): (&Script, &RunRecord, Effort),
    failure: &Failure,
) -> Vec<Suspect> {
    let (seed_count, neighbours, rate) = match effort {
        Effort::OwnSeed => (1, Vec::new(), None),
        Effort::Full { rate } => {
            (SEEDS, variants::neighbours(script, lab.vocabulary(), NEIGHBOURS_MAX), rate)
        }
    };
    let seeds = || (0..seed_count).map(|nth| record.seed.wrapping_add(nth));
    let own = seeds().map(|seed| (script, seed));
    let runs = own.chain(neighbours.iter().map(|script| (script, record.seed)));
    let sides = changes.functions.iter().map(|change| &change.patched);
    let (mut failing, mut passing, mut failing_seeds) = (Vec::new(), Vec::new(), Vec::new());
    for (index, (fails, executed)) in (0..).zip(cover(lab, subject, sides, runs, failure)) {
        if fails {
            failing_seeds.extend(seeds().nth(index as usize));
            failing.push(executed);
        } else if index >= seed_count {
            passing.push(executed);
        }
    }
    let Some(adapted) = variants::for_other_build(script, lab.vocabulary()) else {
        return Vec::new();
    };
    let sides = changes.functions.iter().map(|change| &change.base).chain(changes.removed.values());
    let on_base = cover(lab, base, sides, seeds().map(|seed| (&adapted, seed)), failure);
    let (base_fails, on_base): (Vec<bool>, Vec<Executed>) = on_base.into_iter().unzip();
    if failing_seeds.is_empty() || on_base.is_empty() || base_fails.contains(&true) {
        return Vec::new();
    }
    let runs = Runs { changes, record, failing, passing, on_base };
    let weighed =
        changes.functions.iter().enumerate().filter_map(|(at, it)| Some((at, runs.weigh(it)?)));
    let mut all = Vec::from_iter(weighed);
    all.sort_by(|(_, (one, _)), (_, (other, _))| other.total_cmp(one));
    if let Some(graft) = graft {
        let reverts =
            Reverts { graft, subject, script, failure, failing_seeds: &failing_seeds, rate };
        let signs = reverts.test(lab, &Vec::from_iter(all.iter().map(|(at, _)| *at)));
        for (at, (_, suspect)) in &mut all {
            match signs.get(at) {
                Some(Sign::Cleared) => suspect.signs = [Sign::Cleared].into(),
                sign => suspect.signs.extend(sign),
            }
        }
        all.sort_by_key(|(at, _)| match signs.get(at) {
            Some(Sign::Causes) => 0,
            Some(Sign::Matters) => 1,
            None => 2,
            Some(_) => 3,
        });
    }
    all.into_iter().take(SUSPECTS_MAX).map(|(_, (_, suspect))| suspect).collect()
}

/// Does runs in which the lines of these `sides` are watched. Returns whether each run has the
/// failure, and what it has executed.
fn cover<'a>(
    lab: &mut Lab<'_>,
    choice: &Choice,
    sides: impl Iterator<Item = &'a Side>,
    runs: impl Iterator<Item = (&'a Script, u64)>,
    failure: &Failure,
) -> Vec<(bool, Executed)> {
    let blocks = sides.flat_map(Side::blocks).collect();
    let runs = Vec::from_iter(runs.map(|(script, seed)| {
        let own = Arc::new(RunCoverage::of_blocks(&choice.servers()[0].program, &blocks));
        (script, seed, choice.covering(own.clone()), own)
    }));
    let experiments =
        runs.iter().map(|(script, seed, choice, _)| Experiment { script, seed: *seed, choice });
    let read = |index: usize, record: RunRecord| {
        let (.., coverage) = &runs[index];
        (failure.is_repeated_by(&record), coverage.blocks())
    };
    lab.run(&Vec::from_iter(experiments), Duration::ZERO, |_| true, read)
}

/// What a function has done in all runs of a set, and in any of them.
struct Spectrum<T> {
    always: BTreeSet<T>,
    ever: BTreeSet<T>,
}

impl<T: Clone + Ord> Spectrum<T> {
    fn of(runs: &[Executed], observe: impl Fn(&Executed) -> BTreeSet<T>) -> Spectrum<T> {
        let each = Vec::from_iter(runs.iter().map(observe));
        let ever = BTreeSet::from_iter(each.iter().flatten().cloned());
        let always = ever.iter().filter(|item| each.iter().all(|run| run.contains(item)));
        Spectrum { always: always.cloned().collect(), ever }
    }
}

/// One build's version of a function, with the functions that only this build has. Their effects
/// count as those of their callers, so that extracting or renaming a function makes no difference.
struct Version<'a> {
    side: &'a Side,
    helpers: BTreeMap<&'a str, &'a Side>,
}

impl<'a> Version<'a> {
    /// Its effects in a run, each with the first of its own lines that has it.
    fn effects(&self, run: &Executed) -> BTreeMap<Effect, u32> {
        let own = |side: &'a Side| {
            // A line that logs also fills in the fields of its message.
            let logs = side.effects(run).filter(|(_, effect)| effect.is_inert());
            let logs = BTreeSet::from_iter(logs.map(|(line, _)| line));
            let all = side.effects(run).filter(|(line, effect)| match effect {
                Effect::Writes(_) => !logs.contains(line),
                _ => !effect.is_inert(),
            });
            Vec::from_iter(all.map(|(line, effect)| (line, effect.clone())))
        };
        let mut open = own(self.side);
        let mut expanded = BTreeSet::new();
        let mut effects = BTreeMap::new();
        while let Some((line, effect)) = open.pop() {
            let helper = match &effect {
                Effect::Calls(callee) => self.helpers.get_key_value(source_name(callee)),
                _ => None,
            };
            match helper {
                Some((name, side)) if expanded.insert(*name) => {
                    open.extend(own(side).into_iter().map(|(_, effect)| (line, effect)));
                }
                Some(_) => {}
                None => _ = effects.insert(effect, line),
            }
        }
        effects
    }

    fn spectrum(&self, runs: &[Executed]) -> Spectrum<Effect> {
        Spectrum::of(runs, |run| self.effects(run).into_keys().collect())
    }
}

/// How a function's effects differ between the builds.
#[derive(Default)]
struct Divergence {
    /// The lines that have an effect which the base lacks, as numbered in the patched build.
    gained: BTreeSet<u32>,
    /// The base's lines that have an effect which the patched build lacks.
    lost: BTreeSet<u32>,
}

impl Runs<'_> {
    /// A function's weight, and its description. `None` if the failure does not need it to run.
    ///
    /// Each sign multiplies the odds. The factors are chosen so that an experiment outranks all
    /// correlations.
    fn weigh(&self, change: &Change) -> Option<(f64, Suspect)> {
        let failing = Spectrum::of(&self.failing, |run| change.patched.executed(run)).always;
        let base = Spectrum::of(&self.on_base, |run| change.base.executed(run)).always;
        let entry = *failing.first()?;
        // A line of the base is shown as the line that now follows its place.
        let place = |old: &u32| {
            let next = change.pairs.iter().find(|(_, before)| before >= old);
            next.or(change.pairs.last()).map_or(entry, |(now, _)| *now)
        };
        let removed = BTreeSet::from_iter(change.base.changed.intersection(&base).map(place));
        let changed = &(&change.patched.changed & &failing) | &removed;
        let Divergence { gained, lost } = self.divergence(change);
        let diverging = &gained | &lost.iter().map(place).collect();
        let stalled = self.stalled_lines(change);

        let missing = |line: &u32| {
            let without =
                self.passing.iter().filter(|run| !change.patched.executed(run).contains(line));
            without.count() as f64 / self.passing.len().max(1) as f64
        };
        let specificity =
            changed.intersection(&failing).chain([&entry]).map(missing).fold(0.0, f64::max);
        let signs = [
            (Sign::Stalled, !stalled.is_empty(), 20.0),
            (Sign::Crashed, self.is_on_crashed_stack(change), 3.0),
            (Sign::Diverges, !diverging.is_empty(), 3.0),
            (Sign::Specific, specificity > 0.0, 1.5 + 3.0 * specificity),
        ];
        let signs = signs.into_iter().filter(|(_, holds, _)| *holds);
        let weight: f64 = signs.clone().map(|(.., factor)| factor).product();
        let has_run = !changed.is_empty() || !diverging.is_empty();
        // The lines of the strongest evidence are shown.
        let lines = [stalled, diverging, changed].into_iter().find(|lines| !lines.is_empty());
        let lines = lines.unwrap_or([entry].into()).into_iter().take(LINES_MAX).collect();
        let suspect = Suspect {
            function: change.name.clone(),
            file: change.file.clone(),
            lines,
            signs: signs.map(|(sign, ..)| sign).collect(),
        };
        Some((if has_run { weight } else { weight / 4.0 }, suspect))
    }

    /// The effects that a function always has in one build, and never in the other.
    fn divergence(&self, change: &Change) -> Divergence {
        if self.on_base.iter().any(|run| change.base.executed(run).is_empty()) {
            // Its caller has decided whether it runs at all.
            return Divergence::default();
        }
        let new = self.changes.functions.iter().filter(|it| it.base.blocks().next().is_none());
        let now = Version {
            side: &change.patched,
            helpers: new.map(|it| (&*it.name, &it.patched)).collect(),
        };
        let old = self.changes.removed.iter().map(|(name, side)| (&**name, side));
        let before = Version { side: &change.base, helpers: old.collect() };
        let (failing, base) = (now.spectrum(&self.failing), before.spectrum(&self.on_base));
        let passing = now.spectrum(&self.passing).ever;
        // A new write is usually a counter's. After a crash, the base has simply run for longer.
        let gained =
            failing.always.difference(&base.ever).filter(|it| !matches!(it, Effect::Writes(_)));
        let lost = base.always.difference(&failing.ever);
        let lost = lost.filter(|it| self.record.verdict != Verdict::Crash || !passing.contains(it));
        let (in_failing, in_base) =
            (now.effects(&self.failing[0]), before.effects(&self.on_base[0]));
        Divergence {
            gained: gained.map(|effect| in_failing[effect]).collect(),
            lost: lost.map(|effect| in_base[effect]).collect(),
        }
    }

    /// The lines of a function at which the scenario stalls threads.
    fn stalled_lines(&self, change: &Change) -> BTreeSet<u32> {
        let stalls = self.record.evidence.stalls.iter();
        let places =
            BTreeSet::from_iter(stalls.map(|stall| (source_name(&stall.function), &*stall.place)));
        // A stall that shrinking could not narrow points to nothing.
        let is_narrow = places.len() <= LINES_MAX;
        let own = places.into_iter().filter(|(function, _)| is_narrow && *function == change.name);
        own.filter_map(|(_, place)| place.rsplit_once(':')?.1.parse().ok()).collect()
    }

    fn is_on_crashed_stack(&self, change: &Change) -> bool {
        let stacks = self.record.history.exits.iter().filter_map(|exit| exit.stacks.first());
        stacks.flatten().any(|function| source_name(function) == change.name)
    }
}
