//! The plan of a run: the script with all random choices written out. It replays the run even where
//! the seed alone would lead to other choices.

use detsim_language::Script;
use detsim_language::ast::{Line, Statement};
use detsim_language::steps::{PIN, Step};
use detsim_world::options::Options;

/// The comment above the statement at which a finding stopped the run.
const STOPPED: &str = " The run stopped at the next line.";
/// The comment above the first expectation that was not met, if the run went on after it.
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

fn marked(plan: &Script, comment: &str) -> Option<usize> {
    let mark = plan.lines.iter().position(|line| line.comment.as_deref() == Some(comment))?;
    Some(plan.lines[..mark].iter().filter(|line| line.statement.is_some()).count())
}

/// A plan under construction. What a pinned line does is pinned in it.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    lines: Vec<Line>,
    /// The statement that is being executed is pinned.
    is_pinned: bool,
    /// The pinned ones of the `at` and `nemesis` statements for the next `run`.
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

    /// Adds what was executed.
    pub fn push(&mut self, statement: Statement) {
        let comment = self.is_pinned.then(|| PIN.to_owned());
        self.lines.push(Line { statement: Some(statement), comment, ..Line::default() });
    }

    /// Adds what the `at` lines and nemeses of a `run` did, each with the statement behind it.
    pub fn push_scheduled(&mut self, done: impl IntoIterator<Item = (Statement, Statement)>) {
        let pinned = std::mem::take(&mut self.pinned);
        self.lines.extend(done.into_iter().map(|(statement, given)| {
            let comment = pinned.contains(&given).then(|| PIN.to_owned());
            Line { statement: Some(statement), comment, ..Line::default() }
        }));
    }

    /// Notes that the next statement is the first expectation that was not met.
    pub fn fail(&mut self) {
        self.lines.push(Line { comment: Some(UNMET.to_owned()), ..Line::default() });
    }

    /// Notes that a finding has stopped the run.
    pub fn stop(&mut self) {
        self.lines.push(Line { comment: Some(STOPPED.to_owned()), ..Line::default() });
    }

    /// The plan as a script: a header with the story, seed, world and options, then the executed
    /// statements, then the unexecuted ones.
    pub fn finish(self, script: &Script, head: &Head<'_>, rest: &[Step<'_>]) -> Script {
        let mut lines = Vec::new();
        let mut comment = |text: String| {
            lines.push(Line { comment: Some(text), ..Line::default() });
        };
        let origin = format!(" {ORIGIN}{} with seed {}.", head.scenario, head.seed);
        if !is_plan(script) {
            comment(origin);
        }
        for line in script.story() {
            comment(if line.is_empty() { String::new() } else { format!(" {line}") });
        }
        lines.push(Line::default());
        let first = [Statement::Seed(head.seed), Statement::Option(head.options.settings.clone())];
        lines.extend(first.map(|it| Line { statement: Some(it), ..Line::default() }));
        let pins_options =
            |step: &Step<'_>| step.is_pinned && matches!(step.statement, Statement::Option(_));
        if let Some(options) = lines.last_mut().filter(|_| script.steps().iter().any(pins_options))
        {
            options.comment = Some(PIN.to_owned());
        }
        lines.extend(self.lines);
        let is_at_head =
            |step: &Step<'_>| matches!(step.statement, Statement::Seed(_) | Statement::Option(_));
        lines.extend(rest.iter().filter(|step| !is_at_head(step)).map(Step::line));
        Script { lines }
    }
}

/// A plan's header.
#[derive(Clone, Copy, Debug)]
pub struct Head<'a> {
    /// The scenario's name.
    pub scenario: &'a str,
    /// The seed.
    pub seed: u64,
    /// The options.
    pub options: &'a Options,
}
