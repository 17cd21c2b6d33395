//! Finds the known gaps that apply to a response or an error.

use detsim_record::{Body, Call, Operation, Reply};
use detsim_spec::errors::{
    ELECTION_NO_LEADER, ELECTION_NOT_LEADER, SESSION_EXPIRED, applies, bare, error_of,
};
use detsim_spec::outcomes::{INVALID_TOKEN, NO_SPACE};

use super::Known;
use crate::check::Store;
use crate::check::gaps::Gap;
use crate::check::report::Report;

/// The ends of the errors that are only checked to have a possible cause.
const UNCERTAIN: [&str; 5] = [
    INVALID_TOKEN,
    NO_SPACE,
    "user name not found",
    "unhealthy cluster",
    "not enough started members",
];

/// Lists the gaps that apply to the outcomes of one store.
pub(super) fn list(store: &Store<'_>, known: &Known<'_>, report: &mut Report) {
    for operation in known.history.operations.iter().filter(|it| store.has_served(it.id)) {
        if let Some(reply) = operation.reply() {
            of_reply(known, operation, reply, report);
        } else if let Some(text) = error_of(operation).map(bare)
            && applies(&operation.call, text).is_some()
        {
            of_error(known, &operation.call, text, report);
        }
    }
    if !known.history.watched.is_empty() {
        report.gap(Gap::InnerHeaders);
    }
}

/// Lists what is not checked of a successful response.
fn of_reply(known: &Known<'_>, operation: &Operation, reply: &Reply, report: &mut Report) {
    let gaps: &[Gap] = match &reply.body {
        Body::Hash(_) | Body::HashKv { .. } => &[Gap::Hashes],
        Body::Snapshot { .. } => &[Gap::Sizes],
        Body::Status { .. } => &[Gap::Sizes, Gap::OmittedFields, Gap::Status],
        Body::LeaseGrant { .. }
        | Body::Acquired { create_revision: Some(_), .. }
        | Body::Members { added: Some(_), .. } => &[Gap::OmittedFields],
        Body::Txn(_) => &[Gap::InnerHeaders],
        Body::Metrics(_) => &[Gap::Metrics],
        Body::Observed(_) => &[Gap::SkippedLeaders],
        _ => &[],
    };
    gaps.iter().for_each(|gap| report.gap(*gap));
    let needs_log =
        matches!(reply.body, Body::Members { .. } | Body::AuthStatus { .. } | Body::Status { .. });
    if needs_log && known.log.is_none() {
        report.gap(Gap::WithoutLog);
    }
    // The model gives the exact revision of these calls, and some headers have none.
    let revision = reply.header.revision;
    let is_exact = operation.call.is_linearizable() || operation.call.is_serializable_read();
    if !is_exact
        && revision > 0
        && known.timeline.is_none_or(|it| it.may_exist_by(revision + 1, operation.completed))
    {
        report.gap(Gap::HeaderRevision);
    }
}

/// Lists what is not checked of an error that asserts something.
fn of_error(known: &Known<'_>, call: &Call, text: &str, report: &mut Report) {
    if UNCERTAIN.iter().any(|end| text.ends_with(end)) {
        report.gap(Gap::UncertainError);
    }
    let needs_log = call.is_membership_change()
        || matches!(call, Call::MoveLeader { .. })
        || [ELECTION_NO_LEADER, ELECTION_NOT_LEADER, SESSION_EXPIRED].contains(&text);
    if needs_log && known.log.is_none() {
        report.gap(Gap::WithoutLog);
    }
}
