//! The guest kernel, which serves a program's system calls deterministically. It runs all the
//! program's threads on one real thread, and switches between them only when they enter the kernel.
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

mod abi;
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
mod stall;
mod world;

use alloc::vec::Vec;

use self::abi::Errno;
use self::calls::{Descriptors, Files, Memory, Signals, Sockets};
use self::clock::Clock;
use self::compute::Cores;
use self::machine::cpu::Cpu;
use self::machine::patch::Patches;
use self::protocol::{Batch, Program, Stalls};
use self::random::Randomness;
use self::scheduler::Threads;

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
    patches: Patches,
    clock: Clock,
    cores: Cores,
    random: Randomness,
    threads: Threads,
    signals: Signals,
    memory: Memory,
    descriptors: Descriptors,
    files: Files,
    sockets: Sockets,
    stalls: Stalls,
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
