//! Signals, as signal(7) describes them. A handler runs when a thread returns from a system call or
//! a clock read, or faults.

use alloc::vec::Vec;

use super::children::Change;
use super::descriptors::{Buffers, DescriptionId, Object};
use super::time::timespec;
use crate::abi::*;
use crate::machine::frame::DEFAULT_CONTROL;
use crate::machine::frame::register::{FLAGS, RAX, RDI, RDX, RIP, RSI, RSP};
use crate::machine::user;
use crate::scheduler::{Channel, Pending, Thread};
use crate::{Kernel, Outcome, Stop};

/// The error of a call that begins again after a handler with `SA_RESTART`. Otherwise it is EINTR.
pub const ERESTART: Errno = Errno(512);

const SIG_DFL: u64 = 0;
const SIG_IGN: u64 = 1;
const SS_DISABLE: u64 = 2;
const UNBLOCKABLE: u64 = bit(SIGKILL) | bit(SIGSTOP);

/// Offsets in what a handler finds on its stack, after its return address: a `ucontext_t`, a
/// `siginfo_t`, and the registers in the layout of `FXSAVE`.
const REGISTERS: u64 = 40;
const FPSTATE_POINTER: u64 = 224;
/// Reserved words, which hold the address and the number of a call that is to be restarted.
const RESTART: u64 = 232;
const MASK: u64 = 296;
const INFO: u64 = 304;
const FPSTATE: u64 = 432;
const MXCSR: u64 = FPSTATE + 24;
const XMM: u64 = FPSTATE + 160;
const CONTEXT_BYTES: u64 = FPSTATE + 512;

#[derive(Clone, Copy)]
pub struct Signal {
    pub number: u64,
    pub code: i32,
    /// The first two words of the union in `siginfo_t`.
    pub fields: [u64; 2],
}

impl Signal {
    pub const fn of_kernel(number: u64) -> Signal {
        Signal { number, code: 0x80, fields: [0; 2] }
    }

    /// As `siginfo_t`.
    pub fn info(self) -> [u64; 16] {
        let words = [self.number, (self.code as u32).into(), self.fields[0], self.fields[1]];
        core::array::from_fn(|at| words.get(at).copied().unwrap_or(0))
    }
}

#[derive(Clone)]
pub struct Signals {
    /// By number, as `struct sigaction`: handler, flags, restorer and mask.
    actions: [[u64; 4]; 65],
    /// Those that any thread may take.
    pub pending: Vec<Signal>,
}

impl Default for Signals {
    fn default() -> Signals {
        Signals { actions: [[0; 4]; 65], pending: Vec::new() }
    }
}

impl Signals {
    pub fn reset_handlers(&mut self) {
        self.actions =
            self.actions.map(|[it, ..]| [if it == SIG_IGN { it } else { SIG_DFL }, 0, 0, 0]);
    }

    /// Whether the process waits for its children, and whether it hears when they stop.
    pub fn interest_in_children(&self) -> (bool, bool) {
        let [handler, flags, ..] = self.actions[SIGCHLD as usize];
        (handler != SIG_IGN && flags & SA_NOCLDWAIT == 0, flags & SA_NOCLDSTOP == 0)
    }

    fn has_handler(&self, number: u64) -> bool {
        self.actions[number as usize][0] > SIG_IGN
    }
}

#[derive(Default)]
pub struct ThreadSignals {
    mask: u64,
    /// The mask to restore, during a call that has one of its own.
    saved_mask: Option<u64>,
    /// The signals for which it waits in `sigtimedwait`.
    awaited: u64,
    pending: Vec<Signal>,
    /// The start and the size of its alternate stack.
    stack: Option<(u64, u64)>,
}

impl ThreadSignals {
    pub fn inherited(&self, by_thread: bool) -> ThreadSignals {
        let stack = self.stack.filter(|_| !by_thread);
        ThreadSignals { mask: self.mask, stack, ..ThreadSignals::default() }
    }

    pub fn after_exec(&self) -> ThreadSignals {
        ThreadSignals { pending: self.pending.clone(), ..self.inherited(true) }
    }

    /// As `stack_t`, for a thread with this stack pointer.
    fn stack(&self, pointer: u64) -> [u64; 3] {
        let Some((start, size)) = self.stack else { return [0, SS_DISABLE, 0] };
        [start, (start..start + size).contains(&pointer).into(), size]
    }
}

const fn bit(signal: u64) -> u64 {
    1 << (signal - 1)
}

fn set_of(signals: &[Signal]) -> u64 {
    signals.iter().fold(0, |set, it| set | bit(it.number))
}

