//! A host's monotonic and wall clocks. Both may freeze, or drift from virtual time, from each other
//! and from other hosts' clocks. The wall clock may also jump.
//!
//! A reading is a function of virtual time and the faults before it. It is rounded down to a
//! nanosecond, and that error carries over only when a rate changes.

use std::ops::Add;
use std::time::Duration;

/// Virtual time: nanoseconds since the run began. No host can read it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Time(pub u64);

impl Time {
    /// Later than any event.
    pub const NEVER: Time = Time(u64::MAX);

    /// The time that has passed since `earlier`; none if that is later.
    pub fn since(self, earlier: Time) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Time {
    type Output = Time;

    fn add(self, duration: Duration) -> Time {
        Time(later(self.0, duration))
    }
}

/// Formats nanoseconds as seconds, for the lines of a trace.
pub(crate) fn seconds(time: u64) -> String {
    format!("{:4}.{:09}", time / 1_000_000_000, time % 1_000_000_000)
}

/// A reading of one host's `CLOCK_MONOTONIC` in nanoseconds. It is 0 when the run begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Monotonic(pub u64);

impl Add<Duration> for Monotonic {
    type Output = Monotonic;

    fn add(self, duration: Duration) -> Monotonic {
        Monotonic(later(self.0, duration))
    }
}

/// Adds a duration to nanoseconds. It saturates, because guests ask for timeouts that stand for
/// "never".
fn later(nanos: u64, duration: Duration) -> u64 {
    nanos.saturating_add(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX))
}

/// A reading of one host's `CLOCK_REALTIME`: nanoseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Wall(pub i64);

/// A reading of both clocks of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reading {
    /// The clock that never jumps.
    pub monotonic: Monotonic,
    /// The time of day.
    pub wall: Wall,
}

/// A change of one host's clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockFault {
    /// The wall clock jumps, at most to the end of its range in the year 2262.
    JumpWall {
        /// Milliseconds; negative for a jump back.
        by_ms: i64,
    },
    /// Both clocks run this much faster than virtual time, in parts per million, but at most by
    /// half. This replaces any earlier drift, and ends a freeze.
    Drift {
        /// Negative: slower.
        ppm: i32,
    },
    /// Like `Drift`, for the wall clock alone.
    DriftWall {
        /// Negative: slower.
        ppm: i32,
    },
    /// Both clocks stand still.
    Freeze,
    /// The wall clock stands still.
    FreezeWall,
}

/// The wall time on all hosts at the start of a run: 2025-01-01T00:00:00Z.
const EPOCH_NS: i64 = 1_735_689_600_000_000_000;

const MILLION: i128 = 1_000_000;

/// The maximum drift of a running clock in either direction, in parts per million.
const DRIFT_PPM_MAX: i32 = 500_000;

/// The drift of a frozen clock.
const FROZEN_PPM: i32 = -1_000_000;

/// A host's clocks. No method may be given a virtual time before the last change of rate.
#[derive(Clone, Debug)]
pub(crate) struct Clocks {
    /// Virtual time of the last change of rate.
    since: u64,
    /// The monotonic clock's reading at `since`.
    monotonic: u64,
    /// The wall clock's reading at `since`.
    wall: i64,
    /// Parts per million by which the monotonic clock runs faster.
    monotonic_ppm: i32,
    /// Parts per million by which the wall clock runs faster.
    wall_ppm: i32,
}

/// The time elapsed from `since` to `time` on a clock that drifts by `ppm`.
fn elapsed(since: u64, time: u64, ppm: i32) -> u64 {
    let virtual_ns = time - since;
    if ppm == 0 {
        return virtual_ns;
    }
    (i128::from(virtual_ns) * (MILLION + i128::from(ppm)) / MILLION) as u64
}

impl Default for Clocks {
    fn default() -> Clocks {
        Clocks { since: 0, monotonic: 0, wall: EPOCH_NS, monotonic_ppm: 0, wall_ppm: 0 }
    }
}

impl Clocks {
    /// Both clocks at a virtual time.
    pub fn at(&self, time: u64) -> Reading {
        Reading { monotonic: Monotonic(self.monotonic(time)), wall: Wall(self.wall(time)) }
    }

    fn wall(&self, time: u64) -> i64 {
        self.wall.saturating_add(elapsed(self.since, time, self.wall_ppm) as i64)
    }

    fn monotonic(&self, time: u64) -> u64 {
        self.monotonic + elapsed(self.since, time, self.monotonic_ppm)
    }

    /// The first virtual time at which the monotonic clock reaches `reading`: `now` if it already
    /// has, `Time::NEVER` if it is frozen.
    pub fn when(&self, reading: u64, now: u64) -> Time {
        let ahead = reading.saturating_sub(self.monotonic);
        if ahead == 0 {
            return Time(now);
        }
        if self.monotonic_ppm == FROZEN_PPM {
            return Time::NEVER;
        }
        let virtual_ns = if self.monotonic_ppm == 0 {
            ahead
        } else {
            let rate = MILLION + i128::from(self.monotonic_ppm);
            // Round up, so that the clock has really reached the reading.
            let rounded_up = (i128::from(ahead) * MILLION + rate - 1) / rate;
            u64::try_from(rounded_up).unwrap_or(u64::MAX)
        };
        Time(self.since.saturating_add(virtual_ns).max(now))
    }

