//! Finds the saturation point: a rate at which the backlog of a constant load keeps growing, while
//! a slightly lower rate is sustained. A ramp only provides the starting point of the search.

use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use crate::statistics::Estimate;
use crate::{Interval, NEVER, SERVED_PERCENT_MIN};

/// The search ends when the sustained rate and the overloading rate differ by at most this factor.
const PRECISION: f64 = 1.15;
/// A trial is divided into this many parts. The first is ignored, because any backlog grows from
/// zero in it.
const PARTS: usize = 5;
/// How often the backlog is counted in each part.
const COUNTS: usize = 50;

// The remaining thresholds are heuristic. Stricter ones would miss a slight overload, and looser
// ones would take a batching server for an overloaded one. The tests check both on model queues.

/// A trial lasts this many times the latency of an idle cluster, within the limits of `trial_time`.
const TRIAL_LATENCIES: u32 = 60;
/// An unclear trial is repeated for this many times as long.
pub const RETRIAL_FACTOR: u32 = 4;
/// Under constant overload the backlog grows linearly, so the last part's mean is 1.8 times the
/// third part's, and 1.29 times the fourth part's. A backlog that levels off stays below these
/// smaller ratios.
const GROWTH_SINCE_THIRD: f64 = 1.35;
const GROWTH_SINCE_FOURTH: f64 = 1.15;

/// How long a trial must last, given the latency of a request on an idle cluster. In a shorter
/// trial, the batching of a healthy cluster would look like a growing backlog.
pub fn trial_time(latency: Duration) -> Duration {
    latency.saturating_mul(TRIAL_LATENCIES).clamp(Duration::from_secs(3), Duration::from_secs(300))
}

/// How the backlog (the requests that are due but not yet served) of a constant load developed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Backlog {
    /// The backlog did not keep growing.
    Steady,
    /// The backlog grew, but it may still level off, or may stem from a single stall.
    Rising,
    /// The backlog grew from the beginning, and reached a fifth of all requests.
    Runaway,
}

/// How the backlog of a constant load develops. `trial` runs the load for the given time. A result of
/// [`Backlog::Rising`] is unclear if the trial may not be repeated for longer.
///
/// # Errors
///
/// Returns the error of a failed trial.
pub fn develops<E>(
    time: Duration,
    may_repeat: bool,
    mut trial: impl FnMut(Duration) -> Result<Backlog, E>,
) -> Result<Backlog, E> {
    // Near its capacity, a server that batches takes long to settle.
    match trial(time)? {
        Backlog::Rising if may_repeat => trial(RETRIAL_FACTOR * time),
        backlog => Ok(backlog),
    }
}

/// Classifies the backlog of a constant load during `period`. Each request is given as (time due,
/// time served), in nanoseconds. A failed request is served at [`NEVER`].
pub fn backlog(requests: &[(u64, u64)], period: Range<u64>) -> Backlog {
    let counts = waiting_counts(requests, &period);
    let part = |index: usize| &counts[index * COUNTS..][..COUNTS];
    let means = [1, 2, 3, 4].map(|index| part(index).iter().sum::<f64>() / COUNTS as f64);
    let [second, third, fourth, last] = means;
    let least_at_end = part(PARTS - 1).iter().copied().fold(f64::INFINITY, f64::min);
    let per_part = requests.len() as f64 / PARTS as f64;
    // A rise of less than 1% of a part's requests, or of half a request, is noise.
    let noise = (per_part / 100.0).max(0.5);
    let rises_steadily =
        means.is_sorted_by(|one, next| one + noise < *next) && last > GROWTH_SINCE_THIRD * third;
    // A fifth of a part's requests already wait in the second part, and the rise lasts to the end.
    let rises_throughout = second > per_part / 5.0 && last > GROWTH_SINCE_FOURTH * fourth;
    // Far beyond saturation, answers come in a few large batches, and the rise is not steady. So a
    // backlog that ends above a whole part's requests counts as rising even without a steady rise.
    let is_large = least_at_end > per_part;
    let has_grown = least_at_end > second;
    if has_grown && is_large && rises_steadily && rises_throughout {
        Backlog::Runaway
    } else if (has_grown && (is_large || rises_steadily)) || oscillates_upwards(requests, &period) {
        Backlog::Rising
    } else {
        Backlog::Steady
    }
}

