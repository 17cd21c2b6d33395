//! Tracks the parts of a script that had no effect in a passing run: a nemesis that never fired,
//! clients that got no response, an unchecked history. Such a run tested less than intended.

use std::fmt::Display;

use detsim_record::MemberIndex;

use crate::language::ast::{Action, Statement};

/// The omissions so far.
#[derive(Debug, Default)]
pub struct Omissions {
    /// At least one expectation was evaluated.
    has_expected: bool,
    /// A workload was started.
    has_clients: bool,
    /// Traps that have not fired: the member, and the statement's text.
    awaited: Vec<(MemberIndex, String)>,
    /// Stalls in named functions, which a member may never call.
    pub stalled_functions: Vec<(MemberIndex, Action)>,
    left_out: Vec<String>,
}

impl Omissions {
    /// Records that a statement was reached.
    pub fn reach(&mut self, given: &Statement) {
        if matches!(given, Statement::Expect(_) | Statement::Converge { .. }) {
            self.expects();
        }
    }

    /// Records that an expectation was evaluated.
    pub fn expects(&mut self) {
        self.has_expected = true;
    }

    /// A workload begins.
    pub fn begin_workload(&mut self) {
        self.has_clients = true;
    }

    /// Records that a statement was not carried out.
    pub fn leave_out(&mut self, given: &dyn Display, why: &str) {
        let remark = format!("`{given}` {why}");
        if !self.left_out.contains(&remark) {
            self.left_out.push(remark);
        }
    }

    /// Records that a statement or `at` line had no effect.
    pub fn did_nothing(&mut self, given: &Statement) {
        let (Statement::Do(action) | Statement::At(_, action)) = given else { return };
        self.leave_out(given, &format!("did nothing: {}", why_idle(action)));
    }

    /// Records that a crash point was armed.
    pub fn awaits(&mut self, member: MemberIndex, action: &Action) {
        self.awaited.push((member, action.to_string()));
    }

    /// Records that a crash point fired or was disarmed.
    pub fn stop_awaiting(&mut self, member: MemberIndex) {
        self.awaited.retain(|(whose, _)| *whose != member);
    }

    /// Whether the run tested nothing. `judged` is as for `remarks`.
    pub fn is_vacuous(&self, judged: Option<usize>) -> bool {
        !self.has_expected && judged.unwrap_or(0) == 0
    }

    /// Returns the remarks. `unanswered` lists the workloads without a successful operation;
    /// `judged` is the number of `checked` lines, if checkers ran.
    pub fn remarks(self, unanswered: &[&str], judged: Option<usize>) -> Vec<String> {
        let mut remarks = self.left_out;
        for (_, given) in self.awaited {
            let remark = format!("`{given}` never happened");
            if !remarks.contains(&remark) {
                remarks.push(remark);
            }
        }
        remarks.extend(unanswered.iter().map(|kind| format!("`workload {kind}` got no answer")));
        let of_checks = match judged {
            None if !self.has_expected => {
                "nothing was tested: end the scenario with `check all`, or say what to `expect`"
            }
            None if self.has_clients => {
                "the history was not checked: end the scenario with `check all`"
            }
            Some(0) if !self.has_expected => "its checkers had nothing to check",
            _ => return remarks,
        };
        remarks.push(of_checks.to_owned());
        remarks
    }
}

/// Why an action can have had no effect.
pub fn why_idle(action: &Action) -> &'static str {
    match action {
        Action::Start(_) => "none of these members was down and able to start",
        Action::Stop(_) | Action::Kill(_) | Action::PowerLoss(_) => "none of these members ran",
        Action::Pause(_) => "none of these members ran unpaused",
        Action::Resume(_) => "none of these members was paused",
        Action::KillAt(_, None) => "no kill was pending",
        Action::Cut(..)
        | Action::Heal(_)
        | Action::Reset(_)
        | Action::HalfOpen(_)
        | Action::Link(..) => "there is no link between its sides",
        _ => "it had no eligible target at that time",
    }
}
