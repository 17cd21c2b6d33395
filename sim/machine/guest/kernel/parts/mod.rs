//! The parts of the kernel. Each owns its state, and borrows only the other state that it needs.
//! None names the type `Kernel`, and no two use each other.
//!
//! Where many calls need the same borrows, a struct such as `SocketCalls` holds them for one call.

pub mod breakpoints;
pub mod clock;
pub mod cores;
pub mod descriptors;
pub mod files;
pub mod futexes;
pub mod locks;
pub mod memory;
pub mod paths;
pub mod pipes;
pub mod pollers;
pub mod processes;
pub mod readiness;
pub mod removed;
pub mod scheduler;
pub mod signals;
pub mod sockets;
pub mod spaces;
pub mod stalls;
pub mod system;
pub mod timers;
pub mod world;
