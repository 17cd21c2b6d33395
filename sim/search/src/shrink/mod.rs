//! Shrinking: reduces a failing script as long as it fails the same way. Delta debugging (Zeller
//! and Hildebrandt, 2002) removes lines, members and words in ever smaller groups; then times and
//! numbers are reduced.
//!
//! Changing a script perturbs its run, so the same failure may need a different seed. Other seeds
//! are where the time goes, so they are spent on the candidates that promise most (see `Effort`),
//! and more of them if the failure is rare. This module runs nothing: a `Judge` decides whether an
//! attempt reproduces the failure.
//!
//! The same rule can often be broken for a trivial reason, such as the only disk being wiped. A
//! judge therefore also asks `Cause` whether an attempt is any harder on the cluster.

mod lines;
mod loss;
mod needs;
mod requests;
#[cfg(test)]
mod tests;
mod unmet;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use detsim_language::{Script, Vocabulary, parse};
use detsim_record::{RunRecord, Time, Verdict};
use lines::{Edit, Lines};
pub use loss::Loss;
pub use needs::needs;
use unmet::Unmet;

/// The number of other seeds sampled to estimate how often a script fails.
pub const SAMPLE: u64 = 8;
/// The number of candidates generated per batch.
const TOGETHER: usize = 16;
/// Maximum number of seeds tried per candidate.
const SEEDS_MAX: u64 = 12;
/// The seeds of a candidate that lacks a whole part.
const PART_SEEDS: u64 = 4;
/// The budget of client operations over all seeds of one candidate: about a second of CPU time.
const OPERATIONS: u64 = 5_000;
/// Maximum number of requests that may be written into a script in place of its workloads.
const REQUESTS_MAX: usize = 400;
/// Up to this many lines, explicit requests are preferred to a workload even if they are longer.
const SHORT: usize = 11;
/// From this many lines on, a script loses whole parts before single lines.
const LONG: usize = 25;

/// A run to try.
#[derive(Clone, Debug)]
pub struct Attempt {
    /// The script.
    pub script: Script,
    /// The seed.
    pub seed: u64,
    /// The attempt counts only if it has at most this many client operations.
    pub operations_max: u64,
}

/// Runs attempts and decides whether they reproduce the failure.
pub trait Judge {
    /// Whether anything more can be tried.
    fn has_time(&self) -> bool;
    /// Runs an attempt and returns its record, whatever the verdict.
    fn run(&mut self, attempt: &Attempt) -> RunRecord;
    /// The index and record of the first attempt that reproduces the failure.
    fn first(&mut self, attempts: &[Attempt]) -> Option<(usize, RunRecord)>;
    /// How many attempts reproduce the failure; `None` if time ran out.
    fn count(&mut self, attempts: &[Attempt]) -> Option<u64>;
    /// Reports the current line count, for progress display.
    fn now_has(&mut self, lines: usize);
}

/// What a smaller run must share with a failed one, beyond the rule, to fail for the same reason.
#[derive(Clone, Debug)]
pub struct Cause {
    loss: Loss,
    unmet: Option<Unmet>,
    /// An application has not recovered from some fault. Without one, it would only lack its input.
    is_lapse_after_fault: bool,
    vocabulary: Vocabulary,
}

impl Cause {
    /// The circumstances of a run's failure.
    pub fn of(record: &RunRecord, vocabulary: Vocabulary) -> Cause {
        let plan = plan_of(record, vocabulary);
        let is_lapse_after_fault = record.verdict == Verdict::Liveness
            && !record.situations.is_empty()
            && record.primary().is_some_and(|it| it.checker == "app");
        Cause {
            loss: Loss::of(record, &plan),
            is_lapse_after_fault,
            unmet: Unmet::of(record, &plan),
            vocabulary,
        }
    }

    /// How much of the acknowledged data the faults have destroyed.
    pub fn loss(&self) -> Loss {
        self.loss
    }

