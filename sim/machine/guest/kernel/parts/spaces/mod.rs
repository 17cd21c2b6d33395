//! Address spaces. Each is a real process (see `machine::baton`). A child of `vfork` shares its
//! parent's address space until it calls `execve`.

mod generated;
mod loader;
pub mod segments;

use alloc::rc::Rc;
use alloc::vec::Vec;

use self::generated::GeneratedCode;
use super::files::Files;
use super::memory::Memory;
use super::world::World;
use crate::abi::*;
use crate::layout::PAGE;
use crate::machine::patch::{self, Patches};
use crate::machine::{baton, host};
use crate::outcome::{Outcome, unsupported};
use crate::protocol::{Aside, CPUID};
use crate::slots::Slots;

const HUGE_PAGE: u64 = 2 << 20;
const MAP_HUGETLB: u64 = 0x4_0000;
const MADV_HUGEPAGE: u64 = 14;

#[derive(Default)]
pub struct Spaces {
    all: Slots<Space>,
    /// The index of the address space whose real process is running.
    current: usize,
    /// Whether a process has ended since `free_unused`, so that its address space may be unused.
    may_have_unused: bool,
}

#[derive(Clone)]
pub struct Space {
    /// The ID of its real process, once there are several.
    real_process: u64,
    memory: Memory,
    patches: Patches,
    /// The program's auxiliary vector.
    auxiliary: Vec<u64>,
    is_go: bool,
    generated: GeneratedCode,
}

impl Spaces {
    /// Adds the address space of the first process, and returns its index.
    pub fn add_first(&mut self) -> usize {
        self.all.add(Space::map_empty())
    }

    pub fn get(&self, index: usize) -> Option<&Space> {
        self.all.get(index)
    }

    pub fn current(&self) -> &Space {
        &self.all[self.current]
    }

    pub fn current_mut(&mut self) -> &mut Space {
        &mut self.all[self.current]
    }

    pub fn current_index(&self) -> usize {
        self.current
    }

    /// Makes an address space the current one. Returns the ID of its real process, to which the
    /// caller must pass the baton.
    pub fn switch_to(&mut self, index: usize) -> u64 {
        self.current = index;
        self.current().real_process
    }

    /// Copies the current address space, and returns the copy's index.
    pub fn fork(&mut self, world: &mut World) -> Outcome<usize> {
        self.current_mut().real_process = host::process_id();
        let Some(real_process) = baton::fork() else {
            return unsupported("start a child process, because this machine refuses to fork");
        };
        world.aside(Aside::Adopt { process: real_process as u32 });
        let copy = Space { real_process, ..self.current().clone() };
        Ok(self.all.add(copy))
    }

    pub fn note_ended_process(&mut self) {
        self.may_have_unused = true;
    }

    pub fn may_have_unused(&self) -> bool {
        self.may_have_unused
    }

    /// Ends the address spaces that no process uses. The first always stays, because the world
    /// identifies the guest by its real process.
    pub fn free_unused(&mut self, world: &mut World, is_used: impl Fn(usize) -> bool) {
        self.may_have_unused = false;
        for index in self.all.select(|_| true).into_iter().skip(1) {
            if !is_used(index) {
                let process = self.all.remove(index).real_process as u32;
                world.aside(Aside::Reap { process });
            }
        }
    }
}

impl Space {
    /// An address space without a program. It maps fresh memory for stubs in this real process.
    fn map_empty() -> Space {
        Space {
            real_process: 0,
            memory: Memory::default(),
            patches: Patches::map_stubs(),
            auxiliary: Vec::new(),
            is_go: false,
            generated: GeneratedCode::default(),
        }
    }

    pub fn memory(&self) -> &Memory {
        &self.memory
    }

    pub fn patches(&mut self) -> &mut Patches {
        &mut self.patches
    }

    pub fn auxiliary(&self) -> &[u64] {
        &self.auxiliary
    }

    pub fn is_go(&self) -> bool {
        self.is_go
    }

    /// See `GeneratedCode::resolve_fault`.
    pub fn resolve_fault(&mut self, world: &mut World, instruction: u64, accessed: u64) -> bool {
        self.generated.resolve_fault(world, instruction, accessed)
    }

    /// Unmaps everything.
    pub fn clear(&mut self) {
        self.memory.unmap_all();
        *self = Space { real_process: self.real_process, ..Space::map_empty() };
    }

