//! Which lines of a real server a sweep has executed.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The directories of etcd's server that hold its logic. Until 3.5, `storage` was `mvcc` and `wal`.
const CORE: [&str; 5] = ["etcdserver", "storage", "mvcc", "wal", "lease"];

/// The line coverage of one binary. Files are named as `go tool cover` names them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CodeCoverage {
    /// The coverage of each function, by its full name.
    pub functions: BTreeMap<String, FunctionCoverage>,
    /// If a patch was given, its changed lines that have code, and the lines that their conditions
    /// guard, by file.
    pub changed: Option<BTreeMap<String, BTreeSet<u32>>>,
    /// The Go files and `go.mod` files of the patch in which no changed line has measured code.
    /// Tests are excluded.
    pub unmatched: BTreeSet<String>,
    /// How many runs were measured.
    pub runs: u64,
}

/// The line coverage of a function, with the code that was inlined into it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FunctionCoverage {
    /// The import path of the function's package.
    pub package: String,
    /// A lower bound on the number of runs that entered the function. Counting stops at five.
    pub runs: u64,
    /// Whether each line was executed, by file and number.
    pub lines: BTreeMap<String, BTreeMap<u32, bool>>,
}

/// A number of lines, and how many of them were executed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Share {
    /// The number of executed lines.
    pub executed: u64,
    /// The total number of lines.
    pub lines: u64,
}

impl FromIterator<bool> for Share {
    fn from_iter<I: IntoIterator<Item = bool>>(lines: I) -> Share {
        lines.into_iter().fold(Share::default(), |sum, is_executed| Share {
            executed: sum.executed + u64::from(is_executed),
            lines: sum.lines + 1,
        })
    }
}

/// Whether each line was executed in any function, by file and number.
pub type Lines<'a> = BTreeMap<(&'a str, u32), bool>;

impl CodeCoverage {
    /// Adds the coverage of other runs of the same binary. If `other` has a patch, it replaces the
    /// earlier one.
    pub fn add(&mut self, other: CodeCoverage) {
        for (name, FunctionCoverage { package, runs, lines }) in other.functions {
            let own = self.functions.entry(name).or_default();
            own.package = package;
            own.runs += runs;
            for (file, lines) in lines {
                let own = own.lines.entry(file).or_default();
                for (line, is_executed) in lines {
                    *own.entry(line).or_default() |= is_executed;
                }
            }
        }
        self.runs += other.runs;
        if other.changed.is_some() {
            self.changed = other.changed;
            self.unmatched = other.unmatched;
        }
    }

    /// All lines that have code.
    pub fn lines(&self) -> Lines<'_> {
        let mut all = Lines::new();
        for (file, lines) in self.functions.values().flat_map(|function| &function.lines) {
            for (line, is_executed) in lines {
                *all.entry((file, *line)).or_default() |= is_executed;
            }
        }
        all
    }
}

/// The package of a file.
pub fn package(file: &str) -> &str {
    file.rsplit_once('/').map_or("", |(directory, _)| directory)
}

/// Whether a file is in one of the directories with the server's logic, and is no part
/// of the v2 store or API.
pub fn is_core(file: &str) -> bool {
    let path =
        file.strip_prefix("go.etcd.io/etcd/").map(|path| path.trim_start_matches("server/v3/"));
    let directory = path.and_then(|path| path.split('/').next());
    directory.is_some_and(|name| CORE.contains(&name)) && !file.contains("/api/v2")
}
