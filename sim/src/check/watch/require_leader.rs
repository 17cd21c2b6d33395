//! Watches that insist on a leader end when their member has had none for long, and for no other
//! want of one.
//!
//! White box: who knows a leader when is seen from inside. A member's patience runs by its own
//! clock, and what it sent may be long on its way, so that a watch is held against the bound of
//! recovery, which is far longer, and not at all where clocks, processes or links of clients were
//! disturbed, or a client took its time.

use std::time::Duration;

use detsim_reports::record::{
    FaultKind, History, Incident, Internals, LinkEnd, Operation, Outcome, RaftState, Time, Watch,
    Watched,
};

use crate::check::describe;
use crate::check::report::{Evidence, Report};

/// How a watch ends that wants a leader.
const NO_LEADER: &str = "etcdserver: no leader";

/// Who knew a leader when.
pub(super) struct Leaders<'a> {
    history: &'a History,
    /// By place, in order of time.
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

    /// Since when a member's process has known no leader; `None` if it knows one, or nothing is
    /// known of it.
    fn missed_since(&self, member: usize, at: Time) -> Option<Time> {
        let states = &self.states[member];
        let before = &states[..states.partition_point(|state| state.at <= at)];
        let last = before.last()?;
        let is_missed =
            |state: &&&RaftState| state.leader == 0 && state.incarnation == last.incarnation;
        before.iter().rev().take_while(is_missed).last().map(|state| state.at)
    }

    /// Whether a member knew a leader from one moment to another.
    fn had_one(&self, member: usize, from: Time, to: Time) -> bool {
        let states = &self.states[member];
        let first = states.partition_point(|state| state.at <= from);
        let last = states.partition_point(|state| state.at <= to);
        first > 0 && states[first - 1..last].iter().all(|state| state.leader != 0)
    }

    /// Holds a watch and what it received against this. Tells whether it ended for want of a
    /// leader.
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
            // Who joins a stream may hear of an end that was decided before.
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
            // It does not count time as others do.
            FaultKind::Clock | FaultKind::Pause | FaultKind::Processor => {
                fault.members.contains(&member)
            }
            // What was sent to clients may be long on its way.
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
