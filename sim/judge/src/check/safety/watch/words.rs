//! Describes watch responses, events and changes for the explanation of a finding.

use detsim_record::{Event, KeyValue};
use detsim_spec::describe;
use detsim_spec::model::Change;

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
