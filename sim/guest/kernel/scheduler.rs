//! The deterministic scheduler of the program's threads.
//!
//! Computation takes no virtual time unless `compute` charges for it. But each kernel entry takes a
//! little, so that polling loops end. When a thread blocks, or after a random number of entries, a
//! random runnable thread runs next. When no thread is runnable, virtual time jumps ahead.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::abi::{EINTR, ETIMEDOUT, SIGSEGV, sys};
use crate::calls::{DescriptionId, PROCESS, ThreadSignals};
use crate::machine::entry::register::{R8, R9, R10, R11, RAX, RBX, RCX, RDI, RDX, RIP, RSI, RSP};
use crate::machine::entry::{Cause, Frame};
use crate::machine::{cpu, patch, user};
use crate::protocol::{NEVER, Reply};
use crate::random::mix;
use crate::{Kernel, Outcome, Stop};

/// The virtual time of a system call, and of any other entry.
const CALL_NS: u64 = 1_000;
const ENTRY_NS: u64 = 100;

/// A thread is preempted after at most this many entries.
const SLICE_MAX: u64 = 80;

/// A thread runs this long after it is woken: the least, and the spread.
const WAKE_UP_NS: (u64, u64) = (2_000, 28_000);

/// Linux's default timer slack.
const SLACK_NS: u64 = 50_000;

/// A timeout that no turn covers is late by this much at most, as under a kernel that ticks at
/// 1000 Hz. Go waits for each timer in up to four steps, which so share one turn.
const TICK_NS: u64 = 1_000_000;

/// What wakes a thread, besides its deadline.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Channel {
    #[default]
    None,
    /// Only a signal.
    Sleep,
    Futex(u64),
    /// A change of an open file.
    Description(DescriptionId),
    /// A change of any.
    Poll,
    /// The release of a file's lock.
    Lock,
    /// The world's answer.
    Answer,
}

/// A call that has not returned yet.
#[derive(Default)]
pub struct Pending {
    pub number: u64,
    pub arguments: [u64; 6],
    /// It came by the vDSO, where no signal handler may run.
    is_clock: bool,
    /// The monotonic time at which it times out, once it has waited.
    deadline: Option<u64>,
    /// Its channel has woken it.
    pub is_woken: bool,
    pub reply: Option<Reply>,
}

#[derive(Default)]
pub struct Thread {
    pub id: u32,
    /// Boxed, because `machine::entry` keeps the address.
    pub frame: Box<Frame>,
    pub thread_pointer: u64,
    /// The futex that is cleared when it exits.
    pub exit_futex: u64,
    pub signals: ThreadSignals,
    pub call: Option<Pending>,
    pub channel: Channel,
    /// The nanoseconds of computing for which it has yet to be charged.
    pub owed: u64,
    /// It can run from this virtual time on, or from the monotonic time `deadline`.
    ready: u64,
    deadline: u64,
}

#[derive(Default)]
pub struct Threads {
    pub all: Vec<Thread>,
    /// The index of the thread that runs.
    current: usize,
    /// The entries that are left to it; at 0, another is chosen.
    slice: u64,
    spawned: u32,
}

impl Threads {
    pub fn current(&mut self) -> &mut Thread {
        &mut self.all[self.current]
    }

    /// The call that the current thread is in.
    pub fn call(&mut self) -> &mut Pending {
        self.current().call.as_mut().expect("the thread is in a call")
    }

    pub fn spawn(&mut self, frame: Frame, ready: u64) -> &mut Thread {
        let id = PROCESS + self.spawned;
        self.spawned += 1;
        self.all.push_mut(Thread {
            id,
            frame: Box::new(frame),
            ready,
            deadline: NEVER,
            ..Thread::default()
        })
    }

    pub fn remove_current(&mut self) {
        self.all.remove(self.current);
        self.slice = 0;
    }

    /// Keeps the current thread from running before a virtual time.
    pub fn delay(&mut self, until: u64) {
        (self.current().ready, self.slice) = (until, 0);
    }

