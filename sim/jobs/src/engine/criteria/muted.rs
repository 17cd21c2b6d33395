//! Reads the file of muted failures, which do not fail a nightly run. Each line has a failure's
//! name as reports print it, then `#` and a reason. A line that begins with `accept` or `fail-on`
//! has the words of the option with that name. detsim never writes this file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use detsim::language::nearest;
use detsim_outcomes::formats::{MUTED_FILES, failure_names};
use detsim_outcomes::nights::{FailureStatus, Night, failure_histories};
use detsim_record::text::{self, bytes_max};

use crate::engine::paths::shown;
use crate::engine::{About, Usage};

/// Begins a line with words for `--accept`.
pub(super) const ACCEPT: &str = "accept";
/// Begins a line with words for `--fail-on`.
pub(super) const FAIL_ON: &str = "fail-on";

/// The content of the file of muted failures.
#[derive(Clone, Debug)]
pub struct Mutes {
    /// The file to which the user should add lines.
    pub file: PathBuf,
    lines: Vec<Line>,
}

/// A line that is neither empty nor a comment.
#[derive(Clone, Debug)]
struct Line {
    /// The location of the line, as `FILE:NUMBER`.
    place: String,
    /// The text before the `#`.
    text: String,
    /// The text after the `#`.
    reason: String,
}

impl Line {
    /// The text up to the first space or `=`, which may be a keyword.
    fn first_word(&self) -> &str {
        self.text.split([' ', '=']).next().unwrap_or_default()
    }
}

impl Default for Mutes {
    fn default() -> Mutes {
        Mutes { file: MUTED_FILES[0].into(), lines: Vec::new() }
    }
}

impl Mutes {
    /// Reads the named file, or else the default files.
    ///
    /// # Errors
    ///
    /// If a named file is missing, a file cannot be read, or a line begins with a misspelt keyword.
    pub fn read(named: Option<&Path>) -> Result<Mutes, Usage> {
        let files = match named {
            Some(file) => vec![file],
            // New lines belong in the last file that is read, so the current name comes last.
            None => MUTED_FILES.iter().rev().map(Path::new).filter(|file| file.exists()).collect(),
        };
        let mut mutes = Mutes::default();
        for file in files {
            let read = text::read(file, bytes_max::SETTINGS);
            mutes.add(file, &read.about(format!("cannot read {}", shown(file)))?);
        }
        mutes.require_keywords()?;
        Ok(mutes)
    }

    /// Adds the lines of a file, which becomes the file that the user is told to edit.
    fn add(&mut self, file: &Path, text: &str) {
        file.clone_into(&mut self.file);
        for (number, line) in (1..).zip(text.lines()) {
            // Each word gets one space before it, so that ` #` also finds a comment that begins the
            // line. A `#` inside a word is part of the name.
            let line: String = line.split_whitespace().flat_map(|word| [" ", word]).collect();
            let (text, reason) = line.split_once(" #").unwrap_or((&line, ""));
            // An option may be pasted with its dashes.
            let text = text.trim().trim_start_matches("--").to_owned();
            if !text.is_empty() {
                let place = format!("{}:{number}", shown(file));
                self.lines.push(Line { place, text, reason: reason.trim().to_owned() });
            }
        }
    }

    /// The lines that name failures.
    fn failures(&self) -> impl Iterator<Item = &Line> {
        self.lines.iter().filter(|line| ![ACCEPT, FAIL_ON].contains(&line.first_word()))
    }

    /// The comma-separated words of all lines that begin with `keyword`, as pairs of `FILE:NUMBER`
    /// and the word.
    pub(super) fn words(&self, keyword: &str) -> impl Iterator<Item = (String, String)> {
        self.lines.iter().filter(move |line| line.first_word() == keyword).flat_map(move |line| {
            let words = line.text[keyword.len()..].split(',');
            words.map(|word| (line.place.clone(), word.trim_matches([' ', '=']).to_owned()))
        })
    }

    /// Fails if a line begins with neither a keyword nor the name of a failure. Such a line may be
    /// meant to make a command stricter, and every command except `nightly` would ignore it.
    fn require_keywords(&self) -> Result<(), Usage> {
        for line in self.failures() {
            let word = line.first_word();
            if let Some(meant) = nearest(word, [ACCEPT, FAIL_ON]) {
                return Err(Usage(format!("{}: expected `{meant}`, found `{word}`", line.place)));
            }
            if !is_failure_name(&line.text) {
                return Err(Usage(format!(
                    "{}: expected `{ACCEPT}`, `{FAIL_ON}` or the name of a failure, such as \
                     `watch/reliable in ci/a.scenario`; found `{}`. A comment begins with `#`",
                    line.place, line.text
                )));
            }
        }
        Ok(())
    }

