//! Patches the program's system call instructions in memory to jump into the guest kernel. A jump
//! is fifty times faster than trapping the call with a signal.
//!
//! Go functions are patched too, so that they can be counted or stalled. Each patch is a jump to a
//! **stub**, which is a short piece of code that this module emits in the address range `STUBS`.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::entry::{CALL, CLOCK, COUNTED, GATE, HOOK, enter};
use super::{host, user};
use crate::abi::{MAP_ANONYMOUS, MAP_FIXED, MAP_PRIVATE, PROT_RWX, sys};
use crate::layout::{PAGE, STUBS};
use crate::protocol::INTERCEPTED;

/// Replaces the first byte of an intercepted instruction. It is privileged, and so it faults.
pub const HLT: u8 = 0xf4;

/// The opcode of a jump with a distance of 32 bits.
const JMP: u8 = 0xe9;

/// The length of `Patches::emit_entry`'s code.
const ENTRY_BYTES: u64 = 28;

#[derive(Clone)]
pub struct Patches {
    /// Where the next stub goes. The first page is the vDSO's.
    next: u64,
    /// The end addresses of the `syscall` instructions that were examined, whether patched or not.
    seen: BTreeSet<u64>,
    /// The addresses of the Go functions that `hook_function` has patched.
    hooked: BTreeSet<u64>,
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
    user::bytes(at, 5).copy_from_slice(&jump(&[JMP], at, to));
}

/// Makes the instruction at this address fault, in a private mapping with this protection.
pub fn intercept(at: u64, protection: u64) {
    let protect = |protection| {
        host::change_memory(sys::MPROTECT, [at / PAGE * PAGE, PAGE, protection])
            .expect("it is mapped")
    };
    protect(PROT_RWX);
    let found: [u8; 2] = user::read(at);
    let is_intercepted = INTERCEPTED.iter().any(|(_, code)| code.starts_with(&found));
    assert!(is_intercepted, "the program has not changed since it was read");
    user::write(at, HLT);
    protect(protection);
}

impl Patches {
    /// Maps the memory for the stubs, in place of any earlier ones.
    pub fn map_stubs() -> Patches {
        let flags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED;
        host::change_memory(sys::MMAP, [STUBS.start, STUBS.end - STUBS.start, PROT_RWX, flags])
            .expect("the host allows writable code");
        Patches { next: STUBS.start + PAGE, seen: BTreeSet::new(), hooked: BTreeSet::new() }
    }

    fn emit(&mut self, code: &[u8]) {
        assert!(self.next + code.len() as u64 <= STUBS.end, "there is room for all stubs");
        user::bytes(self.next, code.len() as u64).copy_from_slice(code);
        self.next += code.len() as u64;
    }

    fn emit_jump(&mut self, opcode: &[u8], to: u64) {
        self.emit(&jump(opcode, self.next, to));
    }

    /// Emits code that enters the kernel with all registers intact, and continues at `resume`.
    fn emit_entry(&mut self, cause: u32, resume: u64) {
        let operands = |to: *mut u64, value: u32| [to as u32, value].map(u32::to_le_bytes).concat();
        // mov qword [GATE.rip], resume; mov dword [GATE.cause], cause; jmp enter
        self.emit(&[0x48, 0xc7, 0x04, 0x25]);
        self.emit(&operands(GATE.rip.as_ptr(), resume as u32));
        self.emit(&[0xc7, 0x04, 0x25]);
        self.emit(&operands(GATE.cause.as_ptr(), cause));
        self.emit_jump(&[JMP], enter as *const () as u64);
    }

    /// Makes a `clock_gettime` for the vDSO, and returns its address.
    pub fn emit_clock_function(&mut self) -> u64 {
        let function = self.next;
        self.emit_entry(CLOCK, function + ENTRY_BYTES);
        // ret
        self.emit(&[0xc3]);
        function
    }

    /// Patches a `syscall` instruction that has just trapped, and ends at the address `end`. A jump
    /// needs five bytes and `syscall` has only two, so a neighbouring instruction is moved into the
    /// stub. That works for the sequences that Go and glibc emit, and other sites keep trapping.
    /// Returns the address at which the thread resumes.
    pub fn divert_system_call(&mut self, end: u64, number: u64) -> u64 {
        // Code above the stubs may be out of reach of a 32-bit jump. A return from a signal keeps
        // its bytes, because unwinders recognize it by them.
        if end >= STUBS.start || number == sys::RT_SIGRETURN || !self.seen.insert(end) {
            return end;
        }
        // These are the bytes before and after the two of `syscall`.
        let before: [u8; 7] = user::read(end - 9);
        let after: [u8; 6] = user::read(end);
        let loads_number = before[3..] == (number as u32).to_le_bytes();
        let load = match before {
            // mov rax, number
            [0x48, 0xc7, 0xc0, ..] if loads_number => &before[..],
            // mov eax, number. After the prefix 0x41, the same bytes would load r8d.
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
            // cmp rax, constant. The jump overwrites the start of that instruction, so this assumes
            // that no other code jumps to it. The thread resumes at its copy in the stub.
            self.emit_entry(CALL, stub + ENTRY_BYTES);
            self.emit(&after);
            self.emit_jump(&[JMP], end + 6);
            divert(end - 2, stub);
            stub + ENTRY_BYTES
        } else {
            end
        }
    }

