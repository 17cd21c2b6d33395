//! Porcupine's operations as Go's `encoding/json` writes them, one a line or all in an array:
//! `{"ClientId":0,"Input":…,"Call":10,"Output":…,"Return":20}`.
//!
//! Inputs and outputs depend on the model. Those of etcd's robustness tests have a `Type` and their
//! own reader. Otherwise, key-value stores and registers are supported (`Request`). As in
//! Porcupine's own models, a key initially holds the empty string, and a register 0.

use std::path::Path;

use serde::Deserialize;
use serde_json::{Number, Value};

use super::{ImportError, Imported, by_key, robustness};
use crate::objects::{Access, CellAccess, Effects, End, Operation};

/// Timestamps from this value up mean "never": histories give an unanswered call a return time of
/// 2^63 - 1 or somewhat less. In nanoseconds since 1970, this is the year 2116.
const NEVER: i64 = 1 << 62;

/// The only register of a history without keys.
const REGISTER: &str = "register";

/// Whether a call was answered, judging by its return time. The output of an unanswered call is
/// meaningless.
pub(super) fn is_answered(called: i64, returned: i64) -> bool {
    (called..NEVER).contains(&returned)
}

/// One raw operation from the file.
pub(super) struct Record {
    /// The line of the operation, or of the start of its array.
    pub line: usize,
    /// Its 1-based position in the array.
    nth: Option<usize>,
    pub value: Value,
}

impl Record {
    /// The operation's location, for messages.
    fn place(&self) -> String {
        self.nth.map_or_else(|| format!("line {}", self.line), |nth| format!("operation {nth}"))
    }

    /// An error at this operation.
    pub fn wrong(&self, path: &Path, what: impl std::fmt::Display) -> ImportError {
        let what = match self.nth {
            Some(nth) => format!("operation {nth}: {what}"),
            None => what.to_string(),
        };
        ImportError { path: path.to_owned(), line: Some(self.line), what }
    }
}

/// The operations of a file: the items of an array, or one per line.
pub(super) fn records(path: &Path, text: &str) -> Result<Vec<Record>, ImportError> {
    let fail = |line: usize, error: &serde_json::Error| ImportError {
        path: path.to_owned(),
        line: Some(line),
        what: error.to_string(),
    };
    if text.trim_start().starts_with('[') {
        let items: Vec<Value> =
            serde_json::from_str(text).map_err(|error| fail(error.line(), &error))?;
        let record = |(value, nth)| Record { line: 1, nth: Some(nth), value };
        return Ok(items.into_iter().zip(1..).map(record).collect());
    }
    let lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
    let record = |(number, line): (usize, &str)| {
        let value = serde_json::from_str(line).map_err(|error| fail(number + 1, &error))?;
        Ok(Record { line: number + 1, nth: None, value })
    };
    lines.map(record).collect()
}

#[derive(Deserialize)]
struct Line {
    #[serde(alias = "ClientId", alias = "ClientID", alias = "clientId", default)]
    client: u32,
    #[serde(alias = "Input", alias = "input")]
    asked: Value,
    #[serde(alias = "Call", alias = "call")]
    called: i64,
    #[serde(alias = "Output", default)]
    output: Value,
    /// May exceed `i64::MAX`.
    #[serde(alias = "Return", alias = "return")]
    returned: Option<Number>,
}

/// Reads a history of any supported model.
pub(super) fn import(path: &Path, text: &str) -> Result<Imported, ImportError> {
    let records = records(path, text)?;
    let is_robustness =
        |record: &Record| record.value.get("Input").is_some_and(|it| it.get("Type").is_some());
    if records.first().is_some_and(is_robustness) {
        return robustness::import(vec![(path.to_owned(), records)]);
    }
    let mut lines = Vec::with_capacity(records.len());
    for record in &records {
        let line = Line::deserialize(&record.value).map_err(|error| record.wrong(path, error))?;
        lines.push((record, line));
    }
    let first = lines.iter().map(|(_, line)| line.called).min().unwrap_or_default();
    let (mut keys, mut registers) = (Vec::new(), Vec::new());
    for (record, line) in &lines {
        let wrong = |what| record.wrong(path, what);
        let request = Request::of(&line.asked).map_err(wrong)?;
        let done = request.done(line, first, record.place()).map_err(wrong)?;
        let of_kind = if request.is_register { &mut registers } else { &mut keys };
        of_kind.push((request.key, done.0, vec![done.1]));
    }
    let mut parts = by_key(keys, |touches| Effects::States(String::new(), touches));
    parts.extend(by_key(registers, |touches| Effects::States("0".to_owned(), touches)));
    Ok(Imported { format: "Porcupine", parts, not_checked: Vec::new(), ignored: 0 })
}

