//! Reading clocks, sleeping, and futexes.

use crate::abi::{EAGAIN, EINTR, EINVAL, ENOSYS, ETIMEDOUT};
use crate::machine::user;
use crate::scheduler::Channel;
use crate::{Kernel, Outcome, Stop};

pub const SECOND: u64 = 1_000_000_000;

/// How long a host has been up when a run begins. Some programs take a reading of 0 for none.
const UPTIME_NS: u64 = 1_000 * SECOND;

const CLOCK_REALTIME: u64 = 0;
pub const CLOCK_MONOTONIC: u64 = 1;
const CLOCK_REALTIME_COARSE: u64 = 5;
const CLOCK_REALTIME_ALARM: u64 = 8;
const CLOCK_TAI: u64 = 11;

/// What identifies a futex: an address space or a shared file, and a place in it.
pub type Futex = (u64, u64);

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
    pub fn reading(&self, clock: u64) -> u64 {
        match u64::from(clock as u32) {
            CLOCK_REALTIME | CLOCK_REALTIME_COARSE | CLOCK_REALTIME_ALARM | CLOCK_TAI => {
                self.clock.wall().max(0) as u64
            }
            _ => UPTIME_NS + self.clock.monotonic(),
        }
    }

    /// The time until a clock reads the `timespec` at this address.
    fn until(&self, clock: u64, address: u64) -> Option<u64> {
        timespec(address).map(|it| it.saturating_sub(self.reading(clock)))
    }

    pub fn clock_gettime(&mut self, clock: u64, to: u64) -> Outcome {
        if clock as i32 > CLOCK_TAI as i32 {
            return Err(EINVAL.into());
        }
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

    pub fn futex_at(&self, address: u64, is_private: bool) -> Channel {
        let shared = if is_private { None } else { self.space.memory.shared_place(address) };
        Channel::Futex(shared.unwrap_or((!(self.space.index as u64), address)))
    }

    /// Bit sets are taken to be full, and requeued threads are woken instead. At worst that wakes a
    /// thread needlessly, which futex(2) allows.
    pub fn futex(&mut self, [address, operation, value, timeout, _, last]: [u64; 6]) -> Outcome {
        const WAIT: u64 = 0;
        const WAKE: u64 = 1;
        const REQUEUE: u64 = 3;
        const CMP_REQUEUE: u64 = 4;
        const WAIT_BITSET: u64 = 9;
        const WAKE_BITSET: u64 = 10;
        let (is_private, is_realtime) = (operation & 128 != 0, operation & 256 != 0);
        let (channel, value) = (self.futex_at(address, is_private), value as u32);
        let timeout = match operation & 127 {
            WAKE => return Ok(self.wake(channel, value.into())),
            WAKE_BITSET if last as u32 == u32::MAX => return Ok(self.wake(channel, value.into())),
            CMP_REQUEUE if user::read::<u32>(address) != last as u32 => return Err(EAGAIN.into()),
            WAKE_BITSET | REQUEUE | CMP_REQUEUE => return Ok(self.wake(channel, u64::MAX)),
            WAIT => timespec(timeout),
            WAIT_BITSET if is_realtime => self.until(CLOCK_REALTIME, timeout),
            WAIT_BITSET => self.until(CLOCK_MONOTONIC, timeout),
            5 => self.unsupported("serve FUTEX_WAKE_OP".into()),
            _ => return self.refuse("use futexes with priority inheritance", ENOSYS),
        };
        if self.threads.call().is_woken {
            Ok(0)
        } else if user::read::<u32>(address) != value {
            Err(EAGAIN.into())
        } else if operation & 127 == WAIT && self.space.is_go {
            // Go's runtime repeats the call by itself.
            self.wait(channel, timeout)
        } else {
            self.wait_restartably(channel, timeout)
        }
    }
}
