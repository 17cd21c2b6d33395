//! Reads an event from its map, in EDN or JSON.

use super::super::edn::Edn;
use super::super::unsupported::Unsupported;
use super::FUNCTIONS;
use super::events::{Event, EventType, NO_PROCESS};

/// The fields that this reader interprets.
const FIELDS: [&str; 6] = ["type", "process", "f", "value", "key", "time"];

/// Fields that can be ignored, because they say only where, when or why something happened.
const ANNOTATIONS: [&str; 21] = [
    "index",
    "node",
    "host",
    "client",
    "thread",
    "latency",
    "duration",
    "final?",
    "error",
    "errors",
    "exception",
    "cause",
    "reason",
    "message",
    "msg",
    "debug",
    "comment",
    "retries",
    "attempts",
    "sleep",
    "txn-id",
];

/// Converts a map to an event; `None` if the event is not from a client, as those of the nemesis
/// are not. Unknown fields are noted in `unsupported`. An error says what is malformed.
pub(super) fn event(
    line: usize,
    map: &Edn,
    unsupported: &mut Unsupported<'_>,
) -> Result<Option<Event>, &'static str> {
    let Edn::Map(entries) = map else { return Err("expected an operation, which is a map") };
    let function = match map.get("f") {
        None | Some(Edn::Nil) => None,
        Some(Edn::Keyword(name) | Edn::Text(name)) => Some(name.clone()),
        Some(other) => Some(other.to_string()),
    };
    let process = map.get("process");
    let kind = map.get("type").and_then(Edn::name).and_then(EventType::of);
    let time = map.get("time").and_then(Edn::integer);
    let event = Event {
        line,
        process: process.map(Edn::to_string),
        // A missing type is refused below, once the event is known to be a client's.
        kind: kind.unwrap_or(EventType::Info),
        f: function,
        key: map.get("key").filter(|key| **key != Edn::Nil).cloned(),
        value: map.get("value").cloned().unwrap_or(Edn::Nil),
        // Jepsen writes -1 for an unknown time.
        time: time.and_then(|time| u64::try_from(time).ok()),
    };
    match process {
        Some(name) if name.integer().is_none() && is_nemesis(name, &event) => return Ok(None),
        // Only transactions may come without processes. `events::pair` then treats each as a client
        // of its own, provided that the history has no invocations.
        None if event.function() != "txn" => return Err(NO_PROCESS),
        _ => {}
    }
    if kind.is_none() {
        return Err("expected `:type` :invoke, :ok, :fail or :info");
    }
    if event.kind == EventType::Invoke && event.function().is_empty() {
        return Err("expected an operation with `:f`");
    }
    for (key, _) in entries.iter().filter(|(_, value)| !value.is_default()) {
        let name = match key.name() {
            Some(name) if FIELDS.contains(&name) || ANNOTATIONS.contains(&name) => continue,
            Some(name) => name,
            None => &key.to_string(),
        };
        unsupported.field(name, &format!("line {line}"));
    }
    Ok(Some(event))
}

/// Whether an event whose process has a `name` instead of a number comes from a nemesis.
///
/// Jepsen numbers its clients and names its nemesis, but other tools name their clients too. So a
/// process without "nemesis" in its name counts as a client if the event looks like a request: it
/// has a supported function, or it completes with `:ok` or `:fail`, where a nemesis uses `:info`.
fn is_nemesis(name: &Edn, event: &Event) -> bool {
    let is_request = FUNCTIONS.contains(&event.function())
        || matches!(event.kind, EventType::Ok | EventType::Fail);
    name.to_string().contains("nemesis") || !is_request
}
