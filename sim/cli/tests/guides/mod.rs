//! Runs the README and the guides, each from top to bottom in an empty directory, and compares what
//! their commands print. A code fence says by its first line what it is:
//!
//! * `text file=NAME` is written to that file.
//! * In `console`, each line after `$ ` is run by bash, and the lines below it are its output.
//!   There, `...` stands for any text, and on a line of its own for any lines.
//! * `console etcd` is the same with a real etcd in `$ETCD`.
//! * `console full` also needs Go, Python or packages. `$REPO` is the repository.
//! * `rust from=PATH` is a passage of that file of the repository.
//! * `sh` takes too long to run. Only the command lines of its `detsim` calls are parsed.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::{Workdir, text};

const ANY: &str = "...";

/// Identifies lines of progress. A command prints one every few seconds, so their number depends on
/// the machine.
const PROGRESS: &str = " runs/s";

/// A `detsim` that only parses its arguments: clap reports a wrong one before it reaches `--help`.
const PARSE_ONLY: &str = r#"detsim() { command detsim "$@" --help >/dev/null; }"#;

/// A fenced block of a document.
struct Fence<'a> {
    /// The number of its opening line, from 1.
    line: usize,
    /// The words after the backticks.
    info: &'a str,
    body: Vec<&'a str>,
}

fn fences(document: &str) -> Vec<Fence<'_>> {
    let mut lines = (1..).zip(document.lines());
    let mut fences = Vec::new();
    while let Some((line, text)) = lines.next() {
        let Some(info) = text.strip_prefix("```") else { continue };
        let body = lines.by_ref().map(|(_, text)| text).take_while(|text| *text != "```");
        fences.push(Fence { line, info, body: body.collect() });
    }
    fences
}

/// Whether a line matches a pattern, in which `...` stands for any text.
fn line_matches(pattern: &str, line: &str) -> bool {
    let Some((before, after)) = pattern.split_once(ANY) else { return pattern == line };
    let Some(rest) = line.strip_prefix(before) else { return false };
    (0..=rest.len()).filter_map(|at| rest.get(at..)).any(|tail| line_matches(after, tail))
}

/// Whether lines match patterns. The pattern `...` stands for any number of lines.
fn lines_match(patterns: &[&str], lines: &[&str]) -> bool {
    match (patterns, lines) {
        ([ANY, after @ ..], _) => (0..=lines.len()).any(|at| lines_match(after, &lines[at..])),
        ([pattern, patterns @ ..], [line, lines @ ..]) => {
            line_matches(pattern, line) && lines_match(patterns, lines)
        }
        _ => patterns.is_empty() && lines.is_empty(),
    }
}

/// The shell of a user who follows a guide in an empty directory.
struct Shell {
    workdir: Workdir,
    etcd: Option<PathBuf>,
}

impl Shell {
    /// Runs a command, and returns both of its outputs as a terminal would interleave them.
    fn run(&self, command: &str) -> String {
        let programs = Path::new(env!("CARGO_BIN_EXE_detsim")).with_file_name("");
        let inherited = std::env::var_os("PATH").unwrap_or_default();
        let path = [programs.join("examples"), programs].into_iter();
        let path = path.chain(std::env::split_paths(&inherited));
        let mut bash = Command::new("bash");
        bash.args(["-c", &format!("exec 2>&1\n{command}")]).current_dir(&self.workdir.0);
        bash.env("PATH", std::env::join_paths(path).unwrap()).env_remove("GITHUB_ACTIONS");
        bash.envs(self.etcd.iter().map(|etcd| ("ETCD", etcd))).stdin(Stdio::null());
        text(&bash.env("REPO", root()).output().unwrap().stdout)
    }

    /// Runs the commands of a transcript, and describes those that print something else.
    fn transcript(&self, body: &[&str]) -> Vec<String> {
        let mut wrong = Vec::new();
        for exchange in body.chunk_by(|_, next| !next.starts_with("$ ")) {
            let command = exchange[0].strip_prefix("$ ").expect("a transcript begins with `$ `");
            let printed = self.run(command);
            let lines = printed.lines().filter(|line| !line.contains(PROGRESS)).map(str::trim_end);
            if !lines_match(&exchange[1..], &lines.collect::<Vec<_>>()) {
                wrong.push(format!("prints something else:\n$ {command}\n{printed}"));
            }
        }
        wrong
    }

