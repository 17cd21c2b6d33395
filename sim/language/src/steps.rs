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
    /// The current round of the innermost `repeat`, from 1, and its total number of rounds.
    pub round: Option<(u64, u64)>,
    /// Whether the step's line, or an enclosing `repeat`, has the comment `# pin`.
    pub is_pinned: bool,
}

/// A `repeat` that is being unrolled.
struct Open {
    /// The index of the first line of its body.
    body: usize,
    round: u64,
    rounds: u64,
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
            let round = open.last().map(|it| (it.round, it.rounds));
            let is_pinned = line.is_pinned() || open.last().is_some_and(|it| it.is_pinned);
            let mut statement = line.statement.as_ref();
            match (&line.repeat, open.last_mut()) {
                (Some(Repeat::Begin(rounds)), _) => {
                    open.push(Open { body: next, round: 1, rounds: *rounds, is_pinned });
                }
                (Some(Repeat::End), Some(it)) if it.round < it.rounds => {
                    it.round += 1;
                    next = it.body;
                }
                (Some(Repeat::End), _) => _ = open.pop(),
                (Some(Repeat::Template { rounds, .. }), Some(it)) => {
                    statement = rounds.get(it.round as usize - 1);
                }
                _ => {}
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
        let round = self.round.map(|(round, rounds)| format!(", round {round} of {rounds}"));
        (self.number > 0).then(|| format!("line {}{}", self.number, round.unwrap_or_default()))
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