    /// The same, unless it is kept for longer already.
    pub fn delay_to_at_least(&mut self, until: u64) {
        let ready = self.current().ready;
        self.delay(until.max(ready));
    }
}

impl Kernel {
    /// Takes an entry of the current thread. Returns the registers of the thread that goes on.
    pub fn entered(&mut self, mut cause: Cause) -> &mut Frame {
        const SI_KERNEL: u64 = 0x80;
        let thread = self.threads.current();
        let registers = &mut thread.frame.general;
        let is_privileged = matches!(cause, Cause::Fault { signal: SIGSEGV, code: SI_KERNEL, .. });
        let instruction = if is_privileged { user::load_or_zero(registers[RIP]) } else { 0 };
        if let [patch::HLT, 0x05, ..] = instruction.to_le_bytes() {
            registers[RIP] += 2;
            cause = Cause::TrappedCall;
        }
        let arguments = [RDI, RSI, RDX, R10, R8, R9].map(|it| registers[it]);
        let call =
            |number, is_clock| Some(Pending { number, arguments, is_clock, ..Pending::default() });
        self.clock.now += ENTRY_NS;
        match cause {
            Cause::Call | Cause::TrappedCall => {
                if matches!(cause, Cause::TrappedCall) && !self.program.always_traps {
                    registers[RIP] = self.patches.system_call(registers[RIP], registers[RAX]);
                }
                // `syscall` clobbers them, and a patch must not show.
                (registers[RCX], registers[R11]) = (0, 0);
                thread.call = call(registers[RAX], false);
                self.clock.now += CALL_NS - ENTRY_NS;
                self.stall_at_call();
            }
            Cause::Clock => {
                thread.call = call(sys::CLOCK_GETTIME, true);
                self.stall_at_call();
            }
            Cause::Hook => self.stall_at_function(),
            Cause::Counted => {}
            Cause::Fault { signal, code, address } => {
                if !self.emulate_instruction(instruction) {
                    self.fault(signal, code, address);
                }
            }
        }
        self.charge(matches!(cause, Cause::Call | Cause::TrappedCall));
        self.threads.slice = self.threads.slice.saturating_sub(1);
        self.run()
    }

    /// Executes `RDTSC`, `RDTSCP` or `CPUID`, if that is what has faulted.
    fn emulate_instruction(&mut self, instruction: u64) -> bool {
        let registers = &mut self.threads.current().frame.general;
        // A counter of 1 GHz, which has run for a time that depends on the seed.
        let ticks = self.clock.monotonic() + self.random.ticks_at_boot;
        let (low, high) = (ticks & 0xffff_ffff, ticks >> 32);
        let (length, results): (u64, &[u64]) = match instruction.to_le_bytes() {
            [0x0f | patch::HLT, 0x31, ..] => (2, &[low, high]),
            [0x0f | patch::HLT, 0x01, 0xf9, ..] => (3, &[low, high, 0]),
            [0x0f | patch::HLT, 0xa2, ..] => {
                let [a, b, c, d] = cpu::cpuid(registers[RAX] as u32, self.cpu.features);
                (2, &[a, d, c, b].map(u64::from))
            }
            _ => return false,
        };
        [RAX, RDX, RCX, RBX].into_iter().zip(results).for_each(|(at, it)| registers[at] = *it);
        registers[RIP] += length;
        true
    }

