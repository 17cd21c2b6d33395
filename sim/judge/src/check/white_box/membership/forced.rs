//! Checks that `--force-new-cluster` leaves its member alone in the cluster. The flag rewrites the
//! log, so this rule reads only the history.

use detsim_record::{Body, Call, FaultEvent, History, Operation, Time};

use crate::check::report::{Evidence, Report};
use crate::check::support::describe;
use crate::check::support::processes::{is_new_past, moments};

pub(super) fn check(history: &History, report: &mut Report) {
    for operation in &history.operations {
        let Some(Body::Members { members, .. }) = operation.reply().map(|it| &it.body) else {
            continue;
        };
        let Some(forced) = forced_at(history, operation) else { continue };
        let may_have_added = |it: &&Operation| {
            matches!(it.call, Call::MemberAdd { .. })
                && forced <= it.completed
                && it.invoked <= operation.completed
        };
        let most = 1 + history.operations.iter().filter(may_have_added).count();
        report.count(&["wrong-list"], 1);
        if members.len() > most {
            let text = format!(
                "{} returned the members {}; after --force-new-cluster at {} ms, there can be at \
                 most {most}",
                describe::operation(operation),
                super::log::words(members),
                forced.0 / 1_000_000
            );
            report.safety("wrong-list", Evidence::of(&[operation]), text);
        }
    }
}

/// When the flag last took effect on the data that the operation's member has. It does nothing
/// without a log, and its effect may be lost if its process crashes before it serves.
fn forced_at(history: &History, operation: &Operation) -> Option<Time> {
    let member = operation.member;
    let mut events = history.nemesis_events.iter().filter(|it| it.at <= operation.invoked);
    let forced = events.rfind(|it| it.fault_events.contains(&FaultEvent::Forced(member)))?.at;
    let earlier =
        history.processes.iter().rfind(|it| it.member == member && it.started < forced)?;
    let is_replaced = moments(history, member, is_new_past)
        .iter()
        .any(|at| earlier.started < *at && *at <= operation.completed);
    let mut events =
        history.nemesis_events.iter().filter(|it| forced < it.at && it.at <= operation.completed);
    let ended = events.find(|it| it.fault_events.contains(&FaultEvent::Ended(member)));
    let has_served = ended.is_none_or(|ended| {
        let mut answered =
            history.operations.iter().filter(|it| it.member == member && it.reply().is_some());
        answered.any(|it| forced <= it.invoked && it.completed <= ended.at)
            || history
                .exits
                .iter()
                .any(|it| (it.member, it.at) == (member, ended.at) && it.is_orderly_stop())
    });
    (has_served && !is_replaced).then_some(forced)
}
