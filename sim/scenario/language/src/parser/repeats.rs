//! Parses `repeat N`, its `end`, and the statements between them that mention `${round}`.

use super::{Parsed, Reader, invalid};
use crate::ast::{Repeat, Statement};
use crate::limits::ROUNDS_MAX;
use crate::statements::script::REPEAT;

/// Stands for the number of the innermost `repeat`'s round, from 1.
pub(super) const ROUND: &str = "${round}";

/// A `repeat` whose `end` has not been read.
pub(super) struct OpenRepeat {
    /// The number of its line.
    pub line: u32,
    rounds: u64,
    /// How many statements precede the `repeat`. If `end` finds the same count, the loop is empty.
    statements: usize,
}

impl Reader {
    /// Parses `repeat N` or `end`, if the line is one of them.
    pub(super) fn repeat(&mut self, line: u32) -> Parsed<Option<Repeat>> {
        let column = self.parser.column();
        let statements = self.statements;
        let outer: u64 = self.repeats.iter().map(|open| open.rounds).product();
        let parsed = self.parser.optional(&REPEAT);
        match parsed {
            Ok(None) => {}
            Ok(Some(Repeat::End)) => match self.repeats.pop() {
                None => return invalid(column, "`end` has no `repeat N` above it"),
                Some(OpenRepeat { line, statements: before, .. }) if before == statements => {
                    return invalid(column, format!("the `repeat` in line {line} repeats nothing"));
                }
                Some(_) => {}
            },
            Ok(Some(Repeat::Begin(rounds))) if (1..=ROUNDS_MAX / outer).contains(&rounds) => {
                self.repeats.push(OpenRepeat { line, rounds, statements });
            }
            // The count is out of range, or is no number.
            Ok(Some(_)) | Err(_) => {
                // The loop is opened anyway, so that its `end` causes no second error.
                self.repeats.push(OpenRepeat { line, rounds: 1, statements });
                // A count that is no number has its own error.
                parsed?;
                let what = format!(
                    "`repeat` needs 1 to {ROUNDS_MAX} rounds; the rounds of nested loops multiply"
                );
                return invalid(column, what);
            }
        }
        parsed
    }

    /// Parses a statement that mentions `${round}` at the byte `at`, once for each round.
    pub(super) fn rounds(&mut self, text: &str, at: usize) -> Parsed<Vec<Statement>> {
        let Some(rounds) = self.repeats.last().map(|open| open.rounds) else {
            let what = format!("`{ROUND}` has a value only between `repeat N` and `end`");
            return invalid(text[..at].chars().count() as u32 + 1, what);
        };
        let of_round = |round: u64| {
            self.parser.begin(&text.replace(ROUND, &round.to_string()))?;
            self.statement()
        };
        (1..=rounds).map(of_round).collect()
    }
}
