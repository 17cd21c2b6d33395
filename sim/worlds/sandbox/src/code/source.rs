//! Recovers the outline of Go's source from a binary: the function in which each line is written,
//! even if that was inlined, and what the line does.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;

use iced_x86::{Decoder, DecoderOptions, Instruction, Mnemonic, OpKind, Register};
use object::{Object, ObjectSection, ObjectSymbol};

use super::{Code, hash, stack_check_length, target, with_blocks};
use crate::pclntab::{self, Table};
use crate::symbols::{Symbols, is_etcds, source_name};

/// A line of source, with all its copies in the functions that were read.
#[derive(Debug, Default)]
pub struct SourceLine {
    /// The indices of its copies in `Code::lines`.
    pub copies: Vec<usize>,
    /// The addresses of the basic blocks that have its code.
    pub blocks: BTreeSet<u64>,
    /// What it does, each with the address of the block that does it.
    pub effects: BTreeSet<(u64, Effect)>,
    /// The hashed operations of its first copy. They do not depend on registers or on the layout.
    pub operations: BTreeSet<u64>,
    /// A hash of the exact instructions of its first copy.
    pub instructions: u64,
}

/// An action of a line that other code can notice.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// It calls the function with this full name, which may be inlined.
    Calls(String),
    /// It calls the method at this offset in the table of an interface.
    CallsIndirectly(u64),
    /// It writes the field at this offset.
    Writes(u64),
}

impl Effect {
    /// Whether it only logs, measures, allocates or computes a value.
    pub fn is_inert(&self) -> bool {
        const INERT: [&str; 10] = [
            "go.uber.org/",
            "github.com/prometheus/",
            "runtime.",
            "type:",
            "fmt.",
            "errors.",
            "strings.",
            "strconv.",
            "bytes.",
            "time.",
        ];
        // These functions of the runtime change what goroutines share.
        const SHARED: [&str; 5] = ["chansend", "closechan", "mapassign", "mapdelete", "newproc"];
        let Effect::Calls(callee) = self else { return false };
        let is_shared =
            callee.starts_with("runtime.") && SHARED.iter().any(|it| callee.contains(it));
        !is_shared && INERT.iter().any(|start| callee.starts_with(start))
    }
}

/// The lines of a function by their numbers.
pub type Body = BTreeMap<u32, SourceLine>;

/// Identifies a function of the source by its file and its [`source_name`].
pub type Key = (String, String);

/// The source functions that have code in the `wanted` functions of a program, which are given by
/// their indices. `None` if the program cannot be read.
pub fn read(program: &Path, code: &Code, wanted: &BTreeSet<usize>) -> Option<BTreeMap<Key, Body>> {
    let bytes = std::fs::read(program).ok()?;
    let file = object::File::parse(&*bytes).ok()?;
    let table = Table::of(&file)?;
    let reader = Reader {
        text: file.section_by_name(".text")?,
        function_data: function_data(&file).unwrap_or_default(),
        symbols: &Symbols::of(program),
        table: &table,
        code,
    };
    let functions = table.functions()?;
    let by_name = BTreeMap::from_iter(functions.iter().map(|function| (function.name, function)));
    let mut bodies = BTreeMap::new();
    for index in wanted {
        reader.add(by_name.get(&*code.functions[*index].name)?, *index, &mut bodies)?;
    }
    Some(bodies)
}

/// The bytes from the symbol `go:func.*` on. A stripped program lacks that symbol.
fn function_data<'a>(file: &object::File<'a>) -> Option<&'a [u8]> {
    let symbol = file.symbol_by_name("go:func.*")?;
    let section = file.section_by_index(symbol.section_index()?).ok()?;
    section.data().ok()?.get(symbol.address().checked_sub(section.address())? as usize..)
}

struct Reader<'a> {
    text: object::Section<'a, 'a>,
    function_data: &'a [u8],
    table: &'a Table<'a>,
    symbols: &'a Symbols,
    code: &'a Code,
}

