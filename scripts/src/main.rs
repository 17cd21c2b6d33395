//! The command line of the developer and CI entry points.

use std::path::Path;
use std::process::ExitCode;

use scripts::ci;
use scripts::tidy::{self, Tree};

const USAGE: &str = "\
usage: cargo run --bin scripts -- VERB
  jobs            lists or runs the jobs of CI; call it as .ci/full
  ignored JOB     prints the ignored tests that a job runs; separate several jobs by commas
  tidy            checks invariants of ARCHITECTURE.md";

fn main() -> ExitCode {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crate is in a directory");
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let tree = || Tree::read(root).map_err(|error| error.to_string());
    let has_passed = match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["jobs", ref arguments @ ..] => ci::run(root, arguments),
        ["ignored", jobs] => tree().and_then(|tree| print_ignored(&tree, jobs)),
        ["tidy"] => tree().map(|tree| run_tidy(&tree)),
        _ => Err(USAGE.to_owned()),
    };
    match has_passed {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

/// Prints the filters that select the ignored tests of these comma-separated jobs. Only one of the
/// jobs needs to have such a test, because the jobs that an `each` generates share their steps.
fn print_ignored(tree: &Tree, jobs: &str) -> Result<bool, String> {
    let filters = tidy::ignored::filters(tree, jobs);
    if filters.is_empty() {
        return Err(format!("No ignored test names the job `{jobs}`."));
    }
    println!("{}", filters.join("\n"));
    Ok(true)
}

/// Prints the violations of the invariants. Returns whether there were none.
fn run_tidy(tree: &Tree) -> bool {
    let findings = tidy::check(tree);
    for finding in &findings {
        println!("{finding}");
    }
    println!("{} files, {} findings", tree.texts.len(), findings.len());
    findings.is_empty()
}