    /// The reason for each muted failure, by the failure's name. If several lines name one failure,
    /// their reasons are joined, so that adding a line always changes the result.
    pub fn reasons(&self) -> BTreeMap<String, String> {
        let mut reasons = BTreeMap::<String, String>::new();
        for Line { text, reason, .. } in self.failures() {
            for name in failure_names(text) {
                let entry = reasons.entry(name).and_modify(|earlier| *earlier += "; ");
                *entry.or_default() += reason;
            }
        }
        reasons
    }

    /// Returns a warning for each line that mutes nothing, because its failure is unknown, is
    /// resolved, or belongs to a scenario that no longer runs.
    pub fn warnings(&self, nights: &[Night]) -> Vec<String> {
        let failures = failure_histories(nights);
        let mut warnings = Vec::new();
        for Line { place, text: name, .. } in self.failures() {
            let aliases = failure_names(name);
            // The histories are sorted by status, so a failure that still occurs is found first.
            let found =
                failures.iter().find(|failure| aliases.iter().any(|alias| alias == failure.name));
            let what = match found.map(|failure| failure.status) {
                Some(FailureStatus::Resolved) => {
                    "is resolved, so this line no longer mutes anything. You can remove the line"
                }
                Some(FailureStatus::Untested) => {
                    "names a scenario that did not run; remove the line if the scenario was \
                     deleted"
                }
                Some(_) => continue,
                None => {
                    let known = failures.iter().map(|failure| failure.name);
                    let completion = known.clone().find(|known| known.starts_with(name));
                    let hint = match nearest(name, known).as_deref().or(completion) {
                        Some(meant) => format!("; did you mean `{meant}`?"),
                        None => String::new(),
                    };
                    &format!("matches no failure of any nightly run in the archive{hint}")
                }
            };
            warnings.push(format!("{place}: `{name}` {what}"));
        }
        warnings
    }
}

/// Whether a line has the form of a failure's name: `checker/rule` with anything after it, or one
/// word such as `untested`, alone or before `in`, `on` or a detail.
fn is_failure_name(line: &str) -> bool {
    let (signature, rest) = line.split_once(' ').unwrap_or((line, ""));
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_/".contains(letter);
    let is_located = rest.is_empty() || ["in ", "on ", "("].iter().any(|it| rest.starts_with(it));
    let is_keyword = [ACCEPT, "fail"].iter().any(|it| signature.to_lowercase().starts_with(it));
    signature.chars().all(is_plain) && (signature.contains('/') || (is_located && !is_keyword))
}

#[cfg(test)]
mod tests {
    use detsim_outcomes::nights::failure_name;

    use super::*;

    fn parse(text: &str) -> Mutes {
        let mut mutes = Mutes::default();
        mutes.add(Path::new("file"), text);
        mutes
    }

    #[test]
    fn a_former_name_of_a_rule_mutes_the_rule_that_has_replaced_it() {
        let reasons = parse("log/stale-read in x # ours").reasons();
        assert_eq!(reasons["linearizability/stale-read in x"], "ours");
        assert_eq!(
            Vec::from_iter(parse("app/write-not-kept in x").reasons().keys()),
            ["app/lost-write in x", "app/write-not-kept in x", "app/wrong-revision in x"]
        );
    }

    #[test]
    fn a_misspelt_keyword_is_refused() {
        let check = |text| parse(text).require_keywords();
        assert!(check("accept 21671\nfail-on remarks\napp/exit in x").is_ok());
        assert!(check("\nfailon remarks").unwrap_err().0.contains(":2: expected `fail-on`"));
    }

    #[test]
    fn comments_and_spacing_are_not_part_of_a_name() {
        let odd = failure_name("a/b", "my  #1.scenario");
        let text = format!("# known\r\n\n  a/b\tin  x#1 # see #7\r\nc/d\n{odd}  # odd\n");
        let lines = parse(&text).lines;
        let lines = Vec::from_iter(lines.iter().map(|it| [&*it.place, &*it.text, &*it.reason]));
        let expected =
            [["file:3", "a/b in x#1", "see #7"], ["file:4", "c/d", ""], ["file:5", &odd, "odd"]];
        assert_eq!(lines, expected);
    }

    #[test]
    fn a_second_line_for_a_failure_changes_its_reason() {
        assert_eq!(parse("a/b # new\na/b # old").reasons()["a/b"], "new; old");
    }
}
