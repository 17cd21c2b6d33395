//! Invocations and completions, paired by process, however their file writes them.

use std::collections::BTreeMap;

use super::super::edn::Edn;
use super::Wrong;

/// An invocation or a completion.
pub(super) struct Event {
    /// The line on which it begins.
    pub line: usize,
    /// Who did it, if that is told; `None` for what a nemesis did.
    pub process: Option<Process>,
    /// `invoke`, `ok`, `fail` or `info`.
    pub kind: String,
    /// `:f`, or what the value shows it to be.
    pub function: String,
    /// What it is of, where the event tells that apart from its value.
    pub key: Option<Edn>,
    pub value: Edn,
    /// When, where that is told.
    pub time: Option<u64>,
}

/// A client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Process {
    Numbered(u32),
    /// The event does not say which one: each has one of its own.
    Unnamed,
}

/// An operation from its invocation to its end.
pub(super) struct Done {
    pub process: u32,
    pub function: String,
    pub key: Option<Edn>,
    /// The line of the invocation.
    pub line: usize,
    /// By place in the file, which is the order in which things happened.
    pub invoked: u64,
    pub returned: u64,
    /// When that was, in nanoseconds.
    pub times: (u64, u64),
    pub asked: Edn,
    pub told: Completion,
}

/// How an operation ended.
pub(super) enum Completion {
    Ok(Edn),
    Fail,
    Info,
}

/// An invocation that has not ended.
struct Open {
    at: u64,
    time: u64,
    event: Event,
}

/// Pairs the events of clients. A file that has completions alone says when operations ended, and
/// not when they began.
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
        let told = match event.kind.as_str() {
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
                return wrong(format!("process {process} ends what it did not begin"));
            }
            // It began after the last one of its process had ended.
            None => Open { at: last.insert(process, at).unwrap_or(0), time, event },
        };
        done.push(begun.end(process, told, (at, time)));
    }
    // What never ended may have taken effect.
    let left = open
        .into_iter()
        .map(|(process, begun)| begun.end(process, Completion::Info, (0, u64::MAX)));
    done.extend(left);
    done.sort_by_key(|done| done.invoked);
    Ok(done)
}

impl Open {
    fn end(self, process: u32, told: Completion, (at, time): (u64, u64)) -> Done {
        let Event { line, function, key, value, .. } = self.event;
        let is_over = !matches!(told, Completion::Info);
        Done {
            process,
            function,
            key,
            line,
            invoked: self.at,
            returned: if is_over { at } else { u64::MAX },
            times: (self.time, if is_over { time } else { u64::MAX }),
            asked: value,
            told,
        }
    }
}
