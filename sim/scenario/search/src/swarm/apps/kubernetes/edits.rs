//! Chooses the changes that a user might make to the fields of an object. Only the fields of the user's
//! manifest count, and not those with default values.

use std::fmt;

use detsim_record::kubernetes::Object;
use detsim_record::words::cut;
use serde_json::{Value, json};

/// The edits of an object, given all stored objects.
type Edits = fn(&Object, &[Object]) -> Vec<Edit>;

/// The kinds of changes in the order of their steps, each with the stem of its programs' names.
pub const KINDS: [(&str, Edits); 4] = [
    ("change", texts),
    ("shrink", |object, _| sizes(object, -1)),
    ("grow", |object, _| sizes(object, 1)),
    ("switch", |object, _| edits(object, |_, value| Some((!value.as_bool()?).into()))),
];

/// At most this many fields of an object change in one step.
const EDITS_MAX: usize = 4;
/// A whole number with one of these in its name is a number of things.
const SIZES: [&str; 8] =
    ["replica", "size", "count", "instances", "nodes", "members", "workers", "shards"];
/// A text with one of these in its path refers to something else, which would then be missing.
const REFERENCES: [&str; 8] =
    ["name", "ref", "class", "selector", "label", "secret", "kind", "apiversion"];
/// The length to which a description shortens a value.
const VALUE_SHOWN: usize = 30;

/// A new value for a field.
#[derive(Clone, Debug)]
pub struct Edit {
    path: Vec<String>,
    value: Value,
}

impl fmt::Display for Edit {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}={}", self.path.join("."), cut(&self.value.to_string(), VALUE_SHOWN))
    }
}

/// The JSON patch (RFC 6902) that makes some edits.
pub fn patch(edits: &[Edit]) -> String {
    let operations = edits.iter().map(|Edit { path, value }| {
        let pointer = String::from_iter(
            path.iter().map(|part| format!("/{}", part.replace('~', "~0").replace('/', "~1"))),
        );
        json!({"op": "replace", "path": pointer, "value": value})
    });
    Value::from_iter(operations).to_string()
}

/// Adds the plain values within `value` that are `managed`, which is a set of fields as `managedFields`
/// has it. It ends where everything within a field is managed.
fn add_managed<'a>(
    path: Vec<String>,
    value: &'a Value,
    managed: &Value,
    all: &mut Vec<(Vec<String>, &'a Value)>,
) {
    let within = |part: String| [&path[..], &[part]].concat();
    let is_whole = managed.as_object().is_none_or(serde_json::Map::is_empty);
    match value {
        Value::Object(members) => {
            for (name, inner) in members {
                if let Some(managed) =
                    managed.get(format!("f:{name}")).or(is_whole.then_some(&Value::Null))
                {
                    add_managed(within(name.clone()), inner, managed, all);
                }
            }
        }
        Value::Array(elements) => {
            for (index, inner) in elements.iter().enumerate() {
                // An element of a list with keys has a set of its own, such as `k:{"port":80}`.
                let is_own = |key: &str| {
                    let key: Option<Value> = key.strip_prefix("k:").and_then(|it| it.parse().ok());
                    key.as_ref()
                        .and_then(Value::as_object)
                        .is_some_and(|key| key.iter().all(|(name, it)| inner[name] == *it))
                };
                let own = managed.as_object().into_iter().flatten().find(|(key, _)| is_own(key));
                add_managed(
                    within(index.to_string()),
                    inner,
                    own.map_or(&Value::Null, |(_, it)| it),
                    all,
                );
            }
        }
        plain => all.push((path, plain)),
    }
}

/// The edits for which `change` gives a value, from a field's path in lower case and its old value. The
/// fields that are nested least come first.
fn edits(object: &Object, change: impl Fn(&str, &Value) -> Option<Value>) -> Vec<Edit> {
    let mut managers = object.metadata("managedFields").as_array().into_iter().flatten();
    let Some(managed) = managers.find(|entry| entry["manager"] == "kubectl") else {
        return Vec::new();
    };
    let mut fields = Vec::new();
    add_managed(Vec::new(), &object.0, &managed["fieldsV1"], &mut fields);
    fields.retain(|(path, _)| {
        path[0] == "spec" || (path[0] == "data" && object.kind() == "ConfigMap")
    });
    fields.sort_by_key(|(path, _)| path.len());
    let edits = fields.into_iter().filter_map(|(path, old)| {
        Some(Edit { value: change(&path.join(".").to_lowercase(), old)?, path })
    });
    edits.take(EDITS_MAX).collect()
}

/// Changes texts. The last number in a text grows by one, which keeps a version or a quantity valid.
fn texts(object: &Object, stored: &[Object]) -> Vec<Edit> {
    edits(object, |path, old| {
        let text = old.as_str()?;
        let is_name = stored.iter().any(|other| other.metadata("name") == text);
        // A word with a capital is one of a few constants, even if no schema says so.
        let is_constant =
            text.starts_with(char::is_uppercase) && text.chars().all(char::is_alphabetic);
        if is_name
            || is_constant
            || path.ends_with("schedule")
            || REFERENCES.iter().any(|word| path.contains(word))
        {
            return None;
        }
        let Some(last) = text.rfind(|it: char| it.is_ascii_digit()) else {
            return Some(format!("{text}2").into());
        };
        let before = text[..last].trim_end_matches(|it: char| it.is_ascii_digit());
        let number = text[before.len()..=last].parse::<u64>().ok()?.checked_add(1)?;
        Some(format!("{before}{number}{}", &text[last + 1..]).into())
    })
}

/// Changes the numbers of things by one. If no name says which those are, it changes all whole numbers.
fn sizes(object: &Object, by: i64) -> Vec<Edit> {
    let changed = |old: &Value| Some(old.as_u64()?.checked_add_signed(by)?.into());
    let is_size = |path: &str| {
        SIZES.iter().any(|word| path.rsplit('.').next().is_some_and(|it| it.contains(word)))
    };
    let has_sizes =
        !edits(object, |path, old| old.as_u64().filter(|_| is_size(path)).map(Value::from))
            .is_empty();
    edits(object, |path, old| changed(old).filter(|_| is_size(path) || !has_sizes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_fields_of_the_manifest_change() {
        let managed = json!({"f:spec": {"f:image": {}, "f:mode": {}, "f:port": {}, "f:secretName": {}, "f:tls": {}, "f:worker": {"f:replicas": {}}}});
        let object = Object(json!({
            "metadata": {"managedFields": [{"manager": "kubectl", "fieldsV1": managed}]},
            "spec": {
                "idleTimeout": 0, "policy": "Keep", "image": "db:1.9-slim", "mode": "fast", "port": 80,
                "secretName": "s", "tls": false, "worker": {"replicas": 2},
            },
        }));
        let told = KINDS.map(|(_, edits)| {
            Vec::from_iter(edits(&object, &[]).iter().map(Edit::to_string)).join(" ")
        });
        let texts = r#"spec.image="db:1.10-slim" spec.mode="fast2""#;
        assert_eq!(
            told,
            [texts, "spec.worker.replicas=1", "spec.worker.replicas=3", "spec.tls=true"]
        );
    }
}
