//! Parses `repeat N`, its `end`, and the statements between them that mention `${round}`.

use super::{Parsed, Reader, invalid};
use crate::ast::{Repeat, Statement};
use crate::statements::script::REPEAT;

/// Stands for the number of the innermost `repeat`'s round, from 1.
pub(super) const ROUND: &str = "${round}";
/// How often a line may be executed. A plan has a line for each time.
const ROUNDS_MAX: u64 = 10_000;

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
        let outer: u64 = self.repeats.iter().map(|open| open.rounds).product();
        // A loop is opened even if its count is invalid, so that its `end` causes no second error.
        let mut open = OpenRepeat { line, rounds: 1, statements: self.statements };
        let parsed = match self.parser.optional(&REPEAT) {
            Ok(None) => return Ok(None),
            Ok(Some(Repeat::End)) => return self.end_repeat(column),
            Ok(Some(Repeat::Begin(rounds))) if (1..=ROUNDS_MAX / outer).contains(&rounds) => {
                open.rounds = rounds;
                Ok(Some(Repeat::Begin(rounds)))
            }
            Ok(Some(_)) => {
                let what = format!(
                    "`repeat` needs 1 to {ROUNDS_MAX} rounds; the rounds of nested loops multiply"
                );
                invalid(column, what)
            }
            Err(failure) => Err(failure),
        };
        self.repeats.push(open);
        parsed
    }

    /// Closes the innermost loop, for an `end` at `column`.
    fn end_repeat(&mut self, column: u32) -> Parsed<Option<Repeat>> {
        match self.repeats.pop() {
            None => invalid(column, "`end` has no `repeat N` above it"),
            Some(OpenRepeat { line, statements, .. }) if statements == self.statements => {
                invalid(column, format!("the `repeat` in line {line} repeats nothing"))
            }
            Some(_) => Ok(Some(Repeat::End)),
        }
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