impl Reader<'_> {
    /// Adds the lines of the function that has this index in the code.
    fn add(
        &self,
        function: &pclntab::Function<'_>,
        index: usize,
        bodies: &mut BTreeMap<Key, Body>,
    ) -> Option<()> {
        let (files, numbers) = (self.table.files(function)?, self.table.lines(function)?);
        let inlined = self.table.inlined_calls(function, self.function_data).unwrap_or_default();
        let first = self.code.lines.partition_point(|line| line.function < index);
        let own = self.code.lines.iter().enumerate().skip(first);
        let own = own.take_while(|(_, line)| line.function == index);
        let own =
            BTreeMap::from_iter(own.map(|(at, line)| ((base_name(&line.file), line.number), at)));
        let (start, (end, _)) = (function.addresses.start, numbers.last()?);
        let bytes = self.text.data_range(start, end - start).ok()??;
        let bias = self.symbols.bias;
        let body = Vec::from_iter(Decoder::with_ip(64, bytes, start + bias, DecoderOptions::NONE));
        let mut loaded = BTreeMap::new();
        for (instruction, block) in with_blocks(&body[stack_check_length(&body)..]) {
            if instruction.mnemonic() == Mnemonic::Int3 {
                continue;
            }
            let mut effect = self.effect(instruction, &mut loaded);
            // The instruction belongs to its own line. To the lines above, it is an inlined call.
            let mut instruction_here = Some(instruction);
            let mut address = instruction.ip() - bias;
            // The depth is limited only in case the table is damaged.
            for _ in 0..=inlined.len() {
                let call = pclntab::at(&inlined, address).flatten();
                let name = call.map_or(function.name, |call| call.callee);
                let position = pclntab::at(&files, address).zip(pclntab::at(&numbers, address));
                let copy = position.and_then(|(file, number)| own.get(&(base_name(file), number)));
                if let Some(copy) = copy.filter(|_| is_etcds(name)) {
                    let line = &self.code.lines[*copy];
                    let key = (line.file.to_string(), source_name(name).to_owned());
                    let lines = bodies.entry(key).or_default();
                    lines.entry(line.number).or_default().add(
                        *copy,
                        block,
                        effect.clone(),
                        instruction_here,
                    );
                }
                let Some(call) = call else { break };
                // An inlined function that only computes a value has no effect.
                let acts = effect.is_some_and(|effect| !effect.is_inert());
                effect = acts.then(|| Effect::Calls(call.callee.to_owned()));
                (address, instruction_here) = (call.site, None);
            }
        }
        Some(())
    }

    /// `loaded` has the offset of the field that each register was last loaded from, if any.
    fn effect(
        &self,
        instruction: &Instruction,
        loaded: &mut BTreeMap<Register, Option<u64>>,
    ) -> Option<Effect> {
        use Mnemonic::{Call, Cmp, Lea, Movups, Nop, Test};
        let (field, register) = (field(instruction), instruction.op0_register());
        match (instruction.mnemonic(), instruction.op0_kind()) {
            // `Symbols::name` takes a return address, which is never a function's first byte.
            (Call, _) => Some(match target(instruction) {
                Some(entry) => Effect::Calls(self.symbols.name(entry + 1)?.to_owned()),
                // A closure has its code at offset 0. Its effects count where it is written.
                None => {
                    Effect::CallsIndirectly(loaded.get(&register)?.filter(|offset| *offset > 0)?)
                }
            }),
            // Wide moves copy whole structs, mostly to the stack.
            (Cmp | Test | Nop | Lea | Movups, _) => None,
            // Go's write barrier has its buffer in R11.
            (_, OpKind::Memory) => {
                field.filter(|_| instruction.memory_base() != Register::R11).map(Effect::Writes)
            }
            _ => {
                loaded.insert(register, field);
                None
            }
        }
    }
}

fn base_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

impl SourceLine {
    fn add(
        &mut self,
        copy: usize,
        block: u64,
        effect: Option<Effect>,
        instruction: Option<&Instruction>,
    ) {
        if !self.copies.contains(&copy) {
            self.copies.push(copy);
        }
        self.blocks.insert(block);
        self.effects.extend(effect.clone().map(|effect| (block, effect)));
        if self.copies[0] != copy {
            return;
        }
        if let Some(Effect::Calls(callee)) = &effect {
            self.operations.insert(digest(source_name(callee)));
        }
        if let Some(instruction) = instruction {
            self.operations.extend(operation(instruction));
            let mut hasher = DefaultHasher::new();
            self.instructions.hash(&mut hasher);
            match target(instruction) {
                // The distance of a jump changes with the code in between.
                Some(_) => instruction.mnemonic().hash(&mut hasher),
                None => hash(instruction, "", &mut hasher),
            }
            self.instructions = hasher.finish();
        }
    }
}

fn digest(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Hashes what an instruction computes, with its constants and the offsets of the fields that it
/// uses. `None` if it only moves values between registers and the stack, or only directs control.
fn operation(instruction: &Instruction) -> Option<u64> {
    use Mnemonic::*;
    // The compiler negates a condition when it swaps the order of two blocks.
    let mnemonic = match instruction.mnemonic() {
        Jmp | Call | Ret | Nop | Int3 | Push | Pop | Xchg => return None,
        Jne => Je,
        Jge => Jl,
        Jg => Jle,
        Jae => Jb,
        Ja => Jbe,
        other => other,
    };
    let field = field(instruction);
    let constant = (0..instruction.op_count()).find_map(|at| instruction.try_immediate(at).ok());
    let is_move = matches!(mnemonic, Mov | Movzx | Movups | Movq | Lea | Xor | Xorps);
    let is_plumbing = is_move && field.is_none() && constant.is_none();
    (!is_plumbing && !is_on_stack(instruction.op0_register()))
        .then(|| digest((mnemonic, field, constant)))
}

fn is_on_stack(register: Register) -> bool {
    matches!(register, Register::RSP | Register::RBP)
}

/// The offset at which an instruction uses memory that is neither the stack nor a global variable.
fn field(instruction: &Instruction) -> Option<u64> {
    let has_memory =
        (0..instruction.op_count()).any(|at| instruction.op_kind(at) == OpKind::Memory);
    (has_memory
        && !instruction.is_ip_rel_memory_operand()
        && !is_on_stack(instruction.memory_base()))
    .then(|| instruction.memory_displacement64())
}
