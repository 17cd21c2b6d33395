//! Shrinks a failing script for as long as it fails for the same reason.
//!
//! Shrinking begins with guesses from the run's record (`evidence`), the cheapest first. It then
//! removes lines, words and time (`edits`) from the first guess that fails, in the order that
//! `beliefs` chooses.
//!
//! Any edit perturbs a run, so a race can vanish or return by chance. Each version of the script is
//! therefore also run with other seeds. That shows how much a passing run proves. It also shows
//! whether an edit has made the failure depend on one seed, in which case the edit is undone.
//!
//! This module runs nothing: a `Judge` decides whether an attempt reproduces the failure. The same
//! rule can often be violated for a trivial reason, such as a wipe of the only disk. So a `Judge`
//! also asks `Cause` whether the attempt is any harder on the cluster than the original.
//!
//! No such rule is complete, so the result must also pass the judge's control experiments. They
//! cost as much as the attempts, and most results pass. So only if the first result does not,
//! shrinking goes back to the last version that does, and tests every later one.

mod beliefs;
mod cause;
mod edits;
mod evidence;
mod lines;
mod loss;
mod needs;
mod race;
mod requests;
#[cfg(test)]
mod tests;
mod unmet;
pub mod variants;

use std::collections::BTreeSet;

use beliefs::Beliefs;
pub use cause::Cause;
use detsim_language::{Script, Vocabulary};
use detsim_record::Observed;
use detsim_record::{RunRecord, Verdict};
use edits::{Deadlines, Edits, Pass};
use evidence::{Evidence, Guess};
use lines::{Lines, Role, digest};
pub use loss::Loss;
pub use needs::needs;

/// The number of other seeds with which the result is run, to say how often it fails.
pub const SAMPLE: u64 = 8;
/// The additional seeds that are used during the search. They differ from the `SAMPLE` seeds, so
/// that the reported failure rate is not biased.
const SEEDS: [u64; 5] = [101, 102, 103, 104, 105];
/// If this many of the `SEEDS` agree, the others are skipped.
const FIRST_SEEDS: usize = 3;

// The following limits are chosen margins. They trade the time of shrinking against the size and
// the reliability of its result.

/// The first guess that fails with more than this share of the `SEEDS` is taken.
const PROMISING: f64 = 0.3;
/// Edits are undone if the script then fails with less than this share of the `SEEDS`.
const RELIABLE: f64 = 0.8;
/// A script that fails with more than this share of the seeds is not lengthened to make it fail
/// more often.
const MOSTLY: f64 = 0.6;
/// The number of attempts that are prepared at once. Each assumes that the earlier ones pass.
const ATTEMPTS_AT_ONCE: usize = 4;
/// If a result with explicit requests has more lines than this, a result with workloads is tried
/// too.
const SHORT_LINES: usize = 20;
/// A script with a workload counts as this many lines longer, because the workload hides what its
/// clients do.
const WORKLOAD_LINES: usize = 6;
/// How often a script's body is repeated to amplify a race that fails with few seeds.
const ROUNDS: u64 = 8;

/// A run to try.
#[derive(Clone, Debug)]
pub struct Attempt {
    /// The script to run.
    pub script: Script,
    /// The seed to run it with.
    pub seed: u64,
    /// The attempt counts only if it has at most this many client operations.
    pub operations_max: u64,
    /// If this is set, the attempt counts only with this `RunRecord::signature`.
    pub signature: Option<String>,
}

/// Which of the attempts that reproduce the failure a [`Judge`] must report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// The attempts after the first such one may be left out.
    First,
    /// Every attempt must be run, as far as time allows.
    All,
    /// Like `All`, but the attempts may use the time that is reserved for testing the result.
    Required,
}

/// Runs attempts and decides whether they reproduce the failure.
pub trait Judge {
    /// Whether anything more can be tried.
    fn has_time(&self) -> bool;
    /// The index and record of each attempt that reproduces the failure, in order.
    fn failing(&mut self, attempts: &[Attempt], wanted: Wanted) -> Vec<(usize, RunRecord)>;
    /// Whether a script passes under each control under which the original passes, such as a
    /// correct server.
    fn passes_controls(&mut self, script: &Script, seed: u64) -> bool;
    /// The places at which threads can stall in a function of the server.
    fn places_in(&self, function: &str) -> Vec<String>;
    /// Those places for each function that differs from a correct build's.
    fn changed_places(&self) -> Vec<Vec<String>>;
    /// Reports a script that still fails, after each stage that makes its runs much cheaper.
    fn has_progressed(&mut self, script: &Script, record: &RunRecord);
    /// The places in the function that most probably has the bug, if one is known.
    fn likeliest_places(&self) -> Vec<String>;
    /// Ends the search. The time that was reserved for testing its result becomes available.
    fn end_search(&mut self);
    /// Reports the current line count, for progress display.
    fn now_has(&mut self, lines: usize);
}

