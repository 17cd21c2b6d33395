//! The names of a program's functions: from Go's `pclntab`, which survives stripping, and from the
//! ELF symbol table.

use std::collections::BTreeMap;
use std::ffi::CStr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use detsim_guest::protocol::LOAD_BIAS;
use memchr::memmem;
use object::{Object, ObjectKind, ObjectSection, ObjectSymbol, SymbolKind};

/// A program's functions.
#[derive(Debug, Default)]
pub struct Symbols {
    /// Each one's address in a guest's memory, and its full name, in the order of addresses.
    pub functions: Vec<(u64, String)>,
    /// What is added to the addresses in its file.
    pub bias: u64,
    /// Where its code ends.
    end: u64,
}

impl Symbols {
    /// Those of a program, which are read once. There are none if it cannot be read.
    pub fn of(program: &Path) -> Arc<Symbols> {
        static KNOWN: Mutex<BTreeMap<PathBuf, Arc<Symbols>>> = Mutex::new(BTreeMap::new());
        let read = || Symbols::read(&std::fs::read(program).ok()?);
        let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(
            known.entry(program.to_owned()).or_insert_with(|| Arc::new(read().unwrap_or_default())),
        )
    }

    fn read(bytes: &[u8]) -> Option<Symbols> {
        let file = object::File::parse(bytes).ok()?;
        let text = file.section_by_name(".text")?;
        let mut functions = of_go(&file).unwrap_or_else(|| {
            let code = file.symbols().filter(|symbol| symbol.kind() == SymbolKind::Text);
            code.filter_map(|it| Some((it.address(), it.name().ok()?.to_owned()))).collect()
        });
        let bias = if file.kind() == ObjectKind::Dynamic { LOAD_BIAS } else { 0 };
        functions.iter_mut().for_each(|(address, _)| *address += bias);
        functions.sort_unstable();
        Some(Symbols { functions, bias, end: bias + text.address() + text.size() })
    }

    /// The functions of a stack's return addresses, as far as they are the program's.
    pub fn names<'a>(&'a self, stack: &'a [u64]) -> impl Iterator<Item = &'a str> {
        stack.iter().filter(|address| **address < self.end).filter_map(|address| {
            let after = self.functions.partition_point(|(start, _)| start < address);
            Some(&*self.functions[after.checked_sub(1)?].1)
        })
    }
}

/// Whether a function is etcd's own, or that of its raft or bbolt libraries, and is not generated.
pub fn is_etcds(name: &str) -> bool {
    let package = name.strip_prefix("go.etcd.io/").and_then(|rest| rest.split(".(").next());
    package.is_some_and(|it| !it.ends_with("pb") && !it.contains("pb."))
}

/// The functions in a file's Go table, at the addresses for which it was linked.
pub fn of_go(file: &object::File<'_>) -> Option<Vec<(u64, String)>> {
    const HEADER: [u8; 8] = [0xf1, 0xff, 0xff, 0xff, 0, 0, 1, 8];
    /// Where `text` is in the runtime's `moduledata`, which begins with the table's address.
    const TEXT_OFFSET: usize = 22 * 8;
    let find = |section: &str, start: [u8; 8]| {
        let section = file.section_by_name(section)?;
        let at = memmem::find(section.data().ok()?, &start)?;
        Some((section.address() + at as u64, &section.data().ok()?[at..]))
    };
    // A C linker may merge the table into another section, and put its own code before Go's.
    let own = file.sections().find(|it| it.name().is_ok_and(|it| it.ends_with(".gopclntab")));
    let own = own.and_then(|it| Some((it.address(), it.data().ok()?)));
    let (address, table) = own.or_else(|| find(".data.rel.ro", HEADER))?;
    let text = find(".go.module", address.to_le_bytes())
        .and_then(|(_, module)| module.get(TEXT_OFFSET..)?.first_chunk().copied());
    go_functions(table, text.map_or(file.section_by_name(".text")?.address(), u64::from_le_bytes))
}

/// Reads the table whose layouts Go's `debug/gosym` describes: those of Go 1.2, 1.16 and 1.18 on.
fn go_functions(table: &[u8], text: u64) -> Option<Vec<(u64, String)>> {
    let number = |at: u64, width: u64| {
        let bytes = table.get(at as usize..)?.get(..width as usize)?;
        Some(bytes.iter().rfold(0, |number, byte| number << 8 | u64::from(*byte)))
    };
    let word = |index: u64| number(8 * index, 8);
    // The width of an address, what it counts from, and where names, index and records begin.
    let (width, base, names, index, records) = match number(0, 4)? {
        0xffff_fffb => (8, 0, 0, 16, 0),
        0xffff_fffa => (8, 0, word(3)?, word(7)?, word(7)?),
        0xffff_fff0 | 0xffff_fff1 => {
            (4, word(3).filter(|it| *it != 0).unwrap_or(text), word(4)?, word(8)?, word(8)?)
        }
        _ => return None,
    };
    let function = |entry: u64| {
        let record = records.checked_add(number(entry + width, width)?)?;
        let name = names.checked_add(number(record.checked_add(width)?, 4)?)?;
        let name = CStr::from_bytes_until_nul(table.get(name as usize..)?).ok()?;
        Some((base.checked_add(number(entry, width)?)?, name.to_string_lossy().into_owned()))
    };
    (0..word(1)?).map(|at| function(index.checked_add(2 * width * at)?)).collect()
}

/// Where in a program a stack is, to follow a sentence: ` (in f, called by g)`. May be empty.
pub fn place(program: &Path, stack: &[u64]) -> String {
    let symbols = Symbols::of(program);
    let functions: Vec<&str> = symbols.names(stack).take(4).collect();
    match functions.is_empty() {
        true => String::new(),
        false => format!(" (in {})", functions.join(", called by ")),
    }
}
