//! Parses client events from Jepsen's log: `0 :invoke :write 3`, after any logger prefix. Other
//! lines are skipped.

use super::super::edn::{Edn, Reader};
use super::Wrong;
use super::events::{Event, Process};

/// The event of a line, if it has one.
fn event(line: &str, number: usize) -> Option<Result<Event, Wrong>> {
    let mut rest = line;
    let (process, kind, rest) = loop {
        let (before, after) = rest.split_once(':')?;
        let kind = after.split_whitespace().next()?;
        if matches!(kind, "invoke" | "ok" | "fail" | "info") {
            break (before.split_whitespace().next_back()?, kind, &after[kind.len()..]);
        }
        rest = after;
    };
    let mut words = Reader::new(rest);
    let mut next = || match words.next() {
        Ok(value) => Ok(value.map_or(Edn::Nil, |(_, value)| value)),
        Err(error) => Err((number, error.what)),
    };
    let process = process.parse().ok().map(Process::Numbered);
    let function = next().ok()?.keyword()?.to_owned();
    let kind = kind.to_owned();
    let event =
        |value| Event { line: number, process, kind, function, key: None, value, time: None };
    Some(next().map(event))
}

/// All events in a log; empty if the text is not a Jepsen log.
pub(super) fn events(text: &str) -> Result<Vec<Event>, Wrong> {
    (1..).zip(text.lines()).filter_map(|(number, line)| event(line, number)).collect()
}
