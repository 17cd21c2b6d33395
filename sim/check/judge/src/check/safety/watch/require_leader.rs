//! Checks that a watch with `require-leader` is cancelled when its member has had no leader for
//! long, and that no other watch is cancelled with `no leader`.
//!
//! This is a white-box check, since only internals show when a member has a leader. The member
//! measures the timeout on its own clock, and its responses may be delayed. The check therefore
//! allows the much longer time for recovery, and applies only if no fault delayed the member's
//! timers or responses in that time.

use detsim_record::{
    History, Internals, MemberIndex, Operation, RaftState, Rule, StatusSample, Time, Waiver, Watch,
    Watched,
};

use crate::check::health::Health;
use crate::check::report::Report;

/// The error that ends a require-leader watch.
const NO_LEADER: &str = "etcdserver: no leader";

/// Whether a watch ended with the error `no leader`.
pub(super) fn has_lost_leader(watch: &Operation) -> bool {
    watch.failure() == Some(NO_LEADER)
}

/// When each member had a leader.
pub(super) struct Leaders<'a> {
    history: &'a History,
    health: &'a Health<'a>,
    /// Raft states by member, in time order.
    states: Vec<Vec<&'a RaftState>>,
    /// The responses to Status, if `states` were inferred from the logs of real servers.
    statuses: Option<&'a [StatusSample]>,
}

impl<'a> Leaders<'a> {
    pub fn of(
        history: &'a History,
        internals: &'a Internals,
        health: &'a Health<'a>,
    ) -> Leaders<'a> {
        let mut states: Vec<Vec<&RaftState>> = vec![Vec::new(); history.members.len()];
        for state in &internals.raft {
            states[state.member].push(state);
        }
        let statuses = internals.is_inferred.then_some(&*internals.statuses);
        Leaders { history, health, states, statuses }
    }

    /// Since when a member's process has had no leader; `None` if it has one or has no recorded
    /// state.
    fn leaderless_since(&self, member: MemberIndex, at: Time) -> Option<Time> {
        let states = &self.states[member];
        let before = &states[..states.partition_point(|state| state.at <= at)];
        let last = before.last()?;
        let is_leaderless =
            |state: &&&RaftState| state.leader == 0 && state.incarnation == last.incarnation;
        before.iter().rev().take_while(is_leaderless).last().map(|state| state.at)
    }

    /// Whether a member had a leader throughout `from..=to`.
    fn had_leader(&self, member: MemberIndex, mut from: Time, to: Time) -> bool {
        // etcd's server learns of a leader some time after its raft node has logged it.
        // So the period is extended back to the last Status response that named a leader.
        if let Some(statuses) = self.statuses {
            let confirmation =
                statuses.iter().rfind(|it| it.member == member && it.at <= from && it.leader != 0);
            let Some(status) = confirmation else { return false };
            from = status.at;
        }
        let states = &self.states[member];
        let first = states.partition_point(|state| state.at <= from);
        let last = states.partition_point(|state| state.at <= to);
        // The state at `first - 1` was in effect when the period began.
        first > 0 && states[first - 1..last].iter().all(|state| state.leader != 0)
    }

    /// The exemption for a fault that may have delayed the member within the time for recovery
    /// before `at`.
    fn delay_waiver(&self, member: MemberIndex, at: Time) -> Option<Waiver> {
        self.health.delay(member, at.before(self.history.recovery_within(at)), at)
    }

    /// Checks that a watch had reason to end with `no leader`. `slow` is its exemption if it is
    /// read slowly.
    pub fn check_ended(
        &self,
        operation: &Operation,
        watch: &Watch,
        slow: Option<Waiver>,
        report: &mut Report,
    ) {
        let Operation { member, invoked, completed, .. } = *operation;
        let mut from = invoked;
        let mut exemption = None;
        // A watch that joins a shared stream may get an error raised before it joined.
        if watch.stream != 0 && watch.require_leader {
            from = invoked.before(self.history.recovery_within(invoked));
            exemption = slow.or_else(|| self.delay_waiver(member, invoked));
        }
        let is_needless = !watch.require_leader || self.had_leader(member, from, completed);
        if report.count_obligation(Rule::CancelReason, exemption) && is_needless {
            let text = "was cancelled for lack of a leader, although its member had a leader or \
                        the watch did not require one";
            self.report_violation(Rule::CancelReason, operation, completed, text, report);
        }
    }

    /// Checks that a watch with `require-leader` got no response after it had to end. `received`
    /// has its responses, and `slow` is its exemption if it is read slowly.
    pub fn check_kept(
        &self,
        operation: &Operation,
        received: &[&Watched],
        slow: Option<Waiver>,
        report: &mut Report,
    ) {
        let member = operation.member;
        let is_overdue = |at: &Time| {
            let since = self.leaderless_since(member, *at);
            since.is_some_and(|since| since.after(self.history.recovery_within(*at)) < *at)
        };
        let overdue = received.iter().map(|message| message.at).filter(is_overdue);
        // `None` sorts first, so this picks a message without an exemption if there is one.
        let kept = overdue.map(|at| (slow.or_else(|| self.delay_waiver(member, at)), at)).min();
        let exemption = kept.map_or(slow, |(exemption, _)| exemption);
        if report.count_obligation(Rule::KeptWithoutLeader, exemption)
            && let Some((_, at)) = kept
        {
            let text = "requires a leader and is still open, although its member has had no \
                        leader for longer than allowed";
            self.report_violation(Rule::KeptWithoutLeader, operation, at, text, report);
        }
    }

    fn report_violation(
        &self,
        rule: Rule,
        operation: &Operation,
        at: Time,
        what: &str,
        report: &mut Report,
    ) {
        let name = self.history.member_name(operation.member);
        let text = format!("{operation} on {name} {what}");
        report.find_timed(rule, operation, at, text);
    }
}
