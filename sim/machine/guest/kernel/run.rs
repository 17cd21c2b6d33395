//! The kernel's loop. It takes a thread's entry, tries the calls of the threads that the scheduler
//! chooses, and performs the actions that those calls return.

use alloc::format;

use crate::Kernel;
use crate::abi::{EINTR, EPERM, POLLIN, SI_KERNEL, SIGSEGV, SIGTRAP, sys};
use crate::machine::entry::{Cause, Next};
use crate::machine::frame::backtrace;
use crate::machine::frame::register::{R11, RAX, RCX, RIP, RSP};
use crate::machine::{cpu, patch, user};
use crate::outcome::{Action, ERESTART, Exit, Outcome, Stop, refuse};
use crate::parts::breakpoints::Hit;
use crate::parts::scheduler::{NextTurn, Pending};
use crate::parts::system;
use crate::parts::timers::Expiry;
use crate::parts::world::give_up;
use crate::protocol::{Call, NEVER};

/// The virtual time of a system call, and of any other entry. They have the order of magnitude of
/// a real call, and of a clock read through the vDSO.
const CALL_NS: u64 = 1_000;
const ENTRY_NS: u64 = 100;

impl Kernel {
    /// Handles an entry of the current thread into the kernel, and returns what runs next.
    pub fn entered(&mut self, cause: Cause) -> Next {
        let Some(mut cause) = self.absorb_own_fault(cause) else {
            return Next::Thread(&mut *self.scheduler.current().frame);
        };
        self.breakpoints.wake(self.scheduler.now());
        self.scheduler.clock_mut().advance(ENTRY_NS);
        let thread = self.scheduler.current();
        let registers = &mut thread.frame.general;
        // A patched instruction begins with HLT, and so raises this fault. `HLT 0x05` is a patched
        // `syscall`.
        let is_privileged = matches!(cause, Cause::Fault { signal: SIGSEGV, code: SI_KERNEL, .. });
        let instruction = if is_privileged { user::load_or_zero(registers[RIP]) } else { 0 };
        if let [patch::HLT, 0x05, ..] = instruction.to_le_bytes() {
            registers[RIP] += 2;
            cause = Cause::TrappedCall;
        }
        match cause {
            Cause::Call | Cause::TrappedCall => {
                if matches!(cause, Cause::TrappedCall) && !self.program.always_traps {
                    // Traps are slow, so patch this call site to jump into the kernel next time.
                    let patches = self.spaces.current_mut().patches();
                    registers[RIP] = patches.divert_system_call(registers[RIP], registers[RAX]);
                }
                // A real `syscall` clobbers these registers. Clearing them makes patched and
                // trapped calls look the same.
                registers[RCX] = 0;
                registers[R11] = 0;
                thread.call = Some(Pending::new(registers[RAX], registers));
                // The clock has advanced by `ENTRY_NS` already.
                self.scheduler.clock_mut().advance(CALL_NS - ENTRY_NS);
                self.stalls.at_call(&mut self.scheduler, &mut self.world);
            }
            Cause::Clock => {
                thread.call = Some(Pending::clock_read(registers));
                self.stalls.at_call(&mut self.scheduler, &mut self.world);
            }
            Cause::Hook => self.stalls.at_function(&mut self.scheduler, &mut self.world),
            Cause::Breakpoint => self.stalls.at_breakpoint(
                &mut self.scheduler,
                &mut self.world,
                &mut self.breakpoints,
            ),
            Cause::Counted => {}
            Cause::Fault { signal, code, address } => {
                let is_emulated = self.emulate(instruction);
                if !is_emulated && let Err(exit) = self.signal_calls().fault(signal, code, address)
                {
                    self.exit(exit);
                }
            }
        }
        self.cores.charge(&mut self.scheduler, cause);
        self.scheduler.count_entry();
        self.run()
    }

    /// Handles the faults that the guest kernel has caused itself, by breakpoints or by protecting
    /// generated code. Returns `None` if the entry must leave no trace in the run.
    fn absorb_own_fault(&mut self, cause: Cause) -> Option<Cause> {
        let at = self.scheduler.current().frame.general[RIP];
        match cause {
            Cause::Fault { signal: SIGSEGV, address, .. } => {
                let is_resolved =
                    self.spaces.current_mut().resolve_fault(&mut self.world, at, address);
                (!is_resolved).then_some(cause)
            }
            Cause::Fault { signal: SIGTRAP, .. } => {
                // The trap leaves the instruction pointer just after the one-byte breakpoint.
                let address = at - 1;
                let Some(hit) = self.breakpoints.hit(address) else { return Some(cause) };
                self.scheduler.current().frame.general[RIP] = address;
                if let Hit::Stall = hit {
                    return Some(Cause::Breakpoint);
                }
                self.tell(&Call::Covered { address });
                None
            }
            _ => Some(cause),
        }
    }

    /// Executes `RDTSC`, `RDTSCP` or `CPUID`, if that is what has faulted. Returns whether it is.
    fn emulate(&mut self, instruction: u64) -> bool {
        // A counter of 1 GHz, which has run for a time that depends on the seed.
        let ticks = self.scheduler.clock().monotonic() + self.entropy.ticks_at_boot;
        let has_clflush = !self.program.is_server;
        let cpuid = |leaf| cpu::cpuid(leaf, self.cpu.features, has_clflush);
        system::emulate(instruction, &mut self.scheduler.current().frame.general, ticks, cpuid)
    }