    /// Makes a Go function enter the kernel right after its stack check. `hooked_function` then
    /// identifies the function. A hook before the check would stall repeatedly, because Go preempts
    /// a goroutine at the check, and then restarts the function.
    ///
    /// Returns false for a leaf function, which has no stack check.
    pub fn hook_function(&mut self, at: u64) -> bool {
        if self.hooked.contains(&at) {
            return true;
        }
        // A function that is counted begins with a jump to a copy of its check.
        let target = match user::read::<[u8; 5]>(at) {
            [JMP, distance @ ..] => {
                (at + 5).wrapping_add_signed(i32::from_le_bytes(distance).into())
            }
            _ => at,
        };
        // A jump that leads anywhere else is the program's own.
        let site = if STUBS.contains(&target) { target } else { at };
        let is_patched = self.after_stack_check(site, |patches, end| {
            // The function's address is stored just before the resume address, for
            // `hooked_function`.
            patches.emit_entry(HOOK, patches.next + ENTRY_BYTES + 4);
            patches.emit(&(at as u32).to_le_bytes());
            patches.emit_jump(&[JMP], end);
        });
        if is_patched {
            self.hooked.insert(at);
        }
        is_patched
    }

    /// Makes a Go function count its entries in `GATE`, if it checks its stack.
    pub fn count_entries(&mut self, at: u64) {
        self.after_stack_check(at, |patches, end| {
            // dec qword [calls_left]; jns end
            patches.emit(&[0x48, 0xff, 0x0c, 0x25]);
            patches.emit(&(GATE.calls_left.as_ptr() as u32).to_le_bytes());
            patches.emit_jump(&[0x0f, 0x89], end);
            patches.emit_entry(COUNTED, end);
        });
    }

    /// Moves the stack check of a Go function into a stub. `emit` appends the code that follows the
    /// check, and gets the address at which the function continues. Returns false if the function
    /// has no stack check.
    fn after_stack_check(&mut self, at: u64, emit: impl FnOnce(&mut Patches, u64)) -> bool {
        // The longest check has four instructions, of 9, 8, 4 and 6 bytes.
        let code: [u8; 27] = user::read(at);
        // Before Go 1.17, the goroutine is first loaded: mov rcx, fs:[-8]
        let load = if code.starts_with(&[0x64, 0x48, 0x8b, 0x0c, 0x25]) { 9 } else { 0 };
        // For a large frame: lea r12 or rax, [rsp - frame]
        let frame = match code[load..] {
            [0x4c, 0x8d, 0x64, 0x24, ..] | [0x48, 0x8d, 0x44, 0x24, ..] => 5,
            [0x4c, 0x8d, 0xa4, 0x24, ..] | [0x48, 0x8d, 0x84, 0x24, ..] => 8,
            _ => 0,
        };
        // cmp of that or rsp with the goroutine's limit, [r14 + 16] or [rcx + 16]
        let ([0x49 | 0x4d, 0x3b, 0x66, 0x10, ..] | [0x48, 0x3b, 0x41 | 0x61, 0x10, ..]) =
            code[load + frame..]
        else {
            return false;
        };
        let comparison = load + frame + 4;
        // jbe
        let (distance, length) = match code[comparison..] {
            [0x76, near, ..] => (i32::from(near as i8), 2),
            [0x0f, 0x86, a, b, c, d, ..] => (i32::from_le_bytes([a, b, c, d]), 6),
            _ => return false,
        };
        let stub = self.next;
        let end = at + comparison as u64 + length;
        self.emit(&code[..comparison]);
        self.emit_jump(&[0x0f, 0x86], end.wrapping_add_signed(distance.into()));
        emit(self, end);
        // The loader has mapped the executable writable, and Go leaves it so.
        user::bytes(at, 5).copy_from_slice(&jump(&[JMP], at, stub));
        true
    }
}

/// The address of the function whose hook has entered the kernel, given the thread's resume
/// address.
pub fn hooked_function(resume: u64) -> u64 {
    user::read::<u32>(resume - 4).into()
}