/// The result of shrinking.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The smallest script that still fails, including its seed.
    pub script: Script,
    /// The record of that script's run.
    pub record: RunRecord,
    /// A summary of the script's members, faults and operations, from [`needs`]. If the script
    /// repeats its body to amplify a race, this describes one round.
    pub ingredients: String,
    /// Whether the removal of every line was tried, and made the failure disappear.
    pub is_minimal: bool,
    /// How many of `SAMPLE` other seeds reproduce the failure. `None` if time ran out.
    pub failing_seeds: Option<u64>,
    /// Whether time ran out before every edit was tried.
    pub is_unfinished: bool,
}

/// Shrinks a script, given the record of a failing run.
pub fn shrink(
    script: &Script,
    vocabulary: Vocabulary,
    record: RunRecord,
    judge: &mut dyn Judge,
) -> Shrunk {
    let needed =
        if record.verdict == Verdict::Unmet { unmet::needed(script) } else { BTreeSet::new() };
    let lines = Lines::of(script, vocabulary, &needed);
    let deadlines =
        if record.verdict == Verdict::Safety { Deadlines::Shrinkable } else { Deadlines::Kept };
    let original = lines.clone();
    let mut shrinker = Shrinker {
        judge,
        original,
        deadlines,
        passed: BTreeSet::new(),
        trail: Vec::new(),
        is_guarded: false,
    };
    let whole = Version { lines, record, fails: Vec::new() };
    let small = shrinker.smallest(whole.clone());
    let mut is_unfinished = !shrinker.judge.has_time();
    let mut result = shrinker.finished(small);
    if result.is_none() {
        let sound = shrinker.last_sound().unwrap_or(whole);
        shrinker.is_guarded = true;
        let small = shrinker.reduce(sound.clone());
        is_unfinished = !shrinker.judge.has_time();
        result = shrinker.finished(small).or_else(|| {
            is_unfinished = true;
            Some((needs(&sound.record, vocabulary), sound))
        });
    }
    let (ingredients, Version { lines, record, .. }) = result.expect("it has a fallback");
    shrinker.judge.end_search();

    // The script and its own seed are now final, so the seeds that measure the failure rate cannot
    // influence either of them.
    let others = Vec::from_iter((1..).filter(|seed| *seed != record.seed).take(SAMPLE as usize));
    let (fails, _) = shrinker.run_with(&lines, &others);
    let failing_seeds = fails.into_iter().map(u64::from).sum();
    Shrunk {
        script: lines.script(record.seed).unwrap_or_else(|| script.clone()),
        record: RunRecord {
            observed: Observed { is_shrunk: !is_unfinished, ..record.observed },
            ..record
        },
        ingredients,
        is_minimal: !is_unfinished
            && !lines.all.iter().any(|line| matches!(line.role, Role::Needed | Role::Pinned)),
        failing_seeds: shrinker.judge.has_time().then_some(failing_seeds),
        is_unfinished,
    }
}

/// A script that reproduces the failure.
#[derive(Clone)]
struct Version {
    lines: Lines,
    /// The record of a failing run, which has the seed.
    record: RunRecord,
    /// Whether the script fails with each of the `SEEDS`, as far as they were tried.
    fails: Vec<bool>,
}

impl Version {
    /// The share of the other seeds with which the script fails.
    fn rate(&self) -> f64 {
        self.fails.iter().filter(|fails| **fails).count() as f64 / self.fails.len().max(1) as f64
    }

    /// Estimates the probability that the script's own seed still fails after a harmless edit.
    ///
    /// An edit that does not disturb the run fails for certain. One that does disturb it acts like
    /// a new seed, and fails at the script's `rate`. The estimate is the weighted mean of these two
    /// cases. It is at least one half, which limits how often an edit is retried for a rare race.
    fn chance_to_fail_again(&self) -> f64 {
        /// The assumed share of harmless edits that leave the run undisturbed.
        const UNDISTURBED: f64 = 0.25;
        (UNDISTURBED + (1.0 - UNDISTURBED) * self.rate()).max(0.5)
    }

