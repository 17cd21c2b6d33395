//! Tracks the parts of a script that had no effect in a passing run: a nemesis that never fired,
//! clients that got no response. Such a run tested less than intended.

use std::fmt::Display;

use detsim_language::ast::{Action, Statement};
use detsim_record::MemberIndex;

/// The omissions so far.
#[derive(Debug, Default)]
pub struct Omissions {
    /// Traps that have not fired: the member, and the statement's text.
    awaited: Vec<(MemberIndex, String)>,
    /// Stalls in named functions, which a member may never call.
    pub stalled_functions: Vec<(MemberIndex, Action)>,
    left_out: Vec<String>,
}

impl Omissions {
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

    /// Returns the remarks. `unanswered` lists the workloads without a successful operation.
    pub fn remarks(self, unanswered: &[&str]) -> Vec<String> {
        let mut remarks = self.left_out;
        for (_, given) in self.awaited {
            let remark = format!("`{given}` never happened");
            if !remarks.contains(&remark) {
                remarks.push(remark);
            }
        }
        remarks.extend(unanswered.iter().map(|kind| format!("`workload {kind}` got no answer")));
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
