//! Pairs invocations with completions by process, independently of the file format.

use std::collections::BTreeMap;

use super::super::edn::Edn;
use super::{Wrong, transactions};
use crate::objects::{End, Operation};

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
        if transactions::is_one(&self.value) { "txn" } else { self.f.as_deref().unwrap_or("") }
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

/// An invocation paired with its completion.
pub(super) struct Done {
    process: u32,
    pub function: String,
    pub key: Option<Edn>,
    /// The line of the invocation.
    pub line: usize,
    /// Positions in the file, which lists events in real-time order.
    invoked: u64,
    returned: u64,
    /// The invocation and completion times, in nanoseconds.
    invoked_ns: u64,
    returned_ns: u64,
    pub end: End,
    /// The invocation's value.
    pub requested: Edn,
    /// The completion's value, if it is `:ok`.
    pub answered: Option<Edn>,
}

impl Done {
    /// Converts to an `Operation` that is displayed as `text`.
    pub fn operation(&self, text: String) -> Operation {
        let Done { process, invoked, returned, end, line, .. } = *self;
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
    fn begin(event: &Event, process: u32, at: u64, time: u64) -> Done {
        Done {
            process,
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

/// Pairs invocations with completions, and returns the operations in the order of invocation. If a
/// file has only completions, each operation is assumed to begin after the previous one of its
/// process.
pub(super) fn pair(events: Vec<Event>) -> Result<Vec<Done>, Wrong> {
    let has_invocations = events.iter().any(|event| event.kind == EventType::Invoke);
    // Each process's pending operation, with the `:f` of its invocation.
    let mut open: BTreeMap<String, (usize, Option<String>)> = BTreeMap::new();
    // The position of each process's last completion, if the file has no invocations.
    let mut last: BTreeMap<String, u64> = BTreeMap::new();
    // Named processes are numbered from the top down, to stay apart from the numbered ones.
    let mut numbers: BTreeMap<String, u32> = BTreeMap::new();
    let mut done: Vec<Done> = Vec::new();
    for (event, at) in events.into_iter().zip(1..) {
        let wrong = |what: String| Err(Wrong { line: event.line, what });
        if event.process.is_none() && has_invocations {
            return wrong("expected an operation with `:process`".to_owned());
        }
        let process = event.process.clone().unwrap_or_else(|| format!("of event {at}"));
        let unused = u32::MAX - numbers.len() as u32;
        let number =
            process.parse().unwrap_or_else(|_| *numbers.entry(process.clone()).or_insert(unused));
        let time = event.time.unwrap_or(at);
        let index = match (event.kind, open.remove(&process)) {
            (EventType::Invoke, Some((before, _))) => {
                let before = done[before].line;
                return wrong(format!(
                    "process {process} invokes an operation while its operation from line \
                     {before} has not completed"
                ));
            }
            (EventType::Invoke, None) => {
                done.push(Done::begin(&event, number, at, time));
                open.insert(process, (done.len() - 1, event.f));
                continue;
            }
            (_, Some((_, Some(began)))) if event.f.as_ref().is_some_and(|it| *it != began) => {
                let ended = event.f.as_deref().unwrap_or_default();
                return wrong(format!(
                    "process {process} completes `:{ended}`, but had invoked `:{began}`"
                ));
            }
            (_, Some((index, _))) => index,
            (_, None) if has_invocations => {
                return wrong(format!(
                    "process {process} completes an operation it did not invoke"
                ));
            }
            // The operation began after the previous one of its process completed.
            (_, None) => {
                done.push(Done::begin(&event, number, last.insert(process, at).unwrap_or(0), time));
                done.len() - 1
            }
        };
        done[index].complete(event, at, time);
    }
    done.sort_by_key(|done| done.invoked);
    Ok(done)
}
