//! Notes when detsim itself was short of processor time. Its clients then read their responses
//! late, which is no fault of the members.

use std::time::Duration;

use detsim_record::Time;

/// The time between two samples. It is chosen to span many of the scheduler's time slices.
const INTERVAL: Duration = Duration::from_millis(500);

/// The periods in which the clients' thread was running or runnable at least two thirds of the
/// time. That share is a chosen margin: a queue grows well before its server is fully busy.
#[derive(Debug, Default)]
pub(crate) struct Busy {
    /// The time and value of the last sample.
    last: Option<(Time, Duration)>,
    /// The start and the end of each busy period.
    pub periods: Vec<(Time, Time)>,
}

impl Busy {
    /// Takes a sample if one is due. `runnable` returns the thread's total so far.
    pub fn sample(&mut self, now: Time, runnable: impl FnOnce() -> Duration) {
        if self.last.is_some_and(|(at, _)| now < at.after(INTERVAL)) {
            return;
        }
        let total = runnable();
        if let Some((since, before)) = self.last.replace((now, total))
            && total.saturating_sub(before) >= now.since(since) * 2 / 3
        {
            // Extend the last period if this one follows it directly.
            let joined = self.periods.pop_if(|(_, end)| *end == since);
            self.periods.push((joined.map_or(since, |(start, _)| start), now));
        }
    }
}

/// How long this thread has been on a processor or a run queue; zero if the system does not report
/// it.
pub(crate) fn runnable() -> Duration {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    // The first two fields are the nanoseconds spent running and waiting to run.
    text.split(' ').take(2).filter_map(|field| field.parse().ok()).map(Duration::from_nanos).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_busy_intervals_count_and_adjacent_ones_are_joined() {
        let mut busy = Busy::default();
        let at = |s| Time::ZERO.after(Duration::from_secs(s));
        for (second, ms) in (0..).zip([5_000, 5_100, 6_000, 7_000, 7_500, 8_500]) {
            busy.sample(at(second), || Duration::from_millis(ms));
        }
        assert_eq!(busy.periods, [(at(1), at(3)), (at(4), at(5))]);
    }
}
