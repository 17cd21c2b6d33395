//! Finds `CPUID`, `RDTSC` and `SYSCALL` in ELF files, so that a guest can patch the ones that its
//! machine cannot trap. Most AMD processors cannot trap `CPUID`, gVisor cannot trap `RDTSC`, and
//! qemu-user cannot trap any of them.
//!
//! The same bytes also occur in operands and in data. So the code is decoded from the entry of each
//! function. The entries come from unwind tables, symbols or Go's function table.
//!
//! Throughout, `patched` is the set of instructions to find. It has the bits that `INTERCEPTED`
//! assigns to them, so 0 means that nothing is patched.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use detsim_guest::protocol::INTERCEPTED;
use detsim_kernel::disk::digest;
use gimli::{BaseAddresses, CieOrFde, EhFrame, LittleEndian, UnwindSection};
use iced_x86::{Decoder, DecoderOptions, Instruction, Mnemonic, OpKind};
use litemap::LiteMap;
use memchr::memmem;
use object::read::elf::ProgramHeader;
use object::{File, Object, ObjectKind, ObjectSection, ObjectSymbol, SectionKind, SymbolKind};

use crate::{cached, symbols};

/// How far a function's code may go on after its recorded end. glibc's `clone3` ends its unwind
/// entry before its system call.
const OVERHANG_BYTES: usize = 64;

/// The functions of Go's runtime in which a goroutine polls a channel. Programs do that in loops
/// that only another goroutine ends, as client-go does while an event broadcaster shuts down.
const POLLS: [&str; 2] = ["runtime.selectgo", "runtime.chanrecv"];

/// The location of an instruction: its linked address, and its offset in the file.
struct Site {
    address: u64,
    offset: u64,
}

/// A program or a dynamic linker, which the guest kernel loads itself.
#[derive(Clone, Default)]
pub struct Image {
    /// The instructions to patch, as addresses in a guest's memory.
    pub sites: Vec<u64>,
    /// The path that it names as its dynamic linker.
    pub linker: Option<String>,
    /// Whether the file lists no functions, so that the instructions to patch cannot be found.
    pub is_opaque: bool,
    /// Whether the file has Go's function table.
    pub is_go: bool,
    /// The addresses, in a guest's memory, of the functions that `POLLS` names.
    pub polls: Vec<u64>,
}

/// `in_image` for a file of the real machine, which is read once. A file that cannot be read is
/// treated like an invalid one.
pub fn in_file(path: &Path, base: u64, patched: u32) -> Image {
    static KNOWN: Mutex<LiteMap<(PathBuf, u64, u32), Image>> = Mutex::new(LiteMap::new());
    let read = || in_image(&std::fs::read(path).unwrap_or_default(), base, patched);
    cached(&KNOWN, (path.to_owned(), base, patched), read)
}

/// Examines a program, which is loaded at `base` if it is position-independent. The image is empty
/// if it is no valid ELF file, which the guest will report.
pub fn in_image(bytes: &[u8], base: u64, patched: u32) -> Image {
    let Ok(file) = File::parse(bytes) else { return Image::default() };
    let File::Elf64(elf) = &file else { return Image::default() };
    let mut headers = elf.elf_program_headers().iter();
    let linker = headers.find_map(|header| header.interpreter(elf.endian(), bytes).ok()?);
    let bias = if file.kind() == ObjectKind::Dynamic { base } else { 0 };
    let found = sites(&file, patched);
    let of_go = symbols::of_go(&file);
    let polls = of_go.iter().flatten().filter(|(_, name)| POLLS.contains(&name.as_str()));
    Image {
        sites: found.iter().flatten().map(|site| site.address + bias).collect(),
        linker: linker.map(|path| String::from_utf8_lossy(path).into_owned()),
        is_opaque: found.is_none(),
        is_go: of_go.is_some(),
        polls: polls.map(|(address, _)| address + bias).collect(),
    }
}

