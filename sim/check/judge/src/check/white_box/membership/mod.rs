//! Checks membership against the log: members and their roles must be the result of applying the
//! committed configuration changes to an empty cluster.
//!
//! White box. The changes are replayed into a model. Every configuration that a member applies or
//! loads from a database must have the model's voters and learners at that index, and a change that
//! takes effect in the model must do so on every member that applies it. A change's reply lists the
//! members after the change. A linearizable list returns a state in effect between its invocation
//! and return; a serializable list returns any state that its member can have had.
//!
//! Not checked: the member lists and refusals of clusters whose log is incomplete.

mod forced;
mod log;
mod refusals;
#[cfg(test)]
mod tests;

use std::cmp::max_by_key;
use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{
    Applied, Body, Call, CheckReport, History, Internals, MemberEntry, MemberIndex, Operation,
    RaftEvent, Reason, Rule, Time,
};
use detsim_spec::describe::identities;
use detsim_spec::errors::error_of;

pub(super) use self::log::Log;
use self::log::{Change, Configuration, Context};
use crate::check::Checker;
use crate::check::report::Report;
use crate::check::support::attribution::is_unattributed;
use crate::check::support::replay::logs_by_cluster;

/// Replayed logs by cluster id.
type Logs = BTreeMap<u64, Log>;

/// Checks configurations and replies against the log.
pub(in crate::check) fn check(history: &History, internals: Option<&Internals>) -> CheckReport {
    let mut report = Report::new(Checker::Membership);
    forced::check(history, &mut report);
    let Some(internals) = internals else {
        report.not_checked(
            Reason::NotRecorded,
            "whether the membership matches the raft log: this world records no internal state",
        );
        return report.finish();
    };
    let logs = logs(history, internals, &mut report);
    if internals.is_inferred {
        report.not_checked(
            Reason::NotRecorded,
            "each member's configuration: this world records only the raft log",
        );
        if logs.is_empty() {
            report.not_checked(Reason::NotRecorded, "member lists: no log was recorded");
        }
    } else {
        for log in logs.values() {
            let changes = log.changes().count();
            report.count_and_list(
                &[Rule::IgnoredChange],
                changes,
                "configuration changes replayed",
            );
        }
        check_configurations(history, internals, &logs, &mut report);
        check_not_ignored(history, internals, &logs, &mut report);
    }
    let acknowledged = Vec::from_iter(history.operations.iter().filter_map(applied_change));
    Responses { history, internals, acknowledged }.check(&logs, &mut report);
    report.finish()
}

/// The voters from each time on, according to a log that was inferred from WALs. The list of voters
/// is empty while a change may or may not have been applied. Returns nothing unless the run has
/// exactly one complete log.
pub(crate) fn voters(history: &History, internals: &Internals) -> Vec<(Time, Vec<u64>)> {
    let logs = logs(history, internals, &mut Report::new(Checker::Membership));
    let mut voters = Vec::new();
    if logs.len() != 1 {
        return voters;
    }
    for state in logs.values().flat_map(Log::changes) {
        // A change may be written before the previous one is known to be applied. The voters
        // between the two are then never certain. Dropping them keeps the list in time order.
        voters.retain(|(since, _)| *since < state.at);
        voters.extend([(state.at, Vec::new()), (state.applied_by, state.members.voters())]);
    }
    voters
}

/// Replays every complete log, and notes the others as not checked.
pub(super) fn logs(history: &History, internals: &Internals, report: &mut Report) -> Logs {
    let mut logs = Logs::new();
    for (cluster, entries) in logs_by_cluster(internals) {
        let configured: BTreeSet<u64> = internals
            .facts
            .iter()
            .filter(|fact| fact.cluster == cluster)
            .filter_map(|fact| match &fact.event {
                RaftEvent::Configured { index, .. } => Some(*index),
                _ => None,
            })
            .collect();
        let max_learners = history.settings.max_learners;
        let statuses = internals.is_inferred.then_some(&*internals.statuses);
        let restored = history.restore_of(entries[0].generation);
        let founder_urls = restored.map_or(&[][..], |it| &it.peer_urls);
        let context = Context { max_learners, configured: &configured, statuses, founder_urls };
        match Log::replay(&entries, &context) {
            Ok(log) => {
                logs.insert(cluster, log);
            }
            Err(why) => {
                report.not_checked(
                    Reason::Undecidable,
                    format!("the members of cluster {cluster:x}: {why}"),
                );
            }
        }
    }
    logs
}

