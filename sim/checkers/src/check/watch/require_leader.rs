//! A require-leader watch must end when its member has had no leader for long. No watch may end
//! with `no leader` otherwise.
//!
//! White box, since only internals show when a member has a leader. The member measures the timeout
//! on its own clock, and its responses may be delayed, so the check uses the much longer recovery
//! bound. It is skipped for slow clients, and after faults on the member's clock, process or client
//! links.

use std::time::Duration;

use detsim_reports::record::{
    FaultKind, History, Incident, Internals, LinkEnd, Operation, Outcome, RaftState, Time, Watch,
    Watched,
};

use crate::check::describe;
use crate::check::report::{Evidence, Report};

/// The error that ends a require-leader watch.
const NO_LEADER: &str = "etcdserver: no leader";

/// When each member had a leader.
pub(super) struct Leaders<'a> {
    history: &'a History,
    /// Raft states by member, in time order.
    states: Vec<Vec<&'a RaftState>>,
}

impl<'a> Leaders<'a> {
    pub fn of(history: &'a History, internals: &'a Internals) -> Leaders<'a> {
        let mut states: Vec<Vec<&RaftState>> = vec![Vec::new(); history.members.len()];
        for state in &internals.raft {
            states[state.member].push(state);
        }
        Leaders { history, states }
    }

    /// Since when a member's process has had no leader; `None` if it has one or has no recorded
    /// state.
    fn missed_since(&self, member: usize, at: Time) -> Option<Time> {
        let states = &self.states[member];
        let before = &states[..states.partition_point(|state| state.at <= at)];
        let last = before.last()?;
        let is_missed =
            |state: &&&RaftState| state.leader == 0 && state.incarnation == last.incarnation;
        before.iter().rev().take_while(is_missed).last().map(|state| state.at)
    }

    /// Whether a member had a leader throughout `from..=to`.
    fn had_one(&self, member: usize, from: Time, to: Time) -> bool {
        let states = &self.states[member];
        let first = states.partition_point(|state| state.at <= from);
        let last = states.partition_point(|state| state.at <= to);
        first > 0 && states[first - 1..last].iter().all(|state| state.leader != 0)
    }

    /// Checks a watch and its responses. Returns whether it ended with `no leader`.
    pub fn check(
        &self,
        operation: &Operation,
        watch: &Watch,
        received: &[&Watched],
        report: &mut Report,
    ) -> bool {
        if let Some(Outcome::Fail(text)) = &operation.outcome
            && text == NO_LEADER
        {
            let (from, to) = (operation.invoked, operation.completed);
            // A watch that joins a shared stream may get an error raised before it joined.
            let is_alone = watch.stream == 0;
            if !watch.require_leader || (is_alone && self.had_one(operation.member, from, to)) {
                let text = "ended for lack of a leader, though it had one or required none";
                self.find("needless-end", operation, to, text, report);
            }
            return true;
        }
        if watch.require_leader && !self.is_disturbed(operation.member) {
            let kept =
                received.iter().find(|message| self.is_overdue(operation.member, message.at));
            if let Some(message) = kept {
                let text = "requires a leader and stays open, though its member has long had none";
                self.find("kept-without-leader", operation, message.at, text, report);
            }
        }
        false
    }

    fn is_overdue(&self, member: usize, at: Time) -> bool {
        let bound = Duration::from_millis(self.history.settings.recovery_within_ms);
        self.missed_since(member, at).is_some_and(|since| since.after(bound) < at)
    }

    fn is_disturbed(&self, member: usize) -> bool {
        let mut faults = self.history.incidents.iter().flat_map(Incident::faults);
        faults.any(|fault| match fault.kind {
            // These faults distort the member's timers.
            FaultKind::Clock | FaultKind::Pause | FaultKind::Processor => {
                fault.members.contains(&member)
            }
            // Link faults may delay responses to clients.
            _ => {
                let touches = |(from, to): &(LinkEnd, LinkEnd)| {
                    [(None, Some(member)), (Some(member), None)].contains(&(*from, *to))
                };
                fault.links.iter().any(touches)
            }
        })
    }

    fn find(&self, rule: &str, operation: &Operation, at: Time, what: &str, report: &mut Report) {
        let name = describe::member(self.history, operation.member);
        let text = format!("{} through {name} {what}", describe::operation(operation));
        report.safety(rule, Evidence { at, ..Evidence::of(&[operation]) }, text);
    }
}
