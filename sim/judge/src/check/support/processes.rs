//! Which of a member's successive processes has answered an operation.

use detsim_record::{FaultEvent, History, MemberIndex, NemesisEvent, Operation, Time};

/// The times at which a member's processes began and ended.
pub(in crate::check) struct Processes(Vec<Time>);

impl Processes {
    pub fn of(history: &History, member: MemberIndex) -> Processes {
        Processes(moments(history, member, is_boundary))
    }

    /// When the process that has served an operation began, which names it. `None` if the operation
    /// spans more than one.
    pub fn serving(&self, operation: &Operation) -> Option<Time> {
        let passed = |at: Time| self.0.partition_point(|&boundary| boundary <= at);
        let before = &self.0[..passed(operation.invoked)];
        (before.len() == passed(operation.completed))
            .then(|| before.last().copied().unwrap_or(Time::ZERO))
    }
}

/// Whether a nemesis event separates two process lifetimes.
fn is_boundary(event: &NemesisEvent) -> bool {
    let is_one = |fault_event: &FaultEvent| {
        matches!(fault_event, FaultEvent::Started(_) | FaultEvent::Ended(_))
    };
    is_new_past(event) || event.fault_events.iter().any(is_one)
}

/// Whether a nemesis event wipes or replaces a member's data.
pub(in crate::check) fn is_new_past(event: &NemesisEvent) -> bool {
    event.fault_events.iter().any(|fault_event| {
        matches!(
            fault_event,
            FaultEvent::Wiped(_)
                | FaultEvent::Restored(_)
                | FaultEvent::Elsewhere(_)
                | FaultEvent::Copied { .. }
        )
    })
}

/// When the events of a kind happened to a member.
pub(in crate::check) fn moments(
    history: &History,
    member: MemberIndex,
    is_one: fn(&NemesisEvent) -> bool,
) -> Vec<Time> {
    let concerns =
        |event: &&NemesisEvent| event.members.is_empty() || event.members.contains(&member);
    let nemesis_events = history.nemesis_events.iter().filter(concerns);
    nemesis_events.filter(|event| is_one(event)).map(|event| event.at).collect()
}
