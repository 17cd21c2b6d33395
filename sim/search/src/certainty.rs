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
const MOMENTS: u64 = 10;
/// Branches per sample time and round, and the number of rounds.
const BRANCHES: u32 = 2;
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
const BRANCHES_OF_KIND: u32 = 12;

/// Returns whether each branch fails the same way, or `None` if there is no time to run them all.
pub type Judge<'a> = dyn FnMut(&[Branch]) -> Option<Vec<bool>> + 'a;

/// Finds when the failure observed at `at` became certain. The result is partial if `judge` runs
/// out of time. `kinds` are the sources of randomness that the run uses.
pub fn find(signature: &str, at: Time, kinds: &[RandomSource], judge: &mut Judge<'_>) -> Certainty {
    let mut search = Search { judge, next: 1 };
    let even: Vec<u64> = (0..=MOMENTS).map(|part| at.0 / MOMENTS * part).collect();
    let mut moments = Vec::new();
    search.repeat(&even, ROUNDS, &mut moments);
    let mut decided = steepest(&moments);
    while let Some((from, to)) = decided.filter(|(from, to)| to - from > NEAR_NS) {
        if search.repeat(&[from.midpoint(to)], ROUNDS, &mut moments) == 0 {
            break;
        }
        let inside = moments.iter().filter(|odds| (from..=to).contains(&odds.at));
        let inside: Vec<BranchOutcomes> = inside.copied().collect();
        match steepest(&inside) {
            Some(nearer) => decided = Some(nearer),
            // The probability rises evenly over the interval, so it cannot be narrowed further.
            None => break,
        }
    }
    let sources =
        Vec::from_iter(RandomSource::ALL.into_iter().filter(|(_, kind)| kinds.contains(kind)));
    let mut of_kinds = Vec::new();
    let mut untried = Vec::new();
    if let Some((from, _)) = decided {
        // The sources are tried in order, until time runs out.
        of_kinds = search.of_kinds(from, &sources);
        untried.extend(sources[of_kinds.len()..].iter().map(|(name, _)| name.to_string()));
    }
    // Any remaining time makes the estimates at the initial sample times more precise.
    loop {
        let vague = moments.iter().filter(|odds| even.contains(&odds.at) && !is_precise(odds));
        let vague = Vec::from_iter(vague.map(|odds| odds.at));
        if vague.is_empty() || search.repeat(&vague, 1, &mut moments) == 0 {
            break;
        }
    }
    Certainty {
        signature: signature.to_owned(),
        at: at.0,
        moments,
        decided,
        untried,
        kinds: of_kinds,
    }
}

/// Whether an estimate's 95 % confidence interval (Wilson, 1927) is at most as wide as the widest
/// that `PRECISE_RUNS` branches can give.
fn is_precise(odds: &BranchOutcomes) -> bool {
    /// The square of 1.96, the normal quantile for 95 % confidence.
    const Z_SQUARED: f64 = 3.84;
    let width_squared = |failed: u32, runs: u32| {
        let variance = f64::from(failed * (runs - failed)) / f64::from(runs);
        (variance + Z_SQUARED / 4.0) / (f64::from(runs) + Z_SQUARED).powi(2)
    };
    width_squared(odds.failed, odds.runs) <= width_squared(PRECISE_RUNS / 2, PRECISE_RUNS)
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
    let count = |odds: &[BranchOutcomes]| {
        let failed: u32 = odds.iter().map(|odds| odds.failed).sum();
        let runs: u32 = odds.iter().map(|odds| odds.runs).sum();
        (i128::from(failed), i128::from(runs))
    };
    let (failed_before, runs_before) = count(before);
    let (failed_after, runs_after) = count(after);
    let failed = failed_before + failed_after;
    let runs = runs_before + runs_after;
    let difference = failed_after * runs_before - failed_before * runs_after;
    let spread = runs_before * runs_after * failed * (runs - failed);
    difference > 0 && difference * difference * runs >= CHI_SQUARED * spread
}

/// Creates branches with distinct numbers, and has them judged.
struct Search<'a, 'b> {
    judge: &'a mut Judge<'b>,
    /// The next unused branch number.
    next: u64,
}

impl Search<'_, '_> {
    fn branches(&mut self, at: u64, of: &[RandomSource], count: u32) -> Vec<Branch> {
        let first = self.next;
        self.next += u64::from(count);
        let branch = |number| Branch { at: Duration::from_nanos(at), number, of: of.to_vec() };
        (first..self.next).map(branch).collect()
    }

    /// Samples `moments` for up to `rounds` rounds and adds the results to `known`. Returns the
    /// number of rounds completed in time.
    fn repeat(&mut self, moments: &[u64], rounds: usize, known: &mut Vec<BranchOutcomes>) -> usize {
        for round in 0..rounds {
            let Some(more) = self.odds(moments) else { return round };
            for more in more {
                match known.binary_search_by_key(&more.at, |odds| odds.at) {
                    Ok(index) => {
                        known[index].failed += more.failed;
                        known[index].runs += more.runs;
                    }
                    Err(index) => known.insert(index, more),
                }
            }
        }
        rounds
    }

    /// Samples the failure's probability at each of these times.
    fn odds(&mut self, moments: &[u64]) -> Option<Vec<BranchOutcomes>> {
        let branches: Vec<Branch> =
            moments.iter().flat_map(|at| self.branches(*at, &[], BRANCHES)).collect();
        let failed = (self.judge)(&branches)?;
        let counted = moments.iter().zip(failed.chunks(BRANCHES as usize));
        Some(counted.map(|(at, failed)| odds(*at, failed)).collect())
    }

    /// Samples the failure's probability with one source of randomness reseeded at a time.
    fn of_kinds(
        &mut self,
        at: u64,
        sources: &[(&str, RandomSource)],
    ) -> Vec<(String, BranchOutcomes)> {
        let counted = sources.iter().map_while(|(name, kind)| {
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
