//! Finds when a failure became certain. The failing run is replayed many times up to some point and
//! reseeded there. The share of these branches that fail the same way estimates the probability of
//! the failure at that point. Bisection narrows down where it rises most. There, each source
//! of randomness is reseeded alone.
//!
//! This module runs nothing itself: the caller's `Judge` runs the branches.

use std::time::Duration;

use detsim_kernel::seed::RandomSource;
use detsim_language::ast::Branch;
use detsim_record::{BranchOutcomes, Certainty, Time};

/// The number of equal intervals between the run's start and its failure. Their bounds are the
/// initial sample times.
const INTERVALS: u64 = 10;
/// Branches per sample time and round.
const BRANCHES: u32 = 2;
/// The number of rounds that each new sample time gets.
const ROUNDS: usize = 4;
/// If time remains, the initial sample times get more rounds. The aim is the precision that this
/// many branches give for a probability of 50 %. Estimates near 0 or 100 % need far fewer.
const PRECISE_RUNS: u32 = 16;
/// Resolution of the search, in nanoseconds.
const NEAR_NS: u64 = 10_000_000;
/// The smallest rise of the probability that counts, in thousandths.
const RISE_PER_MILLE: u32 = 300;
/// Critical value of the chi-squared distribution for one degree of freedom and p = 0.01, rounded
/// up.
const CHI_SQUARED: i128 = 7;
/// Branches per source of randomness.
const BRANCHES_PER_SOURCE: u32 = 12;

/// Returns whether each branch fails the same way, or `None` if there is no time to run them all.
pub type Judge<'a> = dyn FnMut(&[Branch]) -> Option<Vec<bool>> + 'a;

/// Finds when the failure observed at `at` became certain. The result is partial if `judge` runs
/// out of time. `used` has the sources of randomness that the run uses.
pub fn find(signature: &str, at: Time, used: &[RandomSource], judge: &mut Judge<'_>) -> Certainty {
    let mut search = Search { judge, next_number: 1, moments: Vec::new() };
    let initial: Vec<u64> = (0..=INTERVALS).map(|part| at.0 / INTERVALS * part).collect();
    search.sample(&initial, ROUNDS);
    let decided = search.bisect();
    let mut kinds = Vec::new();
    let mut untried = Vec::new();
    if let Some((from, _)) = decided {
        let sources = RandomSource::ALL.into_iter().filter(|(_, source)| used.contains(source));
        for (name, source) in sources {
            // The sources are tried in order, until time runs out.
            let outcomes = if untried.is_empty() { search.reseed(source, from) } else { None };
            match outcomes {
                Some(outcomes) => kinds.push((name.to_owned(), outcomes)),
                None => untried.push(name.to_owned()),
            }
        }
    }
    search.refine(&initial);
    let moments = search.moments;
    Certainty { signature: signature.to_owned(), at: at.0, moments, decided, untried, kinds }
}

/// Whether an estimate's 95 % confidence interval (Wilson, 1927) is at most as wide as the widest
/// that `PRECISE_RUNS` branches can give.
fn is_precise(outcomes: &BranchOutcomes) -> bool {
    /// The square of 1.96, the normal quantile for 95 % confidence.
    const Z_SQUARED: f64 = 3.84;
    // This is the squared width of the interval, without a constant factor that both sides of the
    // comparison share.
    let width_squared = |failed: u32, runs: u32| {
        let variance = f64::from(failed * (runs - failed)) / f64::from(runs);
        (variance + Z_SQUARED / 4.0) / (f64::from(runs) + Z_SQUARED).powi(2)
    };
    width_squared(outcomes.failed, outcomes.runs) <= width_squared(PRECISE_RUNS / 2, PRECISE_RUNS)
}

/// The adjacent sample times with the steepest rise in probability, if it is large and significant.
fn steepest(moments: &[BranchOutcomes]) -> Option<(u64, u64)> {
    let rises = moments.windows(2).enumerate().filter_map(|(at, pair)| {
        let (before, after) = moments.split_at(at + 1);
        let rise = pair[1].per_mille().saturating_sub(pair[0].per_mille());
        is_significant(before, after).then_some((rise, (pair[0].at, pair[1].at)))
    });
    // On a tie, take the latest rise, because the failure could still be averted before it.
    let (rise, between) = rises.max_by_key(|(rise, _)| *rise)?;
    (rise >= RISE_PER_MILLE).then_some(between)
}

/// Whether the failure rate is significantly higher in `after` than in `before` (chi-squared test
/// of two proportions, p = 0.01).
fn is_significant(before: &[BranchOutcomes], after: &[BranchOutcomes]) -> bool {
    let count = |outcomes: &[BranchOutcomes]| {
        let failed: u32 = outcomes.iter().map(|outcomes| outcomes.failed).sum();
        let runs: u32 = outcomes.iter().map(|outcomes| outcomes.runs).sum();
        (i128::from(failed), i128::from(runs))
    };
    let (failed_before, runs_before) = count(before);
    let (failed_after, runs_after) = count(after);
    let failed = failed_before + failed_after;
    let runs = runs_before + runs_after;
    let difference = failed_after * runs_before - failed_before * runs_after;
    let spread = runs_before * runs_after * failed * (runs - failed);
    // The statistic is `difference² * runs / spread`. The comparison is multiplied by `spread`, so
    // that it needs only integers.
    difference > 0 && difference * difference * runs >= CHI_SQUARED * spread
}

