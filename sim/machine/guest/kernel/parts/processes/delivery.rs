//! Sends and delivers signals, as signal(7) describes them. A handler runs when a thread returns
//! from a system call or a clock read, or faults.
//!
//! There are three simplifications. `sigpending` and a signalfd's readiness include the signals of
//! all threads of the process. SIGCONT and the stop signals do not discard each other while they
//! are pending. And no signal dumps core.
//!
//! A signal may end the first process, and with it the guest. Nothing may happen after that, so
//! `Exit` is returned as an error.

use super::{Change, INIT, Processes};
use crate::abi::*;
use crate::buffers::Buffers;
use crate::machine::user;
use crate::outcome::{Channel, Exit, Outcome, Stop, Wait};
use crate::parts::clock::timespec;
use crate::parts::descriptors::{Descriptions, Object};
use crate::parts::memory::Memory;
use crate::parts::pollers::{Pollers, events_if};
use crate::parts::scheduler::{Scheduler, Thread};
use crate::parts::signals::{Signal, UNBLOCKABLE, bit};

const SI_USER: i32 = 0;
/// The index of the first process.
const FIRST: usize = 0;

pub struct SignalCalls<'a> {
    pub processes: &'a mut Processes,
    pub scheduler: &'a mut Scheduler,
    pub pollers: &'a mut Pollers,
    pub descriptions: &'a Descriptions,
    /// The memory of the current address space.
    pub memory: &'a Memory,
    pub is_go: bool,
}

/// The calls that set signals up, or wait for them.
impl SignalCalls<'_> {
    pub fn sigaction(&mut self, signal: u64, new: u64, old: u64) -> Outcome {
        let signal = u64::from(signal as u32);
        if !(1..=SIGRTMAX).contains(&signal) || (new != 0 && bit(signal) & UNBLOCKABLE != 0) {
            return Err(EINVAL.into());
        }
        let signals = &mut self.processes.current_mut().signals;
        let before = signals.disposition(signal);
        if let Some(disposition) = user::read_optional(new) {
            signals.set_disposition(signal, disposition);
            if signals.ignores(signal) {
                // Ignoring a signal discards its pending instances. Those that wait for another
                // thread are discarded only when that thread unblocks them.
                while self.take_signal(bit(signal)).is_some() {}
            }
        }
        user::write_optional(old, before);
        Ok(0)
    }

    pub fn sigprocmask(&mut self, how: u64, new: u64, old: u64) -> Outcome {
        let signals = &mut self.scheduler.current().signals;
        let before = signals.mask();
        if let Some(set) = user::read_optional::<u64>(new) {
            // These are SIG_BLOCK, SIG_UNBLOCK and SIG_SETMASK.
            signals.set_mask(match how as u32 {
                0 => before | set,
                1 => before & !set,
                2 => set,
                _ => return Err(EINVAL.into()),
            });
            // If this thread has just blocked a pending signal, another thread must handle it.
            let process = self.processes.current;
            let pending = self.processes[process].signals.pending.as_set();
            let blocked = signals.mask() & !before & pending;
            self.scheduler.interrupt(|thread| {
                thread.process == process && thread.signals.accepts_any_of(blocked)
            });
        }
        user::write_optional(old, before);
        Ok(0)
    }

    pub fn sigpending(&self, to: u64) -> Outcome {
        user::write(to, self.processes.pending_signals(self.scheduler, self.processes.current));
        Ok(0)
    }

    pub fn sigtimedwait(&mut self, set: u64, to: u64, timeout: u64) -> Outcome {
        let set = user::read(set);
        if let Some(signal) = self.take_signal(set) {
            user::write_optional(to, signal.info());
            return Ok(signal.number);
        }
        self.scheduler.current().signals.awaited = set;
        let wait = Wait::interruptible(Channel::Sleep, timespec(timeout));
        Err(wait.timing_out_with(Err(EAGAIN)).into())
    }

    /// Reads one `signalfd_siginfo` of 128 bytes, or fails with EAGAIN.
    pub fn read_signalfd(&mut self, set: u64, to: Buffers) -> Outcome {
        if to.length() < 128 {
            return Err(EINVAL.into());
        }
        let signal = self.take_signal(set).ok_or(EAGAIN)?;
        Ok(to.scatter(0, signal.signalfd_info().map(u32::to_le_bytes).as_flattened()))
    }
}