    /// Whether another run, which violates the same rule, gives the cluster no better excuse.
    pub fn is_kept_by(&self, record: &RunRecord) -> bool {
        let other = Cause::of(record, self.vocabulary);
        let mut unmet = self.unmet.iter();
        other.loss <= self.loss
            && other.is_lapse_after_fault >= self.is_lapse_after_fault
            && unmet.all(|unmet| other.unmet.as_ref().is_some_and(|it| unmet.is_kept_by(it)))
    }
}

fn plan_of(record: &RunRecord, vocabulary: Vocabulary) -> Script {
    parse("", &record.plan, vocabulary).unwrap_or_default()
}

/// The result of shrinking.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The script, with its seed.
    pub script: Script,
    /// The record of its run.
    pub record: RunRecord,
    /// How many of `SAMPLE` other seeds reproduce the failure; `None` if time ran out.
    pub often: Option<u64>,
    /// Time ran out before every candidate was tried.
    pub is_unfinished: bool,
}

/// Shrinks a script, given the record of a failing run.
pub fn shrink(
    script: &Script,
    vocabulary: Vocabulary,
    record: RunRecord,
    judge: &mut dyn Judge,
) -> Shrunk {
    let needed = (record.verdict == Verdict::Unmet).then(|| unmet::needed(script));
    let lines = Lines::of(script, vocabulary, &needed.unwrap_or_default());
    let seed = record.seed;
    let (tried, rejected) = Default::default();
    let mut shrinker = Shrinker { judge, lines, seed, record, often: 0, tried, rejected };
    shrinker.drop_the_rest();
    shrinker.leave_out_parts();
    shrinker.reduce();
    shrinker.write_out();
    shrinker.leave_out_flags();
    shrinker.round();
    let is_unfinished = !shrinker.judge.has_time();
    let often = shrinker.failing_seeds();
    let Shrinker { lines, seed, record, .. } = shrinker;
    let script = lines.script(seed).unwrap_or_else(|| script.clone());
    Shrunk { script, record: RunRecord { is_shrunk: true, ..record }, often, is_unfinished }
}

/// How many seeds a candidate gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effort {
    /// Only the failing seed.
    Least,
    /// One more, unless most seeds fail: the candidate has as many lines as before, or smaller
    /// groups follow if it is rejected.
    Some,
    /// `PART_SEEDS`, even if runs are long: the candidate makes all later ones cheaper.
    Part,
    /// Enough to expect two failures if the candidate fails as often as the script.
    Full,
}

/// The state of a shrink in progress.
struct Shrinker<'a> {
    judge: &'a mut dyn Judge,
    lines: Lines,
    seed: u64,
    record: RunRecord,
    /// How many of `SAMPLE` other seeds reproduce the failure.
    often: u64,
    /// The candidates that did not reproduce it, by their digests and seeds.
    tried: BTreeSet<(u64, u64)>,
    /// The edits that led to those, each with its number of seeds and the script's length at the
    /// time. An edit gets as many seeds again only after lines have gone.
    rejected: BTreeMap<Edit, (usize, usize)>,
}

