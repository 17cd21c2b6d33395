//! Timers: `alarm`, `setitimer`, `timer_create` and `timerfd_create`. All run on the monotonic
//! clock, so one that is set to a time of the wall clock does not follow a later jump of it.

use alloc::vec::Vec;

use super::clock::{CLOCK_MONOTONIC, Clock, SECOND, TimeFormat};
use super::signals::Signal;
use crate::abi::*;
use crate::buffers::Buffers;
use crate::machine::user;
use crate::outcome::{DescriptionId, Outcome, done};
use crate::protocol::NEVER;

pub const TIMER_ABSTIME: u64 = 1;
const ITIMER_REAL: u32 = 0;
const ITIMER_PROF: u32 = 2;
const SI_TIMER: i32 = -2;
const SIGEV_NONE: u32 = 1;
const SIGEV_THREAD_ID: u32 = 4;

/// Names a timer. A process is given by its index.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum TimerId {
    /// ITIMER_REAL, ITIMER_VIRTUAL or ITIMER_PROF of a process.
    Interval(usize, u32),
    Posix(usize, u32),
    File(DescriptionId),
}

/// The action for a timer that has expired.
#[derive(Clone, Copy)]
pub enum Expiry {
    /// A timerfd can be read.
    Readable(DescriptionId),
    /// A process gets a signal, or its thread with this ID does.
    Signal {
        process: usize,
        thread: Option<u32>,
        signal: Signal,
    },
    Silent,
}

/// A timer's state as a program sets and reads it, in nanoseconds.
#[derive(Clone, Copy)]
struct Setting {
    /// The time between two expirations, or 0 if the timer expires only once.
    interval: u64,
    /// The time until the next expiration, or 0 if the timer is disarmed.
    left: u64,
}

struct Timer {
    id: TimerId,
    clock_id: u64,
    expiry: Expiry,
    /// The monotonic time at which it expires next.
    deadline: u64,
    interval: u64,
    /// The expirations that were not read yet. Only those of a timerfd can be read.
    expirations: u64,
}

impl Timer {
    /// Counts the periods that have ended by `now`, and sets the next deadline.
    fn expire(&mut self, now: u64) -> Expiry {
        if let Some(missed) = (now - self.deadline).checked_div(self.interval) {
            let periods = missed + 1;
            self.expirations += periods;
            self.deadline = self.deadline.saturating_add(periods * self.interval);
        } else {
            // A timer without an interval expires once.
            self.expirations += 1;
            self.deadline = NEVER;
        }
        self.expiry
    }

    /// Applies the `new` setting, if one is given. Returns the old one.
    fn exchange(&mut self, now: u64, new: Option<Setting>) -> Setting {
        let left = if self.deadline == NEVER { 0 } else { self.deadline.saturating_sub(now) };
        let old = Setting { interval: self.interval, left };
        if let Some(Setting { interval, left }) = new {
            self.interval = interval;
            self.deadline = if left == 0 { NEVER } else { now.saturating_add(left) };
            self.expirations = 0;
        }
        old
    }
}

#[derive(Default)]
pub struct Timers(Vec<Timer>);

impl Timers {
    /// The monotonic time at which the next timer expires.
    pub fn deadline(&self) -> u64 {
        self.0.iter().map(|timer| timer.deadline).fold(NEVER, u64::min)
    }

    /// Expires one timer that is due. If several are due, it is the one that was created first.
    pub fn expire_next(&mut self, clock: &Clock) -> Option<Expiry> {
        let due = self.0.iter_mut().find(|timer| timer.deadline <= clock.monotonic())?;
        Some(due.expire(clock.monotonic()))
    }

    /// Sets a timer from the address `new`, and writes its previous setting to `old`. Either may be
    /// null. Interval timers use `itimerval`, and the others `itimerspec`.
    pub fn exchange(
        &mut self,
        clock: &Clock,
        id: TimerId,
        flags: u64,
        new: u64,
        old: u64,
    ) -> Outcome {
        let format =
            if let TimerId::Interval(..) = id { TimeFormat::Timeval } else { TimeFormat::Timespec };
        let index = self.find(id)?;
        // The structure has two times, each with its seconds and a fraction of a second.
        let given: Option<[[u64; 2]; 2]> = user::read_optional(new);
        if given.iter().flatten().any(|[_, fraction]| format.decode([0, *fraction]) >= SECOND) {
            return Err(EINVAL.into());
        }
        let mut setting = given.map(|[interval, left]| Setting {
            interval: format.decode(interval),
            left: format.decode(left),
        });
        // An absolute time becomes a relative one of at least 1 ns, because 0 would disarm the
        // timer.
        if flags & TIMER_ABSTIME != 0
            && let Some(Setting { left: time @ (1..), .. }) = &mut setting
        {
            *time = time.saturating_sub(clock.reading(self.0[index].clock_id)).max(1);
        }
        let Setting { interval, left } = self.0[index].exchange(clock.monotonic(), setting);
        done(user::write_optional(old, [interval, left].map(|span| format.encode(span))))
    }

