//! Writes histories of `objects` as Jepsen and Porcupine do, in a layout that is chosen at random.

use detsim_kernel::seed::{Draw, Stream};
use serde_json::{Value, json};

use super::objects::{Action, Objects, Seen, Workload};
use super::{End, Operation};

/// A string made of elements.
fn string(content: &[u32]) -> String {
    content.iter().map(|element| format!("{element},")).collect()
}

/// How a Jepsen history is written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Layout {
    Lines,
    Vector,
    Records,
    Log,
    Json,
}

/// Where an operation's key goes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Keys {
    Nowhere,
    Tuple,
    Field,
}

/// Prints JSON as EDN; a string that begins with a colon is a keyword, and `{"set": []}` a set.
fn edn(value: &Value) -> String {
    let all = |items: &[Value]| items.iter().map(edn).collect::<Vec<_>>().join(" ");
    match value {
        Value::Null => "nil".to_owned(),
        Value::String(keyword) if keyword.starts_with(':') => keyword.clone(),
        Value::Array(items) => format!("[{}]", all(items)),
        Value::Object(fields) => match fields.get("set") {
            Some(Value::Array(items)) => format!("#{{{}}}", all(items)),
            _ => {
                let fields = fields.iter().map(|(name, value)| format!(":{name} {}", edn(value)));
                format!("{{{}}}", fields.collect::<Vec<_>>().join(", "))
            }
        },
        _ => value.to_string(),
    }
}

/// The `:f` and `:value` of an action; `seen` is `None` unless the event is `:ok`.
fn action(
    workload: Workload,
    rng: &mut Stream,
    action: Action,
    seen: Option<&Seen>,
) -> (&'static str, Value) {
    let is_string = workload == Workload::Strings;
    let (f, value) = match (action, seen.map(|seen| &seen.content[..])) {
        (Action::Read, read) => {
            let value = match (workload, read) {
                (_, None) => Value::Null,
                (_, Some([])) if rng.below(2) == 0 => Value::Null,
                (Workload::Strings, Some(content)) => json!(string(content)),
                (Workload::Set | Workload::ListAppend, Some(content)) => json!(content),
                (_, Some(content)) => json!(content.first()),
            };
            (if is_string { ":get" } else { ":read" }, value)
        }
        (Action::Write(new), _) if is_string => (":put", json!(string(&[new]))),
        (Action::Append(more), _) if is_string => (":append", json!(string(&[more]))),
        (Action::Write(new), _) => (":write", json!(new)),
        (Action::Append(element), _) => (":append", json!(element)),
        (Action::Add(element), _) => (":add", json!(element)),
        (Action::Cas(old, new), _) => (":cas", json!([old, new])),
        (Action::Delete, _) => unreachable!("Jepsen's workloads do not delete"),
    };
    let version = seen.map(|seen| seen.version);
    (f, if workload == Workload::Versioned { json!([version, value]) } else { value })
}

/// An event without its type, process and time.
fn event(
    (objects, layout, keys): (&Objects, Layout, Keys),
    rng: &mut Stream,
    call: &[(usize, Action)],
    answer: Option<&Vec<Seen>>,
) -> Value {
    let step = |(nth, &(key, what)): (usize, &(usize, Action))| {
        (key, action(objects.workload, rng, what, answer.map(|answer| &answer[nth])))
    };
    let mut steps = call.iter().enumerate().map(step);
    if matches!(objects.workload, Workload::ListAppend | Workload::RwRegister) {
        let short = |f: &'static str| if f == ":append" { f } else { &f[..2] };
        let steps: Vec<Value> =
            steps.map(|(key, (f, value))| json!([short(f), key, value])).collect();
        return json!({"f": ":txn", "value": steps});
    }
    let (key, (f, mut value)) = steps.next().expect("a call has an action");
    if objects.workload == Workload::Set && value.is_array() && layout != Layout::Json {
        value = json!({"set": value});
    }
    match keys {
        Keys::Nowhere => json!({"f": f, "value": value}),
        Keys::Tuple => json!({"f": f, "value": [key, value]}),
        Keys::Field => json!({"f": f, "key": key, "value": value}),
    }
}

