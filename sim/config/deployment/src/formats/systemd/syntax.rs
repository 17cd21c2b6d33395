//! Parses units into directives, by the rules of systemd.syntax(7), and remembers which of them were
//! read.

use std::cell::Cell;

use super::time_span::time_span;
use crate::files::Text;
use crate::formats::THIS_HOST;
use crate::{Place, Unreadable};

/// Stands for `%m`, which only the host knows.
pub const MACHINE_ID: &str = "0123456789abcdef0123456789abcdef";

/// An assignment in a unit or a drop-in.
pub struct Directive {
    pub text: Text,
    pub line: usize,
    /// This is empty before the first section.
    pub section: String,
    pub key: String,
    /// The value as it is written, with its continued lines joined.
    pub value: String,
    is_read: Cell<bool>,
}

impl Directive {
    pub fn place(&self) -> Place {
        self.text.at(self.line)
    }

    /// Interprets the value. The directive counts as understood if `read` has a result.
    pub fn parse<'a, T>(&'a self, read: impl FnOnce(&'a str) -> Option<T>) -> Option<T> {
        read(&self.value).inspect(|_| self.skip())
    }

    /// Declares that the directive needs no further attention.
    pub fn skip(&self) {
        self.is_read.set(true);
    }
}

/// A word of a directive.
pub struct Word {
    /// The word as it is written, with its quotes, escapes and specifiers.
    pub written: String,
    pub value: String,
}

/// A unit with its drop-ins.
pub struct Unit {
    /// The unit's name without `.service`, if it is known.
    pub name: Option<String>,
    pub directives: Vec<Directive>,
}

impl Unit {
    /// The directives of a section with one of these keys, which spaces separate.
    pub fn all<'a>(&'a self, section: &str, keys: &str) -> Vec<&'a Directive> {
        let is_wanted =
            |it: &&Directive| it.section == section && keys.split(' ').any(|key| key == it.key);
        self.directives.iter().filter(is_wanted).collect()
    }

    /// The directives of `[Service]` that make up a list. An empty value discards all earlier ones.
    pub fn list(&self, key: &str) -> Vec<&Directive> {
        after_reset(self.all("Service", key))
    }

    /// The last value of `[Service]` that `read` understands. systemd too ignores a malformed one.
    pub fn last<'a, T>(
        &'a self,
        keys: &str,
        read: impl Fn(&'a str) -> Option<T>,
    ) -> Option<(T, &'a Directive)> {
        let all = self.all("Service", keys).into_iter();
        Vec::from_iter(all.filter_map(|it| Some((it.parse(&read)?, it)))).pop()
    }

    /// The last directive of a key, if its value is among these.
    pub fn choice<'a>(&'a self, key: &str, known: &[&str]) -> Option<(&'a str, &'a Directive)> {
        self.last(key, |value| known.contains(&value).then_some(value))
    }

    /// The directive that turns a Boolean setting on, if it is on.
    pub fn switch(&self, key: &str) -> Option<&Directive> {
        self.last(key, boolean).and_then(|(is_on, directive)| is_on.then_some(directive))
    }

    /// The directives that nothing has read.
    pub fn leftovers(&self) -> impl Iterator<Item = &Directive> {
        self.directives.iter().filter(|directive| !directive.is_read.get())
    }

    /// Splits a value into words, and expands their specifiers. Returns `None` for an open quote, and
    /// for an escape or a specifier that is not implemented.
    pub fn words(&self, value: &str) -> Option<Vec<Word>> {
        let expand = |word: Word| Some(Word { value: self.specify(&word.value)?, ..word });
        split(value)?.into_iter().map(expand).collect()
    }

    /// Expands the specifiers, such as `%i`, in a text. Source: systemd.unit(5).
    pub fn specify(&self, text: &str) -> Option<String> {
        let mut expanded = String::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once('%') {
            let letter;
            (letter, rest) = after.split_at_checked(1)?;
            expanded.extend([before, &self.specifier(letter)?]);
        }
        Some(expanded + rest)
    }

    fn specifier(&self, letter: &str) -> Option<String> {
        let name = || self.name.as_deref();
        let prefix = || name()?.split('@').next();
        // An instance of a template is usually named after its host.
        let instance = || match name()?.split_once('@') {
            Some((_, "")) => Some(THIS_HOST),
            split => Some(split.map_or("", |(_, instance)| instance)),
        };
        let is_unescaped = |text: &&str| *text == THIS_HOST || !text.contains(['-', '\\']);
        let value = match letter {
            "%" => "%",
            "H" | "l" => THIS_HOST,
            "m" => MACHINE_ID,
            "S" => "/var/lib",
            "C" => "/var/cache",
            "L" => "/var/log",
            "E" => "/etc",
            "t" => "/run",
            "T" => "/tmp",
            "N" => name().filter(|name| !name.ends_with('@'))?,
            "n" => return Some(self.specifier("N")? + ".service"),
            "p" => prefix()?,
            "P" => prefix().filter(is_unescaped)?,
            "j" => prefix()?.rsplit('-').next()?,
            "i" => instance()?,
            "I" => instance().filter(is_unescaped)?,
            _ => return None,
        };
        Some(value.to_owned())
    }
}

