//! The guest kernel, which serves a program's system calls deterministically. It runs one thread
//! of one process at a time, and switches between threads only when they enter the kernel.
//!
//! `machine` has all assembly and all `unsafe`. The rest is a state machine: a call that must wait
//! returns `Stop::Blocked`, and is tried again when its thread is woken.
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
mod breakpoints;
mod calls;
mod clock;
mod compute;
mod layout;
mod loader;
#[allow(unsafe_code)]
mod machine;
#[allow(dead_code, reason = "the world's half is not used here")]
#[path = "../src/protocol.rs"]
mod protocol;
mod random;
mod scheduler;
mod slots;
mod space;
mod stall;
mod world;

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use self::abi::Errno;
use self::breakpoints::Breakpoints;
use self::calls::{Description, Files, Pipe, Process, Sockets, Timer};
use self::clock::Clock;
use self::compute::Cores;
use self::machine::cpu::Cpu;
use self::protocol::{Batch, Program, Stalls};
use self::random::Randomness;
use self::scheduler::Threads;
use self::slots::{Selected, Slots};
use self::space::Space;

/// Why a call has no result.
enum Stop {
    /// It has failed.
    Errno(Errno),
    /// Its thread waits, and will try again.
    Blocked,
}

impl From<Errno> for Stop {
    fn from(errno: Errno) -> Stop {
        Stop::Errno(errno)
    }
}

type Outcome<T = u64> = Result<T, Stop>;

#[derive(Default)]
struct Kernel {
    program: Program,
    cpu: Cpu,
    clock: Clock,
    cores: Cores,
    random: Randomness,
    threads: Threads,
    /// The process of the current thread, among all processes.
    process: Selected<Process>,
    /// The address space of this real process, among all address spaces.
    space: Selected<Space>,
    /// Some process is about to end.
    has_dying: bool,
    /// Some address space may have lost its last process.
    has_idle_spaces: bool,
    timers: Vec<Timer>,
    descriptions: Slots<Description>,
    pipes: Slots<Pipe>,
    files: Files,
    sockets: Sockets,
    stalls: Stalls,
    breakpoints: Breakpoints,
    /// The refusals that the world has been told of.
    refused: BTreeSet<String>,
    /// The calls of this turn.
    outbox: Batch,
    inbox: Vec<u8>,
    /// A hash of all entries so far.
    hash: u64,
}

/// Loads the program that the world names. With any argument, only says whether that would work on
/// this machine: prints the CPU features that a program would see, and what must be patched.
fn boot(argument_count: u64) -> Kernel {
    machine::entry::take_control();
    let mut kernel = Kernel { cpu: Cpu::detect(), ..Kernel::default() };
    if argument_count > 1 {
        let answer = alloc::format!("{} {}", kernel.cpu.name(), machine::entry::trap(u32::MAX));
        machine::host::write_all(1, answer.as_bytes());
        machine::host::exit(0);
    }
    kernel.await_turn();
    kernel
}
