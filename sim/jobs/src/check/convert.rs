//! Converts another tool's history and its verdict into a run record, so that reports can show it.
//! The record has members and a unit of time only if the file gives them.

use detsim::check::{self, Checker};
use detsim_foreign::objects::{self, End};
use detsim_record::{
    Body, Call, CheckReport, ClientId, Clock, Finding, Header, History, MemberIndex, OpId,
    Operation, Outcome, Reply, Source, Time, UNRECORDED,
};

/// Describes where an imported history of etcd came from. In the findings, it also replaces each
/// operation's number by its location in the original file.
pub fn locate(history: &History, checks: &mut [CheckReport], locations: Vec<String>) -> Source {
    let mut is_linearizable = true;
    for finding in checks.iter_mut().flat_map(|report| &mut report.findings) {
        is_linearizable &= !finding.is_of(Checker::Linearizability);
        finding.explanation = with_locations(&finding.explanation, &locations);
    }
    // The longest valid order only serves to explain a violation. A restore begins a new history,
    // so no single order can span both sides of it.
    let shows_order = !is_linearizable && history.restored.is_empty() && history.imported == 0;
    let order = if shows_order { check::longest_order(history) } else { None };
    Source { locations, clock: Clock::Nanoseconds, order }
}

/// Replaces the `op 4` in each `op 4 (put …)` by the operation's location. Only the displayed
/// text depends on this match, and never a verdict.
fn with_locations(text: &str, locations: &[String]) -> String {
    let mut parts = text.split("op ");
    let mut located = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let rest = part.trim_start_matches(|character: char| character.is_ascii_digit());
        let number = part[..part.len() - rest.len()].parse::<usize>().ok();
        let is_name = rest.starts_with(" (") && !located.ends_with(char::is_alphanumeric);
        match number.and_then(|number| locations.get(number)) {
            Some(location) if is_name => located.extend([location.as_str(), rest]),
            _ => located.extend(["op ", part]),
        }
    }
    located
}

/// Converts a violation in another database's history into a finding. Until [`as_shown`] has
/// processed the finding, it has no time, and its operations are indexes into the original history.
pub fn finding(violation: objects::Violation) -> Finding {
    Finding {
        rule: detsim_record::RuleId::BuiltIn(violation.rule, Some(Checker::Linearizability)),
        operations: violation.operations.into_iter().map(|index| OpId(index as u32)).collect(),
        ..Finding::of(violation.rule, violation.text, Time::ZERO)
    }
}

/// Converts another database's history for display. The operations keep their original text, and
/// are renumbered by invocation time, both in the history and in `report`.
pub fn as_shown(history: &objects::History, report: &mut CheckReport) -> (History, Source) {
    let clock = clock(&history.operations);
    let mut sorted: Vec<_> = history.operations.iter().enumerate().collect();
    sorted.sort_by_key(|(_, operation)| operation.invoked);
    // The new ID of each operation, by its index in the original history.
    let mut ids = vec![OpId(0); sorted.len()];
    for ((index, _), id) in sorted.iter().zip(0..) {
        ids[*index] = OpId(id);
    }
    let operations: Vec<Operation> =
        sorted.iter().map(|(index, op)| shown_operation(op, ids[*index], clock)).collect();
    // An operation that never returned ends at its invocation.
    let end = |op: &Operation| if op.completed == Time::NEVER { op.invoked } else { op.completed };
    for finding in &mut report.findings {
        for op in &mut finding.operations {
            *op = ids[op.0 as usize];
        }
        let ends = finding.operations.iter().map(|op| end(&operations[op.0 as usize]));
        finding.at = ends.max().unwrap_or_default();
    }
    let order = if report.findings.is_empty() { None } else { objects::longest_order(history) };
    let source = Source {
        locations: sorted.iter().map(|(_, operation)| operation.location.clone()).collect(),
        clock,
        order: order.map(|order| order.map(|index| ids[index])),
    };
    let ended = operations.iter().map(end).max().unwrap_or_default();
    (History { operations, ended, ..History::default() }, source)
}

/// Decides whether reports show the file's timestamps, or only the order of its events. The checker
/// has used the order, so timestamps are shown only if they agree with it. Porcupine's timestamps
/// have no unit, and count as an order.
fn clock(operations: &[objects::Operation]) -> Clock {
    let ends = |op: &objects::Operation| [(op.invoked, op.times.0), (op.returned, op.times.1)];
    let mut events: Vec<(u64, u64)> = operations.iter().flat_map(ends).collect();
    events.sort_unstable();
    // A file without timestamps has the positions of its events as their times.
    let is_timed = events.iter().any(|(position, time)| position != time);
    if is_timed && events.is_sorted_by_key(|(_, time)| time) {
        Clock::Nanoseconds
    } else {
        Clock::Logical
    }
}

/// Converts one operation, with the times that `clock` selects.
fn shown_operation(operation: &objects::Operation, id: OpId, clock: Clock) -> Operation {
    let header = Header { revision: UNRECORDED, ..Header::default() };
    let (invoked, completed) = match clock {
        Clock::Nanoseconds => operation.times,
        Clock::Logical => (operation.invoked, operation.returned),
    };
    Operation {
        id,
        client: ClientId(operation.process),
        member: MemberIndex(0),
        invoked: Time(invoked),
        call: Call::Foreign { what: operation.text.clone() },
        completed: Time(completed),
        outcome: match operation.end {
            End::Done => Some(Outcome::Ok(Reply { header, body: Body::Foreign })),
            End::Failed => Some(Outcome::Fail(String::new())),
            End::Unknown => None,
        },
        login: None,
        sequence: Default::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_of_operations_are_replaced() {
        let locations = ["line 7".to_owned(), "line 9".to_owned()];
        assert_eq!(
            with_locations("op 1 (put \"op 0\"), loop 0 (x), op 2 (get), op 0 (get)", &locations),
            "line 9 (put \"op 0\"), loop 0 (x), op 2 (get), line 7 (get)"
        );
    }
}
