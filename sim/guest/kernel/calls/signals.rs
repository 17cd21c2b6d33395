//! Signals. A handler runs when a thread returns from a system call, or faults.
//!
//! Sleeps, futexes and polls are interrupted with `EINTR`. Other calls are not, as if every handler
//! had `SA_RESTART`.

use crate::abi::{
    EINVAL, ESRCH, SA_NODEFER, SA_ONSTACK, SA_RESETHAND, SIGCHLD, SIGCONT, SIGURG, SIGWINCH,
};
use crate::machine::entry::register::{RAX, RDI, RDX, RIP, RSI, RSP};
use crate::machine::user;
use crate::scheduler::Channel;
use crate::{Kernel, Outcome};

const SIG_DFL: u64 = 0;
const SIG_IGN: u64 = 1;
const SS_DISABLE: u64 = 2;

/// Offsets in what a handler finds on its stack, after its return address: a `ucontext_t`, a
/// `siginfo_t`, and the registers in the layout of `FXSAVE`.
const REGISTERS: u64 = 40;
const FPSTATE_POINTER: u64 = 224;
const MASK: u64 = 296;
const INFO: u64 = 304;
const FPSTATE: u64 = 432;
const XMM: u64 = FPSTATE + 160;
const CONTEXT_BYTES: u64 = FPSTATE + 512;

pub struct Signals {
    /// By number less one, as `struct sigaction`: handler, flags, restorer and mask.
    actions: [[u64; 4]; 64],
    /// Those that any thread may take.
    pending: u64,
}

impl Default for Signals {
    fn default() -> Signals {
        Signals { actions: [[0; 4]; 64], pending: 0 }
    }
}

#[derive(Default)]
pub struct ThreadSignals {
    mask: u64,
    pending: u64,
    /// The start and the size of its alternate stack.
    stack: Option<(u64, u64)>,
}

impl ThreadSignals {
    pub fn inherited(&self) -> ThreadSignals {
        ThreadSignals { mask: self.mask, ..ThreadSignals::default() }
    }

    /// As `stack_t`.
    fn stack(&self) -> [u64; 3] {
        self.stack.map_or([0, SS_DISABLE, 0], |(start, size)| [start, 0, size])
    }
}

const fn bit(signal: u64) -> u64 {
    1 << (signal - 1)
}

impl Kernel {
    pub fn sigaction(&mut self, signal: u64, new: u64, old: u64) -> Outcome {
        let index = (signal as u32).wrapping_sub(1) as usize;
        let action = self.signals.actions.get_mut(index).ok_or(EINVAL)?;
        let before = *action;
        if new != 0 {
            *action = user::read(new);
        }
        user::write_optional(old, before);
        Ok(0)
    }

    pub fn sigprocmask(&mut self, how: u64, new: u64, old: u64) -> Outcome {
        let mask = &mut self.threads.current().signals.mask;
        let before = *mask;
        if new != 0 {
            let set: u64 = user::read(new);
            *mask = *[before | set, before & !set, set].get(how as u32 as usize).ok_or(EINVAL)?;
        }
        user::write_optional(old, before);
        Ok(0)
    }

    pub fn sigaltstack(&mut self, new: u64, old: u64) -> Outcome {
        let signals = &mut self.threads.current().signals;
        let before = signals.stack();
        if new != 0 {
            let [start, flags, size]: [u64; 3] = user::read(new);
            signals.stack = (flags & SS_DISABLE == 0).then_some((start, size));
        }
        user::write_optional(old, before);
        Ok(0)
    }

    pub fn kill(&mut self, process: u64, thread: Option<u64>, signal: u64) -> Outcome {
        let find = |id| self.threads.all.iter().position(|it| it.id == id as u32).ok_or(ESRCH);
        let thread = thread.map(find).transpose()?;
        if ![0, super::PROCESS].contains(&(process as u32)) {
            return Err(ESRCH.into());
        }
        match u64::from(signal as u32) {
            // Go's request to preempt a goroutine is of no use where handlers run here. Goroutines
            // also yield at their next function call.
            0 | SIGURG => {}
            signal @ 1..=64 => self.raise(thread, signal),
            _ => return Err(EINVAL.into()),
        }
        Ok(0)
    }

