//! Explains an authorization violation: which change granted or revoked the permission, and which
//! other members decided the opposite way.

use std::collections::BTreeSet;

use detsim_record::{Call, Operation, Outcome, Rule, Time};
use detsim_spec::model::users::Users;
use detsim_spec::outcomes::DENIED;

use super::Authorization;
use crate::check::report::{Evidence, Report};

/// An operation that is being checked.
#[derive(Clone, Copy)]
pub(super) struct Case<'a> {
    pub operation: &'a Operation,
    /// The member may have used any state of users and roles between `from` and `ended`.
    pub from: Time,
    pub ended: Time,
    pub caller: Option<&'a str>,
}

impl Case<'_> {
    /// Reports a finding. `what` continues a sentence that begins with the caller. `change` is the
    /// change of users or roles to cite, if there is one.
    pub fn find(self, rule: Rule, what: &str, change: Option<&Operation>, report: &mut Report) {
        let caller = match &self.operation.call {
            Call::Authenticate { user, .. } => user,
            _ => self.caller.unwrap_or("an unauthenticated client"),
        };
        let text = format!("{}: {caller} {what}", self.operation);
        let operations = change.into_iter().chain([self.operation]).map(|it| it.id).collect();
        let evidence =
            Evidence { operations, members: vec![self.operation.member], at: self.ended };
        report.find(rule, evidence, text);
    }
}

/// Whether the member granted the caller access. `None` if the outcome does not show that.
fn is_allowed(operation: &Operation) -> Option<bool> {
    match (&operation.call, operation.outcome.as_ref()?) {
        (Call::Watch(_), _) => None,
        (_, Outcome::Ok(_)) => Some(true),
        (_, Outcome::Fail(text)) if text == DENIED => Some(false),
        _ => None,
    }
}

impl<'a> Authorization<'a> {
    /// Finds the last change of users or roles before which the outcome would have been right.
    /// Returns that change, if there is one, and a clause for the finding, which may be empty.
    pub(super) fn explain(
        &self,
        case: Case<'_>,
        holds: &dyn Fn(&Users) -> bool,
    ) -> (Option<&'a Operation>, String) {
        let earlier = self.phases_in(Time::ZERO, case.from);
        let last = earlier.iter().rposition(|phase| phase.states.iter().any(|it| holds(&it.users)));
        let change = last.and_then(|last| self.phases.get(last + 1)?.after);
        let change = change.map(|op| self.history.operation(op));
        let mut why = change.map_or(String::new(), |it| format!(", after the change {it}"));
        let others = self.contradicting(case);
        if !others.is_empty() {
            why += &format!(
                "; the same caller gets the opposite result from {}",
                others.join(" and ")
            );
        }
        (change, why)
    }

    /// The names of the other members that made the opposite decision for the same caller and
    /// permissions, while users and roles stayed the same.
    fn contradicting(&self, case: Case<'_>) -> Vec<String> {
        let own = case.operation;
        let Some(allowed) = is_allowed(own) else { return Vec::new() };
        let [.., phase] = self.phases_in(case.ended, case.ended) else { return Vec::new() };
        let near = self.history.operations.iter().filter(|other| {
            (phase.from <= other.invoked && other.completed < phase.to)
                && other.member != own.member
                && is_allowed(other) == Some(!allowed)
                && self.required(other) == self.required(own)
                && self.callers(other, other.completed) == [case.caller]
        });
        let members: BTreeSet<_> = near.map(|it| it.member).collect();
        members.into_iter().map(|it| self.history.member_name(it)).collect()
    }
}
