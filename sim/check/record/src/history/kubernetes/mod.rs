//! What a run knows of Kubernetes: the requests in the API server's audit log, and the objects that
//! it has stored in etcd as JSON.

mod object;
mod writes;

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::object::{Fields, Object};
pub use self::writes::{Version, Write};
use crate::{App, Body, Call, Claim, History, KeyValue, OpId, Time};

/// The prefix of the keys of all objects.
pub const REGISTRY: &str = "/registry/";

/// The manager of most objects that the API server creates for itself.
const API_SERVER: &str = "kube-apiserver";
/// The user in whose name the programs with `step` call the API server.
pub const USER: &str = "user";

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
            _ if self.resource() == "leases" => "lease",
            _ => "write",
        }
    }

    /// The resource that it is about, such as `configmaps`.
    pub fn resource(&self) -> &str {
        self.object.split('/').next().unwrap_or_default()
    }

    /// The name of the object that it is about. A creation may have none, and a list has none.
    pub fn name(&self) -> Option<&str> {
        self.object.split('/').nth(1)
    }

    /// Its verb and resource, as `intercept` names them: `update widgets/status`.
    pub fn class(&self) -> String {
        let part = String::from_iter(self.object.splitn(3, '/').nth(2).map(|it| format!("/{it}")));
        format!("{} {}{part}", self.verb, self.resource())
    }

    /// Whether the API server has carried it out.
    pub fn has_succeeded(&self) -> bool {
        self.code.is_some_and(|code| code < 300)
    }
}

/// How a stored object differs from what was expected.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Difference {
    /// What is wrong.
    pub flaw: Flaw,
    /// The object's kind and name. A final `*` stands for a generated suffix.
    pub object: String,
    /// The fields that differ.
    pub fields: Vec<FieldDifference>,
}

/// A field of an object, and its values. `None` means that the object lacks the field.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FieldDifference {
    /// Where the field is: `spec.containers[web].image`.
    pub path: String,
    /// Its value without faults.
    pub expected: Option<String>,
    /// Its value in this run.
    pub found: Option<String>,
}

/// What is wrong with an object. A flaw that probably causes others comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Flaw {
    /// It should be gone, but a finalizer holds it.
    Finalizer,
    /// It should live, but is being deleted.
    Deleted,
    /// It holds data, and was deleted and created again.
    Replaced,
    /// There is one more object with this generated name.
    Duplicate,
    /// It does not exist.
    Missing,
    /// It should not exist.
    Orphan,
    /// Its fields differ.
    Outdated,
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

    /// What one of the scenario's reads of all objects has returned.
    pub fn registry_read(&self, read: OpId) -> &[KeyValue] {
        match self.operation(read).reply().map(|reply| &reply.body) {
            Some(Body::Range(reply)) => &reply.kvs,
            _ => &[],
        }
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
        let keys = self.registry_reads().flatten();
        let objects =
            keys.filter(|it| it.key.0.starts_with(b"/registry/leases/")).filter_map(Object::read);
        let leases = objects
            .filter(|object| object.kind() == "Lease" && !object.is_first_managed_by(API_SERVER));
        let seconds = leases.filter_map(|lease| lease.0["spec"]["leaseDurationSeconds"].as_u64());
        seconds.max().map(Duration::from_secs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
