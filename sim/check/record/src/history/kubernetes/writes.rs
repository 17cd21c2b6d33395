//! Joins the write requests in the API server's audit log with the versions of objects that they
//! have stored in etcd.

use std::collections::{BTreeMap, VecDeque};

use super::{ApiRequest, Object, REGISTRY};
use crate::{Blob, Body, Call, History, KeyValue, Operation, Time, TxnOp};

/// A request to change Kubernetes' objects, and what came of it.
#[derive(Debug)]
pub struct Write<'a> {
    /// When it was answered.
    pub at: Time,
    /// The request. `None` if it is not in the audit log, because the API server or one of detsim's
    /// stand-ins has made the change.
    pub request: Option<&'a ApiRequest>,
    /// The change. A request that failed or changed nothing has none.
    pub version: Option<Version>,
}

/// One change of an object.
#[derive(Debug)]
pub struct Version {
    /// The object before it. `None` for a creation.
    pub before: Option<Object>,
    /// The object after it. `None` for a deletion.
    pub after: Option<Object>,
}

impl Version {
    /// The object, as it was last stored.
    pub fn object(&self) -> &Object {
        self.after.as_ref().or(self.before.as_ref()).expect("a change has an object")
    }
}

/// The key that an operation has changed, and its new value unless it was deleted.
fn change(operation: &Operation) -> Option<(&Blob, Option<&Blob>)> {
    let (key, value) = match (&operation.call, &operation.reply()?.body) {
        (Call::Txn(txn), Body::Txn(reply)) if reply.succeeded => match txn.success.first()? {
            TxnOp::Put(put) => (&put.key, Some(&put.value)),
            TxnOp::DeleteRange(delete) => (&delete.key, None),
            _ => return None,
        },
        _ => return None,
    };
    key.0.starts_with(REGISTRY.as_bytes()).then_some((key, value))
}

impl History {
    /// All writes of objects in order, but for Events and Leases.
    pub fn api_writes(&self) -> Vec<Write<'_>> {
        let requests = self.api_server().into_iter().flat_map(|server| server.api_requests());
        let answers = requests.filter(|(_, it)| it.kind() == "write" && it.code.is_some());
        let mut answers = VecDeque::from_iter(answers.map(|(at, request)| (at, request, false)));
        let mut changes =
            Vec::from_iter(self.operations.iter().filter_map(|it| Some((it, change(it)?))));
        changes.sort_by_key(|(operation, _)| operation.completed);
        let (mut stored, mut writes) = (BTreeMap::new(), Vec::new());
        let unchanged = |(at, request, has_changed): (Time, _, bool)| {
            (!has_changed).then_some(Write { at, request: Some(request), version: None })
        };
        for (operation, (key, value)) in changes {
            let at = operation.completed;
            while let Some(answer) = answers.pop_front_if(|(answered, ..)| *answered < at) {
                writes.extend(unchanged(answer));
            }
            let read = |value: &Blob| {
                Object::read(&KeyValue { value: value.clone(), ..KeyValue::default() })
            };
            let after = value.and_then(read);
            let before = stored.insert(key, after.clone()).flatten();
            let Some(object) = after.as_ref().or(before.as_ref()) else { continue };
            if ["Event", "Lease"].contains(&object.kind()) {
                continue;
            }
            // The API server answers right after etcd has.
            let path = String::from_utf8_lossy(&key.0);
            let soon = answers
                .iter_mut()
                .take_while(|(answered, ..)| answered.since(at).as_millis() < 100);
            let mut causes = soon.filter(|(_, request, has_changed)| {
                self.app_of(operation.client).is_some()
                    && request.has_succeeded()
                    && (!has_changed || request.verb == "deletecollection")
                    && path.contains(&format!("/{}/", request.resource()))
                    && request.name().is_none_or(|name| object.metadata("name") == name)
            });
            let request = causes.next().map(|(_, request, has_changed)| {
                *has_changed = true;
                *request
            });
            writes.push(Write { at, request, version: Some(Version { before, after }) });
        }
        writes.extend(answers.into_iter().filter_map(unchanged));
        writes
    }
}
