//! An object that Kubernetes has stored in etcd, and its fields.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::API_SERVER;
use crate::KeyValue;

/// The manager of the objects with which the API server configures its flow control.
const FLOW_CONTROL: &str = "api-priority-and-fairness-config-producer-v1";
/// The metadata that users and controllers set. The API server keeps the rest.
const METADATA: [&str; 5] =
    ["labels", "annotations", "finalizers", "ownerReferences", "deletionTimestamp"];

/// The plain values within an object as JSON, by their paths: `spec.containers[web].image`.
pub type Fields = BTreeMap<String, String>;

/// A stored object.
#[derive(Clone, Debug, PartialEq)]
pub struct Object(pub Value);

impl Object {
    /// The objects under these keys that show what users and controllers have done. Events, Leases,
    /// ServiceCIDRs, objects whose owners are gone, and the API server's own objects are left out.
    pub fn all(keys: &[KeyValue]) -> Vec<Object> {
        let garbage = Object::garbage(keys);
        let live = keys.iter().filter(|key| !garbage.contains(key)).filter_map(Object::read);
        live.filter(|object| {
            !["Event", "Lease", "ServiceCIDR"].contains(&object.kind())
                && !object.is_first_managed_by(API_SERVER)
                && !object.is_first_managed_by(FLOW_CONTROL)
        })
        .collect()
    }

    /// The keys of the objects that a garbage collector would delete, because all their owners are
    /// gone or are garbage too.
    pub fn garbage(keys: &[KeyValue]) -> Vec<&KeyValue> {
        let mut live =
            Vec::from_iter(keys.iter().filter_map(|key| Some((key, Object::read(key)?))));
        let mut garbage = Vec::new();
        // Each round removes the objects whose last owners the previous round has removed.
        loop {
            let uids = BTreeSet::from_iter(
                live.iter().map(|(_, object)| object.metadata("uid").to_string()),
            );
            let is_gone = |owner: &Value| !uids.contains(&owner["uid"].to_string());
            let count_before = garbage.len();
            let found = live.extract_if(.., |(_, object)| {
                !object.owners().is_empty() && object.owners().iter().all(is_gone)
            });
            garbage.extend(found.map(|(key, _)| key));
            if garbage.len() == count_before {
                return garbage;
            }
        }
    }

    /// The object under a key, if that holds one.
    pub fn read(key: &KeyValue) -> Option<Object> {
        let object = Object(serde_json::from_slice(&key.value.0).ok()?);
        object.metadata("uid").is_string().then_some(object)
    }

    /// A field of its metadata; null if it has none.
    pub fn metadata(&self, field: &str) -> &Value {
        &self.0["metadata"][field]
    }

    /// Its kind, such as `ConfigMap`. It is empty if the object names none.
    pub fn kind(&self) -> &str {
        self.0["kind"].as_str().unwrap_or_default()
    }

    /// Its kind, its namespace if it has one, and its name: `ConfigMap default/settings`.
    pub fn name(&self) -> String {
        let parts = ["namespace", "name"].map(|field| self.metadata(field).as_str());
        format!("{} {}", self.kind(), Vec::from_iter(parts.into_iter().flatten()).join("/"))
    }

    /// Whether this program was the first to set one of its fields.
    pub fn is_first_managed_by(&self, manager: &str) -> bool {
        self.metadata("managedFields")[0]["manager"] == manager
    }

    /// Whether this program has set one of its fields.
    pub fn is_managed_by(&self, manager: &str) -> bool {
        let entries = self.metadata("managedFields").as_array();
        entries.into_iter().flatten().any(|entry| entry["manager"] == manager)
    }

    /// Its references to its owners.
    pub fn owners(&self) -> &[Value] {
        self.metadata("ownerReferences").as_array().map_or(&[], Vec::as_slice)
    }

    /// Whether its deletion has begun.
    pub fn is_being_deleted(&self) -> bool {
        self.metadata("deletionTimestamp").is_string()
    }

    /// Everything in it that users and controllers set.
    pub fn fields(&self) -> Fields {
        let mut fields = Fields::new();
        for name in METADATA {
            flatten(format!("metadata.{name}"), self.metadata(name), &mut fields);
        }
        for (name, value) in self.0.as_object().into_iter().flatten() {
            if !["apiVersion", "kind", "metadata"].contains(&name.as_str()) {
                flatten(name.clone(), value, &mut fields);
            }
        }
        // Reports show fields.
        for (_, value) in fields
            .iter_mut()
            .filter(|(path, _)| self.kind() == "Secret" && path.starts_with("data."))
        {
            *value = format!("secret #{}", digest(value));
        }
        fields
    }

    /// The object's desired state as JSON. The status is left out, because it may record past
    /// faults. The result is empty for an object with neither `spec` nor `data`.
    pub fn content(&self) -> String {
        self.0.get("spec").or(self.0.get("data")).map(Value::to_string).unwrap_or_default()
    }

    /// Six hexadecimal digits that depend on its content.
    pub fn digest(&self) -> String {
        digest(&self.content())
    }
}

/// Six hexadecimal digits: a polynomial hash modulo the largest prime below 2^24. Scenarios store them.
fn digest(text: &str) -> String {
    let add = |sum: u32, byte: u8| (sum * 251 + u32::from(byte)) % 0xff_fffd;
    format!("{:06x}", text.bytes().fold(0, add))
}

/// Adds the plain values within `value`. The order of a list does not count, because many lists come
/// from maps: an element goes by its name or type, or else by its place among the sorted elements.
fn flatten(path: String, value: &Value, fields: &mut Fields) {
    match value {
        Value::Null => {}
        Value::Object(members) => {
            members.iter().for_each(|(key, inner)| flatten(format!("{path}.{key}"), inner, fields));
        }
        Value::Array(elements) => {
            let mut sorted = Vec::from_iter(elements);
            sorted.sort_by_cached_key(|element| element.to_string());
            for (index, element) in sorted.iter().enumerate() {
                let name = element["name"].as_str().or(element["type"].as_str());
                let key = name.or(element.as_str()).map_or(index.to_string(), str::to_owned);
                flatten(format!("{path}[{key}]"), element, fields);
            }
        }
        plain => _ = fields.insert(path, plain.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Blob;

    #[test]
    fn the_fields_of_any_kind_do_not_depend_on_the_order_of_lists() {
        let role = |rules: &str| {
            let json = format!(r#"{{"kind":"Role","metadata":{{"uid":"1"}},"rules":[{rules}]}}"#);
            Object(json.parse().unwrap()).fields()
        };
        let fields = role(r#"{"verbs":["get","list"]},{"name":"b","size":2}"#);
        assert_eq!(fields, role(r#"{"name":"b","size":2},{"verbs":["list","get"]}"#));
        assert_eq!(fields["rules[b].size"], "2");
        assert_ne!(fields, role(r#"{"verbs":["get"]},{"name":"b","size":2}"#));
    }

    #[test]
    fn only_an_object_that_had_owners_can_be_garbage() {
        let keys = ["[]", r#"[{"uid":"gone"}]"#].map(|owners| {
            let json = format!(r#"{{"metadata":{{"uid":"own","ownerReferences":{owners}}}}}"#);
            KeyValue { value: Blob::text(&json), ..KeyValue::default() }
        });
        assert_eq!(Object::garbage(&keys), [&keys[1]]);
    }
}
