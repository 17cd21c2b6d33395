//! The deterministic scheduler of the program's threads.
//!
//! Computation takes no virtual time unless `compute` charges for it. But each kernel entry takes a
//! little, so that polling loops end. When a thread blocks, or after a random number of entries, a
//! random runnable thread runs next. When no thread is runnable, virtual time jumps ahead.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use crate::abi::{EINTR, ETIMEDOUT, SIGSEGV, SIGTRAP, sys};
use crate::breakpoints::Hit;
use crate::calls::{DescriptionId, ERESTART, Futex, PROCESS, ThreadSignals};
use crate::machine::entry::{Cause, Next};
use crate::machine::frame::Frame;
use crate::machine::frame::register::{R8, R9, R10, R11, RAX, RBX, RCX, RDI, RDX, RIP, RSI, RSP};
use crate::machine::{cpu, patch, user};
use crate::protocol::{Call, NEVER, Reply};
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
    Futex(Futex),
    /// A change of an open file.
    Description(DescriptionId),
    /// A change of any.
    Poll,
    /// The release of a file's lock.
    Lock,
    /// A change of some child process.
    Child,
    /// The child of a `vfork` gives the address space back. No signal interrupts this.
    Vfork,
    /// The world's answer. No signal interrupts this either.
    Answer,
}

/// A call that has not returned yet.
#[derive(Default)]
pub struct Pending {
    pub number: u64,
    pub arguments: [u64; 6],
    /// It came by the vDSO, where no signal handler of Go may run.
    is_clock: bool,
    /// The monotonic time at which it times out, once it has waited.
    deadline: Option<u64>,
    /// Its channel has woken it.
    pub is_woken: bool,
    pub reply: Option<Box<Reply>>,
    /// How far it has come: mostly the bytes that it has moved.
    pub progress: u64,
    /// The description that it works on, which stays open even if its descriptor is closed.
    pub held: Option<DescriptionId>,
    /// Of `sendfile`: the address of its buffer, and how many bytes it has read into that.
    pub staged: (u64, u64),
    /// Where symbolic links have led its path.
    pub path: Option<String>,
}

impl Pending {
    /// The call with this number, and the arguments in these registers.
    pub fn new(number: u64, registers: &[u64; 18]) -> Pending {
        let arguments = [RDI, RSI, RDX, R10, R8, R9].map(|it| registers[it]);
        Pending { number, arguments, ..Pending::default() }
    }
}

#[derive(Default)]
pub struct Thread {
    pub id: u32,
    /// The index of its process.
    pub process: usize,
    /// A signal has stopped its process.
    pub is_stopped: bool,
    /// What `PR_SET_NAME` has set.
    pub name: Option<[u8; 16]>,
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

    pub fn spawn(&mut self, process: usize, frame: Frame, ready: u64) -> &mut Thread {
        let id = PROCESS + self.spawned;
        self.spawned += 1;
        self.all.push_mut(Thread {
            id,
            process,
            frame: Box::new(frame),
            ready,
            deadline: NEVER,
            ..Thread::default()
        })
    }

    /// Has the scheduler choose again before any thread goes on.
    pub fn preempt(&mut self) {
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
    /// Mends a fault that the guest kernel has caused. Returns `None` if the run must not show it.
    fn screen(&mut self, cause: Cause) -> Option<Cause> {
        let at = self.threads.current().frame.general[RIP];
        match cause {
            Cause::Fault { signal: SIGSEGV, address, .. } if self.is_watch_fault(at, address) => {
                None
            }
            Cause::Fault { signal: SIGTRAP, .. } => {
                let address = at - 1;
                let Some(hit) = self.breakpoints.hit(address) else { return Some(cause) };
                self.threads.current().frame.general[RIP] = address;
                if let Hit::Stall = hit {
                    return Some(Cause::Breakpoint);
                }
                self.tell(&Call::Covered { address });
                None
            }
            _ => Some(cause),
        }
    }

    /// Takes an entry of the current thread.
    pub fn entered(&mut self, cause: Cause) -> Next {
        const SI_KERNEL: u64 = 0x80;
        let Some(mut cause) = self.screen(cause) else {
            return Next::Thread(&mut *self.threads.current().frame);
        };
        self.breakpoints.wake(self.clock.now);
        let thread = self.threads.current();
        let registers = &mut thread.frame.general;
        let is_privileged = matches!(cause, Cause::Fault { signal: SIGSEGV, code: SI_KERNEL, .. });
        let instruction = if is_privileged { user::load_or_zero(registers[RIP]) } else { 0 };
        if let [patch::HLT, 0x05, ..] = instruction.to_le_bytes() {
            registers[RIP] += 2;
            cause = Cause::TrappedCall;
        }
        self.clock.now += ENTRY_NS;
        match cause {
            Cause::Call | Cause::TrappedCall => {
                if matches!(cause, Cause::TrappedCall) && !self.program.always_traps {
                    registers[RIP] = self.space.patches.system_call(registers[RIP], registers[RAX]);
                }
                // `syscall` clobbers them, and a patch must not show.
                (registers[RCX], registers[R11]) = (0, 0);
                thread.call = Some(Pending::new(registers[RAX], registers));
                self.clock.now += CALL_NS - ENTRY_NS;
                self.stall_at_call();
            }
            Cause::Clock => {
                thread.call =
                    Some(Pending { is_clock: true, ..Pending::new(sys::CLOCK_GETTIME, registers) });
                self.stall_at_call();
            }
            Cause::Hook => self.stall_at_function(),
            Cause::Breakpoint => self.stall_at_breakpoint(),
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
                let [a, b, c, d] =
                    cpu::cpuid(registers[RAX] as u32, self.cpu.features, !self.program.is_minimal);
                (2, &[a, d, c, b].map(u64::from))
            }
            _ => return false,
        };
        [RAX, RDX, RCX, RBX].into_iter().zip(results).for_each(|(at, it)| registers[at] = *it);
        registers[RIP] += length;
        true
    }

