//! Address spaces. Each is a real process (`machine::baton`). A child of `vfork` uses that of its
//! parent until it calls `execve`.

use alloc::vec::Vec;
use core::ops::Range;

use crate::Kernel;
use crate::abi::{PROT_RW, PROT_RWX, PROT_WRITE, sys};
use crate::calls::Memory;
use crate::machine::patch::{HLT, Patches};
use crate::machine::{baton, host, user};
use crate::protocol::{Aside, CPUID};

/// How many times a program's first generated code is inspected, and how much of it.
const INSPECTIONS: u32 = 8;
const INSPECTED_BYTES: u64 = 64 << 10;

#[derive(Clone, Default)]
pub struct Space {
    /// The ID of its real process, once there are several.
    pub host: u64,
    pub memory: Memory,
    pub patches: Patches,
    /// The program's auxiliary vector.
    pub auxiliary: Vec<u64>,
    pub is_go: bool,
    /// The first mappings for generated code, while they are watched.
    generated: Vec<Range<u64>>,
    inspections: u32,
}

impl Kernel {
    /// Copies the current address space, and returns the copy's index.
    pub fn fork_space(&mut self) -> usize {
        self.space.host = host::process_id();
        let Some(host) = baton::fork() else {
            self.unsupported("start a child process, because this machine refuses to fork".into())
        };
        self.aside(Aside::Adopt { process: host as u32 });
        let copy = Space { host, ..self.space.clone() };
        self.space.all.add(copy)
    }

    /// Unmaps all of the current address space.
    pub fn clear_space(&mut self) {
        self.space.memory.unmap_all();
        *self.space = Space { host: self.space.host, ..Space::default() };
        self.forget_unused_inodes();
    }

    /// Ends the address spaces that have no process. The world knows the guest by the first.
    pub fn free_idle_spaces(&mut self) {
        for index in self.space.all.select(|_| true).into_iter().skip(1) {
            if self.process.all.position(|it| it.space == index && !it.is_zombie).is_none() {
                let process = self.space.all.remove(index).host as u32;
                self.aside(Aside::Reap { process });
            }
        }
        self.forget_unused_inodes();
    }

    /// HotSpot generates the code that executes `CPUID`. If the machine cannot trap that, the first
    /// mappings for such code are for a while either writable or executable, but not both.
    pub fn watch_generated_code(&mut self, range: Range<u64>) {
        if self.space.inspections < INSPECTIONS && self.program.patched & CPUID != 0 {
            protect(self.space.generated.push_mut(range), PROT_RW);
        }
    }

    /// Ends the watch of the mappings that the program is about to change.
    pub fn unwatch_generated_code(&mut self, start: u64, length: u64) {
        let overlaps =
            |it: &mut Range<u64>| start < it.end && it.start < start.saturating_add(length);
        self.space.generated.extract_if(.., overlaps).for_each(|it| protect(&it, PROT_RWX));
    }

    /// Mends a page fault of the instruction `at`, if the watch has caused it.
    pub fn is_watch_fault(&mut self, at: u64, address: u64) -> bool {
        let watched = self.space.generated.iter().find(|it| it.contains(&address)).cloned();
        let Some(watched @ Range { start, end }) = watched else { return false };
        protect(&watched, PROT_RW);
        if watched.contains(&at) {
            let code = user::bytes(start, INSPECTED_BYTES.min(end - start)).to_vec();
            self.aside(Aside::Inspect { code }).iter().for_each(|it| user::write(start + it, HLT));
            protect(&watched, PROT_RWX & !PROT_WRITE);
            self.space.inspections += 1;
        }
        if self.space.inspections == INSPECTIONS {
            self.unwatch_generated_code(0, u64::MAX);
        }
        true
    }
}

fn protect(&Range { start, end }: &Range<u64>, protection: u64) {
    host::change_memory(sys::MPROTECT, [start, end - start, protection]).expect("it is mapped");
}