/// A parsed model input. Field names are case-insensitive.
///
/// | input | output |
/// |---|---|
/// | `{"Op":"get","Key":"k"}`, or `"Op":0` | `"v"`, or `{"Value":"v"}` |
/// | `{"Op":"put","Key":"k","Value":"v"}`, or `"Op":1` | anything |
/// | `{"Op":"append","Key":"k","Value":"v"}`, or `"Op":2` | anything |
/// | `{"Op":"cas","Key":"k","From":"v","To":"w"}` | `true`, or `{"Ok":true}`; or `false` |
/// | `{"Op":"delete","Key":"k"}` | anything |
/// | `{"Op":true}`, a register's read | `5`, or `{"Value":5}` |
/// | `{"Op":false,"Value":5}`, its write | anything |
struct Request {
    key: String,
    kind: Kind,
    is_register: bool,
}

enum Kind {
    Get,
    Put(String),
    Append(String),
    Cas { from: String, to: String },
    Delete,
}

/// Looks up a field, ignoring case.
fn field<'a>(of: &'a Value, name: &str) -> Option<&'a Value> {
    let fields = of.as_object()?;
    fields.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

/// A string's content, the empty string for null, or any other value as JSON.
fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        value => value.to_string(),
    }
}

impl Request {
    fn of(input: &Value) -> Result<Request, String> {
        let op = field(input, "op")
            .ok_or_else(|| format!("expected an `Input` with `Type` or `Op`, found `{input}`"))?;
        let value = |name: &str| match field(input, name) {
            Some(value) => Ok(text(value)),
            None => Err(format!("expected an `Input` with `{name}`, found `{input}`")),
        };
        let word = match op {
            Value::Bool(true) => "get".to_owned(),
            Value::Bool(false) => "put".to_owned(),
            Value::Number(number) => match number.as_u64() {
                Some(0) => "get".to_owned(),
                Some(1) => "put".to_owned(),
                Some(2) => "append".to_owned(),
                _ => text(op),
            },
            op => text(op).to_lowercase(),
        };
        let kind = match word.as_str() {
            "get" | "read" => Kind::Get,
            "put" | "write" | "set" => Kind::Put(value("Value")?),
            "append" => Kind::Append(value("Value")?),
            "cas" => Kind::Cas { from: value("From")?, to: value("To")? },
            "delete" => Kind::Delete,
            _ => {
                return Err(format!(
                    "expected an `Op` get, put, append, cas or delete, 0, 1 and 2 for the first \
                     three, or true and false for a register's read and write, found `{op}`"
                ));
            }
        };
        let key = field(input, "key");
        let is_register = key.is_none();
        let key = key.map_or_else(|| REGISTER.to_owned(), text);
        Ok(Request { key, kind, is_register })
    }

    /// The access and its display text. `output` is `None` for an unanswered call, and matters only
    /// for reads and compare-and-sets.
    fn access(&self, output: Option<&Value>) -> Result<(Access, String), String> {
        let shown = |value: &str| match self.is_register {
            true => value.to_owned(),
            false => format!("{value:?}"),
        };
        Ok(match (&self.kind, output) {
            (Kind::Get, None) => (Access::Read(String::new()), "read".to_owned()),
            (Kind::Get, Some(output)) => {
                let read = field(output, "value").unwrap_or(output);
                if read.is_object() || read.is_array() {
                    return Err(format!("expected an `Output` with a `Value`, found `{output}`"));
                }
                (Access::Read(text(read)), format!("read {read}"))
            }
            (Kind::Put(value), _) => {
                (Access::Write(value.clone()), format!("write {}", shown(value)))
            }
            (Kind::Append(value), _) => {
                (Access::Append(value.clone()), format!("append {}", shown(value)))
            }
            (Kind::Delete, _) => (Access::Write(String::new()), "delete".to_owned()),
            (Kind::Cas { from, to }, output) => {
                let is_done = |output: &Value| field(output, "ok").unwrap_or(output).as_bool();
                let is_done = match output {
                    Some(output) => is_done(output).ok_or_else(|| {
                        format!(
                            "expected an `Output` true or false, or with `Ok`, found `{output}`"
                        )
                    })?,
                    None => true,
                };
                let text = format!("cas {} {}", shown(from), shown(to));
                match is_done {
                    true => (Access::Swap(from.clone(), to.clone()), text),
                    false => (Access::FailedCas(from.clone()), format!("{text}: false")),
                }
            }
        })
    }

    fn done(
        &self,
        line: &Line,
        first: i64,
        place: String,
    ) -> Result<(Operation, CellAccess), String> {
        let returned = line.returned.as_ref().map(|at| at.as_i64().unwrap_or(NEVER));
        let returned = returned.filter(|returned| is_answered(line.called, *returned));
        let (access, text) = self.access(returned.map(|_| &line.output))?;
        let since = |at: i64| (i128::from(at) - i128::from(first)) as u64;
        let times = (since(line.called), returned.map_or(u64::MAX, since));
        let operation = Operation {
            process: line.client,
            text,
            place,
            invoked: times.0,
            returned: times.1,
            times,
            end: if returned.is_some() { End::Done } else { End::Unknown },
        };
        Ok((operation, CellAccess { key: self.key.clone(), access, version: None }))
    }
}
