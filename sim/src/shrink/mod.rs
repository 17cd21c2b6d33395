//! Shrinking: a script that fails is made smaller for as long as it goes on failing alike. Delta
//! debugging (Zeller and Hildebrandt, 2002) leaves out lines, members and words in ever smaller
//! groups; what is left gets shorter times and smaller numbers.
//!
//! A change of the script shifts what happens in the run, so that the same failure may need another
//! seed: each attempt is made with several, the more of them the rarer the failure is. Nothing here
//! runs anything: whether an attempt fails alike is for a `Judge` to say.

mod lines;
mod requests;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

use detsim_reports::record::{RunRecord, Time, Verdict};

use crate::language::Script;

use lines::Lines;

/// Other seeds with which it is tried how often a script fails.
pub const SAMPLE: u64 = 8;
/// Changes that are made before any of them is tried.
const TOGETHER: usize = 16;
/// The most seeds with which a change is tried.
const SEEDS_MAX: u64 = 12;
/// What clients ask in all the runs with which a change is tried: about a second of processor time.
const OPERATIONS: u64 = 5_000;
/// What a run asks can stand in the script if it is no more than this.
const ASKED_MAX: usize = 400;
/// A script of so many lines is read at a glance: there operations say more than a workload.
const SHORT: usize = 11;

/// A run to try.
#[derive(Clone, Debug)]
pub struct Attempt {
    /// What to run.
    pub script: Script,
    /// With which seed.
    pub seed: u64,
    /// It counts only if its clients ask no more than this.
    pub operations_max: u64,
}

/// Runs attempts, and knows the failure.
pub trait Judge {
    /// Whether anything more can be tried.
    fn has_time(&self) -> bool;
    /// What comes of an attempt, whatever it is.
    fn run(&mut self, attempt: &Attempt) -> RunRecord;
    /// The first of these, in their order, that fails alike, and what came of it.
    fn first(&mut self, attempts: &[Attempt]) -> Option<(usize, RunRecord)>;
    /// How many of them fail alike; nothing if there is no time for all of them.
    fn count(&mut self, attempts: &[Attempt]) -> Option<u64>;
    /// Somebody may want to know how far it is.
    fn now_has(&mut self, lines: usize);
}

/// What a script became.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The script, with its seed.
    pub script: Script,
    /// What came of it.
    pub record: RunRecord,
    /// How many of some other seeds fail alike, if there was time to find out.
    pub often: Option<u64>,
}

/// Shrinks a script that fails with a seed, as the record says.
pub fn shrink(script: &Script, record: RunRecord, judge: &mut dyn Judge) -> Shrunk {
    let lines = Lines::of(script, record.verdict == Verdict::Unmet);
    let (seed, tried) = (record.seed, BTreeSet::new());
    let mut shrinker = Shrinker { judge, lines, seed, record, often: 0, tried };
    shrinker.reduce();
    shrinker.write_out();
    shrinker.round();
    let often = shrinker.failing_seeds();
    let Shrinker { lines, seed, record, .. } = shrinker;
    let script = lines.script(seed).unwrap_or_else(|| script.clone());
    Shrunk { script, record, often }
}

/// A script on its way.
struct Shrinker<'a> {
    judge: &'a mut dyn Judge,
    lines: Lines,
    seed: u64,
    record: RunRecord,
    /// With how many of some other seeds it fails.
    often: u64,
    /// The digests of what did not fail.
    tried: BTreeSet<u64>,
}

