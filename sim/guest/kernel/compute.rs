//! Makes computing take virtual time, for runs that are measured.
//!
//! A thread's work is estimated from the Go functions that it enters, its system calls, and the
//! bytes that those move. Whenever the thread enters the kernel, it queues for a core with the work
//! that it has done since, and goes on when the core has served that. So the estimate is the same
//! on every machine.

use alloc::vec::Vec;
use core::sync::atomic::Ordering::Relaxed;

use crate::Kernel;
use crate::abi::sys;
use crate::machine::entry::GATE;
use crate::protocol::Processor;

/// A thread enters the kernel after this many functions at the latest. Until then no other thread
/// runs, so a lock that it takes and releases meanwhile holds nobody up.
const CALLS_MAX: i64 = 400;

/// The number of processors that a program sees unless computing takes time.
const PROCESSORS: u32 = 2;

#[derive(Default)]
pub struct Cores {
    costs: Processor,
    /// When each is free. There are none unless computing takes time.
    free_at: Vec<u64>,
}

impl Cores {
    /// How many processors the program sees.
    pub fn count(&self) -> u32 {
        if self.free_at.is_empty() { PROCESSORS } else { self.costs.cores }
    }

    /// The nanoseconds for the bytes that a system call with this result has moved.
    pub fn cost_of_result(&self, number: u64, result: u64) -> u64 {
        let moves_bytes =
            matches!(number, sys::READ | sys::WRITE | sys::PREAD64 | sys::PWRITE64 | sys::WRITEV);
        match moves_bytes && result.cast_signed() > 0 {
            true => result * self.costs.per_kilobyte / 1_024,
            false => 0,
        }
    }
}

impl Kernel {
    pub fn set_processor(&mut self, mut costs: Processor) {
        core::mem::take(&mut costs.functions)
            .into_iter()
            .for_each(|at| self.space.patches.count(at));
        self.cores = Cores { free_at: alloc::vec![0; costs.cores as usize], costs };
        GATE.calls_left.store(CALLS_MAX, Relaxed);
    }

    /// Makes the current thread, which has just entered, wait for a core to do its work.
    pub fn charge(&mut self, is_system_call: bool) {
        let Cores { costs, free_at } = &mut self.cores;
        let Some(core) = free_at.iter_mut().min() else { return };
        let calls = (CALLS_MAX - GATE.calls_left.swap(CALLS_MAX, Relaxed)).cast_unsigned();
        let work = calls * costs.per_thousand_calls / 1_000
            + u64::from(is_system_call) * costs.per_system_call
            + core::mem::take(&mut self.threads.current().owed);
        *core = (*core).max(self.clock.now) + work;
        self.threads.delay_to_at_least(*core);
    }
}
