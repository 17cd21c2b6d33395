//! Reads the three formats of environment file: those of systemd, of `docker run` and of Compose.

use std::iter::Peekable;
use std::str::Chars;

use super::variables::{Variables, assignment, for_compose, is_name};
use crate::files::Text;
use crate::{Setting, Unreadable};

/// The content of a file for `EnvironmentFile=`.
#[derive(Default)]
pub struct OfSystemd {
    pub variables: Vec<Setting>,
    /// The lines that systemd ignores although they are no comments, each with its text before any
    /// `=`.
    pub ignored: Vec<(usize, String)>,
}

/// The characters of a file, and the line of the next one.
struct Cursor<'a> {
    rest: Peekable<Chars<'a>>,
    line: usize,
}

impl Cursor<'_> {
    fn next_if(&mut self, is_wanted: impl Fn(char) -> bool) -> Option<char> {
        let next = self.rest.next_if(|next| is_wanted(*next))?;
        self.line += usize::from(next == '\n');
        Some(next)
    }

    fn next(&mut self) -> Option<char> {
        self.next_if(|_| true)
    }

    fn take_until(&mut self, ends: &str) -> String {
        std::iter::from_fn(|| self.next_if(|next| !ends.contains(next))).collect()
    }

    fn skip(&mut self, skipped: &str) {
        while self.next_if(|next| skipped.contains(next)).is_some() {}
    }

    /// Reads a value: any number of quoted parts, and then a part without quotes, in which a quote
    /// is a plain character. Returns `None` if the file ends within it.
    fn value(&mut self) -> Option<String> {
        let mut value = String::new();
        self.skip(" \t");
        while let Some(quote) = self.next_if(|next| "'\"".contains(next)) {
            loop {
                match self.next()? {
                    next if next == quote => break,
                    '\\' if quote == '"' => match self.next()? {
                        '\n' => {}
                        escaped @ ('"' | '\\' | '`' | '$') => value.push(escaped),
                        other => value.extend(['\\', other]),
                    },
                    next => value.push(next),
                }
            }
            self.skip(" \t");
        }
        loop {
            let part = self.take_until("\\\r\n");
            if self.next_if(|next| next == '\\').is_none() {
                return Some(value + part.trim_end_matches([' ', '\t']));
            }
            value += &part;
            value.extend(Some(self.next()?).filter(|escaped| !"\r\n".contains(*escaped)));
        }
    }
}

/// Reads a file by the rules of `EnvironmentFile=` in systemd.exec(5). Unlike in a shell, a value
/// may have spaces and `#` without quotes, and `$` has no meaning.
pub fn of_systemd(text: &Text) -> Result<OfSystemd, Unreadable> {
    let mut file = OfSystemd::default();
    let mut cursor = Cursor { rest: text.text.chars().peekable(), line: 1 };
    loop {
        cursor.skip(" \t\r\n");
        let line = cursor.line;
        let Some(first) = cursor.rest.peek() else { return Ok(file) };
        if "#;".contains(*first) {
            let is_continued = cursor.take_until("\r\n").ends_with('\\');
            let next = text.line(line + 1).trim_start();
            if is_continued && !next.is_empty() && !next.starts_with(['#', ';']) {
                return text.at(line).refuse(
                    "remove the `\\` after this comment: before release 254, systemd takes the \
                     next line as part of the comment",
                );
            }
            continue;
        }
        let key = cursor.take_until("=\r\n").trim_end().to_owned();
        let value = cursor.next_if(|next| next == '=').map(|_| cursor.value());
        match value {
            Some(None) => {
                return text.at(line).refuse(format!(
                    "the value of {key} does not end: close its quote, or remove the final `\\`"
                ));
            }
            Some(Some(value)) if is_name(&key) => {
                file.variables.push(Setting::variable(text.at(line), &key, &value));
            }
            _ => file.ignored.push((line, key)),
        }
    }
}

/// The lines of a file that are neither blank nor comments, without their indentation.
fn significant_lines(text: &Text) -> impl Iterator<Item = (usize, &str)> {
    let lines = text.numbered_lines().map(|(number, line)| (number, line.trim_start()));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Reads a file for `docker run --env-file`, in which all that follows `=` is the value, with any
/// quotes and comments. The error is the first line that is not such an assignment.
pub fn of_docker(text: &Text) -> Result<Vec<Setting>, usize> {
    let read = |(number, line)| {
        let (name, value) = assignment(line).ok_or(number)?;
        Ok(Setting::variable(text.at(number), name, value))
    };
    significant_lines(text).map(read).collect()
}

/// Reads `.env` or an `env_file` of Compose, which expands variables unless they are in single
/// quotes. `outer` overrides the file's own variables in that. The error is the first line that uses
/// more of the format, such as an escape, or a variable that is not set.
pub fn of_compose(text: &Text, outer: &Variables) -> Result<Variables, usize> {
    let mut all = Variables::default();
    for (number, line) in significant_lines(text) {
        let line = line.strip_prefix("export ").unwrap_or(line).trim_start();
        let (name, written) = line.split_once('=').ok_or(number)?;
        let lookup = |name: &str| outer.get(name).or_else(|| all.get(name));
        let value = compose_value(written, &lookup).filter(|_| is_name(name.trim_end()));
        all.push(Setting::variable(text.at(number), name.trim_end(), &value.ok_or(number)?));
    }
    Ok(all)
}

fn compose_value(written: &str, lookup: &impl Fn(&str) -> Option<String>) -> Option<String> {
    let trimmed = written.trim_start();
    let quote = trimmed.chars().next().filter(|first| "'\"".contains(*first));
    let value = match quote {
        Some(quote) => {
            let (inside, after) = trimmed[1..].split_once(quote)?;
            (after.trim().is_empty() || after.trim().starts_with('#')).then_some(inside)?
        }
        None if trimmed.starts_with('#') => return None,
        None => trimmed.split(" #").next()?.trim_end(),
    };
    if value.contains('\\') {
        return None;
    }
    if quote == Some('\'') {
        return Some(value.to_owned());
    }
    let mut unset = Vec::new();
    for_compose(value, lookup, &mut unset).ok().filter(|_| unset.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values that systemd, `docker run` and Compose read, in that order.
    fn values(content: &str) -> [Option<String>; 3] {
        let text = Text::new("e".as_ref(), content);
        let joined =
            |all: Vec<Setting>| Vec::from_iter(all.into_iter().map(|it| it.value)).join("|");
        let of_compose = of_compose(&text, &Variables::default());
        [
            of_systemd(&text).ok().map(|file| joined(file.variables)),
            of_docker(&text).ok().map(joined),
            of_compose.ok().map(|all| joined(all.iter().cloned().collect())),
        ]
    }

    #[test]
    fn the_three_formats_differ() {
        for (content, expected) in [
            ("A=\"a\"\n", [Some("a"), Some("\"a\""), Some("a")]),
            ("A=a # b\n", [Some("a # b"), Some("a # b"), Some("a")]),
            ("A=a\nB=$A\n", [Some("a|$A"), Some("a|$A"), Some("a|a")]),
            ("export A=a\n", [Some(""), None, Some("a")]),
            ("A=a\\\nB=b\n", [Some("aB=b"), Some("a\\|b"), None]),
            ("A=a\\\\\nB=b\r\n", [Some("a\\|b"), Some("a\\\\|b"), None]),
            ("A=\"a\n", [None, Some("\"a"), None]),
        ] {
            assert_eq!(values(content), expected.map(|it| it.map(str::to_owned)), "{content}");
        }
    }
}
