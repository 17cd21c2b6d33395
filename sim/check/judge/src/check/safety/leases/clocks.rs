//! How early clock drift can expire a lease.
//!
//! Leases are timed by the leader's monotonic clock, and a fast clock expires them early. So only
//! faults that speed up a monotonic clock count, and only while active. They count on any member,
//! since any may become leader. Wall clock faults do not affect leases.

use std::time::Duration;

use detsim_record::{History, Time};
use detsim_spec::deadlines::CLOCK_RESOLUTION;

/// The periods in which monotonic clocks ran fast.
pub(super) struct Clocks(Vec<FastPeriod>);

struct FastPeriod {
    from: Time,
    to: Time,
    /// How much too fast the clock ran, in parts per million.
    ppm: u64,
}

impl Clocks {
    pub fn of(history: &History) -> Clocks {
        // The conversion fails for the negative rate of a slow clock, which shortens no lease.
        let fast = history.facts().faults.lasting.iter().filter_map(|drift| {
            let ppm = u64::try_from(drift.fault.rate_ppm?).ok().filter(|ppm| *ppm > 0)?;
            Some(FastPeriod { from: drift.from, to: drift.to, ppm })
        });
        Clocks(fast.collect())
    }

    /// A lower bound on the real time that a TTL lasts on any member's clock, for a lease that is
    /// renewed at `from` and observed by `to`. It assumes the fastest drift for the whole TTL.
    pub fn shortest_life(&self, ttl: Duration, from: Time, to: Time) -> Duration {
        let meanwhile = self.0.iter().filter(|fast| fast.from <= to && from <= fast.to);
        let ppm = meanwhile.map(|fast| fast.ppm).max().unwrap_or(0);
        let early = ttl.as_nanos() * u128::from(ppm) / 1_000_000;
        ttl.saturating_sub(Duration::from_nanos(early as u64) + CLOCK_RESOLUTION)
    }
}
