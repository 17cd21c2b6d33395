//! Checks the watches on a program against the same guarantees as the watches on a member.

use detsim_record::{History, MemberIndex, Operation, Rule, Time, Watch, Watched};

use super::{Server, Wrong};
use crate::check::report::Report;
use crate::check::safety::watch::WatchState;

/// Checks one watch, which has at least one response. Returns its first violation, with the time.
/// A watch is not checked if neither its request nor any response shows where it starts.
pub(super) fn check(
    server: &Server<'_>,
    call: &Operation,
    watch: &Watch,
    responses: &[&Watched],
    report: &mut Report,
) -> Option<(Time, Wrong)> {
    let created_revision = responses[0].message.revision;
    let mut watch = watch.clone();
    // A proxy that merges this watch with an existing one need not report its start revision.
    if watch.start_revision == 0 && created_revision == 0 {
        watch.start_revision = responses.iter().find_map(|Watched { message, .. }| {
            let first = message.events.first().map(|event| event.kv.mod_revision);
            first.or(message.progress.then_some(message.revision + 1))
        })?;
    }
    // Only a complete timeline has the previous value of each change.
    watch.prev_kv &= server.is_complete(i64::MAX);
    let mut state = WatchState::new(server.history, call, &watch, Some(&server.timeline));
    let mut is_cancelled = false;
    for &response in responses {
        let message = &response.message;
        // An early progress notification may be meant for the older watches of the stream. After a
        // cancellation, only events can mislead a client.
        let is_early_progress = message.progress && message.revision <= created_revision;
        if is_early_progress || (is_cancelled && message.events.is_empty()) {
            continue;
        }
        is_cancelled |= message.canceled;
        let mut response = response.clone();
        for event in &mut response.message.events {
            event.kv = server.comparable(&event.kv, event.is_delete);
            if !watch.prev_kv {
                event.prev_kv = None;
            }
        }
        state.receive(&response);
    }
    // Only some of the rules about watches apply to a program.
    if let Some((at, wrong)) =
        state.violations.iter().find(|(_, wrong)| report.has_rule(wrong.rule))
    {
        let revision = state.missed.unwrap_or(0);
        return Some((*at, Wrong { rule: wrong.rule, text: wrong.text.clone(), revision }));
    }

    // If the run ended without faults, the watch must have received every change that was
    // acknowledged one recovery time before its end.
    let until = server.history.ended.min(call.completed);
    let healed = undisturbed_since(server.history, call.member, until)?;
    let cutoff = until.before(server.history.recovery_within(until));
    // A proxy that backs off exponentially may wait as long again as the faults have lasted. The
    // time from the beginning of the run until they were healed is an upper bound on that.
    let reconnected = healed.after(healed.since(Time::ZERO));
    if cutoff < reconnected.max(responses[0].at) {
        return None;
    }
    report.count(&[Rule::Undelivered], 1);
    let pending =
        state.first_undelivered(server.floor(&Operation { invoked: cutoff, ..call.clone() }))?;
    let text = format!("the watch never received {pending}");
    Some((until, Wrong { rule: Rule::Undelivered, text, revision: pending.kv.mod_revision }))
}

/// Since when there has been no fault, and every process that the server may depend on has been
/// running. These are all members, because a proxy may know only one, and the applications that the
/// server calls. Unlike in `Health`, the server's clients may start and stop. `None` after a power
/// loss or an instant fault.
fn undisturbed_since(history: &History, server: MemberIndex, until: Time) -> Option<Time> {
    let callees = &history.app_on(server)?.callees;
    let facts = history.facts();
    // After a power loss or a broken connection, a watch may never learn that its connection is
    // gone.
    if facts.processes.power_losses.iter().any(|(at, _)| *at < until)
        || facts.faults.instant.iter().any(|fault| fault.at < until)
    {
        return None;
    }
    facts.undisturbed_since(until, |host| history.app_on(host).is_none() || callees.contains(&host))
}
