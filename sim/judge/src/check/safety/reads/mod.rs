//! Local (serializable) reads.
//!
//! A local read may be stale, but must return the state at its header's revision, and that revision
//! must have been committed before the reply.

#[cfg(test)]
mod tests;

use detsim_record::{
    Body, Call, CheckReport, History, Operation, Outcome, Reply, Rule, Txn, TxnOp,
};

use super::linearizability::Timeline;
use crate::check::Checker;
use crate::check::report::{Evidence, Report};
use crate::check::support::agreement::disagreement;
use crate::check::support::describe;
use crate::check::support::floors::{Floor, Floors};
use crate::model::Refusal;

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
        .collect();
    match timeline {
        Some(timeline) => {
            for operation in &reads {
                local_read(operation, (timeline, floors.before(operation)), &mut report);
            }
            let what = format!("serializable reads checked against {}", timeline.basis.name());
            report.checked(&[Rule::WrongLocalRead], reads.len(), &what);
        }
        None if !reads.is_empty() => report.not_checked(format!(
            "the results of serializable reads ({}): no linearization is known",
            reads.len()
        )),
        None => {}
    }
    report.finish()
}

/// The reply is the state at its revision, and that revision was committed.
fn local_read(operation: &Operation, known: (&Timeline, Floor), report: &mut Report) {
    let mismatch = match &operation.outcome {
        Some(Outcome::Ok(reply)) => answered(operation, reply, known),
        Some(Outcome::Fail(text)) => Refusal::from_text(text)
            .and_then(|refusal| refused(operation, refusal, known))
            .map(|text| (Rule::WrongLocalRead, text)),
        _ => None,
    };
    if let Some((rule, text)) = mismatch {
        let text = format!("{}: {text}", describe::operation(operation));
        report.find(rule, Evidence::of(&[operation]), text);
    }
}

fn answered(
    operation: &Operation,
    reply: &Reply,
    (timeline, floor): (&Timeline, Floor),
) -> Option<(Rule, String)> {
    let revision = reply.header.revision;
    match timeline.earliest_time(revision) {
        None => return Some((Rule::WrongLocalRead, format!("revision {revision} never existed"))),
        Some(earliest_time) if earliest_time > operation.completed => {
            let text = format!(
                "it returned revision {revision} at least {} before that revision existed",
                detsim_record::words::duration(earliest_time.0 - operation.completed.0)
            );
            return Some((Rule::WrongLocalRead, text));
        }
        Some(_) => {}
    }
    let taken = match &reply.body {
        Body::Txn(txn) => Some(txn.succeeded),
        _ => None,
    };
    let requested = requested_revisions(&operation.call, taken);
    if let Some(requested) = requested.iter().find(|at| (1..floor.compact_revision).contains(at)) {
        return Some((
            Rule::WrongLocalRead,
            format!("it was answered, although the member had compacted revision {requested}"),
        ));
    }
    if let Some(refusal) = timeline.model.refusals(&operation.call).iter().find(|it| it.is_static())
    {
        return Some((
            Rule::WrongLocalRead,
            format!("it succeeded, but should have failed with: {}", refusal.text()),
        ));
    }
    if let Some(requested) = requested.into_iter().find(|&at| at > revision) {
        let text = format!(
            "it was answered from revision {revision}, below the requested revision {requested}"
        );
        return Some((Rule::WrongLocalRead, text));
    }
    let expected = timeline.model.read_at(&operation.call, revision);
    let found = disagreement(&operation.call, &expected, reply)?;
    Some((Rule::WrongLocalRead, found.text))
}

/// Why a refusal is unjustified, if it is. The member's state lies between its floor and
/// the newest state of the cluster.
fn refused(
    operation: &Operation,
    refusal: Refusal,
    (timeline, floor): (&Timeline, Floor),
) -> Option<String> {
    let requested = requested_revisions(&operation.call, None);
    let newest = floor.revision.max(1);
    match refusal {
        Refusal::Compacted => {
            let compacted = timeline.compact_revision_by(operation.completed);
            let fits = requested.iter().any(|&at| at != 0 && at < compacted.max(0));
            (!fits).then(|| format!("it failed as compacted; the compact revision is {compacted}"))
        }
        Refusal::FutureRevision => {
            let fits = requested.iter().any(|&at| at > newest);
            (!fits).then(|| format!("it got a false future-revision error at revision {newest}"))
        }
        refusal => {
            let fits = timeline.model.refusals(&operation.call).contains(&refusal);
            (!fits)
                .then(|| format!("it failed with an error that does not apply: {}", refusal.text()))
        }
    }
}

/// The revisions that a read names: in the branch that was taken, or in any if that is not known.
fn requested_revisions(call: &Call, taken: Option<bool>) -> Vec<i64> {
    fn branch(ops: &[TxnOp], requested: &mut Vec<i64>) {
        for op in ops {
            if let TxnOp::Range(range) = op {
                requested.push(range.revision);
            }
        }
    }
    let mut requested = Vec::new();
    match call {
        Call::Range(range) => requested.push(range.revision.max(0)),
        Call::Txn(txn) => {
            let Txn { success, failure, .. } = txn.as_ref();
            if taken != Some(false) {
                branch(success, &mut requested);
            }
            if taken != Some(true) {
                branch(failure, &mut requested);
            }
        }
        _ => {}
    }
    requested
}
