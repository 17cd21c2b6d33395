//! Everything that touches the processor, the host's kernel or raw memory.
//!
//! The safety arguments make two assumptions. First, each real process has one thread, and only one
//! process runs at a time (see `baton`). Second, the program may be faulty but is not hostile: it
//! shares the address space, and could overwrite the kernel.

pub mod baton;
pub mod cpu;
pub mod entry;
pub mod frame;
pub mod host;
pub mod patch;
mod runtime;
pub mod user;
