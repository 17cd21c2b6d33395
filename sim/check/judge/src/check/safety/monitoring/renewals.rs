//! Checks that a keep-alive which its client has cancelled is not counted as `Unavailable`. etcd's
//! alerts treat that code as a failure of the cluster.

use detsim_record::{Call, History, Operation, Rule, Time};
use detsim_spec::deadlines::REQUEST_TIMEOUT_MIN;
use detsim_spec::outcomes::is_client_timeout;

use super::Scrape;
use crate::check::report::Report;

/// The series that counts the keep-alives that ended with the code `Unavailable`.
pub(crate) const UNAVAILABLE: &str =
    "grpc_server_handled_total{grpc_method=LeaseKeepAlive,grpc_code=Unavailable}";

/// Checks one scrape. The process started at `began`, and has had the same leader since
/// `leader_since`.
pub(super) fn check(
    history: &History,
    (scrape, metrics): Scrape<'_>,
    began: Time,
    leader_since: Time,
    report: &mut Report,
) {
    let Some(counted) = metrics.sum(UNAVAILABLE) else { return };
    // A fault can keep the client's cancellation from reaching the member, or the member's error
    // from reaching the client. `None` at an end of a link stands for the clients.
    let mut faults = history.facts().faults.all().filter(|(at, _)| *at <= scrape.completed);
    let is_disturbed = faults.any(|(_, fault)| {
        fault.members.contains(&scrape.member)
            || fault.links.iter().any(|(from, to)| from.is_none() || to.is_none())
    });
    let unanswered = history.operations.iter().filter(|renewal| {
        matches!(renewal.call, Call::LeaseKeepAlive { .. })
            && renewal.member == scrape.member
            && renewal.completed >= began
            && !scrape.precedes(renewal)
            && !renewal.has_succeeded()
    });
    // A client that gave up before the member's shortest timeout cannot have got an error from the
    // member.
    let is_cancelled = |operation: &&Operation| {
        operation.outcome.as_ref().is_some_and(is_client_timeout)
            && operation.completed.since(operation.invoked) < REQUEST_TIMEOUT_MIN
            && leader_since <= operation.invoked
    };
    let (cancelled, failed): (Vec<_>, Vec<_>) = unanswered.partition(is_cancelled);
    if let Some(first) = cancelled.first()
        && counted > failed.len() as i64
        && !is_disturbed
    {
        let text = format!(
            "{UNAVAILABLE} is {counted}, but at most {} keep-alives can have failed: {first} was \
             cancelled by its client",
            failed.len()
        );
        report.find_in(Rule::CallsMiscounted, &[first, scrape], text);
    }
}