    /// Sends a signal to the thread with this index, or to the process.
    pub fn raise(&mut self, thread: Option<usize>, signal: u64) {
        match thread {
            Some(index) => self.threads.all[index].signals.pending |= bit(signal),
            None => self.signals.pending |= bit(signal),
        }
        let sleeper = self.threads.all.iter().enumerate().position(|(index, it)| {
            thread.is_none_or(|thread| thread == index)
                && it.signals.mask & bit(signal) == 0
                && !matches!(it.channel, Channel::None | Channel::Answer)
        });
        if let Some(index) = sleeper {
            self.resume(index);
        }
        // Without a handler it does not wait for a thread: all may be in calls that go on.
        let is_open = self.threads.all.iter().any(|it| it.signals.mask & bit(signal) == 0);
        if thread.is_none() && is_open && self.signals.actions[signal as usize - 1][0] <= SIG_IGN {
            self.signals.pending &= !bit(signal);
            self.act(signal, 0, 0);
        }
    }

    fn deliverable(&mut self) -> u64 {
        let own = &self.threads.current().signals;
        (own.pending | self.signals.pending) & !own.mask
    }

    pub fn has_signal(&mut self) -> bool {
        self.deliverable() != 0
    }

    /// Lets the current thread take a signal, if one waits.
    pub fn deliver_signal(&mut self) {
        if let waiting @ 1.. = self.deliverable() {
            let signal = u64::from(waiting.trailing_zeros()) + 1;
            self.signals.pending &= !bit(signal);
            self.threads.current().signals.pending &= !bit(signal);
            self.act(signal, 0, 0);
        }
    }

    /// An instruction of the current thread has raised a signal, which cannot wait or be ignored.
    pub fn fault(&mut self, signal: u64, code: u64, address: u64) {
        let is_masked = self.threads.current().signals.mask & bit(signal) != 0;
        if is_masked || self.signals.actions[signal as usize - 1][0] == SIG_IGN {
            self.exit(0, signal as u32);
        }
        self.act(signal, code, address);
    }

    fn act(&mut self, signal: u64, code: u64, address: u64) {
        let action = &mut self.signals.actions[signal as usize - 1];
        let [handler, flags, restorer, mask] = *action;
        match handler {
            SIG_DFL if [SIGCHLD, SIGCONT, SIGURG, SIGWINCH].contains(&signal) => return,
            SIG_DFL => self.exit(0, signal as u32),
            SIG_IGN => return,
            _ if flags & SA_RESETHAND != 0 => action[0] = SIG_DFL,
            _ => {}
        }
        let thread = self.threads.current();
        let (frame, signals) = (&mut *thread.frame, &mut thread.signals);
        let pointer = frame.general[RSP];
        let alternate = signals.stack.filter(|(start, size)| {
            flags & SA_ONSTACK != 0 && !(*start..start + size).contains(&pointer)
        });
        // Below the red zone.
        let top = alternate.map_or(pointer - 128, |(start, size)| start + size);
        let context = (top - CONTEXT_BYTES) / 16 * 16;
        user::bytes(context, CONTEXT_BYTES).fill(0);
        user::write(context - 8, restorer);
        user::write(context + 16, signals.stack());
        user::write(context + REGISTERS, frame.general);
        user::write(context + FPSTATE_POINTER, context + FPSTATE);
        user::write(context + MASK, signals.mask);
        user::write(context + INFO, [signal, code, address]);
        user::write(context + XMM, frame.xmm);
        signals.mask |= mask | if flags & SA_NODEFER == 0 { bit(signal) } else { 0 };
        let registers = &mut frame.general;
        (registers[RDI], registers[RSI], registers[RDX]) = (signal, context + INFO, context);
        (registers[RAX], registers[RSP], registers[RIP]) = (0, context - 8, handler);
    }

    pub fn sigreturn(&mut self) -> Outcome {
        let thread = self.threads.current();
        let context = thread.frame.general[RSP];
        thread.frame.general = user::read(context + REGISTERS);
        thread.frame.xmm = user::read(context + XMM);
        thread.signals.mask = user::read(context + MASK);
        Ok(thread.frame.general[RAX])
    }
}