/// Checks that each member's configuration matches the model's.
fn check_configurations(
    history: &History,
    internals: &Internals,
    logs: &Logs,
    report: &mut Report,
) {
    let mut compared = 0;
    for fact in &internals.facts {
        let (index, voters, learners, how) = match &fact.event {
            RaftEvent::Configured { index, voters, learners } => {
                (*index, voters, learners, "after")
            }
            RaftEvent::Loaded { index, voters, learners } => {
                (*index, voters, learners, "after loading a database at")
            }
            _ => continue,
        };
        let Some(log) = logs.get(&fact.cluster).filter(|log| index <= log.last) else { continue };
        compared += 1;
        let state = log.after(index);
        let due_voters = state.members.voters();
        let due_learners = state.members.learners();
        if *voters != due_voters || *learners != due_learners {
            let text = format!(
                "{how} index {index}, {} has voters {} and learners {}; the log implies voters {} \
                 and learners {} since index {}",
                history.member_name(fact.member),
                identities(voters),
                identities(learners),
                identities(&due_voters),
                identities(&due_learners),
                state.index
            );
            report.find_on(Rule::WrongConfiguration, fact.member, fact.at, text);
        } else if matches!(fact.event, RaftEvent::Configured { .. }) && state.index != index {
            let text = format!(
                "{} applies the membership change at index {index}, but should have rejected it: \
                 according to the log, the last valid change is at index {}",
                history.member_name(fact.member),
                state.index
            );
            report.find_on(Rule::VoidChange, fact.member, fact.at, text);
        }
    }
    report.count_and_list(
        &[Rule::WrongConfiguration, Rule::VoidChange],
        compared,
        "configurations of members checked against the log",
    );
}

/// Checks that a member that applies an effective change updates its configuration.
fn check_not_ignored(history: &History, internals: &Internals, logs: &Logs, report: &mut Report) {
    // Each configuration that a process has adopted, by cluster, member, incarnation and index.
    let adopted: BTreeSet<(u64, MemberIndex, u32, u64)> = internals
        .facts
        .iter()
        .filter_map(|fact| match &fact.event {
            RaftEvent::Configured { index, .. } | RaftEvent::Loaded { index, .. } => {
                Some((fact.cluster, fact.member, fact.incarnation, *index))
            }
            _ => None,
        })
        .collect();
    // The changes that take effect in the model, by cluster and index.
    let due: BTreeSet<(u64, u64)> = logs
        .iter()
        .flat_map(|(cluster, log)| log.changes().map(|state| (*cluster, state.index)))
        .collect();
    // For some processes only applied entries are recorded, not configurations.
    let reported: BTreeSet<(MemberIndex, u32)> =
        adopted.iter().map(|(_, member, incarnation, _)| (*member, *incarnation)).collect();
    for applied in &internals.applied {
        let Applied { cluster, member, incarnation, index, at, .. } = *applied;
        if !due.contains(&(cluster, index))
            || !reported.contains(&(member, incarnation))
            || adopted.contains(&(cluster, member, incarnation, index))
        {
            continue;
        }
        let text = format!(
            "{} applies the membership change at index {index}, but its configuration does not \
             change",
            history.member_name(member)
        );
        report.find_on(Rule::IgnoredChange, member, at, text);
    }
}

/// The addition or removal that a response shows its member to have applied. A promotion shows
/// nothing, because a follower only forwards it.
fn applied_change(operation: &Operation) -> Option<(&Operation, Change)> {
    match (&operation.call, operation.body()?) {
        (_, &Body::Members { added: Some(id), .. }) => Some((operation, Change::Add(id))),
        (&Call::MemberRemove { id }, _) => Some((operation, Change::Remove(id))),
        _ => None,
    }
}

/// The inputs for checking the responses that say something about the members.
struct Responses<'a> {
    history: &'a History,
    internals: &'a Internals,
    /// The results of `applied_change` for all operations.
    acknowledged: Vec<(&'a Operation, Change)>,
}

impl<'a> Responses<'a> {
    /// Checks each error, role and member list against the log of its cluster.
    fn check(&self, logs: &'a Logs, report: &mut Report) {
        let mut judged = 0;
        for operation in &self.history.operations {
            // An error has no cluster ID, so it can be checked only in a run with one log.
            if let Some(text) = error_of(operation)
                && logs.len() == 1
                && let Some(log) = logs.values().next()
            {
                let states = || self.refusing_states(log, operation);
                refusals::check(self.history, self.internals, operation, text, states, report);
            }
            let Some(reply) = operation.reply() else { continue };
            let Some(log) = logs.get(&reply.header.cluster_id) else { continue };
            let local = || self.local_states(log, operation, operation.member);
            if let Body::Status { is_learner, .. } = reply.body {
                check_role(operation, reply.header.member_id, is_learner, local(), report);
            }
            let Body::Members { added, members } = &reply.body else { continue };
            judged += 1;
            let states: Vec<&Configuration> = match operation.call {
                Call::MemberList { linearizable: true } => {
                    log.between(operation.invoked, operation.completed).iter().collect()
                }
                Call::MemberList { linearizable: false } => local().iter().collect(),
                _ => self.after_its_change(log, operation),
            };
            check_list(&states, operation, *added, members, report);
        }
        report.count_and_list(&[Rule::WrongList], judged, "member lists checked against the log");
    }

