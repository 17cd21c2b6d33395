//! What a script says and a run never did, though nothing failed: a nemesis that did not strike,
//! clients whom nobody answered, a history that nobody judged. Such a run tested less than its
//! author thinks.

use crate::language::ast::{Action, Statement};

/// What was left out until now.
#[derive(Debug, Default)]
pub struct Omissions {
    /// Something that came about was held against what the script expects.
    has_expected: bool,
    /// There were clients beside the script's.
    has_clients: bool,
    /// Moments to come at which a member is to be killed: whose, and in the script's words.
    awaited: Vec<(usize, String)>,
    left_out: Vec<String>,
}

impl Omissions {
    /// A statement's turn has come.
    pub fn reach(&mut self, said: &Statement) {
        if matches!(said, Statement::Expect(_) | Statement::Converge { .. }) {
            self.expects();
        }
    }

    /// An expectation is held against what came about.
    pub fn expects(&mut self) {
        self.has_expected = true;
    }

    /// A workload begins.
    pub fn begin_workload(&mut self) {
        self.has_clients = true;
    }

    /// Something that the script says was not done.
    pub fn leave_out(&mut self, said: &Statement, why: &str) {
        let remark = format!("`{said}` {why}");
        if !self.left_out.contains(&remark) {
            self.left_out.push(remark);
        }
    }

    /// A statement or an `at` line had nothing to do. What was to mend something may have nothing
    /// to mend; what was to break something is worth a remark.
    pub fn did_nothing(&mut self, said: &Statement) {
        let (Statement::Do(action) | Statement::At(_, action)) = said else { return };
        let mends = matches!(
            action,
            Action::Start(_) | Action::Restart(_) | Action::Resume(_) | Action::Heal(_)
        );
        if !mends {
            self.leave_out(said, "did nothing: it had no eligible target at that time");
        }
    }

    /// A member is to be killed at a moment to come.
    pub fn awaits(&mut self, place: usize, action: &Action) {
        self.awaited.push((place, action.to_string()));
    }

    /// The moment came, or the script does not wait for it any more.
    pub fn stop_awaiting(&mut self, place: usize) {
        self.awaited.retain(|(whose, _)| *whose != place);
    }

    /// All of it in words. `unanswered` are workloads of which nothing succeeded; `judged` is how
    /// many lines the checkers say of what they checked, if there were any.
    pub fn tell(self, unanswered: &[&str], judged: Option<usize>) -> Vec<String> {
        let mut told = self.left_out;
        for (_, said) in self.awaited {
            let remark = format!("`{said}` never happened");
            if !told.contains(&remark) {
                told.push(remark);
            }
        }
        told.extend(unanswered.iter().map(|kind| format!("`workload {kind}` got no answer")));
        let of_checks = match judged {
            None if !self.has_expected => {
                "nothing was tested: end the scenario with `check all`, or say what to `expect`"
            }
            None if self.has_clients => {
                "the history was not checked: end the scenario with `check all`"
            }
            Some(0) if !self.has_expected => "its checkers had nothing to check",
            _ => return told,
        };
        told.push(of_checks.to_owned());
        told
    }
}
