//! etcd's own code in a binary: which instructions belong to which line of which function, and
//! where a thread can be stalled. It needs neither the source nor debugging information.

pub mod changes;
pub mod coverage;
pub mod graft;
mod relocate;
pub mod source;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use detsim_kernel::disk::digest;
use iced_x86::{Decoder, DecoderOptions, Instruction, Mnemonic, OpKind, Register};
use litemap::LiteMap;
use object::{Object, ObjectSection};

use crate::cached;
use crate::pclntab::{self, Spans, Table};
use crate::symbols::{Symbols, is_etcds, short};

/// The packages in which goroutines share state. raft's state belongs to one goroutine, and etcd
/// uses bbolt under its own locks.
const CONCURRENT: [&str; 6] = ["/etcdserver", "/storage", "/mvcc", "/wal", "/lease", "/auth"];

/// The functions of etcd, raft and bbolt in a binary, without generated code. It is empty for any
/// other program, and for one that a Go before 1.16 has built. Addresses are those in a guest.
#[derive(Debug, Default)]
pub struct Code {
    /// The functions, by address.
    pub functions: Vec<Function>,
    /// The lines of all functions. A line that was inlined is here once for each function.
    pub lines: Vec<Line>,
    /// The start address of each basic block, paired with each line that has instructions in the
    /// block, in ascending order. A call ends a block too, because it may never return.
    blocks: Vec<Location>,
    /// The addresses at which threads can stall, ascending, each with the index of its line.
    sites: Vec<Location>,
    /// Pairs of indices into `lines`: the line of a conditional jump, and another line on which
    /// execution continues if the jump is taken, or if it is not.
    outcomes: Vec<(usize, usize)>,
}

/// An instruction, and the index of a line that belongs to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Location {
    address: u64,
    line: usize,
}

/// The locations from an address on, of those that are sorted by address.
fn from_address(sorted: &[Location], address: u64) -> &[Location] {
    &sorted[sorted.partition_point(|location| location.address < address)..]
}

/// A Go function.
#[derive(Debug)]
pub struct Function {
    /// Its full name: `go.etcd.io/etcd/server/v3/lease.(*lessor).Grant`.
    pub name: String,
    /// A hash of its instructions, which does not depend on addresses or line numbers.
    pub fingerprint: u64,
    /// A hash of its short name, by which stall sites are sampled independently of addresses.
    pub(crate) key: u64,
    /// It is in one of the `CONCURRENT` packages.
    pub(crate) is_concurrent: bool,
    /// Its entry, and the places to which its calls return.
    pub(crate) steps: Vec<u64>,
    /// The places at which it has just released a mutex.
    pub(crate) unlocks: Vec<u64>,
}

impl Function {
    /// Finds the stall sites and the fingerprint of the function with these instructions.
    fn new(name: &str, body: &[Instruction], symbols: &Symbols) -> Function {
        let mut steps = Vec::new();
        let mut unlocks = Vec::new();
        let mut hasher = DefaultHasher::new();
        // These say whether the next instruction belongs in `steps` and in `unlocks`.
        let mut is_step = true;
        let mut is_unlocked = false;
        let mut last_branch_target = None;
        for instruction in body {
            if is_step {
                steps.push(instruction.ip());
            }
            if is_unlocked {
                unlocks.push(instruction.ip());
            }
            let is_call = instruction.mnemonic() == Mnemonic::Call;
            let destination = target(instruction);
            // `Symbols::name` takes a return address, which is never a function's first byte.
            let callee = destination.filter(|_| is_call).and_then(|entry| symbols.name(entry + 1));
            let callee = callee.unwrap_or_default();
            // An inlined unlock jumps over its call of `unlockSlow` or `rUnlockSlow` unless a
            // goroutine waits, so the target of that jump also follows an unlock.
            let is_slow_path = callee.ends_with("nlockSlow");
            if is_slow_path {
                unlocks.extend(last_branch_target);
            }
            is_unlocked = is_slow_path || callee.ends_with("Unlock");
            if !always_branches(instruction) {
                last_branch_target = destination.or(last_branch_target);
            }
            is_step = is_call && may_touch_shared_state(callee);
            hash(instruction, callee, &mut hasher);
        }
        Function {
            name: name.to_owned(),
            fingerprint: hasher.finish(),
            key: digest(short(name).as_bytes()),
            is_concurrent: CONCURRENT.iter().any(|package| name.contains(package)),
            steps,
            unlocks,
        }
    }

