//! Lists a run's requests, replies, nemesis events and role changes, each as a line with its time.
//! `replay --diff` compares these lines. The messages of watches are not among them.

use super::{MemberTimelines, member_name};
use detsim_record::names::Names;
use detsim_record::{PerMember, RunRecord, Time, words};

/// Requests, replies, nemesis events and role changes, in chronological order.
pub fn moments(run: &RunRecord) -> Vec<(u64, String)> {
    let names = Names::of(run);
    let mut moments = Vec::new();
    let mut add =
        |at: Time, text: String| moments.push((at.0, names.replace_ids(&text).into_owned()));
    for operation in &run.history.operations {
        let number = operation.id.0;
        let client = run.history.client_name(operation.client);
        let whom = member_name(run, operation.member);
        let call = words::call(&operation.call);
        add(operation.invoked, format!("client {client} asks {whom}: {call} #{number}"));
        if let Some(outcome) = &operation.outcome {
            let text = words::outcome(operation);
            // The text of a failure begins with its kind. A success gets one, unless it is just
            // `ok`.
            let kind = if outcome.is_ok() && text != "ok" { "ok: " } else { "" };
            add(operation.completed, format!("#{number} {kind}{text}"));
        }
    }
    for event in run.history.nemesis_events.iter() {
        add(event.at, words::nemesis_event(event));
    }
    for (index, timeline) in MemberTimelines::of(run).0.indexed() {
        let name = member_name(run, index);
        moments.extend(timeline.iter().map(|segment| (segment.from, segment.describe(name))));
    }
    // Stable, so that a nemesis event comes before the change of role that it causes.
    moments.sort_by_key(|(at, _)| *at);
    moments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restarted_member_has_nothing_of_its_role_before_the_kill() {
        let mut history = detsim_record::samples::RecordBuilder::new(1);
        let leader = detsim_record::RaftRole::Leader;
        history.starts(0, &[0], "start n1");
        history.raft(10, 0, leader, 2, 1);
        history.stops(50, &[0], "kill n1");
        history.raft(50, 0, leader, 2, 1);
        history.starts(50, &[0], "start n1 wipe");
        history.raft(70, 0, leader, 2, 1);
        history.run.internals.raft.last_mut().unwrap().incarnation = 1;
        history.stops(80, &[0], "kill n1");
        history.nemesis_event(90, &[], "heal");
        let moments = moments(&history.run).into_iter().skip(3);
        let moments: Vec<_> =
            moments.map(|(at, text)| format!("{} {text}", at / 1_000_000)).collect();
        let expected = "50 kill n1, 50 start n1 wipe, 50 n1 runs, 70 n1 leads in term 2, \
                        80 kill n1, 80 n1 is down, 90 heal";
        assert_eq!(moments.join(", "), expected);
        let events = crate::story::Story::of(&history.run).events;
        assert_eq!(events.iter().filter(|event| event.text == "n1 leads in term 2").count(), 2);
    }
}
