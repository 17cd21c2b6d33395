//! Reads and writes the program's memory during a system call.
//!
//! Accessing an unmapped address raises a signal, which ends the guest (`entry`). A reference into
//! this memory must not outlive the system call.

use core::arch::global_asm;
use core::ffi::CStr;

/// A type of which any bits are a value, and which has no padding.
pub trait Plain: Copy {}

impl Plain for u8 {}
impl Plain for u16 {}
impl Plain for u32 {}
impl Plain for u64 {}
impl<T: Plain, const N: usize> Plain for [T; N] {}

pub fn read<T: Plain>(address: u64) -> T {
    // SAFETY: any bits are a `T`, and a fault never returns.
    unsafe { (address as *const T).read_unaligned() }
}

/// Reads unless the address is null.
pub fn read_optional<T: Plain>(address: u64) -> Option<T> {
    (address != 0).then(|| read(address))
}

pub fn write<T: Plain>(address: u64, value: T) {
    // SAFETY: the program does not know the kernel's addresses, and a fault never returns.
    unsafe { (address as *mut T).write_unaligned(value) }
}

/// Writes the values as an array that starts at the address.
pub fn write_array<T: Plain>(mut address: u64, values: &[T]) {
    for value in values {
        write(address, *value);
        address += size_of::<T>() as u64;
    }
}

/// Writes unless the address is null.
pub fn write_optional<T: Plain>(address: u64, value: T) {
    if address != 0 {
        write(address, value);
    }
}

/// A buffer of the program. The caller must drop it before the call returns, and before it takes
/// another that may overlap it, because nothing bounds its lifetime.
pub fn bytes<'a>(address: u64, length: u64) -> &'a mut [u8] {
    if length == 0 {
        return &mut [];
    }
    // SAFETY: the program does not run during a call, calls use one of its buffers at a time, and
    // a fault never returns.
    unsafe { core::slice::from_raw_parts_mut(address as *mut u8, length as usize) }
}

/// Writes as much of `content` as there is room for, and returns how much that was.
pub fn write_bytes(address: u64, room: u64, content: &[u8]) -> u64 {
    let count = room.min(content.len() as u64);
    bytes(address, count).copy_from_slice(&content[..count as usize]);
    count
}

/// A string that ends with a zero, without that zero. The rules of `bytes` apply.
pub fn string<'a>(address: u64) -> &'a [u8] {
    // SAFETY: as for `bytes`.
    unsafe { CStr::from_ptr(address as *const _) }.to_bytes()
}

global_asm!(".globl load_or_zero", "load_or_zero: mov rax, [rdi]; ret");

unsafe extern "C" {
    /// The word at any address. If that faults, `entry` makes it return 0.
    pub safe fn load_or_zero(address: u64) -> u64;
}
