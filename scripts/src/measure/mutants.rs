//! `mutants`: mutation testing of the server. It samples the mutants that `cargo-mutants` lists,
//! and counts how many a sweep detects. Unit tests are not run.
//!
//! The work is done in a clone of `HEAD` in `target/mutants`, with incremental builds. Results are
//! appended to a file there as they come, so a sample can be finished in pieces.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;

use super::{SCOPE, output};

/// The CPU time of each mutant's sweep, which has one thread.
const BUDGET: Duration = Duration::from_secs(60);
/// A mutant may loop or allocate without end. A seed gets two CPU minutes and 8 GB.
const LIMITED: &str = "ulimit -t 120 -v 8000000 -c 0; exec \"$@\"";

/// Mutants that change no answer, message or file: a line with the name, and one with the reason.
const EQUIVALENT: &str = include_str!("equivalent.txt");

/// Scores the first `count` mutants of a sample that compile and are not set aside.
///
/// # Errors
///
/// If `cargo-mutants` is missing, or the unchanged server does not build or pass its sweep.
pub fn run(root: &Path, sample: u64, count: usize) -> Result<(), String> {
    let folder = root.join("target/mutants");
    let (tree, commit) =
        (folder.join("tree"), output(git(root).args(["rev-parse", "--short", "HEAD"]))?);
    if !tree.exists() {
        output(git(root).args(["clone", "--quiet", "."]).arg(&tree))?;
    }
    output(git(&tree).args(["fetch", "--quiet", "origin", "HEAD"]))?;
    output(git(&tree).args(["checkout", "--quiet", "--force", commit.trim()]))?;
    let path = folder.join(format!("sample-{sample}-{}.tsv", commit.trim()));
    let failed = |error: std::io::Error| format!("{}: {error}", path.display());
    let earlier = fs::read_to_string(&path).unwrap_or_default();
    let earlier: BTreeMap<&str, &str> =
        earlier.lines().filter_map(|it| it.split_once('\t')).collect();
    let mut results =
        fs::OpenOptions::new().create(true).append(true).open(&path).map_err(failed)?;
    let first_seed = sample * 1_000_000;
    if earlier.is_empty() && !score(&tree, first_seed)?.starts_with("survives") {
        return Err("the server does not pass the sweep without a mutant".to_owned());
    }
    let (mut scored, mut survivors) = (0, 0);
    for mutant in shuffled(list(&tree)?, sample) {
        if scored == count {
            break;
        }
        let name = mutant["name"].as_str().unwrap_or_default();
        let result = match earlier.get(name) {
            _ if is_equivalent(name) => "set aside".to_owned(),
            Some(result) => (*result).to_owned(),
            None => {
                let result = try_out(&tree, &mutant, first_seed)?;
                writeln!(results, "{name}\t{result}").map_err(failed)?;
                result
            }
        };
        println!("{name}: {result}");
        scored += usize::from(!["does not build", "set aside"].contains(&result.as_str()));
        survivors += usize::from(result.starts_with("survives"));
    }
    println!("{survivors} of {scored} mutants survive");
    Ok(())
}

fn git(folder: &Path) -> Command {
    let mut git = Command::new("git");
    git.current_dir(folder);
    git
}

/// Names begin with the file, the line and the column, of which only the file is compared.
fn is_equivalent(name: &str) -> bool {
    let without_position = name.split(':').enumerate().filter(|(at, _)| ![1, 2].contains(at));
    let name = without_position.map(|(_, part)| part).collect::<Vec<_>>().join(":");
    EQUIVALENT.lines().any(|line| line == name)
}

fn list(tree: &Path) -> Result<Vec<Value>, String> {
    let mut list = crate::ci::cargo(tree);
    list.args(["mutants", "--list", "--json", "--package", "detcd", "--package", "detcd-wire"]);
    list.args(SCOPE.map(|folder| format!("--file={folder}**")));
    let listed =
        output(&mut list).map_err(|error| format!("{error}; try `cargo install cargo-mutants`"))?;
    serde_json::from_str(&listed).map_err(|error| format!("the list of mutants: {error}"))
}

