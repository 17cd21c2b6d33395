//! Timers: `alarm`, `setitimer`, `timer_create` and `timerfd_create`. All run on the monotonic
//! clock, so one that is set to a time of the wall clock does not follow a later jump of it.

use super::descriptors::{DescriptionId, Object};
use super::done;
use super::signals::Signal;
use super::time::{CLOCK_MONOTONIC, SECOND};
use crate::abi::*;
use crate::machine::user;
use crate::protocol::NEVER;
use crate::{Kernel, Outcome};

/// Names a timer. A process is given by its index.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum TimerId {
    /// ITIMER_REAL, ITIMER_VIRTUAL or ITIMER_PROF of a process.
    Interval(usize, u32),
    Posix(usize, u32),
    File(DescriptionId),
}

pub struct Timer {
    pub id: TimerId,
    clock: u64,
    /// What it sends, and the ID of the thread that gets it, if not any may.
    signal: Option<(Signal, Option<u32>)>,
    /// The monotonic time at which it expires next.
    pub deadline: u64,
    interval: u64,
}

impl Timer {
    pub fn belongs_to(&self, process: usize) -> bool {
        matches!(self.id, TimerId::Interval(it, _) | TimerId::Posix(it, _) if it == process)
    }

    pub fn survives_exec(&self, process: usize) -> bool {
        !matches!(self.id, TimerId::Posix(it, _) if it == process)
    }
}

impl Kernel {
    fn add_timer(&mut self, id: TimerId, clock: u64, signal: Option<(Signal, Option<u32>)>) {
        // Computing takes no time, so a timer of CPU time never expires.
        let signal = signal.filter(|_| !matches!(clock as i32, ..0 | 2 | 3));
        self.timers.push(Timer { id, clock, signal, deadline: NEVER, interval: 0 });
    }

    pub fn find_timer(&self, id: TimerId) -> Outcome<usize> {
        Ok(self.timers.iter().position(|it| it.id == id).ok_or(EINVAL)?)
    }

    pub fn fire_timers(&mut self) {
        for index in 0..self.timers.len() {
            let (timer, now) = (&mut self.timers[index], self.clock.monotonic());
            let Some(late) = now.checked_sub(timer.deadline) else { continue };
            let periods = late.checked_div(timer.interval).map(|it| it + 1);
            timer.deadline =
                periods.map_or(NEVER, |it| timer.deadline.saturating_add(it * timer.interval));
            match (timer.id, timer.signal) {
                (TimerId::File(id), _) => {
                    if let Object::Timer(count) = &mut self.descriptions[id].object {
                        *count += periods.unwrap_or(1);
                    }
                    self.changed(id);
                }
                (
                    TimerId::Interval(process, _) | TimerId::Posix(process, _),
                    Some((signal, to)),
                ) => {
                    let thread = self.threads.all.iter().position(|it| Some(it.id) == to);
                    self.raise(process, thread, signal);
                }
                (_, None) => {}
            }
        }
    }

    /// Sets a timer's interval and its time left, if they are given. Returns the old ones.
    fn swap_timer(&mut self, index: usize, new: Option<[u64; 2]>) -> [u64; 2] {
        let (timer, now) = (&mut self.timers[index], self.clock.monotonic());
        let left = if timer.deadline == NEVER { 0 } else { timer.deadline.saturating_sub(now) };
        let old = [timer.interval, left];
        if let Some([interval, left]) = new {
            timer.interval = interval;
            timer.deadline = if left == 0 { NEVER } else { now.saturating_add(left) };
            if let TimerId::File(id) = timer.id {
                self.descriptions[id].object = Object::Timer(0);
            }
        }
        old
    }

    /// Reads and writes an `itimerspec`, or an `itimerval`. Either pointer may be null.
    pub fn set_timer(&mut self, id: TimerId, flags: u64, new: u64, old: u64) -> Outcome {
        let unit = if let TimerId::Interval(..) = id { 1_000 } else { 1 };
        let index = self.find_timer(id)?;
        let given: Option<[[u64; 2]; 2]> = (new != 0).then(|| user::read(new));
        if given.iter().flatten().any(|[_, part]| *part >= SECOND / unit) {
            return Err(EINVAL.into());
        }
        let nanos =
            |[seconds, part]: [u64; 2]| seconds.saturating_mul(SECOND).saturating_add(part * unit);
        let mut given = given.map(|it| it.map(nanos));
        if let Some([_, time @ (1..)]) = given.as_mut().filter(|_| flags & 1 != 0) {
            *time = time.saturating_sub(self.reading(self.timers[index].clock)).max(1);
        }
        let before = self.swap_timer(index, given);
        done(user::write_optional(old, before.map(|it| [it / SECOND, it % SECOND / unit])))
    }

    fn interval_timer(&mut self, which: u32) -> TimerId {
        let id = TimerId::Interval(self.process.index, which);
        if which < 3 && self.find_timer(id).is_err() {
            let signal = (which == 0).then_some((Signal::of_kernel(SIGALRM), None));
            self.add_timer(id, CLOCK_MONOTONIC, signal);
        }
        id
    }

    pub fn setitimer(&mut self, which: u64, new: u64, old: u64) -> Outcome {
        let id = self.interval_timer(which as u32);
        self.set_timer(id, 0, new, old)
    }

    pub fn alarm(&mut self, seconds: u32) -> Outcome {
        let id = self.interval_timer(0);
        let [_, left] =
            self.swap_timer(self.find_timer(id)?, Some([0, u64::from(seconds) * SECOND]));
        Ok(((left + SECOND / 2) / SECOND).max(left.min(1)))
    }

    pub fn timer_create(&mut self, clock: u64, event: u64, to: u64) -> Outcome {
        let (si_timer, sigev_none, sigev_thread_id) = (-2, 1, 4);
        let id = |number| TimerId::Posix(self.process.index, number);
        let free = (0..u32::MAX).find(|it| self.find_timer(id(*it)).is_err()).ok_or(EAGAIN)?;
        let (value, [number, how, thread]) = match event {
            0 => (free.into(), [SIGALRM as u32, 0, 0]),
            _ => (user::read(event), user::read(event + 8)),
        };
        if how != sigev_none && !(1..=64).contains(&number) {
            return Err(EINVAL.into());
        }
        let signal = Signal { number: number.into(), code: si_timer, fields: [free.into(), value] };
        let thread = (how == sigev_thread_id).then_some(thread);
        self.add_timer(id(free), clock, (how != sigev_none).then_some((signal, thread)));
        done(user::write(to, free))
    }

    pub fn timerfd_create(&mut self, clock: u64, flags: u64) -> Outcome {
        let descriptor = self.open_object(Object::Timer(0), flags | O_RDWR)?;
        self.add_timer(TimerId::File(self.find(descriptor)?), clock, None);
        Ok(descriptor)
    }
}
