//! The deterministic scheduler of the program's threads.
//!
//! Computation takes no virtual time unless `cores` charges for it. But each kernel entry takes a
//! little, so that polling loops end. When a thread blocks, or after a random number of entries, a
//! random runnable thread runs next. When no thread is runnable, virtual time jumps ahead.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use super::clock::Clock;
use super::locks::Lock;
use super::signals::ThreadSignals;
use crate::abi::{EINVAL, sys};
use crate::machine::cpu::ARCH_SET_FS;
use crate::machine::frame::Frame;
use crate::machine::frame::register::{R8, R9, R10, RAX, RDI, RDX, RSI};
use crate::machine::user;
use crate::outcome::{Channel, DescriptionId, Outcome, Stop, done, refuse};
use crate::protocol::{NEVER, Reply};
use crate::random::{Purpose, Stream};

/// The ID of the first process and of its first thread. etcd treats process 1 specially.
pub const FIRST_ID: u32 = 100;

/// A thread is preempted after at most this many entries.
const SLICE_MAX: u64 = 80;

/// A thread that is woken runs after `WAKE_UP_MIN_NS`, plus a random part of `WAKE_UP_SPREAD_NS`.
const WAKE_UP_MIN_NS: u64 = 2_000;
const WAKE_UP_SPREAD_NS: u64 = 28_000;

/// How long `sched_yield` takes. Like the slice and the wake-up times, it is a chosen value, and
/// changing it changes the run of every seed.
const YIELD_NS: u64 = 5_000;

/// Linux's default timer slack, which is added to each timeout other than 0.
const SLACK_NS: u64 = 50_000;

/// A timeout that expires between turns may be late by this much, as under a kernel that ticks at
/// 1000 Hz. Go waits for each timer in up to four steps, which then fit into one turn.
const TICK_NS: u64 = 1_000_000;

/// A call that has not returned yet.
#[derive(Default)]
pub struct Pending {
    pub number: u64,
    pub arguments: [u64; 6],
    /// Whether the call came through the vDSO, where no signal handler of Go may run.
    pub is_clock: bool,
    /// The monotonic time at which the call times out, once it has waited.
    deadline: Option<u64>,
    /// Whether the channel has woken the thread.
    pub is_woken: bool,
    /// The world's reply, which the next retry takes.
    pub reply: Option<Box<Reply>>,
    /// The number of bytes that the call has transferred so far. `clone` transfers none, and keeps
    /// its stage here instead (see `Kernel::clone_task`).
    pub progress: u64,
    /// The description that it works on, which stays open even if its descriptor is closed.
    pub held: Option<DescriptionId>,
    /// The address of the temporary buffer of `sendfile`, or 0.
    pub staging_buffer: u64,
    /// How many bytes `sendfile` has read into `staging_buffer`.
    pub staged_bytes: u64,
    /// The path in `/dev` or `/proc` to which the world has resolved the call's path.
    pub path: Option<String>,
    /// The lock for which the call waits.
    pub awaited_lock: Option<Box<Lock>>,
}

impl Pending {
    /// The call with this number, and the arguments in these registers.
    pub fn new(number: u64, registers: &[u64; 18]) -> Pending {
        let arguments = [RDI, RSI, RDX, R10, R8, R9].map(|register| registers[register]);
        Pending { number, arguments, ..Pending::default() }
    }

    pub fn clock_read(registers: &[u64; 18]) -> Pending {
        Pending { is_clock: true, ..Pending::new(sys::CLOCK_GETTIME, registers) }
    }
}

#[derive(Default)]
pub struct Thread {
    pub id: u32,
    /// The index of its process.
    pub process: usize,
    /// A signal has stopped its process.
    is_stopped: bool,
    /// The name that `PR_SET_NAME` has set.
    pub name: Option<[u8; 16]>,
    /// Boxed, because `machine::entry` keeps the address.
    pub frame: Box<Frame>,
    pub thread_pointer: u64,
    /// The address of the futex that is cleared when the thread exits, or 0.
    pub exit_futex: u64,
    pub signals: ThreadSignals,
    pub call: Option<Pending>,
    channel: Channel,
    /// The nanoseconds of computing for which it has yet to be charged.
    pub uncharged_ns: u64,
    /// The virtual time from which the thread can run.
    ready: u64,
    /// The monotonic time from which the thread can run, even if `ready` has not come.
    deadline: u64,
}

impl Thread {
    pub fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    pub fn set_tid_address(&mut self, futex: u64) -> Outcome {
        self.exit_futex = futex;
        Ok(self.id.into())
    }

    pub fn arch_prctl(&mut self, operation: u64, address: u64) -> Outcome {
        match operation {
            ARCH_SET_FS => done(self.thread_pointer = address),
            // ARCH_GET_FS
            0x1003 => done(user::write(address, self.thread_pointer)),
            // ARCH_SET_GS and ARCH_GET_GS
            0x1001 | 0x1004 => refuse("use the register `gs`", EINVAL),
            // The others are for features that the processor lacks.
            _ => Err(EINVAL.into()),
        }
    }

