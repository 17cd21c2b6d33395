//! The plan of a run: the script with all random choices written out. It replays the run even where
//! the seed alone would lead to other choices.

use detsim_language::Script;
use detsim_language::ast::{Line, Statement};
use detsim_language::steps::{PIN, Step};
use detsim_world::options::Options;

use super::Setup;

/// The comment above the statement at which a finding stopped the run.
const STOPPED: &str = " The run stopped at the next line.";
/// The comment above the first expectation that failed, if the run went on after it.
const UNMET: &str = " The next line was the first that failed.";
/// How the first line of a plan's header begins.
const ORIGIN: &str = "Plan of ";

/// Whether a script is the plan of a run.
pub fn is_plan(script: &Script) -> bool {
    script.story().first().is_some_and(|line| line.starts_with(ORIGIN))
}

/// The index of the statement at which a finding stopped the run of this plan, if one did.
pub fn stopped_at(plan: &Script) -> Option<usize> {
    marked(plan, STOPPED)
}

/// The index of the first statement that failed in the run of this plan, if one did.
pub fn failed_at(plan: &Script) -> Option<usize> {
    marked(plan, UNMET).or_else(|| stopped_at(plan))
}

fn comment(text: String) -> Line {
    Line { comment: Some(text), ..Line::default() }
}

/// A line with a statement. A pinned line gets the comment that protects it from shrinking.
fn line(statement: Statement, is_pinned: bool) -> Line {
    Line {
        statement: Some(statement),
        comment: is_pinned.then(|| PIN.to_owned()),
        ..Line::default()
    }
}

/// The index of the first statement after this comment.
fn marked(plan: &Script, comment: &str) -> Option<usize> {
    let mark = plan.lines.iter().position(|line| line.comment.as_deref() == Some(comment))?;
    Some(plan.lines[..mark].iter().filter(|line| line.statement.is_some()).count())
}

/// A fault that a `run` has injected.
pub struct Scheduled {
    /// The `at` line that replays the fault.
    pub statement: Statement,
    /// The `at` line or the nemesis of the scenario that has caused it.
    pub cause: Statement,
}

impl Scheduled {
    /// A statement that was not carried out, and so goes to the plan as it was written.
    pub fn unchanged(statement: Statement) -> Scheduled {
        Scheduled { cause: statement.clone(), statement }
    }
}

/// A plan under construction. A line of the scenario can be pinned (`# pin`) to protect it from
/// shrinking, and the lines that it produces in the plan are then pinned too.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    lines: Vec<Line>,
    /// Whether the statement that is being executed is pinned.
    is_pinned: bool,
    /// The pinned `at` and `nemesis` statements of the next `run`.
    pinned: Vec<Statement>,
}

impl Plan {
    /// Notes which statement is executed next.
    pub fn reach(&mut self, step: &Step<'_>) {
        self.is_pinned = step.is_pinned;
        if step.is_pinned && matches!(step.statement, Statement::At(..) | Statement::Nemesis(_)) {
            self.pinned.push(step.statement.clone());
        }
    }

    /// Adds a statement that was executed.
    pub fn push(&mut self, statement: Statement) {
        self.lines.push(line(statement, self.is_pinned));
    }

    /// Adds the faults that a `run` has injected.
    pub fn push_scheduled(&mut self, done: impl IntoIterator<Item = Scheduled>) {
        let pinned = std::mem::take(&mut self.pinned);
        for Scheduled { statement, cause } in done {
            self.lines.push(line(statement, pinned.contains(&cause)));
        }
    }

    /// Notes that the next statement is the first expectation that failed.
    pub fn mark_first_failure(&mut self) {
        self.lines.push(comment(UNMET.to_owned()));
    }

    /// Notes that a finding has stopped the run.
    pub fn mark_stop(&mut self) {
        self.lines.push(comment(STOPPED.to_owned()));
    }

    /// The plan as a script: a header with the story, seed and options, then the executed
    /// statements, then the unexecuted ones.
    pub fn finish(self, setup: &Setup<'_>, options: &Options, rest: &[Step<'_>]) -> Script {
        let Setup { scenario, script, seed } = *setup;
        let mut lines = Vec::new();
        if !is_plan(script) {
            lines.push(comment(format!(" {ORIGIN}{scenario} with seed {seed}.")));
        }
        for text in script.story() {
            lines.push(comment(if text.is_empty() { String::new() } else { format!(" {text}") }));
        }
        let pins_options =
            |step: &Step<'_>| step.is_pinned && matches!(step.statement, Statement::Option(_));
        lines.extend([
            Line::default(),
            line(Statement::Seed(seed), false),
            line(
                Statement::Option(options.settings.clone()),
                script.steps().iter().any(pins_options),
            ),
        ]);
        lines.extend(self.lines);
        let is_at_head =
            |step: &Step<'_>| matches!(step.statement, Statement::Seed(_) | Statement::Option(_));
        lines.extend(rest.iter().filter(|step| !is_at_head(step)).map(Step::line));
        Script { lines }
    }
}
