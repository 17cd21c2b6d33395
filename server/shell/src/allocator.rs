//! Makes the allocator, mimalloc, return freed memory to the operating system.
#![allow(unsafe_code, reason = "the allocator has a C interface")]

/// Returns to the operating system what this thread allocated and other threads have freed.
/// mimalloc notices that only when the thread allocates again, so an idle worker would keep the
/// memory of the largest list that it has read.
pub fn release_freed() {
    // SAFETY: `mi_collect` touches only the calling thread's heap, and only blocks that are free.
    unsafe { libmimalloc_sys::mi_collect(true) };
}