    pub fn setitimer(
        &mut self,
        clock: &Clock,
        process: usize,
        which: u32,
        new: u64,
        old: u64,
    ) -> Outcome {
        let id = self.interval_timer(process, which);
        self.exchange(clock, id, 0, new, old)
    }

    pub fn alarm(&mut self, clock: &Clock, process: usize, seconds: u32) -> Outcome {
        let id = self.interval_timer(process, ITIMER_REAL);
        let index = self.find(id)?;
        let once = Setting { interval: 0, left: u64::from(seconds) * SECOND };
        let left = self.0[index].exchange(clock.monotonic(), Some(once)).left;
        // Linux rounds to the nearest second, but never reports 0 for an alarm that was pending.
        Ok(((left + SECOND / 2) / SECOND).max(left.min(1)))
    }

    /// Serves `timer_create`. Every kind of notification other than SIGEV_NONE and SIGEV_THREAD_ID
    /// counts as SIGEV_SIGNAL. Unlike Linux, this validates neither the clock nor the thread.
    pub fn timer_create(&mut self, process: usize, clock_id: u64, event: u64, to: u64) -> Outcome {
        let id = |number| TimerId::Posix(process, number);
        let free = (0..u32::MAX).find(|number| self.find(id(*number)).is_err()).ok_or(EAGAIN)?;
        // These are the fields of a `struct sigevent`, or their defaults.
        let (value, [number, how, thread]) = match event {
            0 => (free.into(), [SIGALRM as u32, 0, 0]),
            _ => (user::read(event), user::read(event + 8)),
        };
        if how != SIGEV_NONE && !(1..=SIGRTMAX).contains(&number.into()) {
            return Err(EINVAL.into());
        }
        let signal = Signal { number: number.into(), code: SI_TIMER, fields: [free.into(), value] };
        let thread = (how == SIGEV_THREAD_ID).then_some(thread);
        // Computing takes no time, so a timer on a CPU-time clock (2, 3 or a negative ID) sends no
        // signal.
        let is_silent = how == SIGEV_NONE || matches!(clock_id as i32, ..0 | 2 | 3);
        let expiry =
            if is_silent { Expiry::Silent } else { Expiry::Signal { process, thread, signal } };
        self.add(id(free), clock_id, expiry);
        done(user::write(to, free))
    }

    pub fn timer_delete(&mut self, id: TimerId) -> Outcome {
        self.0.remove(self.find(id)?);
        Ok(0)
    }

    pub fn open_timerfd(&mut self, id: DescriptionId, clock_id: u64) {
        self.add(TimerId::File(id), clock_id, Expiry::Readable(id));
    }

    pub fn has_expirations(&self, id: DescriptionId) -> bool {
        self.0.iter().any(|timer| timer.id == TimerId::File(id) && timer.expirations > 0)
    }

    pub fn read_timerfd(&mut self, id: DescriptionId, to: Buffers) -> Outcome {
        let index = self.find(TimerId::File(id))?;
        match core::mem::take(&mut self.0[index].expirations) {
            0 => Err(EAGAIN.into()),
            count => Ok(to.scatter(0, &count.to_le_bytes())),
        }
    }

    pub fn close_timerfd(&mut self, id: DescriptionId) {
        self.0.retain(|timer| timer.id != TimerId::File(id));
    }

    /// As on Linux, `execve` deletes a process's POSIX timers, and keeps its interval timers.
    pub fn remove_at_exec(&mut self, process: usize) {
        self.0.retain(|timer| !matches!(timer.id, TimerId::Posix(owner, _) if owner == process));
    }

    pub fn remove_at_exit(&mut self, process: usize) {
        self.remove_at_exec(process);
        self.0.retain(|timer| !matches!(timer.id, TimerId::Interval(owner, _) if owner == process));
    }

    fn add(&mut self, id: TimerId, clock_id: u64, expiry: Expiry) {
        self.0.push(Timer { id, clock_id, expiry, deadline: NEVER, interval: 0, expirations: 0 });
    }

    fn find(&self, id: TimerId) -> Outcome<usize> {
        Ok(self.0.iter().position(|timer| timer.id == id).ok_or(EINVAL)?)
    }

    /// Returns the ID of an interval timer, which is created on first use. Only ITIMER_REAL
    /// sends a signal, because the other two count CPU time. For any other value of `which`, no
    /// timer has the ID, so its use fails with EINVAL.
    fn interval_timer(&mut self, process: usize, which: u32) -> TimerId {
        let id = TimerId::Interval(process, which);
        if which <= ITIMER_PROF && self.find(id).is_err() {
            let signal = Signal::of_kernel(SIGALRM);
            let expiry = match which {
                ITIMER_REAL => Expiry::Signal { process, thread: None, signal },
                _ => Expiry::Silent,
            };
            self.add(id, CLOCK_MONOTONIC, expiry);
        }
        id
    }
}
