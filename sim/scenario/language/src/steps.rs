//! Lists the statements of a script in the order of execution, with every `repeat` unrolled.
//! Each step also says whether its line has the comment `# pin`, which protects it from shrinking.

use super::ast::{Line, Repeat, Script, Statement};

/// The comment that pins a line: shrinking leaves it as it is.
pub const PIN: &str = "pin";

/// One execution of a statement.
#[derive(Clone, Copy, Debug)]
pub struct Step<'a> {
    /// The number of its line; 0 if the line was not read from a file.
    pub number: u32,
    /// The statement, with `${round}` replaced.
    pub statement: &'a Statement,
    /// The current round of the innermost `repeat`.
    pub round: Option<Round>,
    /// Whether the step's line, or an enclosing `repeat`, has the comment `# pin`.
    pub is_pinned: bool,
}

/// One round of a `repeat`.
#[derive(Clone, Copy, Debug)]
pub struct Round {
    /// The round's number, from 1.
    pub number: u64,
    /// How many rounds the `repeat` has.
    pub total: u64,
}

/// A `repeat` that is being unrolled.
struct Open {
    /// The index of the first line of its body.
    body: usize,
    round: Round,
    is_pinned: bool,
}

impl Script {
    /// The statements in the order of execution.
    pub fn steps(&self) -> Vec<Step<'_>> {
        let mut steps = Vec::new();
        let mut open = Vec::<Open>::new();
        let mut next = 0;
        while let Some(line) = self.lines.get(next) {
            next += 1;
            let round = open.last().map(|repeat| repeat.round);
            let is_pinned = line.is_pinned() || open.last().is_some_and(|repeat| repeat.is_pinned);
            let mut statement = line.statement.as_ref();
            match (&line.repeat, open.last_mut()) {
                (Some(Repeat::Begin(rounds)), _) => {
                    let round = Round { number: 1, total: *rounds };
                    open.push(Open { body: next, round, is_pinned });
                }
                (Some(Repeat::End), Some(Open { body, round, .. }))
                    if round.number < round.total =>
                {
                    round.number += 1;
                    next = *body;
                }
                // The last round is over.
                (Some(Repeat::End), _) => _ = open.pop(),
                (Some(Repeat::Template { rounds, .. }), Some(repeat)) => {
                    // The parser has made one statement for each round.
                    statement = rounds.get(repeat.round.number as usize - 1);
                }
                // The parser accepts `${round}` only inside a `repeat`. A line that code has moved
                // out of its loop keeps its own statement, which is that of the first round.
                (Some(Repeat::Template { .. }), None) | (None, _) => {}
            }
            let number = line.number;
            steps.extend(statement.map(|statement| Step { number, statement, round, is_pinned }));
        }
        steps
    }
}

impl Step<'_> {
    /// `line 7`, or `line 7, round 2 of 3`; `None` if the line was not read from a file.
    pub fn location(&self) -> Option<String> {
        match (self.number, self.round) {
            (0, _) => None,
            (line, None) => Some(format!("line {line}")),
            (line, Some(Round { number, total })) => {
                Some(format!("line {line}, round {number} of {total}"))
            }
        }
    }

    /// The step as a line of a plan.
    pub fn line(&self) -> Line {
        let comment = self.is_pinned.then(|| PIN.to_owned());
        Line { statement: Some(self.statement.clone()), comment, ..Line::default() }
    }
}

impl Line {
    /// Whether its comment is `# pin`, or `# pin: a reason`.
    pub fn is_pinned(&self) -> bool {
        let comment = self.comment.as_deref().unwrap_or_default();
        comment.split(':').next().map(str::trim) == Some(PIN)
    }
}
