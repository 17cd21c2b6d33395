//! Intervals and tests for a few samples of unknown distribution, such as one figure for each seed.

use serde::Serialize;

/// The significance level: the probability that a comparison reports any difference where there is
/// none.
const ALPHA: f64 = 0.05;

/// The test is exact if both sides together have at most this many samples, and approximate
/// otherwise. The work of the exact test grows with the fourth power of that number.
const EXACT_MAX: usize = 60;

/// The median of some samples, with its confidence interval.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Estimate {
    /// The median; the lower of the two middle samples if their number is even.
    pub median: f64,
    /// The ends of the interval. Both are values of samples.
    pub interval: (f64, f64),
    /// Whether the interval contains the true median with 95% confidence, which requires six
    /// samples. With fewer, the interval is the range of the samples.
    pub is_confident: bool,
}

impl Estimate {
    /// Computes the interval from order statistics (Conover, Practical Nonparametric Statistics,
    /// section 3.2). Returns `None` if there are no samples.
    pub fn of(samples: &[f64]) -> Option<Estimate> {
        let mut sorted = samples.to_vec();
        sorted.sort_unstable_by(f64::total_cmp);
        let count = sorted.len();
        let last = count.checked_sub(1)?;
        // The interval begins at the highest rank, counted from 1, for which the probability that
        // fewer samples lie below the true median is at most `ALPHA / 2`. The rank stays 0 if there
        // is none. That number of samples is binomial: `tail` is the probability of fewer than
        // `lower_rank`, and `ln_chance` that of exactly so many, as a logarithm to avoid underflow.
        let mut ln_chance = count as f64 * 0.5_f64.ln();
        let mut tail = 0.0;
        let mut lower_rank = 0_usize;
        while tail + ln_chance.exp() <= ALPHA / 2.0 {
            tail += ln_chance.exp();
            ln_chance += ((count - lower_rank) as f64 / (lower_rank + 1) as f64).ln();
            lower_rank += 1;
        }
        let skipped = lower_rank.saturating_sub(1);
        let interval = (sorted[skipped], sorted[last - skipped]);
        Some(Estimate { median: sorted[last / 2], interval, is_confident: lower_rank > 0 })
    }
}

/// How the samples of B compare with those of A.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Difference {
    /// The difference is not significant, but more samples are needed to tell. With so few, even
    /// samples that do not overlap at all would miss the strictest level of Holm's correction.
    TooFewSamples,
    /// The difference is not significant. A small real difference is still possible.
    NotShown,
    /// B is lower.
    Lower,
    /// B is higher.
    Higher,
}

/// Compares several figures with the Mann-Whitney U test. Each figure is given as the samples of A
/// and of B. No sample may be NaN. Holm's correction keeps the probability of any false difference
/// below 5%.
pub fn compare(figures: &[[Vec<f64>; 2]]) -> Vec<Difference> {
    let if_insignificant = |[a, b]: &[Vec<f64>; 2]| {
        // The samples can interleave in this many ways. Even if A and B do not overlap at all, two
        // of those ways are as extreme, which gives the smallest possible p-value.
        let orders: f64 =
            (1..=a.len()).map(|index| (b.len() + index) as f64 / index as f64).product();
        if 2.0 / orders > ALPHA / figures.len() as f64 {
            Difference::TooFewSamples
        } else {
            Difference::NotShown
        }
    };
    let mut differences: Vec<Difference> = figures.iter().map(if_insignificant).collect();
    let mut tests = Vec::from_iter(figures.iter().map(|[a, b]| rank_test(a, b)).enumerate());
    tests.sort_by(|(_, one), (_, other)| one.p_value.total_cmp(&other.p_value));
    for (rank, (index, test)) in tests.into_iter().enumerate() {
        if test.p_value > ALPHA / (figures.len() - rank) as f64 {
            break;
        }
        differences[index] = test.direction;
    }
    differences
}

/// The result of one Mann-Whitney U test.
struct RankTest {
    /// The two-sided p-value.
    p_value: f64,
    /// Whether B ranks `Higher` or `Lower`, however small the difference is.
    direction: Difference,
}

/// Tests whether the samples of B rank differently from those of A. No sample may be NaN.
fn rank_test(a: &[f64], b: &[f64]) -> RankTest {
    let mut all = [a, b].concat();
    all.sort_unstable_by(f64::total_cmp);
    // Use twice the rank, so that the mean rank of tied samples is a whole number.
    let rank = |sample: &f64| {
        all.partition_point(|x| x < sample) + all.partition_point(|x| x <= sample) + 1
    };
    let sum = b.iter().map(rank).sum::<usize>();
    let expected = b.len() * (all.len() + 1);
    let distance = sum.abs_diff(expected);
    let ranks = Vec::from_iter(all.iter().map(rank));
    let p_value = match distance {
        0 => 1.0,
        _ if all.len() <= EXACT_MAX => {
            // Without a difference, B is equally likely to have any subset of the ranks.
            let ways = subset_sums(&ranks, b.len());
            let extreme =
                ways.iter().enumerate().filter(|(total, _)| total.abs_diff(expected) >= distance);
            extreme.map(|(_, count)| count).sum::<f64>() / ways.iter().sum::<f64>()
        }
        _ => {
            // The sum is nearly normal. Its variance comes from the actual ranks, which may tie.
            let count = all.len() as f64;
            let squares: f64 = ranks.iter().map(|rank| (*rank as f64 - count - 1.0).powi(2)).sum();
            let variance = (a.len() * b.len()) as f64 * squares / (count * (count - 1.0));
            // An upper bound of the normal distribution's tails, which is close where it matters.
            let z = distance as f64 / variance.sqrt();
            2.0 * (-z * z / 2.0).exp() / (z * std::f64::consts::TAU.sqrt())
        }
    };
    let direction = if sum > expected { Difference::Higher } else { Difference::Lower };
    RankTest { p_value, direction }
}

