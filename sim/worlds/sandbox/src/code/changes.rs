//! The differences between two builds of etcd, function by function. It needs neither their source
//! nor a diff.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use memchr::memmem;
use similar::{Algorithm, DiffOp};

use super::Code;
use super::source::{self, Body, Effect, SourceLine};
use crate::symbols::source_name;

/// A function of the source that a build has changed or added.
#[derive(Debug)]
pub struct Change {
    /// Its name after its package's. It includes its closures.
    pub name: String,
    /// Its file, after the import path of its package.
    pub file: String,
    /// The function in the patched build.
    pub patched: Side,
    /// The function in the base. It is empty for a new function.
    pub base: Side,
    /// The numbers of the lines that correspond, each in the patched build and then in the base.
    pub pairs: Vec<(u32, u32)>,
}

/// One build's version of a function.
#[derive(Debug, Default)]
pub struct Side {
    body: Body,
    /// The numbers of the lines that the other build lacks, or has in another form.
    pub changed: BTreeSet<u32>,
}

impl Side {
    /// The indices of all its lines in `Code::lines`.
    pub fn indices(&self) -> impl Iterator<Item = usize> {
        self.body.values().flat_map(|line| line.copies.iter().copied())
    }

    /// The addresses of all its basic blocks.
    pub fn blocks(&self) -> impl Iterator<Item = u64> {
        self.body.values().flat_map(|line| line.blocks.iter().copied())
    }

    /// The numbers of the lines that a run has executed, given the blocks that it has `reached`.
    pub fn executed(&self, reached: &BTreeSet<u64>) -> BTreeSet<u32> {
        self.lines_where(|line| !line.blocks.is_disjoint(reached))
    }

    /// The effects that it has had in such a run, each with the number of its line.
    pub fn effects(&self, reached: &BTreeSet<u64>) -> impl Iterator<Item = (u32, &Effect)> {
        self.body.iter().flat_map(move |(number, line)| {
            let done = line.effects.iter().filter(|(block, _)| reached.contains(block));
            done.map(|(_, effect)| (*number, effect))
        })
    }

    fn lines_where(&self, test: impl Fn(&SourceLine) -> bool) -> BTreeSet<u32> {
        self.body.iter().filter(|(_, line)| test(line)).map(|(number, _)| *number).collect()
    }
}

/// All differences between two builds.
#[derive(Debug, Default)]
pub struct Changes {
    /// The functions that were changed or added.
    pub functions: Vec<Change>,
    /// The base's functions that the patched build lacks, by name.
    pub removed: BTreeMap<String, Side>,
}

impl Changes {
    /// Compares two programs. If a diff is known, `diff` has the indices of the lines that it
    /// changes in the patched one. Returns `None` unless both are builds of etcd.
    pub fn between(patched: &Path, base: &Path, diff: Option<&BTreeSet<usize>>) -> Option<Changes> {
        let [new_code, old_code] = [patched, base].map(Code::of);
        if new_code.lines.is_empty() || old_code.lines.is_empty() {
            return None;
        }
        let mut names = &differing(&new_code, &old_code) | &differing(&old_code, &new_code);
        let in_diff = diff.into_iter().flatten().map(|line| new_code.lines[*line].function);
        names.extend(in_diff.map(|function| source_name(&new_code.functions[function].name)));
        let read = |program, code: &Code| {
            let is_wanted = |at: &usize| names.contains(source_name(&code.functions[*at].name));
            source::read(program, code, &(0..code.functions.len()).filter(is_wanted).collect())
        };
        let (new, mut old) = (read(patched, &new_code)?, read(base, &old_code)?);
        let [new_bytes, old_bytes] = [std::fs::read(patched).ok()?, std::fs::read(base).ok()?];
        // A program has the names of all its functions, also of those that are always inlined.
        let has = |bytes: &[u8], name: &str| {
            memmem::find(bytes, format!("{name}\0").as_bytes()).is_some()
        };
        let mut functions = Vec::new();
        for (key, body) in new {
            let before = old.remove(&key);
            let (file, name) = key;
            if before.is_none() && has(&old_bytes, &name) {
                // An unchanged function that is now inlined into a changed one.
                continue;
            }
            let mut change = Change::new(name, file, body, before.unwrap_or_default());
            match diff {
                Some(diff) => change.keep_lines_of(diff),
                None if change.is_empty() && names.contains(&*change.name) => change.look_closer(),
                None => {}
            }
            functions.extend((!change.is_empty()).then_some(change));
        }
        let removed = old.into_iter().filter(|((_, name), _)| !has(&new_bytes, name));
        let removed = removed.map(|((_, name), body)| (name, Side { body, ..Side::default() }));
        Some(Changes { functions, removed: removed.collect() })
    }
}

/// The source names of the functions that `other` lacks, or has with different instructions.
fn differing<'a>(code: &'a Code, other: &Code) -> BTreeSet<&'a str> {
    let known = other.functions.iter().map(|function| (&function.name, function.fingerprint));
    let known = BTreeSet::from_iter(known);
    let new = code.functions.iter().filter(|it| !known.contains(&(&it.name, it.fingerprint)));
    new.map(|function| source_name(&function.name)).collect()
}

impl Change {
    /// Aligns the lines of two versions by their operations.
    fn new(name: String, file: String, new: Body, old: Body) -> Change {
        // A line without operations, such as a brace, matches any other, and gets code by chance.
        let [new_lines, old_lines] = [&new, &old].map(|body| {
            let lines = body.iter().filter(|(_, line)| !line.operations.is_empty());
            lines.map(|(number, line)| (*number, &line.operations)).unzip::<_, _, Vec<_>, Vec<_>>()
        });
        let mut pairs = Vec::new();
        let [mut added, mut removed] = [BTreeSet::new(), BTreeSet::new()];
        for part in similar::capture_diff_slices(Algorithm::Myers, &old_lines.1, &new_lines.1) {
            let (now, before) = (&new_lines.0[part.new_range()], &old_lines.0[part.old_range()]);
            if now.len() == before.len() {
                pairs.extend(now.iter().copied().zip(before.iter().copied()));
            }
            if !matches!(part, DiffOp::Equal { .. }) {
                added.extend(now);
                removed.extend(before);
            }
        }
        let patched = Side { body: new, changed: added };
        Change { name, file, patched, base: Side { body: old, changed: removed }, pairs }
    }

    fn is_empty(&self) -> bool {
        self.patched.changed.is_empty() && self.base.changed.is_empty()
    }

    /// Marks the lines whose exact instructions differ. A negated condition or another variable
    /// leaves a line's operations as they were.
    fn look_closer(&mut self) {
        let differs = |(now, before): &&(u32, u32)| {
            self.patched.body[now].instructions != self.base.body[before].instructions
        };
        (self.patched.changed, self.base.changed) =
            self.pairs.iter().filter(differs).copied().unzip();
    }

    /// Takes the changed lines from a diff, which does not mistake the compiler's choices for them.
    fn keep_lines_of(&mut self, diff: &BTreeSet<usize>) {
        self.patched.changed =
            self.patched.lines_where(|line| line.copies.iter().any(|copy| diff.contains(copy)));
        if self.patched.changed.is_empty() {
            self.base.changed.clear();
        }
    }
}
