//! The clocks of the process.
#![allow(clippy::disallowed_types, reason = "this is where the process reads its clocks")]

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use detcd::time::{Monotonic, Now, Wall};
use jiff::Timestamp;

/// Provides monotonic time since its start, and wall-clock time.
#[derive(Clone, Copy, Debug)]
pub struct Clock(Instant);

impl Clock {
    /// Starts a clock at zero.
    pub fn start() -> Clock {
        Clock(Instant::now())
    }

    /// The time since the start.
    pub fn elapsed(self) -> Duration {
        self.0.elapsed()
    }

    /// The current monotonic time.
    pub fn monotonic(self) -> Monotonic {
        Monotonic::ZERO.after(self.elapsed())
    }

    /// The current monotonic and wall-clock time.
    pub fn now(self) -> Now {
        Now { monotonic: self.monotonic(), wall: wall() }
    }
}

/// The wall-clock time. A clock that is set before 1970 reads as 1970.
pub fn wall() -> Wall {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Wall::from_unix_nanos(since.as_nanos() as i64)
}

/// The current time in the log's format.
pub fn timestamp() -> String {
    Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string()
}