impl Shrinker<'_> {
    /// Ends the script when its failure has shown. That leaves the run up to there as it is, so it
    /// needs no other seed, and it makes all later attempts cheaper.
    fn drop_the_rest(&mut self) {
        self.attempt(self.lines.without_ends(), Effort::Least, u64::MAX);
        self.end_sooner(Effort::Least);
    }

    /// Removes whole parts. Each gives another run, but what fails without them fails for fewer
    /// reasons, and costs less to try.
    fn leave_out_parts(&mut self) {
        if self.lines.len() < LONG {
            return;
        }
        let mut kept = 0;
        while let Some(found) =
            self.attempt(self.lines.without_parts().into_iter().skip(kept), Effort::Part, u64::MAX)
        {
            kept += found;
        }
    }

    /// Repeats all passes until none makes progress or time runs out.
    fn reduce(&mut self) {
        // The first round has the longest runs and the most to remove, so it tries few seeds.
        self.often = SAMPLE / 2;
        let mut sampled = None;
        loop {
            let before = self.lines.clone();
            self.narrow_stalls();
            self.leave_out_lines();
            self.attempt([self.lines.without_compactions()], Effort::Full, u64::MAX);
            self.leave_out_members();
            self.end_sooner(Effort::Some);
            self.leave_out_words();
            self.leave_out_items();
            self.lessen();
            self.shorten_pauses();
            if self.lines == before && sampled.is_some() || !self.judge.has_time() {
                return;
            }
            if sampled.replace(self.lines.len()) != Some(self.lines.len()) {
                self.look_how_often();
            }
        }
    }

    /// Tries candidates in order. Adopts the first that reproduces the failure and returns its
    /// index.
    fn attempt(
        &mut self,
        candidates: impl IntoIterator<Item = Lines>,
        effort: Effort,
        operations_max: u64,
    ) -> Option<usize> {
        let mut candidates = candidates.into_iter().enumerate();
        while self.judge.has_time() {
            // A long script has very many candidates, so generate them lazily.
            let mut some: Vec<(usize, Lines)> = candidates.by_ref().take(TOGETHER).collect();
            if some.is_empty() {
                break;
            }
            some.retain(|(_, lines)| *lines != self.lines && lines.keeps_pins_of(&self.lines));
            if let Some(found) = self.attempt_some(&some, effort, operations_max) {
                return Some(found);
            }
        }
        None
    }

    fn attempt_some(
        &mut self,
        some: &[(usize, Lines)],
        effort: Effort,
        operations_max: u64,
    ) -> Option<usize> {
        let mut attempts = Vec::new();
        let mut owners = Vec::new();
        let length = self.lines.len();
        let edits = Vec::from_iter(some.iter().map(|(_, lines)| lines.edit_of(&self.lines)));
        let all = self.seeds(effort);
        for (owner, (_, lines)) in some.iter().enumerate() {
            let earlier = self.rejected.get(&edits[owner]);
            let is_stale = earlier.is_some_and(|it| it.0 >= all.len() && it.1 <= length);
            let mut seeds = if is_stale { vec![self.seed] } else { all.clone() };
            let digest = lines.digest();
            seeds.retain(|seed| !self.tried.contains(&(digest, *seed)));
            attempts.extend(with_seeds(lines, &seeds, operations_max));
            owners.resize(attempts.len(), (owner, digest));
        }
        let found = self.judge.first(&attempts);
        let failed = found.as_ref().map_or(attempts.len(), |(at, _)| *at);
        self.tried.extend(owners.iter().zip(&attempts[..failed]).map(|(it, of)| (it.1, of.seed)));
        let end = owners.get(failed).map_or(some.len(), |(owner, _)| *owner);
        self.rejected.extend(edits[..end].iter().map(|edit| (*edit, (all.len(), length))));
        (_, self.record) = found?;
        (self.lines, self.seed) = (some[end].1.clone(), attempts[failed].seed);
        self.judge.now_has(self.lines.len() + 1);
        Some(some[end].0)
    }

    /// The failing seed followed by others; fewer if runs are long.
    fn seeds(&self, effort: Effort) -> Vec<u64> {
        let wanted = match effort {
            Effort::Least => 1,
            Effort::Part => PART_SEEDS,
            Effort::Some => 1 + u64::from(self.often < SAMPLE * 3 / 4),
            Effort::Full => (2 * SAMPLE / (self.often + 1)).min(SEEDS_MAX),
        };
        let others = (1..).filter(|seed| *seed != self.seed);
        let most = if effort == Effort::Part { wanted } else { self.affordable() };
        let count = wanted.min(most).max(1) as usize;
        std::iter::once(self.seed).chain(others).take(count).collect()
    }

    /// Estimates the failure rate. If runs are too long to sample, assumes that it is low.
    fn look_how_often(&mut self) {
        self.often = 0;
        if self.affordable() >= SAMPLE {
            self.often = self.failing_seeds().unwrap_or(0);
        }
    }

    /// How many of `SAMPLE` other seeds reproduce the failure.
    fn failing_seeds(&mut self) -> Option<u64> {
        let others = (1..).filter(|seed| *seed != self.seed).take(SAMPLE as usize);
        self.judge.count(&with_seeds(&self.lines, &others.collect::<Vec<u64>>(), u64::MAX))
    }

    /// How many seeds per candidate fit in the operation budget.
    fn affordable(&self) -> u64 {
        OPERATIONS / self.record.operations.max(1)
    }

    /// Delta debugging over `count` parts: removes ever smaller groups, starting from the end.
    /// `without` builds the script without a range of its current parts. `effort` is for single
    /// parts.
    fn leave_out(
        &mut self,
        count: impl Fn(&Lines) -> usize,
        without: impl Fn(&Lines, Range<usize>) -> Lines,
        (effort, operations_max): (Effort, u64),
    ) {
        let mut size = count(&self.lines).next_power_of_two();
        while size > 0 && self.judge.has_time() {
            let effort = if size == 1 { effort } else { Effort::Some };
            let mut end = count(&self.lines);
            while end > 0 {
                let lines = self.lines.clone();
                let group = |nth: usize| end.saturating_sub((nth + 1) * size)..end - nth * size;
                let groups = (0..end.div_ceil(size)).map(|nth| without(&lines, group(nth)));
                match self.attempt(groups, effort, operations_max) {
                    Some(found) => end = group(found).start.min(count(&self.lines)),
                    None => break,
                }
            }
            size /= 2;
        }
    }

    /// Removes lines. Those that most failures need would spoil any group, so they go one by one.
    fn leave_out_lines(&mut self) {
        let without = |lines: &Lines, group: Range<usize>| {
            lines.without_lines(&lines.details()[group].iter().copied().collect())
        };
        self.leave_out(|lines| lines.details().len(), without, (Effort::Full, u64::MAX));
        for line in self.lines.frame().into_iter().rev() {
            self.attempt([self.lines.without_lines(&[line].into())], Effort::Full, u64::MAX);
        }
    }

    fn leave_out_members(&mut self) {
        let without =
            |lines: &Lines, group: Range<usize>| lines.without_members(&lines.members()[group]);
        self.leave_out(|lines| lines.members().len(), without, (Effort::Full, u64::MAX));
    }

    /// A removed setting reverts to its default, which may be larger, so operations are capped.
    fn leave_out_words(&mut self) {
        let without =
            |lines: &Lines, group: Range<usize>| lines.without_words(&lines.words()[group]);
        let limits = (Effort::Some, self.record.operations);
        self.leave_out(|lines| lines.words().len(), without, limits);
    }

    fn leave_out_items(&mut self) {
        let without =
            |lines: &Lines, group: Range<usize>| lines.without_items(&lines.items()[group]);
        self.leave_out(|lines| lines.items().len(), without, (Effort::Full, u64::MAX));
    }

    /// A flag that stays looks like a part of the cause, so at the end each gets all seeds.
    fn leave_out_flags(&mut self) {
        for flag in self.lines.flags().into_iter().rev() {
            self.attempt(
                [self.lines.without_words(&[flag])],
                Effort::Full,
                2 * self.record.operations,
            );
        }
    }

    /// Replaces samples of sites with the lines of source that matter. Those stalled shortly before
    /// the finding, so ever more of the latest are tried, and then ever smaller groups of them are
    /// left out.
    fn narrow_stalls(&mut self) {
        let mut places = latest_places(&self.record);
        if places.is_empty()
            || self
                .attempt([self.lines.without_lines(&self.lines.stalls())], Effort::Some, u64::MAX)
                .is_some()
        {
            return;
        }
        let lines = self.lines.clone();
        let mut counts = Vec::from_iter([1, 3, 8, 24, usize::MAX].map(|it| places.len().min(it)));
        counts.dedup();
        let candidates = counts.iter().map(|count| lines.stalling_at(&places[..*count]));
        let Some(found) = self.attempt(candidates, Effort::Full, u64::MAX) else { return };
        places.truncate(counts[found]);
        let mut size = places.len() / 2;
        while size > 0 {
            let without = |group: &[String]| {
                Vec::from_iter(places.iter().filter(|it| !group.contains(it)).cloned())
            };
            let rests = Vec::from_iter(places.chunks(size).map(without));
            match self.attempt(rests.iter().map(|it| lines.stalling_at(it)), Effort::Full, u64::MAX)
            {
                Some(found) => places.clone_from(&rests[found]),
                None => size /= 2,
            }
            size = size.min(places.len() / 2);
        }
    }

    /// Ends each `run` sooner.
    fn end_sooner(&mut self, effort: Effort) {
        for index in 0..self.lines.phases().len() {
            while let Some(phase) = self.lines.phases().get(index) {
                if self.attempt(self.lines.with_sooner_end(phase), effort, u64::MAX).is_none() {
                    break;
                }
            }
        }
    }

    /// Shortens the gaps between actions.
    fn shorten_pauses(&mut self) {
        for index in 0..self.lines.phases().len() {
            let Some(phase) = self.lines.phases().get(index).cloned() else { return };
            for pause in phase.pauses() {
                let Some(phase) = self.lines.phases().get(index).cloned() else { return };
                self.attempt(self.lines.with_shorter_pause(&phase, pause), Effort::Least, u64::MAX);
            }
        }
    }

    /// Makes numbers smaller, each as far as it goes.
    fn lessen(&mut self) {
        for number in self.lines.numbers() {
            while self.attempt(self.lines.with_smaller(number), Effort::Least, u64::MAX).is_some() {
            }
        }
    }

    /// Replaces workloads with the requests that they issued, if there are few, so that these can
    /// be shrunk too. Keeps the result unless it is longer than both the original and `SHORT`.
    fn write_out(&mut self) {
        let workloads = self.lines.beginning("workload");
        let phases = self.lines.phases();
        if workloads.is_empty() {
            return;
        }
        let Some(phase) = phases.first() else { return };
        let Some(script) = self.lines.before_run().script(self.seed) else { return };
        let attempt = Attempt { script, seed: self.seed, operations_max: u64::MAX };
        let began = Time(self.judge.run(&attempt).simulated_ns);
        let requested = requests::statements(&self.record, began, phase.lasts());
        if requested.len() > REQUESTS_MAX {
            return;
        }
        let lines = self.lines.clone();
        let seed = self.seed;
        let record = self.record.clone();
        let written = self.lines.without_lines(&workloads).with_before("run", &requested);
        if self.attempt([written], Effort::Full, u64::MAX).is_none() {
            return;
        }
        self.reduce();
        if self.lines.len() > lines.len().max(SHORT) {
            (self.lines, self.seed, self.record) = (lines, seed, record);
        }
    }

    /// Rounds random times to readable values.
    fn round(&mut self) {
        for position in self.lines.uneven() {
            self.attempt(self.lines.with_rounder(position), Effort::Some, u64::MAX);
        }
    }
}

/// The lines of source at which threads stalled before a run's finding, the last to end first.
fn latest_places(record: &RunRecord) -> Vec<String> {
    let found = record.primary().map_or(Time::NEVER, |it| it.at);
    let mut seen = BTreeSet::new();
    let mut stalls = Vec::from_iter(record.evidence.stalls.iter().filter(|it| it.at <= found));
    stalls.sort_by_key(|it| it.until);
    stalls
        .into_iter()
        .rev()
        .filter(|it| seen.insert(&it.place))
        .map(|it| it.place.clone())
        .collect()
}

/// One attempt per seed; none if the lines are not a valid script.
fn with_seeds(lines: &Lines, seeds: &[u64], operations_max: u64) -> Vec<Attempt> {
    let Some(script) = seeds.first().and_then(|seed| lines.script(*seed)) else {
        return Vec::new();
    };
    let with = |seed: &u64| Attempt { script: script.clone(), seed: *seed, operations_max };
    seeds.iter().map(with).collect()
}
