//! Makes computing take virtual time, for runs that are measured.
//!
//! A thread's work is estimated from the Go functions that it enters, its system calls, and the
//! bytes that those calls transfer, so the estimate is the same on every machine. Whenever a thread
//! enters the kernel, it queues for a core with the work that it has done since its last entry, and
//! continues when the core has finished that work.

use alloc::vec::Vec;
use core::sync::atomic::Ordering::Relaxed;

use super::scheduler::Scheduler;
use crate::abi::sys;
use crate::machine::entry::{Cause, GATE};
use crate::machine::patch::Patches;
use crate::protocol::Processor;

/// A thread enters the kernel after this many functions at the latest. Until then no other thread
/// runs, so a lock that it takes and releases meanwhile holds nobody up.
const FUNCTIONS_MAX: i64 = 400;

#[derive(Default)]
pub struct Cores {
    costs: Processor,
    /// The virtual time at which each core becomes free. It is empty unless computing takes time.
    free_at: Vec<u64>,
    /// The nanoseconds of all work so far.
    computed: u64,
}

impl Cores {
    /// Cores on which computing takes no time.
    pub fn without_costs(cores: u32) -> Cores {
        Cores { costs: Processor { cores, ..Processor::default() }, ..Cores::default() }
    }

    /// Patches the functions that are to be counted.
    pub fn new(mut costs: Processor, patches: &mut Patches) -> Cores {
        for function in core::mem::take(&mut costs.functions) {
            patches.count_entries(function);
        }
        GATE.calls_left.store(FUNCTIONS_MAX, Relaxed);
        Cores { free_at: alloc::vec![0; costs.cores as usize], costs, computed: 0 }
    }

    /// The nanoseconds of all work so far.
    pub fn computed(&self) -> u64 {
        self.computed
    }

    /// How many processors the program sees.
    pub fn count(&self) -> u32 {
        self.costs.cores
    }

    /// The nanoseconds for the bytes that a system call with this result has moved. Only the calls
    /// listed here are charged for their bytes.
    pub fn cost_of_result(&self, number: u64, result: u64) -> u64 {
        let moves_bytes =
            matches!(number, sys::READ | sys::WRITE | sys::PREAD64 | sys::PWRITE64 | sys::WRITEV);
        if moves_bytes && result.cast_signed() > 0 {
            result * self.costs.per_kilobyte / 1_024
        } else {
            0
        }
    }

    /// Makes the current thread, which has just entered, wait for a core to do its work.
    pub fn charge(&mut self, scheduler: &mut Scheduler, cause: Cause) {
        let Some(core) = self.free_at.iter_mut().min() else { return };
        let is_system_call = matches!(cause, Cause::Call | Cause::TrappedCall);
        let functions =
            (FUNCTIONS_MAX - GATE.calls_left.swap(FUNCTIONS_MAX, Relaxed)).cast_unsigned();
        let work = functions * self.costs.per_thousand_calls / 1_000
            + u64::from(is_system_call) * self.costs.per_system_call
            + core::mem::take(&mut scheduler.current().uncharged_ns);
        self.computed += work;
        *core = (*core).max(scheduler.now()) + work;
        scheduler.delay_to_at_least(*core);
    }
}
