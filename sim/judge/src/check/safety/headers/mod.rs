//! Checks the ids, term and revision in response headers, and the revisions and version of every
//! key-value pair returned.
//!
//! Within one process, revision and term never decrease. A member's cluster id and member id stay
//! the same, even across restarts, unless its disk was wiped. No two members report the same id. A
//! linearizable operation never returns a revision older than one returned before it was invoked,
//! and no two writes share a revision. A refusal has the status code that etcd gives it.

mod pairs;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use detsim_record::{
    Call, CheckReport, Header, History, MemberIndex, Operation, Outcome, PerMember, Rule, Time,
};

use crate::check::Checker;
use crate::check::obligations;
use crate::check::report::{Evidence, Report};
use crate::check::support::ascending::Ascending;
use crate::check::support::describe;
use crate::check::support::steps::{Step, is_recorded, taken};
use crate::model::{NOT_PRIMARY, Refusal, with_code};

/// An operation that was answered, with the header of its reply.
type Answered<'a> = (&'a Operation, Header);

/// Checks headers against each other, and pairs against headers and each other.
pub(in crate::check) fn check(history: &History) -> CheckReport {
    let mut report = Report::new(Checker::Headers);
    if !is_recorded(history) {
        report.not_checked(
            "response headers and key-value pairs: the history does not record all of them",
        );
        return report.finish();
    }
    let answered: Vec<Answered<'_>> = history.operations.iter().filter_map(answered).collect();
    for member in history.members.indices() {
        let of_member = answered.iter().copied().filter(|(op, _)| op.member == member);
        let lives = lives(history, of_member.collect());
        for life in &lives {
            never_back(history, life, &mut report);
        }
        let headers = lives.iter().map(Vec::len).sum();
        report.checked(
            obligations::HEADERS,
            headers,
            &format!("headers of {}", describe::member(history, member)),
        );
    }
    identities(history, &answered, &mut report);
    never_behind(&answered, &mut report);
    revisions(&answered, &mut report);
    pairs::check(history, &mut report);
    status_codes(history, &mut report);
    report.finish()
}

/// Checks the codes of refusals, by which clients decide whether to retry. A history names a code
/// only if it is not the expected one.
fn status_codes(history: &History, report: &mut Report) {
    let (mut refusals, not_primary) = (0, with_code("Unknown", NOT_PRIMARY));
    for operation in &history.operations {
        let Some(Outcome::Fail(text) | Outcome::Unknown(text)) = &operation.outcome else {
            continue;
        };
        let miscoded = match *text == not_primary {
            true => Some(("Unavailable", "Unknown")),
            false => Refusal::from_miscoded(text).map(|(refusal, code)| (refusal.code(), code)),
        };
        let is_relayed = matches!(operation.call, Call::Concurrency(_));
        let is_refusal = miscoded.is_some() || Refusal::from_text(text).is_some();
        refusals += usize::from(is_refusal && !is_relayed);
        if let Some((due, code)) = miscoded.filter(|_| !is_relayed) {
            let what = describe::operation(operation);
            let text = format!("{what} is refused with the status code {code} instead of {due}");
            report.find(Rule::StatusCode, Evidence::of(&[operation]), text);
        }
    }
    report.checked(obligations::STATUS_CODES, refusals, "status codes of refusals");
}

fn answered(operation: &Operation) -> Option<Answered<'_>> {
    match &operation.outcome {
        Some(Outcome::Ok(reply)) if reply.header.cluster_id != 0 => Some((operation, reply.header)),
        _ => None,
    }
}

/// A member's replies, grouped by process lifetime. Operations that span lifetimes are dropped.
fn lives<'a>(history: &History, answered: Vec<Answered<'a>>) -> Vec<Vec<Answered<'a>>> {
    let processes = &history.facts().processes;
    let mut lives = BTreeMap::<_, Vec<_>>::new();
    for (operation, header) in answered {
        if let Some(began) = processes.serving(operation) {
            lives.entry(began).or_default().push((operation, header));
        }
    }
    lives.into_values().collect()
}

