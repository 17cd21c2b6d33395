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

pub use crate::syntax::Example;
use crate::syntax::Form;

/// The entries that begin a line.
pub(crate) fn forms() -> impl Iterator<Item = &'static Form> {
    let (actions, requests) = (actions::ACTION.forms, requests::REQUEST.forms);
    [script::STATEMENT.forms, script::REPEAT.forms, actions, requests].into_iter().flatten()
}

/// The words that begin a statement. A word occurs once for each of its entries.
pub fn keywords() -> impl Iterator<Item = &'static str> {
    forms().filter_map(|form| form.keyword)
}

/// The examples of all statements.
pub fn examples() -> impl Iterator<Item = &'static Example> {
    forms().chain(expectations::EXPECT.forms).flat_map(|form| form.examples)
}