/// How many requests wait at evenly spaced times.
fn waiting_counts(requests: &[(u64, u64)], period: &Range<u64>) -> [f64; PARTS * COUNTS] {
    let step = ((period.end - period.start) / (PARTS * COUNTS) as u64).max(1);
    let mut counts = [0.0; PARTS * COUNTS];
    // Each slot first gets its change of the backlog, and then the sum of the changes so far. A
    // time after the last slot, such as `NEVER`, changes nothing.
    for (at, change) in requests.iter().flat_map(|&(due, served)| [(due, 1.0), (served, -1.0)]) {
        if let Some(count) = counts.get_mut((at.saturating_sub(period.start) / step) as usize) {
            *count += change;
        }
    }
    for index in 1..counts.len() {
        counts[index] += counts[index - 1];
    }
    counts
}

/// Whether the median backlog of the second half exceeds 5% of all requests, and twice the median
/// of an early part. This detects a server whose backend commits take longer and longer: its
/// backlog swings ever higher, but drains between commits.
fn oscillates_upwards(requests: &[(u64, u64)], period: &Range<u64>) -> bool {
    let served = Vec::from_iter(requests.iter().copied().filter(|(_, served)| *served != NEVER));
    let counts = waiting_counts(&served, period);
    let median =
        |part: Range<usize>| Estimate::of(&counts[part]).expect("the range is not empty").median;
    let all = counts.len();
    let early = median(all / 8..all / 4);
    // The extra request keeps a single waiting one from counting in a very small load.
    let large = requests.len() as f64 / 20.0 + 1.0;
    median(all / 2..all) > large.max(2.0 * early)
}

/// The highest offered rate of a ramp that the cluster kept up with, or 0 if there is none.
pub fn guess(ramp: &[Interval]) -> u64 {
    // A step counts as queueing if its median latency exceeds twice the lowest one by this much. A
    // poor guess only makes the search longer.
    const QUEUED_NS: u64 = 100_000_000;
    let least = ramp.iter().map(|step| step.p50).min().unwrap_or(0);
    let unqueued_max = least.saturating_mul(2).saturating_add(QUEUED_NS);
    let served_min = SERVED_PERCENT_MIN as f64 / 100.0;
    let kept = ramp
        .iter()
        .filter(|step| step.achieved >= served_min * step.offered && step.p50 <= unqueued_max);
    kept.map(|step| step.offered as u64).max().unwrap_or(0)
}

/// The result of the search for the saturation point. Rates are in requests per second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Saturation {
    /// The backlog grows even at this rate, the lowest of the range.
    Below(u64),
    /// The saturation point lies between two rates of the range.
    Between {
        /// The highest rate that was sustained.
        sustained: u64,
        /// The lowest rate at which the backlog kept growing.
        overloading: u64,
    },
    /// Even this rate, the highest of the range, is sustained.
    Above(u64),
}