    /// Whether its full name ends with a text. A text that ends with a dot may be anywhere in it,
    /// and so names a package or a type.
    pub fn is_within(&self, text: &str) -> bool {
        self.name.ends_with(text) || (text.ends_with('.') && self.name.contains(text))
    }
}

/// A line of source for which a function has instructions.
#[derive(Debug)]
pub struct Line {
    /// The index of that function.
    pub function: usize,
    /// Its file, after the import path of its package: `go.etcd.io/raft/v3/log.go`.
    pub file: Arc<str>,
    /// Its number, from 1.
    pub number: u32,
}

impl Line {
    /// Its directory, file and number, as `stall places=` takes them: `mvcc/kvstore.go:212`.
    pub(crate) fn place(&self) -> String {
        // The file's own directory begins after the second slash from the end.
        let directory = self.file.rmatch_indices('/').nth(1).map_or(0, |(at, _)| at + 1);
        format!("{}:{}", &self.file[directory..], self.number)
    }
}

impl Code {
    /// The code of a program. Each program is read only once.
    pub fn of(program: &Path) -> Arc<Code> {
        static KNOWN: Mutex<LiteMap<PathBuf, Arc<Code>>> = Mutex::new(LiteMap::new());
        let read = || Code::read(&std::fs::read(program).ok()?, &Symbols::of(program));
        cached(&KNOWN, program.to_owned(), || Arc::new(read().unwrap_or_default()))
    }

    fn read(bytes: &[u8], symbols: &Symbols) -> Option<Code> {
        let file = object::File::parse(bytes).ok()?;
        let table = Table::of(&file)?;
        let text = file.section_by_name(".text")?;
        let own = table.functions()?.into_iter().filter(|function| is_etcds(function.name));
        let own =
            Vec::from_iter(own.filter_map(|function| Some((table.files(&function)?, function))));
        let names = file_names(&own);
        let mut code = Code::default();
        for (files, function) in &own {
            let start = function.addresses.start;
            let lines = table.lines(function)?;
            let files = files.iter().map(|(end, file)| (*end, names.get(file))).collect();
            let (end, _) = lines.last()?;
            let bytes = text.data_range(start, end - start).ok()??;
            let decoder = Decoder::with_ip(64, bytes, start + symbols.bias, DecoderOptions::NONE);
            let source = |address: u64| {
                let linked = address - symbols.bias;
                Some((pclntab::at(&files, linked)??, pclntab::at(&lines, linked)?))
            };
            code.add(function.name, Vec::from_iter(decoder), symbols, source);
        }
        code.blocks.sort_unstable();
        code.blocks.dedup();
        code.sites.sort_unstable();
        Some(code)
    }

    /// Adds a function with its lines, basic blocks and stall sites, unless it has no line of etcd.
    /// `source` maps an address to a file and a line.
    fn add<'a>(
        &mut self,
        name: &str,
        mut body: Vec<Instruction>,
        symbols: &Symbols,
        source: impl Fn(u64) -> Option<(&'a Arc<str>, u32)>,
    ) {
        body.drain(..stack_check_length(&body));
        // `int3` is only padding.
        body.retain(|instruction| instruction.mnemonic() != Mnemonic::Int3);
        let mut lines = BTreeMap::new();
        // Code that was inlined from a library belongs to the last line of etcd before it.
        let mut last_line = None;
        let mut line_at = Vec::new();
        for (instruction, block_start) in with_blocks(&body) {
            let ip = instruction.ip();
            if let Some((file, number)) = source(ip) {
                let line = *lines.entry((number, file)).or_insert(self.lines.len());
                if line == self.lines.len() {
                    let function = self.functions.len();
                    self.lines.push(Line { function, file: Arc::clone(file), number });
                }
                self.blocks.push(Location { address: block_start, line });
                last_line = Some(line);
            }
            line_at.extend(last_line.map(|line| Location { address: ip, line }));
        }
        if lines.is_empty() {
            return;
        }
        let function = Function::new(name, &body, symbols);
        self.outcomes.extend(outcomes(&body, &line_at));
        let sites = BTreeSet::from_iter(function.steps.iter().chain(&function.unlocks));
        self.sites.extend(line_at.into_iter().filter(|location| sites.contains(&location.address)));
        self.functions.push(function);
    }