/// Returns, at each index, the number of ways to choose `count` of the numbers that add up to that
/// index.
fn subset_sums(numbers: &[usize], count: usize) -> Vec<f64> {
    let total: usize = numbers.iter().sum();
    // `ways[taken][sum]` counts the choices of `taken` of the numbers so far that add up to `sum`.
    let mut ways = vec![vec![0.0; total + 1]; count + 1];
    ways[0][0] = 1.0;
    for number in numbers {
        for taken in (1..=count).rev() {
            let (fewer, own) = ways.split_at_mut(taken);
            for (to, from) in own[0][*number..].iter_mut().zip(&fewer[taken - 1]) {
                *to += from;
            }
        }
    }
    ways.swap_remove(count)
}

/// Tests whether rare events occur at less than a limiting rate, with 95% confidence. `count`
/// events were observed in a time in which the limit allows `allowed`. Returns `Some(true)` if the
/// rate is below the limit, `Some(false)` if it is above, and `None` if a longer observation is
/// needed.
pub fn is_rarer(count: u64, allowed: f64) -> Option<bool> {
    // In a Poisson process at the limiting rate, these become the probability of fewer than `count`
    // events, and the logarithm of the probability of exactly `count`.
    let mut fewer = 0.0;
    let mut ln_exactly = -allowed;
    for events in 1..=count {
        fewer += ln_exactly.exp();
        ln_exactly += (allowed / events as f64).ln();
    }
    if fewer + ln_exactly.exp() <= ALPHA {
        return Some(true);
    }
    (1.0 - fewer <= ALPHA).then_some(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbers(range: std::ops::Range<u32>) -> Vec<f64> {
        range.map(f64::from).collect()
    }

    #[test]
    fn the_interval_of_a_median_has_the_ranks_of_the_tables() {
        let of = |count: u32| {
            Estimate::of(&numbers(1..count + 1)).map(|found| (found.interval, found.is_confident))
        };
        assert_eq!(
            [of(0), of(1), of(5)],
            [None, Some(((1.0, 1.0), false)), Some(((1.0, 5.0), false))]
        );
        let confident = [6, 10, 20, 2_000]
            .map(|count| of(count).filter(|(_, is_confident)| *is_confident).unwrap().0);
        assert_eq!(confident, [(1.0, 6.0), (2.0, 9.0), (6.0, 15.0), (956.0, 1_045.0)]);
    }

    #[test]
    fn p_values_are_exact_for_few_samples_and_close_for_many() {
        let apart = rank_test(&numbers(0..5), &numbers(5..10));
        assert_eq!(apart.direction, Difference::Higher);
        assert!((apart.p_value - 2.0 / 252.0).abs() < 1e-12);
        assert_eq!(rank_test(&[1.0; 9], &[1.0; 9]).p_value, 1.0);
        let shifted = |count| rank_test(&numbers(0..count), &numbers(7..count + 7)).p_value;
        assert!(
            (0.5..2.0).contains(&(shifted(31) / shifted(30))),
            "{} {}",
            shifted(30),
            shifted(31)
        );
        assert!(rank_test(&numbers(0..8), &[f64::INFINITY; 8]).p_value < 0.001);
    }

    #[test]
    #[ignore = "a sweep: .ci/full sweep-tests"]
    fn noise_rarely_shows_a_difference_in_any_of_many_figures() {
        let mut state = 1_u64;
        let mut draw = |count: usize| -> Vec<f64> {
            let next = |_| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                (state >> 40) as f64
            };
            (0..count).map(next).collect()
        };
        let is_shown = |_: &u32| {
            let figures: Vec<_> = (0..8).map(|_| [draw(10), draw(10)]).collect();
            compare(&figures).iter().any(|found| *found != Difference::NotShown)
        };
        let shown = (0..200).filter(is_shown).count();
        assert!((1..=16).contains(&shown), "{shown}");
    }

    #[test]
    fn three_samples_are_too_few_and_ten_show_a_shift() {
        let low = || numbers(0..10);
        let high = || numbers(8..18);
        assert_eq!(compare(&[[numbers(0..3), numbers(8..11)]]), [Difference::TooFewSamples]);
        let differences = compare(&[[low(), high()], [high(), low()], [low(), low()]]);
        assert_eq!(differences, [Difference::Higher, Difference::Lower, Difference::NotShown]);
    }

    #[test]
    fn no_event_in_three_times_the_allowed_interval_shows_that_they_are_rarer() {
        let of = [(0, 2.9), (0, 3.0), (1, 3.0), (1, 4.8), (1, 0.05), (1, 0.06), (4, 1.0)];
        let expected = [None, Some(true), None, Some(true), Some(false), None, Some(false)];
        assert_eq!(of.map(|(count, allowed)| is_rarer(count, allowed)), expected);
    }
}
