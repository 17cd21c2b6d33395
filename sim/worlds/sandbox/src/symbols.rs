//! The names of a program's functions: from Go's `pclntab`, which survives stripping, and from the
//! ELF symbol table.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use detsim_guest::protocol::LOAD_BIAS;
use litemap::LiteMap;
use object::{Object, ObjectKind, ObjectSection, ObjectSymbol, SymbolKind};

use crate::cached;
use crate::pclntab::Table;

/// A program's functions.
#[derive(Debug, Default)]
pub struct Symbols {
    /// The address in a guest's memory and the full name of each function, in the order of
    /// addresses.
    pub functions: Vec<(u64, String)>,
    /// The addresses of etcd's initialized variables of 64 bits, by their `short` names. A stripped
    /// binary has none.
    pub variables: BTreeMap<String, u64>,
    /// The load bias, which is added to the addresses in the file.
    pub bias: u64,
    /// Where its code ends.
    end: u64,
}

impl Symbols {
    /// The symbols of a program, which is read only once. They are empty if it cannot be read.
    pub fn of(program: &Path) -> Arc<Symbols> {
        static KNOWN: Mutex<LiteMap<PathBuf, Arc<Symbols>>> = Mutex::new(LiteMap::new());
        let read = || Symbols::read(&std::fs::read(program).ok()?);
        cached(&KNOWN, program.to_owned(), || Arc::new(read().unwrap_or_default()))
    }

    fn read(bytes: &[u8]) -> Option<Symbols> {
        let file = object::File::parse(bytes).ok()?;
        let text = file.section_by_name(".text")?;
        let mut functions = of_go(&file).unwrap_or_else(|| {
            let code = file.symbols().filter(|symbol| symbol.kind() == SymbolKind::Text);
            code.filter_map(|symbol| Some((symbol.address(), symbol.name().ok()?.to_owned())))
                .collect()
        });
        let bias = if file.kind() == ObjectKind::Dynamic { LOAD_BIAS } else { 0 };
        for (address, _) in &mut functions {
            *address += bias;
        }
        functions.sort_unstable();
        // Go puts initialized variables without pointers into this section.
        let numbers = file.section_by_name(".noptrdata").map(|section| section.index());
        let variables =
            file.symbols().filter(|symbol| symbol.size() == 8 && symbol.section_index() == numbers);
        let variables = variables.filter_map(|symbol| {
            let name = symbol.name().ok().filter(|name| is_etcds(name))?;
            Some((short(name).to_owned(), symbol.address() + bias))
        });
        let variables = variables.collect();
        Some(Symbols { functions, variables, bias, end: bias + text.address() + text.size() })
    }

    /// The functions of a stack's return addresses, as far as they are the program's.
    pub fn names<'a>(&'a self, stack: &'a [u64]) -> impl Iterator<Item = &'a str> {
        stack.iter().filter_map(|address| self.name(*address))
    }

    /// The function of a return address, which is the one that contains the byte before that
    /// address.
    pub fn name(&self, address: u64) -> Option<&str> {
        let after = self.functions.partition_point(|(start, _)| *start < address);
        let (_, name) = self.functions[..after].last()?;
        (address < self.end).then_some(name.as_str())
    }
}

/// Whether `option go-variables` can set a variable of a program.
pub fn has_variable(program: &Path, name: &str) -> bool {
    Symbols::of(program).variables.contains_key(name)
}

/// A Go function's name without the directories of its package.
pub fn short(name: &str) -> &str {
    // A receiver or a type argument may contain slashes too, so only the text before it counts.
    let path = memchr::memchr2(b'(', b'[', name.as_bytes()).map_or(name, |end| &name[..end]);
    &name[path.rfind('/').map_or(0, |slash| slash + 1)..]
}

/// The [`short`] name of the function in whose source a Go function is written. Closures and
/// wrappers, such as `f.func1.2`, `f.deferwrap1` and `f-fm`, belong to `f`.
pub fn source_name(name: &str) -> &str {
    let is_generated = |part: &str| {
        let stem = part.trim_end_matches(|character: char| character.is_ascii_digit());
        stem.len() < part.len() && ["", "func", "gowrap", "deferwrap", "range"].contains(&stem)
    };
    let mut name = short(name).trim_end_matches("-fm");
    while let Some((outer, _)) = name.rsplit_once(['.', '-']).filter(|(_, last)| is_generated(last))
    {
        name = outer;
    }
    name
}

/// Whether a function is etcd's own, or that of its raft or bbolt libraries, and is not generated.
pub fn is_etcds(name: &str) -> bool {
    // The names of generated protobuf packages end with `pb`. A method such as
    // `raftpb.(*Entry).Size` is cut at `.(`, which leaves text that ends with `pb`. Any other name,
    // such as `raftpb.init`, stays whole, and so contains `pb.`.
    let package = name.strip_prefix("go.etcd.io/").and_then(|rest| rest.split(".(").next());
    package.is_some_and(|package| !package.ends_with("pb") && !package.contains("pb."))
}

/// The functions in a file's Go table, at the addresses for which it was linked.
pub fn of_go(file: &object::File<'_>) -> Option<Vec<(u64, String)>> {
    let functions = Table::of(file)?.functions()?.into_iter();
    Some(functions.map(|function| (function.addresses.start, function.name.to_owned())).collect())
}

/// Where in a program a stack is, to follow a sentence: ` (in f, called by g)`. It names at most
/// four functions, so that it fits a message, and may be empty.
pub fn place(program: &Path, stack: &[u64]) -> String {
    let symbols = Symbols::of(program);
    let functions: Vec<&str> = symbols.names(stack).take(4).collect();
    if functions.is_empty() {
        String::new()
    } else {
        format!(" (in {})", functions.join(", called by "))
    }
}
