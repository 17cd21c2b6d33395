//! Time as a parameter: each step is given both clock readings and never reads a clock itself.

use std::time::Duration;

/// A reading of the monotonic clock, in nanoseconds since an arbitrary start of the process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Monotonic(u64);

impl Monotonic {
    /// The clock's origin.
    pub const ZERO: Monotonic = Monotonic(0);

    /// Later than any reading: the deadline of a timer that never fires.
    pub const NEVER: Monotonic = Monotonic(u64::MAX);

    /// From nanoseconds.
    pub const fn from_nanos(nanos: u64) -> Monotonic {
        Monotonic(nanos)
    }

    /// Nanoseconds since the origin.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Adds a duration. A time beyond the clock's range of 584 years becomes `NEVER`.
    #[inline]
    #[must_use]
    pub const fn after(self, by: Duration) -> Monotonic {
        // No `Duration` has enough nanoseconds to overflow a `u128`.
        let nanos = self.0 as u128 + by.as_nanos();
        if nanos > u64::MAX as u128 { Monotonic::NEVER } else { Monotonic(nanos as u64) }
    }

    /// For a periodic timer that is due at this time, the first tick after `now`. Missed ticks are
    /// skipped, and the timer keeps its phase. `now` must not be before this time, and `interval`
    /// must not be zero.
    pub(crate) fn tick_after(self, now: Monotonic, interval: Duration) -> Monotonic {
        let into_interval = now.since(self).as_nanos() % interval.as_nanos();
        now.after(interval - Duration::from_nanos(into_interval as u64))
    }

    /// How long ago `earlier` was; zero if it is not in the past.
    pub const fn since(self, earlier: Monotonic) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

/// A reading of the wall clock, in nanoseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Wall(i64);

impl Wall {
    /// From nanoseconds since the epoch.
    pub const fn from_unix_nanos(nanos: i64) -> Wall {
        Wall(nanos)
    }

    /// Nanoseconds since the epoch.
    pub const fn unix_nanos(self) -> i64 {
        self.0
    }

    /// Whole seconds since the epoch, rounded down.
    pub const fn unix_seconds(self) -> i64 {
        self.0.div_euclid(1_000_000_000)
    }

    /// Whole milliseconds since the epoch, rounded down.
    pub const fn unix_millis(self) -> i64 {
        self.0.div_euclid(1_000_000)
    }
}

/// Both clocks at the moment of a step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// Never goes back within one process.
    pub monotonic: Monotonic,
    /// May jump.
    pub wall: Wall,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_beyond_the_range_of_the_clock_is_never() {
        let second = Duration::from_secs(1);
        let beyond = Duration::from_nanos(u64::MAX) + second;
        assert_eq!(Monotonic::ZERO.after(beyond), Monotonic::NEVER);
        assert_eq!(Monotonic::NEVER.after(second), Monotonic::NEVER);
        assert_eq!(Monotonic::from_nanos(1).after(second).as_nanos(), 1_000_000_001);
    }

    #[test]
    fn missed_ticks_are_skipped_without_changing_the_phase() {
        let due = Monotonic::from_nanos(3);
        let next = |now| due.tick_after(Monotonic::from_nanos(now), Duration::from_nanos(10));
        assert_eq!([3, 12, 13, 47].map(|now| next(now).as_nanos()), [13, 13, 23, 53]);
    }
}
