//! Switches from the program into the guest kernel, and back.
//!
//! Each entry point stores the resume address and the cause in `GATE`, and jumps to `enter`.
//! `enter` saves the registers in the thread's `Frame`, not on its stack, which may be a
//! goroutine's. Patched code and the vDSO jump here. All other entries arrive as Linux signals.

use alloc::boxed::Box;
use alloc::format;
use alloc::vec::Vec;
use core::arch::global_asm;
use core::mem::offset_of;
use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicI64, AtomicPtr, AtomicU64};

use super::frame::{Frame, backtrace, register};
use super::{baton, host, runtime, user};
use crate::Kernel;
use crate::abi::{
    SA_NODEFER, SA_ONSTACK, SA_RESTORER, SA_SIGINFO, SIGBUS, SIGFPE, SIGILL, SIGKILL, SIGSEGV,
    SIGSYS, SIGTRAP, SIGVTALRM, sys,
};
use crate::layout::KERNEL;
use crate::names::prctl::*;
use crate::parts::world::{give_up, give_up_spinning};
use crate::protocol::{CPUID, RDTSC, SYSCALL};

/// A thread that computes for this many seconds without entering the kernel is reported as
/// spinning.
const SPIN_SECONDS: u64 = 5;

const STACK_BYTES: usize = 256 << 10;

/// The code that runs when the kernel returns.
pub enum Next {
    /// The thread with these registers.
    Thread(*mut Frame),
    /// The kernel continues, in the real process with this ID.
    Space(u64),
}

/// Why a thread has entered the kernel.
#[derive(Clone, Copy)]
pub enum Cause {
    /// A system call at a patched site.
    Call,
    /// A system call that has raised a signal.
    TrappedCall,
    /// The vDSO's `clock_gettime`.
    Clock,
    /// The entry of a hooked function.
    Hook,
    /// The breakpoint of a stall.
    Breakpoint,
    /// The thread has entered as many counted functions as it may at a time.
    Counted,
    /// An instruction has faulted, with this `si_code` and `si_addr`.
    Fault { signal: u64, code: u64, address: u64 },
}

/// Values of `Gate::cause` that are not the number of a signal.
pub const CALL: u32 = 100;
pub const CLOCK: u32 = 101;
pub const HOOK: u32 = 102;
pub const COUNTED: u32 = 103;

/// The variables through which the entry code, the signal handler and the kernel communicate.
#[repr(C)]
pub struct Gate {
    /// The address at which the thread resumes.
    pub rip: AtomicU64,
    /// `CALL`, `CLOCK`, `HOOK`, `COUNTED`, or the number of a signal.
    pub cause: AtomicU64,
    /// Holds the thread's stack pointer while `rsp` points into its frame.
    rsp: AtomicU64,
    /// The end of the running thread's frame.
    frame: AtomicU64,
    /// The `si_code` and the `si_addr` of the last signal.
    fault_code: AtomicU64,
    fault_address: AtomicU64,
    /// Each entry of a counted function decrements this, and enters the kernel if it becomes
    /// negative.
    pub calls_left: AtomicI64,
}

pub static GATE: Gate = Gate {
    rip: AtomicU64::new(0),
    cause: AtomicU64::new(0),
    rsp: AtomicU64::new(0),
    frame: AtomicU64::new(0),
    fault_code: AtomicU64::new(0),
    fault_address: AtomicU64::new(0),
    calls_left: AtomicI64::new(0),
};

/// The seconds of processor time since the last entry.
static QUIET_SECONDS: AtomicU64 = AtomicU64::new(0);

