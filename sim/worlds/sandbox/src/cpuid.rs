//! Finds the `CPUID` instructions in ELF files, so that a guest can patch them on machines that
//! cannot trap them. A real `CPUID` would make a run depend on the processor and the current core.
//!
//! The same two bytes also occur in operands and in data. So the code is decoded from the entry of
//! each function. The entries come from unwind tables, symbols or Go's function table.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CStr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use detsim_guest::protocol::{CPUID, INTERPRETER_BIAS, LOAD_BIAS};
use gimli::{BaseAddresses, CieOrFde, EhFrame, LittleEndian, UnwindSection};
use iced_x86::{Decoder, DecoderOptions, Instruction, Mnemonic, OpKind};
use memchr::memmem;
use object::{File, Object, ObjectKind, ObjectSection, ObjectSymbol, SectionKind, SymbolKind};

use crate::symbols;

/// Where an instruction is.
struct Site {
    address: u64,
    offset: u64,
}

/// Those of a program and its dynamic linker, as addresses in a guest's memory. There are none if
/// it cannot be read, which the guest will report.
pub fn in_program(program: &Path) -> Vec<u64> {
    static KNOWN: Mutex<BTreeMap<PathBuf, Vec<u64>>> = Mutex::new(BTreeMap::new());
    let find = || {
        let (own, linker) = in_image(program, LOAD_BIAS).unwrap_or_default();
        let of_linker = linker.and_then(|it| in_image(&it, INTERPRETER_BIAS));
        [own, of_linker.unwrap_or_default().0].concat()
    };
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    known.entry(program.to_owned()).or_insert_with(find).clone()
}

/// Those of a library, as offsets in its file. Any other file has none.
pub fn in_library(bytes: &[u8]) -> Vec<u64> {
    File::parse(bytes).iter().flat_map(sites).map(|site| site.offset).collect()
}

/// The addresses in a file that the guest kernel loads itself, and the file's dynamic linker.
fn in_image(path: &Path, base: u64) -> Option<(Vec<u64>, Option<PathBuf>)> {
    let bytes = std::fs::read(path).ok()?;
    let file = File::parse(&*bytes).ok()?;
    let bias = if file.kind() == ObjectKind::Dynamic { base } else { 0 };
    let linker = file.section_by_name(".interp").and_then(|section| {
        Some(CStr::from_bytes_until_nul(section.data().ok()?).ok()?.to_str().ok()?.into())
    });
    Some((sites(&file).iter().map(|site| site.address + bias).collect(), linker))
}

fn sites(file: &File<'_>) -> Vec<Site> {
    let (functions, mut sites) = (functions(file), Vec::new());
    for section in file.sections().filter(|it| it.kind() == SectionKind::Text) {
        let (Ok(code), Some((offset, _))) = (section.data(), section.file_range()) else {
            continue;
        };
        let start = section.address();
        let candidates: BTreeSet<usize> = memmem::find_iter(code, &CPUID).collect();
        let in_function = |function: &Range<u64>| {
            let within = |address: u64| Some(address.checked_sub(start)? as usize);
            let (from, to) = (within(function.start)?, within(function.end)?.min(code.len()));
            let body = code.get(from..to)?;
            candidates.range(from..to).next()?;
            Some(in_code(body).into_iter().map(move |at| from as u64 + at))
        };
        let found: BTreeSet<u64> = functions.iter().filter_map(in_function).flatten().collect();
        sites.extend(found.iter().map(|at| Site { address: start + at, offset: offset + at }));
    }
    sites
}

/// The addresses of all functions that the file names. Some are named more than once.
fn functions(file: &File<'_>) -> Vec<Range<u64>> {
    let symbols = file.symbols().chain(file.dynamic_symbols());
    let symbols = symbols.filter(|it| it.kind() == SymbolKind::Text);
    let mut all: Vec<_> =
        symbols.map(|it| it.address()..it.address().saturating_add(it.size())).collect();
    let of_go = symbols::of_go(file).unwrap_or_default();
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

/// The offsets of the `CPUID`s that a function's control flow reaches.
fn in_code(code: &[u8]) -> Vec<u64> {
    let from = |at: u64| {
        let rest = code.get(at as usize..).unwrap_or_default();
        Decoder::with_ip(64, rest, at, DecoderOptions::NONE).into_iter()
    };
    let (mut reached, mut targets, mut has_switch) = (BTreeMap::new(), vec![0], false);
    while let Some(target) = targets.pop() {
        for it in from(target) {
            use Mnemonic::{Hlt, INVALID, Int3, Jmp, Ret, Ud2};
            if reached.insert(it.ip(), it).is_some() {
                break;
            } else if it.op0_kind() == OpKind::NearBranch64 {
                targets.push(it.near_branch64());
            } else {
                has_switch |= it.mnemonic() == Jmp;
            }
            if matches!(it.mnemonic(), Jmp | Ret | Ud2 | Int3 | Hlt | INVALID) {
                break;
            }
        }
    }
    // The cases of a `switch` are reached through a table. They count if the function is nothing
    // but valid instructions, in step with those that were reached.
    if has_switch {
        let all: BTreeMap<u64, Instruction> = from(0).map(|it| (it.ip(), it)).collect();
        if !all.values().any(Instruction::is_invalid)
            && reached.keys().all(|at| all.contains_key(at))
        {
            reached = all;
        }
    }
    reached.into_keys().filter(|at| code[*at as usize..].starts_with(&CPUID)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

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
