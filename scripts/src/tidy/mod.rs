//! Checks the invariants of ARCHITECTURE.md that neither the compiler nor a test can.
//!
//! Rules are textual: a banned name is reported wherever it appears in code, outside comments and
//! string literals. Every finding says what to do instead. Each rule has a violation in
//! `fixture.txt`, with its findings in `expected.txt`.

mod code;
mod cycles;
mod graph;
pub mod ignored;
mod mask;
mod tree;

use std::fmt;

pub use self::tree::Tree;

/// A rule violation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    /// The file, from the root of the repository.
    pub path: String,
    /// The line, from 1; 0 for the whole file.
    pub line: usize,
    /// The rule's name.
    pub rule: &'static str,
    /// What is wrong, and what to do instead.
    pub message: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.path)?;
        if self.line > 0 {
            write!(f, ":{}", self.line)?;
        }
        write!(f, ": {}: {}", self.rule, self.message)
    }
}

/// The violations that the rules have found so far.
struct Findings(Vec<Finding>);

impl Findings {
    fn add(&mut self, path: &str, line: usize, rule: &'static str, message: impl Into<String>) {
        self.0.push(Finding { path: path.to_owned(), line, rule, message: message.into() });
    }
}

/// All violations in a tree, sorted by path and line.
pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Findings(Vec::new());
    for rule in [code::check, cycles::check, graph::check, ignored::check] {
        rule(tree, &mut findings);
    }
    findings.0.sort();
    findings.0
}

#[cfg(test)]
mod tests;