#[repr(align(16))]
struct Stack(#[expect(dead_code, reason = "only its address is used")] [u8; STACK_BYTES]);

static mut STACK: Stack = Stack([0; STACK_BYTES]);
static mut SIGNAL_STACK: Stack = Stack([0; STACK_BYTES]);
/// The kernel's state. It is on the heap, which the real processes of all address spaces share.
static STATE: AtomicPtr<Kernel> = AtomicPtr::new(core::ptr::null_mut());

// The assembly below depends on these layouts.
const _: () = assert!(
    offset_of!(Gate, rip) == 0 && offset_of!(Gate, rsp) == 16 && offset_of!(Gate, frame) == 24
);
const _: () = assert!(offset_of!(Frame, xmm) == 16 && offset_of!(Frame, general) == 272);

// `on_start`, `on_fork` and `on_entry` return the frame of the thread that is to run, which the
// code at label 2 restores. The upper halves of vector registers are not saved, because no compiler
// keeps values there across a call. System call 15 is `rt_sigreturn`.
global_asm!(
    ".globl _start, forked, enter, return_from_signal",
    "_start: mov rdi, [rsp]; lea rsp, [rip + {stack} + {size}]; call {on_start}; jmp 2f",
    "forked: lea rsp, [rip + {stack} + {size}]; call {on_fork}; jmp 2f",
    "enter: mov [rip + {gate} + 16], rsp; mov rsp, [rip + {gate} + 24]",
    "  pushfq; push qword ptr [rip + {gate}]; push qword ptr [rip + {gate} + 16]",
    "  .irp name, rcx, rax, rdx, rbx, rbp, rsi, rdi, r15, r14, r13, r12, r11, r10, r9, r8",
    "  push \\name",
    "  .endr",
    "  .irp n, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15",
    "  movaps [rsp - 256 + 16 * \\n], xmm\\n",
    "  .endr",
    "  stmxcsr [rsp - 272]; fnstcw [rsp - 264]",
    "  lea rsp, [rip + {stack} + {size}]; cld; call {on_entry}",
    "2: lea rsp, [rax + 272]; ldmxcsr [rax]; fldcw [rax + 8]",
    "  .irp n, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15",
    "  movaps xmm\\n, [rax + 16 + 16 * \\n]",
    "  .endr",
    "  .irp name, r8, r9, r10, r11, r12, r13, r14, r15, rdi, rsi, rbp, rbx, rdx, rax, rcx",
    "  pop \\name",
    "  .endr",
    "  pop qword ptr [rip + {gate} + 16]; pop qword ptr [rip + {gate}]; popfq",
    "  mov [rip + {gate} + 24], rsp; mov rsp, [rip + {gate} + 16]; jmp [rip + {gate}]",
    "return_from_signal: mov eax, 15; syscall",
    stack = sym STACK,
    size = const STACK_BYTES,
    gate = sym GATE,
    on_start = sym on_start,
    on_fork = sym on_fork,
    on_entry = sym on_entry,
);

unsafe extern "C" {
    pub fn enter();
    fn return_from_signal();
}

extern "C" fn on_start(argument_count: u64) -> *mut Frame {
    runtime::create_heap();
    STATE.store(Box::into_raw(Box::new(crate::boot(argument_count))), Relaxed);
    resume(Kernel::run)
}

extern "C" fn on_fork() -> *mut Frame {
    // Nothing may use the heap before the baton is here.
    baton::wait();
    end_with_parent();
    watch_for_spinning();
    resume(Kernel::run)
}

/// Runs the kernel, beginning with the step `first`, until a thread of this address space can go
/// on. Returns that thread's frame.
fn resume(first: impl FnOnce(&mut Kernel) -> Next) -> *mut Frame {
    // SAFETY: `on_start` has initialized `STATE`. Each reference ends before the program or another
    // process runs, so no other reference exists.
    let kernel = || unsafe { &mut *STATE.load(Relaxed) };
    let mut next = first(kernel());
    loop {
        match next {
            Next::Thread(frame) => return frame,
            Next::Space(process) => baton::pass(process),
        }
        QUIET_SECONDS.store(0, Relaxed);
        next = kernel().run();
    }
}

extern "C" fn on_entry() -> *mut Frame {
    QUIET_SECONDS.store(0, Relaxed);
    let code = GATE.fault_code.load(Relaxed);
    let address = GATE.fault_address.load(Relaxed);
    let cause = match GATE.cause.load(Relaxed) as u32 {
        CALL => Cause::Call,
        CLOCK => Cause::Clock,
        HOOK => Cause::Hook,
        COUNTED => Cause::Counted,
        signal if u64::from(signal) == SIGSYS => Cause::TrappedCall,
        signal => Cause::Fault { signal: signal.into(), code, address },
    };
    resume(|kernel| kernel.entered(cause))
}

/// The real handler of all signals. It only redirects the interrupted code, or gives up. `context`
/// is the beginning of a `ucontext_t`.
extern "C" fn on_signal(signal: u32, info: &[u64; 3], context: &mut [u64; 23]) {
    // `siginfo_t` begins with `si_signo` and `si_errno`, then `si_code` and padding, then
    // `si_addr`.
    let [_, code, address] = *info;
    // The registers follow `uc_flags`, `uc_link` and `uc_stack`.
    let registers = &mut context[5..];
    let at = registers[register::RIP];
    if u64::from(signal) == SIGVTALRM {
        if QUIET_SECONDS.fetch_add(1, Relaxed) >= SPIN_SECONDS {
            give_up_spinning(backtrace(registers).collect());
        }
    } else if at == user::load_or_zero as *const () as u64 {
        // `load_or_zero` has faulted. Skip its load instruction, which is three bytes long.
        registers[register::RIP] = at + 3;
        registers[register::RAX] = 0;
    } else if KERNEL.contains(&at) {
        // The kernel itself has faulted, on a pointer from the program. `GATE.frame` points just
        // past the caller's 18 general registers.
        let frame = GATE.frame.load(Relaxed);
        let caller: [u64; 18] = if frame == 0 { [0; 18] } else { user::read(frame - 18 * 8) };
        let name = sys::name(caller[register::RAX]);
        let what = format!("serve the system call `{name}` with the bad pointer {address:#x}");
        give_up(what, backtrace(&caller).collect());
    } else {
        GATE.rip.store(at, Relaxed);
        GATE.cause.store(signal.into(), Relaxed);
        GATE.fault_code.store(code & 0xffff_ffff, Relaxed);
        GATE.fault_address.store(address, Relaxed);
        registers[register::RIP] = enter as *const () as u64;
    }
}

/// An instruction of classic BPF. A comparison skips the next `if_true` or `if_false` instructions.
const fn bpf(code: u64, if_true: u64, if_false: u64, constant: u64) -> u64 {
    code | if_true << 16 | if_false << 24 | constant << 32
}

/// A seccomp filter that allows a system call if its instruction pointer is in the guest kernel,
/// and raises `SIGSYS` otherwise.
static FILTER: [u64; 7] = {
    let load = 0x20;
    let equal = 0x15;
    let at_least = 0x35;
    let ret = 0x06;
    // These are the offsets of the halves of `instruction_pointer` in `struct seccomp_data`.
    let pointer_low = 8;
    let pointer_high = 12;
    let allow = 0x7fff_0000;
    let trap = 0x3_0000;
    // Each comparison skips to the last instruction if the pointer is outside `KERNEL`, which lies
    // below 4 GiB.
    [
        bpf(load, 0, 0, pointer_high),
        bpf(equal, 0, 4, 0),
        bpf(load, 0, 0, pointer_low),
        bpf(at_least, 0, 2, KERNEL.start),
        bpf(at_least, 1, 0, KERNEL.end),
        bpf(ret, 0, 0, allow),
        bpf(ret, 0, 0, trap),
    ]
};

/// Asks the host to trap a set of the bits `CPUID`, `RDTSC` and `SYSCALL`. Only system calls from
/// the kernel's own code are exempt. Returns the set of instructions that the host cannot trap.
pub fn trap(instructions: u32) -> u32 {
    let filter = [FILTER.len() as u64, FILTER.as_ptr() as u64];
    let requests = [
        // ARCH_SET_CPUID with 0 makes `CPUID` fault.
        (CPUID, sys::ARCH_PRCTL, [0x1012, 0, 0]),
        // The mode 2 is PR_TSC_SIGSEGV.
        (RDTSC, sys::PRCTL, [PR_SET_TSC.into(), 2, 0]),
        // Without this, only root may install a filter.
        (SYSCALL, sys::PRCTL, [PR_SET_NO_NEW_PRIVS.into(), 1, 0]),
        // The mode 2 is SECCOMP_MODE_FILTER.
        (SYSCALL, sys::PRCTL, [PR_SET_SECCOMP.into(), 2, filter.as_ptr() as u64]),
    ];
    let mut refused = 0;
    for (bit, number, arguments) in requests {
        // SAFETY: these calls only read memory, and the kernel has executed its only `CPUID`.
        if instructions & bit != 0 && unsafe { host::call(number, arguments) }.is_err() {
            refused |= bit;
        }
    }
    refused
}

/// Makes a system call that sets the process up, and gives up if it fails.
///
/// # Safety
///
/// As for `host::call`.
unsafe fn must<const N: usize>(what: &str, number: u64, arguments: [u64; N]) {
    // SAFETY: the caller guarantees it.
    if let Err(errno) = unsafe { host::call(number, arguments) } {
        give_up(format!("{what} on this machine (errno {})", errno.0), Vec::new());
    }
}

/// Makes Linux send `SIGVTALRM` for each second of CPU time. A fork does not inherit the timer.
pub fn watch_for_spinning() {
    const ITIMER_VIRTUAL: u64 = 1;
    let every_second = [1_u64, 0, 1, 0];
    // SAFETY: the call only reads the `itimerval`.
    unsafe {
        must("watch for spinning", sys::SETITIMER, [ITIMER_VIRTUAL, every_second.as_ptr() as u64])
    }
}

fn end_with_parent() {
    // SAFETY: the call touches no memory.
    unsafe { must("tie a guest to its parent", sys::PRCTL, [PR_SET_PDEATHSIG.into(), SIGKILL]) }
}

/// Installs the signal handler through which traps and faults enter the kernel, and makes the
/// process die with the thread that started it. Gives up if the host forbids any of this.
pub fn take_control() {
    end_with_parent();
    host::raise_file_limit();
    let stack = [&raw mut SIGNAL_STACK as u64, 0, STACK_BYTES as u64];
    let handler = on_signal as *const ();
    let restorer = return_from_signal as *const ();
    // The handler must be reentrant: its own `load_or_zero` can fault.
    let action =
        [handler as u64, SA_SIGINFO | SA_ONSTACK | SA_RESTORER | SA_NODEFER, restorer as u64, 0];
    // SAFETY: these calls only read what their arguments point to, and the handler runs on a stack
    // of its own.
    unsafe {
        must("name a process", sys::PRCTL, [PR_SET_NAME.into(), c"detsim-guest".as_ptr() as u64]);
        must("handle signals", sys::SIGALTSTACK, [stack.as_ptr() as u64]);
        // 8 is the size of a signal set, and 2 is SIG_SETMASK.
        for signal in [SIGSYS, SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGTRAP, SIGVTALRM] {
            must("handle signals", sys::RT_SIGACTION, [signal, action.as_ptr() as u64, 0, 8]);
        }
        must("handle signals", sys::RT_SIGPROCMASK, [2, [baton::WAKE_UP].as_ptr() as u64, 0, 8]);
    }
    watch_for_spinning();
    // Lets a debugger attach if the parent has started it. The call fails on a host without Yama,
    // which needs no such permission.
    // SAFETY: neither call touches memory.
    let _ = unsafe {
        host::call(sys::GETPPID, [])
            .and_then(|parent| host::call(sys::PRCTL, [PR_SET_PTRACER.into(), parent]))
    };
}
