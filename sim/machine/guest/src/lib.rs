//! The guest kernel of the sandbox world: a small executable that loads an unmodified x86-64 Linux
//! program into its own process, and serves all its system calls deterministically. `README.md`
//! says how.
//!
//! This library has the executable's [`IMAGE`], and the [`protocol`] that it speaks on its standard
//! input and output.

extern crate alloc;

pub mod abi;
pub mod protocol;

/// The executable. Empty unless the target is Linux on x86-64.
pub const IMAGE: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/detsim-guest"));

// `build.rs` compiles it. This only lets rustfmt find it.
#[cfg(any())]
#[path = "../kernel/main.rs"]
mod kernel;
