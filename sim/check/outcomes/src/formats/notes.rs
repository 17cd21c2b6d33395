//! Upgrades omissions, and lists of what was not checked. Up to format 2 they were plain sentences.

use detsim_record::{Omission, OmissionKind, Reason, Unchecked};
use serde_json::{Value, json};

/// The items of a list that may be missing.
pub(super) fn items(list: Option<&mut Value>) -> impl Iterator<Item = &mut Value> {
    list.and_then(Value::as_array_mut).into_iter().flatten()
}

pub(super) fn upgrade_omission(stored: &mut Value) {
    if let Some(text) = stored.as_str() {
        *stored = json!(Omission { kind: OmissionKind::Unstated, text: text.to_owned() });
    }
}

pub(super) fn upgrade_unchecked(stored: &mut Value) {
    if let Some(text) = stored.as_str() {
        *stored = json!(Unchecked::new(Reason::Unstated, text));
    }
}