    pub fn sigaltstack(&mut self, new: u64, old: u64) -> Outcome {
        self.signals.sigaltstack(&self.frame, new, old)
    }

    /// Returns from a signal handler. If the interrupted call is restarted, it replaces this one.
    pub fn sigreturn(&mut self) -> Outcome {
        let Some(restarted) = self.signals.leave_handler(&mut self.frame) else {
            return Ok(self.frame.general[RAX]);
        };
        self.call = Some(Pending::new(restarted, &self.frame.general));
        // The thread stays runnable, so the kernel's loop goes on to try the restarted call.
        Err(Stop::Blocked)
    }
}

/// When the guest needs its next turn: at a virtual time, or at a monotonic one.
#[derive(Debug, PartialEq, Eq)]
pub struct NextTurn {
    pub ready: u64,
    pub deadline: u64,
}

#[derive(Default)]
pub struct Scheduler {
    clock: Clock,
    random: Stream,
    threads: Vec<Thread>,
    /// The index of the thread that runs.
    current: usize,
    /// How many more kernel entries the current thread may make. At 0, a thread is chosen again.
    slice: u64,
    spawned: u32,
}

/// The threads and their clock.
impl Scheduler {
    pub fn reseed(&mut self, seed: u64) {
        self.random = Stream::new(seed, Purpose::Scheduler);
    }

    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    pub fn clock_mut(&mut self) -> &mut Clock {
        &mut self.clock
    }

    pub fn now(&self) -> u64 {
        self.clock.now()
    }

    pub fn threads(&self) -> &[Thread] {
        &self.threads
    }

    pub fn thread_mut(&mut self, index: usize) -> &mut Thread {
        &mut self.threads[index]
    }

    pub fn threads_of(&self, process: usize) -> impl Iterator<Item = &Thread> {
        self.threads.iter().filter(move |thread| thread.process == process)
    }

    /// The index of the thread with this ID.
    pub fn find(&self, id: u32) -> Option<usize> {
        self.threads.iter().position(|thread| thread.id == id)
    }

    pub fn current_index(&self) -> usize {
        self.current
    }

    pub fn current(&mut self) -> &mut Thread {
        &mut self.threads[self.current]
    }

    /// The call that the current thread is in.
    pub fn call(&mut self) -> &mut Pending {
        self.current().call.as_mut().expect("the thread is in a call")
    }

    /// The ID that `spawn` gives out next.
    pub fn next_id(&self) -> u32 {
        FIRST_ID + self.spawned
    }

    /// Adds a thread to the process with this index. It can run from the virtual time `ready` on.
    pub fn spawn(&mut self, process: usize, frame: Frame, ready: u64) -> &mut Thread {
        let id = self.next_id();
        self.spawned += 1;
        self.threads.push(Thread {
            id,
            process,
            frame: Box::new(frame),
            ready,
            deadline: NEVER,
            ..Thread::default()
        });
        self.threads.last_mut().expect("it was just added")
    }

    /// Ends a thread's call, if it is in one. Returns the description that the call has held.
    pub fn end_call(&mut self, index: usize) -> Option<DescriptionId> {
        let thread = &mut self.threads[index];
        thread.channel = Channel::None;
        thread.call.take()?.held
    }

    /// Removes a thread, which shifts the indices of later ones. `current` must not be used again
    /// before `choose` has succeeded.
    pub fn remove(&mut self, index: usize) {
        self.threads.remove(index);
        self.preempt();
    }
}

/// Choosing the thread that runs.
impl Scheduler {
    pub fn count_entry(&mut self) {
        self.slice = self.slice.saturating_sub(1);
    }

    pub fn must_choose(&self) -> bool {
        self.slice == 0
    }

    /// Makes the scheduler choose again before any thread continues.
    pub fn preempt(&mut self) {
        self.slice = 0;
    }

    /// Makes a random runnable thread the current one, if there is any.
    pub fn choose(&mut self) -> Option<&Thread> {
        let now = self.clock.now();
        let monotonic = self.clock.monotonic();
        let mut runnable = self.threads.iter().enumerate().filter(|(_, thread)| {
            !thread.is_stopped && (thread.ready <= now || thread.deadline <= monotonic)
        });
        let count = runnable.clone().count();
        if count == 0 {
            return None;
        }
        let nth = self.random.below(count as u64) as usize;
        (self.current, _) = runnable.nth(nth).expect("it was counted");
        self.slice = 1 + self.random.below(SLICE_MAX);
        let thread = self.current();
        thread.channel = Channel::None;
        thread.ready = 0;
        thread.deadline = NEVER;
        Some(thread)
    }

