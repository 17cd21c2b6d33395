//! Explains which checks were waived by exemptions, and which event caused each exemption.

use super::sentence::CALL_CHARS_MAX;
use crate::{Exemption, History, RunRecord, Time, Waived, words};

impl RunRecord {
    /// A line for each event that has waived obligations of a rule, in the order of the events.
    pub fn waivers(&self) -> Vec<String> {
        let mut all = Vec::new();
        for check in &self.checks {
            all.extend(check.waived.iter().map(|waived| (&check.checker, waived)));
        }
        all.sort_by_key(|(_, waived)| waived.since);
        let mut lines = Vec::new();
        for (checker, waived) in all {
            let Waived { rule, exemption, since, count } = waived;
            let at = words::duration(since.0);
            // The record has no event for an election that no fault has caused.
            let is_election = exemption == Exemption::NoLeader.name()
                && self.history.nemesis_events.iter().all(|event| event.at != *since);
            let cause = if exemption == Exemption::Starting.name() {
                "while members were starting".to_owned()
            } else if is_election {
                format!("after an election at {at}")
            } else {
                format!("after {} at {at}", event_at(&self.history, *since))
            };
            let count = words::counted(*count, "obligations");
            lines
                .push(format!("{count} of {checker}/{rule} by the exemption {exemption}, {cause}"));
        }
        lines
    }
}

/// Describes what happened at exactly this time. A waiver records only the time of its cause, so
/// the first kind of event that has that time is named. If none has, the cause was a change of Raft
/// state, which the history does not show.
fn event_at(history: &History, at: Time) -> String {
    let events = history.nemesis_events.iter().filter(|event| event.at == at);
    let events = Vec::from_iter(events.map(|event| format!("`{}`", event.what)));
    if !events.is_empty() {
        return words::and(events);
    }
    if at == Time::ZERO {
        return "the beginning of the run".to_owned();
    }
    if history.harness_busy.iter().any(|(from, _)| *from == at) {
        return "detsim became short of processor time".to_owned();
    }
    if history.tcp_timeouts.iter().any(|(when, _)| *when == at) {
        return "a TCP connection timed out".to_owned();
    }
    let request =
        history.operations.iter().rfind(|request| request.invoked == at || request.completed == at);
    let Some(request) = request else { return "a change of raft state".to_owned() };
    format!("op {} ({})", request.id.0, words::cut(&words::call(&request.call), CALL_CHARS_MAX))
}
