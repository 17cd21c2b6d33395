//! The guest kernel, which serves a program's system calls deterministically. It runs one thread
//! of one process at a time, and switches between threads only when they enter the kernel.
//!
//! `machine` has all assembly and all `unsafe`. The rest is a state machine: a call that must wait
//! returns `Stop::Blocked`, and is tried again when its thread is woken.
//!
//! The **world** is the simulator, which runs in another process and provides the network, the disk
//! and the time (see `protocol`). The state is in `parts`. `Kernel` runs threads (`run`), takes
//! turns with the world (`turns`), and hands each system call to the parts it concerns (`calls`).
#![no_std]
#![no_main]
#![deny(unsafe_code, clippy::undocumented_unsafe_blocks)]
// Cargo shows no warning of a build script's compiler, and a newer one must not fail a build.
#![cfg_attr(clippy, deny(warnings))]
#![allow(clippy::unit_arg, reason = "`done` keeps a call of the table on one line")]

extern crate alloc;

#[allow(dead_code, reason = "the table of calls is complete")]
#[path = "../src/abi.rs"]
mod abi;
mod buffers;
mod calls;
mod layout;
#[allow(unsafe_code)]
mod machine;
mod names;
mod outcome;
mod parts;
#[allow(dead_code, reason = "the world's half is not used here")]
#[path = "../src/protocol.rs"]
mod protocol;
mod random;
mod run;
mod slots;
mod turns;

use self::machine::cpu::Cpu;
use self::parts::breakpoints::Breakpoints;
use self::parts::clock::{CLOCK_REALTIME, SECOND};
use self::parts::cores::Cores;
use self::parts::descriptors::Descriptions;
use self::parts::files::{FileCalls, Files};
use self::parts::locks::Locks;
use self::parts::paths::{Machine, PathCalls};
use self::parts::pipes::Pipes;
use self::parts::pollers::Pollers;
use self::parts::processes::Processes;
use self::parts::processes::delivery::SignalCalls;
use self::parts::readiness::PollCalls;
use self::parts::scheduler::Scheduler;
use self::parts::sockets::{SocketCalls, Sockets};
use self::parts::spaces::Spaces;
use self::parts::spaces::segments::{SegmentCalls, Segments};
use self::parts::stalls::Stalls;
use self::parts::timers::Timers;
use self::parts::world::World;
use self::protocol::Program;
use self::random::Entropy;

#[derive(Default)]
struct Kernel {
    program: Program,
    cpu: Cpu,
    entropy: Entropy,
    world: World,
    scheduler: Scheduler,
    cores: Cores,
    stalls: Stalls,
    breakpoints: Breakpoints,
    processes: Processes,
    spaces: Spaces,
    segments: Segments,
    timers: Timers,
    descriptions: Descriptions,
    pollers: Pollers,
    files: Files,
    locks: Locks,
    pipes: Pipes,
    sockets: Sockets,
}

/// Lends each group of calls the parts that it needs.
impl Kernel {
    fn file_calls(&mut self) -> FileCalls<'_> {
        let Kernel { files, descriptions, scheduler, world, program, .. } = self;
        FileCalls { files, descriptions, scheduler, world, program }
    }

    fn path_calls(&mut self) -> PathCalls<'_> {
        let Kernel { entropy, spaces, cores, .. } = self;
        let machine = Machine { entropy, spaces, cores: cores.count() };
        let Kernel { files, descriptions, processes, scheduler, world, program, .. } = self;
        PathCalls { files, descriptions, processes, scheduler, world, program, machine }
    }

    fn poll_calls(&mut self) -> PollCalls<'_> {
        let is_server = self.program.is_server;
        let Kernel { pollers, scheduler, descriptions, pipes, processes, sockets, timers, .. } =
            self;
        PollCalls { pollers, scheduler, descriptions, pipes, processes, sockets, timers, is_server }
    }

    fn segment_calls(&mut self) -> SegmentCalls<'_> {
        SegmentCalls {
            segments: &mut self.segments,
            files: &mut self.files,
            space: self.spaces.current_mut(),
            process: self.processes.current().id(),
            user: self.processes.current().user(),
            now: self.scheduler.clock().reading(CLOCK_REALTIME) / SECOND,
        }
    }

    fn signal_calls(&mut self) -> SignalCalls<'_> {
        let memory = self.spaces.current().memory();
        let is_go = self.spaces.current().is_go();
        let Kernel { processes, scheduler, pollers, descriptions, .. } = self;
        SignalCalls { processes, scheduler, pollers, descriptions, memory, is_go }
    }

    fn socket_calls(&mut self) -> SocketCalls<'_> {
        let is_go = self.spaces.current().is_go();
        let Kernel { sockets, descriptions, pollers, scheduler, world, processes, program, .. } =
            self;
        SocketCalls { sockets, descriptions, pollers, scheduler, world, processes, program, is_go }
    }
}

/// Loads the program that the world names. If the executable gets any argument, it only probes this
/// machine: it prints the CPU features that a program would see, and the instructions that cannot
/// be trapped.
fn boot(argument_count: u64) -> Kernel {
    machine::entry::take_control();
    let mut kernel = Kernel { cpu: Cpu::detect(), ..Kernel::default() };
    if argument_count > 1 {
        let answer = alloc::format!("{} {}", kernel.cpu.name(), machine::entry::trap(u32::MAX));
        machine::host::write_output(answer.as_bytes());
        machine::host::exit(0);
    }
    kernel.await_turn();
    kernel
}
