//! When a failure became certain. Its run is done again many times, the same until some moment and
//! left to chance from there on: how many of these branches fail alike is how likely the failure
//! still was. Where that rises most, single kinds of chance are tried alone.
//!
//! Nothing here runs anything: whether a branch fails alike is for somebody else to say.

use std::time::Duration;

use detsim_reports::record::{BranchOutcomes, Certainty, Time};

use crate::language::ast::Branch;
use crate::seed::RandomSource;

/// Moments that are looked at first, evenly from the beginning of the run to its failure.
const MOMENTS: u64 = 10;
/// Branches from each moment: so many at a time, and so often.
const BRANCHES: u32 = 2;
const ROUNDS: usize = 4;
/// Moments that are looked at next, between the two where the likelihood rose most.
const BETWEEN: u64 = 3;
/// How often the first moments are looked at once more, while there is time.
const AGAIN: usize = 12;
/// That is as near as it gets, in nanoseconds.
const NEAR_NS: u64 = 10_000_000;
/// A rise that counts, in thousandths.
const RISE_PER_MILLE: u32 = 300;
/// The value of the chi-squared distribution with one degree of freedom that is passed by chance in
/// one case of a hundred, rounded up.
const CHI_SQUARED: i128 = 7;
/// Branches for each kind of chance.
const BRANCHES_OF_KIND: u32 = 12;

/// Tells of each branch whether it fails alike; nothing if there is no time for all of them.
pub type Judge<'a> = dyn FnMut(&[Branch]) -> Option<Vec<bool>> + 'a;

/// Finds out when a failure became certain that showed at a moment, in the time that the judge
/// has: what there was no time for is missing. `kinds` are those that the run draws.
pub fn find(signature: &str, at: Time, kinds: &[RandomSource], judge: &mut Judge<'_>) -> Certainty {
    let mut search = Search { judge, next: 1 };
    let even: Vec<u64> = (0..=MOMENTS).map(|part| at.0 / MOMENTS * part).collect();
    let mut moments = Vec::new();
    search.repeat(&even, ROUNDS, &mut moments);
    let mut decided = steepest(&moments);
    while let Some((from, to)) = decided.filter(|(from, to)| to - from > NEAR_NS) {
        let parts = BETWEEN + 1;
        let between: Vec<u64> = (1..parts).map(|part| from + (to - from) / parts * part).collect();
        if search.repeat(&between, ROUNDS, &mut moments) == 0 {
            break;
        }
        let inside = moments.iter().filter(|odds| (from..=to).contains(&odds.at));
        let inside: Vec<BranchOutcomes> = inside.copied().collect();
        match steepest(&inside) {
            Some(nearer) => decided = Some(nearer),
            // It rises evenly in between.
            None => break,
        }
    }
    let of_kinds = decided.map(|(from, _)| search.of_kinds(from, kinds)).unwrap_or_default();
    let names =
        RandomSource::ALL.iter().filter(|(_, kind)| kinds.contains(kind)).map(|(name, _)| *name);
    let untried =
        names.filter(|name| decided.is_some() && of_kinds.iter().all(|(tried, _)| tried != name));
    let is_open = moments.iter().any(|odds| odds.failed < odds.runs);
    search.repeat(&even, if is_open { AGAIN } else { 0 }, &mut moments);
    Certainty {
        signature: signature.to_owned(),
        at: at.0,
        moments,
        decided,
        untried: untried.map(str::to_owned).collect(),
        kinds: of_kinds,
    }
}

/// Between which two neighbours the likelihood rises most, if it does by much and not by chance.
fn steepest(moments: &[BranchOutcomes]) -> Option<(u64, u64)> {
    let rises = moments.windows(2).enumerate().filter_map(|(at, pair)| {
        let (before, after) = moments.split_at(at + 1);
        let rise = pair[1].per_mille().saturating_sub(pair[0].per_mille());
        is_significant(before, after).then_some((rise, (pair[0].at, pair[1].at)))
    });
    // Of equal ones the last: before it the failure could still be averted.
    let (rise, between) = rises.max_by_key(|(rise, _)| *rise)?;
    (rise >= RISE_PER_MILLE).then_some(between)
}

/// Whether failures are more frequent after a moment than before it, by more than chance would
/// have it once in a hundred times: two shares are compared, as in a chi-squared test.
fn is_significant(before: &[BranchOutcomes], after: &[BranchOutcomes]) -> bool {
    let count = |odds: &[BranchOutcomes]| {
        let failed: u32 = odds.iter().map(|odds| odds.failed).sum();
        let runs: u32 = odds.iter().map(|odds| odds.runs).sum();
        (i128::from(failed), i128::from(runs))
    };
    let ((early, before), (late, after)) = (count(before), count(after));
    let (failed, runs) = (early + late, before + after);
    let difference = late * before - early * after;
    let spread = before * after * failed * (runs - failed);
    difference > 0 && difference * difference * runs >= CHI_SQUARED * spread
}

struct Search<'a, 'b> {
    judge: &'a mut Judge<'b>,
    /// The number of the next branch: each is another.
    next: u64,
}

