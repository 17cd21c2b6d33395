//! Checks the errors that say something about the members. Each must hold in a configuration that
//! the member can have had.

use detsim_record::{Call, History, Internals, Operation, Rule};
use detsim_spec::errors::LEARNER;

use super::log::{Change, Configuration, Members};
use crate::check::report::Report;

/// Checks an operation that failed with `text`. `configurations` returns those that its member can
/// have had, and is called only if the error is about members.
pub(super) fn check<'a>(
    history: &History,
    internals: &Internals,
    operation: &Operation,
    text: &str,
    configurations: impl Fn() -> &'a [Configuration],
    report: &mut Report,
) {
    let holds_for = |members: &Members| holds(history, internals, operation, text, members);
    // Whether `holds` knows an error does not depend on the list, so an empty list can tell.
    if holds_for(&Members::default()).is_none() {
        return;
    }
    report.count(&[Rule::FalseError], 1);
    // If only this request can have removed the member, that removal does not justify refusing the
    // request.
    let is_only_such_request =
        || history.operations.iter().all(|it| it.id == operation.id || it.call != operation.call);
    let is_own_removal = |configuration: &Configuration| {
        matches!(operation.call, Call::MemberRemove { id }
            if configuration.change == Some(Change::Remove(id)))
            && operation.invoked <= configuration.at
            && is_only_such_request()
    };
    // Only the configurations before that removal can justify the error. If there are none, the
    // log does not show what the member had, and the error is not judged.
    let before_own = configurations().split(is_own_removal).next().unwrap_or_default();
    let Some(last) = before_own.last() else { return };
    if before_own.iter().all(|it| holds_for(&it.members) == Some(false)) {
        let fact = format!("failed with {text:?}, but the log implies {}", last.members.describe());
        report.blame(Rule::FalseError, operation, fact);
    }
}

/// Whether an error is true for this member list; `None` if the error is not about members, or
/// is about the role of a member whose ID is not recorded. etcd gives several of these errors the
/// same gRPC code, so only their texts tell them apart.
fn holds(
    history: &History,
    internals: &Internals,
    operation: &Operation,
    text: &str,
    members: &Members,
) -> Option<bool> {
    Some(match (&operation.call, text.strip_prefix("etcdserver: ")?) {
        _ if text == LEARNER => {
            let own = internals
                .raft
                .iter()
                .rfind(|it| it.member == operation.member && it.at < operation.completed)?;
            members.learners().contains(&own.identity)
        }
        (
            Call::MemberRemove { id } | Call::MemberUpdate { id, .. } | Call::MemberPromote { id },
            "member not found",
        ) => !members.voters().contains(id) && !members.learners().contains(id),
        (Call::MemberPromote { id }, "can only promote a learner member") => {
            members.voters().contains(id)
        }
        (Call::MoveLeader { target }, "bad leader transferee") => {
            !members.voters().contains(target)
        }
        (Call::MemberAdd { is_learner, .. }, "too many learner members in cluster") => {
            // If the process's limit is not recorded, any number of learners may reach it.
            let limit = history.process_of(operation).map_or(0, |it| it.settings.max_learners);
            *is_learner && members.learners().len() >= limit
        }
        (
            Call::MemberAdd { peer_urls, .. } | Call::MemberUpdate { peer_urls, .. },
            "Peer URLs already exists",
        ) => members.may_use(peer_urls),
        _ => return None,
    })
}