/// The calls that set signals up.
impl Kernel {
    pub fn sigaction(&mut self, signal: u64, new: u64, old: u64) -> Outcome {
        let signal = u64::from(signal as u32);
        if !(1..=64).contains(&signal) || new != 0 && bit(signal) & UNBLOCKABLE != 0 {
            return Err(EINVAL.into());
        }
        let before = self.process.signals.actions[signal as usize];
        if new != 0 {
            self.process.signals.actions[signal as usize] = user::read(new);
            while user::read::<u64>(new) == SIG_IGN && self.take_signal(bit(signal)).is_some() {}
        }
        user::write_optional(old, before);
        Ok(0)
    }

    pub fn sigprocmask(&mut self, how: u64, new: u64, old: u64) -> Outcome {
        let mask = &mut self.threads.current().signals.mask;
        let before = *mask;
        if new != 0 {
            let set = user::read::<u64>(new) & !UNBLOCKABLE;
            *mask = *[before | set, before & !set, set].get(how as u32 as usize).ok_or(EINVAL)?;
            // Another thread must take what this one was to take.
            let blocked = *mask & !before & set_of(&self.process.signals.pending);
            self.interrupt(self.process.index, None, blocked);
        }
        user::write_optional(old, before);
        Ok(0)
    }

    pub fn sigaltstack(&mut self, new: u64, old: u64) -> Outcome {
        let Thread { signals, frame, .. } = self.threads.current();
        let before = signals.stack(frame.general[RSP]);
        if new != 0 {
            let [start, flags, size]: [u64; 3] = user::read(new);
            signals.stack = (flags & SS_DISABLE == 0).then_some((start, size));
        }
        user::write_optional(old, before);
        Ok(0)
    }

    /// Uses the mask at this address, if any, until the current call returns.
    pub fn with_mask(&mut self, mask: u64) -> &mut Kernel {
        let signals = &mut self.threads.current().signals;
        if mask != 0 && signals.saved_mask.is_none() {
            signals.saved_mask = Some(signals.mask);
            signals.mask = user::read::<u64>(mask) & !UNBLOCKABLE;
        }
        self
    }

    pub fn sigtimedwait(&mut self, set: u64, to: u64, timeout: u64) -> Outcome {
        if let Some(signal) = self.take_signal(user::read(set)) {
            user::write_optional(to, signal.info());
            return Ok(signal.number);
        }
        self.threads.current().signals.awaited = user::read(set);
        match self.wait(Channel::Sleep, timespec(timeout)) {
            Err(Stop::Errno(ETIMEDOUT)) => Err(EAGAIN.into()),
            outcome => outcome,
        }
    }

    pub fn signalfd(&mut self, descriptor: u64, set: u64, flags: u64) -> Outcome {
        let object = Object::Signals { process: self.process.index, set: user::read(set) };
        if descriptor as i32 == -1 {
            return self.open_object(object, flags | O_RDWR);
        }
        let old @ Object::Signals { .. } = self.object(descriptor)? else {
            return Err(EINVAL.into());
        };
        *old = object;
        Ok(descriptor)
    }

    /// Reads one `signalfd_siginfo`.
    pub fn read_signal(&mut self, id: DescriptionId, set: u64, to: Buffers) -> Outcome {
        if to.length() < 128 {
            return Err(EINVAL.into());
        }
        let Some(Signal { number, code, fields: [sender, status] }) = self.take_signal(set) else {
            return self.await_change(id, 0, None);
        };
        let mut words = [0; 32];
        words[..5].copy_from_slice(&[number, 0, code as u64, sender, sender >> 32]);
        words[10..12].fill(status);
        Ok(to.scatter(0, words.map(|it| (it as u32).to_le_bytes()).as_flattened()))
    }

    /// The signals that wait for a process or any of its threads.
    pub fn pending_signals(&self, process: usize) -> u64 {
        let own = self.process.all.get(process).map_or(0, |it| set_of(&it.signals.pending));
        let threads = self.threads.all.iter().filter(|it| it.process == process);
        threads.fold(own, |set, it| set | set_of(&it.signals.pending))
    }
}

/// Sending signals.
impl Kernel {
    /// The signal that a call sends, with the `siginfo_t` at `info` if that is not null.
    fn outgoing(&self, number: u64, code: i32, info: u64) -> Outcome<Option<Signal>> {
        let (code, fields) = match info {
            0 => (code, [self.process.as_sender(), 0]),
            _ => (user::read::<u32>(info + 8) as i32, user::read(info + 16)),
        };
        match u64::from(number as u32) {
            0 => Ok(None),
            number @ 1..=64 => Ok(Some(Signal { number, code, fields })),
            _ => Err(EINVAL.into()),
        }
    }

