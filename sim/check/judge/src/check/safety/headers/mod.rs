//! Checks the parts of responses that the model of keys does not cover: the IDs and the term in
//! their headers, the order of the headers' revisions, and the status codes of refusals.
//!
//! Within one process, revision and term never decrease. A member keeps its cluster ID and its
//! member ID for as long as it keeps its data, and no two members have the same IDs.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use detsim_record::{
    Call, CheckReport, Header, History, MemberIndex, Operation, Outcome, PerMember, Rule, Time,
};
use detsim_spec::model::{NOT_PRIMARY, Refusal, with_code};

use crate::check::Checker;
use crate::check::report::Report;
use crate::check::support::real_time::HighestRevisions;

/// An operation that was answered, with the header of its reply.
type Answered<'a> = (&'a Operation, Header);

/// Checks headers against each other.
pub(in crate::check) fn check(history: &History) -> CheckReport {
    let mut report = Report::new(Checker::Headers);
    let answered: Vec<Answered<'_>> = history.operations.iter().filter_map(with_header).collect();
    for member in history.members.indices() {
        let of_member = answered.iter().copied().filter(|(op, _)| op.member == member);
        let by_process = group_by_process(history, of_member);
        for replies in &by_process {
            check_monotonic(history, replies, &mut report);
        }
        let headers = by_process.iter().map(Vec::len).sum();
        report.count_and_list(
            &[
                Rule::HeaderIdentity,
                Rule::SharedIdentity,
                Rule::RevisionWentBack,
                Rule::TermWentBack,
            ],
            headers,
            &format!("headers of {}", history.member_name(member)),
        );
    }
    check_identities(history, &answered, &mut report);
    check_status_codes(history, &mut report);
    report.finish()
}

/// Checks the status codes of refusals, by which clients decide whether to retry. A history records
/// a code only if the code is unexpected.
fn check_status_codes(history: &History, report: &mut Report) {
    let not_primary = with_code("Unknown", NOT_PRIMARY);
    let mut refusals = 0;
    for operation in &history.operations {
        let Some(Outcome::Fail(text) | Outcome::Unknown(text)) = &operation.outcome else {
            continue;
        };
        // The lock and election services relay refusals with another code.
        if matches!(operation.call, Call::Concurrency(_)) {
            continue;
        }
        // The expected code and the actual code, if they differ.
        let miscoded = if *text == not_primary {
            Some(("Unavailable", "Unknown"))
        } else {
            Refusal::from_miscoded(text).map(|(refusal, code)| (refusal.code(), code))
        };
        if miscoded.is_some() || Refusal::from_text(text).is_some() {
            refusals += 1;
        }
        if let Some((expected, code)) = miscoded {
            let fact = format!("is refused with the status code {code} instead of {expected}");
            report.blame(Rule::StatusCode, operation, fact);
        }
    }
    report.count_and_list(&[Rule::StatusCode], refusals, "status codes of refusals");
}

/// Pairs an operation with its reply's header. `None` if it has no reply, or the header is empty.
fn with_header(operation: &Operation) -> Option<Answered<'_>> {
    let header = operation.reply()?.header;
    (header.cluster_id != 0).then_some((operation, header))
}

/// A member's replies, grouped by process lifetime. Operations that span lifetimes are dropped.
fn group_by_process<'a>(
    history: &History,
    answered: impl Iterator<Item = Answered<'a>>,
) -> Vec<Vec<Answered<'a>>> {
    let processes = &history.facts().processes;
    let mut by_process = BTreeMap::<_, Vec<_>>::new();
    for (operation, header) in answered {
        if let Some(began) = processes.serving(operation) {
            by_process.entry(began).or_default().push((operation, header));
        }
    }
    by_process.into_values().collect()
}

/// Checks that a member's IDs are unique and stay the same as long as it keeps its data.
fn check_identities(history: &History, answered: &[Answered<'_>], report: &mut Report) {
    let processes = &history.facts().processes;
    let data_changes: Vec<Vec<Time>> =
        history.members.indices().map(|member| processes.data_changed(member).collect()).collect();
    // The first response of each member in each generation, which is the number of changes to its
    // data so far.
    let mut reported: BTreeMap<(MemberIndex, usize), Answered<'_>> = BTreeMap::new();
    // For each pair of a cluster ID and a member ID, a response from the host that has it.
    let mut owners: BTreeMap<(u64, u64), &Operation> = BTreeMap::new();
    for &(operation, header) in answered {
        let member = operation.member;
        let Some(moments) = data_changes.at(member) else { continue };
        let changes_by = |at: Time| moments.partition_point(|&moment| moment <= at);
        let generation = changes_by(operation.invoked);
        // If the data changed during the operation, either identity may have answered.
        if generation != changes_by(operation.completed) {
            continue;
        }
        let (first, before) = *reported.entry((member, generation)).or_insert((operation, header));
        let identity = (header.cluster_id, header.member_id);
        if (before.cluster_id, before.member_id) != identity {
            let text = format!(
                "{first} was answered by member {:x} of cluster {:x}, but {operation} by member \
                 {:x} of cluster {:x}; both were sent to {}",
                before.member_id,
                before.cluster_id,
                header.member_id,
                header.cluster_id,
                history.member_name(member)
            );
            report.find_in(Rule::HeaderIdentity, &[first, operation], text);
            continue;
        }
        let by = *owners.entry(identity).or_insert(operation);
        let owner = by.member;
        if owner == member {
            continue;
        }
        // The IDs move with a data directory that is moved to another host.
        if processes.host_of_data(owner, operation.invoked) == member {
            owners.insert(identity, operation);
        } else {
            let text = format!(
                "{} and {} both say that they are member {:x}, in their responses to {by} and \
                 {operation}",
                history.member_name(owner),
                history.member_name(member),
                header.member_id
            );
            report.find_in(Rule::SharedIdentity, &[by, operation], text);
        }
    }
}

/// Checks that a reply's revision and term are at least those of every reply received before its
/// request was invoked. Replies without the member's own revision are left out of both checks.
fn check_monotonic(history: &History, replies: &[Answered<'_>], report: &mut Report) {
    let comparable = replies.iter().filter(|(operation, _)| has_member_revision(&operation.call));
    let mut check = |rule, field: &str, value: fn(&Header) -> i64| {
        let shown = comparable.clone().map(|(operation, header)| (value(header), *operation));
        // `HighestRevisions` works for any number that must not decrease, such as a term.
        let highest = HighestRevisions::of(shown.clone());
        for (to, later) in shown {
            let Some((from, earlier)) = highest.before(later).filter(|(from, _)| to < *from) else {
                continue;
            };
            let text = format!(
                "{} went back from {field} {from}, in its response to {earlier}, to {to}, in its \
                 response to {later}",
                history.member_name(later.member)
            );
            report.find_in(rule, &[earlier, later], text);
        }
    };
    check(Rule::RevisionWentBack, "revision", |header| header.revision);
    check(Rule::TermWentBack, "term", |header| header.raft_term.cast_signed());
}

/// Whether the header's revision is the member's own at the time of the reply. Two lease requests
/// are forwarded to the leader, a watch has many headers, and the other calls in this list carry no
/// revision.
fn has_member_revision(call: &Call) -> bool {
    !call.is_membership_change()
        && !matches!(
            call,
            Call::LeaseKeepAlive { .. }
                | Call::LeaseTimeToLive { .. }
                | Call::MemberList { .. }
                | Call::MoveLeader { .. }
                | Call::Defragment
                | Call::Watch(_)
        )
}
