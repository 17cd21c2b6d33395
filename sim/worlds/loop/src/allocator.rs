//! The process's allocator: mimalloc. Runs allocate millions of small objects, and each starts with
//! an empty heap.
#![allow(unsafe_code, reason = "the allocator has a C interface")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::ffi::c_long;

use libmimalloc_sys::{mi_malloc, mi_option_set, mi_option_t};
use mimalloc::MiMalloc;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// `mi_option_purge_delay`, for which the bindings have no name.
const PURGE_DELAY: mi_option_t = 15;
const PURGE_DELAY_MS: c_long = 1_000;
/// `mi_option_arena_purge_mult`: the factor by which whole segments are kept longer than the purge
/// delay.
const ARENA_PURGE_MULT: mi_option_t = 24;

/// Blocks of this size are the system's, which moves their pages when they grow. mimalloc would copy
/// them, and so need twice the memory of a long run's history for a moment.
const LARGE_BYTES: usize = 32 << 20;

/// `MiMalloc`, but blocks that need no more than word alignment skip its slower aligned path.
struct Allocator;

// SAFETY: a block's size says whose it is, and `mi_malloc` aligns its blocks at least to a word.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.size() >= LARGE_BYTES {
            unsafe { System.alloc(layout) }
        } else if layout.align() <= align_of::<usize>() {
            unsafe { prefetch_next(mi_malloc(layout.size()).cast()) }
        } else {
            unsafe { MiMalloc.alloc(layout) }
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        match layout.size() {
            LARGE_BYTES.. => unsafe { System.alloc_zeroed(layout) },
            _ => unsafe { MiMalloc.alloc_zeroed(layout) },
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        match (layout.size(), size) {
            (..LARGE_BYTES, ..LARGE_BYTES) => unsafe { MiMalloc.realloc(block, layout, size) },
            (LARGE_BYTES.., LARGE_BYTES..) => unsafe { System.realloc(block, layout, size) },
            _ => unsafe {
                let moved = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
                if !moved.is_null() {
                    moved.copy_from_nonoverlapping(block, size.min(layout.size()));
                    self.dealloc(block, layout);
                }
                moved
            },
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        match layout.size() {
            LARGE_BYTES.. => unsafe { System.dealloc(block, layout) },
            _ => unsafe { MiMalloc.dealloc(block, layout) },
        }
    }
}

/// Starts to load the block that mimalloc will hand out after this one, whose address is still in
/// this one's first word. Waiting for cold blocks took a twentieth of a sweep's time.
///
/// # Safety
/// `block` is null or at least a word long.
unsafe fn prefetch_next(block: *mut u8) -> *mut u8 {
    #[cfg(target_arch = "x86_64")]
    if !block.is_null() {
        // SAFETY: the word is readable, and a prefetch of any address is harmless. Rust itself may
        // not read it, because it counts as uninitialized.
        unsafe {
            std::arch::asm!(
                "mov {0}, [{0}]",
                "prefetcht0 [{0}]",
                inout(reg) block => _,
                options(nostack, readonly, preserves_flags),
            );
        }
    }
    block
}

/// Keeps freed memory for the next run. By default it goes back to the system after 10 ms, and
/// faulting it in again takes a tenth of a sweep's time. More than a second would add up the
/// memory of several large runs. Call it before starting any thread.
pub fn keep_freed_memory() {
    for (option, value) in [(PURGE_DELAY, PURGE_DELAY_MS), (ARENA_PURGE_MULT, 1)] {
        // SAFETY: the call stores a number in a static table, which no other thread reads yet.
        unsafe { mi_option_set(option, value) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_keeps_its_content_when_it_changes_hands() {
        let mut block = vec![7_u8; 100];
        for size in [LARGE_BYTES, 2 * LARGE_BYTES, LARGE_BYTES - 1, 100] {
            block.reserve_exact(size - block.len());
            block.shrink_to(size);
            assert_eq!((block.capacity(), &block[..]), (size, &[7; 100][..]));
        }
    }

    #[test]
    fn the_options_have_the_defaults_of_those_that_are_meant() {
        // SAFETY: no test sets options.
        let default = |option| unsafe { libmimalloc_sys::mi_option_get(option) };
        assert_eq!([PURGE_DELAY, ARENA_PURGE_MULT].map(default), [10, 10]);
    }
}
