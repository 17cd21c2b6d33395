//! Rewrites the program's code in memory, so that it jumps to the kernel. That is fifty times
//! faster than a signal.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::entry::{CALL, CLOCK, GATE, HOOK, enter};
use super::{host, user};
use crate::abi::{MAP_ANONYMOUS, MAP_FIXED, MAP_PRIVATE, PROT_RWX, sys};
use crate::layout::{PAGE, STUBS};

/// The length of `Patches::emit_entry`'s code.
const ENTRY_BYTES: u64 = 28;

pub struct Patches {
    /// Where the next stub goes. The first page is the vDSO's.
    next: u64,
    /// The ends of the `syscall` instructions, and the functions, that were looked at.
    seen: BTreeSet<u64>,
}

impl Default for Patches {
    fn default() -> Patches {
        let flags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED;
        host::change_memory(sys::MMAP, [STUBS.start, STUBS.end - STUBS.start, PROT_RWX, flags])
            .expect("the host allows writable code");
        Patches { next: STUBS.start + PAGE, seen: BTreeSet::new() }
    }
}

/// A jump with this opcode, as it is encoded at the address `at`.
fn jump(opcode: &[u8], at: u64, to: u64) -> Vec<u8> {
    let distance = to.wrapping_sub(at + opcode.len() as u64 + 4) as u32;
    [opcode, &distance.to_le_bytes()].concat()
}

/// Replaces five bytes of the program by a jump.
fn divert(at: u64, to: u64) {
    let start = at / PAGE * PAGE;
    host::change_memory(sys::MPROTECT, [start, at + 5 - start, PROT_RWX]).expect("it is mapped");
    user::bytes(at, 5).copy_from_slice(&jump(&[0xe9], at, to));
}

impl Patches {
    fn emit(&mut self, code: &[u8]) {
        assert!(self.next + code.len() as u64 <= STUBS.end, "there is room for all stubs");
        user::bytes(self.next, code.len() as u64).copy_from_slice(code);
        self.next += code.len() as u64;
    }

    fn emit_jump(&mut self, opcode: &[u8], to: u64) {
        self.emit(&jump(opcode, self.next, to));
    }

    /// Code that enters the kernel with all registers intact, and goes on at `resume`.
    fn emit_entry(&mut self, cause: u32, resume: u64) {
        let operands = |to: *mut u64, value: u32| [to as u32, value].map(u32::to_le_bytes).concat();
        // mov qword [rip], resume; mov dword [cause], cause; jmp enter
        self.emit(&[0x48, 0xc7, 0x04, 0x25]);
        self.emit(&operands(GATE.rip.as_ptr(), resume as u32));
        self.emit(&[0xc7, 0x04, 0x25]);
        self.emit(&operands(GATE.cause.as_ptr(), cause));
        self.emit_jump(&[0xe9], enter as *const () as u64);
    }

    /// Makes a `clock_gettime` for the vDSO, and returns its address.
    pub fn clock_function(&mut self) -> u64 {
        let function = self.next;
        self.emit_entry(CLOCK, function + ENTRY_BYTES);
        self.emit(&[0xc3]);
        function
    }

    /// Patches the system call with this number that has trapped before `end`, if it has a shape
    /// of Go or glibc. Returns where the thread goes on.
    pub fn system_call(&mut self, end: u64, number: u64) -> u64 {
        // Unwinders recognize a return from a signal by its bytes.
        if end >= STUBS.start || number == sys::RT_SIGRETURN || !self.seen.insert(end) {
            return end;
        }
        let (before, after): ([u8; 7], [u8; 6]) = (user::read(end - 9), user::read(end));
        let loads_number = before[3..] == (number as u32).to_le_bytes();
        let load = match before {
            // mov rax, number
            [0x48, 0xc7, 0xc0, ..] if loads_number => &before[..],
            // mov eax, number; with this prefix it would be r8d
            [_, prefix, 0xb8, ..] if loads_number && prefix != 0x41 => &before[2..],
            _ => &[],
        };
        let stub = self.next;
        if !load.is_empty() {
            self.emit(load);
            self.emit_entry(CALL, end);
            divert(end - 2 - load.len() as u64, stub);
            end
        } else if let [0x48, 0x3d, ..] = after {
            // cmp rax, constant
            self.emit_entry(CALL, stub + ENTRY_BYTES);
            self.emit(&after);
            self.emit_jump(&[0xe9], end + 6);
            divert(end - 2, stub);
            stub + ENTRY_BYTES
        } else {
            end
        }
    }

    /// Makes a Go function enter the kernel first, if it begins with a check of its stack, as all
    /// do that call others. `hooked_function` then tells which it was.
    pub fn function(&mut self, at: u64) {
        if !self.seen.insert(at) {
            return;
        }
        let code: [u8; 10] = user::read(at);
        // The instruction to move, and the distance and length of the `jbe` that follows it.
        let (moved, branch) = match code {
            // cmp rsp, [r14 + 16]
            [0x49, 0x3b, 0x66, 0x10, 0x76, near, ..] => (4, Some((i32::from(near as i8), 2))),
            [0x49, 0x3b, 0x66, 0x10, 0x0f, 0x86, far @ ..] => {
                (4, Some((i32::from_le_bytes(far), 6)))
            }
            // lea r12, [rsp - frame]
            [0x4c, 0x8d, 0x64, 0x24, ..] => (5, None),
            [0x4c, 0x8d, 0xa4, 0x24, ..] => (8, None),
            _ => return,
        };
        let (stub, mut end) = (self.next, at + moved as u64);
        self.emit_entry(HOOK, stub + ENTRY_BYTES + 4);
        self.emit(&(at as u32).to_le_bytes());
        self.emit(&code[..moved]);
        if let Some((distance, length)) = branch {
            end += length;
            self.emit_jump(&[0x0f, 0x86], end.wrapping_add_signed(distance.into()));
        }
        self.emit_jump(&[0xe9], end);
        divert(at, stub);
    }
}

/// The function whose hook has entered the kernel, and goes on at `resume`.
pub fn hooked_function(resume: u64) -> u64 {
    user::read::<u32>(resume - 4).into()
}
