//! A reader for the EDN that histories use, and for what else Clojure prints into them. Tags are
//! dropped, so a record reads as a map.

use std::fmt;

use serde_json::Value;

use super::Wrong;

/// An EDN value.
#[derive(Clone, Debug, PartialEq)]
pub enum Edn {
    /// `nil`.
    Nil,
    /// `true`, `false`.
    Bool(bool),
    /// `42`, `42N`.
    Integer(i64),
    /// `"text"`.
    Text(String),
    /// `:keyword`, without its colon.
    Keyword(String),
    /// Anything else that is one word: symbols, floats, ratios, characters.
    Word(String),
    /// `[...]` and `(...)`.
    List(Vec<Edn>),
    /// `#{...}`, in the order written.
    Set(Vec<Edn>),
    /// `{...}`, in the order written.
    Map(Vec<(Edn, Edn)>),
}

impl Edn {
    /// The value of a keyword in a map.
    pub fn get(&self, keyword: &str) -> Option<&Edn> {
        let Edn::Map(entries) = self else { return None };
        let is_wanted = |key: &Edn| matches!(key, Edn::Keyword(name) if name == keyword);
        entries.iter().find(|(key, _)| is_wanted(key)).map(|(_, value)| value)
    }

    /// The name of a keyword, or the string that represents it in JSON.
    pub fn name(&self) -> Option<&str> {
        match self {
            Edn::Keyword(name) | Edn::Text(name) => Some(name),
            _ => None,
        }
    }

    /// Whether this is a list, a set or a map.
    pub fn is_collection(&self) -> bool {
        matches!(self, Edn::List(_) | Edn::Set(_) | Edn::Map(_))
    }

    /// Whether this is the value of an unset field: nil, false, zero or something empty.
    pub fn is_default(&self) -> bool {
        match self {
            Edn::Nil | Edn::Bool(false) | Edn::Integer(0) => true,
            Edn::Text(text) => text.is_empty(),
            Edn::List(items) | Edn::Set(items) => items.is_empty(),
            Edn::Map(entries) => entries.is_empty(),
            _ => false,
        }
    }

    /// The value of an integer.
    pub fn integer(&self) -> Option<i64> {
        match self {
            Edn::Integer(number) => Some(*number),
            _ => None,
        }
    }

    /// The items of a list.
    pub fn list(&self) -> Option<&[Edn]> {
        match self {
            Edn::List(items) => Some(items),
            _ => None,
        }
    }
}

impl From<&Value> for Edn {
    /// Converts JSON, whose field names become keywords.
    fn from(value: &Value) -> Edn {
        let entry = |(name, value): (&String, &Value)| (Edn::Keyword(name.clone()), value.into());
        match value {
            Value::Null => Edn::Nil,
            Value::Bool(is) => Edn::Bool(*is),
            Value::Number(number) => atom(&number.to_string()),
            Value::String(text) => Edn::Text(text.clone()),
            Value::Array(items) => Edn::List(items.iter().map(Edn::from).collect()),
            Value::Object(fields) => Edn::Map(fields.iter().map(entry).collect()),
        }
    }
}

/// Equal values print identically, because sets and maps are sorted. So values can be compared by
/// their texts.
impl fmt::Display for Edn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Edn::Nil => f.write_str("nil"),
            Edn::Bool(is) => write!(f, "{is}"),
            Edn::Integer(number) => write!(f, "{number}"),
            Edn::Text(text) => write!(f, "{text:?}"),
            Edn::Keyword(name) => write!(f, ":{name}"),
            Edn::Word(word) => f.write_str(word),
            Edn::List(items) => {
                write!(f, "[{}]", Vec::from_iter(items.iter().map(Edn::to_string)).join(" "))
            }
            Edn::Set(items) => write!(f, "#{{{}}}", sorted(items.iter().map(Edn::to_string), " ")),
            Edn::Map(entries) => {
                let entries = entries.iter().map(|(key, value)| format!("{key} {value}"));
                write!(f, "{{{}}}", sorted(entries, ", "))
            }
        }
    }
}

