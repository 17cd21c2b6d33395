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
          `--from planted` it resumes at that stage; with `--only build,sandbox` it runs just
          the stages whose names begin with one of these words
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
    let is_language = |it: &str| root.join("scripts/clients").join(it).join("programs.sh").exists();
    let (mut from, mut only, mut without) = (None, Vec::new(), Vec::new());
    for option in options.chunks(2) {
        match *option {
            ["--from", stage] => from = Some(stage),
            ["--only", stages] => only.extend(stages.split(',')),
            ["--without", what] if is_language(what) || what == ci::ADVISORIES => {
                without.push(what)
            }
            _ => return usage(),
        }
    }
    let options = Options { from, only: &only, without: &without };
    exit(ci::run(root, Scope::Full, Peers::Needed, options))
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
