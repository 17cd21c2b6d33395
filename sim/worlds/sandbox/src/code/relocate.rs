//! Rewrites functions of one Go program, the base, so that they can run inside another build of it.
//!
//! The base's whole file is loaded beside the other program, at a distance of [`BIAS`]. Go's code
//! refers to everything relative to itself. So a function needs changes only where it refers to
//! what both must share: other functions, variables, types and method tables.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use iced_x86::{Decoder, DecoderOptions, OpKind};
use memchr::memmem;
use object::{Object, ObjectKind, ObjectSection, ObjectSegment, ObjectSymbol};

use crate::pclntab::Table;
use crate::symbols::{short, source_name};

/// What is added to the base's addresses. It is beyond the end of etcd, and within reach of a jump.
pub const BIAS: u64 = 0x1000_0000;
/// A constant without a symbol has no known size. This many of its words are searched for pointers.
const CONSTANT_WORDS: u64 = 8;
/// The bytes at the start of a Go type that have its size, its hash and its kind, and the offset of
/// the field that leads to its name.
const TYPE_HEADER: usize = 24;
const TYPE_NAME: u64 = 40;

/// The offset of a type's pointer to its bitmap for the garbage collector.
const TYPE_BITMAP: u64 = 32;
/// The variables that the compiler numbers. The same name may be another variable in another build.
const NUMBERED: [&str; 3] = ["..typeAssert.", "..interfaceSwitch.", "..stmp_"];

/// A Go program with its symbols, whose file is an image of its memory.
pub struct Program<'a> {
    /// The loaded part of its file.
    pub bytes: &'a [u8],
    /// Its addresses. The first is that of the file's first byte.
    pub addresses: Range<u64>,
    by_name: BTreeMap<&'a str, Range<u64>>,
    by_address: BTreeMap<u64, &'a str>,
    text: Range<u64>,
    types: Range<u64>,
    strings: Range<u64>,
    /// Where its variables begin.
    writable: u64,
    /// The size of each function's arguments and results, by its address.
    arguments: BTreeMap<u64, u64>,
}

impl<'a> Program<'a> {
    /// `None` unless the file is a Go program at a fixed address that has its symbols.
    pub fn read(bytes: &'a [u8]) -> Option<Program<'a>> {
        let file =
            object::File::parse(bytes).ok().filter(|it| it.kind() == ObjectKind::Executable)?;
        let segments = Vec::from_iter(file.segments());
        let (first, last) = (segments.first()?, segments.last()?);
        let is_image =
            segments.iter().all(|it| it.address() - it.file_range().0 == first.address());
        let (offset, stored) = last.file_range();
        let marker = |name| Some(file.symbol_by_name(name)?.address());
        let text = file.section_by_name(".text")?;
        let strings = marker("go:string.*")?;
        // A marker, such as `type:*`, stands for many objects that have no symbols.
        let named = file.symbols().filter_map(|symbol| {
            let name =
                symbol.name().ok().filter(|name| symbol.size() > 0 && !name.ends_with('*'))?;
            Some((name, symbol.address()..symbol.address() + symbol.size()))
        });
        let by_name = BTreeMap::from_iter(
            named.filter(|(name, _)| NUMBERED.iter().all(|it| !name.contains(it))),
        );
        let after_strings =
            file.symbols().map(|it| it.address()).filter(|at| *at > strings).min()?;
        let table = Table::of(&file)?;
        let functions = table.functions()?.into_iter();
        Some(Program {
            bytes: bytes.get(..(offset + stored) as usize).filter(|_| is_image)?,
            addresses: first.address()..last.address() + last.size(),
            by_address: by_name.iter().map(|(name, range)| (range.start, *name)).collect(),
            by_name,
            text: text.address()..text.address() + text.size(),
            types: marker("runtime.types")?..marker("runtime.etypes")?,
            strings: strings..after_strings,
            writable: last.address(),
            arguments: functions
                .filter_map(|it| Some((it.addresses.start, table.argument_bytes(&it)?)))
                .collect(),
        })
    }

    /// The addresses of a symbol.
    pub fn symbol(&self, name: &str) -> Option<Range<u64>> {
        self.by_name.get(name).cloned()
    }

    /// The symbol that contains an address, and the offset in it.
    pub fn symbol_at(&self, address: u64) -> Option<(&'a str, u64)> {
        let (start, name) = self.by_address.range(..=address).next_back()?;
        self.by_name[name].contains(&address).then_some((name, address - start))
    }

    fn from(&self, address: u64) -> Option<&'a [u8]> {
        self.bytes.get(address.checked_sub(self.addresses.start)? as usize..)
    }

