//! Tests the parts that need neither a program nor a world, in an ordinary process. Where a call
//! takes an address in the program, it gets that of a variable of the test.
#![cfg(all(target_os = "linux", target_arch = "x86_64"))]
#![allow(dead_code, unused_imports, reason = "the kernel uses more of these modules")]
#![allow(clippy::unit_arg, reason = "as in the kernel")]

extern crate alloc;

#[path = "../buffers.rs"]
mod buffers;
#[path = "../layout.rs"]
mod layout;
#[path = "../names.rs"]
mod names;
#[path = "../outcome.rs"]
mod outcome;
#[path = "../random.rs"]
mod random;
#[path = "../slots.rs"]
mod slots;

#[allow(unsafe_code)]
#[path = "../machine"]
mod machine {
    pub mod cpu;
    pub mod frame;
    pub mod host;
    pub mod user;
}

#[path = "../parts"]
mod parts {
    pub mod clock;
    pub mod descriptors;
    pub mod locks;
    pub mod memory;
    pub mod pipes;
    pub mod pollers;
    pub mod processes;
    pub mod readiness;
    pub mod removed;
    pub mod scheduler;
    pub mod signals;
    pub mod sockets;
    pub mod timers;
    pub mod world;
}

mod descriptions;
mod processes;
mod ranges;
mod time;

use detsim_guest::{abi, protocol};

use self::buffers::Buffers;
use self::machine::frame::Frame;
use self::parts::descriptors::Descriptions;
use self::parts::memory::Memory;
use self::parts::pollers::Pollers;
use self::parts::processes::Processes;
use self::parts::processes::delivery::SignalCalls;
use self::parts::scheduler::{Pending, Scheduler};
use self::parts::sockets::{SocketCalls, Sockets};
use self::parts::world::World;
use self::protocol::{Clocks, Program, QUANTUM_NS};

#[derive(Default)]
struct Guest {
    program: Program,
    scheduler: Scheduler,
    processes: Processes,
    descriptions: Descriptions,
    pollers: Pollers,
    sockets: Sockets,
    memory: Memory,
    world: World,
}

impl Guest {
    /// One process in its first turn, whose one thread is in a call.
    fn new() -> Guest {
        let mut guest = Guest::default();
        guest.program.arguments.push("test".into());
        guest.processes.add_first(&guest.program, 0);
        guest.scheduler.clock_mut().begin_turn(turn_at(0));
        guest.spawn(0);
        guest
    }

    fn spawn(&mut self, process: usize) {
        self.scheduler.spawn(process, Frame::default(), 0).call = Some(Pending::default());
    }

    fn signals(&mut self) -> SignalCalls<'_> {
        let Guest { processes, scheduler, pollers, descriptions, memory, .. } = self;
        SignalCalls { processes, scheduler, pollers, descriptions, memory, is_go: false }
    }

    fn sockets(&mut self) -> SocketCalls<'_> {
        let Guest { sockets, descriptions, pollers, scheduler, world, processes, program, .. } =
            self;
        let is_go = false;
        SocketCalls { sockets, descriptions, pollers, scheduler, world, processes, program, is_go }
    }
}

/// A turn in which the monotonic clock shows the virtual time.
fn turn_at(now: u64) -> Clocks {
    Clocks { now, monotonic: now, monotonic_span: QUANTUM_NS, ..Clocks::default() }
}

fn address<T: ?Sized>(variable: &mut T) -> u64 {
    std::ptr::from_mut(variable).expose_provenance() as u64
}

fn buffer<T: ?Sized>(variable: &mut T) -> Buffers {
    let length = size_of_val(variable) as u64;
    Buffers::One(address(variable), length)
}
