//! Reverts single functions of a patched etcd to the machine code of its base, without a compiler.
//!
//! A temporary file has both programs. The entry of a reverted function jumps to a stub, and that to
//! the base's version. Go's runtime must know that code in order to scan its stack frames, so the
//! stub first appends the base to the runtime's list of modules. Until then, the run is exactly that
//! of the patched program.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tempfile::{NamedTempFile, TempPath};

use super::Code;
use super::changes::{Change, Changes};
use super::relocate::{BIAS, Program, Relocation, is_closure};

const MODULE: &str = "runtime.firstmoduledata";
const INITIALIZERS: &str = "go:main.inittasks";
const PAGE: usize = 4_096;

/// An address, and the eight bytes that are written there.
type Store = (u64, u64);

/// A patched program that also has the base's version of its changed functions.
#[derive(Debug)]
pub struct Graft {
    nothing_reverted: Reverted,
    /// For each of `Changes::functions`, what reverts it, if that is possible.
    stores: Vec<Option<Vec<Store>>>,
}

/// A program in which some functions are reverted.
#[derive(Clone, Debug)]
pub struct Reverted {
    /// The patched program.
    pub(crate) program: PathBuf,
    /// The file that is loaded in its place.
    pub(crate) file: Arc<TempPath>,
    pub(crate) stores: Vec<Store>,
}

impl Graft {
    /// `None` if a program is stripped or position-independent, or the file cannot be written.
    pub fn new(patched: &Path, base: &Path, changes: &Changes) -> Option<Graft> {
        let [new_bytes, old_bytes] = [std::fs::read(patched).ok()?, std::fs::read(base).ok()?];
        let (new, old) = (Program::read(&new_bytes)?, Program::read(&old_bytes)?);
        let mut relocation = Relocation::new(&new, &old);
        relocate_module(&mut relocation)?;
        let code = Code::of(patched);
        let stores = changes.functions.iter().map(|change| revert(&mut relocation, &code, change));
        let stores = stores.collect();
        let mut file = NamedTempFile::with_prefix("detsim-etcd").ok()?;
        let both = with_segment(new.bytes, old.addresses.start + BIAS, &relocation.image)?;
        file.write_all(&both).ok()?;
        let (program, file) = (patched.to_owned(), Arc::new(file.into_temp_path()));
        Some(Graft { nothing_reverted: Reverted { program, file, stores: Vec::new() }, stores })
    }

    /// Whether the change with this index can be reverted.
    pub fn can_revert(&self, change: usize) -> bool {
        self.stores[change].is_some()
    }

    /// The program without the changes that have these indices.
    pub fn without(&self, changes: &[usize]) -> Reverted {
        let stores = changes.iter().filter_map(|change| self.stores[*change].as_ref());
        Reverted { stores: stores.flatten().copied().collect(), ..self.nothing_reverted.clone() }
    }
}

/// Moves the addresses in the runtime's description of the base, and empties its list of packages to
/// initialize.
fn relocate_module(relocation: &mut Relocation<'_>) -> Option<()> {
    let base = relocation.base;
    let initializers = base.symbol(INITIALIZERS).map(|list| list.start);
    let module = base.symbol(MODULE)?;
    let is_alike = relocation.patched.symbol(MODULE)?.count() == module.clone().count();
    for address in module.step_by(8) {
        let word = base.word(address)?;
        if (base.addresses.start..=base.addresses.end).contains(&word) {
            relocation.write(address, &(word + BIAS).to_le_bytes());
        }
        if Some(word) == initializers {
            relocation.write(address + 8, &[0; 8]);
        }
    }
    is_alike.then_some(())
}

/// Redirects each function that has code of a change, which may be inlined into several.
fn revert(relocation: &mut Relocation<'_>, code: &Code, change: &Change) -> Option<Vec<Store>> {
    let Relocation { patched, base, .. } = *relocation;
    let mut functions =
        Vec::from_iter(change.patched.indices().map(|line| code.lines[line].function));
    functions.sort_unstable();
    functions.dedup();
    let redirect = |function: usize| {
        let (name, _) = patched.symbol_at(*code.functions[function].steps.first()?)?;
        // A closure is reverted with the function that creates it, which its name begins with.
        let prefixes = name.rmatch_indices(['.', '-']).map(|(end, _)| &name[..end]);
        let mut outer = [name].into_iter().chain(prefixes.filter(|_| is_closure(name)));
        let outer = outer.find(|it| !is_closure(it) && patched.symbol(it).is_some())?;
        let entry = relocation.counterpart(outer)?;
        let (own_name, _) = base.symbol_at(base.symbol(outer)?.start)?;
        let target = relocation.function(own_name)?;
        let stub = add_stub(relocation, target)?;
        let mut bytes = patched.word(entry)?.to_le_bytes();
        bytes[..5].copy_from_slice(&jump(entry, stub));
        Some((entry, u64::from_le_bytes(bytes)))
    };
    functions.into_iter().map(redirect).collect()
}

/// Appends code that links the base's module to the patched one's, and then jumps to `target`.
/// Returns its address.
fn add_stub(relocation: &mut Relocation<'_>, target: u64) -> Option<u64> {
    // The last field of a module points to the next one.
    let next = u32::try_from(relocation.patched.symbol(MODULE)?.end - 8).ok()?;
    let module = u32::try_from(relocation.base.symbol(MODULE)?.start + BIAS).ok()?;
    let (origin, image) = (relocation.base.addresses.start + BIAS, &mut relocation.image);
    let start = origin + image.len() as u64;
    // `mov qword [next], module`
    image.extend([[0x48, 0xc7, 0x04, 0x25], next.to_le_bytes(), module.to_le_bytes()].concat());
    image.extend(jump(origin + image.len() as u64, target));
    Some(start)
}

/// The instruction `jmp to`, for the address `from`.
fn jump(from: u64, to: u64) -> [u8; 5] {
    let [a, b, c, d] = (to.wrapping_sub(from + 5) as u32).to_le_bytes();
    [0xe9, a, b, c, d]
}

/// An ELF file with a further segment of code and data, which takes the place of its notes.
fn with_segment(file: &[u8], address: u64, content: &[u8]) -> Option<Vec<u8>> {
    const PT_LOAD: u64 = 1;
    const PT_NOTE: [u8; 4] = 4_u32.to_le_bytes();
    const READ_WRITE_EXECUTE: u64 = 7;
    const HEADER_BYTES: usize = 56;
    // These fields are `e_phoff` and `e_phnum`.
    let table = u64::from_le_bytes(*file.get(32..)?.first_chunk()?) as usize;
    let count = usize::from(u16::from_le_bytes(*file.get(56..)?.first_chunk()?));
    let mut both = file.to_vec();
    both.resize(file.len().next_multiple_of(PAGE), 0);
    let (offset, size) = (both.len() as u64, content.len() as u64);
    let mut headers =
        both.get_mut(table..)?.as_chunks_mut::<HEADER_BYTES>().0.iter_mut().take(count);
    let fields =
        [PT_LOAD | READ_WRITE_EXECUTE << 32, offset, address, address, size, size, PAGE as u64];
    headers
        .find(|header| header.starts_with(&PT_NOTE))?
        .copy_from_slice(&fields.map(u64::to_le_bytes).concat());
    both.extend(content);
    Some(both)
}