    pub fn word(&self, address: u64) -> Option<u64> {
        self.from(address)?.first_chunk().copied().map(u64::from_le_bytes)
    }

    /// Whether a type begins at an address, and not one of the constants that lie among the types.
    fn is_type(&self, address: u64) -> bool {
        let is_pointer =
            |offset| self.word(address + offset).is_some_and(|it| self.addresses.contains(&it));
        // The third word has the hash and the kind, so it is far above any address.
        let has_kind = || self.word(address + 16).is_some_and(|word| word >> 56 != 0);
        self.types.contains(&address) && has_kind() && is_pointer(TYPE_BITMAP)
    }

    /// The interface and the type of the method table that begins at an address, if one does.
    fn method_table(&self, address: u64) -> Option<[u64; 2]> {
        let [interface, own, hash] = [0, 8, 16].map(|offset| self.word(address + offset));
        let types = [interface?, own?];
        let is_table = types.iter().all(|it| self.is_type(*it))
            && hash? == self.word(own? + 16)? & u64::from(u32::MAX);
        is_table.then_some(types)
    }

    /// The addresses at which these bytes occur among the types.
    fn among_types(&self, bytes: &[u8]) -> impl Iterator<Item = u64> {
        let all = self.from(self.types.start).and_then(|it| it.get(..self.types.clone().count()));
        memmem::find_iter(all.unwrap_or_default(), bytes).map(|at| self.types.start + at as u64)
    }

    /// The name of the type at an address.
    fn type_name(&self, address: u64) -> Option<&'a [u8]> {
        // A name has a byte of flags, and then its length.
        let name =
            self.from(self.types.start + u64::from(self.word(address + TYPE_NAME)? as u32))?;
        name.get(1..2 + usize::from(*name.get(1)? & 0x7f))
    }

    /// Each reference of a function to something outside it: the address of its four bytes, the
    /// address to which they are relative, and the target.
    fn references(&self, function: &Range<u64>) -> Vec<[u64; 3]> {
        let code = self
            .from(function.start)
            .and_then(|rest| rest.get(..(function.end - function.start) as usize));
        let mut decoder =
            Decoder::with_ip(64, code.unwrap_or_default(), function.start, DecoderOptions::NONE);
        let mut all = Vec::new();
        while decoder.can_decode() {
            let instruction = decoder.decode();
            let (ip, next) = (instruction.ip(), instruction.next_ip());
            if instruction.is_ip_rel_memory_operand() {
                let offset = decoder.get_constant_offsets(&instruction).displacement_offset();
                all.push([ip + offset as u64, next, instruction.ip_rel_memory_address()]);
            } else if instruction.op0_kind() == OpKind::NearBranch64
                && !function.contains(&instruction.near_branch64())
            {
                all.push([next - 4, next, instruction.near_branch64()]);
            }
        }
        all
    }

    /// The variables without symbols that a function uses, such as the caches of its type switches.
    fn private_variables(&self, name: &str) -> Vec<u64> {
        let targets = self.symbol(name).into_iter().flat_map(|function| self.references(&function));
        let targets = targets.map(|[.., target]| target);
        targets.filter(|at| *at >= self.writable && self.symbol_at(*at).is_none()).collect()
    }
}

/// Whether a function is a closure. Only the function that creates it knows what it captures.
pub fn is_closure(name: &str) -> bool {
    source_name(name) != short(name).trim_end_matches("-fm")
}

/// The base's file, as far as it has been rewritten.
pub struct Relocation<'a> {
    pub patched: &'a Program<'a>,
    pub base: &'a Program<'a>,
    pub image: Vec<u8>,
    /// The functions that were rewritten, each with whether that has succeeded.
    functions: BTreeMap<&'a str, bool>,
    /// The addresses of the constants' words that were looked at.
    words: BTreeSet<u64>,
}