/// Each mutant draws its own rank (FNV-1a of its name), so other files do not affect it.
fn shuffled(mut mutants: Vec<Value>, sample: u64) -> Vec<Value> {
    mutants.sort_by_cached_key(|mutant| {
        let text = format!("{sample} {} {sample}", mutant["name"]);
        text.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        })
    });
    mutants
}

/// The source with a mutant's span replaced. Lines and columns count characters from 1.
fn mutated(source: &str, mutant: &Value) -> Option<String> {
    let offset = |end: &str| {
        let number = |name: &str| usize::try_from(mutant["span"][end][name].as_u64()?).ok();
        let line: usize =
            source.split_inclusive('\n').take(number("line")? - 1).map(str::len).sum();
        Some(line + source[line..].char_indices().nth(number("column")? - 1)?.0)
    };
    let replacement = mutant["replacement"].as_str()?;
    let (open, close) = if mutant["genre"] == "FnValue" { ("{ ", " }") } else { ("", "") };
    Some(
        [&source[..offset("start")?], open, replacement, close, &source[offset("end")?..]].concat(),
    )
}

fn try_out(tree: &Path, mutant: &Value, first_seed: u64) -> Result<String, String> {
    let path = tree.join(mutant["file"].as_str().unwrap_or_default());
    let failed = |error: std::io::Error| format!("{}: {error}", path.display());
    let source = fs::read_to_string(&path).map_err(failed)?;
    let changed =
        mutated(&source, mutant).ok_or_else(|| format!("{} has no valid span", mutant["name"]))?;
    fs::write(&path, changed).map_err(failed)?;
    let result = score(tree, first_seed);
    fs::write(&path, source).map_err(failed)?;
    result
}

/// Builds the tree, and sweeps until a seed fails or the budget is spent.
fn score(tree: &Path, first_seed: u64) -> Result<String, String> {
    let mut build = crate::ci::cargo(tree);
    build.args(["build", "--quiet", "--bin", "detsim", "--profile", "edit"]);
    if !build.stderr(Stdio::null()).status().is_ok_and(|status| status.success()) {
        return Ok("does not build".to_owned());
    }
    let (mut seed, began) = (first_seed, children_cpu());
    while children_cpu() - began < BUDGET {
        if let Some(how) = replay(tree, seed).map_err(|error| format!("detsim: {error}"))? {
            return Ok(format!("killed by {how} with seed {seed}"));
        }
        seed += 1;
    }
    Ok(format!("survives {} seeds", seed - first_seed))
}

/// Runs a seed. Returns how it fails, if it does.
fn replay(tree: &Path, seed: u64) -> std::io::Result<Option<String>> {
    let mut replay = Command::new("bash");
    replay.args(["-c", LIMITED, "bash"]).arg(tree.join("target/edit/detsim"));
    let done = replay.args(["replay", "swarm", "--json", "--seed", &seed.to_string()]).output()?;
    let told: Value = serde_json::from_slice(&done.stdout).unwrap_or_default();
    let signature = told["signature"].as_str().filter(|it| !it.is_empty());
    let how = || signature.map_or_else(|| done.status.to_string(), str::to_owned);
    Ok((!done.status.success()).then(how))
}

/// The CPU time of all children that were waited for: `cutime` and `cstime` of proc(5), in ticks of
/// 10 ms.
fn children_cpu() -> Duration {
    let stat = fs::read_to_string("/proc/self/stat").expect("this is Linux");
    let fields = stat.rsplit_once(") ").unwrap_or_default().1.split(' ').skip(13).take(2);
    Duration::from_millis(fields.filter_map(|ticks| ticks.parse::<u64>().ok()).sum::<u64>() * 10)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_span_is_replaced_by_characters() {
        let span = json!({"start": {"line": 2, "column": 7}, "end": {"line": 2, "column": 9}});
        let mutant = json!({"span": span, "replacement": "!=", "genre": "BinaryOperator"});
        assert_eq!(mutated("a\n\"µs\" b== c\n", &mutant).unwrap(), "a\n\"µs\" b!= c\n");
    }
}