/// Sending signals.
impl SignalCalls<'_> {
    /// The signal that a call sends, with the `siginfo_t` at `info` if that is not null. It is
    /// `None` for the number 0, which only tests whether the target exists.
    fn outgoing(&self, number: u64, code: i32, info: u64) -> Outcome<Option<Signal>> {
        let (code, fields) = match info {
            0 => (code, [self.processes.current().as_sender(), 0]),
            _ => (user::read::<u32>(info + 8) as i32, user::read(info + 16)),
        };
        match u64::from(number as u32) {
            0 => Ok(None),
            number @ 1..=SIGRTMAX => Ok(Some(Signal { number, code, fields })),
            _ => Err(EINVAL.into()),
        }
    }

    pub fn kill(&mut self, selector: u64, number: u64, info: u64) -> Outcome {
        let targets = self.processes.select(selector as i32);
        if let Some(signal) = self.outgoing(number, SI_USER, info)? {
            for process in &targets {
                self.raise(*process, None, signal)?;
            }
        }
        if targets.is_empty() { Err(ESRCH.into()) } else { Ok(0) }
    }

    pub fn kill_thread(&mut self, id: u64, number: u64, info: u64) -> Outcome {
        const SI_TKILL: i32 = -6;
        let thread = self.scheduler.find(id as u32).ok_or(ESRCH)?;
        let process = self.scheduler.threads()[thread].process;
        match self.outgoing(number, SI_TKILL, info)? {
            // Go sends SIGURG to preempt a goroutine. Handlers run only at kernel entries, where
            // that is useless, and the goroutine yields at its next function call anyway.
            Some(Signal { number: SIGURG, .. }) if self.is_go => {}
            Some(signal) => self.raise(process, Some(thread), signal)?,
            None => {}
        }
        Ok(0)
    }

    /// Fails a write that nobody can read.
    pub fn broken_pipe(&mut self) -> Outcome {
        let id = self.scheduler.current().id;
        self.kill_thread(id.into(), SIGPIPE, 0)?;
        Err(EPIPE.into())
    }

    /// Signals all processes, as systemd does to stop a unit.
    pub fn signal_all(&mut self, number: u64) -> Result<(), Exit> {
        for process in self.processes.all.select(|_| true) {
            self.raise(process, None, Signal { number, code: SI_USER, fields: [0; 2] })?;
        }
        Ok(())
    }

    /// Sends a signal to a process, or to one of its threads. Both are given by their indices.
    pub fn raise(
        &mut self,
        process: usize,
        thread: Option<usize>,
        signal: Signal,
    ) -> Result<(), Exit> {
        let number = signal.number;
        if self.processes[process].end.is_some() {
            return Ok(());
        }
        if number == SIGCONT {
            self.set_stopped(process, Change::Continued)?;
        }
        let addressee = thread.map(|index| self.scheduler.threads()[index].id);
        let is_receiver = |thread: &Thread| {
            thread.process == process && addressee.is_none_or(|id| id == thread.id)
        };
        let mut threads = self.scheduler.threads().iter();
        let is_unblocked =
            threads.any(|thread| is_receiver(thread) && !thread.signals.blocks(number));
        // Without a handler, no thread has to run, so the signal takes effect at once.
        if is_unblocked && !self.processes[process].signals.has_handler(number) {
            return self.act_without_handler(process, number);
        }
        match thread {
            Some(index) => self.scheduler.thread_mut(index).signals.pending.add(signal),
            None => self.processes[process].signals.pending.add(signal),
        }
        self.scheduler
            .interrupt(|thread| is_receiver(thread) && thread.signals.accepts_any_of(bit(number)));
        self.notify_signalfds();
        Ok(())
    }

    fn notify_signalfds(&mut self) {
        for (id, object) in self.descriptions.objects() {
            if let Object::Signals { process, set } = *object {
                let pending = self.processes.pending_signals(self.scheduler, process);
                self.pollers.changed(self.scheduler, id, events_if([(POLLIN, pending & set != 0)]));
            }
        }
    }

    /// Ignores a signal if the process has asked for that, and otherwise takes its default action.
    fn act_without_handler(&mut self, process: usize, number: u64) -> Result<(), Exit> {
        match number {
            _ if self.processes[process].signals.ignores(number) => Ok(()),
            SIGCHLD | SIGCONT | SIGURG | SIGWINCH => Ok(()),
            SIGSTOP..=SIGTTOU => self.set_stopped(process, Change::Stopped(number)),
            _ => self.end_process(process, Change::Killed(number)),
        }
    }
}

