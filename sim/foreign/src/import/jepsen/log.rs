//! Parses client events from Jepsen's log: `0 :invoke :write 3`, after any logger prefix. Other
//! lines are skipped.

use super::super::edn::{Edn, Reader};
use super::Wrong;
use super::events::{Event, EventType};

/// Parses the client event on a line, if there is one.
fn event(text: &str, line: usize) -> Option<Result<Event, Wrong>> {
    let mut rest = text;
    let (process, kind, rest) = loop {
        let (before, after) = rest.split_once(':')?;
        let word = after.split_whitespace().next()?;
        if let Some(kind) = EventType::of(word) {
            break (before.split_whitespace().next_back()?, kind, &after[word.len()..]);
        }
        rest = after;
    };
    let process = Some(process.parse::<u64>().ok()?.to_string());
    let mut words = Reader::new(rest);
    let mut next = || match words.next() {
        Ok(value) => Ok(value.map_or(Edn::Nil, |(_, value)| value)),
        Err(error) => Err((line, error.what)),
    };
    let Edn::Keyword(f) = next().ok()? else { return None };
    let event = |value| Event { line, process, kind, f: Some(f), key: None, value, time: None };
    Some(next().map(event))
}

/// All events in a log; empty if the text is not a Jepsen log.
pub(super) fn events(text: &str) -> Result<Vec<Event>, Wrong> {
    (1..).zip(text.lines()).filter_map(|(line, text)| event(text, line)).collect()
}