/// Searches `rates`, which must not be empty, for the saturation point, starting near `guess`.
/// `grows` runs a constant load at a rate, and returns whether its backlog keeps growing.
///
/// # Errors
///
/// Returns the first error of `grows`.
pub fn search<E>(
    rates: RangeInclusive<u64>,
    guess: u64,
    mut grows: impl FnMut(u64) -> Result<bool, E>,
) -> Result<Saturation, E> {
    let (least, most) = rates.into_inner();
    // Each step changes the rate by at least 1, so that the search also ends at small rates.
    let up = |rate: u64, factor: f64| ((rate as f64 * factor) as u64).max(rate + 1);
    let down = |rate: u64, factor: f64| ((rate as f64 / factor).ceil() as u64).min(rate - 1);
    let mut sustained = None;
    let mut overloading = None;
    // A guess within `PRECISION` of the top starts there, since one trial may then end the search.
    let mut rate = if up(guess, PRECISION) >= most { most } else { guess.max(least) };
    let mut stride = PRECISION;
    loop {
        if grows(rate)? {
            overloading = Some(rate);
        } else {
            sustained = Some(rate);
        }
        rate = match (sustained, overloading) {
            (Some(low), Some(high)) if high <= up(low, PRECISION) => {
                return Ok(Saturation::Between { sustained: low, overloading: high });
            }
            // Bisect at the geometric mean, because `PRECISION` is a ratio.
            (Some(low), Some(high)) => (low * high).isqrt().max(low + 1),
            (Some(_), None) if rate == most => return Ok(Saturation::Above(most)),
            (Some(_), None) => up(rate, stride).min(most),
            (None, _) if rate == least => return Ok(Saturation::Below(least)),
            (None, _) => down(rate, stride).max(least),
        };
        // The stride grows until the point is bracketed. Each bisection takes the square root of
        // the bracket's ratio, and so undoes one squaring. The factor of 0.99 leaves room for the
        // rounding of rates, which could otherwise cost one more trial.
        stride = 0.99 * stride.powi(2);
    }
}

#[cfg(test)]
mod tests {
    use detsim_record::Time;

    use super::*;
    use crate::Arrivals;

    const MS: u64 = 1_000_000;

    fn keeps_growing(
        time: Duration,
        trial: impl FnMut(Duration) -> Result<Backlog, ()>,
    ) -> Result<bool, ()> {
        Ok(develops(time, true, trial)? != Backlog::Steady)
    }

    /// A server that takes up to `batch` waiting requests at once. That takes a sync, whose time
    /// varies by half and now and then is tenfold, and some work for each request.
    #[derive(Clone, Copy, Debug)]
    struct Queue {
        sync_ns: u64,
        work_ns: u64,
        batch: usize,
        travel_ns: u64,
    }

    impl Queue {
        fn trial(self, rate: u64, time: Duration, mut seed: u64) -> Backlog {
            let mut below = |bound: u64| {
                seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                (seed >> 24) % bound.max(1)
            };
            let ends = time.as_nanos() as u64;
            let mut arrivals = Arrivals::new((rate, rate), Time::ZERO);
            let due = std::iter::repeat_with(|| arrivals.next(&mut below).0);
            let due = Vec::from_iter(due.take_while(|at| *at < ends));
            let mut requests = Vec::new();
            let mut free = 0;
            while let waiting @ [first, ..] = &due[requests.len()..] {
                free = free.max(*first);
                let count = waiting.partition_point(|at| *at <= free).min(self.batch);
                let tail = if below(200) == 0 { 10 } else { 1 };
                free +=
                    tail * (self.sync_ns / 2 + below(self.sync_ns)) + count as u64 * self.work_ns;
                requests.extend(waiting[..count].iter().map(|at| (*at, free + self.travel_ns)));
            }
            backlog(&requests, 0..ends)
        }

        fn search(self, rates: RangeInclusive<u64>, guess: u64) -> Saturation {
            let idle = Duration::from_nanos(self.sync_ns + self.work_ns + self.travel_ns);
            let grows = |rate| {
                keeps_growing(trial_time(idle), |time| Ok::<_, ()>(self.trial(rate, time, guess)))
            };
            search(rates, guess, grows).unwrap()
        }
    }