/// Stopping and ending processes.
impl SignalCalls<'_> {
    pub fn exit_group(&mut self, code: u64) -> Outcome {
        self.end_process(self.processes.current, Change::Exited(code & 0xff))?;
        Err(Stop::ThreadEnded)
    }

    /// Marks a process as dying, so that it ends before any thread runs again. If it is the first
    /// process, the guest exits.
    fn end_process(&mut self, process: usize, end: Change) -> Result<(), Exit> {
        match (process, end) {
            (FIRST, Change::Exited(code)) => return Err(Exit { code: code as i32, signal: 0 }),
            (FIRST, Change::Killed(signal)) => return Err(Exit { code: 0, signal: signal as u32 }),
            _ => {}
        }
        self.processes[process].end.get_or_insert(end);
        self.processes.has_dying = true;
        self.scheduler.preempt();
        Ok(())
    }

    /// Turns a dying process into a zombie, hands its children to init, and notifies its parent.
    /// Its threads and descriptors must be gone already.
    pub fn make_zombie(&mut self, index: usize) -> Result<(), Exit> {
        let process = &mut self.processes[index];
        process.release_parent(self.scheduler);
        process.is_zombie = true;
        let id = process.id;
        let end = process.end.expect("it is dying");
        for orphan in self.processes.all.select(|child| child.parent == id) {
            self.processes[orphan].parent = INIT;
            if let signal @ 1.. = self.processes[orphan].settings.parent_death_signal {
                self.raise(orphan, None, Signal::of_kernel(signal))?;
            }
        }
        self.tell_parent(index, end)
    }

    fn set_stopped(&mut self, process: usize, change: Change) -> Result<(), Exit> {
        let has_changed = self.scheduler.set_stopped(process, matches!(change, Change::Stopped(_)));
        if has_changed {
            self.tell_parent(process, change)?;
        }
        Ok(())
    }

    /// Stores a child's change of state for `wait4` and `waitid`, and sends its parent SIGCHLD. The
    /// imaginary init is not in the table of processes, and is told nothing.
    fn tell_parent(&mut self, index: usize, change: Change) -> Result<(), Exit> {
        let Some(parent) = self.processes.index_of(self.processes[index].parent) else {
            return Ok(());
        };
        let waits = self.processes[parent].signals.waits_for_children();
        let hears_of_stops = self.processes[parent].signals.hears_of_stopped_children();
        let child = &mut self.processes[index];
        child.change = Some(change);
        if child.is_zombie && !waits {
            // The parent has declined to wait for its children, so init reaps this one.
            child.parent = INIT;
        }
        if child.is_zombie || hears_of_stops {
            let signal = child.sigchld(change);
            self.raise(parent, None, signal)?;
        }
        self.scheduler.wake_all(Channel::Child);
        Ok(())
    }
}

/// Taking signals, in the current thread.
impl SignalCalls<'_> {
    /// Blocks the thread, unless its call has timed out or a handler is to run.
    pub fn wait(&mut self, wait: Wait) -> Outcome {
        let Some(deadline) = self.scheduler.deadline_of_call(wait.timeout) else {
            return Ok(wait.at_timeout?);
        };
        if self.advance_to_handled_signal()?.is_some() {
            return Ok(wait.at_signal?);
        }
        self.scheduler.block_until(wait.channel, deadline)
    }

    /// Removes a pending signal that is in the set. The thread's own signals come before those of
    /// its process.
    fn take_signal(&mut self, set: u64) -> Option<Signal> {
        let own = self.scheduler.current().signals.pending.take(set);
        own.or_else(|| self.processes.current_mut().signals.pending.take(set))
    }

    /// Performs the default actions of pending signals, until it reaches one that has a handler.
    /// Returns the number of that signal, which stays pending.
    pub fn advance_to_handled_signal(&mut self) -> Result<Option<u64>, Exit> {
        loop {
            let own = &self.scheduler.current().signals;
            let pending = own.pending.as_set() | self.processes.current().signals.pending.as_set();
            let unblocked = pending & !own.mask();
            if unblocked == 0 {
                return Ok(None);
            }
            let number = u64::from(unblocked.trailing_zeros()) + 1;
            if self.processes.current().signals.has_handler(number) {
                return Ok(Some(number));
            }
            self.take_signal(bit(number));
            self.act_without_handler(self.processes.current, number)?;
        }
    }

    /// Sets up the handlers of pending signals at the end of a call. `restart` is the call's
    /// number, if the call can be restarted.
    pub fn deliver(&mut self, mut restart: Option<u64>) -> Result<(), Exit> {
        self.scheduler.current().signals.awaited = 0;
        loop {
            if let Some(number) = self.advance_to_handled_signal()? {
                let signal = self.take_signal(bit(number)).expect("it is pending");
                self.call_handler(signal, restart.take())?;
            } else if !self.scheduler.current().signals.restore_mask() {
                return Ok(());
            }
        }
    }

    /// An instruction has raised a signal, which cannot wait or be ignored.
    pub fn fault(&mut self, number: u64, code: u64, address: u64) -> Result<(), Exit> {
        let is_masked = self.scheduler.current().signals.blocks(number);
        if is_masked || !self.processes.current().signals.has_handler(number) {
            return self.end_process(self.processes.current, Change::Killed(number));
        }
        self.call_handler(Signal { number, code: code as i32, fields: [address, 0] }, None)
    }

    fn call_handler(&mut self, signal: Signal, restart: Option<u64>) -> Result<(), Exit> {
        let disposition = self.processes.current_mut().signals.use_handler(signal.number);
        let Thread { frame, signals, .. } = self.scheduler.current();
        let has_entered = signals.enter_handler(frame, self.memory, signal, disposition, restart);
        if !has_entered {
            return self.end_process(self.processes.current, Change::Killed(SIGSEGV));
        }
        Ok(())
    }
}
