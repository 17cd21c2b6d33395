//! Everything that touches the processor, the host's kernel or raw memory.
//!
//! The arguments for `unsafe` rest on two premises. Each real process has one thread, and only one
//! of them runs at a time (`baton`). The program may be faulty but is not hostile: it shares the
//! address space, and could overwrite the kernel.

pub mod baton;
pub mod cpu;
pub mod entry;
pub mod frame;
pub mod host;
pub mod patch;
mod runtime;
pub mod user;
