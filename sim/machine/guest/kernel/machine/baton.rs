//! Runs each address space in a real process of its own.
//!
//! These processes share their real file descriptors and the kernel's heap, which holds all of the
//! kernel's state. Only one process runs at a time, and it is said to hold the **baton**. The
//! others wait in this module, and hold no references into that state. All of them are children of
//! the simulator, which ends them.

use core::arch::asm;
use core::sync::atomic::Ordering::{Acquire, Release};

use super::host;
use super::runtime::{header, share_heap};
use crate::abi::{EAGAIN, ESRCH, SIGCHLD, SIGUSR1, sys};

/// A signal set with the signal that wakes the new holder of the baton. That signal is always
/// blocked, and is received with `sigtimedwait`.
pub const WAKE_UP: u64 = 1 << (SIGUSR1 - 1);

/// Whether there has ever been more than one real process.
pub fn is_shared() -> bool {
    header().baton.load(Acquire) != 0
}

/// Copies the address space into a process that waits for the baton, and returns its ID. Returns
/// `None` if the host refuses to share the heap or to fork.
pub fn fork() -> Option<u64> {
    const CLONE_FILES_AND_PARENT: u64 = 0x8400;
    if !is_shared() && !share_heap() {
        return None;
    }
    header().baton.store(host::process_id(), Release);
    let result: i64;
    // SAFETY: the copy leaves for a new stack at once, so it never uses the caller's references.
    unsafe {
        asm!("syscall; test rax, rax; jz forked", inout("rax") sys::CLONE => result,
            in("rdi") CLONE_FILES_AND_PARENT | SIGCHLD, in("rsi") 0, out("rcx") _, out("r11") _);
    }
    u64::try_from(result).ok()
}

/// Lets another process run, and waits for the baton to come back.
pub(super) fn pass(to: u64) {
    header().baton.store(to, Release);
    // If the receiver has died, `wait` notices that.
    // SAFETY: it touches no memory.
    let _ = unsafe { host::call(sys::KILL, [to, SIGUSR1]) };
    wait();
}

/// Waits for the baton. Exits if its holder has died, so that the world does not wait for ever.
pub(super) fn wait() {
    let own = host::process_id();
    let set = [WAKE_UP];
    // A `timespec` of two seconds: how soon the death of the holder is noticed.
    let timeout = [2_u64, 0];
    while header().baton.load(Acquire) != own {
        // The last argument is the size of a signal set.
        let arguments = [set.as_ptr() as u64, 0, timeout.as_ptr() as u64, 8];
        // SAFETY: it only reads the set and the timeout.
        let waited = unsafe { host::call(sys::RT_SIGTIMEDWAIT, arguments) };
        let holder = header().baton.load(Acquire);
        // The baton is read again, because the holder may have passed it on before it ended.
        if waited == Err(EAGAIN) && has_died(holder) && header().baton.load(Acquire) == holder {
            host::exit(1);
        }
    }
}

/// Whether a real process has died. `process_vm_readv` fails even before the process is reaped,
/// whereas `kill` would still succeed.
fn has_died(process: u64) -> bool {
    let mut byte = 0_u8;
    let to = [&raw mut byte as u64, 1];
    let from = [crate::layout::KERNEL.start, 1];
    let arguments = [process, to.as_ptr() as u64, 1, from.as_ptr() as u64, 1];
    // SAFETY: it writes only the byte.
    unsafe { host::call(sys::PROCESS_VM_READV, arguments) == Err(ESRCH) }
}