    /// Advances time until a thread can run or a timer expires, and returns `None`. If that would
    /// be after this turn, it leaves the clock alone, and returns the time of the next turn.
    /// `timer_deadline` is the monotonic time of the first timer. No thread may be runnable.
    pub fn idle(&mut self, timer_deadline: u64) -> Option<NextTurn> {
        let waiting = || self.threads.iter().filter(|thread| !thread.is_stopped);
        let ready = waiting().map(|thread| thread.ready).fold(NEVER, u64::min);
        let deadline = waiting().map(|thread| thread.deadline).fold(timer_deadline, u64::min);
        if self.clock.skip_to(ready.min(self.clock.when(deadline))) {
            return None;
        }
        Some(NextTurn { ready, deadline: deadline.saturating_add(TICK_NS) })
    }

    /// Stops or continues the threads of a process. Returns whether that has changed anything.
    pub fn set_stopped(&mut self, process: usize, is_stopped: bool) -> bool {
        if self.threads_of(process).all(|thread| thread.is_stopped == is_stopped) {
            return false;
        }
        for thread in self.threads.iter_mut().filter(|thread| thread.process == process) {
            thread.is_stopped = is_stopped;
        }
        self.preempt();
        true
    }
}

/// Waiting and waking.
impl Scheduler {
    /// Keeps the current thread from running before a virtual time.
    pub fn delay(&mut self, until: u64) {
        self.current().ready = until;
        self.preempt();
    }

    /// Like `delay`, unless the thread is already delayed for longer.
    pub fn delay_to_at_least(&mut self, until: u64) {
        let ready = self.current().ready;
        self.delay(until.max(ready));
    }

    /// Has the current thread try its call again after some virtual time.
    pub fn retry_after(&mut self, span: u64) -> Outcome {
        self.delay(self.clock.now() + span);
        Err(Stop::Blocked)
    }

    pub fn sched_yield(&mut self) -> Outcome {
        // The first attempt delays the thread, and uses `is_woken` to make the retry return.
        if self.call().is_woken {
            return Ok(0);
        }
        self.call().is_woken = true;
        self.retry_after(YIELD_NS)
    }

    /// Blocks the current thread on a channel, without a timeout and without checking for signals.
    pub fn block<T>(&mut self, channel: Channel) -> Outcome<T> {
        self.delay(NEVER);
        self.current().channel = channel;
        Err(Stop::Blocked)
    }

    /// Like `block`, but only until a monotonic time.
    pub fn block_until(&mut self, channel: Channel, deadline: u64) -> Outcome {
        self.current().deadline = deadline;
        self.block(channel)
    }

    /// The monotonic time at which the current call times out, unless that has passed. The call's
    /// first wait fixes that time, and the `timeout` of later waits is ignored.
    pub fn deadline_of_call(&mut self, timeout: Option<u64>) -> Option<u64> {
        let monotonic = self.clock.monotonic();
        let deadline = *self.call().deadline.get_or_insert(match timeout {
            Some(0) => monotonic,
            Some(span) => span.saturating_add(monotonic + SLACK_NS),
            None => NEVER,
        });
        (deadline > monotonic).then_some(deadline)
    }

    /// How long the current call would have gone on waiting, or 0 if it has not waited.
    pub fn time_left(&mut self) -> u64 {
        self.call().deadline.unwrap_or(0).saturating_sub(self.clock.monotonic())
    }

    /// Wakes up to `limit` threads that wait on a channel, and returns their number.
    pub fn wake(&mut self, channel: Channel, limit: u64) -> u64 {
        let mut count = 0;
        for index in 0..self.threads.len() {
            if count < limit && self.threads[index].channel == channel {
                self.resume(index).is_woken = true;
                count += 1;
            }
        }
        count
    }

    pub fn wake_all(&mut self, channel: Channel) {
        self.wake(channel, u64::MAX);
    }

    /// Wakes the first matching thread that is in a wait which signals can interrupt.
    pub fn interrupt(&mut self, is_wanted: impl Fn(&Thread) -> bool) {
        let sleeper = self.threads.iter().position(|thread| {
            is_wanted(thread)
                && !matches!(thread.channel, Channel::None | Channel::Answer | Channel::Vfork)
        });
        if let Some(index) = sleeper {
            self.resume(index);
        }
    }

    /// Wakes the thread with this ID if it waits for the world's answer, and returns its call.
    pub fn resume_asker(&mut self, id: u32) -> Option<&mut Pending> {
        let index = self.find(id)?;
        (self.threads[index].channel == Channel::Answer).then(|| self.resume(index))
    }

    /// Lets a waiting thread try its call again soon.
    fn resume(&mut self, index: usize) -> &mut Pending {
        let thread = &mut self.threads[index];
        thread.ready = self.clock.now() + WAKE_UP_MIN_NS + self.random.below(WAKE_UP_SPREAD_NS);
        thread.channel = Channel::None;
        thread.call.as_mut().expect("a thread waits in a call")
    }
}
