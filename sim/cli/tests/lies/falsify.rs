//! Lists the ways in which one response in a record can be falsified.
//!
//! Fields are found by walking the serialized response, so a new field is falsified without a
//! change here. This module does not ask the checkers what is illegal, because they are what is
//! being measured.

use std::time::Duration;

use detsim_record::{
    Body, Call, Header, History, OpId, Operation, Outcome, Reply, Time, WatchMessage,
};
use serde_json::{Value, json};

/// A number far above any revision, index, term or ID in a run.
const FAR: u64 = 1_000_003;
/// A member that has had no fault for this long must be healthy.
const CALM: Duration = Duration::from_secs(15);
/// A watch that misses an event for this long counts as stalled.
const SILENCE: Duration = Duration::from_secs(4);

/// Errors that make a claim about the cluster's state, which a checker can verify.
const ASSERTIONS: [&str; 16] = [
    "mvcc: required revision has been compacted",
    "mvcc: required revision is a future revision",
    "mvcc: database space exceeded",
    "requested lease not found",
    "lease already exists",
    "key not found",
    "too many operations in txn request",
    "request is too large",
    "permission denied",
    "invalid auth token",
    "user name is empty",
    "corrupt cluster",
    "rpc not supported for learner",
    "member not found",
    "not leader",
    "role name not found",
];
/// Errors that are legal only if a fault explains them.
const FAILURES: [&str; 6] = [
    "rpc error: code = Internal desc = made up",
    "etcdserver: no leader",
    "etcdserver: leader changed",
    "etcdserver: request timed out",
    "etcdserver: too many requests",
    "connection lost",
];

/// One falsified response.
pub struct Lie {
    /// The kind of response, or `false error`, `failure`, `cancellation` or `omission`.
    pub kind: String,
    /// The field and how it changes, or the error and its request.
    pub what: String,
    pub op: OpId,
    edit: Edit,
}

enum Edit {
    /// The value at a JSON pointer in the reply, or in the watch message at an index.
    Field(Option<usize>, String, Value),
    Error(String),
    /// The watch gets these messages in place of that at an index and all later ones.
    End(usize, Option<WatchMessage>),
    Drop(usize),
}

impl Lie {
    /// Whether this changes a field of a message that arrived after its watch was cancelled.
    pub fn follows_cancellation(&self, history: &History) -> bool {
        let closed = history.operations[self.op.0 as usize].completed;
        matches!(self.edit, Edit::Field(Some(at), ..) if closed < history.watched[at].at)
    }

    /// Edits the history. `None` if the new value does not have the field's type.
    pub fn tell(&self, history: &mut History) -> Option<()> {
        let operation = &mut history.operations[self.op.0 as usize];
        let with = |mut whole: Value, pointer: &str, new: &Value| {
            *whole.pointer_mut(pointer).expect("it was found there") = new.clone();
            whole
        };
        match &self.edit {
            Edit::Field(None, pointer, new) => {
                let reply = with(json!(operation.reply()), pointer, new);
                operation.outcome = Some(Outcome::Ok(serde_json::from_value(reply).ok()?));
            }
            Edit::Field(Some(at), pointer, new) => {
                let message = &mut history.watched[*at].message;
                *message = serde_json::from_value(with(json!(message), pointer, new)).ok()?;
            }
            // The write's outcome must be unknown. A definite failure would be exposed by the
            // write's effect alone.
            Edit::Error(text) if self.kind == "failure" && !operation.call.is_read() => {
                operation.outcome = Some(Outcome::Unknown(text.clone()))
            }
            Edit::Error(text) => operation.outcome = Some(Outcome::Fail(text.clone())),
            Edit::End(at, last) => {
                let mut later = history.watched.split_off(*at);
                if let Some(message) = last {
                    (later[0].message, operation.completed) = (message.clone(), later[0].at);
                    operation.outcome = Some(Outcome::Ok(Reply {
                        header: Header::default(),
                        body: Body::WatchClosed,
                    }));
                    history.watched.push(later.remove(0));
                }
                history.watched.extend(later.into_iter().filter(|it| it.op != self.op));
            }
            Edit::Drop(at) => drop(history.watched.remove(*at)),
        }
        Some(())
    }
}

/// The name of an enum's variant.
pub fn variant(it: &impl std::fmt::Debug) -> String {
    format!("{it:?}").chars().take_while(char::is_ascii_alphanumeric).collect()
}

/// All falsifications of one successful operation.
pub fn of_operation(history: &History, operation: &Operation) -> Vec<Lie> {
    let Some(reply) = operation.reply() else { return Vec::new() };
    let mut all = fields(&variant(&reply.body), operation.id, None, &json!(reply));
    let local = if operation.call.is_serializable_read() { "Serializable" } else { "" };
    all.iter_mut().for_each(|lie| lie.kind.insert_str(0, local));
    let mut add = |kind: &str, text: String| {
        let what = format!("{text} for {local}{}", variant(&operation.call));
        all.push(Lie { kind: kind.to_owned(), what, op: operation.id, edit: Edit::Error(text) });
    };
    ASSERTIONS.iter().for_each(|text| add("false error", format!("etcdserver: {text}")));
    if is_calm(history, operation.invoked, operation.completed) {
        FAILURES.iter().for_each(|text| add("failure", (*text).to_owned()));
    }
    all
}