    pub fn kill(&mut self, selector: u64, number: u64, info: u64) -> Outcome {
        let targets = self.select_processes(selector as i32);
        if let Some(signal) = self.outgoing(number, 0, info)? {
            targets.iter().for_each(|process| self.raise(*process, None, signal));
        }
        if targets.is_empty() { Err(ESRCH.into()) } else { Ok(0) }
    }

    pub fn kill_thread(&mut self, id: u64, number: u64, info: u64) -> Outcome {
        const SI_TKILL: i32 = -6;
        let thread = self.threads.all.iter().position(|it| it.id == id as u32).ok_or(ESRCH)?;
        match self.outgoing(number, SI_TKILL, info)? {
            // Go's request to preempt a goroutine is of no use where handlers run here. Goroutines
            // also yield at their next function call.
            Some(Signal { number: SIGURG, .. }) if self.space.is_go => {}
            Some(signal) => self.raise(self.threads.all[thread].process, Some(thread), signal),
            None => {}
        }
        Ok(0)
    }

    /// Fails a write that nobody can read.
    pub fn broken_pipe<T>(&mut self) -> Outcome<T> {
        let id = self.threads.current().id;
        self.kill_thread(id.into(), SIGPIPE, 0).and(Err(EPIPE.into()))
    }

    /// Signals all processes, as systemd does to stop a unit.
    pub fn signal_all(&mut self, number: u64) {
        for process in self.process.all.select(|_| true) {
            self.raise(process, None, Signal { number, code: 0, fields: [0; 2] });
        }
    }

    /// Sends a signal to a process, or to one of its threads. Both are given by their indices.
    pub fn raise(&mut self, process: usize, thread: Option<usize>, signal: Signal) {
        let number = signal.number;
        if self.process.all[process].end.is_some() {
            return;
        } else if number == SIGCONT {
            self.set_stopped(process, Change::Continued);
        }
        let is_open =
            self.receivers(process, thread).any(|(_, it)| it.signals.mask & bit(number) == 0);
        if is_open && !self.process.all[process].signals.has_handler(number) {
            return self.act_without_handler(process, number);
        }
        let pending = match thread {
            Some(index) => &mut self.threads.all[index].signals.pending,
            None => &mut self.process.all[process].signals.pending,
        };
        // Only real-time signals are queued.
        if number >= 32 || set_of(pending) & bit(number) == 0 {
            pending.push(signal);
        }
        self.interrupt(process, thread, bit(number));
        let readers = self.descriptions.select(|it| matches!(it.object, Object::Signals { .. }));
        readers.into_iter().for_each(|id| self.changed(id));
    }

    fn receivers(
        &self,
        process: usize,
        thread: Option<usize>,
    ) -> impl Iterator<Item = (usize, &Thread)> {
        let all = self.threads.all.iter().enumerate();
        all.filter(move |(at, it)| it.process == process && thread.is_none_or(|it| it == *at))
    }

    /// Wakes a thread that sleeps and can take one of these signals.
    fn interrupt(&mut self, process: usize, thread: Option<usize>, set: u64) {
        let sleeper = self.receivers(process, thread).find(|(_, it)| {
            (!it.signals.mask | it.signals.awaited) & set != 0
                && !matches!(it.channel, Channel::None | Channel::Answer | Channel::Vfork)
        });
        if let Some((index, _)) = sleeper {
            self.resume(index);
        }
    }

    fn act_without_handler(&mut self, process: usize, number: u64) {
        match number {
            _ if self.process.all[process].signals.actions[number as usize][0] == SIG_IGN => {}
            SIGCHLD | SIGCONT | SIGURG | SIGWINCH => {}
            SIGSTOP..=SIGTTOU => self.set_stopped(process, Change::Stopped(number)),
            _ => self.end_process(process, Change::Killed(number)),
        }
    }

    fn set_stopped(&mut self, process: usize, change: Change) {
        let stops = matches!(change, Change::Stopped(_));
        if self.receivers(process, None).any(|(_, it)| it.is_stopped != stops) {
            let threads = self.threads.all.iter_mut().filter(|it| it.process == process);
            threads.for_each(|it| it.is_stopped = stops);
            self.threads.preempt();
            self.tell_parent(process, change);
        }
    }
}

/// Taking signals, in the current thread.
impl Kernel {
    /// Takes the first pending signal with the lowest number in a set.
    fn take_signal(&mut self, set: u64) -> Option<Signal> {
        let queues =
            [&mut self.threads.current().signals.pending, &mut self.process.signals.pending];
        queues.into_iter().find_map(|queue| {
            let number = u64::from((set_of(queue) & set).trailing_zeros()) + 1;
            Some(queue.remove(queue.iter().position(|it| it.number == number)?))
        })
    }

