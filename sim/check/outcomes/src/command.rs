//! The commands that reports suggest, such as the one that replays a run.

use std::fmt;
use std::path::Path;

use detsim_record::Observed;
use serde::{Deserialize, Serialize};

/// `--accept untested=SCENARIO` allows a scenario to be always skipped, or to check nothing. It is
/// also the signature of the runs of a scenario that has no such excuse.
pub const UNTESTED: &str = "untested";

/// A command line. It is shown and stored with a shell's quoting. A test case that no command
/// repeats has the default, which has no words.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Command(Vec<String>);

impl Command {
    /// A program with its arguments.
    pub fn new(words: impl IntoIterator<Item = impl Into<String>>) -> Command {
        Command::default().with(words)
    }

    /// The command that replays a run by scenario name and seed.
    pub fn replay(run: &Observed) -> Command {
        Command::new(["detsim", "replay", &run.scenario, "--seed", &run.seed.to_string()])
            .with(run.world_arguments())
    }

    /// The same command with further arguments.
    #[must_use]
    pub fn with(mut self, words: impl IntoIterator<Item = impl Into<String>>) -> Command {
        self.0.extend(words.into_iter().map(Into::into));
        self
    }

    /// The program and its arguments.
    pub fn words(&self) -> &[String] {
        &self.0
    }

    /// The program.
    pub fn program(&self) -> &str {
        self.0.first().map_or("detsim", String::as_str)
    }

    /// Follows the files that the command names from one directory to another.
    pub fn move_files(&mut self, from: &Path, to: &Path) {
        for word in self.0.iter_mut().skip(2) {
            if let Ok(file) = Path::new(word).strip_prefix(from) {
                *word = to.join(file).display().to_string();
            }
        }
    }

    /// The option that allows the run to test nothing, if this command replays a single run.
    fn excuse_option(&self) -> Option<[String; 2]> {
        let [_, subcommand, scenario, ..] = &self.0[..] else { return None };
        (subcommand == "replay").then(|| ["--accept".to_owned(), format!("{UNTESTED}={scenario}")])
    }

    pub(crate) fn excuse(&mut self) {
        if let Some(option) = self.excuse_option() {
            self.add_once(option);
        }
    }

    pub(crate) fn withdraw_excuse(&mut self) {
        if let Some(at) = self.excuse_option().and_then(|option| self.position_of(&option)) {
            self.0.drain(at..at + 2);
        }
    }

    pub(crate) fn fail_on(&mut self, word: &str) {
        self.add_once(["--fail-on", word].map(str::to_owned));
    }

    fn add_once(&mut self, option: [String; 2]) {
        if !self.0.is_empty() && self.position_of(&option).is_none() {
            self.0.extend(option);
        }
    }

    fn position_of(&self, option: &[String; 2]) -> Option<usize> {
        self.0.windows(2).position(|pair| pair == option)
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&line(self.0.iter().map(String::as_str)))
    }
}

impl From<Command> for String {
    fn from(command: Command) -> String {
        command.to_string()
    }
}

impl TryFrom<String> for Command {
    type Error = String;

    fn try_from(line: String) -> Result<Command, String> {
        shlex::split(&line).map(Command).ok_or_else(|| format!("`{line}` is no command line"))
    }
}

/// Joins words into a command line, with shell quoting where needed.
pub fn line<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    let words: Vec<String> = words.into_iter().map(quoted).collect();
    words.join(" ")
}

fn quoted(word: &str) -> String {
    let is_plain =
        |character: char| character.is_ascii_alphanumeric() || "/._-=+:,".contains(character);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', "'\\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_with_shell_metacharacters_are_quoted() {
        assert_eq!(line(["detsim", "a b", "it's", ""]), r"detsim 'a b' 'it'\''s' ''");
        assert_eq!(line(["detsim", "$(x)"]), "detsim '$(x)'");
    }

    #[test]
    fn a_command_keeps_its_words_when_it_is_stored_or_its_files_move() {
        let mut command = Command::new(["detsim", "replay", "it's #1/a.plan", "it's #12/b", ""]);
        assert_eq!(Command::try_from(command.to_string()).as_ref(), Ok(&command));
        command.move_files(Path::new("it's #1"), Path::new("a b"));
        assert_eq!(command.words()[2..], ["a b/a.plan", "it's #12/b", ""]);
    }
}