/// `in_library` for a file of the real machine, which is read at most once.
pub fn in_library_file(path: &Path, patched: u32) -> Vec<u64> {
    static KNOWN: Mutex<LiteMap<(PathBuf, u32), Vec<u64>>> = Mutex::new(LiteMap::new());
    let read = || {
        let mut magic = [0; 4];
        std::fs::File::open(path).and_then(|mut file| file.read_exact(&mut magic)).ok()?;
        if patched == 0 || magic != *b"\x7fELF" {
            return None;
        }
        Some(in_library(&std::fs::read(path).ok()?, patched))
    };
    cached(&KNOWN, (path.to_owned(), patched), || read().unwrap_or_default())
}

/// The offsets of `CPUID` in code that a program has generated. Its functions are taken to begin as
/// HotSpot's do: with `push rbp`, which is aligned or follows a `ret`.
pub fn in_generated(code: &[u8]) -> Vec<u64> {
    // 0x55 is `push rbp`, 0xc3 is `ret`, and `0f a2` is `CPUID`. Offset 0 is aligned, so `at - 1`
    // cannot underflow. A function's length is unknown, so only its control flow is followed.
    let entries = memchr::memchr_iter(0x55, code).filter(|at| at % 16 == 0 || code[at - 1] == 0xc3);
    let all = entries.flat_map(|entry| reached(&code[entry..], 0).map(move |at| entry as u64 + at));
    all.filter(|at| code[*at as usize..].starts_with(b"\x0f\xa2")).collect()
}

/// The instructions to patch in a library, as offsets in its file. Any other file has none.
pub fn in_library(bytes: &[u8], patched: u32) -> Vec<u64> {
    static KNOWN: Mutex<LiteMap<(u64, u32), Vec<u64>>> = Mutex::new(LiteMap::new());
    if patched == 0 {
        return Vec::new();
    }
    let Ok(file) = File::parse(bytes) else { return Vec::new() };
    let find = || sites(&file, patched).iter().flatten().map(|site| site.offset).collect();
    cached(&KNOWN, (digest(bytes), patched), find)
}

/// Finds the instructions of the set `patched`: the byte patterns that the control flow of some
/// function reaches. Returns `None` if the set is not empty and the file lists no functions.
fn sites(file: &File<'_>, patched: u32) -> Option<Vec<Site>> {
    if patched == 0 {
        return Some(Vec::new());
    }
    let functions = functions(file);
    let mut sites = Vec::new();
    for section in file.sections().filter(|section| section.kind() == SectionKind::Text) {
        let (Ok(code), Some((offset, _))) = (section.data(), section.file_range()) else {
            continue;
        };
        let start = section.address();
        let sought = INTERCEPTED.iter().filter(|(bit, _)| patched & bit != 0);
        let candidates: BTreeSet<usize> =
            sought.flat_map(|(_, encoding)| memmem::find_iter(code, encoding)).collect();
        let mut found = BTreeSet::new();
        for function in functions.iter().filter(|function| function.start >= start) {
            let from = (function.start - start) as usize;
            let to = code.len().min(function.end.saturating_sub(start) as usize);
            let extent = from..code.len().min(to + OVERHANG_BYTES);
            // Decoding is slow, so functions without any of the byte patterns are skipped.
            if from < to && candidates.range(extent.clone()).next().is_some() {
                found.extend(
                    reached(&code[extent], (to - from) as u64).map(|at| from + at as usize),
                );
            }
        }
        let found = found.intersection(&candidates).map(|at| *at as u64);
        sites.extend(found.map(|at| Site { address: start + at, offset: offset + at }));
    }
    (!functions.is_empty()).then_some(sites)
}