/// Creates branches with distinct numbers, has them judged, and collects their outcomes.
struct Search<'a, 'b> {
    judge: &'a mut Judge<'b>,
    /// The next unused branch number.
    next_number: u64,
    /// The outcomes so far of the branches that reseed every source, sorted by time.
    moments: Vec<BranchOutcomes>,
}

impl Search<'_, '_> {
    /// New branches that reseed the sources `of`, or all sources if that is empty.
    fn branches(&mut self, at: u64, of: &[RandomSource], count: u32) -> Vec<Branch> {
        let first = self.next_number;
        self.next_number += u64::from(count);
        let branch = |number| Branch { at: Duration::from_nanos(at), number, of: of.to_vec() };
        (first..self.next_number).map(branch).collect()
    }

    /// Samples the failure's probability at each of these times, for up to `rounds` rounds. Returns
    /// the number of rounds completed in time.
    fn sample(&mut self, times: &[u64], rounds: usize) -> usize {
        for round in 0..rounds {
            let mut branches = Vec::new();
            for at in times {
                branches.extend(self.branches(*at, &[], BRANCHES));
            }
            let Some(failed) = (self.judge)(&branches) else { return round };
            for (at, failed) in times.iter().zip(failed.chunks(BRANCHES as usize)) {
                let more = count_outcomes(*at, failed);
                match self.moments.binary_search_by_key(at, |known| known.at) {
                    Ok(index) => {
                        self.moments[index].failed += more.failed;
                        self.moments[index].runs += more.runs;
                    }
                    Err(index) => self.moments.insert(index, more),
                }
            }
        }
        rounds
    }

    /// Narrows down the interval in which the probability rises most. Returns `None` if the samples
    /// show no clear rise.
    fn bisect(&mut self) -> Option<(u64, u64)> {
        let (mut from, mut to) = steepest(&self.moments)?;
        while to - from > NEAR_NS {
            let completed = self.sample(&[from.midpoint(to)], ROUNDS);
            if completed == 0 {
                break;
            }
            let mut inside = self.moments.clone();
            inside.retain(|outcomes| (from..=to).contains(&outcomes.at));
            // If the probability rises evenly over the interval, it cannot be narrowed further.
            let Some(nearer) = steepest(&inside) else { break };
            (from, to) = nearer;
        }
        Some((from, to))
    }

    /// Samples the failure's probability if only one source of randomness is reseeded. Returns
    /// `None` if time has run out.
    fn reseed(&mut self, source: RandomSource, at: u64) -> Option<BranchOutcomes> {
        let branches = self.branches(at, &[source], BRANCHES_PER_SOURCE);
        let failed = (self.judge)(&branches)?;
        Some(count_outcomes(at, &failed))
    }

    /// Samples these times until their estimates are precise, or time runs out.
    fn refine(&mut self, times: &[u64]) {
        loop {
            let vague = self
                .moments
                .iter()
                .filter(|moment| times.contains(&moment.at) && !is_precise(moment));
            let vague = Vec::from_iter(vague.map(|outcomes| outcomes.at));
            if vague.is_empty() {
                return;
            }
            let completed = self.sample(&vague, 1);
            if completed == 0 {
                return;
            }
        }
    }
}

fn count_outcomes(at: u64, failed: &[bool]) -> BranchOutcomes {
    let count = failed.iter().filter(|failed| **failed).count();
    BranchOutcomes { at, failed: count as u32, runs: failed.len() as u32 }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    /// Searches with `fails` as the judge. Also returns the number of branches judged.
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
    fn finds_the_deciding_time_and_source_of_randomness() {
        // One message, 7.3 s into the run, decides whether the run fails.
        let decided = Duration::from_millis(7_300);
        let fails = |branch: &Branch| {
            branch.at >= decided || !branch.sources().contains(&RandomSource::Network)
        };
        let (found, _) = found(fails, usize::MAX);
        let (from, to) = found.decided.expect("it was decided at once");
        assert!(from < 7_300_000_000 && 7_300_000_000 <= to && to - from <= NEAR_NS);
        assert_eq!(found.certain_from(), Some(to));
        for (kind, outcomes) in &found.kinds {
            assert_eq!(outcomes.failed, if kind == "network" { 0 } else { 12 }, "{kind}");
        }
        assert_eq!(found.kinds.len(), 5);
    }

    #[test]
    fn an_insignificant_rise_is_ignored() {
        // Three in four branches fail, regardless of the branch time.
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
    fn an_unconditional_failure_has_no_deciding_time() {
        let (found, judged) = found(|_| true, usize::MAX);
        assert_eq!((found.certain_from(), found.decided), (Some(0), None));
        assert_eq!(judged, 11 * 8, "nothing more is worth a run");
    }

    #[test]
    fn the_result_is_partial_when_time_runs_out() {
        let fails = |branch: &Branch| branch.at >= Duration::from_secs(7);
        let (first, _) = found(fails, 11 * 8);
        assert_eq!(first.decided, Some((6 * SECOND, 8 * SECOND)));
        assert!(first.kinds.is_empty());
        assert_eq!(found(fails, 5).0.moments, []);
    }
}