impl<'a> Relocation<'a> {
    pub fn new(patched: &'a Program<'a>, base: &'a Program<'a>) -> Relocation<'a> {
        let image = base.bytes.to_vec();
        Relocation { patched, base, image, functions: BTreeMap::new(), words: BTreeSet::new() }
    }

    /// Overwrites bytes at an address of the base.
    pub fn write(&mut self, address: u64, bytes: &[u8]) {
        let at = (address - self.base.addresses.start) as usize;
        self.image[at..at + bytes.len()].copy_from_slice(bytes);
    }

    /// The address of the patched program's function, if it can be called like the base's.
    pub fn counterpart(&self, name: &str) -> Option<u64> {
        let [patched, base] = [self.patched, self.base].map(|program| {
            let start = program.symbol(name)?.start;
            Some((start, program.arguments.get(&start)))
        });
        let ((start, arguments), (_, before)) = patched.zip(base)?;
        (arguments == before && !is_closure(name)).then_some(start)
    }

    /// Rewrites a function of the base, and returns its new address. `None` if it needs something
    /// that the patched program lacks.
    pub fn function(&mut self, name: &'a str) -> Option<u64> {
        let range = self.base.symbol(name)?;
        // A recursive function finds its own entry here.
        if self.functions.insert(name, self.functions.get(name) != Some(&false)).is_none() {
            let has_succeeded = self.rewrite(name, &range).is_some();
            self.functions.insert(name, has_succeeded);
        }
        self.functions[name].then_some(range.start + BIAS)
    }

    fn rewrite(&mut self, name: &str, range: &Range<u64>) -> Option<()> {
        // The garbage collector looks only at the patched program's variables, so those are used.
        let [own, others] =
            [self.base, self.patched].map(|program| program.private_variables(name));
        if !own.is_empty() && own.len() != others.len() {
            return None;
        }
        for [field, next, target] in self.base.references(range) {
            let target = match own.iter().position(|variable| *variable == target) {
                Some(nth) => others[nth],
                None => self.translate(target, range)?,
            };
            let distance = i32::try_from(target.wrapping_sub(next + BIAS) as i64).ok()?;
            self.write(field, &distance.to_le_bytes());
        }
        Some(())
    }

    /// What the base's function at `user` must refer to in place of an address.
    fn translate(&mut self, address: u64, user: &Range<u64>) -> Option<u64> {
        let Relocation { base, patched, .. } = *self;
        if user.contains(&address) || base.strings.contains(&address) {
            return Some(address + BIAS);
        }
        if base.is_type(address) {
            let mut alike = patched.among_types(base.from(address)?.get(..TYPE_HEADER)?);
            return alike.find(|at| patched.type_name(*at) == base.type_name(address));
        }
        // From Go 1.27 on, a method table has no symbol. It begins with its interface and its type.
        if let Some(types) = base.method_table(address) {
            let [interface, own] = types.map(|it| self.translate(it, user));
            let start = [interface?, own?].map(u64::to_le_bytes).concat();
            return patched.among_types(&start).find(|at| patched.method_table(*at).is_some());
        }
        match base.symbol_at(address) {
            Some((name, offset)) if base.text.contains(&address) => {
                Some(self.counterpart(name).or_else(|| self.function(name))? + offset)
            }
            Some((name, offset)) => Some(patched.symbol(name)?.start + offset),
            None if address >= base.writable => None,
            None => {
                self.constant(address, user);
                Some(address + BIAS)
            }
        }
    }

    /// Translates the pointers in a constant, such as a jump table, a string or a function value.
    fn constant(&mut self, address: u64, user: &Range<u64>) {
        let base = self.base;
        let word = |nth: u64| base.word(address + 8 * nth).unwrap_or_default();
        // A function value has one word, and its neighbours lead to unrelated functions.
        let count = match (0..).take_while(|nth| user.contains(&word(*nth))).count() as u64 {
            0 if base.text.contains(&word(0)) => 1,
            0 => (0..CONSTANT_WORDS).take_while(|nth| !base.text.contains(&word(*nth))).count()
                as u64,
            jumps => jumps,
        };
        for nth in (0..count)
            .filter(|nth| address.is_multiple_of(8) && base.addresses.contains(&word(*nth)))
        {
            // A word that cannot be translated probably belongs to the next constant.
            if self.words.insert(address + 8 * nth)
                && let Some(target) = self.translate(word(nth), user)
            {
                self.write(address + 8 * nth, &target.to_le_bytes());
            }
        }
    }
}
