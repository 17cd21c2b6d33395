//! Reading clocks, sleeping, and futexes.

use alloc::format;

use crate::abi::{EAGAIN, EINTR, ETIMEDOUT};
use crate::machine::user;
use crate::scheduler::Channel;
use crate::{Kernel, Outcome, Stop};

const SECOND: u64 = 1_000_000_000;

/// How long a host has been up when a run begins. Some programs take a reading of 0 for none.
const UPTIME_NS: u64 = 1_000 * SECOND;

const CLOCK_REALTIME: u64 = 0;
const CLOCK_MONOTONIC: u64 = 1;
const CLOCK_REALTIME_COARSE: u64 = 5;

/// The nanoseconds of a `timespec`, unless the pointer is null.
pub fn timespec(address: u64) -> Option<u64> {
    let [seconds, nanos]: [u64; 2] = (address != 0).then(|| user::read(address))?;
    Some(seconds.saturating_mul(SECOND).saturating_add(nanos))
}

/// The nanoseconds of a timeout in milliseconds, unless that is negative.
pub fn milliseconds(timeout: u64) -> Option<u64> {
    u64::try_from(timeout as i32).ok().map(|it| it * 1_000_000)
}

/// Turns a timeout into a result of 0.
pub fn zero_at_timeout(outcome: Outcome) -> Outcome {
    if let Err(Stop::Errno(ETIMEDOUT)) = outcome { Ok(0) } else { outcome }
}

impl Kernel {
    /// Clocks of processor time run like the monotonic one.
    fn reading(&self, clock: u64) -> u64 {
        match u64::from(clock as u32) {
            CLOCK_REALTIME | CLOCK_REALTIME_COARSE => self.clock.wall().max(0) as u64,
            _ => UPTIME_NS + self.clock.monotonic(),
        }
    }

    /// The time until a clock reads the `timespec` at this address.
    fn until(&self, clock: u64, address: u64) -> Option<u64> {
        timespec(address).map(|it| it.saturating_sub(self.reading(clock)))
    }

    pub fn clock_gettime(&mut self, clock: u64, to: u64) -> Outcome {
        let time = self.reading(clock);
        user::write(to, [time / SECOND, time % SECOND]);
        Ok(0)
    }

    pub fn gettimeofday(&mut self, to: u64) -> Outcome {
        let time = self.reading(CLOCK_REALTIME);
        user::write_optional(to, [time / SECOND, time % SECOND / 1_000]);
        Ok(0)
    }

    pub fn time(&mut self, to: u64) -> Outcome {
        let seconds = self.reading(CLOCK_REALTIME) / SECOND;
        user::write_optional(to, seconds);
        Ok(seconds)
    }

    pub fn sleep(&mut self, span: Option<u64>, remainder: u64) -> Outcome {
        let outcome = self.wait(Channel::Sleep, span);
        if let Err(Stop::Errno(EINTR)) = outcome {
            let left = self.time_left();
            user::write_optional(remainder, [left / SECOND, left % SECOND]);
        }
        zero_at_timeout(outcome)
    }

    pub fn clock_nanosleep(
        &mut self,
        clock: u64,
        flags: u64,
        time: u64,
        remainder: u64,
    ) -> Outcome {
        match flags & 1 {
            0 => self.sleep(timespec(time), remainder),
            _ => self.sleep(self.until(clock, time), 0),
        }
    }

    pub fn sched_yield(&mut self) -> Outcome {
        if core::mem::replace(&mut self.threads.call().is_woken, true) {
            return Ok(0);
        }
        self.threads.delay(self.clock.now + 5_000);
        Err(Stop::Blocked)
    }

    /// Bit sets are taken to be full, which at worst wakes a thread needlessly.
    pub fn futex(&mut self, address: u64, operation: u64, value: u32, timeout: u64) -> Outcome {
        let (wait, wake, wait_bitset, wake_bitset, realtime) = (0, 1, 9, 10, 256);
        let timeout = match operation & 127 {
            it if it == wake || it == wake_bitset => {
                return Ok(self.wake(Channel::Futex(address), value.into()));
            }
            it if it == wait => timespec(timeout),
            it if it == wait_bitset && operation & realtime != 0 => {
                self.until(CLOCK_REALTIME, timeout)
            }
            it if it == wait_bitset => self.until(CLOCK_MONOTONIC, timeout),
            other => self.unsupported(format!("serve futex operation {other}")),
        };
        if self.threads.call().is_woken {
            Ok(0)
        } else if user::read::<u32>(address) != value {
            Err(EAGAIN.into())
        } else {
            self.wait(Channel::Futex(address), timeout)
        }
    }
}
