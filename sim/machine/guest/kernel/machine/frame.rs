//! The registers of a thread that is not running.

use super::user;

/// The most addresses in a backtrace. It also ends a chain of frame pointers that has a cycle.
const STACK_DEPTH: usize = 24;

/// A thread's registers. The assembly in `entry` depends on this layout. `general` has the order of
/// Linux's `sigcontext`.
#[derive(Clone, Default)]
#[repr(C, align(16))]
pub struct Frame {
    /// MXCSR and the x87 control word, which hold the rounding modes.
    pub control: [u64; 2],
    /// `xmm0` to `xmm15`, with two words each.
    pub xmm: [u64; 32],
    pub general: [u64; 18],
}

/// `Frame::control` at the start of a program or of a signal handler.
pub const DEFAULT_CONTROL: [u64; 2] = [0x1f80, 0x37f];

/// Indices into `Frame::general`.
pub mod register {
    pub const R8: usize = 0;
    pub const R9: usize = 1;
    pub const R10: usize = 2;
    pub const R11: usize = 3;
    pub const RDI: usize = 8;
    pub const RSI: usize = 9;
    pub const RBP: usize = 10;
    pub const RBX: usize = 11;
    pub const RDX: usize = 12;
    pub const RAX: usize = 13;
    pub const RCX: usize = 14;
    pub const RSP: usize = 15;
    pub const RIP: usize = 16;
    pub const FLAGS: usize = 17;
}

/// The code addresses on a thread's stack, innermost first, found by following frame pointers. Go
/// always keeps frame pointers. In other programs the result may be garbage, but it is the same in
/// each run.
pub fn backtrace(registers: &[u64]) -> impl Iterator<Item = u64> + use<> {
    // Stacks lie above 4 GiB, and user space ends at 2^47.
    let is_plausible = |frame: &u64| frame.is_multiple_of(8) && (1 << 32..1 << 47).contains(frame);
    let first = Some(registers[register::RBP]).filter(is_plausible);
    let frames = core::iter::successors(first, move |frame| {
        Some(user::load_or_zero(*frame)).filter(is_plausible)
    });
    let callers = frames.map(|frame| user::load_or_zero(frame + 8));
    core::iter::once(registers[register::RIP]).chain(callers).take(STACK_DEPTH)
}