    /// Describes the `detsim` calls of a script that would be refused.
    fn parse(&self, body: &[&str]) -> Vec<String> {
        let script = body.join("\n").replace("\\\n", " ");
        let calls = script.lines().filter(|line| line.starts_with("detsim "));
        let refusals = calls.map(|call| (call, self.run(&format!("{PARSE_ONLY}\n{call}"))));
        let refusals = refusals.filter(|(_, error)| !error.is_empty());
        refusals.map(|(call, error)| format!("is refused:\n$ {call}\n{error}")).collect()
    }
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Runs the commands of a document, and describes each difference from the documented output.
/// `is_full` also runs the blocks marked `console full`.
fn follow(name: &str, document: &str, is_full: bool) -> Vec<String> {
    let fences = fences(document);
    let needs_etcd =
        fences.iter().any(|fence| matches!(fence.info, "console etcd" | "console full"));
    let etcd = needs_etcd.then(scripts::peers::etcd);
    let shell = Shell { workdir: Workdir::new(&name.replace('/', "-")), etcd };
    let mut wrong = Vec::new();
    for Fence { line, info, body } in fences {
        let found = match info.split(' ').collect::<Vec<_>>()[..] {
            ["console", "full"] if !is_full => continue,
            ["console"] | ["console", "etcd" | "full"] => shell.transcript(&body),
            ["sh"] => shell.parse(&body),
            [_] => continue,
            ["rust", from] if from.starts_with("from=") => {
                let file = &from["from=".len()..];
                let source = std::fs::read_to_string(root().join(file)).unwrap();
                let patterns = [&[ANY], &body[..], &[ANY]].concat();
                if lines_match(&patterns, &source.lines().collect::<Vec<_>>()) {
                    continue;
                }
                vec![format!("is not in {file}")]
            }
            [_, file] if file.starts_with("file=") => {
                let file = shell.workdir.0.join(&file["file=".len()..]);
                std::fs::create_dir_all(file.with_file_name("")).unwrap();
                std::fs::write(file, body.join("\n") + "\n").unwrap();
                continue;
            }
            _ => vec![format!("is of an unknown kind: {info}")],
        };
        wrong.extend(found.iter().map(|what| format!("{name}:{line}: {what}")));
    }
    wrong
}

fn read(name: &str) -> String {
    std::fs::read_to_string(root().join(name)).unwrap()
}

#[test]
fn the_readme_prints_what_it_says() {
    let wrong = follow("README.md", &read("README.md"), true);
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

#[test]
#[ignore = "needs etcd: .ci/full guides"]
fn the_guides_print_what_they_say() {
    follow_guides(false);
}

#[test]
#[ignore = "needs etcd, Go and Python: .ci/full guide-examples"]
fn the_longer_examples_print_what_they_say() {
    follow_guides(true);
}

fn follow_guides(is_full: bool) {
    let root = root();
    let guides = ["docs", "docs/applications"].into_iter().flat_map(|directory| {
        let entries = std::fs::read_dir(root.join(directory)).unwrap();
        entries.map(move |entry| format!("{directory}/{}", entry.unwrap().file_name().display()))
    });
    let mut names: Vec<String> = guides.filter(|name| name.ends_with(".md")).collect();
    names.push("scenarios/profiles/README.md".to_owned());
    names.sort();
    // Someone who edits one guide can select it with this variable.
    let only = std::env::var("DETSIM_GUIDE").unwrap_or_default();
    names.retain(|name| {
        name.contains(&only) && (!is_full || read(name).contains("```console full"))
    });
    assert!(!names.is_empty(), "no document has `{only}` in its name");
    let follow = |name: &String| follow(name, &read(name), is_full);
    let wrong: Vec<String> = names.iter().flat_map(follow).collect();
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

#[test]
fn a_guide_that_is_out_of_date_is_noticed() {
    let document = "```text file=a/b\none\ntwo\nthree\n```\n\
                    ```console\n$ cat a/b\no...e\n...\n$ cat a/b\n...\ntwo\n$ cat a/b\n...\nfour\n...\n```\n\
                    ```sh\ndetsim sweep \\\n  --seeds 1..9 # fine\ndetsim sweep --sedes 1..9\n\
                    detsim sweep --budget soon\n```\n```consoel etcd\n```\n";
    let wrong = follow("stale", document, false);
    let firsts: Vec<String> = wrong.iter().map(|it| it.lines().take(2).collect()).collect();
    let expected = [
        "stale:6: prints something else:$ cat a/b",
        "stale:6: prints something else:$ cat a/b",
        "stale:18: is refused:$ detsim sweep --sedes 1..9",
        "stale:18: is refused:$ detsim sweep --budget soon",
        "stale:24: is of an unknown kind: consoel etcd",
    ];
    assert_eq!(firsts, expected);
}
