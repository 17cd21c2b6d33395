//! The syntax of etcd's flags in a script: `snapshot-count=50`, or `snapshot-count=50|100` to let
//! the seed choose. `crate::flags` lists the flags and their valid values.

use std::fmt;

use super::names::check_variables;
use crate::ast::Flag;
use crate::capability::Capability;
use crate::error::{Problem, nearest};
use crate::flags;
use crate::lexer::TokenKind;
use crate::syntax::*;
use crate::value::{quoted, quoted_if_needed};

/// Any number of flags, up to the end of the line.
pub const FLAGS: Custom<Vec<Flag>> = custom(parse, |all| all.iter().map(Flag::to_string).collect());

/// Only a world of real processes can choose among server binaries, or set their variables.
pub fn needs_of(given: &[Flag]) -> Option<Capability> {
    let is_for_binary = |flag: &Flag| flag.name == flags::SERVER || flags::is_variable(&flag.name);
    given.iter().any(is_for_binary).then_some(Capability::RealProcesses)
}

fn parse(parser: &mut Parser) -> Parsed<Vec<Flag>> {
    let mut given: Vec<Flag> = Vec::new();
    while let Some(TokenKind::Setting { name, value, quoted }) = parser.peek() {
        let (column, long) = (parser.column(), flags::long(name).to_owned());
        if !flags::is_flag(&long) && !flags::is_variable(name) {
            break;
        }
        // The runner and the checkers know a member's settings only from its flags.
        if let Some(flag) = flags::set_by(name) {
            return invalid(column, format!("`{name}` sets a flag: write it as `{flag}={value}`"));
        }
        if given.iter().any(|flag| flag.name == long) {
            return invalid(column, format!("`{name}` is given twice"));
        }
        check_variables(parser, &value.replace(flags::OWN_NAME, ""))
            .or_else(|what| invalid(column, what))?;
        let choices = match quoted {
            true => vec![value.clone()],
            false => value.split('|').map(str::to_owned).collect(),
        };
        // Quoted values are not validated, so that a script can test how a member rejects them.
        let wrong = choices.iter().find(|choice| !flags::values(&long).hold(choice));
        if let (Some(wrong), false) = (wrong, *quoted) {
            return Err(Failure::At(column, wrong_value(name, &long, wrong)));
        }
        given.push(Flag { name: long, choices });
        parser.advance();
    }
    if let Some(problem) = dashed(parser) {
        return Err(Failure::At(parser.column(), problem));
    }
    let short = flags::SHORT.iter().map(|(short, _)| *short);
    parser.would_take("an etcd flag with its value", flags::names().chain(short));
    Ok(given)
}

/// If the next token is a flag with leading dashes, suggests how to write it in a script.
fn dashed(parser: &Parser) -> Option<Problem> {
    let word = parser.peek_word()?;
    let (found, value) = word.split_once('=').unwrap_or(match parser.rest().nth(1) {
        Some(TokenKind::Word(value)) => (word, value),
        _ => (word, "true"),
    });
    let name = found.strip_prefix("--").or_else(|| found.strip_prefix('-'))?;
    flags::is_flag(flags::long(name)).then(|| Problem::Unexpected {
        expected: vec!["a flag without dashes".to_owned()],
        found: found.to_owned(),
        suggestion: Some(format!("{name}={value}")),
    })
}

/// What is wrong with a flag's value, and what was probably meant.
fn wrong_value(name: &str, long: &str, found: &str) -> Problem {
    let values = flags::values(long);
    let words = if let flags::Values::Words(words) = values { words } else { &[] };
    Problem::Unexpected {
        expected: vec![format!("{} for `{name}=`", values.describe())],
        found: found.to_owned(),
        suggestion: nearest(found, words.iter().copied()),
    }
}

impl fmt::Display for Flag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = flags::short(&self.name);
        match self.choices.as_slice() {
            [value] if value.contains('|') || !flags::values(&self.name).hold(value) => {
                write!(f, " {name}={}", quoted(value))
            }
            [value] => write!(f, " {name}={}", quoted_if_needed(value)),
            choices => write!(f, " {name}={}", choices.join("|")),
        }
    }
}