    /// The steps of `mmap` that come before it looks at its descriptor.
    pub fn prepare_mapping(&mut self, hint: u64, length: u64, flags: u64) -> Outcome<()> {
        if flags & MAP_HUGETLB != 0 {
            // The host has no huge pages in reserve.
            return Err(ENOMEM.into());
        }
        if flags & MAP_FIXED != 0 {
            self.generated.unwatch(hint, length);
        }
        Ok(())
    }

    /// Maps anonymous memory. `patched` is the set of instructions that must be patched, as in
    /// `Program::patched`.
    pub fn map_anonymous(
        &mut self,
        files: &mut Files,
        [hint, length, protection, flags, descriptor, offset]: [u64; 6],
        patched: u32,
    ) -> Outcome {
        let is_shared = flags & MAP_SHARED != 0;
        let arguments = [hint, length, protection, flags | MAP_ANONYMOUS, descriptor, offset];
        // Shared memory needs an identity that is the same in all address spaces, as a file has.
        let inode = is_shared.then(|| Rc::new(files.new_number()));
        let address = self.memory.map(arguments, inode)?;
        // A mapping like this may be for generated code, whose `CPUID` must be patched too if the
        // host cannot trap it.
        if protection == PROT_RWX && flags & MAP_FIXED != 0 && patched & CPUID != 0 {
            self.generated.watch(address..address + length);
        }
        // Go grows its heap by fixed mappings of this size. Huge pages for them save a tenth of the
        // real time. A host without them refuses, and is only slower.
        if protection != 0
            && (2 * HUGE_PAGE..=32 * HUGE_PAGE).contains(&length)
            && flags & MAP_FIXED != 0
        {
            let _ = host::change_memory(sys::MADVISE, [address, length, MADV_HUGEPAGE]);
        }
        Ok(address)
    }

    /// Maps a file that has a page cache.
    pub fn map_file(
        &mut self,
        files: &Files,
        [hint, length, protection, flags, _, offset]: [u64; 6],
        inode: Rc<u64>,
    ) -> Outcome {
        let is_shared = flags & MAP_SHARED != 0;
        let arguments = [hint, length, protection, flags, files.page_cache(*inode).0, offset];
        let address = self.memory.map(arguments, Some(inode.clone()))?;
        if protection & PROT_EXEC != 0 && !is_shared {
            let sites = files.sites(*inode).iter().filter_map(|site| site.checked_sub(offset));
            // An intercepted instruction has at least two bytes, which must both be mapped.
            for at in sites.filter(|at| at + 1 < length) {
                patch::intercept(address + at, protection);
            }
        }
        Ok(address)
    }

    pub fn mprotect(&mut self, files: &Files, start: u64, length: u64, protection: u64) -> Outcome {
        // This flag is ignored, because the first stack is mapped at its full size.
        const PROT_GROWSDOWN: u64 = 0x100_0000;
        let protection = protection & !PROT_GROWSDOWN;
        self.generated.unwatch(start, length);
        let shared = self.memory.protect(start, length, protection)?;
        if protection & PROT_WRITE != 0 && shared.iter().any(|inode| files.misses_stores(*inode)) {
            return unsupported("make a shared mapping of a file writable with `mprotect`");
        }
        Ok(0)
    }

    /// Serves `mremap`. Returns the mapping's new address, or `None` if nothing has changed. A
    /// mapping that grows always moves.
    pub fn mremap(
        &mut self,
        [from, length, new_length, flags, to, _]: [u64; 6],
    ) -> Outcome<Option<u64>> {
        // No mapping is larger than user space, and the limit keeps the rounding from overflowing.
        let [length, new_length] =
            [length, new_length].map(|bytes| bytes.min(1 << 47).next_multiple_of(PAGE));
        if length == 0 || !self.memory.is_mapped(from) {
            return Err(EFAULT.into());
        }
        self.generated.unwatch(from, length);
        // The flags are MREMAP_MAYMOVE (1) and MREMAP_FIXED (2).
        let to = match flags as u32 {
            0 | 1 if new_length == length => return Ok(None),
            0 | 1 if new_length < length => {
                self.munmap(from + new_length, length - new_length)?;
                return Ok(Some(from));
            }
            0 => return Err(ENOMEM.into()),
            1 => self.memory.map([0, new_length, 0, MAP_PRIVATE | MAP_ANONYMOUS, 0, 0], None)?,
            3 => to,
            _ => return Err(EINVAL.into()),
        };
        self.memory.move_mapping((from, length), (to, new_length))?;
        Ok(Some(to))
    }

    pub fn munmap(&mut self, start: u64, length: u64) -> Outcome {
        self.generated.unwatch(start, length);
        self.memory.unmap(start, length)?;
        Ok(0)
    }
}
