//! Pairs invocations with completions by process, independently of the file format.

use std::collections::BTreeMap;

use super::super::edn::Edn;
use super::Wrong;
use super::transactions::is_transaction;
use crate::objects::{End, Operation};

pub(super) const NO_PROCESS: &str = "expected an operation with `:process`";

/// A client's invocation or completion.
pub(super) struct Event {
    /// The line on which the event begins.
    pub line: usize,
    /// The `:process` as the file has it. `None` if the event has none, and then it counts as a
    /// separate client.
    pub process: Option<String>,
    pub kind: EventType,
    /// The name of `:f`.
    pub f: Option<String>,
    /// The key, if the event has one separate from its value.
    pub key: Option<Edn>,
    pub value: Edn,
    /// The timestamp, if the event has one.
    pub time: Option<u64>,
}

impl Event {
    /// `txn` if the value is a transaction, otherwise the name of `:f`.
    pub fn function(&self) -> &str {
        if is_transaction(&self.value) { "txn" } else { self.f.as_deref().unwrap_or("") }
    }
}

/// An event's `:type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EventType {
    Invoke,
    Ok,
    Fail,
    Info,
}

impl EventType {
    pub fn of(name: &str) -> Option<EventType> {
        match name {
            "invoke" => Some(EventType::Invoke),
            "ok" => Some(EventType::Ok),
            "fail" => Some(EventType::Fail),
            "info" => Some(EventType::Info),
            _ => None,
        }
    }
}

/// An invocation paired with its completion, if it has one.
pub(super) struct Paired {
    process: u32,
    /// The invocation's `:f`, as the file has it.
    f: Option<String>,
    /// The invocation's [`Event::function`].
    pub function: String,
    pub key: Option<Edn>,
    /// The line of the invocation.
    pub line: usize,
    /// Positions in the file, which lists events in real-time order. An operation with an unknown
    /// outcome may take effect at any later time, so it returns at `u64::MAX`.
    invoked: u64,
    returned: u64,
    /// The invocation and completion times, in nanoseconds. An event without `:time` has its
    /// position instead. These times order operations only if every event of the file has one.
    invoked_ns: u64,
    returned_ns: u64,
    pub end: End,
    /// The invocation's value.
    pub requested: Edn,
    /// The completion's value, if it is `:ok`.
    pub answered: Option<Edn>,
}

impl Paired {
    /// Converts to an `Operation` that is displayed as `text`.
    pub fn operation(&self, text: String) -> Operation {
        let Paired { process, invoked, returned, end, line, .. } = *self;
        let times = (self.invoked_ns, self.returned_ns);
        Operation { process, text, location: format!("line {line}"), invoked, returned, times, end }
    }

    /// An error that says `what` is not understood about this operation.
    pub fn wrong(&self, what: impl Into<String>) -> Wrong {
        Wrong { line: self.line, what: what.into() }
    }

    /// Whether this reads one object and changes nothing.
    pub fn is_read(&self) -> bool {
        matches!(self.function.as_str(), "read" | "get")
    }

    /// An operation that is not completed yet, invoked at a position of the file.
    fn begin(event: &Event, process: u32, at: u64, time: u64) -> Paired {
        Paired {
            process,
            f: event.f.clone(),
            function: event.function().to_owned(),
            key: event.key.clone(),
            line: event.line,
            invoked: at,
            returned: u64::MAX,
            invoked_ns: time,
            returned_ns: u64::MAX,
            end: End::Unknown,
            requested: event.value.clone(),
            answered: None,
        }
    }

    /// Applies the completion at a position of the file. After `:info`, the outcome stays unknown.
    fn complete(&mut self, event: Event, at: u64, time: u64) {
        self.key = self.key.take().or(event.key);
        match event.kind {
            EventType::Ok => {
                self.end = End::Done;
                self.answered = Some(event.value);
            }
            EventType::Fail => self.end = End::Failed,
            EventType::Info | EventType::Invoke => return,
        }
        self.returned = at;
        self.returned_ns = time;
    }
}

/// Pairs invocations with completions, and returns the operations in the order of invocation. If no
/// event is an invocation, which `has_invocations` says, each operation is assumed to begin after
/// the previous one of its process. It is an error if the events of a process do not alternate, or
/// disagree on their `:f`.
pub(super) fn pair(events: Vec<Event>, has_invocations: bool) -> Result<Vec<Paired>, Wrong> {
    // The index of each process's pending operation.
    let mut pending: BTreeMap<String, usize> = BTreeMap::new();
    // The position of each process's last completion, if the file has no invocations.
    let mut last_completions: BTreeMap<String, u64> = BTreeMap::new();
    let mut named = BTreeMap::new();
    let mut ops: Vec<Paired> = Vec::new();
    for (event, at) in events.into_iter().zip(1..) {
        let wrong = |what: String| Err(Wrong { line: event.line, what });
        let process = match &event.process {
            Some(process) => process.clone(),
            None if has_invocations => return wrong(NO_PROCESS.to_owned()),
            None => format!("of event {at}"),
        };
        let number = process_number(&process, &mut named);
        let time = event.time.unwrap_or(at);
        let index = match (event.kind, pending.remove(&process)) {
            (EventType::Invoke, Some(index)) => {
                let before = ops[index].line;
                return wrong(format!(
                    "process {process} invokes an operation while its operation from line \
                     {before} has not completed"
                ));
            }
            (EventType::Invoke, None) => {
                pending.insert(process, ops.len());
                ops.push(Paired::begin(&event, number, at, time));
                continue;
            }
            (_, Some(index)) => index,
            (_, None) if has_invocations => {
                return wrong(format!(
                    "process {process} completes an operation it did not invoke"
                ));
            }
            // The file has only completions. Positions start at 1, so 0 precedes all events.
            (_, None) => {
                let previous = last_completions.insert(process.clone(), at).unwrap_or(0);
                ops.push(Paired::begin(&event, number, previous, time));
                ops.len() - 1
            }
        };
        if let (Some(began), Some(ended)) = (&ops[index].f, &event.f)
            && began != ended
        {
            return wrong(format!(
                "process {process} completes `:{ended}`, but had invoked `:{began}`"
            ));
        }
        ops[index].complete(event, at, time);
    }
    ops.sort_by_key(|op| op.invoked);
    Ok(ops)
}

/// The number of a process. Those with names are numbered from the top down, to stay apart from
/// those with numbers, and are remembered in `named`.
fn process_number(process: &str, named: &mut BTreeMap<String, u32>) -> u32 {
    if let Ok(number) = process.parse() {
        return number;
    }
    let unused = u32::MAX - named.len() as u32;
    *named.entry(process.to_owned()).or_insert(unused)
}
