//! Tests that all outputs name a failure alike, and contain no debug text or broken grammar.

use std::path::Path;

use super::{Workdir, text};

/// The most lines of a replay without `--verbose`.
const SCREEN_LINES: usize = 28;
/// After these words, a number is a name and not a count.
const NUMBERED: [&str; 10] =
    ["op", "revision", "rev", "term", "index", "entry", "client", "seed", "cluster", "version"];

/// What is wrong with a line for a reader, if anything.
fn flaw(line: &str) -> Option<&'static str> {
    let words: Vec<&str> = line.split([' ', ',', ';']).collect();
    let is_plural = |word: &str| word.len() > 3 && word.ends_with('s') && !word.ends_with("ss");
    let miscounts = words.windows(3).any(|window| {
        window[1] == "1"
            && is_plural(window[2].trim_end_matches([':', '.']))
            && !NUMBERED.contains(&window[0])
    });
    let is_variant = |word: &&str| {
        let name = word.split_once('(').map_or("", |(name, _)| name);
        name.starts_with(char::is_uppercase) && name.chars().all(char::is_alphabetic)
    };
    let repeats = words.windows(2).any(|it| it[0] == it[1] && it[0].ends_with(':'));
    let flaws = [
        (miscounts, "a plural after 1"),
        (
            words.iter().any(is_variant) || line.contains(" { ") || line.contains("(\""),
            "debug text",
        ),
        (words.contains(&"ns"), "nanoseconds"),
        (repeats, "a repeated label"),
        (line.contains("is passed") || line.contains("is skipped"), "a verdict as an adjective"),
    ];
    flaws.into_iter().find_map(|(is_found, flaw)| is_found.then_some(flaw))
}

/// Runs a command, asserts that no line of its output has a [`flaw`], and returns the output.
fn read(workdir: &Workdir, arguments: &[&str]) -> String {
    let output = workdir.run(arguments);
    let given = text(&output.stdout) + &text(&output.stderr);
    for line in given.lines() {
        assert_eq!(flaw(line), None, "{arguments:?}: {line}");
    }
    given
}

/// The shipped scenarios that expect a finding, by name, without the lines that excuse findings.
fn failing() -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scenarios");
    let mut found = Vec::new();
    for path in
        detsim_jobs::engine::library::Library::in_directory(&root, detsim::run::Registry::BUILT_IN)
            .files()
    {
        let script = std::fs::read_to_string(&path).unwrap();
        if script.contains("\nexpect finding") {
            let excuses =
                |line: &&str| line.starts_with("expect finding") || line.starts_with("allow ");
            let lines: Vec<&str> = script.lines().filter(|it| !excuses(it)).collect();
            found.push((path.file_name().unwrap().to_string_lossy().into(), lines.join("\n")));
        }
    }
    found
}

#[test]
fn the_guard_knows_each_kind_of_flaw() {
    for line in [
        "after 1 runs",
        "(\"network\", \"Cut { from: Member(0) }\")",
        "if k Equal Mod(89)",
        "returned at 4758713372 ns, before",
        "#4 failed: failed: connection lost",
        "x with seed 1 is passed",
    ] {
        assert!(flaw(line).is_some(), "{line}");
    }
    assert_eq!(flaw("op 1 reads \"a\" in 1 run, after 11 runs"), None);
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn every_demonstrated_failure_is_told_in_a_sentence_on_one_screen() {
    let workdir = Workdir::new("wording");
    let scenarios = failing();
    assert!(scenarios.len() >= 5, "there are {}", scenarios.len());
    for (name, script) in scenarios {
        std::fs::write(workdir.0.join(&name), script).unwrap();
        let brief = read(&workdir, &["replay", &name, "--seed", "1"]);
        let sentence = brief.lines().nth(1).unwrap();
        assert!(sentence.ends_with('.') && !sentence.contains("op "), "{brief}");
        assert!(brief.lines().count() <= SCREEN_LINES, "{brief}");
        assert!(
            read(&workdir, &["replay", &name, "--seed", "1", "--verbose"]).contains("\nchecked ")
        );
    }
}

#[test]
fn a_failure_has_one_name_and_one_sentence_everywhere() {
    let workdir = Workdir::new("one-name");
    let predicate =
        |scenario: &(String, String)| scenario.0 == "token-collision-peer-hidden.scenario";
    std::fs::write(workdir.0.join("x.scenario"), failing().into_iter().find(predicate).unwrap().1)
        .unwrap();
    let file = |name: &str| std::fs::read_to_string(workdir.0.join(name)).unwrap();
    let name = "linearizability/lost-write";
    let sentence = "8 acknowledged writes were lost: the revision fell from 9 to 2. The disks \
                    of n1 and n2 had been wiped.";
    let run = ["run", "x.scenario", "--seed=1", "--shrink=0s", "--out=out", "--junit=junit.xml"];
    let replay = ["replay", "x.scenario", "--seed=1"];
    let json = text(&workdir.run(&[&replay[..], &["--json"]].concat()).stdout);
    for given in [read(&workdir, &run), read(&workdir, &replay), json, file("junit.xml")] {
        assert!(given.contains(sentence), "{given}");
        let first = given.find(name).unwrap_or_else(|| panic!("{given}"));
        assert!(given.find("replicas/").is_none_or(|other| first < other), "{given}");
    }
    // A run's report has the facts in a paragraph of their own.
    assert!(sentence.split(". ").all(|part| file("out/x-1.html").contains(part)));
    assert!(file("out/index.html").contains(sentence));
    let diff = read(&workdir, &["replay", "x.scenario", "--seed=1", "--without", "kill n1 n2"]);
    assert!(diff.contains("the world: kill"), "{diff}");
}

#[test]
fn a_restore_that_fails_is_not_said_to_have_happened() {
    let workdir = Workdir::new("wording-failed-restore");
    let (succeeds, fails) = ("restore all wipe from=b\n", "restore all from=b\n");
    let fails_later = format!("{succeeds}start n1 wipe\nwait 2s\nkill n1\n{fails}");
    for (restores, is_said) in [(succeeds, true), (fails, false), (&fails_later, false)] {
        let restore = format!("kill all\n{restores}start all\n");
        let scenario = format!("cluster n1\nstart all\nsave b\n{restore}get a; expect value=1\n");
        workdir.write("it.scenario", &scenario);
        let said = text(&workdir.run(&["replay", "it.scenario", "--seed", "1"]).stdout);
        assert_eq!(said.contains("had been restored"), is_said, "{said}");
    }
}