    /// The member lists that may have caused an operation's error. A member forwards a promotion to
    /// the leader, which may lag behind that member after a fault.
    fn refusing_states(&self, log: &'a Log, operation: &Operation) -> &'a [Configuration] {
        let own = self.local_states(log, operation, operation.member);
        match (&operation.call, self.internals.leader_by(operation.completed)) {
            (Call::MemberPromote { .. }, Some(leader))
                if self.history.facts().disturbances().any(|at| at <= operation.completed) =>
            {
                // Both lists end with the same state, so the longer one includes the other.
                max_by_key(own, self.local_states(log, operation, leader), |states| states.len())
            }
            _ => own,
        }
    }

    /// The member lists that a member can have had during an operation. This excludes states from
    /// before an index that its process had reported, or from before a change that it had
    /// acknowledged.
    fn local_states(
        &self,
        log: &'a Log,
        operation: &Operation,
        member: MemberIndex,
    ) -> &'a [Configuration] {
        let Internals { statuses, applied, .. } = self.internals;
        let started = self
            .history
            .process_at(member, operation.completed)
            .map_or(Time::ZERO, |it| it.started);
        // The process's last status, or else its last applied entry, shows what it had reached.
        let statuses = &statuses[..statuses.partition_point(|it| it.at <= operation.invoked)];
        let reported = statuses.iter().rfind(|it| it.member == member).filter(|it| it.at > started);
        let applied = &applied[..applied.partition_point(|it| it.at < operation.invoked)];
        let applied = applied.iter().rfind(|it| it.member == member).filter(|it| it.at > started);
        let mut reached = reported.map(|it| it.applied).or(applied.map(|it| it.index)).unwrap_or(0);
        for (earlier, change) in &self.acknowledged {
            if earlier.member == member
                && started <= earlier.invoked
                && earlier.precedes(operation)
                && let Some(state) = log.changes().find(|it| it.change.as_ref() == Some(change))
            {
                reached = reached.max(state.index);
            }
        }
        let states = log.between(Time::ZERO, operation.completed);
        &states[states.partition_point(|it| it.index <= reached) - 1..]
    }

    /// The states that the reply to a membership change may show. Some changes have no log entry
    /// linked to their operation, and are matched by their effect. These are promotions that were
    /// forwarded to the leader, and any change if the log is inferred or the caller is an
    /// application.
    fn after_its_change(&self, log: &'a Log, operation: &Operation) -> Vec<&'a Configuration> {
        if let Some(index) = log.entry(operation.id) {
            let state = log.after(index);
            return if state.index == index { vec![state] } else { Vec::new() };
        }
        let is_unlinked = is_unattributed(self.history, self.internals, operation);
        let has_same_effect = |state: &&Configuration| match (&operation.call, &state.change) {
            (Call::MemberPromote { id }, Some(Change::Promote(promoted))) => promoted == id,
            (Call::MemberAdd { .. }, Some(Change::Add(_))) => is_unlinked,
            (Call::MemberRemove { id }, Some(Change::Remove(changed)))
            | (Call::MemberUpdate { id, .. }, Some(Change::Update(changed))) => {
                is_unlinked && changed == id
            }
            _ => false,
        };
        let reached = log.between(operation.invoked, operation.completed).iter();
        reached.filter(|state| state.at >= operation.invoked).filter(has_same_effect).collect()
    }
}

/// Checks that a member knows whether it is a learner.
fn check_role(
    status: &Operation,
    id: u64,
    is_learner: bool,
    states: &[Configuration],
    report: &mut Report,
) {
    if states.iter().all(|it| it.members.learners().contains(&id) != is_learner) {
        let role = if is_learner { "a learner" } else { "not a learner" };
        let fact = format!("says that the member is {role}, but the log implies the opposite");
        report.blame(Rule::WrongList, status, fact);
    }
}

/// Checks that a reply's member list is one of the `states` that it may return.
fn check_list(
    states: &[&Configuration],
    operation: &Operation,
    added: Option<u64>,
    members: &[MemberEntry],
    report: &mut Report,
) {
    // The response to an addition must name a member that the log added.
    let has_right_id = match (&operation.call, added) {
        (Call::MemberAdd { .. }, Some(id)) => {
            states.iter().any(|state| state.change == Some(Change::Add(id)))
        }
        (Call::MemberAdd { .. }, None) => false,
        _ => true,
    };
    if has_right_id && states.iter().any(|state| state.members.matches(members)) {
        return;
    }
    let by_the_log = match states {
        [] => "the log shows no such change during the request".to_owned(),
        [state] => {
            format!("the log implies {} since index {}", state.members.describe(), state.index)
        }
        [first, .., last] => format!(
            "according to the log, the members changed from {} at index {} to {} at index {}, \
             and none of these lists matches",
            first.members.describe(),
            first.index,
            last.members.describe(),
            last.index
        ),
    };
    let fact = format!("returned the members {}; {by_the_log}", log::describe_entries(members));
    report.blame(Rule::WrongList, operation, fact);
}