/// The directives after the last empty one. The others have no effect, and count as read.
pub fn after_reset(mut all: Vec<&Directive>) -> Vec<&Directive> {
    let kept = all.split_off(all.iter().rposition(|it| it.value.is_empty()).map_or(0, |at| at + 1));
    all.into_iter().for_each(Directive::skip);
    kept
}

pub fn boolean(value: &str) -> Option<bool> {
    match &*value.to_ascii_lowercase() {
        "1" | "yes" | "y" | "true" | "t" | "on" => Some(true),
        "0" | "no" | "n" | "false" | "f" | "off" => Some(false),
        _ => None,
    }
}

/// A time span for a timer. The inner value is `None` if the timer is off, which zero also means.
pub fn timer(value: &str) -> Option<Option<std::time::Duration>> {
    if value == "infinity" {
        Some(None)
    } else {
        time_span(value).map(|it| Some(it).filter(|it| !it.is_zero()))
    }
}

/// Splits a text at the spaces outside quotes.
pub fn split(text: &str) -> Option<Vec<Word>> {
    let mut words = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let mut value = String::new();
        let mut quote = None;
        let mut letters = rest.char_indices();
        let end = loop {
            match (quote, letters.next()) {
                (None, None) => break rest.len(),
                (None, Some((at, ' ' | '\t' | '\n' | '\r'))) => break at,
                (_, None) => return None,
                (_, Some((_, '\\'))) => value.push(match letters.next()?.1 {
                    same @ ('\\' | '"' | '\'') => same,
                    's' => ' ',
                    't' => '\t',
                    'n' => '\n',
                    _ => return None,
                }),
                (None, Some((_, open @ ('"' | '\'')))) => quote = Some(open),
                (Some(open), Some((_, letter))) if letter == open => quote = None,
                (_, Some((_, letter))) => value.push(letter),
            }
        };
        words.push(Word { written: rest[..end].to_owned(), value });
        rest = rest[end..].trim_ascii_start();
    }
    Some(words)
}

/// Parses a unit or a drop-in, and appends the lines that systemd ignores to `ignored`. Fails at a
/// line that systemd refuses, or on which its releases differ.
pub fn directives(text: &Text, ignored: &mut Vec<Place>) -> Result<Vec<Directive>, Unreadable> {
    let mut all = Vec::new();
    let mut section = String::new();
    let is_continued = |line: &str| line.trim_end_matches(r"\\").ends_with('\\');
    // A comment may stand within a continued line.
    let mut lines =
        text.numbered_lines().filter(|(_, line)| !line.trim_start().starts_with(['#', ';']));
    while let Some((number, first)) = lines.next() {
        let mut whole = String::new();
        let mut current = Some((number, first));
        while let Some((number, line)) = current.take() {
            whole += line;
            if is_continued(line) {
                whole.replace_range(whole.len() - 1.., " ");
                current = lines.next();
            } else if is_continued(line.trim_end()) {
                return text
                    .at(number)
                    .refuse("remove the space after `\\`: with it, systemd ends the line here");
            }
        }
        let whole = whole.trim_ascii();
        if let Some(header) = whole.strip_prefix('[') {
            let Some(name) = header.strip_suffix(']') else {
                return text
                    .at(number)
                    .refuse("systemd refuses a section's header that does not end with `]`");
            };
            name.clone_into(&mut section);
        } else if let Some((key, value)) = whole.split_once('=').filter(|_| !whole.starts_with('-'))
        {
            all.push(Directive {
                text: text.clone(),
                line: number,
                section: section.clone(),
                key: key.trim_ascii().to_owned(),
                value: value.trim_ascii().to_owned(),
                is_read: Cell::new(key.starts_with("X-") || section.starts_with("X-")),
            });
        } else if !whole.is_empty() {
            ignored.push(text.at(number));
        }
    }
    Ok(all)
}
