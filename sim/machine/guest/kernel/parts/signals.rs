//! The signal state of processes and threads, and the frame on which a handler runs.
//! `processes/delivery` sends and delivers signals.

use alloc::vec::Vec;

use super::memory::Memory;
use crate::abi::*;
use crate::machine::frame::register::{FLAGS, RAX, RDI, RDX, RIP, RSI, RSP};
use crate::machine::frame::{DEFAULT_CONTROL, Frame};
use crate::machine::user;
use crate::outcome::Outcome;

const SIG_DFL: u64 = 0;
const SIG_IGN: u64 = 1;
const SS_DISABLE: u64 = 2;
pub const UNBLOCKABLE: u64 = bit(SIGKILL) | bit(SIGSTOP);

/// The offsets of fields in a signal frame, counted from after the return address. The frame has a
/// `ucontext_t`, a `siginfo_t`, and the registers in the layout of `FXSAVE`.
const ALTERNATE_STACK: u64 = 16;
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

/// A `struct sigaction`: handler, flags, restorer and mask.
type Disposition = [u64; 4];
/// The index of the handler in a `Disposition`.
const HANDLER: usize = 0;

/// The set that has only this signal.
pub const fn bit(signal: u64) -> u64 {
    1 << (signal - 1)
}

#[derive(Clone, Copy)]
pub struct Signal {
    pub number: u64,
    pub code: i32,
    /// The first two words of the union in `siginfo_t`.
    pub fields: [u64; 2],
}

impl Signal {
    /// A signal that the kernel sends.
    pub const fn of_kernel(number: u64) -> Signal {
        Signal { number, code: SI_KERNEL as i32, fields: [0; 2] }
    }

    /// As `siginfo_t`.
    pub fn info(self) -> [u64; 16] {
        let words = [self.number, (self.code as u32).into(), self.fields[0], self.fields[1]];
        core::array::from_fn(|at| words.get(at).copied().unwrap_or(0))
    }

    /// As `signalfd_siginfo`.
    pub fn signalfd_info(self) -> [u32; 32] {
        let Signal { number, code, fields: [sender, status] } = self;
        let mut words = [0; 32];
        // These are `ssi_signo`, `ssi_errno`, `ssi_code`, `ssi_pid` and `ssi_uid`.
        words[..5].copy_from_slice(&[number, 0, code as u64, sender, sender >> 32]);
        // The same word is `ssi_status` for SIGCHLD, and `ssi_int` for a queued signal.
        words[10..12].fill(status);
        words.map(|word| word as u32)
    }
}

/// Pending signals, in the order of their arrival.
#[derive(Clone, Default)]
pub struct Queue(Vec<Signal>);

impl Queue {
    pub fn as_set(&self) -> u64 {
        self.0.iter().fold(0, |set, signal| set | bit(signal.number))
    }

    /// Only a real-time signal can be pending more than once.
    pub fn add(&mut self, signal: Signal) {
        if signal.number >= SIGRTMIN || self.as_set() & bit(signal.number) == 0 {
            self.0.push(signal);
        }
    }

    /// Takes the first pending signal with the lowest number in a set.
    pub fn take(&mut self, set: u64) -> Option<Signal> {
        let wanted = self.0.iter().enumerate().filter(|(_, signal)| set & bit(signal.number) != 0);
        let (index, _) = wanted.min_by_key(|(_, signal)| signal.number)?;
        Some(self.0.remove(index))
    }
}

#[derive(Clone)]
pub struct ProcessSignals {
    /// The disposition of each signal, indexed by its number.
    dispositions: [Disposition; 65],
    /// The pending signals that any thread may take.
    pub pending: Queue,
}

impl Default for ProcessSignals {
    fn default() -> ProcessSignals {
        ProcessSignals { dispositions: [[0; 4]; 65], pending: Queue::default() }
    }
}

impl ProcessSignals {
    pub fn disposition(&self, number: u64) -> Disposition {
        self.dispositions[number as usize]
    }

    pub fn set_disposition(&mut self, number: u64, disposition: Disposition) {
        self.dispositions[number as usize] = disposition;
    }

    /// Returns the disposition of a signal whose handler is about to run, and resets it if it has
    /// SA_RESETHAND.
    pub fn use_handler(&mut self, number: u64) -> Disposition {
        let disposition @ [_, flags, ..] = self.disposition(number);
        if flags & SA_RESETHAND != 0 {
            self.dispositions[number as usize][HANDLER] = SIG_DFL;
        }
        disposition
    }

    /// Resets handled signals to their default, as `execve` does. Ignored signals stay ignored.
    pub fn reset_handlers(&mut self) {
        self.dispositions = self
            .dispositions
            .map(|[handler, ..]| [if handler == SIG_IGN { handler } else { SIG_DFL }, 0, 0, 0]);
    }

    pub fn has_handler(&self, number: u64) -> bool {
        self.disposition(number)[HANDLER] > SIG_IGN
    }

    pub fn ignores(&self, number: u64) -> bool {
        self.disposition(number)[HANDLER] == SIG_IGN
    }

    pub fn waits_for_children(&self) -> bool {
        let [handler, flags, ..] = self.disposition(SIGCHLD);
        handler != SIG_IGN && flags & SA_NOCLDWAIT == 0
    }

    pub fn hears_of_stopped_children(&self) -> bool {
        let [_, flags, ..] = self.disposition(SIGCHLD);
        flags & SA_NOCLDSTOP == 0
    }
}

#[derive(Default)]
pub struct ThreadSignals {
    mask: u64,
    /// The mask to restore, during a call that has one of its own.
    saved_mask: Option<u64>,
    /// The signals for which it waits in `sigtimedwait`.
    pub awaited: u64,
    pub pending: Queue,
    /// The start and the size of its alternate stack.
    stack: Option<(u64, u64)>,
}