impl Search<'_, '_> {
    fn branches(&mut self, at: u64, of: &[RandomSource], many: u32) -> Vec<Branch> {
        let first = self.next;
        self.next += u64::from(many);
        let branch = |number| Branch { at: Duration::from_nanos(at), number, of: of.to_vec() };
        (first..self.next).map(branch).collect()
    }

    /// Looks at moments so often, while there is time; tells how often it did. What is known of
    /// them already is added to.
    fn repeat(&mut self, moments: &[u64], rounds: usize, known: &mut Vec<BranchOutcomes>) -> usize {
        for round in 0..rounds {
            let Some(more) = self.odds(moments) else { return round };
            for more in more {
                match known.binary_search_by_key(&more.at, |odds| odds.at) {
                    Ok(place) => {
                        known[place].failed += more.failed;
                        known[place].runs += more.runs;
                    }
                    Err(place) => known.insert(place, more),
                }
            }
        }
        rounds
    }

    /// How likely the failure still was at each of these moments.
    fn odds(&mut self, moments: &[u64]) -> Option<Vec<BranchOutcomes>> {
        let branches: Vec<Branch> =
            moments.iter().flat_map(|at| self.branches(*at, &[], BRANCHES)).collect();
        let failed = (self.judge)(&branches)?;
        let counted = moments.iter().zip(failed.chunks(BRANCHES as usize));
        Some(counted.map(|(at, failed)| odds(*at, failed)).collect())
    }

    /// How likely it was when only one kind of chance was left to itself.
    fn of_kinds(&mut self, at: u64, kinds: &[RandomSource]) -> Vec<(String, BranchOutcomes)> {
        let known = RandomSource::ALL.iter().filter(|(_, kind)| kinds.contains(kind));
        let counted = known.map_while(|(name, kind)| {
            let branches = self.branches(at, &[*kind], BRANCHES_OF_KIND);
            Some(((*name).to_owned(), odds(at, &(self.judge)(&branches)?)))
        });
        counted.collect()
    }
}

fn odds(at: u64, failed: &[bool]) -> BranchOutcomes {
    let count = failed.iter().filter(|failed| **failed).count();
    BranchOutcomes { at, failed: count as u32, runs: failed.len() as u32 }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    /// Which branches fail, and how many were judged.
    fn found(fails: impl Fn(&Branch) -> bool, budget: usize) -> (Certainty, usize) {
        let mut judged = 0;
        let mut judge = |branches: &[Branch]| {
            judged += branches.len();
            (judged <= budget).then(|| branches.iter().map(&fails).collect())
        };
        let kinds = RandomSource::ALL.map(|(_, kind)| kind);
        (find("a/b", Time(20 * SECOND), &kinds, &mut judge), judged)
    }

    #[test]
    fn the_moment_and_the_kind_of_chance_are_found() {
        // One message decided it, 7.3 s into the run.
        let decided = Duration::from_millis(7_300);
        let fails = |branch: &Branch| {
            branch.at >= decided || !branch.kinds().contains(&RandomSource::Network)
        };
        let (found, _) = found(fails, usize::MAX);
        let (from, to) = found.decided.expect("it was decided at once");
        assert!(from < 7_300_000_000 && 7_300_000_000 <= to && to - from <= NEAR_NS);
        assert_eq!(found.certain_from(), Some(to));
        for (kind, odds) in &found.kinds {
            assert_eq!(odds.failed, if kind == "network" { 0 } else { 12 }, "{kind}");
        }
        assert_eq!(found.kinds.len(), 5);
    }

    #[test]
    fn a_rise_that_chance_explains_decided_nothing() {
        // Three of four fail, whenever chance begins anew.
        let mut drawn = 0;
        let fails = |_: &Branch| {
            drawn += 1;
            !usize::is_multiple_of(drawn * drawn * 7 + drawn / 3, 4)
        };
        let fails = std::cell::RefCell::new(fails);
        let (found, _) = found(|branch| (fails.borrow_mut())(branch), usize::MAX);
        let rises = found.moments.windows(2);
        let rises = rises.map(|pair| pair[1].per_mille().saturating_sub(pair[0].per_mille()));
        assert!(rises.max().is_some_and(|most| most > 0), "{:?}", found.moments);
        assert_eq!(found.decided, None);
    }

    #[test]
    fn what_fails_always_was_decided_at_no_moment() {
        let (found, judged) = found(|_| true, usize::MAX);
        assert_eq!((found.certain_from(), found.decided), (Some(0), None));
        assert_eq!(judged, 11 * 8, "nothing more is worth a run");
    }

    #[test]
    fn what_there_is_no_time_for_is_missing() {
        let fails = |branch: &Branch| branch.at >= Duration::from_secs(7);
        let (first, _) = found(fails, 11 * 8);
        assert_eq!(first.decided, Some((6 * SECOND, 8 * SECOND)));
        assert!(first.kinds.is_empty());
        assert_eq!(found(fails, 5).0.moments, []);
    }
}
