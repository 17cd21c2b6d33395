//! Collects the ways in which a run has tested less than its scenario says, such as a nemesis that
//! never fired. The judge decides what they mean.

use std::fmt::Display;

use detsim_language::ast::Action;
use detsim_record::words::UNPACED;
use detsim_record::{MemberIndex, Omission, OmissionKind};

/// The omissions so far.
#[derive(Debug, Default)]
pub struct Omissions {
    /// The crash points that have not fired, each with its member and its statement.
    armed: Vec<(MemberIndex, String)>,
    /// The stalls in named functions, each with its member. The member may never call them.
    pub named_stalls: Vec<(MemberIndex, Action)>,
    /// The interceptions that have not taken effect, each with its statement.
    pub interceptions: Vec<(detsim_language::fault::Interception, Action)>,
    /// The kinds of the workloads that have no rate, and whose clients only pause after each
    /// response.
    pub unpaced: Vec<String>,
    left_out: Vec<Omission>,
}

impl Omissions {
    /// Notes that `given`, usually a statement, had less effect than intended.
    pub fn leave_out(&mut self, given: &dyn Display, why: &str) {
        self.add(OmissionKind::NoEffect, given, why);
    }

    /// Notes an omission of any kind. A repeated one is kept once.
    pub fn add(&mut self, kind: OmissionKind, given: &dyn Display, why: &str) {
        let omission = Omission { kind, text: format!("`{given}` {why}") };
        if !self.left_out.contains(&omission) {
            self.left_out.push(omission);
        }
    }

    /// Records why the scenario may not stand for the user's cluster.
    pub fn add_doubt(&mut self, why: &str) {
        let text = format!("the simulated cluster may differ from yours: {why}");
        self.left_out.push(Omission { kind: OmissionKind::Doubt, text });
    }

    /// Notes that the scenario expects a percentile, which a workload without a rate distorts.
    pub fn note_percentiles(&mut self) {
        for kind in std::mem::take(&mut self.unpaced) {
            self.add(OmissionKind::NoLoad, &format!("workload {kind}"), UNPACED);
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

    /// Returns all omissions. `unanswered` lists the workloads without a successful operation.
    pub fn finish(mut self, unanswered: &[&str]) -> Vec<Omission> {
        for (_, given) in std::mem::take(&mut self.armed) {
            self.leave_out(&given, "never happened");
        }
        for kind in unanswered {
            self.add(OmissionKind::NoLoad, &format!("workload {kind}"), "got no answer");
        }
        self.left_out
    }
}