    /// Serves threads until one can go back to the program, and returns its registers.
    pub fn run(&mut self) -> &mut Frame {
        loop {
            if self.clock.now >= self.clock.horizon {
                self.end_turn(self.clock.now, NEVER);
            }
            if self.threads.slice == 0 {
                self.choose();
            }
            let Some(call) = &self.threads.current().call else { break };
            let (number, arguments, is_clock) = (call.number, call.arguments, call.is_clock);
            let outcome = match is_clock {
                true => self.clock_gettime(arguments[0], arguments[1]),
                false => self.system_call(number, arguments),
            };
            let result = match outcome {
                Ok(value) => value,
                Err(Stop::Errno(errno)) => i64::from(-errno.0) as u64,
                Err(Stop::Blocked) => continue,
            };
            let thread = self.threads.current();
            (thread.call, thread.frame.general[RAX]) = (None, result);
            thread.owed += self.cores.cost_of_result(number, result);
            let who = number << 32 | u64::from(thread.id);
            self.hash =
                mix(mix(self.hash, who ^ result), self.clock.now ^ thread.frame.general[RSP]);
            if !is_clock {
                self.deliver_signal();
            }
            break;
        }
        let thread = self.threads.current();
        self.cpu.set_thread_pointer(thread.thread_pointer);
        &mut thread.frame
    }

    /// Makes a random runnable thread the current one, after waiting for one if need be.
    fn choose(&mut self) {
        loop {
            let (now, monotonic) = (self.clock.now, self.clock.monotonic());
            let all = &self.threads.all;
            let runnable = || {
                (0..all.len()).filter(|at| all[*at].ready <= now || all[*at].deadline <= monotonic)
            };
            if let count @ 1.. = runnable().count() {
                let chosen = runnable().nth(self.random.scheduler.below(count as u64) as usize);
                self.threads.current = chosen.expect("it was counted");
                self.threads.slice = 1 + self.random.scheduler.below(SLICE_MAX);
                let thread = self.threads.current();
                return (thread.channel, thread.ready, thread.deadline) = (Channel::None, 0, NEVER);
            }
            let earliest = |time: fn(&Thread) -> u64| all.iter().map(time).min().unwrap_or(NEVER);
            let (ready, deadline) = (earliest(|it| it.ready), earliest(|it| it.deadline));
            match ready.min(self.clock.when(deadline)) {
                next if next < self.clock.horizon => self.clock.now = next,
                _ => self.end_turn(ready, deadline.saturating_add(TICK_NS)),
            }
        }
    }

    /// Lets the current thread wait on a channel, whatever happens.
    pub fn block<T>(&mut self, channel: Channel) -> Outcome<T> {
        self.threads.delay(NEVER);
        self.threads.current().channel = channel;
        Err(Stop::Blocked)
    }

    /// Lets it wait until its call has taken `timeout`, or a signal has come.
    pub fn wait<T>(&mut self, channel: Channel, timeout: Option<u64>) -> Outcome<T> {
        let monotonic = self.clock.monotonic();
        let deadline = *self.threads.call().deadline.get_or_insert(match timeout {
            Some(0) => monotonic,
            _ => timeout.map_or(NEVER, |it| it.saturating_add(monotonic + SLACK_NS)),
        });
        if deadline <= monotonic {
            return Err(ETIMEDOUT.into());
        } else if self.has_signal() {
            return Err(EINTR.into());
        }
        self.threads.current().deadline = deadline;
        self.block(channel)
    }

    /// How long the current call, which has waited, would have gone on waiting.
    pub fn time_left(&mut self) -> u64 {
        self.threads.call().deadline.unwrap_or(0).saturating_sub(self.clock.monotonic())
    }

    /// Wakes up to `limit` threads that wait on a channel, and returns their number.
    pub fn wake(&mut self, channel: Channel, limit: u64) -> u64 {
        let mut count = 0;
        for index in 0..self.threads.all.len() {
            if count < limit && self.threads.all[index].channel == channel {
                self.resume(index).is_woken = true;
                count += 1;
            }
        }
        count
    }

    /// Lets a waiting thread try its call again soon.
    pub fn resume(&mut self, index: usize) -> &mut Pending {
        let thread = &mut self.threads.all[index];
        thread.ready = self.clock.now + WAKE_UP_NS.0 + self.random.scheduler.below(WAKE_UP_NS.1);
        thread.channel = Channel::None;
        thread.call.as_mut().expect("a thread waits in a call")
    }
}
