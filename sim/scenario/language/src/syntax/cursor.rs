//! Reads the tokens of one line. Each attempt that does not match leaves a hint. An error message
//! uses the hints to say what was expected, and to suggest a correction.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::mem::replace;
use std::ops::RangeInclusive;

use super::Parser;
use crate::error::{Problem, did_you_mean, either, nearest};
use crate::lexer::{Token, TokenKind};
use crate::syntax::{Parse, Syntax};
use crate::value::{Parameter, Settings, Value, ValueType};

/// Why a part of a line cannot be parsed.
#[derive(Clone, Debug)]
pub(crate) enum Failure {
    /// The next token does not fit. The hints say what would.
    Mismatch,
    /// Any other problem, with its column.
    At(u32, Problem),
}

/// The result of parsing a part of a line.
pub(crate) type Parsed<T> = Result<T, Failure>;

/// Fails with a message about the token in this column.
pub(crate) fn invalid<T>(column: u32, what: impl Into<String>) -> Parsed<T> {
    Err(Failure::At(column, Problem::Invalid(what.into())))
}

/// Something that the parser would have accepted.
enum Hint {
    Word(&'static str),
    Setting(&'static str),
    /// A description, and the words that it covers.
    Described(String, Vec<String>),
}

/// The unread part of a line.
#[derive(Default)]
pub(super) struct Cursor {
    rest: VecDeque<Token>,
    /// The column of the first semicolon.
    semicolon: Option<u32>,
    /// The column after the last token.
    pub end: u32,
    /// Each hint, with the columns to which it applies.
    hints: Vec<(RangeInclusive<u32>, Hint)>,
}

impl Cursor {
    pub fn new(tokens: Vec<Token>, end: u32) -> Cursor {
        let semicolon = tokens.iter().find(|token| token.kind == TokenKind::Semicolon);
        let semicolon = semicolon.map(|token| token.column);
        Cursor { rest: tokens.into(), semicolon, end, hints: Vec::new() }
    }
}

impl Parser {
    /// The column of the next token.
    pub fn column(&self) -> u32 {
        self.cursor.rest.front().map_or(self.cursor.end, |token| token.column)
    }

    /// The unread tokens.
    pub fn rest(&self) -> impl Iterator<Item = &TokenKind> {
        self.cursor.rest.iter().map(|token| &token.kind)
    }

    /// The next token.
    pub fn peek(&self) -> Option<&TokenKind> {
        self.rest().next()
    }

    /// The next token, if it is a word without quotes.
    pub fn peek_word(&self) -> Option<&str> {
        if let Some(TokenKind::Word(word)) = self.peek() { Some(word) } else { None }
    }

    /// Drops the next token, if there is one.
    pub fn advance(&mut self) {
        self.cursor.rest.pop_front();
    }

    /// Leaves a hint for the next token, and for `more` tokens after it.
    fn leave_hint(&mut self, more: usize, hint: Hint) {
        let last = self.cursor.rest.get(more).map_or(self.cursor.end, |token| token.column);
        self.cursor.hints.push((self.column()..=last, hint));
    }

    /// Records what would have been valid here, for the error message. `words` are the candidates
    /// for a suggestion.
    pub fn note_expected<'w>(&mut self, what: &str, words: impl IntoIterator<Item = &'w str>) {
        let words = words.into_iter().map(str::to_owned).collect();
        self.leave_hint(0, Hint::Described(what.to_owned(), words));
    }

    /// Descriptions of what would have been valid here, and the valid words.
    fn expected(&self) -> (Vec<String>, Vec<&str>) {
        let mut expected = Vec::new();
        let mut valid = Vec::new();
        for (columns, hint) in &self.cursor.hints {
            if !columns.contains(&self.column()) {
                continue;
            }
            let (what, words) = match hint {
                Hint::Word(word) => (format!("`{word}`"), vec![*word]),
                Hint::Setting(name) => (format!("`{name}=`"), vec![*name]),
                Hint::Described(what, all) => {
                    (what.clone(), all.iter().map(|word| &**word).collect())
                }
            };
            valid.extend(words);
            if !expected.contains(&what) {
                expected.push(what);
            }
        }
        (expected, valid)
    }

    /// The column and the reason of the failure that has just ended the parsing of a line.
    pub fn explain(&self, failure: Failure) -> (u32, Problem) {
        if let Failure::At(column, problem) = failure {
            return (column, problem);
        }
        let (expected, valid) = self.expected();
        let found = self.peek().map(TokenKind::show).unwrap_or_default();
        // In a setting, only the name can be a misspelt word.
        let word = found.split('=').next().filter(|word| !word.is_empty());
        let suggestion = word.and_then(|word| nearest(word, valid));
        (self.column(), Problem::Unexpected { expected, found, suggestion })
    }

    /// Takes this word if it is next.
    pub fn takes(&mut self, word: &'static str) -> bool {
        let is_next = self.peek_word() == Some(word);
        if is_next {
            self.advance();
        } else {
            self.leave_hint(0, Hint::Word(word));
        }
        is_next
    }

    /// Takes this word, which must be next.
    pub fn must_take(&mut self, word: &'static str) -> Parsed<()> {
        if self.takes(word) { Ok(()) } else { Err(Failure::Mismatch) }
    }

    /// Takes one of these words, and returns its index.
    pub fn one_of(&mut self, what: &str, words: &[impl AsRef<str>]) -> Parsed<usize> {
        let words: Vec<&str> = words.iter().map(AsRef::as_ref).collect();
        let found = words.iter().position(|word| self.peek_word() == Some(word));
        match found {
            Some(_) => self.advance(),
            None => self.note_expected(&format!("{what} ({})", words.join(", ")), words),
        }
        found.ok_or(Failure::Mismatch)
    }

    /// Takes one of these words, and returns it.
    pub fn word_of(&mut self, what: &str, words: &[impl AsRef<str>]) -> Parsed<String> {
        Ok(words[self.one_of(what, words)?].as_ref().to_owned())
    }

    /// Parses a part if it is there. A part that begins but is incomplete is an error.
    pub fn optional<T>(&mut self, part: &dyn Syntax<Value = T>) -> Parsed<Option<T>> {
        let unread = self.cursor.rest.len();
        match part.parse(self) {
            Err(Failure::Mismatch) if self.cursor.rest.len() == unread => Ok(None),
            parsed => parsed.map(Some),
        }
    }

    /// Tries every alternative, and keeps the one that reads the most tokens, even if it fails.
    /// In a tie, a success is preferred to a specific error, and that to a mismatch. Among
    /// equals, the first one wins.
    ///
    /// Only the tokens are restored between alternatives. A name that an alternative declares stays
    /// declared.
    pub fn longest<T>(&mut self, alternatives: &[Parse<T>]) -> Parsed<T> {
        let rank = |parsed: &Parsed<T>| (parsed.is_ok(), matches!(parsed, Err(Failure::At(..))));
        let start = self.cursor.rest.clone();
        let first_hint = self.cursor.hints.len();
        let mut best = Err(Failure::Mismatch);
        let mut best_rest = start.clone();
        for parse in alternatives {
            let own_hints = self.cursor.hints.len();
            let parsed = parse(self);
            // `Greater` means that this alternative has read more tokens than the best so far.
            let progress = best_rest.len().cmp(&self.cursor.rest.len());
            // Only the hints of the alternatives that got furthest can explain a failure.
            match progress {
                Ordering::Less => self.cursor.hints.truncate(own_hints),
                Ordering::Equal => {}
                Ordering::Greater => drop(self.cursor.hints.drain(first_hint..own_hints)),
            }
            if progress.then(rank(&parsed).cmp(&rank(&best))).is_gt() {
                best = parsed;
                best_rest = replace(&mut self.cursor.rest, start.clone());
            } else if self.cursor.rest.len() < start.len() {
                // Most alternatives read nothing, and then the tokens need not be copied back.
                self.cursor.rest.clone_from(&start);
            }
        }
        self.cursor.rest = best_rest;
        best
    }

    /// How many of the next tokens may be settings of the current statement, or of the current
    /// request in a transaction. After `;` the order matters, so only the next token counts.
    pub fn settings_len(&self) -> usize {
        if self.cursor.semicolon.is_some_and(|column| column < self.column()) {
            return 1;
        }
        // In a transaction, these words end a request, and later settings belong to the next one.
        let continues_request = |token: &&TokenKind| match token {
            TokenKind::Word(word) => !["and", "else", ")"].contains(&word.as_str()),
            other => **other != TokenKind::Semicolon,
        };
        self.rest().take_while(continues_request).count()
    }

    /// Takes the setting with this name from among the next `len` tokens. Fails if it is missing
    /// or given twice.
    pub fn take_setting(&mut self, wanted: &'static str, len: usize) -> Parsed<Token> {
        let is_wanted =
            |token: &TokenKind| matches!(token, TokenKind::Setting { name, .. } if name == wanted);
        self.take_among(wanted, len, Hint::Setting, &is_wanted)?.ok_or(Failure::Mismatch)
    }

    /// Takes this word from among the settings, and returns whether it was there. Fails if it is
    /// given twice.
    pub fn take_switch(&mut self, name: &'static str) -> Parsed<bool> {
        let is_wanted = |token: &TokenKind| matches!(token, TokenKind::Word(word) if word == name);
        Ok(self.take_among(name, self.settings_len(), Hint::Word, &is_wanted)?.is_some())
    }

    /// Removes the wanted token from among the next `len`, or leaves a hint if there is none. Fails
    /// if there are two.
    fn take_among(
        &mut self,
        name: &'static str,
        len: usize,
        hint: fn(&'static str) -> Hint,
        is_wanted: &dyn Fn(&TokenKind) -> bool,
    ) -> Parsed<Option<Token>> {
        let Some(index) = self.rest().take(len).position(is_wanted) else {
            self.leave_hint(len.saturating_sub(1), hint(name));
            return Ok(None);
        };
        let token = self.cursor.rest.remove(index);
        match self.cursor.rest.iter().take(len - 1).find(|token| is_wanted(&token.kind)) {
            Some(again) => invalid(again.column, format!("`{name}` is given twice")),
            None => Ok(token),
        }
    }

    /// Parses the value of a setting, as if it were a line of one word. Panics if the token is not
    /// a setting.
    pub fn value_of<T>(&mut self, setting: Token, syntax: &dyn Syntax<Value = T>) -> Parsed<T> {
        let Token { column, kind: TokenKind::Setting { name, value, .. } } = setting else {
            unreachable!("the token comes from `take_setting`")
        };
        let word = Token { column, kind: TokenKind::Word(value.clone()) };
        let line = replace(&mut self.cursor, Cursor::new(vec![word], column));
        let mut parsed = syntax.parse(self);
        if let Err(Failure::Mismatch) = parsed {
            let (expected, valid) = self.expected();
            parsed = wrong_value(column, &name, &value, &either(&expected), &valid);
        }
        self.cursor = line;
        parsed
    }

    /// Takes all following settings and switches that are in `parameters`. Fails if one is given
    /// twice or has an invalid value, or if another setting follows them.
    pub fn settings(&mut self, parameters: &[Parameter]) -> Parsed<Settings> {
        let mut settings = Settings::default();
        while let Some((Parameter { name, kind, .. }, text)) = self.peek_parameter(parameters) {
            let column = self.column();
            self.advance();
            if settings.has(name) {
                return invalid(column, format!("`{name}` is given twice"));
            }
            let value =
                if kind == ValueType::Switch { Some(Value::Switch) } else { kind.read(&text) };
            let Some(value) = value else {
                let valid = if let ValueType::Words(words) = kind { words } else { &[] };
                return wrong_value(column, name, &text, &kind.describe(), valid);
            };
            settings.0.push((name.to_owned(), value));
        }
        for parameter in parameters {
            let hint = if parameter.kind == ValueType::Switch { Hint::Word } else { Hint::Setting };
            self.leave_hint(0, hint(parameter.name));
        }
        match self.peek() {
            Some(TokenKind::Setting { .. }) => Err(Failure::Mismatch),
            _ => Ok(settings),
        }
    }

    /// The parameter that the next token sets, and the text of its value.
    fn peek_parameter(&self, parameters: &[Parameter]) -> Option<(Parameter, String)> {
        let (name, value) = match self.peek()? {
            TokenKind::Setting { name, value, .. } => (name, Some(value)),
            TokenKind::Word(word) => (word, None),
            _ => return None,
        };
        let mut named = parameters.iter().filter(|parameter| parameter.name == name);
        let parameter =
            named.find(|parameter| (parameter.kind == ValueType::Switch) == value.is_none())?;
        Some((*parameter, value.cloned().unwrap_or_default()))
    }

    /// Requires the end of the line.
    pub fn expect_end(&self) -> Parsed<()> {
        if self.peek().is_none() { Ok(()) } else { Err(Failure::Mismatch) }
    }
}

/// Rejects the value of a setting. For a list, it suggests a correction of the first wrong word.
fn wrong_value<T>(
    column: u32,
    name: &str,
    found: &str,
    expected: &str,
    valid: &[&str],
) -> Parsed<T> {
    let wrong = found.split(',').find(|word| !valid.contains(word)).unwrap_or_default();
    let suggestion = did_you_mean(wrong, valid.iter().copied());
    invalid(column, format!("`{name}=` expects {expected}, found `{found}`{suggestion}"))
}
