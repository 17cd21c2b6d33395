//! Everything that touches the processor, the host's kernel or raw memory.
//!
//! The arguments for `unsafe` rest on two premises. The process has one host thread. The program
//! may be faulty but is not hostile: it shares the address space, and could overwrite the kernel.

pub mod cpu;
pub mod entry;
pub mod host;
pub mod patch;
mod runtime;
pub mod user;