impl Shrinker<'_> {
    /// Makes it smaller until nothing helps any more.
    fn reduce(&mut self) {
        loop {
            let before = self.lines.clone();
            self.end_sooner();
            self.look_how_often();
            self.leave_out_lines();
            self.leave_out_members();
            self.lessen();
            self.shorten_pauses();
            self.leave_out_words();
            if self.lines == before || !self.judge.has_time() {
                return;
            }
        }
    }

    /// Tries scripts in their order, each with some seeds, and goes on with the first that fails;
    /// tells which that is.
    fn attempt(
        &mut self,
        candidates: impl IntoIterator<Item = Lines>,
        operations_max: u64,
    ) -> Option<usize> {
        let mut candidates = candidates.into_iter().enumerate();
        while self.judge.has_time() {
            // A long script has very many smaller ones: they are made as they are needed.
            let some: Vec<(usize, Lines)> = candidates.by_ref().take(TOGETHER).collect();
            if some.is_empty() {
                break;
            }
            if let Some(found) = self.attempt_some(&some, operations_max) {
                return Some(found);
            }
        }
        None
    }

    fn attempt_some(&mut self, some: &[(usize, Lines)], operations_max: u64) -> Option<usize> {
        let seeds = self.seeds();
        let mut attempts = Vec::new();
        let mut owners = Vec::new();
        for (owner, (_, lines)) in some.iter().enumerate() {
            if *lines == self.lines || self.tried.contains(&digest(lines)) {
                continue;
            }
            attempts.extend(with_seeds(lines, &seeds, operations_max));
            owners.resize(attempts.len(), owner);
        }
        let found = self.judge.first(&attempts);
        let end = found.as_ref().map_or(some.len(), |(at, _)| owners[*at]);
        self.tried.extend(some[..end].iter().map(|(_, lines)| digest(lines)));
        let (at, record) = found?;
        (self.lines, self.seed) = (some[end].1.clone(), attempts[at].seed);
        self.record = record;
        self.judge.now_has(self.lines.len() + 1);
        Some(some[end].0)
    }

    /// The seed that fails, and others: few where runs are long.
    fn seeds(&self) -> Vec<u64> {
        let many = (2 * SAMPLE / (self.often + 1)).min(self.affordable()).clamp(1, SEEDS_MAX);
        let others = (1..).filter(|seed| *seed != self.seed).take(many as usize - 1);
        std::iter::once(self.seed).chain(others).collect()
    }

    /// What is too long to be run often is taken for something rare.
    fn look_how_often(&mut self) {
        self.often = 0;
        if self.affordable() >= SAMPLE {
            self.often = self.failing_seeds().unwrap_or(0);
        }
    }

    /// With how many of some other seeds it fails.
    fn failing_seeds(&mut self) -> Option<u64> {
        let others = (1..).filter(|seed| *seed != self.seed).take(SAMPLE as usize);
        self.judge.count(&with_seeds(&self.lines, &others.collect::<Vec<u64>>(), u64::MAX))
    }

    /// With how many seeds a change can be tried.
    fn affordable(&self) -> u64 {
        OPERATIONS / self.record.operations.max(1)
    }

    /// Leaves out what can be missed of so many parts, in groups that become smaller. `without`
    /// makes the script without some of the parts that it has then; who comes last goes first.
    fn leave_out(
        &mut self,
        count: impl Fn(&Lines) -> usize,
        without: impl Fn(&Lines, Range<usize>) -> Lines,
        operations_max: u64,
    ) {
        let mut size = count(&self.lines).div_ceil(2).next_power_of_two();
        while size > 0 && self.judge.has_time() {
            let mut end = count(&self.lines);
            while end > 0 {
                let lines = self.lines.clone();
                let group = |nth: usize| end.saturating_sub((nth + 1) * size)..end - nth * size;
                let groups = (0..end.div_ceil(size)).map(|nth| without(&lines, group(nth)));
                match self.attempt(groups, operations_max) {
                    Some(found) => end = group(found).start.min(count(&self.lines)),
                    None => break,
                }
            }
            size /= 2;
        }
    }

    fn leave_out_lines(&mut self) {
        let without = |lines: &Lines, group: Range<usize>| {
            lines.without_lines(&lines.free()[group].iter().copied().collect())
        };
        self.leave_out(|lines| lines.free().len(), without, u64::MAX);
    }

    fn leave_out_members(&mut self) {
        let without =
            |lines: &Lines, group: Range<usize>| lines.without_members(&lines.members()[group]);
        self.leave_out(|lines| lines.members().len(), without, u64::MAX);
    }

    /// What is not said is as usual, which may be more than what was said.
    fn leave_out_words(&mut self) {
        let without =
            |lines: &Lines, group: Range<usize>| lines.without_words(&lines.words()[group]);
        self.leave_out(|lines| lines.words().len(), without, self.record.operations);
    }

    /// Ends each `run` sooner.
    fn end_sooner(&mut self) {
        for place in 0..self.lines.phases().len() {
            while let Some(phase) = self.lines.phases().get(place) {
                if self.attempt(self.lines.with_sooner_end(phase), u64::MAX).is_none() {
                    break;
                }
            }
        }
    }

    /// Has less time pass between what is done.
    fn shorten_pauses(&mut self) {
        for place in 0..self.lines.phases().len() {
            let Some(phase) = self.lines.phases().get(place).cloned() else { return };
            for pause in phase.pauses() {
                let Some(phase) = self.lines.phases().get(place).cloned() else { return };
                self.attempt(self.lines.with_shorter_pause(&phase, pause), u64::MAX);
            }
        }
    }

    /// Makes numbers smaller.
    fn lessen(&mut self) {
        for place in 0..self.lines.numbers().len() {
            let Some(number) = self.lines.numbers().get(place).copied() else { return };
            self.attempt(self.lines.with_smaller(number), u64::MAX);
        }
    }

    /// Writes what clients asked into the script, in place of workloads, where that is little: then
    /// it can be left out as well. The shorter script stays.
    fn write_out(&mut self) {
        let workloads = self.lines.beginning("workload");
        let phases = self.lines.phases();
        let (Some(phase), false) = (phases.first(), workloads.is_empty()) else { return };
        let Some(script) = self.lines.before_run().script(self.seed) else { return };
        let attempt = Attempt { script, seed: self.seed, operations_max: u64::MAX };
        let began = Time(self.judge.run(&attempt).simulated_ns);
        let asked = requests::statements(&self.record, began, phase.lasts());
        if asked.len() > ASKED_MAX {
            return;
        }
        let (lines, seed, record) = (self.lines.clone(), self.seed, self.record.clone());
        let written = self.lines.without_lines(&workloads).with_before("run", &asked);
        if self.attempt([written], u64::MAX).is_none() {
            return;
        }
        self.reduce();
        if self.lines.len() > lines.len().max(SHORT) {
            (self.lines, self.seed, self.record) = (lines, seed, record);
        }
    }

    /// Times that were drawn become times that somebody would have written.
    fn round(&mut self) {
        for place in self.lines.uneven() {
            self.attempt(self.lines.with_rounder(place), u64::MAX);
        }
    }
}

/// A script with each of some seeds, if it is one.
fn with_seeds(lines: &Lines, seeds: &[u64], operations_max: u64) -> Vec<Attempt> {
    let Some(script) = lines.script(seeds[0]) else { return Vec::new() };
    let with = |seed: &u64| Attempt { script: script.clone(), seed: *seed, operations_max };
    seeds.iter().map(with).collect()
}

fn digest(lines: &Lines) -> u64 {
    let mut hasher = DefaultHasher::new();
    lines.text().hash(&mut hasher);
    hasher.finish()
}
