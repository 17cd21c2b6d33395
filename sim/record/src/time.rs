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

    /// The time `by` later.
    #[must_use]
    pub const fn after(self, by: Duration) -> Time {
        Time(self.0.saturating_add(by.as_nanos() as u64))
    }

    /// The time `by` earlier, or the beginning of the run.
    #[must_use]
    pub const fn before(self, by: Duration) -> Time {
        Time(self.0.saturating_sub(by.as_nanos() as u64))
    }

    /// How long ago `earlier` was; zero if it is not in the past.
    pub const fn since(self, earlier: Time) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

/// An operation, numbered from 0 in the order of invocation.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct OpId(pub u32);
