//! Checks that `--force-new-cluster` removes all other members from the cluster. The flag rewrites
//! the log, so this rule reads only the history.

use detsim_record::{Body, Call, History, Operation, Rule, Time, Uptime};

use crate::check::report::Report;

/// Checks that a member list after a start with the flag has at most the forced member itself, and
/// one member for each `MemberAdd` call that may have taken effect since.
pub(super) fn check(history: &History, report: &mut Report) {
    for operation in &history.operations {
        let Some(Body::Members { members, .. }) = operation.body() else {
            continue;
        };
        let Some(forced) = forced_at(history, operation) else { continue };
        let may_have_added = |other: &&Operation| {
            matches!(other.call, Call::MemberAdd { .. })
                && forced <= other.completed
                && other.invoked <= operation.completed
        };
        let most = 1 + history.operations.iter().filter(may_have_added).count();
        report.count(&[Rule::WrongList], 1);
        if members.len() > most {
            let fact = format!(
                "returned the members {}; after --force-new-cluster at {} ms, there can be at \
                 most {most}",
                super::log::describe_entries(members),
                forced.since(Time::ZERO).as_millis()
            );
            report.blame(Rule::WrongList, operation, fact);
        }
    }
}

/// When `--force-new-cluster` last took effect on the data of the operation's member. The flag does
/// nothing on an empty data directory, and its effect may be lost if the process crashes before it
/// serves.
fn forced_at(history: &History, operation: &Operation) -> Option<Time> {
    let member = operation.member;
    let processes = &history.facts().processes;
    let &Uptime { from: forced, to: ended, .. } =
        processes.forced().rfind(|up| up.host == member && up.from <= operation.invoked)?;
    // The data comes from the host's previous process, unless it was replaced since then.
    let previous_process =
        history.processes.iter().rfind(|it| it.member == member && it.started < forced)?;
    let is_replaced = processes
        .data_changed(member)
        .any(|at| previous_process.started < at && at <= operation.completed);
    let mut answered = history.sent_to(member).filter(|other| other.has_succeeded());
    let mut stops = history.exits.iter().filter(|exit| exit.is_orderly_stop());
    // The effect is certain if the forced process itself answered this operation or another one,
    // or if it stopped in an orderly way.
    let has_served = operation.completed < ended
        || answered.any(|other| forced <= other.invoked && other.completed <= ended)
        || stops.any(|stop| stop.member == member && stop.at == ended);
    (has_served && !is_replaced).then_some(forced)
}
