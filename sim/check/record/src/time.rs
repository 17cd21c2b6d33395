//! The two kinds of position in a run: a time, and an operation's number.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Nanoseconds since the run began.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Time(pub u64);

impl Time {
    /// The beginning of a run.
    pub const ZERO: Time = Time(0);
    /// A time after all others, for something that has not happened.
    pub const NEVER: Time = Time(u64::MAX);

    /// The time `by` later, or [`Time::NEVER`] if that is out of range.
    #[must_use]
    pub const fn after(self, by: Duration) -> Time {
        Time(self.0.saturating_add(nanos(by)))
    }

    /// The time `by` earlier, or the beginning of the run.
    #[must_use]
    pub const fn before(self, by: Duration) -> Time {
        Time(self.0.saturating_sub(nanos(by)))
    }

    /// How long ago `earlier` was; zero if it is not in the past.
    pub const fn since(self, earlier: Time) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

/// A duration in nanoseconds. It saturates at about 584 years.
const fn nanos(time: Duration) -> u64 {
    time.as_secs().saturating_mul(1_000_000_000).saturating_add(time.subsec_nanos() as u64)
}

/// An operation, numbered from 0 in the order of invocation.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct OpId(pub u32);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_beyond_the_range_of_times_saturates() {
        // This is a multiple of 2^64 nanoseconds.
        let long = Duration::from_secs(1 << 55);
        assert_eq!([Time(5).after(long), Time(5).before(long)], [Time::NEVER, Time::ZERO]);
    }
}
