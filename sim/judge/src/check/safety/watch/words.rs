//! Describes watch responses, events and changes for the explanation of a finding.

use detsim_record::{Event, KeyValue, WatchMessage};

use detsim_spec::describe;
use detsim_spec::model::Change;

pub(super) fn show(message: &WatchMessage) -> String {
    let mut parts = vec![format!("revision {}", message.revision)];
    for (name, is_set) in [
        ("created", message.created),
        ("canceled", message.canceled),
        ("progress", message.progress),
        ("fragment", message.fragment),
    ] {
        if is_set {
            parts.push(name.to_owned());
        }
    }
    if message.compact_revision != 0 {
        parts.push(format!("compact revision {}", message.compact_revision));
    }
    if !message.cancel_reason.is_empty() {
        parts.push(format!("{:?}", message.cancel_reason));
    }
    parts.extend(message.events.iter().take(2).map(describe_event));
    format!("[{}]", parts.join(", "))
}

pub(super) fn describe_event(event: &Event) -> String {
    describe_kind(event.is_delete, &event.kv)
}

pub(super) fn describe_change(change: &Change) -> String {
    describe_kind(change.is_delete, &change.kv)
}

fn describe_kind(is_delete: bool, kv: &KeyValue) -> String {
    match is_delete {
        true => format!("the delete of {:?} at revision {}", kv.key, kv.mod_revision),
        false => format!("the put of {}", describe::key_value(kv)),
    }
}
