//! Parses `repeat N`, its `end`, and the statements between them that mention `${round}`.

use super::super::ast::{Repeat, Statement};
use super::super::error::Problem;
use super::cursor::{Cursor, Parsed};
use super::{Scope, number, tokens};

/// Stands for the number of the innermost `repeat`'s round, from 1.
pub(super) const ROUND: &str = "${round}";
/// How often a line may be executed. A plan has a line for each time.
const ROUNDS_MAX: u64 = 10_000;

/// A `repeat` whose `end` has not been read.
pub(super) struct OpenRepeat {
    /// The number of its line.
    pub line: u32,
    rounds: u64,
    /// How many statements precede it.
    statements: usize,
}

impl Scope {
    /// Parses `repeat N` or `end`, if the line is one of them.
    pub(super) fn repeat(&mut self, line: u32, cursor: &mut Cursor) -> Parsed<Option<Repeat>> {
        let column = cursor.column();
        let invalid = |what: &str| Err((column, Problem::Invalid(what.to_owned())));
        match cursor.peek_word() {
            Some("repeat") => {
                cursor.advance();
                let outer: u64 = self.repeats.iter().map(|it| it.rounds).product();
                let given = number(cursor);
                let rounds = given.clone().ok().filter(|it| (1..=ROUNDS_MAX / outer).contains(it));
                // Open it even if it is invalid, so that its `end` is no further error.
                let statements = self.statements;
                self.repeats.push(OpenRepeat { line, rounds: rounds.unwrap_or(1), statements });
                given?;
                match rounds {
                    Some(rounds) => Ok(Some(Repeat::Begin(rounds))),
                    None => invalid(&format!(
                        "`repeat` takes 1 to {ROUNDS_MAX} rounds, those of outer ones included"
                    )),
                }
            }
            Some("end") => {
                cursor.advance();
                match self.repeats.pop() {
                    None => invalid("`end` has no `repeat N` above it"),
                    Some(open) if open.statements == self.statements => {
                        invalid(&format!("the `repeat` in line {} repeats nothing", open.line))
                    }
                    Some(_) => Ok(Some(Repeat::End)),
                }
            }
            _ => Ok(None),
        }
    }

    /// Parses a statement that mentions `${round}` at the byte `at`, once for each round.
    pub(super) fn rounds(&mut self, text: &str, at: usize) -> Parsed<Vec<Statement>> {
        let Some(rounds) = self.repeats.last().map(|open| open.rounds) else {
            let what = format!("`{ROUND}` has a value only between `repeat N` and `end`");
            return Err((text[..at].chars().count() as u32 + 1, Problem::Invalid(what)));
        };
        let of_round = |round: u64| {
            let (mut cursor, _) = tokens(&text.replace(ROUND, &round.to_string()))?;
            let statement = self.statement(&mut cursor)?;
            cursor.end().map(|()| statement)
        };
        (1..=rounds).map(of_round).collect()
    }
}
