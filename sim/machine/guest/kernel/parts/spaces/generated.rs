//! Patches `CPUID` in code that HotSpot generates at run time, on machines that cannot trap that
//! instruction. For a while, the first mappings for generated code are either writable or
//! executable, but not both. So the code faults before it runs, and can be inspected.

use alloc::vec::Vec;
use core::ops::Range;

use crate::abi::{PROT_RW, PROT_RWX, PROT_WRITE, sys};
use crate::machine::patch::HLT;
use crate::machine::{host, user};
use crate::parts::world::World;
use crate::protocol::Aside;

/// How many times a program's first generated code is inspected, and how much of it. HotSpot asks
/// for the processor's features early in its start, so later code is left alone.
const INSPECTIONS: u32 = 8;
const INSPECTED_BYTES: u64 = 64 << 10;

#[derive(Clone, Default)]
pub struct GeneratedCode {
    watched: Vec<Range<u64>>,
    inspections: u32,
}

impl GeneratedCode {
    /// Makes a new mapping fault before it is executed, unless the inspections are over.
    pub fn watch(&mut self, range: Range<u64>) {
        if self.inspections < INSPECTIONS {
            protect(&range, PROT_RW);
            self.watched.push(range);
        }
    }

    /// Ends the watch of the mappings that the program is about to change.
    pub fn unwatch(&mut self, start: u64, length: u64) {
        let overlaps = |range: &mut Range<u64>| {
            start < range.end && range.start < start.saturating_add(length)
        };
        for range in self.watched.extract_if(.., overlaps) {
            protect(&range, PROT_RWX);
        }
    }

    /// Handles a page fault of the code at `instruction`, by switching the mapping between writable
    /// and executable. Returns false if the address `accessed` is in no watched mapping.
    pub fn resolve_fault(&mut self, world: &mut World, instruction: u64, accessed: u64) -> bool {
        let watched = self.watched.iter().find(|range| range.contains(&accessed)).cloned();
        let Some(watched @ Range { start, end }) = watched else { return false };
        // Both the program's write and the patches below need a writable mapping.
        protect(&watched, PROT_RW);
        // An instruction within the mapping means that the program is about to execute it. Code
        // that writes to its own mapping faults again and again, until the inspections are over.
        if watched.contains(&instruction) {
            let code = user::bytes(start, INSPECTED_BYTES.min(end - start)).to_vec();
            for offset in world.aside(Aside::Inspect { code }) {
                user::write(start + offset, HLT);
            }
            protect(&watched, PROT_RWX & !PROT_WRITE);
            self.inspections += 1;
        }
        if self.inspections == INSPECTIONS {
            // This range covers all mappings.
            self.unwatch(0, u64::MAX);
        }
        true
    }
}

fn protect(&Range { start, end }: &Range<u64>, protection: u64) {
    host::change_memory(sys::MPROTECT, [start, end - start, protection]).expect("it is mapped");
}