    /// Serves threads until one can go back to its program, or is in another address space. This
    /// does not return if the guest exits meanwhile.
    pub fn run(&mut self) -> Next {
        self.try_run().unwrap_or_else(|exit| self.exit(exit))
    }

    fn try_run(&mut self) -> Result<Next, Exit> {
        loop {
            if self.scheduler.clock().is_turn_over() {
                // Threads may still be runnable, so ask for the next turn at once.
                self.end_turn(NextTurn { ready: self.scheduler.now(), deadline: NEVER });
            }
            self.fire_timers()?;
            while self.processes.has_dying() {
                self.end_dying_processes()?;
            }
            if self.scheduler.must_choose() {
                let Some(thread) = self.scheduler.choose() else {
                    if let Some(next_turn) = self.scheduler.idle(self.timers.deadline()) {
                        self.end_turn(next_turn);
                    }
                    continue;
                };
                self.processes.switch_to(thread.process);
            }
            let space = self.processes.current().space;
            if space != self.spaces.current_index() {
                return Ok(Next::Space(self.spaces.switch_to(space)));
            }
            if self.spaces.may_have_unused() {
                self.spaces
                    .free_unused(&mut self.world, |space| self.processes.count_in(space) > 0);
                self.forget_unused_inodes();
            }
            let can_return = self.serve()?;
            if can_return && !self.scheduler.must_choose() {
                let thread = self.scheduler.current();
                self.cpu.set_thread_pointer(thread.thread_pointer);
                return Ok(Next::Thread(&mut *thread.frame));
            }
        }
    }

    fn fire_timers(&mut self) -> Result<(), Exit> {
        while let Some(expiry) = self.timers.expire_next(self.scheduler.clock()) {
            match expiry {
                Expiry::Readable(id) => self.pollers.changed(&mut self.scheduler, id, POLLIN),
                Expiry::Signal { process, thread: None, signal } => {
                    self.signal_calls().raise(process, None, signal)?;
                }
                Expiry::Signal { process, thread: Some(id), signal } => {
                    // As on Linux, the signal is dropped if its thread has exited.
                    if let Some(index) = self.scheduler.find(id) {
                        self.signal_calls().raise(process, Some(index), signal)?;
                    }
                }
                Expiry::Silent => {}
            }
        }
        Ok(())
    }

    /// Attempts the current thread's pending call, if it has one. Returns whether the thread can
    /// return to its program.
    fn serve(&mut self) -> Result<bool, Exit> {
        let Some(Pending { number, arguments, is_clock, .. }) = self.scheduler.current().call
        else {
            return Ok(true);
        };
        let outcome = if is_clock {
            self.scheduler.clock().clock_gettime(arguments[0], arguments[1])
        } else {
            self.dispatch(number, arguments)
        };
        // An interrupted call fails with EINTR, unless the delivery of the signal restarts it. For
        // that, `restart` has the call's number.
        let (result, restart) = match self.settle(outcome) {
            Ok(value) => (value, None),
            Err(Stop::Errno(ERESTART)) => (-EINTR.0 as u64, Some(number)),
            Err(Stop::Errno(errno)) => (-errno.0 as u64, None),
            Err(Stop::Blocked | Stop::ThreadEnded) => return Ok(false),
            Err(Stop::Action(_)) => unreachable!("it is settled"),
        };
        self.end_call(self.scheduler.current_index());
        let now = self.scheduler.now();
        let thread = self.scheduler.current();
        thread.frame.general[RAX] = result;
        thread.uncharged_ns += self.cores.cost_of_result(number, result);
        // Hash the call into the run's trace, so that two runs that diverge get different hashes.
        let call_and_thread = number << 32 | u64::from(thread.id);
        self.world.record(call_and_thread ^ result);
        self.world.record(now ^ thread.frame.general[RSP]);
        // Go's signal handlers must not run inside the vDSO.
        if !(is_clock && self.spaces.current().is_go()) {
            self.signal_calls().deliver(restart)?;
        }
        Ok(true)
    }

    /// Performs the actions that an outcome asks for, until it is no longer a `Stop::Action`.
    pub fn settle(&mut self, mut outcome: Outcome) -> Outcome {
        while let Err(Stop::Action(action)) = outcome {
            outcome = self.perform(action);
        }
        outcome
    }

    // Most calls have no action, and should not pay for the stack frame of this function.
    #[inline(never)]
    fn perform(&mut self, action: Action) -> Outcome {
        match action {
            Action::Wait(wait) => self.signal_calls().wait(wait),
            Action::BrokenPipe => self.signal_calls().broken_pipe(),
            Action::Refuse { what, errno } => {
                self.world.note_refusal(self.scheduler.now(), what);
                Err(errno.into())
            }
            Action::RefusePrivilege => {
                let name = sys::name(self.scheduler.call().number);
                refuse(format!("serve `{name}` with the privileges of root"), EPERM)
            }
            Action::Unsupported { mut what } => {
                let process = self.processes.current();
                if process.has_executed() {
                    what += &format!(" (in {})", process.name);
                }
                give_up(what, backtrace(&self.scheduler.current().frame.general).collect())
            }
            Action::Exit(exit) => self.exit(exit),
        }
    }

    /// Ends the call of the thread with this index, and gives up what the call has held.
    pub fn end_call(&mut self, index: usize) {
        if let Some(held) = self.scheduler.end_call(index) {
            let thread = self.scheduler.threads()[index].id;
            self.files.unlock_offset(&mut self.scheduler, held, thread);
            self.release(held);
        }
    }
}
