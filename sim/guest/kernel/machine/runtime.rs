//! What the C library and `std` would provide: a heap, `memcpy` and its kin, and a panic handler.

use alloc::format;
use alloc::vec::Vec;
use core::alloc::{GlobalAlloc, Layout};
use core::arch::global_asm;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;

use super::host;
use crate::abi::{MAP_ANONYMOUS, MAP_FIXED_NOREPLACE, MAP_NORESERVE, MAP_PRIVATE, PROT_RW, sys};
use crate::layout::{HEAP, PAGE};

/// Blocks whose sizes are powers of two. Those that are freed wait in a list for their size.
struct Heap {
    free: [AtomicU64; 64],
    used: AtomicU64,
    mapped: AtomicU64,
}

#[global_allocator]
static ALLOCATOR: Heap = Heap {
    free: [const { AtomicU64::new(0) }; 64],
    used: AtomicU64::new(HEAP.start),
    mapped: AtomicU64::new(HEAP.start),
};

fn block_size(layout: Layout) -> u64 {
    layout.size().max(layout.align()).max(16).next_power_of_two() as u64
}

// SAFETY: a block is new or comes off a free list, so none is handed out twice; it is aligned to
// its size or to a page, and the kernel has no type that asks for more.
unsafe impl GlobalAlloc for Heap {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let size = block_size(layout);
        let free = &self.free[size.ilog2() as usize];
        if let block @ 1.. = free.load(Relaxed) {
            // SAFETY: `dealloc` has put the next free block's address there.
            free.store(unsafe { *(block as *const u64) }, Relaxed);
            return block as *mut u8;
        }
        let block = self.used.load(Relaxed).next_multiple_of(size.min(PAGE));
        let (mapped, end) = (self.mapped.load(Relaxed), (block + size).next_multiple_of(16 << 20));
        if end > mapped {
            let flags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE | MAP_FIXED_NOREPLACE;
            // SAFETY: it replaces no mapping.
            if unsafe { host::call(sys::MMAP, [mapped, end - mapped, PROT_RW, flags]) }.is_err() {
                return core::ptr::null_mut();
            }
            self.mapped.store(end, Relaxed);
        }
        self.used.store(block + size, Relaxed);
        block as *mut u8
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let free = &self.free[block_size(layout).ilog2() as usize];
        // SAFETY: the block is ours again, aligned, and has room for an address.
        unsafe { *block.cast::<u64>() = free.load(Relaxed) };
        free.store(block as u64, Relaxed);
    }
}

#[panic_handler]
fn panic(info: &core::panic::PanicInfo<'_>) -> ! {
    crate::world::give_up(format!("go on after a bug in its guest kernel: {info}"), Vec::new())
}

// In assembly, because the compiler turns such loops into calls of these very functions. The last
// two symbols are named by the precompiled `core` and `alloc`, and never reached.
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
