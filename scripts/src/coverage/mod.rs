//! `coverage`: which lines of the server a sweep runs, and in how many seeds.
//!
//! Each seed runs in its own process, and its profile is evaluated separately. LLVM derives most
//! line counts by subtracting counters, so a merged profile cannot tell how many seeds ran a line.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;

/// What is measured: all of the server that runs in the loop world, but its configuration and API
/// tables, and the data structures that have property tests of their own.
const SCOPE: [&str; 5] = [
    "server/core/src/member/",
    "server/core/src/state/",
    "server/core/src/driver/",
    "server/core/src/storage/",
    "server/wire/src/",
];

/// Why no seed runs some code: a reason, then the paths or `path::function`s that it is for.
const REASONS: &str = include_str!("unreached.txt");

const UNEXPLAINED: &str = "no reason is known: a blind spot";

/// By file and line, the number of seeds that ran it.
type Counts = BTreeMap<String, BTreeMap<usize, u32>>;

/// Reads `1..2000`, which includes both ends.
pub fn seeds(text: &str) -> Option<RangeInclusive<u64>> {
    let (first, last) = text.split_once("..")?;
    Some(first.parse().ok()?..=last.parse().ok()?).filter(|seeds| !seeds.is_empty())
}

/// Builds an instrumented `detsim`, runs the seeds on all cores, and prints a summary. The count of
/// every line goes to `target/coverage/lines.txt`.
///
/// # Errors
///
/// If the build or one of LLVM's tools fails. A seed that fails counts like any other.
#[expect(clippy::disallowed_methods, reason = "each thread only waits for its processes")]
pub fn run(root: &Path, seeds: RangeInclusive<u64>) -> Result<(), String> {
    let directory = root.join("target/coverage");
    let tools = llvm_tools()?;
    let mut build = Command::new("cargo");
    build.current_dir(root);
    build.args(["build", "--bin", "detsim", "--target-dir"]).arg(&directory);
    output(build.env("RUSTC_WORKSPACE_WRAPPER", root.join("scripts/src/coverage/instrument.sh")))?;
    let left = Mutex::new(seeds.clone());
    let counts = Mutex::new(Counts::new());
    let next = || left.lock().expect("no worker panics").next();
    let work = |worker: usize| -> Result<(), String> {
        while let Some(seed) = next() {
            let lcov = measure(root, &tools, &directory.join(format!("worker-{worker}")), seed)?;
            add(&mut counts.lock().expect("no worker panics"), root, &lcov);
            eprint!("seed {seed}\r");
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let workers = 0..std::thread::available_parallelism().map_or(1, usize::from);
        let workers: Vec<_> = workers.map(|worker| scope.spawn(move || work(worker))).collect();
        workers.into_iter().try_for_each(|worker| worker.join().expect("no worker panics"))
    })?;
    let source = |file: &str| std::fs::read_to_string(root.join(file)).unwrap_or_default();
    let (summary, lines) = report(&counts.into_inner().expect("no worker panics"), &source);
    let path = directory.join("lines.txt");
    std::fs::write(&path, lines).map_err(|error| format!("{}: {error}", path.display()))?;
    println!(
        "seeds {}..{}\n{summary}every line is in target/coverage/lines.txt",
        seeds.start(),
        seeds.end()
    );
    Ok(())
}

/// The directory of an `llvm-cov` and an `llvm-profdata` of rustc's own LLVM.
fn llvm_tools() -> Result<PathBuf, String> {
    let own = output(Command::new("rustc").args(["--print", "target-libdir"]))?;
    let directory = std::env::var_os("LLVM_TOOLS")
        .map_or_else(|| Path::new(own.trim()).with_file_name("bin"), PathBuf::from);
    if !directory.join("llvm-cov").exists() {
        return Err(format!(
            "{} has no llvm-cov: run `rustup component add llvm-tools`, or set LLVM_TOOLS to a \
             directory with the LLVM version that `rustc -vV` names",
            directory.display()
        ));
    }
    Ok(directory)
}

/// Runs one seed, and returns its lines in the format of lcov. `stem` names the scratch files.
fn measure(root: &Path, tools: &Path, stem: &Path, seed: u64) -> Result<String, String> {
    let detsim = stem.with_file_name("debug/detsim");
    let raw = stem.with_extension("profraw");
    let merged = stem.with_extension("profdata");
    let mut run = Command::new(&detsim);
    run.args(["replay", "swarm", "--json", "--seed", &seed.to_string()])
        .env("LLVM_PROFILE_FILE", &raw);
    let status = run.stdout(Stdio::null()).status().map_err(|error| format!("detsim: {error}"))?;
    if !status.success() {
        eprintln!("seed {seed} does not pass: detsim replay swarm --seed {seed}");
    }
    output(
        Command::new(tools.join("llvm-profdata")).arg("merge").arg(&raw).arg("-o").arg(&merged),
    )?;
    let mut export = Command::new(tools.join("llvm-cov"));
    export.args([
        "export",
        "--format=lcov",
        "--skip-functions",
        "--skip-branches",
        "--num-threads=1",
    ]);
    output(
        export.arg("--instr-profile").arg(&merged).arg(&detsim).args(SCOPE.map(|it| root.join(it))),
    )
}