impl ThreadSignals {
    pub fn for_new_thread(&self) -> ThreadSignals {
        ThreadSignals { mask: self.mask, ..ThreadSignals::default() }
    }

    pub fn after_fork(&self) -> ThreadSignals {
        ThreadSignals { stack: self.stack, ..self.for_new_thread() }
    }

    pub fn after_exec(&self) -> ThreadSignals {
        ThreadSignals { pending: self.pending.clone(), ..self.for_new_thread() }
    }

    pub fn mask(&self) -> u64 {
        self.mask
    }

    pub fn set_mask(&mut self, mask: u64) {
        self.mask = mask & !UNBLOCKABLE;
    }

    pub fn blocks(&self, number: u64) -> bool {
        self.mask & bit(number) != 0
    }

    /// Whether the thread has unblocked a signal in the set, or waits for one in `sigtimedwait`.
    pub fn accepts_any_of(&self, set: u64) -> bool {
        (!self.mask | self.awaited) & set != 0
    }

    /// Uses the mask at this address, if any, until the current call returns.
    pub fn mask_during_call(&mut self, address: u64) {
        if address != 0 && self.saved_mask.is_none() {
            self.saved_mask = Some(self.mask);
            self.set_mask(user::read(address));
        }
    }

    /// Undoes `mask_during_call`. Returns whether there was anything to undo.
    pub fn restore_mask(&mut self) -> bool {
        let Some(mask) = self.saved_mask.take() else { return false };
        self.mask = mask;
        true
    }

    /// The alternate stack as a `stack_t`. Its flags are SS_ONSTACK (1) if the stack pointer is in
    /// it.
    fn encode_stack(&self, pointer: u64) -> [u64; 3] {
        let Some((start, size)) = self.stack else { return [0, SS_DISABLE, 0] };
        [start, (start..start + size).contains(&pointer).into(), size]
    }

    /// Serves `sigaltstack`. Unlike Linux, it accepts a stack of any size, and a change while the
    /// thread runs on the old one.
    pub fn sigaltstack(&mut self, frame: &Frame, new: u64, old: u64) -> Outcome {
        let before = self.encode_stack(frame.general[RSP]);
        if let Some([start, flags, size]) = user::read_optional::<[u64; 3]>(new) {
            self.stack = (flags & SS_DISABLE == 0).then_some((start, size));
        }
        user::write_optional(old, before);
        Ok(0)
    }

    /// Saves a thread's registers on its stack, and makes it go on in a handler. `restart` is the
    /// number of the call that was interrupted. Returns false if the stack has no room.
    pub fn enter_handler(
        &mut self,
        frame: &mut Frame,
        memory: &Memory,
        signal: Signal,
        [handler, flags, restorer, mask]: Disposition,
        restart: Option<u64>,
    ) -> bool {
        let stack = self.encode_stack(frame.general[RSP]);
        let top = match stack {
            // The flags 0 mean that the thread has an alternate stack, and is not on it yet.
            [start, 0, size] if flags & SA_ONSTACK != 0 => start + size,
            // The frame goes below the 128 bytes of the red zone.
            _ => frame.general[RSP].wrapping_sub(128),
        };
        let context = top.wrapping_sub(CONTEXT_BYTES) / 16 * 16;
        // The handler's return address takes the 8 bytes below the context.
        if !memory.is_writable(context.wrapping_sub(8)) || !memory.is_writable(top.wrapping_sub(1))
        {
            return false;
        }
        user::bytes(context, CONTEXT_BYTES).fill(0);
        user::write(context - 8, restorer);
        user::write(context + ALTERNATE_STACK, stack);
        user::write(context + REGISTERS, frame.general);
        user::write(context + FPSTATE_POINTER, context + FPSTATE);
        if let Some(number) = restart
            && flags & SA_RESTART != 0
        {
            user::write(context + RESTART, [frame.general[RIP], number]);
        }
        user::write(context + MASK, self.saved_mask.take().unwrap_or(self.mask));
        user::write(context + INFO, signal.info());
        let [mxcsr, x87_control] = frame.control;
        user::write(context + FPSTATE, x87_control as u16);
        user::write(context + MXCSR, mxcsr as u32);
        user::write(context + XMM, frame.xmm);
        let own = if flags & SA_NODEFER == 0 { bit(signal.number) } else { 0 };
        self.set_mask(self.mask | mask | own);
        frame.control = DEFAULT_CONTROL;
        let registers = &mut frame.general;
        registers[RDI] = signal.number;
        registers[RSI] = context + INFO;
        registers[RDX] = context;
        registers[RAX] = 0;
        registers[RSP] = context - 8;
        registers[RIP] = handler;
        // The ABI requires that the direction flag is clear at a function's entry.
        registers[FLAGS] &= !0x400;
        true
    }

    /// Restores what `enter_handler` has saved. Returns the number of a call to restart.
    pub fn leave_handler(&mut self, frame: &mut Frame) -> Option<u64> {
        let context = frame.general[RSP];
        frame.general = user::read(context + REGISTERS);
        frame.xmm = user::read(context + XMM);
        frame.control = [MXCSR, FPSTATE].map(|at| user::read::<u16>(context + at).into());
        self.set_mask(user::read(context + MASK));
        let [at, number]: [u64; 2] = user::read(context + RESTART);
        // `at` is 0 if there is no call to restart. Nor is a call restarted if the handler has
        // changed the instruction pointer.
        (at == frame.general[RIP]).then_some(number)
    }
}
