//! Schedules the requests of an open loop. The schedule does not depend on responses, so a server
//! that stalls cannot slow down its own load and hide the stall (Gil Tene, "How NOT to Measure
//! Latency": coordinated omission).

use detsim_record::Time;

/// When requests are due, at a constant rate or along a ramp.
#[derive(Clone, Debug)]
pub struct Arrivals {
    /// Requests per second before the ramp; at least 1.
    first: u64,
    /// Requests per second after the ramp; at least 1.
    last: u64,
    /// The start and end of the ramp. Until they are set, the first rate applies.
    ramp: Option<(Time, Time)>,
    /// The start of the interval in which the next request is due.
    at: Time,
}

impl Arrivals {
    /// Schedules requests from the time `from` on, at the first of two rates per second. A rate of
    /// 0 counts as 1.
    pub fn new((first, last): (u64, u64), from: Time) -> Arrivals {
        Arrivals { first: first.max(1), last: last.max(1), ramp: None, at: from }
    }

    /// Makes the rate change linearly to the second rate between `from` and `to`. Returns false,
    /// and does nothing, if the rates are equal, the period is empty, or a ramp was already set.
    pub fn ramp(&mut self, from: Time, to: Time) -> bool {
        let is_new = self.first != self.last && self.ramp.is_none() && from < to;
        if is_new {
            self.ramp = Some((from, to));
        }
        is_new
    }

    fn rate(&self) -> u64 {
        let Some((from, to)) = self.ramp else { return self.first };
        let done = self.at.min(to).since(from).as_nanos();
        let all = to.since(from).as_nanos();
        ((u128::from(self.first) * (all - done) + u128::from(self.last) * done) / all) as u64
    }

    /// Returns the time at which the next request is due. Each request gets its own interval of
    /// time, so the rate is exact up to the rounding of that interval to nanoseconds. `below` gets
    /// the interval's length, and chooses the offset within it.
    pub fn next(&mut self, below: impl FnOnce(u64) -> u64) -> Time {
        let begins = self.at.0;
        let interval = (1_000_000_000 / self.rate()).max(1);
        self.at = Time(begins + interval);
        Time(begins + below(interval))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_exact_and_a_ramp_is_linear() {
        let second = |number: u64| Time(number * 1_000_000_000);
        let mut arrivals = Arrivals::new((100, 1_100), Time::ZERO);
        assert!(arrivals.ramp(second(1), second(3)) && !arrivals.ramp(second(3), second(9)));
        let mut counts = [0_u64; 4];
        let due = std::iter::repeat_with(|| arrivals.next(|interval| interval / 2));
        due.take_while(|at| *at < second(4))
            .for_each(|at| counts[(at.0 / second(1).0) as usize] += 1);
        let is_near =
            counts.iter().zip([100, 350, 850, 1_100]).all(|(count, to)| count.abs_diff(to) <= 2);
        assert!(is_near, "{counts:?}");
    }
}
