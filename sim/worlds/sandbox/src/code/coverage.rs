//! Line coverage of an unmodified binary, by breakpoints that remove themselves.
//!
//! Each hit costs a signal, so runs share what they have executed. A new process gets a breakpoint
//! on a line only if its own run has not executed the line, and too few other runs have. For most
//! lines, one run is enough. The *counted* lines always get breakpoints, so that their numbers of
//! runs are exact. Breakpoints do not change a run.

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
pub struct RunCoverage {
    all: Arc<Coverage>,
    is_hit: Vec<AtomicBool>,
}

impl RunCoverage {
    /// Creates the coverage of a new run, which also adds to `all`.
    pub fn new(all: Arc<Coverage>) -> RunCoverage {
        RunCoverage { is_hit: all.runs.iter().map(|_| AtomicBool::new(false)).collect(), all }
    }

    /// The counted lines that it has executed, ascending.
    pub fn lines(&self) -> Vec<usize> {
        let is_counted_and_hit =
            |line: &usize| self.all.enough[*line] == COUNTED && self.is_hit[*line].load(Relaxed);
        (0..self.is_hit.len()).filter(is_counted_and_hit).collect()
    }

    pub(crate) fn is_of(&self, program: &Path) -> bool {
        self.all.program == program
    }

    /// The addresses at which a new process needs breakpoints, in ascending order.
    pub(crate) fn breakpoints(&self) -> Vec<u64> {
        let mut open = lock(&self.all.open);
        open.retain(|block| self.all.runs(block.line) < self.all.enough[block.line]);
        let open = open.iter().filter(|block| !self.is_hit[block.line].load(Relaxed));
        let mut addresses = Vec::from_iter(open.map(|block| block.address));
        addresses.dedup();
        addresses
    }

    pub(crate) fn hit(&self, address: u64) {
        for line in self.all.code.lines_at(address) {
            if !self.is_hit[line].swap(true, Relaxed) {
                self.all.runs[line].fetch_add(1, Relaxed);
            }
        }
    }
}
