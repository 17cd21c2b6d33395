//! A test that `cargo test` ignores must name a CI job that runs it, or it could break unnoticed.
//! The reason in its attribute does so by ending with `: .ci/full JOB`.

use super::{Findings, Tree};
use crate::ci::table::{self, Table};

/// An attribute that makes `cargo test` ignore a test.
struct Ignored<'a> {
    path: &'a str,
    line: usize,
    /// The job that the attribute's reason names at its end; empty if it names none.
    job: &'a str,
    /// The filter that selects the test: its name, or its module's name if a macro generates it.
    filter: String,
}

/// Finds every ignored test.
fn all(tree: &Tree) -> Vec<Ignored<'_>> {
    let mut found = Vec::new();
    for (path, source) in tree.ending(".rs") {
        for (at, (code, text)) in source.code.lines().zip(source.text.lines()).enumerate() {
            let is_conditional = code.contains("#[cfg_attr") && code.contains(", ignore");
            if !code.contains("#[ignore") && !is_conditional {
                continue;
            }
            // Only a plain `#[ignore = "..."]` can name a job, so `cfg_attr` is always reported.
            let job = text.split_once(": .ci/full ").and_then(|(_, job)| job.strip_suffix("\"]"));
            let mut later = source.code.lines().skip(at);
            let filter = match later.find_map(|line| line.split_once("fn ")?.1.split_once('(')) {
                Some((name, _)) if !name.starts_with('$') => name.to_owned(),
                _ => {
                    let module = path.trim_end_matches(".rs").trim_end_matches("/mod");
                    format!("{}::", module.rsplit('/').next().unwrap_or(module))
                }
            };
            found.push(Ignored { path, line: at + 1, job: job.unwrap_or_default(), filter });
        }
    }
    found
}

/// The filters for `cargo test -- --ignored` that select the tests of these comma-separated jobs.
pub fn filters(tree: &Tree, jobs: &str) -> Vec<String> {
    let tests = all(tree).into_iter().filter(|test| jobs.split(',').any(|job| job == test.job));
    tests.map(|test| test.filter).collect()
}

/// Whether a step of this job runs the job's ignored tests. It does so by calling the prelude's
/// function `ignored`, whose first argument is a comma-separated list of jobs.
fn runs_its_tests(table: &Table, name: &str) -> bool {
    let steps = table.jobs.iter().filter(|job| job.name == name).flat_map(|job| &job.steps);
    let mut lists = steps
        .filter_map(|step| step.split_whitespace().skip_while(|word| *word != "ignored").nth(1));
    lists.any(|jobs| jobs.split(',').any(|job| job == name))
}

/// Reports each ignored test that no job runs, and each that another job's filter would select too.
pub(super) fn check(tree: &Tree, findings: &mut Findings) {
    let mut report = |path: &str, line, message| findings.add(path, line, "ignored-test", message);
    let table = match tree.texts.get(table::PATH).map(|source| Table::parse(&source.text)) {
        None => Table::default(),
        Some(Ok(table)) => table,
        Some(Err(error)) => return report(table::PATH, 0, error),
    };
    let tests = all(tree);
    for test in &tests {
        // Cargo matches filters as substrings of the tests' full names. This check knows only each
        // test's own filter, so it misses a filter that matches an enclosing module.
        let selects =
            |other: &&Ignored<'_>| other.job != test.job && test.filter.contains(&other.filter);
        if let Some(Ignored { job, filter, .. }) = tests.iter().find(selects) {
            let message =
                format!("the job `{job}` would run this test too, for `{filter}`: rename one");
            report(test.path, test.line, message);
        }
    }
    for test in tests.iter().filter(|test| !runs_its_tests(&table, test.job)) {
        let message = "no job runs this test: end its reason with `: .ci/full JOB`, and give that \
                       job a step `ignored JOB`";
        report(test.path, test.line, message.to_owned());
    }
}
