//! Line coverage of an unmodified binary, by breakpoints that remove themselves.
//!
//! Each hit costs a signal, so runs share what they have executed. A new process gets a breakpoint
//! on a line only if its own run has not executed the line, and too few other runs have. For most
//! lines, one run is enough. The *counted* lines always get breakpoints, so that their numbers of
//! runs are exact. Breakpoints do not change a run.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Arc, Mutex};

use super::{Code, Location};
use crate::lock;

/// A function that so many runs have entered is not rare, and is no longer watched.
const ENTRIES_MAX: u32 = 5;

/// The entry in `Coverage::enough` of a counted line: no number of runs is enough.
const COUNTED: u32 = u32::MAX;

/// What many runs of one binary have executed. Lines are given by their indices in `code.lines`.
#[derive(Debug)]
pub struct Coverage {
    /// The binary's code.
    pub code: Arc<Code>,
    program: PathBuf,
    /// After how many runs each line needs no more breakpoints.
    enough: Vec<u32>,
    /// The entries of `Code::blocks` whose lines may still need breakpoints.
    open: Mutex<Vec<Location>>,
    /// How many runs are known to have executed each line.
    runs: Vec<AtomicU32>,
}

impl Coverage {
    /// Creates empty coverage for a program. For the `counted` lines, the number of runs that
    /// execute them is kept exact.
    pub fn new(program: &Path, counted: &[usize]) -> Coverage {
        let code = Code::of(program);
        let mut enough = Vec::new();
        for lines in code.lines.chunk_by(|one, other| one.function == other.function) {
            // The first line stands for the function's entry.
            enough.push(ENTRIES_MAX);
            enough.extend(vec![1; lines.len() - 1]);
        }
        for line in counted {
            enough[*line] = COUNTED;
        }
        let open = Mutex::new(code.blocks.clone());
        let runs = code.lines.iter().map(|_| AtomicU32::new(0)).collect();
        Coverage { code, program: program.to_owned(), enough, open, runs }
    }

    /// How many runs have executed a counted line. For another line, it is a lower bound.
    pub fn runs(&self, line: usize) -> u32 {
        self.runs[line].load(Relaxed)
    }
}

/// What one run has executed, in all of its processes.
#[derive(Debug)]
pub struct RunCoverage(Watched);

#[derive(Debug)]
enum Watched {
    /// The lines that many runs share.
    Lines { all: Arc<Coverage>, is_hit: Vec<AtomicBool> },
    /// Single basic blocks, each with whether the run has reached it.
    Blocks { program: PathBuf, is_hit: BTreeMap<u64, AtomicBool> },
}

impl RunCoverage {
    /// Creates the coverage of a new run, which also adds to `all`.
    pub fn new(all: Arc<Coverage>) -> RunCoverage {
        let is_hit = all.runs.iter().map(|_| AtomicBool::new(false)).collect();
        RunCoverage(Watched::Lines { all, is_hit })
    }

    /// Creates the coverage of a run in which only the basic blocks at these addresses are watched.
    pub fn of_blocks(program: &Path, blocks: &BTreeSet<u64>) -> RunCoverage {
        let is_hit = blocks.iter().map(|block| (*block, AtomicBool::new(false))).collect();
        RunCoverage(Watched::Blocks { program: program.to_owned(), is_hit })
    }

    /// The counted lines that it has executed, ascending.
    pub fn lines(&self) -> Vec<usize> {
        let Watched::Lines { all, is_hit } = &self.0 else { return Vec::new() };
        let is_counted_and_hit =
            |line: &usize| all.enough[*line] == COUNTED && is_hit[*line].load(Relaxed);
        (0..is_hit.len()).filter(is_counted_and_hit).collect()
    }

    /// The single blocks that it has reached.
    pub fn blocks(&self) -> BTreeSet<u64> {
        let Watched::Blocks { is_hit, .. } = &self.0 else { return BTreeSet::new() };
        is_hit.iter().filter(|(_, is_hit)| is_hit.load(Relaxed)).map(|(block, _)| *block).collect()
    }

    pub(crate) fn is_of(&self, program: &Path) -> bool {
        match &self.0 {
            Watched::Lines { all, .. } => all.program == program,
            Watched::Blocks { program: own, .. } => own == program,
        }
    }

    /// The addresses at which a new process needs breakpoints, in ascending order.
    pub(crate) fn breakpoints(&self) -> Vec<u64> {
        match &self.0 {
            Watched::Lines { all, is_hit } => {
                let mut open = lock(&all.open);
                open.retain(|block| all.runs(block.line) < all.enough[block.line]);
                let open = open.iter().filter(|block| !is_hit[block.line].load(Relaxed));
                let mut addresses = Vec::from_iter(open.map(|block| block.address));
                addresses.dedup();
                addresses
            }
            Watched::Blocks { is_hit, .. } => {
                let open = is_hit.iter().filter(|(_, is_hit)| !is_hit.load(Relaxed));
                open.map(|(block, _)| *block).collect()
            }
        }
    }

    pub(crate) fn hit(&self, address: u64) {
        match &self.0 {
            Watched::Lines { all, is_hit } => {
                for line in all.code.lines_at(address) {
                    if !is_hit[line].swap(true, Relaxed) {
                        all.runs[line].fetch_add(1, Relaxed);
                    }
                }
            }
            Watched::Blocks { is_hit, .. } => is_hit[&address].store(true, Relaxed),
        }
    }
}