/// All falsifications of the watch message at an index.
pub fn of_message(history: &History, at: usize) -> Vec<Lie> {
    let watched = &history.watched[at];
    let message = &history.watched[at].message;
    let op = watched.op;
    let watch = &history.operations[watched.op.0 as usize];
    let kind = match message {
        it if it.canceled => "WatchCanceled",
        it if it.created => "WatchCreated",
        it if it.progress => "WatchProgress",
        _ => "WatchEvents",
    };
    let mut all = fields(kind, op, Some(at), &json!(message));
    let mut add = |kind: &str, what: &str, edit| {
        all.push(Lie { kind: kind.to_owned(), what: what.to_owned(), op, edit })
    };
    let cancel = WatchMessage {
        revision: message.revision,
        created: message.created,
        canceled: true,
        ..WatchMessage::default()
    };
    for reason in [
        "",
        "made up",
        FAILURES[0],
        "rpc error: code = PermissionDenied desc = etcdserver: permission denied",
        "mvcc: watcher range is empty",
    ] {
        let message = WatchMessage { cancel_reason: reason.to_owned(), ..cancel.clone() };
        if kind != "WatchCanceled" {
            add("cancellation", &format!("{reason:?} for {kind}"), Edit::End(at, Some(message)));
        }
    }
    if kind == "WatchEvents" {
        let compacted =
            WatchMessage { revision: 0, compact_revision: message.revision + 1, ..cancel };
        add("cancellation", "as compacted", Edit::End(at, Some(compacted)));
    }
    if kind == "WatchEvents" || kind == "WatchCreated" {
        if history.watched[at + 1..].iter().any(|it| it.op == op && !it.message.canceled) {
            add("omission", &format!("one {kind}"), Edit::Drop(at));
        }
        let until = watched.at.after(SILENCE);
        if until < watch.completed.min(history.ended) && is_calm(history, watched.at, until) {
            add("omission", &format!("all from {kind} on"), Edit::End(at, None));
        }
    }
    all
}

/// Whether there is no fault and no change of members or leaders in an interval, or before it.
fn is_calm(history: &History, from: Time, to: Time) -> bool {
    let near = from.before(CALM)..=to.after(SILENCE);
    let is_change = |operation: &&Operation| {
        operation.call.is_membership_change() || matches!(operation.call, Call::MoveLeader { .. })
    };
    history.facts().undisturbed_since(to, |_| true).is_some_and(|since| since.after(CALM) <= from)
        && !history.facts().disturbances().any(|at| near.contains(&at))
        && !history.operations.iter().filter(is_change).any(|it| near.contains(&it.invoked))
}

fn fields(kind: &str, op: OpId, message: Option<usize>, whole: &Value) -> Vec<Lie> {
    let mut all = Vec::new();
    walk(whole, ("", ""), &mut |(pointer, name), how, new| {
        let name = name.trim_start_matches(&format!(".body.{kind}"));
        let edit = Edit::Field(message, pointer.to_owned(), new);
        all.push(Lie { kind: kind.to_owned(), what: format!("{name} {how}"), op, edit });
    });
    all
}

/// A JSON pointer, and a name without indexes.
type Place<'a> = (&'a str, &'a str);

/// Calls `offer` with wrong values for `value`, and for everything that it contains.
fn walk(value: &Value, place: Place<'_>, offer: &mut dyn FnMut(Place<'_>, &str, Value)) {
    for (how, new) in others(value).into_iter().filter(|(_, new)| new != value) {
        offer(place, how, new);
    }
    let (pointer, name) = place;
    match value {
        Value::Array(items) if !items.is_empty() => {
            let last = items.len() - 1;
            walk(&items[last], (&format!("{pointer}/{last}"), name), offer)
        }
        // The keys of a map are data, such as the names of metrics, and not field names.
        Value::Object(fields) if !name.contains("Metrics.") => {
            for (field, value) in fields {
                walk(value, (&format!("{pointer}/{field}"), &format!("{name}.{field}")), offer);
            }
        }
        _ => {}
    }
}

fn others(value: &Value) -> Vec<(&'static str, Value)> {
    match value {
        Value::Null => {
            let pair = json!({"key": "k", "value": "v", "create_revision": 2, "mod_revision": 2, "version": 1, "lease": 0});
            vec![("invented", pair), ("set", json!(FAR))]
        }
        Value::Bool(it) => vec![("flipped", json!(!it))],
        Value::Number(it) => {
            let plus = |by: u64| {
                it.as_i64().map_or_else(
                    || json!(it.as_u64().map(|it| it.wrapping_add(by))),
                    |it| json!(it.wrapping_add_unsigned(by)),
                )
            };
            vec![("zeroed", json!(0)), ("plus one", plus(1)), ("far higher", plus(FAR))]
        }
        Value::String(it) => {
            let other = match it.as_str() {
                "NoSpace" => "Corrupt",
                "Corrupt" => "NoSpace",
                "Read" | "Write" => "ReadWrite",
                "ReadWrite" => "Read",
                _ => "made up",
            };
            vec![("replaced", json!(other)), ("emptied", json!(""))]
        }
        Value::Array(items) if !items.is_empty() => vec![
            ("without its first", json!(items[1..])),
            ("with one twice", json!([&items[..1], items].concat())),
        ],
        Value::Array(_) => vec![
            ("with a name", json!(["made up"])),
            ("with an ID", json!([FAR])),
            ("with an alarm", json!([{"member": 1, "alarm": "Corrupt"}])),
        ],
        Value::Object(_) => vec![("left out", Value::Null), ("emptied", json!({}))],
    }
}
