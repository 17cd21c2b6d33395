//! Checks local (serializable) reads.
//!
//! A local read may be stale, but must return the state at its header's revision, and that revision
//! must have been committed before the reply.

#[cfg(test)]
mod tests;

use detsim_record::{Call, CheckReport, History, Operation, Range, Reason, Reply, Rule};
use detsim_spec::answers::Disagreement;
use detsim_spec::model::Refusal;
use detsim_spec::outcomes::{Completion, completion};
use detsim_spec::requests::{Step, ranges, taken};

use super::linearizability::Timeline;
use crate::check::Checker;
use crate::check::report::{Report, Violation};
use crate::check::support::floors::{Floor, Floors};

/// Checks local reads against the timeline.
pub(in crate::check) fn check(
    history: &History,
    timeline: Option<&Timeline>,
    floors: &Floors<'_>,
) -> CheckReport {
    let mut report = Report::new(Checker::Reads);
    let reads: Vec<&Operation> = history
        .operations
        .iter()
        .filter(|operation| operation.call.is_serializable_read())
        // Any other outcome says nothing about the keys.
        .filter(|read| matches!(completion(read), Completion::Answered(_) | Completion::Refused(_)))
        .collect();
    match timeline {
        Some(timeline) => {
            for operation in &reads {
                check_read(operation, timeline, floors.before(operation), &mut report);
            }
            let what = format!("serializable reads checked against {}", timeline.basis.name());
            report.count_and_list(&[Rule::WrongLocalRead], reads.len(), &what);
        }
        None if !reads.is_empty() => report.not_checked(
            Reason::Undecidable,
            format!(
                "the results of serializable reads ({}): no linearization is known",
                reads.len()
            ),
        ),
        None => {}
    }
    report.finish()
}

/// Checks that a reply shows the state at a committed revision, or that a refusal can be true.
fn check_read(operation: &Operation, timeline: &Timeline, floor: Floor, report: &mut Report) {
    let wrong = match completion(operation) {
        Completion::Answered(reply) => wrong_reply(operation, reply, timeline, floor),
        Completion::Refused(refusal) => wrong_refusal(operation, refusal, timeline, floor),
        Completion::Failed | Completion::Unknown => None,
    };
    if let Some(text) = wrong {
        report
            .violation(Violation::of(operation, Disagreement { rule: Rule::WrongLocalRead, text }));
    }
}

/// What is wrong with a reply, if anything.
fn wrong_reply(
    operation: &Operation,
    reply: &Reply,
    timeline: &Timeline,
    floor: Floor,
) -> Option<String> {
    let call = &operation.call;
    let revision = reply.header.revision;
    if !timeline.may_exist_by(revision, operation.completed) {
        return Some(format!("it returned revision {revision}, which did not exist then"));
    }
    for step in taken(operation).steps {
        if let Step::Range { range: &Range { revision: requested @ 1.., .. }, .. } = step
            && !(floor.compact_revision..=revision).contains(&requested)
        {
            return Some(format!(
                "it read revision {requested}, although the member was at revision {revision} \
                 and had compacted up to revision {}",
                floor.compact_revision
            ));
        }
    }
    let model = &timeline.model;
    let refusal = model.refusals(call).into_iter().find(|refusal| refusal.is_static());
    let result = match refusal {
        Some(refusal) => Err(refusal),
        None => Ok(model.read_at(call, revision)),
    };
    Some(model.disagreement(call, &result, Completion::Answered(reply))?.text)
}

/// Why a refusal is wrong; `None` if it may be right. The member's state lies between its floor,
/// which is the newest state that it has already shown, and the newest state of the cluster.
fn wrong_refusal(
    operation: &Operation,
    refusal: Refusal,
    timeline: &Timeline,
    floor: Floor,
) -> Option<String> {
    let requested = Vec::from_iter(ranges(&operation.call).map(|range| range.revision));
    let reached = floor.revision.max(1);
    let (fits, why) = match refusal {
        Refusal::Compacted => {
            let compacted = timeline.compact_revision_by(operation.completed);
            // Revision 0 means the newest. A plain range treats a negative revision like 0, but a
            // range in a transaction may be refused for it.
            let fits = requested.iter().any(|&at| at != 0 && at < compacted.max(0))
                && !matches!(&operation.call, Call::Range(range) if range.revision < 0);
            let why = format!(
                "the error that its revision is compacted, but the compact revision is {compacted}"
            );
            (fits, why)
        }
        Refusal::FutureRevision => (
            requested.iter().any(|&at| at > reached),
            format!(
                "the error that its revision is a future revision, but the member had reached \
                 revision {reached}"
            ),
        ),
        refusal => (
            timeline.model.refusals(&operation.call).contains(&refusal),
            format!("an error that does not apply: {}", refusal.text()),
        ),
    };
    (!fits).then(|| format!("it failed with {why}"))
}