    /// Returns the given lines, and the first line of each branch that their conditions can take,
    /// in ascending order.
    pub fn with_outcomes(&self, lines: &[usize]) -> Vec<usize> {
        let given = BTreeSet::from_iter(lines.iter().copied());
        let branches = self.outcomes.iter().filter(|(condition, _)| given.contains(condition));
        let guarded = branches.map(|(_, branch)| *branch);
        (&given | &guarded.collect()).into_iter().collect()
    }

    /// The line of the nearer of the two stall sites around an address. Only sites in the named
    /// function count.
    pub(crate) fn site_near(&self, address: u64, function: &str) -> Option<&Line> {
        let next = self.sites.partition_point(|site| site.address < address);
        let around = self.sites[next.saturating_sub(1)..].iter().take(2);
        let own =
            around.filter(|site| self.functions[self.lines[site.line].function].name == function);
        let nearest = own.min_by_key(|site| site.address.abs_diff(address))?;
        Some(&self.lines[nearest.line])
    }

    /// The addresses at which threads can stall on a line: `kvstore.go:212`, with or without
    /// directories. A place may begin with its function, as in `(*store).Compact@kvstore.go:212`.
    /// In a build whose function has no site on that line, it then stands for the whole function.
    pub(crate) fn sites_on(&self, place: &str) -> Vec<u64> {
        let Some((name, line)) = place.split_once('@') else { return self.sites_on_line(place) };
        let named = self.functions.iter().filter(|function| function.is_within(name));
        let all = named.flat_map(|function| function.steps.iter().chain(&function.unlocks));
        let all = Vec::from_iter(all.copied());
        let mut on_line = self.sites_on_line(line);
        on_line.retain(|site| all.contains(site));
        if on_line.is_empty() { all } else { on_line }
    }

    fn sites_on_line(&self, place: &str) -> Vec<u64> {
        let Some((file, number)) = place.rsplit_once(':') else { return Vec::new() };
        let end = format!("/{file}");
        let number = number.parse();
        let is_that_line = |line: &Line| {
            Ok(line.number) == number && (line.file.ends_with(&end) || *line.file == *file)
        };
        let sites = self.sites.iter().filter(|site| is_that_line(&self.lines[site.line]));
        sites.map(|site| site.address).collect()
    }

    /// The places at which threads can stall on the lines that satisfy a test, as `stall places=`
    /// takes them. The test gets a line's index.
    pub fn places(&self, is_wanted: impl Fn(usize) -> bool) -> Vec<String> {
        let lines = BTreeSet::from_iter(self.sites.iter().map(|site| site.line));
        let lines = lines.into_iter().filter(|line| is_wanted(*line)).map(|line| &self.lines[line]);
        let place = |line: &Line| {
            format!("{}@{}", short(&self.functions[line.function].name), line.place())
        };
        lines.map(place).collect()
    }

    /// The lines of the basic block that begins at an address.
    fn lines_at(&self, address: u64) -> impl Iterator<Item = usize> {
        let blocks = from_address(&self.blocks, address).iter();
        blocks.take_while(move |block| block.address == address).map(|block| block.line)
    }
}

/// Pairs each instruction with the address of its basic block.
fn with_blocks(body: &[Instruction]) -> impl Iterator<Item = (&Instruction, u64)> {
    let targets = BTreeSet::from_iter(body.iter().filter_map(target));
    // The start of the block that the previous instruction has left open.
    let mut open = None;
    body.iter().map(move |instruction| {
        let ip = instruction.ip();
        let start = open.filter(|_| !targets.contains(&ip)).unwrap_or(ip);
        let ends_block = always_branches(instruction) || target(instruction).is_some();
        open = (!ends_block).then_some(start);
        (instruction, start)
    })
}

/// Whether a stall after a call of this function is worth trying. Most calls allocate memory or
/// build log fields, and touch nothing that goroutines share.
fn may_touch_shared_state(callee: &str) -> bool {
    if callee.starts_with("runtime.") {
        ["chan", "select", "map", "newproc"].iter().any(|part| callee.contains(part))
    } else {
        !callee.starts_with("go.uber.org/")
    }
}

