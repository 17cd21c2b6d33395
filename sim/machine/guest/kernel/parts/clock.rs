//! The program's virtual clocks, extrapolated from the values and rates that the simulator sends.
//!
//! The simulator lets the guest run in **turns**, each of which lasts at most one **quantum**
//! (`QUANTUM_NS`) of virtual time. Virtual time is the simulation's own time, which no fault
//! changes. The monotonic clock and the wall clock are those of the host, and may drift from it.

use self::TimeFormat::{Timespec, Timeval};
use crate::abi::EINVAL;
use crate::machine::user;
use crate::outcome::Outcome;
use crate::protocol::{Clocks, NEVER, QUANTUM_NS};

pub const SECOND: u64 = 1_000_000_000;

/// A host's uptime at the start of a run. It is not 0, because some programs treat a reading of 0
/// as missing.
const UPTIME_NS: u64 = 1_000 * SECOND;

/// How long a turn goes on after `Clock::hurry`. It is about as long as a cached disk operation.
const HURRY_NS: u64 = 20_000;

pub const CLOCK_REALTIME: u64 = 0;
pub const CLOCK_MONOTONIC: u64 = 1;
const CLOCK_REALTIME_COARSE: u64 = 5;
const CLOCK_REALTIME_ALARM: u64 = 8;
const CLOCK_TAI: u64 = 11;

#[derive(Default)]
pub struct Clock {
    /// Virtual time.
    now: u64,
    /// When the turn ends.
    horizon: u64,
    /// The readings and rates of the clocks at the start of this turn.
    turn: Clocks,
    /// The last monotonic reading of the previous turn. It keeps the clock from going backwards if
    /// a fault has slowed the clock since.
    floor: u64,
}

impl Clock {
    pub fn begin_turn(&mut self, turn: Clocks) {
        assert!(turn.now >= self.now, "time does not go back");
        *self =
            Clock { now: turn.now, horizon: turn.now + QUANTUM_NS, floor: self.monotonic(), turn };
    }

    pub fn now(&self) -> u64 {
        self.now
    }

    pub fn advance(&mut self, span: u64) {
        self.now += span;
    }

    pub fn is_turn_over(&self) -> bool {
        self.now >= self.horizon
    }

    /// Jumps ahead to a time, if that is within the turn. Returns whether it is.
    pub fn skip_to(&mut self, time: u64) -> bool {
        let is_within_turn = time < self.horizon;
        if is_within_turn {
            self.now = time;
        }
        is_within_turn
    }

    /// Ends the turn soon, because a thread waits for an answer that should take microseconds.
    pub fn hurry(&mut self) {
        self.horizon = self.horizon.min(self.now + HURRY_NS);
    }

    /// How far a clock has advanced in this turn, if it advances by `span` in a whole quantum.
    fn passed(&self, span: u64) -> u64 {
        (self.now - self.turn.now) * span / QUANTUM_NS
    }

    pub fn monotonic(&self) -> u64 {
        self.floor.max(self.turn.monotonic + self.passed(self.turn.monotonic_span))
    }

    /// The wall clock, in nanoseconds since 1970.
    pub fn wall(&self) -> i64 {
        self.turn.wall + self.passed(self.turn.wall_span) as i64
    }

    /// The virtual time at which the monotonic clock reaches a future reading, or `NEVER` if that
    /// is after this turn. The reading must be later than `monotonic()`.
    pub fn when(&self, reading: u64) -> u64 {
        match reading - self.turn.monotonic {
            ahead if ahead > self.turn.monotonic_span => NEVER,
            ahead => self.turn.now + (ahead * QUANTUM_NS).div_ceil(self.turn.monotonic_span),
        }
    }

    /// The reading of the clock with this ID, in nanoseconds. CPU-time clocks read like the
    /// monotonic clock.
    pub fn reading(&self, clock: u64) -> u64 {
        match u64::from(clock as u32) {
            CLOCK_REALTIME | CLOCK_REALTIME_COARSE | CLOCK_REALTIME_ALARM | CLOCK_TAI => {
                self.wall().max(0) as u64
            }
            _ => UPTIME_NS + self.monotonic(),
        }
    }

    /// The time until a clock reads the `timespec` at this address.
    pub fn until(&self, clock: u64, address: u64) -> Option<u64> {
        timespec(address).map(|time| time.saturating_sub(self.reading(clock)))
    }

    pub fn clock_gettime(&self, clock: u64, to: u64) -> Outcome {
        // Negative IDs are valid: they name the CPU-time clocks of processes and threads.
        if clock as i32 > CLOCK_TAI as i32 {
            return Err(EINVAL.into());
        }
        user::write(to, Timespec.encode(self.reading(clock)));
        Ok(0)
    }

    pub fn gettimeofday(&self, to: u64) -> Outcome {
        user::write_optional(to, Timeval.encode(self.reading(CLOCK_REALTIME)));
        Ok(0)
    }

    pub fn time(&self, to: u64) -> Outcome {
        let seconds = self.reading(CLOCK_REALTIME) / SECOND;
        user::write_optional(to, seconds);
        Ok(seconds)
    }
}

/// The two structures that hold seconds and a fraction. The value is the fraction's unit in
/// nanoseconds.
#[derive(Clone, Copy)]
pub enum TimeFormat {
    Timespec = 1,
    Timeval = 1_000,
}

impl TimeFormat {
    /// The nanoseconds of a structure. They saturate, because programs ask for times that stand for
    /// "never".
    pub fn decode(self, [seconds, fraction]: [u64; 2]) -> u64 {
        seconds.saturating_mul(SECOND).saturating_add(fraction.saturating_mul(self as u64))
    }

    pub fn encode(self, nanos: u64) -> [u64; 2] {
        [nanos / SECOND, nanos % SECOND / self as u64]
    }
}

/// The nanoseconds of a `timespec`, unless the pointer is null.
pub fn timespec(address: u64) -> Option<u64> {
    Some(Timespec.decode(user::read_optional(address)?))
}

/// The nanoseconds of a timeout in milliseconds, unless that is negative.
pub fn milliseconds(timeout: u64) -> Option<u64> {
    u64::try_from(timeout as i32).ok().map(|count| count * 1_000_000)
}
