//! Reads the file of acknowledged failures, which no longer fail a nightly run. Each line has a
//! failure's name as reports print it, then `#` and a reason. A line that begins with `accept` or
//! `fail-on` has the words of the option with that name. detsim never writes this file.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use detsim::language::nearest;
use detsim_record::former_names;
use detsim_results::nights::{FailureStatus, Night, failure_histories};

use crate::Usage;
use crate::paths::shown;

/// The file that is read unless another is named. It need not exist.
const USUAL: &str = "detsim-acknowledged.txt";

/// Begins a line with words for `--accept`.
pub(super) const ACCEPT: &str = "accept";
/// Begins a line with words for `--fail-on`.
pub(super) const FAIL_ON: &str = "fail-on";

/// The file's content.
#[derive(Clone, Debug)]
pub struct Acknowledgements {
    /// Its path.
    pub file: PathBuf,
    /// Each entry's line number, failure and reason.
    lines: Vec<(usize, String, String)>,
    /// The lines that stand for options, in the same form.
    options: Vec<(usize, String, String)>,
}

impl Default for Acknowledgements {
    fn default() -> Acknowledgements {
        Acknowledgements::parse(Path::new(USUAL), "")
    }
}

impl Acknowledgements {
    /// Reads the named file, or the usual one.
    ///
    /// # Errors
    ///
    /// If a named file is missing, or a file cannot be read.
    pub fn read(named: Option<&Path>) -> Result<Acknowledgements, Usage> {
        let file = named.unwrap_or(Path::new(USUAL));
        match std::fs::read(file) {
            Ok(bytes) => Ok(Acknowledgements::parse(file, &String::from_utf8_lossy(&bytes))),
            Err(error) if error.kind() == ErrorKind::NotFound && named.is_none() => {
                Ok(Acknowledgements::default())
            }
            Err(error) => Err(Usage(format!("cannot read {}: {error}", shown(file)))),
        }
    }

    fn parse(file: &Path, text: &str) -> Acknowledgements {
        let lines = (1..).zip(text.trim_start_matches('\u{feff}').lines());
        let lines = lines.filter_map(|(number, line)| {
            let line: String = line.split_whitespace().flat_map(|word| [" ", word]).collect();
            let (name, reason) = line.split_once(" #").unwrap_or((&line, ""));
            // An option may be pasted with its dashes.
            let name = name.trim().trim_start_matches("--");
            (!name.is_empty()).then(|| (number, name.to_owned(), reason.trim().to_owned()))
        });
        let (options, lines) = lines.partition(|(_, name, _)| {
            matches!(name.split([' ', '=']).next(), Some(ACCEPT | FAIL_ON))
        });
        Acknowledgements { file: file.to_owned(), lines, options }
    }

    /// The words of the lines that begin with `keyword`, each after its file and line number.
    pub(super) fn words(&self, keyword: &str) -> impl Iterator<Item = (String, String)> {
        self.options.iter().flat_map(move |(number, line, _)| {
            let words = line.strip_prefix(keyword).into_iter().flat_map(|rest| rest.split(','));
            words.map(move |word| {
                (
                    format!("{}:{number}", shown(&self.file)),
                    word.trim_matches([' ', '=']).to_owned(),
                )
            })
        })
    }

    /// Fails if a line begins with a misspelt keyword. It would be taken for the name of a failure,
    /// which only a nightly run looks at.
    pub(super) fn require_keywords(&self) -> Result<(), Usage> {
        for (number, line, _) in &self.lines {
            let word = line.split([' ', '=']).next().unwrap_or_default();
            if let Some(meant) = nearest(word, [ACCEPT, FAIL_ON]) {
                let file = shown(&self.file);
                return Err(Usage(format!("{file}:{number}: expected `{meant}`, found `{word}`")));
            }
        }
        Ok(())
    }

    /// The reasons, by failure.
    pub fn reasons(&self) -> BTreeMap<String, String> {
        let mut reasons = BTreeMap::new();
        for (_, name, reason) in &self.lines {
            reasons.extend(names_of(name).into_iter().map(|name| (name, reason.clone())));
        }
        reasons
    }

    /// The lines that name no failure, or one that is over.
    pub fn warnings(&self, nights: &[Night]) -> Vec<String> {
        let failures = failure_histories(nights);
        let warnings = self.lines.iter().filter_map(|(number, name, _)| {
            let names = names_of(name);
            let failure = failures.iter().find(|it| names.iter().any(|name| name == it.name));
            let what = match failure.map(|it| it.state) {
                Some(FailureStatus::Resolved) => {
                    "is resolved; remove the line, or it will hide the failure's return".to_owned()
                }
                Some(FailureStatus::Untested) => {
                    "names a scenario that did not run; remove the line if the scenario was \
                     deleted"
                        .to_owned()
                }
                Some(_) => return None,
                None => {
                    let names = failures.iter().map(|it| it.name);
                    let begun = names.clone().find(|it| it.starts_with(name.as_str()));
                    let meant = nearest(name, names).or(begun.map(str::to_owned));
                    let meant = meant.map(|it| format!("; did you mean `{it}`?"));
                    format!("matches no failure of any recorded night{}", meant.unwrap_or_default())
                }
            };
            Some(format!("{}:{number}: `{name}` {what}", shown(&self.file)))
        });
        warnings.collect()
    }
}

/// The names of a failure. Its rule may have been renamed or split, but earlier nights keep theirs.
fn names_of(failure: &str) -> Vec<String> {
    let (rule, rest) = failure.split_at(failure.find(' ').unwrap_or(failure.len()));
    let successors = former_names().filter(|(former, _)| *former == rule);
    successors.map(|(_, now)| format!("{now}{rest}")).chain([failure.to_owned()]).collect()
}

#[cfg(test)]
mod tests {
    use detsim_results::nights::failure_name;

    use super::*;

    #[test]
    fn a_former_name_of_a_rule_acknowledges_the_rule_that_has_replaced_it() {
        let known = Acknowledgements::parse(Path::new(USUAL), "log/stale-read in x # ours");
        assert_eq!(known.reasons()["linearizability/stale-read in x"], "ours");
        let split = Acknowledgements::parse(Path::new(USUAL), "app/write-not-kept in x").reasons();
        assert_eq!(
            Vec::from_iter(split.keys()),
            ["app/lost-write in x", "app/write-not-kept in x", "app/wrong-revision in x"]
        );
    }

    #[test]
    fn a_misspelt_keyword_is_refused() {
        let check = |text| Acknowledgements::parse(Path::new(USUAL), text).require_keywords();
        assert!(check("accept 21671\nfail-on remarks\napp/exit in x").is_ok());
        assert!(check("\nfailon remarks").unwrap_err().0.contains(":2: expected `fail-on`"));
    }

    #[test]
    fn comments_and_spacing_are_not_part_of_a_name() {
        let odd = failure_name("a/b", "my  #1.scenario");
        let text = format!("\u{feff}# known\r\n\n  a/b\tin  x#1 # see #7\r\nc/d\n{odd}  # odd\n");
        let lines = Acknowledgements::parse(Path::new(USUAL), &text).lines;
        let lines: Vec<_> = lines.iter().map(|(at, name, why)| (*at, &**name, &**why)).collect();
        assert_eq!(lines, [(3, "a/b in x#1", "see #7"), (4, "c/d", ""), (5, &*odd, "odd")]);
    }
}