/// A history in one of Jepsen's forms, with a nemesis. Some operations never complete.
pub(super) fn jepsen(objects: &Objects, rng: &mut Stream, all: &[Operation<Objects>]) -> String {
    let layouts = [Layout::Lines, Layout::Vector, Layout::Records, Layout::Log, Layout::Json];
    let layout = *rng.pick(&layouts);
    let keys = match rng.below(2) {
        0 if objects.keys == 1 => Keys::Nowhere,
        1 if layout != Layout::Log => Keys::Field,
        _ => Keys::Tuple,
    };
    let nemesis =
        json!({"type": ":info", "process": ":nemesis", "f": ":kill", "value": {"n1": ":killed"}});
    // At equal times invocations come first, since intervals are closed.
    let mut events = vec![((rng.below(100), 0), nemesis)];
    for operation in all {
        let (kind, answer) = match &operation.end {
            End::Answered(answer) => (":ok", Some(answer)),
            End::Failed => (":fail", None),
            End::Unknown => (":info", None),
        };
        let ends =
            [((operation.invoked, 0), ":invoke", None), ((operation.returned, 1), kind, answer)];
        let count = if kind == ":info" { rng.within(1..=2) } else { 2 };
        for (at, kind, answer) in ends.into_iter().take(count as usize) {
            let mut event = event((objects, layout, keys), rng, &operation.call, answer);
            (event["type"], event["process"]) = (json!(kind), json!(operation.process));
            if matches!(kind, ":fail" | ":info") && rng.below(2) == 0 {
                (event["error"], event["value"]) = (json!([":timeout", "no answer"]), Value::Null);
            }
            events.push((at, event));
        }
    }
    events.sort_by_key(|(at, _)| *at);
    let has_times = rng.below(2) == 0;
    let line = |(index, ((time, _), mut event)): (usize, ((u64, u8), Value))| {
        (event["index"], event["time"]) =
            (json!(index), if has_times { json!(time) } else { json!(-1) });
        match layout {
            Layout::Lines | Layout::Vector => edn(&event),
            Layout::Records => format!("#jepsen.history.Op{}", edn(&event)),
            Layout::Json => event.to_string().replace(":\":", ":\"").replace("[\":", "[\""),
            Layout::Log => {
                let words = ["process", "type", "f", "value"].map(|name| edn(&event[name]));
                format!("INFO  jepsen.util - {}", words.join("\t"))
            }
        }
    };
    let text = events.into_iter().enumerate().map(line).collect::<Vec<_>>().join("\n");
    if layout == Layout::Vector { format!("[{text}]") } else { text }
}

/// A history of Porcupine's operations, in one of the forms of `encoding/json`.
pub(super) fn porcupine(objects: &Objects, rng: &mut Stream, all: &[Operation<Objects>]) -> String {
    let operation = |operation: &Operation<Objects>| {
        let (key, action) = operation.call[0];
        let (seen, returned) = match &operation.end {
            End::Answered(answer) => (answer[0].clone(), operation.returned as i64),
            _ => (Seen::default(), i64::MAX),
        };
        let mut output = json!({"Value": string(&seen.content), "Ok": false});
        let key = key.to_string();
        let input = match (objects.workload, action) {
            (Workload::PorcupineRegister, _) => {
                output = json!(seen.content.first().unwrap_or(&0));
                let written = if let Action::Write(new) = action { new } else { 0 };
                json!({"Op": written == 0, "Value": written})
            }
            (_, Action::Read) => json!({"Op": 0, "Key": key, "Value": ""}),
            (_, Action::Write(new)) => json!({"Op": 1, "Key": key, "Value": string(&[new])}),
            (_, Action::Append(more) | Action::Add(more)) => {
                json!({"Op": 2, "Key": key, "Value": string(&[more])})
            }
            (_, Action::Delete) => json!({"Op": "delete", "Key": key}),
            (_, Action::Cas(old, new)) => {
                output["Ok"] = json!(!seen.is_mismatch);
                json!({"Op": "cas", "Key": key, "From": string(&[old]), "To": string(&[new])})
            }
        };
        let client = operation.process;
        let called = operation.invoked;
        json!({"ClientId": client, "Input": input, "Call": called, "Output": output, "Return": returned})
    };
    go_json(rng, all.iter().map(operation).collect())
}

/// Values in an array, one a line, or indented.
pub(super) fn go_json(rng: &mut Stream, values: Vec<Value>) -> String {
    match rng.below(3) {
        0 => Value::Array(values).to_string(),
        1 => values.iter().map(|value| format!("{value}\n")).collect(),
        _ => values.iter().map(|value| format!("{value:#}\n")).collect(),
    }
}
