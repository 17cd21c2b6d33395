//! The address space layout. Addresses are fixed or allocated in sequence, so Linux's address
//! randomization has no effect. All code lies below 2 GiB, so a 32-bit jump reaches any of it.

use core::ops::Range;

pub const PAGE: u64 = 4096;

/// Where a position-independent program is loaded.
pub const PROGRAM: u64 = crate::protocol::LOAD_BIAS;
/// Where the dynamic linker is loaded.
pub const INTERPRETER: u64 = crate::protocol::INTERPRETER_BIAS;
/// Where shared libraries are mapped.
pub const LIBRARIES: Range<u64> = 0x4000_0000..0x5f00_0000;
/// The vDSO, and the code to which patched instructions jump.
pub const STUBS: Range<u64> = 0x5f00_0000..0x6000_0000;
/// The guest kernel's own executable, as `layout.ld` places it.
pub const KERNEL: Range<u64> = 0x6000_0000..0x6100_0000;
/// Mappings for which the program names no address.
pub const MAPPINGS: Range<u64> = 0x6000_0000_0000..0x6e00_0000_0000;
/// The kernel's heap. The host's stack and vDSO are somewhere above.
pub const HEAP: Range<u64> = 0x6e00_0000_0000..0x6f00_0000_0000;