    /// By how much the wall clock is ahead of virtual time, or behind it.
    pub fn wall_error_ns(&self, time: u64) -> i64 {
        self.wall(time).saturating_sub(EPOCH_NS + time as i64)
    }

    /// Applies a fault at a virtual time. A drift is clamped, so that a clock that is not frozen
    /// runs at 0.5 to 1.5 times the rate of virtual time.
    pub fn apply(&mut self, time: u64, fault: ClockFault) {
        let clamp = |ppm: i32| ppm.clamp(-DRIFT_PPM_MAX, DRIFT_PPM_MAX);
        match fault {
            ClockFault::JumpWall { by_ms } => {
                self.wall = self.wall.saturating_add(by_ms.saturating_mul(1_000_000))
            }
            ClockFault::Drift { ppm } => self.set_drifts(time, clamp(ppm), clamp(ppm)),
            ClockFault::DriftWall { ppm } => self.set_drifts(time, self.monotonic_ppm, clamp(ppm)),
            ClockFault::Freeze => self.set_drifts(time, FROZEN_PPM, FROZEN_PPM),
            ClockFault::FreezeWall => self.set_drifts(time, self.monotonic_ppm, FROZEN_PPM),
        }
    }

    /// Changes the rates of both clocks from `time` on, without changing their readings at that
    /// time.
    fn set_drifts(&mut self, time: u64, monotonic_ppm: i32, wall_ppm: i32) {
        self.monotonic = self.monotonic(time);
        self.wall = self.wall(time);
        self.since = time;
        self.monotonic_ppm = monotonic_ppm;
        self.wall_ppm = wall_ppm;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_is_due_when_the_host_clock_reaches_it() {
        for ppm in [0, 1, -1, 137, -137, 400_000, -400_000] {
            let mut clocks = Clocks::default();
            clocks.apply(12_345, ClockFault::Drift { ppm });
            for ahead in [0, 1, 999, 1_000_003, 100_000_000] {
                let reading = clocks.monotonic + ahead;
                let Time(at) = clocks.when(reading, 12_345);
                assert!(clocks.at(at).monotonic.0 >= reading);
                assert!(at == 12_345 || clocks.at(at - 1).monotonic.0 < reading);
            }
        }
    }

    #[test]
    fn a_change_of_rate_does_not_move_the_clock() {
        let mut clocks = Clocks::default();
        clocks.apply(0, ClockFault::Drift { ppm: 300_000 });
        let before = clocks.at(1_000_000);
        clocks.apply(1_000_000, ClockFault::Drift { ppm: -200_000 });
        assert_eq!(clocks.at(1_000_000), before);
        assert_eq!(before.monotonic.0, 1_300_000);
        assert_eq!(clocks.at(2_000_000).monotonic.0, 2_100_000);
    }

    #[test]
    fn a_frozen_clock_reaches_no_deadline_until_it_resumes() {
        let mut clocks = Clocks::default();
        clocks.apply(1_000, ClockFault::Freeze);
        let ahead = 1_001;
        assert_eq!(clocks.when(ahead, 5_000), Time::NEVER);
        assert_eq!(clocks.when(1_000, 5_000), Time(5_000));
        assert_eq!(clocks.at(9_000), clocks.at(1_000));
        clocks.apply(9_000, ClockFault::Drift { ppm: 0 });
        assert_eq!(clocks.when(ahead, 9_000), Time(9_001));
    }

    #[test]
    fn the_wall_clock_drifts_and_freezes_independently() {
        let mut clocks = Clocks::default();
        let begun = clocks.at(0).wall.0;
        let read = |clocks: &Clocks, time| {
            let now = clocks.at(time);
            (now.monotonic.0, now.wall.0 - begun)
        };
        clocks.apply(0, ClockFault::DriftWall { ppm: 200_000 });
        assert_eq!(read(&clocks, 1_000_000), (1_000_000, 1_200_000));
        clocks.apply(1_000_000, ClockFault::FreezeWall);
        assert_eq!(read(&clocks, 3_000_000), (3_000_000, 1_200_000));
        clocks.apply(3_000_000, ClockFault::Drift { ppm: 0 });
        assert_eq!(read(&clocks, 4_000_000), (4_000_000, 2_200_000));
    }

    #[test]
    fn the_wall_jumps_and_the_monotonic_clock_does_not() {
        let mut clocks = Clocks::default();
        let before = clocks.at(5);
        clocks.apply(5, ClockFault::JumpWall { by_ms: -2_000 });
        let after = clocks.at(5);
        assert_eq!(after.monotonic.0, before.monotonic.0);
        assert_eq!(after.wall.0, before.wall.0 - 2_000_000_000);
    }

    #[test]
    fn a_jump_beyond_the_range_of_the_wall_clock_stops_at_its_end() {
        let mut clocks = Clocks::default();
        clocks.apply(0, ClockFault::JumpWall { by_ms: 100_000 * 86_400_000 });
        assert_eq!(clocks.at(5).wall, Wall(i64::MAX));
    }
}