/// Whether an instruction is a call, a return or an unconditional jump.
fn always_branches(instruction: &Instruction) -> bool {
    matches!(instruction.mnemonic(), Mnemonic::Call | Mnemonic::Jmp | Mnemonic::Ret)
}

/// The target of a direct jump or call.
fn target(instruction: &Instruction) -> Option<u64> {
    (instruction.op0_kind() == OpKind::NearBranch64).then(|| instruction.near_branch64())
}

/// See `Code::outcomes`. `line_at` has the address of each instruction with its line, ascending.
fn outcomes(body: &[Instruction], line_at: &[Location]) -> Vec<(usize, usize)> {
    let line_of = |address| from_address(line_at, address).first().map(|location| location.line);
    let mut all = Vec::new();
    for jump in body.iter().filter(|jump| !always_branches(jump)) {
        let Some(taken) = target(jump) else { continue };
        let Some(own) = line_of(jump.ip()) else { continue };
        for line in [taken, jump.next_ip()].into_iter().filter_map(line_of) {
            if line != own {
                all.push((own, line));
            }
        }
    }
    all
}

/// How many instructions at a function's entry check its stack. They get no breakpoint, because
/// the guest kernel moves them when it hooks the function.
fn stack_check_length(all: &[Instruction]) -> usize {
    // The check compares with the goroutine's stack limit, which is at offset 16 in Go's `g`.
    let is_check = |pair: &[Instruction]| {
        (pair[0].mnemonic(), pair[1].mnemonic()) == (Mnemonic::Cmp, Mnemonic::Jbe)
            && pair[0].memory_displacement64() == 16
            && matches!(pair[0].memory_base(), Register::R14 | Register::RCX)
    };
    // Up to three instructions may come before it, which load `g` or compute a large frame's end.
    all.windows(2).take(4).position(is_check).map_or(0, |at| at + 2)
}

/// Hashes the parts of an instruction that stay the same when code or data moves.
fn hash(instruction: &Instruction, callee: &str, hasher: &mut DefaultHasher) {
    (instruction.mnemonic(), callee).hash(hasher);
    for operand in 0..instruction.op_count() {
        match instruction.op_kind(operand) {
            OpKind::Register => instruction.op_register(operand).hash(hasher),
            OpKind::NearBranch64 if callee.is_empty() => {
                instruction.near_branch64().wrapping_sub(instruction.ip()).hash(hasher);
            }
            OpKind::NearBranch64 => {}
            OpKind::Memory if instruction.is_ip_rel_memory_operand() => {}
            OpKind::Memory => {
                (instruction.memory_base(), instruction.memory_displacement64()).hash(hasher)
            }
            _ => instruction.try_immediate(operand).ok().hash(hasher),
        }
    }
}

/// The names that `go tool cover` has for the paths of etcd's files. A path depends on where the
/// binary was built, so a directory gets the package of the functions that begin in it.
fn file_names<'a>(all: &[(Spans<&'a str>, pclntab::Function<'_>)]) -> BTreeMap<&'a str, Arc<str>> {
    let mut packages = BTreeMap::new();
    for (files, pclntab::Function { name, .. }) in all {
        // A closure is named after the function into which it was inlined, which may be in another
        // package. Its name ends with a number, as in `func1`. Skipping other names that end so is
        // harmless as long as the directory has one more function.
        let is_closure = name.ends_with(|character: char| character.is_ascii_digit());
        let (_, first_file) = files[0];
        if !is_closure
            && let Some((directory, _)) = first_file.rsplit_once('/')
            && let Some((_, own)) = short(name).split_once('.')
        {
            packages.insert(directory, &name[..name.len() - own.len() - 1]);
        }
    }
    let paths = BTreeSet::from_iter(all.iter().flat_map(|(files, _)| files).map(|(_, path)| *path));
    // Generated protobuf files get no name, so their lines are left out.
    let named = |path: &'a str| {
        let (directory, file) = path.rsplit_once('/').filter(|(_, file)| !file.contains(".pb."))?;
        Some((path, format!("{}/{file}", packages.get(directory)?).into()))
    };
    paths.into_iter().filter_map(named).collect()
}
