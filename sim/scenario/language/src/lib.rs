//! The scenario language, in which scenarios and plans are written. `scenarios/README.md`
//! introduces it to users.
//!
//! `parse` turns text into a `Script`. Displaying a `Script` gives its canonical text, which parses
//! to the same statements. `statements` defines each statement once, for the parser, the printer
//! and the help. This crate runs nothing: `detsim-harness` executes scripts.

pub mod apps;
pub mod ast;
pub mod capability;
pub mod choices;
mod error;
pub mod fault;
pub mod flags;
mod grammar;
mod idle;
mod lexer;
pub mod limits;
mod needs;
mod parser;
pub mod performance;
mod print;
pub mod promises;
pub mod response;
mod slips;
pub mod statements;
pub mod steps;
mod syntax;
pub mod value;

pub use ast::Script;
pub use error::{Problem, SyntaxError, did_you_mean, nearest};
pub use grammar::textmate_grammar;
pub use idle::refuse_idle;
pub use needs::{Need, needs, statement_needs};
pub use parser::parse;
pub use slips::{PLACEHOLDER, refuse_slips};
pub use statements::actions::{CLASSES, CRASH_TRIGGER_WORDS, CRASH_TRIGGERS, USUAL};
pub use syntax::Vocabulary;