/// The addresses of all functions that the file names. Some are named more than once.
fn functions(file: &File<'_>) -> Vec<Range<u64>> {
    let symbols = file.symbols().chain(file.dynamic_symbols());
    let symbols = symbols.filter(|symbol| symbol.kind() == SymbolKind::Text);
    let mut all: Vec<_> = symbols
        .map(|symbol| symbol.address()..symbol.address().saturating_add(symbol.size()))
        .collect();
    let of_go = symbols::of_go(file).unwrap_or_default();
    // A Go function ends where the next begins. `sites` cuts the last one at its section's end.
    let ends = of_go.iter().skip(1).map(|(start, _)| *start).chain([u64::MAX]);
    all.extend(of_go.iter().zip(ends).map(|((start, _), end)| *start..end));
    let Some(section) = file.section_by_name(".eh_frame") else { return all };
    let table = EhFrame::new(section.data().unwrap_or_default(), LittleEndian);
    let bases = BaseAddresses::default().set_eh_frame(section.address());
    let mut entries = table.entries(&bases);
    while let Ok(Some(entry)) = entries.next() {
        if let CieOrFde::Fde(entry) = entry
            && let Ok(entry) = entry.parse(EhFrame::cie_from_offset)
        {
            all.push(entry.initial_address()..entry.end_address());
        }
    }
    all
}

/// The offsets of the instructions that control flow reaches, in code that begins with a function
/// of this length.
fn reached(code: &[u8], length: u64) -> impl Iterator<Item = u64> + use<> {
    let from = |at: u64| {
        let rest = code.get(at as usize..).unwrap_or_default();
        Decoder::with_ip(64, rest, at, DecoderOptions::NONE).into_iter()
    };
    let mut reached = BTreeMap::new();
    let mut targets = vec![0];
    let mut has_switch = false;
    while let Some(target) = targets.pop() {
        for instruction in from(target) {
            use Mnemonic::{Call, Hlt, INVALID, Int3, Jmp, Ret, Ud2};
            if reached.insert(instruction.ip(), instruction).is_some() {
                break;
            }
            if instruction.op0_kind() == OpKind::NearBranch64 {
                targets.push(instruction.near_branch64());
            } else {
                // An indirect jump is taken to be a `switch`.
                has_switch |= instruction.mnemonic() == Jmp;
            }
            // Anything may follow a function that ends with a call, which then never returns.
            let is_last_call = instruction.mnemonic() == Call && instruction.next_ip() == length;
            if is_last_call
                || matches!(instruction.mnemonic(), Jmp | Ret | Ud2 | Int3 | Hlt | INVALID)
            {
                break;
            }
        }
    }
    // The cases of a `switch` are reached through a jump table, which is not followed. So the
    // function is also decoded linearly. That result is used if all its instructions are valid, and
    // their boundaries agree with those that were reached.
    if has_switch {
        let all: BTreeMap<u64, Instruction> = from(0)
            .take_while(|instruction| instruction.ip() < length)
            .map(|instruction| (instruction.ip(), instruction))
            .collect();
        if !all.values().any(Instruction::is_invalid)
            && reached.range(..length).all(|(at, _)| all.contains_key(at))
        {
            reached.extend(all);
        }
    }
    reached.into_keys()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The offsets of the `CPUID`s in a function.
    fn in_code(code: &[u8]) -> Vec<u64> {
        let all = reached(code, code.len() as u64);
        all.filter(|at| code[*at as usize..].starts_with(b"\x0f\xa2")).collect()
    }

    #[test]
    fn code_goes_on_after_the_recorded_end_unless_that_is_a_call() {
        // xor eax, eax; syscall; ret
        assert_eq!(Vec::from_iter(reached(b"\x31\xc0\x0f\x05\xc3", 2)), [0, 2, 4]);
        // call rax; data
        assert_eq!(Vec::from_iter(reached(b"\xff\xd0\x0f\x05\xc3", 2)), [0]);
    }

    #[test]
    fn only_instructions_are_found() {
        // mov ax, 0xa20f; cpuid; ret; data
        assert_eq!(in_code(b"\x66\xb8\x0f\xa2\x0f\xa2\xc3\x0f\xa2"), [4]);
        // jmp over data; cpuid; jne to the entry; ret
        assert_eq!(in_code(b"\xeb\x02\x0f\xa2\x0f\xa2\x75\xf8\xc3"), [4]);
        // jmp rax; and then a case, or a table
        assert_eq!(in_code(b"\xff\xe0\x0f\xa2\xc3"), [2]);
        assert_eq!(in_code(b"\xff\xe0\x0f\xa2\x06\x00"), [0; 0]);
    }
}
