//! The syntaxes of single values: numbers, durations, text, switches and words from a list.

use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use super::{Failure, Opt, Parsed, Parser, Set, Syntax};
use crate::lexer::TokenKind;
use crate::value::{self, Parameter, Settings, ValueType, quoted, quoted_if_needed};

/// A value of one token: its description for error messages, its parser and its printer.
pub(crate) struct Word<T>(pub &'static str, pub fn(&str) -> Option<T>, pub fn(&T) -> String);

impl<T> Syntax for Word<T> {
    type Value = T;

    fn parse(&self, parser: &mut Parser) -> Parsed<T> {
        let Word(description, read, _) = self;
        if let Some(TokenKind::Word(text) | TokenKind::Quoted(text)) = parser.peek()
            && let Some(value) = read(text)
        {
            parser.advance();
            return Ok(value);
        }
        parser.note_expected(description, []);
        Err(Failure::Mismatch)
    }

    fn print(&self, value: &T) -> String {
        format!(" {}", self.2(value))
    }
}

pub(crate) const DURATION: Word<Duration> =
    Word("a duration like `1.5s`", value::duration, |duration| value::show_duration(*duration));
pub(crate) const SIZE: Word<u64> =
    Word("a size like `64KB`", value::size, |bytes| value::show_size(*bytes));
pub(crate) const PERCENT: Word<u32> =
    Word("a percentage like `2.5%`", value::percent, |share| value::show_percent(*share));
pub(crate) const NUMBER: Word<u64> = natural();
pub(crate) const INTEGER: Word<i64> = plain("a whole number");
pub(crate) const POSITIVE: Word<u32> = Word(
    "a number from 1 to 4294967295",
    |text| text.parse().ok().filter(|number| *number > 0),
    u32::to_string,
);
/// Accepts every token, and keeps its text.
const ANY_TEXT: fn(&str) -> Option<String> = |text| Some(text.to_owned());
/// The text of a setting. The printer adds quotes only where they are needed.
pub(crate) const TEXT: Word<String> = Word("a value", ANY_TEXT, |text| quoted_if_needed(text));
/// Text that is always printed in quotes.
pub(crate) const QUOTED: Word<String> = Word("a value", ANY_TEXT, |text| quoted(text));
pub(crate) const WITHIN: Opt<Set<Word<Duration>>> = Opt(Set("within", DURATION));

/// A value that is written as Rust parses and displays it.
pub(crate) const fn plain<T: FromStr + Display>(what: &'static str) -> Word<T> {
    Word(what, |text| text.parse().ok(), T::to_string)
}

/// A whole number without a sign.
pub(crate) const fn natural<T: TryFrom<u64> + Display>() -> Word<T> {
    Word("a whole number like `16`", |text| value::digits(text)?.try_into().ok(), T::to_string)
}

/// Text outside a setting. The printer also quotes text that would look like a setting.
pub(crate) const fn free(what: &'static str) -> Word<String> {
    Word(what, ANY_TEXT, |text| show_free(text))
}

/// Prints the text of a [`free`] value.
pub(crate) fn show_free(text: &str) -> String {
    if text.contains('=') { quoted(text) } else { quoted_if_needed(text) }
}

/// One word of a list: a description for error messages, and each word with its value.
pub(crate) struct OneOf<T: 'static>(pub &'static str, pub &'static [(&'static str, T)]);

impl<T: Clone + PartialEq> Syntax for OneOf<T> {
    type Value = T;

    fn parse(&self, parser: &mut Parser) -> Parsed<T> {
        let (_, value) = &self.1[parser.one_of(self.0, &self.words())?];
        Ok(value.clone())
    }

    fn print(&self, value: &T) -> String {
        format!(" {}", value::word_for(self.1, value))
    }

    fn words(&self) -> Vec<&'static str> {
        self.1.iter().map(|(word, _)| *word).collect()
    }
}

/// An optional word, anywhere among a statement's settings.
pub(crate) struct Switch(pub &'static str);

impl Syntax for Switch {
    type Value = bool;

    fn parse(&self, parser: &mut Parser) -> Parsed<bool> {
        parser.take_switch(self.0)
    }

    fn print(&self, is_on: &bool) -> String {
        if *is_on { format!(" {}", self.0) } else { String::new() }
    }

    fn words(&self) -> Vec<&'static str> {
        vec![self.0]
    }
}

/// Any of these parameters, kept in the order in which the script gives them.
impl Syntax for &[Parameter] {
    type Value = Settings;

    fn parse(&self, parser: &mut Parser) -> Parsed<Settings> {
        parser.settings(self)
    }

    fn print(&self, settings: &Settings) -> String {
        settings.to_string()
    }

    fn words(&self) -> Vec<&'static str> {
        let words = self.iter().flat_map(|parameter| match parameter.kind {
            ValueType::Switch => vec![parameter.name],
            ValueType::Words(words) => words.to_vec(),
            _ => Vec::new(),
        });
        words.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_and_parameters_describe_a_type_alike() {
        assert_eq!(DURATION.0, ValueType::Duration.describe());
        assert_eq!(SIZE.0, ValueType::Size.describe());
        assert_eq!(PERCENT.0, ValueType::Percent.describe());
        assert_eq!(NUMBER.0, ValueType::Count.describe());
        assert_eq!(TEXT.0, ValueType::Text.describe());
    }
}
