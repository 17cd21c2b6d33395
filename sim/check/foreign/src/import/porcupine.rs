//! Porcupine's operations as Go's `encoding/json` writes them:
//! `{"ClientId":0,"Input":…,"Call":10,"Output":…,"Return":20}`.
//!
//! Inputs and outputs depend on the model. Those of etcd's robustness tests have a `Type` and their
//! own reader. Otherwise, key-value stores and registers are supported (`Request`). As in
//! Porcupine's own models, they initially hold Go's zero value: the empty string, or 0.

use std::path::Path;

use serde_json::Value;

use super::json::{Record, field, is_default, other_fields};
use super::unsupported::Unsupported;
use super::{Assumptions, ImportError, Imported, KeyedAccess, by_key};
use crate::objects::{Access, CellAccess, Effects, End, Operation};

const FORMAT: &str = "Porcupine";

/// Timestamps from this value up mean "never": histories give an unanswered call a return time of
/// 2^63 - 1 or somewhat less. In nanoseconds since 1970, this is the year 2116.
const NEVER: i64 = 1 << 62;

/// The name of the only register in a history without keys.
const REGISTER: &str = "register";

/// The fields that Porcupine's operations have in every model.
pub(super) struct Envelope<'a> {
    pub client: u32,
    pub input: &'a Value,
    pub called: i64,
    /// The return time; `None` if the call was not answered, which makes the output meaningless.
    pub returned: Option<i64>,
    pub output: &'a Value,
}

impl<'a> Envelope<'a> {
    /// Reads a record at `location`, and notes its unknown fields. An error says what is malformed.
    pub fn of(
        record: &'a Value,
        location: &str,
        unsupported: &mut Unsupported<'_>,
    ) -> Result<Envelope<'a>, String> {
        // `Metadata` is only for Porcupine's visualization.
        let known = ["ClientId", "Client", "Input", "Call", "Output", "Return", "Metadata"];
        other_fields(record, &known).for_each(|name| unsupported.field(name, location));
        let required = |name| field(record, name).ok_or_else(|| format!("missing field `{name}`"));
        let input = required("Input")?;
        let called = required("Call")?;
        let called = called
            .as_i64()
            .ok_or_else(|| format!("expected a time as `Call`, found `{called}`"))?;
        let returned = match field(record, "Return").unwrap_or(&Value::Null) {
            // A time before the call, such as -1, also means that there was no answer. So does any
            // number that is not an `i64`. That can hide a violation, but cannot cause one.
            Value::Number(at) => at.as_i64().filter(|at| (called..NEVER).contains(at)),
            Value::Null => None,
            other => return Err(format!("expected a time as `Return`, found `{other}`")),
        };
        // Porcupine's client IDs are optional, and serve only for display.
        let client = field(record, "ClientId").or(field(record, "Client")).and_then(Value::as_u64);
        let output = field(record, "Output").unwrap_or(&Value::Null);
        Ok(Envelope { client: client.unwrap_or(0) as u32, input, called, returned, output })
    }

    /// The output, if the call was answered.
    fn answer(&self) -> Option<&'a Value> {
        self.returned.and(Some(self.output))
    }
}

/// Reads a history of a key-value store or a register.
pub(super) fn import(
    path: &Path,
    records: &[Record],
    assumptions: &Assumptions,
) -> Result<Imported, ImportError> {
    let mut unsupported = Unsupported::new(assumptions);
    let mut requests = Vec::with_capacity(records.len());
    for record in records {
        let location = record.location();
        let envelope = Envelope::of(&record.value, &location, &mut unsupported);
        let envelope = envelope.map_err(|what| record.wrong(path, what))?;
        match Request::of(envelope, &location, &mut unsupported) {
            Ok(request) => requests.push(request),
            Err(what) => unsupported.note(what, &location),
        }
    }
    note_ambiguous_results(&requests, &mut unsupported);
    if let Some(undecided) = unsupported.undecided(FORMAT) {
        return Ok(undecided);
    }
    let initial = assumptions.initial_or(zero_value(&requests));
    let start = requests.iter().map(|request| request.envelope.called).min().unwrap_or_default();
    let keyed = requests.iter().map(|request| {
        let key = request.input("Key").map_or_else(|| REGISTER.to_owned(), text);
        let (access, shown) = request.access(&initial);
        let access = CellAccess { key: key.clone(), access, version: None };
        KeyedAccess { key, operation: request.operation(shown, start), access }
    });
    let parts = by_key(keyed.collect(), |accesses| Effects::States(initial.clone(), accesses));
    Ok(Imported::of(FORMAT, parts))
}

