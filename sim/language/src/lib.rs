//! The scenario language: scenarios, plans and findings are scripts in it. `scenarios/README.md`
//! documents the grammar.
//!
//! `parse` reads a script, printing gives its canonical text, and the two round-trip. `refuse_idle`
//! finds statements that can never take effect. The `run` module executes scripts.

pub mod apps;
pub mod ast;
pub mod budget;
pub mod capability;
mod error;
pub mod fault;
pub mod flags;
mod idle;
mod lexer;
mod needs;
mod parser;
mod print;
pub mod promises;
pub mod statements;
pub mod steps;
pub mod value;

pub use ast::Script;
pub use error::{Problem, SyntaxError, did_you_mean, nearest};
pub use idle::refuse_idle;
pub use needs::{Need, needs, statement_needs};
pub use parser::{CLASSES, CRASH_TRIGGER_WORDS, CRASH_TRIGGERS, USUAL, Vocabulary, parse};
