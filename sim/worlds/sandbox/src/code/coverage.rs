//! Line coverage of an unmodified binary, by breakpoints that remove themselves.
//!
//! A hit costs a signal, so runs share what they have seen. A new process gets breakpoints on the
//! lines that no run has executed, and on the *counted* lines that its own run has not. Those are
//! the first line of each function, and any others that are asked for. No breakpoint changes a run.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};

use super::Code;

/// What many runs of one binary have executed. Lines are given by their indices in `code.lines`.
#[derive(Debug)]
pub struct Coverage {
    /// The binary's code.
    pub code: Arc<Code>,
    program: PathBuf,
    is_counted: Vec<bool>,
    runs: Vec<AtomicU32>,
}

impl Coverage {
    /// No coverage of a program yet. The runs that execute each of the `counted` lines are counted.
    pub fn new(program: &Path, counted: &[usize]) -> Coverage {
        let code = Code::of(program);
        let functions = code.lines.chunk_by(|one, other| one.function == other.function);
        let mut is_counted = Vec::from_iter(functions.flat_map(|it| 0..it.len()).map(|it| it == 0));
        counted.iter().for_each(|line| is_counted[*line] = true);
        let runs = code.lines.iter().map(|_| AtomicU32::new(0)).collect();
        Coverage { code, program: program.to_owned(), is_counted, runs }
    }

    /// How many runs have executed a counted line. For another line, it only tells zero from more.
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
    /// For a run that adds to `all`.
    pub fn new(all: Arc<Coverage>) -> RunCoverage {
        RunCoverage { is_hit: all.runs.iter().map(|_| AtomicBool::new(false)).collect(), all }
    }

    /// The counted lines that it has executed, ascending.
    pub fn lines(&self) -> Vec<usize> {
        let is_meant =
            |line: &usize| self.all.is_counted[*line] && self.is_hit[*line].load(Relaxed);
        (0..self.is_hit.len()).filter(is_meant).collect()
    }

    pub(crate) fn is_of(&self, program: &Path) -> bool {
        self.all.program == program
    }

    /// Where a new process needs breakpoints, ascending.
    pub(crate) fn breakpoints(&self) -> Vec<u64> {
        let is_open = |line: usize| match self.all.is_counted[line] {
            true => !self.is_hit[line].load(Relaxed),
            false => self.all.runs(line) == 0,
        };
        let open = self.all.code.blocks.iter().filter(|it| is_open(it.1));
        let mut addresses = Vec::from_iter(open.map(|it| it.0));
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
