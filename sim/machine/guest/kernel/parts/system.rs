//! The facts that a program learns about its machine, from system calls and from the processor.

use super::clock::{CLOCK_MONOTONIC, Clock, SECOND};
use crate::abi::EINVAL;
use crate::machine::frame::register::{RAX, RBX, RCX, RDX, RIP};
use crate::machine::{patch, user};
use crate::outcome::{Outcome, done};

pub const MEMORY_BYTES: u64 = 8 << 30;
pub const RELEASE: &str = "6.1.0";

pub fn uname(hostname: &str, to: u64) -> Outcome {
    // `struct utsname` has six fields of 65 bytes.
    let fields = ["Linux", hostname, RELEASE, "#1", "x86_64", ""];
    user::bytes(to, 6 * 65).fill(0);
    for (index, field) in (0..).zip(fields) {
        user::write_bytes(to + 65 * index, 64, field.as_bytes());
    }
    Ok(0)
}

pub fn sysinfo(clock: &Clock, to: u64) -> Outcome {
    let uptime = clock.reading(CLOCK_MONOTONIC) / SECOND;
    // A `struct sysinfo`: the uptime, three loads, the total and the free memory, four sizes of
    // other memory, one process, two sizes of high memory, and the unit of all sizes, one byte.
    done(user::write(to, [uptime, 0, 0, 0, MEMORY_BYTES, MEMORY_BYTES, 0, 0, 0, 0, 1, 0, 0, 1]))
}

/// Serves `times`. All CPU times are zero, and the result is the uptime in ticks of 10 ms.
pub fn times(clock: &Clock, to: u64) -> Outcome {
    user::write_optional(to, [0_u64; 4]);
    Ok(clock.reading(CLOCK_MONOTONIC) / (SECOND / 100))
}

/// Writes a mask of one word, and returns its size. `cores` must be from 1 to 64.
pub fn sched_getaffinity(cores: u32, room: u64, to: u64) -> Outcome {
    if room < 8 {
        return Err(EINVAL.into());
    }
    user::write(to, u64::MAX >> (64 - cores));
    Ok(8)
}

/// Reports three empty sets of capabilities, even for root. For another version of the interface,
/// it reports the supported one instead.
pub fn capget(header: u64, to: u64) -> Outcome {
    const VERSION_3: u32 = 0x2008_0522;
    if user::read::<u32>(header) != VERSION_3 {
        user::write(header, VERSION_3);
        return if to == 0 { Ok(0) } else { Err(EINVAL.into()) };
    }
    done(user::write_optional(to, [0_u32; 6]))
}

/// Emulates an instruction if it is `RDTSC`, `RDTSCP` or `CPUID`, and returns whether it is.
/// `instruction` holds the bytes at the instruction pointer, of which the first may be patched.
pub fn emulate(
    instruction: u64,
    registers: &mut [u64; 18],
    ticks: u64,
    cpuid: impl FnOnce(u32) -> [u32; 4],
) -> bool {
    let low = ticks & 0xffff_ffff;
    let high = ticks >> 32;
    // The arms are `RDTSC`, `RDTSCP` and `CPUID`. The results go to RAX, RDX, RCX and RBX, in that
    // order. `RDTSCP` reports processor 0 in RCX.
    let (length, results): (u64, &[u64]) = match instruction.to_le_bytes() {
        [0x0f | patch::HLT, 0x31, ..] => (2, &[low, high]),
        [0x0f | patch::HLT, 0x01, 0xf9, ..] => (3, &[low, high, 0]),
        [0x0f | patch::HLT, 0xa2, ..] => {
            let [a, b, c, d] = cpuid(registers[RAX] as u32);
            (2, &[a, d, c, b].map(u64::from))
        }
        _ => return false,
    };
    for (register, result) in [RAX, RDX, RCX, RBX].into_iter().zip(results) {
        registers[register] = *result;
    }
    registers[RIP] += length;
    true
}
