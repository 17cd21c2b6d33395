//! Replacements for the C library and `std`: a heap, `memcpy` and related functions, and a panic
//! handler.

use alloc::format;
use alloc::vec::Vec;
use core::alloc::{GlobalAlloc, Layout};
use core::arch::global_asm;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;

use super::host;
use crate::abi::{
    MAP_ANONYMOUS, MAP_FIXED_NOREPLACE, MAP_NORESERVE, MAP_PRIVATE, MAP_SHARED, PROT_RW, sys,
};
use crate::layout::{HEAP, PAGE};

/// The heap grows in steps of this size.
const STEP_BYTES: u64 = 16 << 20;
/// The size of a heap that real processes share. It cannot grow.
const SHARED_BYTES: u64 = 4 << 30;

/// An allocator of blocks whose sizes are powers of two. It has one free list for each size.
struct Heap;

#[global_allocator]
static ALLOCATOR: Heap = Heap;

/// The allocator's state. It lives in the heap's first page, so that processes share it along with
/// the heap.
pub struct Header {
    /// The first free block of each size, indexed by the size's logarithm, or 0.
    free: [AtomicU64; 64],
    /// The address at which the never-used part of the heap begins.
    used: AtomicU64,
    /// The address at which the mapped part of the heap ends.
    mapped: AtomicU64,
    /// The ID of the real process that may run. It is 0 until the heap is shared.
    pub baton: AtomicU64,
}

pub fn header() -> &'static Header {
    // SAFETY: `create_heap` maps the page before anything else runs, and zeros are a `Header`.
    unsafe { &*(HEAP.start as *const Header) }
}

/// Maps zeroed memory at an unused address. Returns whether that has succeeded.
fn map(start: u64, length: u64, sharing: u64) -> bool {
    let flags = sharing | MAP_ANONYMOUS | MAP_NORESERVE | MAP_FIXED_NOREPLACE;
    // SAFETY: it replaces no mapping.
    unsafe { host::call(sys::MMAP, [start, length, PROT_RW, flags]) }.is_ok()
}

/// Maps the first part of the heap, or exits. It must run before anything allocates.
pub fn create_heap() {
    if !map(HEAP.start, STEP_BYTES, MAP_PRIVATE) {
        host::exit(1);
    }
    header().used.store(HEAP.start + PAGE, Relaxed);
    header().mapped.store(HEAP.start + STEP_BYTES, Relaxed);
}

/// Moves the heap into memory that forks share. Returns whether the machine allows that.
pub fn share_heap() -> bool {
    let copy = HEAP.end - SHARED_BYTES;
    let used = header().used.load(Relaxed) - HEAP.start;
    if used > SHARED_BYTES || !map(copy, SHARED_BYTES, MAP_SHARED) {
        return false;
    }
    let result: u64;
    // SAFETY: every byte of the heap has the same value afterwards. The copy and the move are one
    // block, so that the compiler cannot put a store between them.
    unsafe {
        core::arch::asm!("rep movsb; mov rdi, r9; mov rsi, rdx; syscall",
            inout("rax") sys::MREMAP => result, inout("rdi") copy => _,
            inout("rsi") HEAP.start => _, inout("rcx") used => _, in("rdx") SHARED_BYTES,
            in("r10") host::MAYMOVE_AND_FIXED, in("r8") HEAP.start, in("r9") copy, out("r11") _);
    }
    if result != HEAP.start {
        return false;
    }
    header().mapped.store(HEAP.start + SHARED_BYTES, Relaxed);
    true
}

/// The size of the block for an allocation. It always has room for the link of a free list.
fn block_size(layout: Layout) -> u64 {
    layout.size().max(layout.align()).max(16).next_power_of_two() as u64
}

// SAFETY: a block is new or comes off a free list, so none is handed out twice; it is aligned to
// its size or to a page, and the kernel has no type that asks for more.
unsafe impl GlobalAlloc for Heap {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let size = block_size(layout);
        let free = &header().free[size.ilog2() as usize];
        if let block @ 1.. = free.load(Relaxed) {
            // SAFETY: `dealloc` has put the next free block's address there.
            free.store(unsafe { *(block as *const u64) }, Relaxed);
            return block as *mut u8;
        }
        let block = header().used.load(Relaxed).next_multiple_of(size.min(PAGE));
        let mapped = header().mapped.load(Relaxed);
        let end = (block + size).next_multiple_of(STEP_BYTES);
        if end > mapped {
            // A shared heap cannot grow, because the other processes would lack the new mapping.
            if header().baton.load(Relaxed) != 0 || !map(mapped, end - mapped, MAP_PRIVATE) {
                return core::ptr::null_mut();
            }
            header().mapped.store(end, Relaxed);
        }
        header().used.store(block + size, Relaxed);
        block as *mut u8
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let free = &header().free[block_size(layout).ilog2() as usize];
        // SAFETY: the block is ours again, aligned, and has room for an address.
        unsafe { *block.cast::<u64>() = free.load(Relaxed) };
        free.store(block as u64, Relaxed);
    }
}

#[panic_handler]
fn panic(info: &core::panic::PanicInfo<'_>) -> ! {
    crate::parts::world::give_up(
        format!("go on after a bug in its guest kernel: {info}"),
        Vec::new(),
    )
}

// These are in assembly, because the compiler would turn Rust loops into calls of these very
// functions. The precompiled `core` and `alloc` refer to the last two symbols, which are never
// reached.
//
// `memmove` is `memcpy` unless the destination begins inside the source. In that case it copies
// backwards, first by words (label 2) and then by bytes (label 3).
global_asm!(
    ".globl memcpy, memmove, memset, memcmp, bcmp, strlen, rust_eh_personality, _Unwind_Resume",
    "memmove: mov rax, rdi; sub rax, rsi; cmp rax, rdx; jae memcpy",
    "  mov rax, rdi",
    "2: cmp rdx, 8; jb 3f; sub rdx, 8; mov rcx, [rsi + rdx]; mov [rdi + rdx], rcx; jmp 2b",
    "3: sub rdx, 1; jb 4f; mov cl, [rsi + rdx]; mov [rdi + rdx], cl; jmp 3b",
    "memcpy: mov rax, rdi; mov rcx, rdx; rep movsb",
    "4: ret",
    "memset: mov r8, rdi; mov eax, esi; mov rcx, rdx; rep stosb; mov rax, r8; ret",
    "memcmp: bcmp: xor eax, eax",
    "5: sub rdx, 1; jb 4b; movzx eax, byte ptr [rdi]; movzx ecx, byte ptr [rsi]",
    "  inc rdi; inc rsi; sub eax, ecx; jz 5b; ret",
    "strlen: mov rax, -1",
    "6: inc rax; cmp byte ptr [rdi + rax], 0; jne 6b; ret",
    "rust_eh_personality: _Unwind_Resume: ud2",
);
