//! Pairs invocations with completions by process, independently of the file format.

use std::collections::BTreeMap;

use super::super::edn::Edn;
use super::Wrong;

/// An invocation or a completion.
pub(super) struct Event {
    /// The line on which it begins.
    pub line: usize,
    /// The client; `None` for a nemesis event.
    pub process: Option<Process>,
    /// `invoke`, `ok`, `fail` or `info`.
    pub kind: String,
    /// `:f`, or the function inferred from the value.
    pub function: String,
    /// The key, if the event has one separate from its value.
    pub key: Option<Edn>,
    pub value: Edn,
    /// The timestamp, if the event has one.
    pub time: Option<u64>,
}

/// A client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Process {
    Numbered(u32),
    /// The event names no process, so it gets one of its own.
    Unnamed,
}

/// An invocation paired with its completion.
pub(super) struct Done {
    pub process: u32,
    pub function: String,
    pub key: Option<Edn>,
    /// The line of the invocation.
    pub line: usize,
    /// Positions in the file, which lists events in real-time order.
    pub invoked: u64,
    pub returned: u64,
    /// The invocation and completion times, in nanoseconds.
    pub times: (u64, u64),
    pub asked: Edn,
    pub completion: Completion,
}

/// How an operation ended.
pub(super) enum Completion {
    Ok(Edn),
    Fail,
    Info,
}

/// A pending invocation.
struct Open {
    at: u64,
    time: u64,
    event: Event,
}

/// Pairs client events. A file with only completions does not say when operations began.
pub(super) fn pair(events: Vec<Event>) -> Result<Vec<Done>, Wrong> {
    let has_invocations = events.iter().any(|event| event.kind == "invoke");
    let mut open: BTreeMap<u32, Open> = BTreeMap::new();
    let mut last: BTreeMap<u32, u64> = BTreeMap::new();
    let mut done = Vec::new();
    let mut unnamed = u32::MAX;
    for (event, at) in events.into_iter().zip(1..) {
        let wrong = |what: String| Err((event.line, what));
        let process = match event.process {
            None => continue,
            Some(Process::Numbered(process)) => process,
            Some(Process::Unnamed) if has_invocations => {
                return wrong("expected an operation with `:process`".to_owned());
            }
            Some(Process::Unnamed) => {
                unnamed -= 1;
                unnamed
            }
        };
        let time = event.time.unwrap_or(at);
        if event.kind == "invoke" {
            let (line, now) = (event.line, Open { at, time, event });
            if let Some(before) = open.insert(process, now) {
                let before = before.event.line;
                let what = format!(
                    "process {process} invokes while its operation of line {before} has not ended"
                );
                return Err((line, what));
            }
            continue;
        }
        let completion = match event.kind.as_str() {
            "ok" => Completion::Ok(event.value.clone()),
            "fail" => Completion::Fail,
            _ => Completion::Info,
        };
        let begun = match open.remove(&process) {
            Some(begun) if begun.event.function != event.function => {
                let (began, ended) = (&begun.event.function, &event.function);
                return wrong(format!("process {process} ends `:{ended}` but began `:{began}`"));
            }
            Some(begun) => begun,
            None if has_invocations => {
                return wrong(format!(
                    "process {process} completes an operation it did not invoke"
                ));
            }
            // The operation began after the previous one of its process completed.
            None => Open { at: last.insert(process, at).unwrap_or(0), time, event },
        };
        done.push(begun.end(process, completion, (at, time)));
    }
    // An operation that never completed may have taken effect.
    let left = open
        .into_iter()
        .map(|(process, begun)| begun.end(process, Completion::Info, (0, u64::MAX)));
    done.extend(left);
    done.sort_by_cached_key(|done| done.invoked);
    Ok(done)
}

impl Open {
    fn end(self, process: u32, completion: Completion, (at, time): (u64, u64)) -> Done {
        let Event { line, function, key, value, .. } = self.event;
        let is_over = !matches!(completion, Completion::Info);
        Done {
            process,
            function,
            key,
            line,
            invoked: self.at,
            returned: if is_over { at } else { u64::MAX },
            times: (self.time, if is_over { time } else { u64::MAX }),
            asked: value,
            completion,
        }
    }
}