    /// Whether most seeds pass, or none was tried.
    fn is_rare(&self) -> bool {
        self.rate() < 0.5
    }

    /// The length of the script in lines, with a penalty for workloads.
    fn length(&self) -> usize {
        self.lines.all.len() + if self.lines.has("workload") { WORKLOAD_LINES } else { 0 }
    }

    /// The guesses that may lead to a better result than this one, because they have another form.
    /// `original` is the evidence of the run that is being shrunk.
    fn other_forms(&self, original: &Evidence<'_>) -> Vec<Guess> {
        let Some(own) = Evidence::of(&self.record, self.lines.vocabulary) else {
            return Vec::new();
        };
        if self.lines.has("workload") {
            let mut explicit = own.with_requests();
            // A much longer guess is unlikely to end up shorter than the result.
            explicit.retain(|guess| guess.lines.all.len() < 5 * SHORT_LINES);
            explicit
        } else if self.is_rare() || self.length() > SHORT_LINES {
            original.with_workloads()
        } else if self.lines.has("run") {
            // A sequence is easier to read and to repeat than requests at fixed times.
            let sequences = own.with_requests().into_iter().filter(|guess| !guess.is_concurrent);
            Vec::from_iter(sequences.max_by_key(|guess| guess.cost))
        } else {
            Vec::new()
        }
    }
}

/// The state of a shrink in progress.
struct Shrinker<'a> {
    judge: &'a mut dyn Judge,
    /// The lines as they were given.
    original: Lines,
    deadlines: Deadlines,
    /// The attempts that did not reproduce the failure, each as the digest of its text and its
    /// seed.
    passed: BTreeSet<(u64, u64)>,
    /// The lines and the seed of each attempt that has reproduced the failure, in order.
    trail: Vec<(Lines, u64)>,
    /// Whether an attempt counts only if it passes the controls.
    is_guarded: bool,
}

