//! The `stall` fault: delays one thread when it enters the guest kernel, while the other threads
//! keep running. It models a page fault or a busy CPU.
//!
//! The addresses in a reported stack are return addresses, which are looked up by the byte before
//! them. So this module adds 1 to the address of an instruction that it puts there.

use alloc::vec::Vec;

use super::breakpoints::Breakpoints;
use super::scheduler::Scheduler;
use super::world::{World, give_up};
use crate::machine::frame::backtrace;
use crate::machine::frame::register::{RIP, RSP};
use crate::machine::patch::{self, Patches};
use crate::machine::user;
use crate::protocol::{self, Call};
use crate::random::{Purpose, Stream, mix};

/// A call site is identified by this many return addresses. Go's own wrappers of a system call take
/// up to five of them.
const SITE_DEPTH: usize = 8;

#[derive(Default)]
pub struct Stalls {
    settings: protocol::Stalls,
    random: Stream,
}

impl Stalls {
    pub fn reseed(&mut self, seed: u64) {
        self.random = Stream::new(seed, Purpose::Stalls);
    }

    /// Replaces the settings, and patches the chosen functions and instructions. Gives up if
    /// functions were chosen and none can be patched.
    pub fn replace(
        &mut self,
        mut stalls: protocol::Stalls,
        patches: &mut Patches,
        breakpoints: &mut Breakpoints,
    ) {
        let first = stalls.functions.first().map(|function| function + 1);
        // This patches each function, and keeps those for which that has succeeded.
        stalls.functions.retain(|function| patches.hook_function(*function));
        stalls.functions.sort_unstable();
        if let Some(first) = first
            && stalls.functions.is_empty()
        {
            // A hook follows Go's stack check, which a leaf function does not have.
            let what = "stall in a function that calls no other";
            give_up(what.into(), alloc::vec![first]);
        }
        breakpoints.stall_at(&stalls.instructions);
        self.settings = stalls;
    }

    /// Perhaps stalls the current thread before its system call or clock read.
    pub fn at_call(&mut self, scheduler: &mut Scheduler, world: &mut World) {
        if self.settings.sites_one_in == 0 || !self.draw_stall() {
            return;
        }
        // The innermost address is left out, because it depends on whether the call is patched.
        let registers = scheduler.current().frame.general;
        let site = backtrace(&registers).skip(1).take(SITE_DEPTH).fold(self.settings.salt, mix);
        if site.is_multiple_of(self.settings.sites_one_in.into()) {
            self.stall(scheduler, world, backtrace(&registers).skip(1).collect());
        }
    }

    /// Perhaps stalls the current thread, which is at the entry of a function.
    pub fn at_function(&mut self, scheduler: &mut Scheduler, world: &mut World) {
        let registers = scheduler.current().frame.general;
        let function = patch::hooked_function(registers[RIP]);
        if self.settings.functions.binary_search(&function).is_ok() && self.draw_stall() {
            // The function has no stack frame yet.
            let innermost = [function + 1, user::read(registers[RSP])];
            let stack = innermost.into_iter().chain(backtrace(&registers).skip(1));
            self.stall(scheduler, world, stack.collect());
        }
    }

    /// Perhaps stalls the current thread, which has hit a breakpoint.
    pub fn at_breakpoint(
        &mut self,
        scheduler: &mut Scheduler,
        world: &mut World,
        breakpoints: &mut Breakpoints,
    ) {
        let registers = scheduler.current().frame.general;
        let stack = [registers[RIP] + 1].into_iter().chain(backtrace(&registers).skip(1));
        // The hit has removed the breakpoint. `rest` keeps it removed for a multiple of the stall's
        // length. Without a stall, it is therefore set again at the next entry into the kernel.
        let span =
            if self.draw_stall() { self.stall(scheduler, world, stack.collect()) } else { 0 };
        breakpoints.rest(registers[RIP], scheduler.now(), span);
    }

    /// Decides at random whether this visit to a chosen place stalls.
    fn draw_stall(&mut self) -> bool {
        self.random.below(self.settings.one_in.into()) == 0
    }

    /// Delays the current thread for a random time, tells the world, and returns that time.
    fn stall(&mut self, scheduler: &mut Scheduler, world: &mut World, stack: Vec<u64>) -> u64 {
        let span = self.random.below(self.settings.longest).max(self.settings.shortest);
        let thread = scheduler.current().id;
        world.tell(scheduler.now(), &Call::Stalled { thread, span, stack });
        scheduler.delay(scheduler.now() + span);
        span
    }
}