/// Notes an `"Ok":false` whose meaning is not known. Go writes it for every operation that does not
/// use the field, so it has a meaning only if another operation of the same kind has `true`.
fn note_ambiguous_results(requests: &[Request<'_>], unsupported: &mut Unsupported<'_>) {
    for kind in [InputKind::Get, InputKind::Put, InputKind::Append, InputKind::Delete] {
        let first_with = |ok| {
            requests
                .iter()
                .find(|request| request.kind == kind && request.reported_ok() == Some(ok))
        };
        if first_with(true).is_some()
            && let Some(request) = first_with(false)
        {
            let what = "`\"Ok\":false`, which may mean a failure, a timeout or a missing key";
            unsupported.note(what.to_owned(), &request.location);
        }
    }
}

/// The initial value: 0 if the history reads that number and never an empty value, and otherwise
/// the empty string.
fn zero_value(requests: &[Request<'_>]) -> &'static str {
    let observed = || requests.iter().filter_map(Request::observed);
    let is_numeric =
        observed().any(|value| value == 0) && !observed().any(|value| text(value).is_empty());
    if is_numeric { "0" } else { "" }
}

/// An operation of a supported model. Field names are case-insensitive.
///
/// | input | output |
/// |---|---|
/// | `{"Op":"get","Key":"k"}`, or `"Op":0` | `"v"`, or `{"Value":"v"}` |
/// | `{"Op":"put","Key":"k","Value":"v"}`, or `"Op":1` | nothing, or the value |
/// | `{"Op":"append","Key":"k","Value":"v"}`, or `"Op":2` | nothing |
/// | `{"Op":"cas","Key":"k","From":"v","To":"w"}` | `true`, or `{"Ok":true}`; or `false` |
/// | `{"Op":"delete","Key":"k"}` | nothing |
/// | `{"Op":true}`, a register's read | `5`, or `{"Value":5}` |
/// | `{"Op":false,"Value":5}`, its write | nothing, or the value |
struct Request<'a> {
    envelope: Envelope<'a>,
    location: String,
    kind: InputKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum InputKind {
    Get,
    Put,
    Append,
    Cas,
    Delete,
}

impl InputKind {
    fn of(op: &Value) -> Option<InputKind> {
        Some(match text(op).to_lowercase().as_str() {
            "get" | "read" | "0" | "true" => InputKind::Get,
            "put" | "write" | "set" | "1" | "false" => InputKind::Put,
            "append" | "2" => InputKind::Append,
            "cas" => InputKind::Cas,
            "delete" => InputKind::Delete,
            _ => return None,
        })
    }
}

/// A string's content, the empty string for null, or any other value as JSON.
fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        value => value.to_string(),
    }
}

impl<'a> Request<'a> {
    /// Classifies an operation; an error says what is not understood.
    fn of(
        envelope: Envelope<'a>,
        location: &str,
        unsupported: &mut Unsupported<'_>,
    ) -> Result<Request<'a>, String> {
        let op = field(envelope.input, "Op").ok_or("an `Input` with neither `Op` nor `Type`")?;
        let kind = InputKind::of(op).ok_or_else(|| {
            format!("the `Op` {op}; supported are get (0), put (1), append (2), cas and delete")
        })?;
        let known: &[&str] = match kind {
            InputKind::Cas => &["Op", "Key", "From", "To"],
            InputKind::Delete => &["Op", "Key"],
            _ => &["Op", "Key", "Value"],
        };
        let request = Request { envelope, location: location.to_owned(), kind };
        let answer = request.envelope.answer().unwrap_or(&Value::Null);
        let others = other_fields(request.envelope.input, known);
        let others = others.chain(other_fields(answer, &["Value", "Ok"]));
        others.for_each(|name| unsupported.field(name, location));
        let written = request.argument("Value");
        let result = request.result();
        let is_acknowledgement = |result: &Value| {
            is_default(result) || result == true || text(result).eq_ignore_ascii_case("ok")
        };
        match (kind, result) {
            (InputKind::Append, _) if !written.is_string() => {
                Err("an append of something other than a string; `Op` 2 is an append".to_owned())
            }
            (_, None) => Ok(request),
            (InputKind::Cas, _) if request.reported_ok().is_none() => {
                Err("a compare-and-set whose `Output` is neither true nor false".to_owned())
            }
            (InputKind::Get | InputKind::Cas, _) => Ok(request),
            (_, Some(result)) if result == written || is_acknowledgement(result) => Ok(request),
            _ => Err("a write that returns a value".to_owned()),
        }
    }

    fn input(&self, name: &str) -> Option<&'a Value> {
        field(self.envelope.input, name)
    }

    /// A field of the input, which `omitempty` may have left out.
    fn argument(&self, name: &str) -> &'a Value {
        self.input(name).unwrap_or(&Value::Null)
    }

    /// The value that the call returned, if it was answered.
    fn result(&self) -> Option<&'a Value> {
        let output = self.envelope.answer()?;
        Some(if output.is_object() {
            field(output, "Value").unwrap_or(&Value::Null)
        } else {
            output
        })
    }

    /// Whether the call reports success. `None` if its output does not say.
    fn reported_ok(&self) -> Option<bool> {
        let output = self.envelope.answer()?;
        let bare = (self.kind != InputKind::Get).then_some(output);
        field(output, "Ok").or(bare)?.as_bool()
    }

    /// The value that a read returned, or that a compare-and-set expected unless it failed.
    fn observed(&self) -> Option<&'a Value> {
        match self.kind {
            InputKind::Get => self.result(),
            InputKind::Cas if self.reported_ok() != Some(false) => Some(self.argument("From")),
            _ => None,
        }
    }

    /// The access and its display text.
    fn access(&self, initial: &str) -> (Access, String) {
        let [value, from, to] = ["Value", "From", "To"].map(|name| self.argument(name));
        match (self.kind, self.result()) {
            (InputKind::Get, None) => (Access::Read(String::new()), "read".to_owned()),
            (InputKind::Get, Some(read)) => (Access::Read(text(read)), format!("read {read}")),
            (InputKind::Put, _) => (Access::Write(text(value)), format!("write {value}")),
            (InputKind::Append, _) => (Access::Append(text(value)), format!("append {value}")),
            (InputKind::Delete, _) => (Access::Write(initial.to_owned()), "delete".to_owned()),
            (InputKind::Cas, _) if self.reported_ok() == Some(false) => {
                (Access::FailedCas(text(from)), format!("cas {from} {to}: false"))
            }
            (InputKind::Cas, _) => (Access::Swap(text(from), text(to)), format!("cas {from} {to}")),
        }
    }

    /// The operation, with times that count from `start`.
    fn operation(&self, text: String, start: i64) -> Operation {
        let Envelope { client, called, returned, .. } = self.envelope;
        let invoked = called.abs_diff(start);
        let end = if returned.is_some() { End::Done } else { End::Unknown };
        let returned = returned.map_or(u64::MAX, |at| at.abs_diff(start));
        Operation {
            process: client,
            text,
            location: self.location.clone(),
            invoked,
            returned,
            times: (invoked, returned),
            end,
        }
    }
}
