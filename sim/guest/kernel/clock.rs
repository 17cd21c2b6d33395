//! The program's virtual clocks, extrapolated from the values and rates that the simulator sends.

use crate::protocol::{Clocks, NEVER, QUANTUM_NS};

#[derive(Default)]
pub struct Clock {
    /// Virtual time.
    pub now: u64,
    /// When the turn ends.
    pub horizon: u64,
    turn: Clocks,
    /// The last monotonic reading of earlier turns. A clock may have been slowed meanwhile.
    floor: u64,
}

impl Clock {
    pub fn begin_turn(&mut self, turn: Clocks) {
        assert!(turn.now >= self.now, "time does not go back");
        *self =
            Clock { now: turn.now, horizon: turn.now + QUANTUM_NS, floor: self.monotonic(), turn };
    }

    fn passed(&self, span: u64) -> u64 {
        (self.now - self.turn.now) * span / QUANTUM_NS
    }

    pub fn monotonic(&self) -> u64 {
        self.floor.max(self.turn.monotonic + self.passed(self.turn.monotonic_span))
    }

    pub fn wall(&self) -> i64 {
        self.turn.wall + self.passed(self.turn.wall_span) as i64
    }

    /// When the monotonic clock reaches a reading that it has not reached; `NEVER` if that is not
    /// within this turn.
    pub fn when(&self, reading: u64) -> u64 {
        match reading - self.turn.monotonic {
            ahead if ahead > self.turn.monotonic_span => NEVER,
            ahead => self.turn.now + (ahead * QUANTUM_NS).div_ceil(self.turn.monotonic_span),
        }
    }
}
