//! Parses client events from Jepsen's log: `0 :invoke :write 3`, after any logger prefix. Other
//! lines are skipped.

use super::super::edn::{Edn, Reader};
use super::Wrong;
use super::events::{Event, EventType};

/// Finds `PROCESS :TYPE` in a line. Returns both, and the rest of the line. Returns `None` if the
/// process is not a number, as in the lines of `:nemesis`.
fn event_head(mut rest: &str) -> Option<(u64, EventType, &str)> {
    loop {
        let (before, after) = rest.split_once(':')?;
        let word = after.split(char::is_whitespace).next()?;
        if let Some(kind) = EventType::of(word) {
            let process = before.split_whitespace().next_back()?.parse().ok()?;
            return Some((process, kind, &after[word.len()..]));
        }
        rest = after;
    }
}

/// All events in a log; empty if the text is not a Jepsen log.
pub(super) fn events(text: &str) -> Result<Vec<Event>, Wrong> {
    let mut events = Vec::new();
    for (line, text) in (1..).zip(text.lines()) {
        let Some((process, kind, rest)) = event_head(text) else { continue };
        let mut words = Reader::new(rest);
        let Ok(Some((_, Edn::Keyword(f)))) = words.next_value() else { continue };
        let value = words.next_value().map_err(|wrong| Wrong { line, ..wrong })?;
        let value = value.map_or(Edn::Nil, |(_, value)| value);
        let process = Some(process.to_string());
        events.push(Event { line, process, kind, f: Some(f), key: None, value, time: None });
    }
    Ok(events)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_after_a_colon_and_a_space_is_not_an_event_type() {
        assert_eq!(event_head("worker 3:\u{3000}ok"), None);
        assert_eq!(event_head("worker: info 0 :ok :read 1"), Some((0, EventType::Ok, " :read 1")));
    }
}
