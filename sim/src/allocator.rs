//! The process's allocator: mimalloc. Runs allocate millions of small objects, and each starts with
//! an empty heap.
#![allow(unsafe_code, reason = "the allocator has a C interface")]

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::c_long;

use libmimalloc_sys::{mi_malloc, mi_option_set, mi_option_t};
use mimalloc::MiMalloc;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// `mi_option_purge_delay`, for which the bindings have no name.
const PURGE_DELAY: mi_option_t = 15;
const PURGE_DELAY_MS: c_long = 1_000;

/// `MiMalloc`, without its detour for alignment where a word's is enough.
struct Allocator;

// SAFETY: every block is mimalloc's, and `mi_malloc` aligns its blocks at least to a word.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        match layout.align() <= align_of::<usize>() {
            true => unsafe { mi_malloc(layout.size()).cast() },
            false => unsafe { MiMalloc.alloc(layout) },
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        unsafe { MiMalloc.realloc(block, layout, size) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe { MiMalloc.dealloc(block, layout) }
    }
}

/// Keeps freed memory for the next run. By default it goes back to the system after 10 ms, and
/// faulting it in again takes a tenth of a sweep's time. Call it before starting any thread.
pub fn keep_freed_memory() {
    // SAFETY: the call stores a number in a static table, which no other thread reads yet.
    unsafe { mi_option_set(PURGE_DELAY, PURGE_DELAY_MS) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_option_has_the_default_of_the_purge_delay() {
        // SAFETY: no test sets options.
        assert_eq!(unsafe { libmimalloc_sys::mi_option_get(PURGE_DELAY) }, 10);
    }
}