    #[test]
    fn the_capacity_of_a_queue_is_found_from_any_guess() {
        let single = Queue { sync_ns: 0, work_ns: MS, batch: 1, travel_ns: 0 };
        for (queue, capacity) in [
            (single, 1_000),
            (Queue { travel_ns: 200 * MS, ..single }, 1_000),
            (Queue { work_ns: 25 * MS, ..single }, 40),
            (Queue { sync_ns: 5 * MS, work_ns: 0, batch: 10, ..single }, 1_914),
            (Queue { sync_ns: 5 * MS, batch: usize::MAX, ..single }, 1_000),
        ] {
            for guess in [0, 30, 700, 1_000, 2_500, 5_000] {
                let found = queue.search(10..=5_000, guess);
                let Saturation::Between { sustained: holds, overloading: grows } = found else {
                    panic!("{queue:?}: {found:?}")
                };
                assert!(
                    holds * 100 <= capacity * 105 && capacity * 97 <= grows * 100,
                    "{queue:?}: {found:?}"
                );
                assert!(grows * 100 <= holds * 115, "{found:?}");
            }
            assert_eq!(queue.search(2 * capacity..=5_000, 5_000), Saturation::Below(2 * capacity));
        }
    }

    #[test]
    fn without_longer_trials_a_high_capacity_is_still_bracketed() {
        for (sync_ms, work_us) in [(1, 50), (5, 80), (10, 100)] {
            let (sync_ns, work_ns) = (sync_ms * MS, work_us * 1_000);
            let queue = Queue { sync_ns, work_ns, batch: usize::MAX, travel_ns: MS };
            let capacity = 1_000_000 / work_us;
            for guess in [3_000, 9_000, 14_000, 30_000] {
                let trial = |rate, time| Ok::<_, ()>(queue.trial(rate, time, guess));
                let grows = |rate| {
                    let backlog = develops(trial_time(Duration::ZERO), false, |it| trial(rate, it));
                    backlog.map(|it| it != Backlog::Steady)
                };
                let found = search(1_000..=40_000, guess, grows).unwrap();
                let Saturation::Between { sustained, overloading } = found else { panic!() };
                assert!(sustained * 100 <= capacity * 105, "{queue:?}: {found:?}");
                assert!(capacity * 90 <= overloading * 100, "{queue:?}: {found:?}");
            }
        }
    }

    #[test]
    fn the_requests_that_one_stall_loses_are_no_saturation() {
        for begins in (0..3_000).step_by(100) {
            let trial = |time: Duration| {
                let served = |ms| {
                    if (begins..begins + 1_200).contains(&ms) { u64::MAX } else { (ms + 5) * MS }
                };
                let requests =
                    Vec::from_iter((0..time.as_millis() as u64).map(|ms| (ms * MS, served(ms))));
                Ok::<_, ()>(backlog(&requests, 0..time.as_nanos() as u64))
            };
            assert_eq!(keeps_growing(trial_time(Duration::ZERO), trial), Ok(false), "{begins}");
        }
    }

    #[test]
    fn ever_longer_commits_are_saturation_although_each_empties_the_queue() {
        let trial = |time: Duration| {
            let requests = Vec::from_iter(
                (1..time.as_millis() as u64)
                    .map(|ms| (ms * MS, ms.div_ceil(11).next_power_of_two() * 11 * MS)),
            );
            Ok::<_, ()>(backlog(&requests, 0..time.as_nanos() as u64))
        };
        assert_eq!(keeps_growing(trial_time(Duration::ZERO), trial), Ok(true));
    }

    #[test]
    fn queues_without_a_limit_never_saturate() {
        for number in 0..400 {
            let sync_ns = [1, 20, 100, 400][number % 4] * MS;
            let travel_ns = [0, 2, 60, 300, 900][number % 5] * MS;
            let most = [5, 50, 200][number % 3];
            let queue = Queue { sync_ns, work_ns: 0, batch: usize::MAX, travel_ns };
            assert_eq!(queue.search(1..=most, number as u64), Saturation::Above(most), "{queue:?}");
        }
    }
}
