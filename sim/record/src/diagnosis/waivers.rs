//! Explains which checks were waived by exemptions, and which event caused each exemption.

use super::sentence::CALL_CHARS_MAX;
use crate::{CheckReport, Exemption, History, RunRecord, Time, Waived, words};

impl RunRecord {
    /// A line for each event that has waived obligations of a rule, in the order of the events.
    pub fn waivers(&self) -> Vec<String> {
        let all = self
            .checks
            .iter()
            .flat_map(|check| check.waived.iter().map(move |waived| (check, waived)));
        let mut all = Vec::from_iter(all);
        all.sort_by_key(|(_, waived)| waived.since);
        let line = |(check, waived): (&CheckReport, &Waived)| {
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
            format!("{count} of {}/{rule} by the exemption {exemption}, {cause}", check.checker)
        };
        all.into_iter().map(line).collect()
    }
}

/// Describes what happened at exactly this time: nemesis events, or else a request.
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
    request.map_or("a change of raft state".to_owned(), |operation| {
        format!(
            "op {} ({})",
            operation.id.0,
            words::cut(&words::call(&operation.call), CALL_CHARS_MAX)
        )
    })
}