/// Checks that a member's ids are unique and stay the same as long as it keeps its data.
fn identities(history: &History, answered: &[Answered<'_>], report: &mut Report) {
    let processes = &history.facts().processes;
    let pasts: Vec<Vec<Time>> =
        history.members.indices().map(|member| processes.data_changed(member).collect()).collect();
    let mut reported: BTreeMap<(MemberIndex, usize), Answered<'_>> = BTreeMap::new();
    let mut owners: BTreeMap<(u64, u64), (MemberIndex, &Operation)> = BTreeMap::new();
    for &(operation, header) in answered {
        let member = operation.member;
        let Some(moments) = pasts.at(member) else { continue };
        let past = |at: Time| moments.partition_point(|&moment| moment <= at);
        if past(operation.invoked) != past(operation.completed) {
            continue;
        }
        let (first, before) =
            *reported.entry((member, past(operation.invoked))).or_insert((operation, header));
        let identity = (header.cluster_id, header.member_id);
        if (before.cluster_id, before.member_id) != identity {
            let text = format!(
                "{} was answered by member {:x} of cluster {:x}, but {} by member {:x} of cluster \
                 {:x}; both were sent to {}",
                describe::operation(first),
                before.member_id,
                before.cluster_id,
                describe::operation(operation),
                header.member_id,
                header.cluster_id,
                describe::member(history, member)
            );
            report.find(Rule::HeaderIdentity, Evidence::of(&[first, operation]), text);
            continue;
        }
        let (owner, by) = *owners.entry(identity).or_insert((member, operation));
        if owner != member && processes.host_of_data(owner, operation.invoked) == member {
            owners.insert(identity, (member, operation));
        } else if owner != member {
            let text = format!(
                "{} and {} both say that they are member {:x}, in their answers to {} and {}",
                describe::member(history, owner),
                describe::member(history, member),
                header.member_id,
                describe::operation(by),
                describe::operation(operation)
            );
            report.find(Rule::SharedIdentity, Evidence::of(&[by, operation]), text);
        }
    }
}

/// Checks that a reply's revision and term are at least those of every reply received before its
/// request was invoked.
fn never_back(history: &History, life: &[Answered<'_>], report: &mut Report) {
    let of_member = life.iter().copied().filter(|(op, _)| has_member_revision(&op.call));
    let by_start: Vec<Answered<'_>> = of_member.collect();
    let mut newest: Option<(&Operation, i64)> = None;
    let mut latest: Option<(&Operation, u64)> = None;
    replay(&by_start, |moment| match moment {
        Moment::Arrived((earlier, seen)) => {
            if newest.is_none_or(|(_, revision)| seen.revision > revision) {
                newest = Some((earlier, seen.revision));
            }
            if latest.is_none_or(|(_, term)| seen.raft_term > term) {
                latest = Some((earlier, seen.raft_term));
            }
        }
        Moment::Requested((operation, header)) => {
            let went_back = |what: &str, from: String, to: String, earlier: &Operation| {
                format!(
                    "{} went back from {what} {from}, in its answer to {}, to {to}, in its answer \
                     to {}",
                    describe::member(history, operation.member),
                    describe::operation(earlier),
                    describe::operation(operation)
                )
            };
            if let Some((earlier, revision)) = newest.filter(|(_, seen)| header.revision < *seen) {
                let (from, to) = (revision.to_string(), header.revision.to_string());
                let text = went_back("revision", from, to, earlier);
                report.find(Rule::RevisionWentBack, Evidence::of(&[earlier, operation]), text);
            }
            if let Some((earlier, term)) = latest.filter(|(_, seen)| header.raft_term < *seen) {
                let (from, to) = (term.to_string(), header.raft_term.to_string());
                let text = went_back("term", from, to, earlier);
                report.find(Rule::TermWentBack, Evidence::of(&[earlier, operation]), text);
            }
        }
    });
}

/// An event of `replay`.
enum Moment<'a> {
    Arrived(Answered<'a>),
    Requested(Answered<'a>),
}

/// Visits invocations in time order, each after all replies that arrived before it.
fn replay<'a>(answered: &[Answered<'a>], mut visit: impl FnMut(Moment<'a>)) {
    let (mut by_start, mut by_end) = (answered.to_vec(), answered.to_vec());
    by_start.sort_by_cached_key(|(operation, _)| operation.invocation());
    by_end.sort_by_cached_key(|(operation, _)| operation.completion());
    let mut ended = by_end.into_iter().peekable();
    for (operation, header) in by_start {
        while let Some(earlier) = ended.next_if(|(e, _)| e.precedes(operation)) {
            visit(Moment::Arrived(earlier));
        }
        visit(Moment::Requested((operation, header)));
    }
}

/// Checks that a linearizable operation returns at least the newest revision returned before its
/// invocation, and a higher one if it changes keys.
fn never_behind(answered: &[Answered<'_>], report: &mut Report) {
    let mut newest: BTreeMap<u64, (i64, &Operation)> = BTreeMap::new();
    let mut held = 0;
    replay(answered, |moment| match moment {
        Moment::Arrived((operation, header)) => {
            let entry = newest.entry(header.cluster_id).or_insert((header.revision, operation));
            if header.revision > entry.0 {
                *entry = (header.revision, operation);
            }
        }
        Moment::Requested((operation, header)) => {
            if !operation.call.is_mutation() && !operation.call.is_linearizable_read() {
                return;
            }
            held += 1;
            let least = i64::from(is_change(operation));
            let Some(&(revision, earlier)) = newest.get(&header.cluster_id) else { return };
            if header.revision < revision + least {
                let text = format!(
                    "{} is answered from revision {}, although {} had seen revision {revision} \
                     before",
                    describe::operation(operation),
                    header.revision,
                    describe::operation(earlier)
                );
                report.find(Rule::RevisionBehind, Evidence::of(&[earlier, operation]), text);
            }
        }
    });
    report.checked(
        obligations::REVISIONS,
        held,
        "linearizable answers checked against the newest revision returned earlier",
    );
}

/// Whether an answered operation changed keys.
fn is_change(operation: &Operation) -> bool {
    match &operation.outcome {
        Some(Outcome::Ok(reply)) => taken(&operation.call, reply).steps.iter().any(Step::is_change),
        _ => false,
    }
}

/// Checks that every change gets its own revision. In a transaction, steps before the first change
/// must report the previous revision, and all others the new one.
fn revisions(answered: &[Answered<'_>], report: &mut Report) {
    let mut takers: Ascending<&Operation> = Ascending::default();
    for &(operation, header) in answered {
        let Some(Outcome::Ok(reply)) = &operation.outcome else { continue };
        let steps = taken(&operation.call, reply).steps;
        let change = steps.iter().position(Step::is_change);
        if change.is_some() {
            let revision = header.revision.cast_unsigned();
            let taker = *takers.first(header.cluster_id, revision, operation);
            if taker.id != operation.id {
                let text = format!(
                    "{} and {} both wrote revision {}",
                    describe::operation(taker),
                    describe::operation(operation),
                    header.revision
                );
                report.find(Rule::SharedRevision, Evidence::of(&[taker, operation]), text);
            }
        }
        for (at, step) in steps.iter().enumerate() {
            let is_before = change.is_some_and(|change| at < change);
            let due = header.revision - i64::from(is_before);
            if step.revision() != due {
                let text = format!(
                    "{}: operation {} of the transaction reports revision {} instead of {due}",
                    describe::operation(operation),
                    at + 1,
                    step.revision()
                );
                report.find(Rule::StepRevision, Evidence::of(&[operation]), text);
                break;
            }
        }
    }
}

/// Whether the header's revision is the member's own: lease requests are forwarded to the leader,
/// and membership replies carry no revision.
fn has_member_revision(call: &Call) -> bool {
    !matches!(
        call,
        Call::LeaseKeepAlive { .. }
            | Call::LeaseTimeToLive { .. }
            | Call::MemberAdd { .. }
            | Call::MemberRemove { .. }
            | Call::MemberUpdate { .. }
            | Call::MemberPromote { .. }
            | Call::MemberList { .. }
            | Call::MoveLeader { .. }
            | Call::Defragment
            | Call::Watch(_)
    )
}