/// Counts a seed for each line that it ran.
fn add(counts: &mut Counts, root: &Path, lcov: &str) {
    for record in lcov.split("SF:").skip(1) {
        let (path, lines) = record.split_once('\n').unwrap_or_default();
        let file = Path::new(path).strip_prefix(root).map_or(path.into(), Path::to_string_lossy);
        let own = counts.entry(file.into_owned()).or_default();
        for (line, runs) in lines.lines().filter_map(|it| it.strip_prefix("DA:")?.split_once(',')) {
            *own.entry(line.parse().unwrap_or(0)).or_default() += u32::from(runs != "0");
        }
    }
}

/// The first reason that covers a function of a file.
fn reason(file: &str, function: &str) -> &'static str {
    let covers = |place: &str| match place.split_once("::") {
        Some((path, functions)) => {
            file.ends_with(path) && functions.split(',').any(|it| it == function)
        }
        None => file.contains(place),
    };
    let mut paragraphs = REASONS.split("\n\n").filter_map(|it| it.split_once('\n'));
    let found = paragraphs
        .find(|(reason, places)| !reason.starts_with('#') && places.split_whitespace().any(covers));
    found.map_or(UNEXPLAINED, |(reason, _)| reason)
}

/// The summary, and all sources with their counts.
fn report(counts: &Counts, source: &dyn Fn(&str) -> String) -> (String, String) {
    let mut by_reason = BTreeMap::<&str, usize>::new();
    let mut listing = String::new();
    for (file, own) in counts {
        let text = source(file);
        let mut function = "";
        for (number, line) in (1..).zip(text.lines()) {
            let name = line.split_once("fn ").filter(|(before, _)| !before.contains("//"));
            function = name.and_then(|(_, rest)| rest.split(['(', '<']).next()).unwrap_or(function);
            let Some(seeds) = own.get(&number) else { continue };
            let why = if *seeds == 0 { reason(file, function) } else { "" };
            *by_reason.entry(why).or_default() += 1;
            let mark = if why == UNEXPLAINED { '!' } else { ' ' };
            let _ =
                writeln!(listing, "{mark}{seeds:>5} {file}:{number} {function}: {}", line.trim());
        }
    }
    let mut summary =
        format!("{:<22}{:>8}{:>8}{:>8}{:>8}\n", "lines that run in", "0", "1", "2 to 9", "more");
    for scope in SCOPE.into_iter().chain([""]) {
        let all = counts
            .iter()
            .filter(|(file, _)| file.starts_with(scope))
            .flat_map(|(_, own)| own.values());
        let among =
            |seeds: RangeInclusive<u32>| all.clone().filter(|it| seeds.contains(it)).count();
        let cells =
            [0..=0, 1..=1, 2..=9, 10..=u32::MAX].map(|seeds| format!("{:>8}", among(seeds)));
        let _ = writeln!(
            summary,
            "{:<22}{}",
            if scope.is_empty() { "all" } else { scope },
            cells.concat()
        );
    }
    summary += "why lines never run:\n";
    for (reason, count) in by_reason.into_iter().filter(|(reason, _)| !reason.is_empty()) {
        let _ = writeln!(summary, "{count:>6} {reason}");
    }
    (summary, listing)
}

/// Runs a command that must succeed, and returns its standard output.
fn output(command: &mut Command) -> Result<String, String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let done =
        command.stderr(Stdio::inherit()).output().map_err(|error| format!("{name}: {error}"))?;
    if !done.status.success() {
        return Err(format!("{name}: {}", done.status));
    }
    Ok(String::from_utf8_lossy(&done.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_counts_once_for_each_seed_that_ran_it() {
        let mut counts = Counts::new();
        for lines in ["DA:1,70\nDA:2,0\nDA:4,0", "DA:1,1\nDA:2,3\nDA:4,0"] {
            add(
                &mut counts,
                Path::new("/r"),
                &format!("SF:/r/server/core/src/state/a.rs\n{lines}\nend_of_record\n"),
            );
        }
        let (summary, lines) =
            report(&counts, &|_| "fn one() {\n    a\n}\nfn two<T>() {}".to_owned());
        let last = lines.lines().last().unwrap();
        assert_eq!(last, "!    0 server/core/src/state/a.rs:4 two: fn two<T>() {}");
        assert!(
            summary.contains(&format!("{:<22}{:>8}{:>8}{:>8}{:>8}", "all", 1, 1, 1, 0)),
            "{summary}"
        );
    }

    #[test]
    fn reasons_name_files_and_functions_that_exist() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let paragraphs = REASONS.split("\n\n").filter(|it| !it.starts_with('#'));
        for place in paragraphs.flat_map(|it| it.lines().skip(1)).flat_map(str::split_whitespace) {
            let (path, functions) = place.split_once("::").unwrap_or((place, ""));
            let path = root.join("server").join(path);
            assert!(path.exists(), "{place}");
            for function in functions.split(',').filter(|it| !it.is_empty()) {
                let text = std::fs::read_to_string(&path).unwrap();
                assert!(text.contains(&format!("fn {function}")), "{place}: {function}");
            }
        }
    }
}
