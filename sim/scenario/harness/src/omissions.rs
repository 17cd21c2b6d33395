//! Collects the statements that had no effect, such as a nemesis that never fired. A run with such
//! a statement tested less than its author intended, so its summary has a remark.

use std::fmt::Display;

use detsim_language::ast::Action;
use detsim_record::MemberIndex;

/// The statements that have had no effect so far.
#[derive(Debug, Default)]
pub struct Omissions {
    /// The crash points that have not fired, each with its member and its statement.
    armed: Vec<(MemberIndex, String)>,
    /// The stalls in named functions, each with its member. The member may never call them.
    pub named_stalls: Vec<(MemberIndex, Action)>,
    /// The kinds of the workloads that have no rate, and whose clients only pause after each
    /// response.
    pub unpaced: Vec<String>,
    left_out: Vec<String>,
}

impl Omissions {
    /// Adds a remark that `given`, usually a statement, did less than intended. A repeated remark
    /// is kept once.
    pub fn leave_out(&mut self, given: &dyn Display, why: &str) {
        let remark = format!("`{given}` {why}");
        if !self.left_out.contains(&remark) {
            self.left_out.push(remark);
        }
    }

    /// Notes that the run reports percentiles. Adds a remark for each workload without a rate,
    /// because those distort percentiles.
    pub fn note_percentiles(&mut self) {
        let why = "has no `rate=`, so it sends fewer requests while the cluster stalls. Its \
             percentiles are therefore too low; only `max` and `outage` are reliable";
        for kind in std::mem::take(&mut self.unpaced) {
            self.leave_out(&format!("workload {kind}"), why);
        }
    }

    /// Records that a crash point was armed.
    pub fn note_armed(&mut self, member: MemberIndex, action: &Action) {
        self.armed.push((member, action.to_string()));
    }

    /// Records that a crash point fired or was disarmed.
    pub fn note_disarmed(&mut self, member: MemberIndex) {
        self.armed.retain(|(whose, _)| *whose != member);
    }

    /// Returns the remarks. `unanswered` lists the workloads without a successful operation.
    pub fn remarks(mut self, unanswered: &[&str]) -> Vec<String> {
        for (_, given) in std::mem::take(&mut self.armed) {
            self.leave_out(&given, "never happened");
        }
        self.left_out
            .extend(unanswered.iter().map(|kind| format!("`workload {kind}` got no answer")));
        self.left_out
    }
}
