//! Decides which objects and fields are compared. The others record when or in which order things have
//! happened, which a fault may rightly change.

use std::collections::BTreeSet;

use detsim_language::Script;
use detsim_language::ast::{Expect, Statement};
use detsim_record::KeyValue;
use detsim_record::kubernetes::{Fields, Object};

/// The kinds in which the built-in controllers keep their own records.
const BUILT_IN_RECORDS: [&str; 3] = ["EndpointSlice", "Endpoints", "ReplicaSet"];
/// The kind in which any controller keeps the past versions of a template.
const HISTORY: &str = "ControllerRevision";
/// A field of a status that has one of these in its name tells the past.
const PAST: [&str; 12] = [
    "time",
    "message",
    "reason",
    "generation",
    "version",
    "revision",
    "error",
    "count",
    "last",
    "attempt",
    "retr",
    "fail",
];
/// Fields that Kubernetes counts up or draws at random, by the ends of their paths.
const ASSIGNED: [&str; 5] = [
    ".nodePort",
    ".healthCheckNodePort",
    "kubernetes.io/revision",
    "kubernetes.io/last-change-trigger-time",
    "].uid",
];
/// The beginnings of the addresses of Services and pods.
const ADDRESSES: [&str; 2] = ["10.96.", "10.244."];
/// A name with this many digits at its end has a time in it.
const TIME_DIGITS: usize = 8;

/// What is compared in a run.
#[derive(Clone, Debug, Default)]
pub struct Scope {
    /// What the user has left out: a kind, or a kind and the path of a field.
    ignored: Vec<String>,
    /// Whether the built-in controllers run, and are not under test.
    pub has_built_in: bool,
    /// Whether the run is compared with runs without faults, or is one of them.
    pub has_reference: bool,
}

/// Whether a path is `prefix`, or leads into it.
pub fn is_within(path: &str, prefix: &str) -> bool {
    path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

/// Whether a JSON value is a time in the format of RFC 3339.
fn is_time(value: &str) -> bool {
    let form = "\"0000-00-00T00:00:00".bytes();
    value.len() > form.len()
        && value
            .bytes()
            .zip(form)
            .all(|(it, form)| it == form || (form == b'0' && it.is_ascii_digit()))
}

impl Scope {
    pub fn of(script: &Script) -> Scope {
        let mut scope = Scope::default();
        for statement in script.statements() {
            scope.has_reference |= matches!(
                statement,
                Statement::Expect(Expect::Reconciled) | Statement::StandIn { .. }
            );
            if let Statement::App { settings, .. } = statement {
                let ignored = settings.text("ignore").unwrap_or_default().split_terminator(',');
                scope.ignored.extend(ignored.map(str::to_owned));
                scope.has_built_in |= settings.has("built-in");
            }
        }
        scope
    }

    /// The objects under these keys that are compared.
    pub fn objects(&self, keys: &[KeyValue]) -> Vec<Object> {
        let mut objects = Object::all(keys);
        let uid = |object: &Object| object.metadata("uid").to_string();
        let is_owned = |object: &Object, uids: &BTreeSet<String>| {
            object.owners().iter().any(|owner| uids.contains(&owner["uid"].to_string()))
        };
        let has_schedule = |object: &&Object| {
            object.kind() != "CustomResourceDefinition"
                && object.0["spec"].to_string().to_lowercase().contains("schedule\":")
        };
        let schedules = BTreeSet::from_iter(objects.iter().filter(has_schedule).map(uid));
        let mut left_out = BTreeSet::new();
        // Each round leaves out what the objects of the previous one own.
        loop {
            let is_left_out = |object: &mut Object| {
                (is_owned(object, &schedules) && has_time_in_name(object))
                    || (is_owned(object, &left_out) && object.kind() == "Pod")
                    || object.kind() == HISTORY
                    || self.is_built_in_record(object)
                    || self.ignored.iter().any(|kind| kind == object.kind())
            };
            let found = Vec::from_iter(objects.extract_if(.., is_left_out).map(|it| uid(&it)));
            if found.is_empty() {
                return objects;
            }
            left_out.extend(found);
        }
    }

    /// Whether the built-in controllers have made an object for themselves. A StatefulSet's pods and
    /// claims have stable names, and controllers work on them.
    fn is_built_in_record(&self, object: &Object) -> bool {
        let is_of_job =
            object.kind() == "Pod" && object.owners().iter().any(|it| it["kind"] == "Job");
        self.has_built_in
            && (BUILT_IN_RECORDS.contains(&object.kind()) || is_of_job)
            && object.is_managed_by("kube-controller-manager")
    }

    /// The fields of an object that are compared. Times and assigned addresses only have to be there.
    pub fn fields(&self, object: &Object) -> Fields {
        let mut fields = Fields::new();
        for (path, value) in object.fields() {
            let is_address = |text: &str| ADDRESSES.iter().any(|start| text.contains(start));
            let full = format!("{}.{path}", object.kind());
            let value = match &*path {
                _ if self.ignored.iter().any(|ignored| is_within(&full, ignored)) => continue,
                "status.observedGeneration" => {
                    let is_current =
                        object.0["status"]["observedGeneration"] == *object.metadata("generation");
                    if is_current { "the current one" } else { "an earlier one" }.to_owned()
                }
                _ if is_within(&path, "status") && tells_the_past(&path) => continue,
                _ if is_address(&path) || ASSIGNED.iter().any(|end| path.ends_with(end)) => {
                    continue;
                }
                _ if is_address(&value) => "an assigned address".to_owned(),
                _ if is_time(&value) => "a time".to_owned(),
                _ => value,
            };
            fields.insert(path, value);
        }
        fields
    }
}

fn has_time_in_name(object: &Object) -> bool {
    let name = object.name();
    let end = name.chars().rev().take_while(|it| it.is_ascii_digit() || *it == '-');
    end.filter(char::is_ascii_digit).count() >= TIME_DIGITS
}

/// Whether a field of a status tells the past. Of its lists, only the conditions tell the present.
fn tells_the_past(path: &str) -> bool {
    if path.contains('[') {
        return !(path.starts_with("status.conditions[") && path.ends_with("].status"));
    }
    let path = path.to_lowercase();
    PAST.iter().any(|word| path.contains(word))
}
