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

/// Any number of flags. They end before the first token that is not a flag.
pub const FLAGS: Custom<Vec<Flag>> =
    custom(parse_flags, |all| all.iter().map(Flag::to_string).collect());

/// The names of statements' own settings, which are never taken as flags.
const OWN_SETTINGS: [&str; 6] = ["size", "wipe", "via", "timeout", "within", "for"];

/// Only a world of real processes can choose among server binaries, set their variables, or have
/// them read a configuration file.
pub fn needs_of(given: &[Flag]) -> Option<Capability> {
    let is_for_binary = |Flag { name, .. }: &Flag| {
        [flags::SERVER, flags::CONFIG_FILE].contains(&name.as_str()) || flags::is_variable(name)
    };
    given.iter().any(is_for_binary).then_some(Capability::RealProcesses)
}

/// All names that a script may use for etcd's own flags.
fn spellings() -> impl Iterator<Item = &'static str> {
    flags::names().chain(flags::SHORT.iter().map(|(short, _)| *short))
}

/// Whether a name is no flag of etcd, but so close to one that it is probably a typo.
fn looks_misspelt(name: &str) -> bool {
    !flags::is_flag(name) && !flags::is_variable(name) && nearest(name, spellings()).is_some()
}

fn parse_flags(parser: &mut Parser) -> Parsed<Vec<Flag>> {
    let mut given: Vec<Flag> = Vec::new();
    while let Some(TokenKind::Setting { name, value, quoted }) = parser.peek() {
        let column = parser.column();
        let long = flags::long(name).to_owned();
        // A likely typo ends the flags, unless its value is quoted. Other unknown names are left
        // for the server to reject, because a patched server may have new flags.
        if OWN_SETTINGS.contains(&name.as_str()) || (!quoted && looks_misspelt(&long)) {
            break;
        }
        if given.iter().any(|flag| flag.name == long) {
            return invalid(column, format!("`{name}` is given twice"));
        }
        check_variables(parser, &value.replace(flags::OWN_NAME, ""))
            .or_else(|what| invalid(column, what))?;
        let choices = if *quoted {
            vec![value.clone()]
        } else {
            value.split('|').map(str::to_owned).collect()
        };
        // Quoted values are not validated, so that a script can test how a member rejects them.
        let values = flags::values(&long);
        if !*quoted && let Some(wrong) = choices.iter().find(|choice| !values.accepts(choice)) {
            return Err(Failure::At(column, wrong_value(name, values, wrong)));
        }
        given.push(Flag { name: long, choices });
        parser.advance();
    }
    if let Some(problem) = dashed(parser) {
        return Err(Failure::At(parser.column(), problem));
    }
    parser.note_expected("an etcd flag with its value", spellings());
    Ok(given)
}

/// If the next token is a flag with leading dashes, suggests how to write it in a script.
fn dashed(parser: &Parser) -> Option<Problem> {
    let word = parser.peek_word()?;
    // The value follows `=` or a space. A Boolean flag may have none, and then the next word is
    // another flag. Only two dashes mark that flag, because a value may be a negative number.
    let (found, value) = word.split_once('=').unwrap_or(match parser.rest().nth(1) {
        Some(TokenKind::Word(value)) if !value.starts_with("--") => (word, value),
        _ => (word, "true"),
    });
    let name = found.strip_prefix("--").or_else(|| found.strip_prefix('-'))?;
    flags::is_flag(flags::long(name)).then(|| Problem::Unexpected {
        expected: vec!["a flag without dashes".to_owned()],
        found: found.to_owned(),
        suggestion: Some(format!("{name}={value}")),
    })
}

/// The error for a flag's invalid value, with a suggested correction.
fn wrong_value(name: &str, values: flags::Values, found: &str) -> Problem {
    let words = if let flags::Values::Words(words) = values { words } else { &[] };
    Problem::Unexpected {
        expected: vec![format!("{} for `{name}=`", values.describe())],
        found: found.to_owned(),
        suggestion: nearest(found, words.iter().copied()),
    }
}

/// Prints the flag with a leading space, like every part of a statement.
impl fmt::Display for Flag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = flags::short(&self.name);
        // Without quotes, the parser would reject such a flag.
        let needs_quotes =
            |value| !flags::values(&self.name).accepts(value) || looks_misspelt(&self.name);
        match self.choices.as_slice() {
            [value] if value.contains('|') || needs_quotes(value) => {
                write!(f, " {name}={}", quoted(value))
            }
            [value] => write!(f, " {name}={}", quoted_if_needed(value)),
            choices => write!(f, " {name}={}", choices.join("|")),
        }
    }
}
