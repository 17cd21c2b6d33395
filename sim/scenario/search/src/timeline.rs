//! Puts the statements of a run's plan on the run's clock, so that they can be merged with the
//! operations of its history.

use detsim_language::ast::{Action, Statement};
use detsim_language::{Script, Vocabulary, parse};
use detsim_record::{RunRecord, Time};

/// One statement of a run.
#[derive(Clone, Debug)]
pub struct Step {
    /// The statement. For an `at` line, this is only the action, without the time.
    pub statement: Statement,
    /// When the statement began, or `Time::NEVER` if the run ended first.
    pub at: Time,
    /// When the scenario continued with its next statement.
    pub until: Time,
    /// Whether the step was an `at` line, for which the scenario does not wait.
    pub is_scheduled: bool,
}

impl Step {
    /// A step of an `at` line, which takes no time.
    pub fn scheduled(at: Time, statement: Statement) -> Step {
        Step { statement, at, until: at, is_scheduled: true }
    }
}

/// Parses the plan of a run that this program has done with this vocabulary.
pub(crate) fn plan_of(record: &RunRecord, vocabulary: Vocabulary) -> Script {
    parse("", &record.plan, vocabulary).expect("the runner writes only valid plans")
}

/// The steps of a run in their order, without `seed`, `nemesis`, `run` and `wait`.
pub fn steps(record: &RunRecord, vocabulary: Vocabulary) -> Vec<Step> {
    let plan = plan_of(record, vocabulary);
    // The record has a start time for each executed statement, except for `seed`, `option`,
    // `nemesis` and `at`.
    let mut times = record.execution.statements.iter().copied().peekable();
    let mut scheduled = Vec::new();
    let mut steps = Vec::new();
    for statement in plan.statements() {
        let at = match statement {
            Statement::Seed(_) | Statement::Nemesis(_) => continue,
            Statement::At(after, action) => {
                scheduled.push((*after, action));
                continue;
            }
            Statement::Option(_) => Time::ZERO,
            _ => times.next().unwrap_or(Time::NEVER),
        };
        match statement {
            Statement::Wait(_) => {}
            Statement::Run(_) => steps.extend(scheduled.drain(..).map(|(after, action)| {
                let statement = match action {
                    Action::Ask(operation) => Statement::Operation((**operation).clone()),
                    fault => Statement::Do(fault.clone()),
                };
                Step::scheduled(at.after(after), statement)
            })),
            _ => {
                let until = times.peek().copied().unwrap_or(record.history.ended);
                steps.push(Step { statement: statement.clone(), at, until, is_scheduled: false });
            }
        }
    }
    steps
}