/// Joins texts, shorter ones first, which puts natural numbers in order.
fn sorted(texts: impl Iterator<Item = String>, separator: &str) -> String {
    let mut texts: Vec<String> = texts.collect();
    texts.sort_unstable_by(|a, b| (a.len(), a).cmp(&(b.len(), b)));
    texts.join(separator)
}

/// How deep values may be nested: far beyond any history, and well within the stack.
const DEPTH_MAX: usize = 100;

/// Reads values one after another.
pub struct Reader<'a> {
    text: &'a str,
    at: usize,
    line: usize,
    /// The closing delimiter of the top-level list, if the items are in one.
    closing: Option<char>,
}

impl<'a> Reader<'a> {
    /// A reader at the start of `text`.
    pub fn new(text: &'a str) -> Reader<'a> {
        Reader { text, at: 0, line: 1, closing: None }
    }

    /// The next item and its first line; `None` at the end. Items may be at the top level or in one
    /// enclosing list. The loop steps over that list's brackets, so that each item gets its own
    /// line number.
    pub(super) fn next_item(&mut self) -> Result<Option<(usize, Edn)>, Wrong> {
        loop {
            self.skip(0)?;
            self.closing = match (self.peek(), self.closing) {
                (Some('['), None) => Some(']'),
                (Some('('), None) => Some(')'),
                (Some(next), Some(closing)) if next == closing => None,
                (None, Some(_)) => return self.fail("expected a value, found the end"),
                _ => return self.next_value(),
            };
            self.take();
        }
    }

    /// The next value and the line on which it begins; `None` at the end.
    pub(super) fn next_value(&mut self) -> Result<Option<(usize, Edn)>, Wrong> {
        self.skip(0)?;
        let line = self.line;
        match self.peek() {
            None => Ok(None),
            Some(_) => self.value(0).map(|value| Some((line, value))),
        }
    }

    fn peek(&self) -> Option<char> {
        self.text[self.at..].chars().next()
    }

    fn take(&mut self) -> Option<char> {
        let next = self.peek()?;
        self.at += next.len_utf8();
        self.line += usize::from(next == '\n');
        Some(next)
    }

    fn fail<T>(&self, what: impl Into<String>) -> Result<T, Wrong> {
        Err(Wrong { line: self.line, what: what.into() })
    }

    /// Skips blanks, commas, comments and discarded values.
    fn skip(&mut self, depth: usize) -> Result<(), Wrong> {
        loop {
            match self.peek() {
                Some(next) if next.is_whitespace() || next == ',' => {
                    self.take();
                }
                Some(';') => while self.take().is_some_and(|next| next != '\n') {},
                Some('#') if self.text[self.at..].starts_with("#_") => {
                    self.at += 2;
                    self.value(depth + 1)?;
                }
                _ => return Ok(()),
            }
        }
    }

    fn value(&mut self, depth: usize) -> Result<Edn, Wrong> {
        if depth > DEPTH_MAX {
            return self.fail(format!("values are nested deeper than {DEPTH_MAX}"));
        }
        self.skip(depth)?;
        match self.peek() {
            None => self.fail("expected a value, found the end"),
            Some('"') => self.string(),
            Some('[') => self.items(']', depth).map(Edn::List),
            Some('(') => self.items(')', depth).map(Edn::List),
            Some('{') => self.map(depth),
            Some('#') => {
                self.take();
                match self.peek() {
                    Some('{') => self.items('}', depth).map(Edn::Set),
                    // A regular expression is read as a string. `##Inf` and `#'var` are read as
                    // words.
                    Some('"') => self.string(),
                    Some('#' | '\'') => Ok(Edn::Word(format!("#{}", self.word()))),
                    // This is a tag, which is dropped.
                    _ => {
                        self.word();
                        self.value(depth + 1)
                    }
                }
            }
            Some(closing @ (']' | ')' | '}')) => {
                self.fail(format!("expected a value, found `{closing}`"))
            }
            Some('\\') => {
                self.take();
                Ok(Edn::Word(format!("\\{}", self.word())))
            }
            Some(_) => Ok(atom(self.word())),
        }
    }

    /// Reads a collection, from its opening delimiter to `closing`.
    fn items(&mut self, closing: char, depth: usize) -> Result<Vec<Edn>, Wrong> {
        self.take();
        let mut items = Vec::new();
        loop {
            self.skip(depth)?;
            if self.peek() == Some(closing) {
                self.take();
                return Ok(items);
            }
            items.push(self.value(depth + 1)?);
        }
    }

    fn map(&mut self, depth: usize) -> Result<Edn, Wrong> {
        let items = self.items('}', depth)?;
        if items.len() % 2 != 0 {
            return self.fail("a map has a key without a value");
        }
        let mut items = items.into_iter();
        let entries = std::iter::from_fn(|| items.next().zip(items.next()));
        Ok(Edn::Map(entries.collect()))
    }

    fn string(&mut self) -> Result<Edn, Wrong> {
        self.take();
        let mut text = String::new();
        loop {
            let rest = &self.text[self.at..];
            let plain = rest.find(['"', '\\']).unwrap_or(rest.len());
            text.push_str(&rest[..plain]);
            self.line += rest[..plain].matches('\n').count();
            self.at += plain;
            let escaped = match self.take() {
                None => return self.fail("unterminated string"),
                Some('"') => return Ok(Edn::Text(text)),
                Some(_) => self.take(),
            };
            text.push(match escaped {
                Some('n') => '\n',
                Some('t') => '\t',
                Some('r') => '\r',
                Some('b') => '\u{8}',
                Some('f') => '\u{c}',
                // An escape that is no character, such as an unpaired surrogate, loses only its
                // backslash.
                Some('u') => self.code_point().unwrap_or('u'),
                Some(other) => other,
                None => return self.fail("unterminated string"),
            });
        }
    }

    /// Reads the character of a `\u` escape, whose four hexadecimal digits are a UTF-16 code unit.
    /// A surrogate pair takes two escapes. Reads nothing if the digits encode no character.
    fn code_point(&mut self) -> Option<char> {
        let (first, after_first) = code_unit(&self.text[self.at..])?;
        let (coded, rest) = match char::from_u32(first.into()) {
            Some(coded) => (coded, after_first),
            None => {
                let (second, after_second) = code_unit(after_first.strip_prefix("\\u")?)?;
                (char::decode_utf16([first, second]).next()?.ok()?, after_second)
            }
        };
        self.at = self.text.len() - rest.len();
        Some(coded)
    }

    /// Reads up to the next delimiter, but at least one character.
    fn word(&mut self) -> &'a str {
        let start = self.at;
        self.take();
        let is_delimiter = |next: char| next.is_whitespace() || "[](){},\";".contains(next);
        while self.peek().is_some_and(|next| !is_delimiter(next)) {
            self.take();
        }
        &self.text[start..self.at]
    }
}

/// Splits four hexadecimal digits off a text, and returns their value and the rest.
fn code_unit(text: &str) -> Option<(u16, &str)> {
    let (digits, rest) = text.split_at_checked(4)?;
    Some((u16::from_str_radix(digits, 16).ok()?, rest))
}

/// Interprets a word as nil, a Boolean, a keyword or an integer, if it is one. Clojure prints a
/// big integer with the suffix `N`. An integer that does not fit into 64 bits stays a word.
fn atom(word: &str) -> Edn {
    match word {
        "nil" => Edn::Nil,
        "true" => Edn::Bool(true),
        "false" => Edn::Bool(false),
        word => match word.strip_prefix(':') {
            Some(name) => Edn::Keyword(name.to_owned()),
            None => match word.trim_end_matches('N').parse() {
                Ok(number) => Edn::Integer(number),
                Err(_) => Edn::Word(word.to_owned()),
            },
        },
    }
}
