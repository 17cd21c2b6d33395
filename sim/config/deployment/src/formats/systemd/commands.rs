//! Expands the command lines of a unit. Source: "Command lines" in systemd.service(5).

use super::syntax::{Directive, Unit, Word, split};
use crate::Unreadable;
use crate::files::Text;
use crate::formats::variables::{Variables, for_systemd, is_name};
use crate::formats::{RUNNING, Reader};

/// The variables that the service manager sets to values that only the host knows.
const OF_MANAGER: [&str; 6] = ["HOME", "LANG", "LOGNAME", "PATH", "SHELL", "USER"];

/// A command line.
pub struct Command {
    /// The characters before the program, such as `-`.
    pub prefixes: String,
    /// The words before their variables are expanded.
    pub written: Vec<Word>,
    pub words: Vec<String>,
    /// The variables that it uses, but that no file sets.
    pub unset: Vec<String>,
}

impl Command {
    /// Expands a command line. The error says what keeps it from being understood.
    pub fn of(unit: &Unit, line: &str, variables: &Variables) -> Result<Command, &'static str> {
        const QUOTES: &str = "a quote is not closed, or detsim does not understand a `\\` here";
        const DOLLAR: &str =
            "detsim understands only a lone `$NAME`, `${NAME}` and `$$` in a command";
        split(line).filter(|words| !words.is_empty()).ok_or(QUOTES)?;
        let mut written =
            unit.words(line).ok_or("detsim does not understand a `%` specifier here")?;
        let program = written[0].value.trim_start_matches(['-', '@', ':', '+', '!']).to_owned();
        let prefixes = written[0].value[..written[0].value.len() - program.len()].to_owned();
        let count = |prefixes_of: &[char]| prefixes.replace("!!", "!").matches(prefixes_of).count();
        if [&['-'][..], &['@'], &[':'], &['+', '!']].iter().any(|kind| count(kind) > 1) {
            return Err("systemd refuses these prefixes");
        }
        if program.contains('$') || (program.contains('/') && !program.starts_with('/')) {
            return Err("systemd needs an absolute path or a plain name as the program");
        }
        if written.iter().any(|word| word.written == ";") {
            return Err("detsim does not understand several commands on one line");
        }
        // With `@`, the second word is only the name that the program is told.
        written.drain(..written.len().min(1 + count(&['@'])));
        let mut command =
            Command { prefixes, words: vec![program], written: Vec::new(), unset: Vec::new() };
        for Word { value, .. } in &written {
            match value.strip_prefix('$').filter(|rest| !rest.starts_with(['{', '$'])) {
                _ if command.prefixes.contains(':') => command.words.push(value.clone()),
                Some(name) if !is_name(name) => return Err(DOLLAR),
                // A lone `$NAME` is split into words. Units leave it unset for optional flags.
                Some(name) => {
                    let text = variables.get(name);
                    if text.is_none() && OF_MANAGER.contains(&name) {
                        command.unset.push(name.to_owned());
                    }
                    let text = text.unwrap_or_default();
                    let words = split(&text).filter(|_| !text.contains('\\'));
                    command.words.extend(words.ok_or(QUOTES)?.into_iter().map(|it| it.value));
                }
                None => {
                    let word = for_systemd(value, variables, &mut command.unset);
                    command.words.push(word.ok_or(DOLLAR)?);
                }
            }
        }
        Ok(Command { written, ..command })
    }
}

/// The unit's effective `ExecStart`. Fails unless there is exactly one.
pub fn exec_start<'a>(text: &Text, unit: &'a Unit) -> Result<&'a Directive, Unreadable> {
    match unit.list("ExecStart")[..] {
        [start] => Ok(start),
        [] => text.at(0).refuse(
            "this unit has no ExecStart. If it is a drop-in or a quadlet, pass what \
             `systemctl cat` prints for its service",
        ),
        [.., last] => last
            .place()
            .refuse("systemd refuses a second ExecStart: put an empty `ExecStart=` before it"),
    }
}

impl Reader<'_> {
    /// Expands `ExecStart`. Fails if it is not understood, because nothing can be run without it.
    pub(super) fn start_command(
        &mut self,
        unit: &Unit,
        start: &Directive,
        variables: &Variables,
    ) -> Result<Command, Unreadable> {
        start.skip();
        let command =
            Command::of(unit, &start.value, variables).or_else(|why| start.place().refuse(why))?;
        self.note_unset(&start.place(), &command.unset, RUNNING);
        Ok(command)
    }
}
