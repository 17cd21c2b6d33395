//! Measures the line coverage of a sweep's sandboxed server, and finds the lines of a patch.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crate::engine::diff::{changed_by, lines_where};
use crate::engine::worlds::named;
use crate::engine::{About, Choice, Usage, shown};
use detsim::capability::Capability;
use detsim_outcomes::code::{CodeCoverage, package};
use detsim_sandbox::{Code, Coverage, Line, RunCoverage};

/// The file that has a sweep's coverage, for `--resume` and `detsim merge`.
pub const NAME: &str = "coverage.json";

/// How a sweep treats the code of an etcd binary in the sandbox.
#[derive(Clone, Debug, Default)]
pub struct CodeOptions {
    /// A unified diff with which the server was built. The report lists the changed lines that
    /// never ran, including the branches of changed conditions.
    pub diff: Option<PathBuf>,
    /// The server without its patch: `etcd=PATH`. A known bug then fails a run if only the patched
    /// server shows it.
    pub base: Option<String>,
    /// Whether the measurement of line coverage is off.
    pub no_coverage: bool,
}

/// The coverage of a sweep's first server.
pub struct Meter {
    coverage: Arc<Coverage>,
    /// The indices of the lines of a patch, ascending.
    changed: Option<Vec<usize>>,
    /// The files of the diff that may affect the server, but that match none of the binary's lines.
    unmatched: BTreeSet<String>,
    runs: AtomicU64,
}

impl Meter {
    /// Creates a meter, or returns `None` unless the server is an etcd in the sandbox. `entered`
    /// lists the name suffixes that will be passed to [`Meter::has_entered`].
    ///
    /// # Errors
    ///
    /// If the options name a patch for a server that cannot be measured, or if the diff or the base
    /// cannot be read.
    pub(super) fn new(
        options: &CodeOptions,
        choice: &Choice,
        entered: &[&str],
    ) -> Result<Option<Meter>, Usage> {
        // Only the sandbox can stall threads, so that capability identifies it.
        let is_wanted = choice.kind().has(Capability::Stalls) && !options.no_coverage;
        let program = choice.servers().first().map(|server| &server.program);
        let Some(program) =
            program.filter(|program| is_wanted && !Code::of(program).lines.is_empty())
        else {
            let what = "--diff and --base need --world sandbox, and an etcd that was built with Go \
                 1.16 or later";
            let has_patch = options.diff.is_some() || options.base.is_some();
            return if has_patch { Err(Usage(what.to_owned())) } else { Ok(None) };
        };
        let code = Code::of(program);
        let mut unmatched = BTreeSet::new();
        let changed = match (&options.diff, &options.base) {
            (Some(diff), _) => Some(changed_by(diff, &code, &mut unmatched).about("--diff")?),
            (_, Some(base)) => Some(changed_since(base, &code)?),
            _ => None,
        };
        // A changed condition may run all the time, and matter only with its rarer outcome.
        let changed = changed.map(|lines| code.with_outcomes(&lines));
        // The first line of a function shows whether a run has entered it.
        let is_entry_line = |at: &usize| {
            let function = code.lines[*at].function;
            at.checked_sub(1).is_none_or(|before| code.lines[before].function != function)
                && entered.iter().any(|end| code.functions[function].name.ends_with(end))
        };
        let entry_lines = (0..code.lines.len()).filter(is_entry_line);
        let coverage = Arc::new(Coverage::new(program, &Vec::from_iter(entry_lines)));
        Ok(Some(Meter { coverage, changed, unmatched, runs: AtomicU64::new(0) }))
    }

    pub(super) fn begin_run(&self) -> Arc<RunCoverage> {
        self.runs.fetch_add(1, Relaxed);
        Arc::new(RunCoverage::new(self.coverage.clone()))
    }

    /// The name of a line's function.
    fn function(&self, line: usize) -> &str {
        &self.coverage.code.functions[self.coverage.code.lines[line].function].name
    }

    /// Whether a run that executed these `lines` entered a function whose name ends with `end`.
    /// `None` if the server has no such function.
    pub(super) fn has_entered(&self, lines: &[usize], end: &str) -> Option<bool> {
        let exists =
            self.coverage.code.functions.iter().any(|function| function.name.ends_with(end));
        exists.then(|| lines.iter().any(|line| self.function(*line).ends_with(end)))
    }

    /// What all runs have executed.
    pub(super) fn totals(&self) -> CodeCoverage {
        let lines = &self.coverage.code.lines;
        let mut all = CodeCoverage {
            runs: self.runs.load(Relaxed),
            unmatched: self.unmatched.clone(),
            ..CodeCoverage::default()
        };
        for (index, Line { file, number, .. }) in lines.iter().enumerate() {
            let own = all.functions.entry(self.function(index).to_owned()).or_default();
            let runs = self.coverage.runs(index);
            if own.lines.is_empty() {
                // The first line stands for the function's entry. Its count is a lower bound,
                // because `Coverage` stops watching a function that is entered often.
                own.package = package(file).to_owned();
                own.runs = runs.into();
            }
            *own.lines.entry(file.to_string()).or_default().entry(*number).or_default() |= runs > 0;
        }
        if let Some(changed) = &self.changed {
            let files = all.changed.insert(BTreeMap::new());
            for Line { file, number, .. } in changed.iter().map(|index| &lines[*index]) {
                files.entry(file.to_string()).or_default().insert(*number);
            }
        }
        all
    }
}

/// The coverage that a sweep has left in its directory, if any. A damaged file counts as none,
/// because coverage decides no verdict.
pub(super) fn saved(directory: &Path) -> Option<CodeCoverage> {
    serde_json::from_slice(&std::fs::read(directory.join(NAME)).ok()?).ok()
}

/// The indices of all lines in the functions that the `base` binary lacks, or has with different
/// instructions.
fn changed_since(base: &str, code: &Code) -> Result<Vec<usize>, Usage> {
    let program = named("--base", base)?;
    let old = Code::of(&program);
    if old.lines.is_empty() {
        return Err(Usage(format!("--base: {} is not an etcd binary", shown(&program))));
    }
    let old = BTreeSet::from_iter(
        old.functions.iter().map(|function| (&function.name, function.fingerprint)),
    );
    let is_new: Vec<bool> = code
        .functions
        .iter()
        .map(|function| !old.contains(&(&function.name, function.fingerprint)))
        .collect();
    Ok(lines_where(code, |line| is_new[line.function]))
}
