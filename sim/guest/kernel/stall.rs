//! The `stall` fault: delays one thread when it enters the guest kernel, while the other threads
//! keep running. It models a page fault or a busy CPU.

use alloc::vec::Vec;

use crate::Kernel;
use crate::machine::frame::backtrace;
use crate::machine::frame::register::{RIP, RSP};
use crate::machine::{patch, user};
use crate::protocol::{Call, Stalls};
use crate::random::mix;

/// A call site is this many return addresses. Go's own wrappers of a call take up to five.
const SITE_DEPTH: usize = 8;

impl Kernel {
    pub fn set_stalls(&mut self, mut stalls: Stalls) {
        if self.space.index != 0 || self.process.all[0].has_executed {
            crate::world::give_up("stall a server that starts other programs".into(), Vec::new());
        }
        let first = stalls.functions.first().map(|function| function + 1);
        stalls.functions.retain(|function| self.space.patches.function(*function));
        stalls.functions.sort_unstable();
        if let Some(first) = first.filter(|_| stalls.functions.is_empty()) {
            let what = "stall in a function that calls no other";
            crate::world::give_up(what.into(), alloc::vec![first]);
        }
        self.breakpoints.stall_at(&stalls.instructions);
        self.stalls = stalls;
    }

    /// Perhaps stalls the current thread before its system call or clock read.
    pub fn stall_at_call(&mut self) {
        if self.stalls.sites_one_in == 0 || !self.is_struck() {
            return;
        }
        // Not the innermost address, which depends on whether the call is patched.
        let registers = self.threads.current().frame.general;
        let site = backtrace(&registers).skip(1).take(SITE_DEPTH).fold(self.stalls.salt, mix);
        if site.is_multiple_of(self.stalls.sites_one_in.into()) {
            self.stall(backtrace(&registers).skip(1).collect());
        }
    }

    /// Perhaps stalls the current thread, which is at the entry of a function.
    pub fn stall_at_function(&mut self) {
        let registers = self.threads.current().frame.general;
        let function = patch::hooked_function(registers[RIP]);
        if self.stalls.functions.binary_search(&function).is_ok() && self.is_struck() {
            // It has no frame yet.
            let innermost = [function + 1, user::read(registers[RSP])];
            self.stall(innermost.into_iter().chain(backtrace(&registers).skip(1)).collect());
        }
    }

    /// Perhaps stalls the current thread, which has hit a breakpoint.
    pub fn stall_at_breakpoint(&mut self) {
        let registers = self.threads.current().frame.general;
        let stack = [registers[RIP] + 1].into_iter().chain(backtrace(&registers).skip(1));
        let span = if self.is_struck() { self.stall(stack.collect()) } else { 0 };
        self.breakpoints.rest(registers[RIP], self.clock.now, span);
    }

    fn is_struck(&mut self) -> bool {
        self.random.stalls.below(self.stalls.one_in.into()) == 0
    }

    /// Returns the length of the stall.
    fn stall(&mut self, stack: Vec<u64>) -> u64 {
        let span = self.random.stalls.below(self.stalls.longest);
        let thread = self.threads.current().id;
        self.tell(&Call::Stalled { thread, span, stack });
        self.threads.delay(self.clock.now + span);
        span
    }
}