impl Shrinker<'_> {
    /// Gives a version its final form, and says what it needs. `None` if it then no longer fails, or
    /// does not pass the controls.
    fn finished(&mut self, small: Version) -> Option<(String, Version)> {
        let ingredients = needs(&small.record, small.lines.vocabulary);
        let small = self.checked(small)?;
        let small = self.amplified(small, Lines::with_longer_stalls);
        let small = self.amplified(small, |lines| lines.repeated(ROUNDS));
        self.passes_controls(&small.lines, small.record.seed).then_some((ingredients, small))
    }

    /// Puts back the original checks, because a guess runs only the checkers that found something.
    fn checked(&mut self, version: Version) -> Option<Version> {
        let lines = version.lines.with_checks_of(&self.original);
        if lines.all == version.lines.all {
            return Some(version);
        }
        let mut seeds = [version.record.seed].into_iter().chain(SEEDS);
        let record = seeds.find_map(|seed| self.repeat(&lines, seed))?;
        Some(Version { lines, record, fails: version.fails })
    }

    /// The record of a run that is needed even if the search has no time left, if it fails.
    fn repeat(&mut self, lines: &Lines, seed: u64) -> Option<RunRecord> {
        let attempt = self.attempt(lines, seed)?;
        self.judge.failing(&[attempt], Wanted::Required).pop().map(|(_, record)| record)
    }

    fn passes_controls(&mut self, lines: &Lines, seed: u64) -> bool {
        lines.script(seed).is_some_and(|script| self.judge.passes_controls(&script, seed))
    }

    /// Finds the last version of the trail that passes the controls, by bisection.
    fn last_sound(&mut self) -> Option<Version> {
        let trail = std::mem::take(&mut self.trail);
        let mut sound = None;
        let mut open = 0..trail.len();
        while !open.is_empty() {
            let middle = open.start.midpoint(open.end);
            let (lines, seed) = (trail[middle].0.with_checks_of(&self.original), trail[middle].1);
            match self.repeat(&lines, seed).filter(|_| self.passes_controls(&lines, seed)) {
                Some(record) => {
                    sound = Some(Version { lines, record, fails: Vec::new() });
                    open.start = middle + 1;
                }
                None => open.end = middle,
            }
        }
        sound
    }

    /// Reduces the first guess that fails, and then looks for a better form of the result.
    fn smallest(&mut self, whole: Version) -> Version {
        let record = whole.record.clone();
        let Some(evidence) = Evidence::of(&record, whole.lines.vocabulary) else {
            return self.reduce(whole);
        };
        // Guesses replace a workload with explicit requests, or skip the beginning of the run.
        // Neither is possible for an application, which makes its own calls.
        let has_guesses = whole.lines.has("workload") && !whole.lines.has("app");
        let mut guesses = Vec::new();
        if has_guesses {
            guesses.extend(evidence.with_requests().into_iter().chain(evidence.with_workloads()));
        }
        let first = self.first_version(&evidence, guesses);
        let first = first.or_else(|| self.reproduce(evidence.until_finding(), record.seed));
        let small = self.reduce(first.unwrap_or(whole));
        if !has_guesses {
            return small;
        }
        let guesses = small.other_forms(&evidence);
        let Some(other) = self.best_guess(guesses, small.record.seed) else { return small };
        let other = self.reduce(other);
        // A frequent failure is preferred to a rare one, and then a short script to a long one.
        // If time has run out, other seeds were not tried, so the failure rates mean nothing.
        let has_time = self.judge.has_time();
        std::cmp::min_by_key(other, small, |version| {
            (version.is_rare() && has_time, version.length())
        })
    }

    /// The cheapest script that fails often, or else one that fails at all. A race is rare, so
    /// guesses that only replay its run fail by luck, and cheap attempts to provoke it come first.
    fn first_version(&mut self, evidence: &Evidence<'_>, guesses: Vec<Guess>) -> Option<Version> {
        let seed = evidence.record.seed;
        let windows = race::Window::all(evidence, &self.judge.changed_places());
        if windows.is_empty() {
            return self.best_guess(guesses, seed);
        }
        let (at_once, in_turn) = guesses.into_iter().partition(|guess| guess.is_concurrent);
        let is_promising = |version: &Version| version.rate() > PROMISING;
        let first = self.best_guess(in_turn, seed).filter(is_promising);
        if let Some(first) = first.or_else(|| self.provoke(&windows, race::ALONE)) {
            return Some(first);
        }
        match self.best_guess(at_once, seed) {
            Some(version) if is_promising(&version) => Some(version),
            rare => self.provoke(&windows, race::TOGETHER).or(rare),
        }
    }

    /// The version with these lines, if they fail with this seed.
    fn reproduce(&mut self, lines: Lines, seed: u64) -> Option<Version> {
        let attempt = self.attempt(&lines, seed)?;
        self.first_failing(vec![(attempt, lines)]).map(|(_, version)| version)
    }

    /// The cheapest guess that fails with several seeds, or else the one that fails most often.
    fn best_guess(&mut self, guesses: Vec<Guess>, seed: u64) -> Option<Version> {
        // A guess that depends on luck is also tried with longer stalls and another seed, at twice
        // its cost.
        let mut tries = Vec::new();
        for Guess { lines, cost, is_concurrent } in guesses {
            if is_concurrent {
                tries.push((2 * cost, lines.with_longer_stalls(), SEEDS[0]));
            }
            tries.push((cost, lines, seed));
        }
        tries.sort_by_key(|(cost, ..)| *cost);
        let mut best: Option<Version> = None;
        for (_, lines, seed) in tries {
            let Some(version) = self.reproduce(lines, seed) else { continue };
            let version = self.sampled(version);
            if version.rate() > PROMISING {
                return Some(version);
            }
            if best.as_ref().is_none_or(|best| version.rate() > best.rate()) {
                best = Some(version);
            }
        }
        best
    }

    /// Applies edits until none is left that keeps the failure, or time runs out.
    fn reduce(&mut self, mut version: Version) -> Version {
        self.report(&version);
        version = self.sampled(version);
        version = self.amplified(version, Lines::with_longer_stalls);
        let mut first = edits::settings(&version.lines, Pass::First, self.deadlines);
        first.extend(edits::coarse(&version.lines, Pass::First));
        version = self.apply_edits(version, first);
        self.report(&version);
        version = self.narrow_stalls(version);
        version = self.at_best_line(version);
        while self.judge.has_time() {
            let mut fine = edits::settings(&version.lines, Pass::Later, self.deadlines);
            fine.extend(edits::fine(&version.lines, self.deadlines));
            version = self.apply_edits(version, fine);
            let before = version.lines.all.clone();
            let coarse = edits::coarse(&version.lines, Pass::Later);
            version = self.apply_edits(version, coarse);
            if version.lines.all == before {
                break;
            }
        }
        version
    }

    fn report(&mut self, version: &Version) {
        if let Some(script) = version.lines.script(version.record.seed) {
            self.judge.has_progressed(&script, &version.record);
        }
    }

    /// Replaces random samples of stall locations with the source lines at which threads stalled
    /// last, unless that makes a frequent failure rare.
    fn narrow_stalls(&mut self, version: Version) -> Version {
        let places = evidence::latest_places(&version.record);
        // A script that has `places=` already names its source lines.
        if places.is_empty() || version.lines.text().contains("places=") {
            return version;
        }
        // Try the last few places, then more, and then all.
        let guesses = [3, 24, usize::MAX].map(|count| {
            let lines = version.lines.stalling_at(&places[..places.len().min(count)]);
            Guess { lines, cost: 1, is_concurrent: true }
        });
        match self.best_guess(guesses.into(), version.record.seed) {
            Some(narrow) if version.is_rare() || !narrow.is_rare() => narrow,
            _ => version,
        }
    }

    /// Applies `change` to a script that often passes, and keeps the result if it fails with more
    /// of the `SEEDS`.
    fn amplified(&mut self, version: Version, change: fn(&Lines) -> Lines) -> Version {
        let lines = change(&version.lines);
        if version.rate() > MOSTLY || lines.all == version.lines.all {
            return version;
        }
        let (fails, record) = self.run_with(&lines, &SEEDS);
        match record.map(|record| Version { lines, record, fails }) {
            Some(changed) if changed.rate() > version.rate() && self.judge.has_time() => changed,
            _ => version,
        }
    }

    /// Applies as many edits as keep the failure. If the result then fails with fewer seeds, this
    /// undoes the edits on which one of the lost seeds depends.
    fn apply_edits(&mut self, base: Version, edits: Edits) -> Version {
        let (mut small, mut applied) =
            self.search(&base, edits, base.record.seed, base.chance_to_fail_again());
        while !base.is_rare() && small.rate() < RELIABLE.min(base.rate()) {
            let mut outcomes = base.fails.iter().zip(&small.fails);
            let Some(lost) = outcomes.position(|(before, now)| *before && !*now) else { break };
            // Scale the risks down, because probably only one edit is to blame.
            let total: f64 = applied.iter().map(|(_, prior)| prior.risk).sum();
            for (_, prior) in &mut applied {
                prior.risk /= total.max(1.0);
            }
            let (safer, fewer) = self.search(&base, applied, SEEDS[lost], 1.0);
            if safer.rate() <= small.rate() || !self.judge.has_time() {
                break;
            }
            small = safer;
            applied = fewer;
        }
        small
    }

    /// Tries groups of edits with `seed`. If a passing run is inconclusive, the group is tried
    /// again with other seeds. `chance` is the probability that the run still fails after a
    /// harmless edit. Returns the smallest version, and the edits that lead to it.
    fn search(
        &mut self,
        base: &Version,
        edits: Edits,
        mut seed: u64,
        chance: f64,
    ) -> (Version, Edits) {
        let mut beliefs = Beliefs::new(edits.iter().map(|(_, prior)| *prior).collect());
        let mut current = base.clone();
        while self.judge.has_time() {
            let mut attempts = Vec::new();
            // For each attempt, the beliefs to return to if it reproduces the failure, and its
            // group of edits.
            let mut if_failing = Vec::new();
            while attempts.len() < ATTEMPTS_AT_ONCE
                && let Some(group) = beliefs.next_group()
            {
                let chosen = Vec::from_iter(beliefs.accepted.union(&group).map(|at| &edits[*at].0));
                let lines = edits::apply(&base.lines, &chosen);
                if lines.all == current.lines.all {
                    beliefs.accept(&group);
                    continue;
                }
                let is_valid = self.is_valid(&lines);
                let tries = beliefs.rejections(&group) as u64;
                // Each retry takes a new seed that is not among the `SEEDS`, because those later
                // test whether the result depends on one seed.
                let seed = if tries == 0 { seed } else { SEEDS[SEEDS.len() - 1] + tries };
                if let Some(attempt) = self.attempt_to_replace(&current, &lines, seed) {
                    attempts.push((attempt, lines));
                    if_failing.push((beliefs.clone(), group.clone()));
                }
                // The next attempt assumes that this one passes. An invalid script needs no retry.
                beliefs.reject(group, if is_valid { chance } else { 1.0 });
            }
            if attempts.is_empty() {
                break;
            }
            if let Some((index, version)) = self.first_failing(attempts) {
                let (earlier, group) = if_failing.swap_remove(index);
                beliefs = earlier;
                beliefs.accept(&group);
                seed = version.record.seed;
                current = version;
                // The script also has a line for its seed.
                self.judge.now_has(current.lines.all.len() + 1);
            }
        }
        let applied = beliefs.accepted.iter().map(|index| edits[*index].clone());
        (self.sampled(current), applied.collect())
    }

    /// Whether the lines parse, and still have the lines that must not change.
    fn is_valid(&self, lines: &Lines) -> bool {
        lines.keeps_fixed_lines_of(&self.original) && lines.script(0).is_some()
    }

    /// Prepares an attempt. Returns `None` if the lines are invalid, or have already passed with
    /// this seed.
    fn attempt(&self, lines: &Lines, seed: u64) -> Option<Attempt> {
        let is_new = !self.passed.contains(&(digest(&lines.text()), seed));
        if !is_new || !lines.keeps_fixed_lines_of(&self.original) {
            return None;
        }
        let script = lines.script(seed)?;
        Some(Attempt { script, seed, operations_max: u64::MAX, signature: None })
    }

    /// Like `attempt`, but with the conditions that edited lines must meet to replace `current`.
    fn attempt_to_replace(&self, current: &Version, lines: &Lines, seed: u64) -> Option<Attempt> {
        // A removed setting reverts to its default, which may ask for more requests. This chosen
        // margin allows some growth, but not a much more expensive run.
        let operations_max = 2 * current.record.operations + 100;
        // A cited request may be removed only if the signature stays the same. Otherwise a less
        // informative finding could replace the original.
        let has_lost_proof = lines.cited_count() < current.lines.cited_count();
        let signature = has_lost_proof.then(|| current.record.signature.clone());
        Some(Attempt { operations_max, signature, ..self.attempt(lines, seed)? })
    }

    /// The first attempt that reproduces the failure, with its index.
    fn first_failing(&mut self, attempts: Vec<(Attempt, Lines)>) -> Option<(usize, Version)> {
        let (attempts, mut lines): (Vec<Attempt>, Vec<Lines>) = attempts.into_iter().unzip();
        let found = self.judge.failing(&attempts, Wanted::First).into_iter().next();
        let passed = attempts
            .iter()
            .zip(&lines)
            .take(found.as_ref().map_or(usize::MAX, |(index, _)| *index));
        self.passed.extend(passed.map(|(attempt, lines)| (digest(&lines.text()), attempt.seed)));
        let (index, record) = found?;
        let later_lines = lines.split_off(index + 1);
        let lines = lines.swap_remove(index);
        if self.is_guarded && !self.passes_controls(&lines, record.seed) {
            self.passed.insert((digest(&lines.text()), record.seed));
            // The later attempts assume that this one does not count, as is the case.
            let later = attempts.into_iter().skip(index + 1).zip(later_lines);
            let (at, version) = self.first_failing(later.collect())?;
            return Some((index + 1 + at, version));
        }
        self.trail.push((lines.clone(), record.seed));
        Some((index, Version { lines, record, fails: Vec::new() }))
    }

    /// Runs a version with the `SEEDS`, unless that was done before.
    fn sampled(&mut self, mut version: Version) -> Version {
        if version.fails.is_empty() {
            (version.fails, _) = self.run_with(&version.lines, &SEEDS[..FIRST_SEEDS]);
            if version.fails.contains(&true) && version.fails.contains(&false) {
                let (more, _) = self.run_with(&version.lines, &SEEDS[FIRST_SEEDS..]);
                version.fails.extend(more);
            }
        }
        version
    }

    /// Whether the lines fail with each of these seeds, and the record of the first that does.
    fn run_with(&mut self, lines: &Lines, seeds: &[u64]) -> (Vec<bool>, Option<RunRecord>) {
        let attempts = Vec::from_iter(seeds.iter().filter_map(|seed| self.attempt(lines, *seed)));
        let failing = self.judge.failing(&attempts, Wanted::All);
        let fails =
            seeds.iter().map(|seed| failing.iter().any(|(at, _)| attempts[*at].seed == *seed));
        (fails.collect(), failing.into_iter().next().map(|(_, record)| record))
    }
}
