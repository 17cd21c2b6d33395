//! What a run knows of Kubernetes: the requests in the API server's audit log, and the objects that
//! it has stored in etcd as JSON.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{App, Body, Call, Claim, History, KeyValue, Time};

/// The prefix of the keys of all objects.
pub const REGISTRY: &str = "/registry/";

/// The manager of most objects that the API server creates for itself.
const API_SERVER: &str = "kube-apiserver";
/// The manager of the objects with which the API server configures its flow control.
const FLOW_CONTROL: &str = "api-priority-and-fairness-config-producer-v1";

/// One line of the audit log. Each request has one when it arrives, and one when it is answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiRequest {
    /// The name of the application that has sent it.
    pub user: String,
    /// Kubernetes' verb: `get`, `list`, `watch`, `create`, `update`, `patch` or `delete`.
    pub verb: String,
    /// The resource, and the object's name if the URL has one: `configmaps/settings`.
    pub object: String,
    /// The HTTP status of the answer; `None` when the request arrives.
    pub code: Option<u64>,
    /// Whether kubectl has sent it. kubectl stands for the user, and is not under test.
    #[serde(default)]
    pub is_from_kubectl: bool,
}

impl ApiRequest {
    /// Reads a line of the audit log (`audit.k8s.io/v1`); `None` for any other line.
    pub fn read(line: &str) -> Option<ApiRequest> {
        if !line.starts_with(r#"{"kind":"Event","apiVersion":"audit.k8s.io/"#) {
            return None;
        }
        let event: Value = serde_json::from_str(line).ok()?;
        let parts =
            ["resource", "name", "subresource"].map(|field| event["objectRef"][field].as_str());
        Some(ApiRequest {
            user: event["user"]["username"].as_str()?.to_owned(),
            verb: event["verb"].as_str()?.to_owned(),
            object: Vec::from_iter(parts.into_iter().flatten()).join("/"),
            code: event["responseStatus"]["code"].as_u64(),
            is_from_kubectl: event["userAgent"]
                .as_str()
                .is_some_and(|agent| agent.starts_with("kubectl")),
        })
    }

    /// The request's kind, as the parameter `on=` of a nemesis names it.
    pub fn kind(&self) -> &'static str {
        match self.verb.as_str() {
            "watch" => "watch",
            "get" | "list" => "read",
            _ if self.object.split('/').next() == Some("leases") => "lease",
            _ => "write",
        }
    }

    /// Whether the API server has carried it out.
    pub fn has_succeeded(&self) -> bool {
        self.code.is_some_and(|code| code < 300)
    }
}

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
                let owners = object.metadata("ownerReferences").as_array();
                owners.is_some_and(|owners| !owners.is_empty() && owners.iter().all(is_gone))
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

    /// The object's desired state as JSON. The status is left out, because it may record past
    /// faults. The result is empty for an object with neither `spec` nor `data`.
    pub fn content(&self) -> String {
        self.0.get("spec").or(self.0.get("data")).map(Value::to_string).unwrap_or_default()
    }

    /// Six hexadecimal digits that depend on its content.
    pub fn digest(&self) -> String {
        // A polynomial hash modulo the largest prime below 2^24. Scenarios store its results.
        let add = |sum: u32, byte: u8| (sum * 251 + u32::from(byte)) % 0xff_fffd;
        format!("{:06x}", self.content().bytes().fold(0, add))
    }
}

impl App {
    /// If it is an API server, the requests in its audit log.
    pub fn api_requests(&self) -> impl DoubleEndedIterator<Item = (Time, &ApiRequest)> + Clone {
        self.claims.iter().filter_map(|timed| match &timed.claim {
            Claim::Request(request) => Some((timed.latest, request)),
            _ => None,
        })
    }
}

impl History {
    /// The API server, once it has had a request.
    pub fn api_server(&self) -> Option<&App> {
        self.apps.iter().find(|app| app.api_requests().next().is_some())
    }

    /// An application's requests to the API server.
    pub fn api_requests_of<'a>(
        &'a self,
        app: &'a App,
    ) -> impl DoubleEndedIterator<Item = (Time, &'a ApiRequest)> + Clone {
        let all = self.api_server().into_iter().flat_map(App::api_requests);
        all.filter(|(_, request)| request.user == self.app_name(app))
    }

    /// The results of the scenario's own reads of all objects, in order.
    pub fn registry_reads(&self) -> impl Iterator<Item = &[KeyValue]> {
        self.own_operations().filter_map(|read| match (&read.call, &read.reply()?.body) {
            (Call::Range(range), Body::Range(reply)) if *range.key.0 == *REGISTRY.as_bytes() => {
                Some(&reply.kvs[..])
            }
            _ => None,
        })
    }

    /// The longest duration of any Lease by which controllers elect a leader, among the objects
    /// that the scenario has read.
    pub fn election_lease(&self) -> Option<Duration> {
        let objects = self.registry_reads().flatten().filter_map(Object::read);
        let leases = objects
            .filter(|object| object.kind() == "Lease" && !object.is_first_managed_by(API_SERVER));
        let seconds = leases.filter_map(|lease| lease.0["spec"]["leaseDurationSeconds"].as_u64());
        seconds.max().map(Duration::from_secs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Blob;

    #[test]
    fn only_the_resource_leases_has_the_kind_lease() {
        let kinds = ["leases", "leases/leader", "leasesets/a"].map(|object| {
            let request = ApiRequest {
                user: "controller".to_owned(),
                verb: "update".to_owned(),
                object: object.to_owned(),
                code: None,
                is_from_kubectl: false,
            };
            request.kind()
        });
        assert_eq!(kinds, ["lease", "lease", "write"]);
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