    /// Serves threads until one can go back to its program, or is in another address space.
    pub fn run(&mut self) -> Next {
        loop {
            if self.clock.now >= self.clock.horizon {
                self.end_turn(self.clock.now, NEVER);
            }
            self.fire_timers();
            while core::mem::take(&mut self.has_dying) {
                self.end_dying_processes();
            }
            if self.threads.slice == 0 && !self.choose() {
                continue;
            } else if self.space.index != self.process.space {
                self.space.index = self.process.space;
                return Next::Space(self.space.host);
            } else if core::mem::take(&mut self.has_idle_spaces) {
                self.free_idle_spaces();
            }
            if self.serve() && self.threads.slice > 0 {
                let thread = self.threads.current();
                self.cpu.set_thread_pointer(thread.thread_pointer);
                return Next::Thread(&mut *thread.frame);
            }
        }
    }

    /// Tries the current thread's call, if it is in one. Returns whether it has returned.
    fn serve(&mut self) -> bool {
        let Some(call) = &self.threads.current().call else { return true };
        let (number, arguments, is_clock) = (call.number, call.arguments, call.is_clock);
        let outcome = match is_clock {
            true => self.clock_gettime(arguments[0], arguments[1]),
            false => self.system_call(number, arguments),
        };
        let (result, restart) = match outcome {
            Ok(value) => (value, None),
            Err(Stop::Errno(ERESTART)) => (i64::from(-EINTR.0) as u64, Some(number)),
            Err(Stop::Errno(errno)) => (i64::from(-errno.0) as u64, None),
            Err(Stop::Blocked) => return false,
        };
        self.end_call(self.threads.current);
        let thread = self.threads.current();
        thread.frame.general[RAX] = result;
        thread.owed += self.cores.cost_of_result(number, result);
        let who = number << 32 | u64::from(thread.id);
        self.hash = mix(mix(self.hash, who ^ result), self.clock.now ^ thread.frame.general[RSP]);
        if !(is_clock && self.space.is_go) {
            self.deliver_signals(restart);
        }
        true
    }

    fn end_call(&mut self, index: usize) {
        let thread = &mut self.threads.all[index];
        let (id, held) = (thread.id, thread.call.as_ref().and_then(|it| it.held));
        (thread.call, thread.channel) = (None, Channel::None);
        if let Some(held) = held {
            self.unlock_offset(held, id);
            self.release(held);
        }
    }

    /// Removes some threads, whatever they are doing. Afterwards there is no current thread.
    pub fn remove_threads(&mut self, is_meant: impl Fn(&Thread) -> bool) {
        while let Some(index) = self.threads.all.iter().position(&is_meant) {
            self.end_call(index);
            self.threads.all.remove(index);
        }
        self.threads.preempt();
    }

    /// Makes a random runnable thread the current one. If there is none, waits and returns false.
    fn choose(&mut self) -> bool {
        let (now, monotonic) = (self.clock.now, self.clock.monotonic());
        let all = || self.threads.all.iter().enumerate().filter(|(_, it)| !it.is_stopped);
        let runnable = || all().filter(|(_, it)| it.ready <= now || it.deadline <= monotonic);
        if let count @ 1.. = runnable().count() {
            let chosen = runnable().nth(self.random.scheduler.below(count as u64) as usize);
            self.threads.current = chosen.expect("it was counted").0;
            self.threads.slice = 1 + self.random.scheduler.below(SLICE_MAX);
            let thread = self.threads.current();
            (thread.channel, thread.ready, thread.deadline) = (Channel::None, 0, NEVER);
            self.process.index = thread.process;
            return true;
        }
        let ready = all().map(|(_, it)| it.ready).fold(NEVER, u64::min);
        let of_timers = self.timers.iter().map(|it| it.deadline);
        let deadline = all().map(|(_, it)| it.deadline).chain(of_timers).fold(NEVER, u64::min);
        match ready.min(self.clock.when(deadline)) {
            next if next < self.clock.horizon => self.clock.now = next,
            _ => self.end_turn(ready, deadline.saturating_add(TICK_NS)),
        }
        false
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

    /// The same for a call that `SA_RESTART` restarts unless it has a timeout (signal(7)).
    pub fn wait_restartably<T>(&mut self, channel: Channel, timeout: Option<u64>) -> Outcome<T> {
        match self.wait(channel, timeout) {
            Err(Stop::Errno(EINTR)) if timeout.is_none() => Err(ERESTART.into()),
            outcome => outcome,
        }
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
