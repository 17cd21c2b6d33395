//! The command line of the developer and CI entry points.

use std::path::Path;
use std::process::ExitCode;

use scripts::ci::{self, Options, Peers, Scope};
use scripts::coverage;
use scripts::tidy::{self, Tree};

const USAGE: &str = "\
usage: cargo run -p scripts -- VERB
  ci      what CI runs for every change; with --without-peers it needs no Go, and requires no
          comparison with a real etcd
  full    the same with every peer, longer sweeps and client libraries of several languages; with
          `--without java` it needs no Java, and so on for each folder of scripts/clients; with
          `--without advisories` it needs no network but for packages; with
          `--from planted` before all others it resumes at that stage
  tidy    checks only the repository's style rules
  bless   runs the tests and regenerates their expected output; review the diff
  coverage A..B
          counts, for each line of the server, the generated seeds that run it";

fn main() -> ExitCode {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crate is in a folder");
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["ci"] => exit(ci::run(root, Scope::Change, Peers::Needed, Options::default())),
        ["ci", "--without-peers"] => {
            exit(ci::run(root, Scope::Change, Peers::Skipped, Options::default()))
        }
        ["full", ref options @ ..] => full(root, options),
        ["tidy"] => run_tidy(root),
        ["bless"] => exit(ci::bless(root)),
        ["coverage", seeds] => {
            coverage::seeds(seeds).map_or_else(usage, |it| done(coverage::run(root, it)))
        }
        _ => usage(),
    }
}

fn done(result: Result<(), String>) -> ExitCode {
    exit(result.inspect_err(|error| eprintln!("{error}")).is_ok())
}

fn usage() -> ExitCode {
    eprintln!("{USAGE}");
    ExitCode::from(2)
}

fn full(root: &Path, options: &[&str]) -> ExitCode {
    let (from, rest) = match options {
        ["--from", stage, rest @ ..] => (Some(*stage), rest),
        rest => (None, rest),
    };
    let without: Option<Vec<&str>> = rest.chunks(2).map(|it| left_out(root, it)).collect();
    let Some(without) = &without else { return usage() };
    exit(ci::run(root, Scope::Full, Peers::Needed, Options { from, without }))
}

/// The argument of a `--without` option, if it is valid.
fn left_out<'a>(root: &Path, option: &[&'a str]) -> Option<&'a str> {
    let ["--without", what] = *option else { return None };
    let is_language = root.join("scripts/clients").join(what).join("programs.sh").exists();
    (is_language || what == ci::ADVISORIES).then_some(what)
}

fn exit(is_good: bool) -> ExitCode {
    if is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_tidy(root: &Path) -> ExitCode {
    let tree = match Tree::read(root) {
        Ok(tree) => tree,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::from(2);
        }
    };
    let findings = tidy::check(&tree);
    for finding in &findings {
        println!("{finding}");
    }
    println!("{} files, {} findings", tree.sizes.len(), findings.len());
    exit(findings.is_empty())
}
