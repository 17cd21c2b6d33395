//! Every statement of the language, each as one entry of a table.
//!
//! An entry has the statement's examples with their help texts, its syntax, and the capabilities
//! that it needs. The parser, the printer, `detsim list statements`, the suggestions in errors and
//! the grammar for editors all come from these entries. The macro `syntax!` explains the notation.
//!
//! To add a fault, add a variant to `ast::Action` and an entry to the table in `actions.rs`.

pub(crate) mod actions;
pub(crate) mod answers;
mod disks;
pub(crate) mod expectations;
pub(crate) mod flags;
mod hosts;
pub(crate) mod names;
pub(crate) mod requests;
pub(crate) mod script;

use crate::ast::{Action, Target};
use crate::error::{Problem, nearest};
use crate::lexer::TokenKind;
pub use crate::syntax::Example;
use crate::syntax::{Failure, Form, Parsed, Parser, Place};

/// The entries that begin a line.
pub(crate) fn forms() -> impl Iterator<Item = &'static Form> {
    let actions = actions::ACTION.forms;
    let requests = requests::REQUEST.forms;
    [script::STATEMENT.forms, script::REPEAT.forms, actions, requests].into_iter().flatten()
}

/// Returns the keyword and the place of the form whose keyword is next, without taking that word.
/// If the word is another tool's keyword, the error suggests the equivalent statement.
pub(crate) fn find_form(
    parser: &Parser,
    what: &str,
    forms: Vec<&Form>,
) -> Parsed<(&'static str, Place)> {
    let known = || forms.iter().filter_map(|form| Some((form.keyword?, form.place)));
    if let Some(form) = known().find(|(word, _)| parser.peek_word() == Some(word)) {
        return Ok(form);
    }
    let found = parser.peek().map(TokenKind::show).unwrap_or_default();
    let theirs = found.to_ascii_lowercase().replace('_', "-");
    let suggestion = examples()
        .find(|example| example.synonyms.contains(&theirs.as_str()))
        .filter(|example| known().any(|(word, _)| word == example.keyword()))
        .map(|example| example.text.to_owned())
        .or_else(|| nearest(&found, known().map(|(word, _)| word)));
    let help = if suggestion.is_none() { " (`detsim list statements`)" } else { "" };
    let expected = vec![format!("{what}{help}")];
    Err(Failure::At(parser.column(), Problem::Unexpected { expected, found, suggestion }))
}

/// The targets of an action that must be members, and cannot be applications.
pub fn members_of(action: &Action) -> Vec<&Target> {
    (actions::ACTION.members)(action)
}

/// The words that begin a statement. A word occurs once for each of its entries.
pub fn keywords() -> impl Iterator<Item = &'static str> {
    forms().filter_map(|form| form.keyword)
}

/// The examples of all statements.
pub fn examples() -> impl Iterator<Item = &'static Example> {
    forms().chain(expectations::EXPECT.forms).flat_map(|form| form.examples)
}