    /// The next signal whose handler is to run. Those without a handler take effect on the way.
    fn next_signal(&mut self) -> Option<u64> {
        loop {
            let own = &self.threads.current().signals;
            let open = (set_of(&own.pending) | set_of(&self.process.signals.pending)) & !own.mask;
            let number = (open != 0).then(|| u64::from(open.trailing_zeros()) + 1)?;
            if self.process.signals.has_handler(number) {
                return Some(number);
            }
            self.take_signal(bit(number));
            self.act_without_handler(self.process.index, number);
        }
    }

    pub fn has_signal(&mut self) -> bool {
        self.next_signal().is_some()
    }

    /// Runs handlers at the end of a call. `restart` is its number, if it can be restarted.
    pub fn deliver_signals(&mut self, mut restart: Option<u64>) {
        self.threads.current().signals.awaited = 0;
        loop {
            if let Some(signal) = self.next_signal().and_then(|it| self.take_signal(bit(it))) {
                self.call_handler(signal, restart.take());
            } else if let Some(mask) = self.threads.current().signals.saved_mask.take() {
                self.threads.current().signals.mask = mask;
            } else {
                return;
            }
        }
    }

    /// An instruction has raised a signal, which cannot wait or be ignored.
    pub fn fault(&mut self, number: u64, code: u64, address: u64) {
        let is_masked = self.threads.current().signals.mask & bit(number) != 0;
        if is_masked || !self.process.signals.has_handler(number) {
            return self.end_process(self.process.index, Change::Killed(number));
        }
        self.call_handler(Signal { number, code: code as i32, fields: [address, 0] }, None);
    }

    fn call_handler(&mut self, signal: Signal, restart: Option<u64>) {
        let action = &mut self.process.signals.actions[signal.number as usize];
        let [handler, flags, restorer, mask] = *action;
        if flags & SA_RESETHAND != 0 {
            action[0] = SIG_DFL;
        }
        let Thread { frame, signals, .. } = self.threads.current();
        let stack = signals.stack(frame.general[RSP]);
        let top = match stack {
            [start, 0, size] if flags & SA_ONSTACK != 0 => start + size,
            // Below the red zone.
            _ => frame.general[RSP].wrapping_sub(128),
        };
        let context = top.wrapping_sub(CONTEXT_BYTES) / 16 * 16;
        if ![context.wrapping_sub(8), top.wrapping_sub(1)]
            .iter()
            .all(|at| self.space.memory.is_writable(*at))
        {
            return self.end_process(self.process.index, Change::Killed(SIGSEGV));
        }
        user::bytes(context, CONTEXT_BYTES).fill(0);
        user::write(context - 8, restorer);
        user::write(context + 16, stack);
        user::write(context + REGISTERS, frame.general);
        user::write(context + FPSTATE_POINTER, context + FPSTATE);
        if let Some(number) = restart.filter(|_| flags & SA_RESTART != 0) {
            user::write(context + RESTART, [frame.general[RIP], number]);
        }
        user::write(context + MASK, signals.saved_mask.take().unwrap_or(signals.mask));
        user::write(context + INFO, signal.info());
        user::write(context + FPSTATE, frame.control[1] as u16);
        user::write(context + MXCSR, frame.control[0] as u32);
        user::write(context + XMM, frame.xmm);
        let own = if flags & SA_NODEFER == 0 { bit(signal.number) } else { 0 };
        signals.mask |= (mask | own) & !UNBLOCKABLE;
        frame.control = DEFAULT_CONTROL;
        let registers = &mut frame.general;
        (registers[RDI], registers[RSI], registers[RDX]) = (signal.number, context + INFO, context);
        (registers[RAX], registers[RSP], registers[RIP]) = (0, context - 8, handler);
        // The direction flag.
        registers[FLAGS] &= !0x400;
    }

    pub fn sigreturn(&mut self) -> Outcome {
        let Thread { frame, signals, call, .. } = self.threads.current();
        let context = frame.general[RSP];
        frame.general = user::read(context + REGISTERS);
        frame.xmm = user::read(context + XMM);
        frame.control = [MXCSR, FPSTATE].map(|at| user::read::<u16>(context + at).into());
        signals.mask = user::read::<u64>(context + MASK) & !UNBLOCKABLE;
        let [at, number]: [u64; 2] = user::read(context + RESTART);
        if at != frame.general[RIP] {
            return Ok(frame.general[RAX]);
        }
        *call = Some(Pending::new(number, &frame.general));
        Err(Stop::Blocked)
    }
}
