//! Generates test histories from a sequential etcd with watches. Requests and responses are in the
//! JSON format of etcd's robustness test reports.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use detsim_kernel::seed::{Draw, Stream};
use serde_json::{Value, json};

use super::writers::go_json;
use super::{End, Model, Operation, Run, agree};
use crate::import::{Assumptions, Imported, json, robustness};

const KEYS: [&str; 3] = ["a", "b1", "b2"];
const COMPACTED: &str = "mvcc: required revision has been compacted";
const FUTURE: &str = "mvcc: required revision is a future revision";

#[derive(Clone)]
struct Pair {
    value: String,
    modified: i64,
    version: i64,
    lease: i64,
}

/// A put, or a deletion, with the pair that it replaced.
#[derive(Clone)]
struct Change {
    revision: i64,
    key: String,
    new: Option<Pair>,
    old: Option<Pair>,
}

#[derive(Clone, Default)]
struct Store {
    changes: Vec<Change>,
    leases: BTreeSet<i64>,
    compacted: i64,
}

fn number(value: &Value) -> i64 {
    value.as_i64().unwrap_or(0)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or("")
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

impl Pair {
    fn written(&self) -> Value {
        json!({"Value": {"Value": self.value}, "ModRevision": self.modified, "Version": self.version})
    }
}

impl Change {
    fn event(&self) -> Value {
        json!({
            "Type": if self.new.is_some() { "put-operation" } else { "delete-operation" },
            "Key": self.key,
            "Value": {"Value": self.new.as_ref().map_or("", |new| &new.value)},
            "Revision": self.revision,
            "IsCreate": self.old.is_none(),
            "PrevValue": self.old.as_ref().map(Pair::written),
        })
    }
}

impl Store {
    fn revision(&self) -> i64 {
        self.changes.last().map_or(1, |change| change.revision)
    }

    /// The keys at a revision.
    fn at(&self, revision: i64) -> BTreeMap<&str, &Pair> {
        let past = self.changes.iter().filter(|change| change.revision <= revision);
        let last: BTreeMap<&str, _> = past.map(|it| (it.key.as_str(), it.new.as_ref())).collect();
        last.into_iter().filter_map(|(key, pair)| Some((key, pair?))).collect()
    }

    fn get(&self, key: &str) -> Option<Pair> {
        self.changes.iter().rfind(|change| change.key == key)?.new.clone()
    }

    fn range(&self, range: &Value, revision: i64) -> Value {
        let start = text(&range["Start"]);
        let end = text(&range["End"]);
        let mut found = self.at(revision);
        found.retain(|key, _| *key == start || (start..end).contains(key));
        let limit = usize::try_from(number(&range["Limit"]) - 1).map_or(usize::MAX, |it| it + 1);
        let kvs = found.iter().take(limit).map(|(key, pair)| {
            let mut kv = pair.written();
            kv["Key"] = json!(key);
            if range["KeysOnly"] == true {
                kv["Value"]["Value"] = json!("");
            }
            kv
        });
        json!({"KVs": kvs.collect::<Vec<_>>(), "Count": found.len()})
    }

    /// Puts a value with its lease, or deletes. Returns whether anything changed.
    fn change(&mut self, revision: i64, key: &str, put: Option<(&str, i64)>) -> bool {
        let old = self.get(key);
        let version = old.as_ref().map_or(1, |old| old.version + 1);
        let new = put.map(|(value, lease)| Pair {
            value: value.to_owned(),
            modified: revision,
            version,
            lease,
        });
        let is_change = old.is_some() || new.is_some();
        self.changes.extend(is_change.then(|| Change { revision, key: key.to_owned(), new, old }));
        is_change
    }

    fn txn(&mut self, txn: &Value) -> Value {
        let holds = |condition: &Value| {
            let found =
                self.get(text(&condition["Key"])).map_or((0, 0), |it| (it.version, it.modified));
            match number(&condition["ExpectedVersion"]) {
                0 => found.1 == number(&condition["ExpectedRevision"]),
                version => found.0 == version,
            }
        };
        let has_failed = !items(&txn["Conditions"]).iter().all(holds);
        let branch =
            items(&txn[if has_failed { "OperationsOnFailure" } else { "OperationsOnSuccess" }]);
        let mut leases = branch.iter().map(|it| number(&it["Put"]["LeaseID"]));
        if leases.any(|lease| lease != 0 && !self.leases.contains(&lease)) {
            return json!({"Error": "etcdserver: requested lease not found"});
        }
        let next = self.revision() + 1;
        let result = |operation: &Value| {
            let put = &operation["Put"];
            let mut result = json!({"KVs": [], "Count": 0, "Deleted": 0});
            match text(&operation["Type"]) {
                "range-operation" => result = self.range(&operation["Range"], next),
                "put-operation" => {
                    let written = (text(&put["Value"]["Value"]), number(&put["LeaseID"]));
                    self.change(next, text(&put["Key"]), Some(written));
                }
                _ => {
                    let is_deleted = self.change(next, text(&operation["Delete"]["Key"]), None);
                    result["Deleted"] = json!(u8::from(is_deleted));
                }
            }
            result["Deleted"] = json!(number(&result["Deleted"]));
            result
        };
        let results: Vec<Value> = branch.iter().map(result).collect();
        json!({"Txn": {"Failure": has_failed, "Results": results}, "Revision": self.revision()})
    }

    fn revoke(&mut self, lease: i64) -> Value {
        if !self.leases.remove(&lease) {
            return json!({"Error": "etcdserver: requested lease not found"});
        }
        let next = self.revision() + 1;
        for key in KEYS {
            if self.get(key).is_some_and(|pair| pair.lease == lease) {
                self.change(next, key, None);
            }
        }
        json!({"LeaseRevoke": {}, "Revision": self.revision()})
    }

    /// The changes that a watch must get, from a revision on.
    fn watched<'a>(&'a self, request: &'a Value, from: i64) -> impl Iterator<Item = &'a Change> {
        let key = text(&request["Key"]);
        let matches = move |candidate: &str| {
            candidate == key || request["WithPrefix"] == true && candidate.starts_with(key)
        };
        self.changes.iter().filter(move |change| change.revision >= from && matches(&change.key))
    }
}

#[derive(Default)]
struct Etcd {
    /// Each watch's request, responses, and the times of those.
    watches: Vec<(Value, Vec<Value>, Vec<u64>)>,
}

fn draw_range(rng: &mut Stream) -> Value {
    let (start, end) = *rng.pick(&[("a", ""), ("b1", ""), ("b", "c"), ("a", "c"), ("a", "c")]);
    json!({"Start": start, "End": end, "Limit": rng.below(3), "KeysOnly": rng.below(4) == 0})
}

fn draw_txn(rng: &mut Stream, store: &Store, serial: u32) -> Value {
    let mut branch = |least: u64| {
        let mut keys = KEYS;
        rng.shuffle(&mut keys);
        let count = rng.within(least..=2 * least + 1) as usize;
        let operation = |key: &&str| match rng.below(6) {
            0 => json!({"Type": "range-operation", "Range": draw_range(rng)}),
            1 | 2 => json!({"Type": "delete-operation", "Delete": {"Key": key}}),
            _ => {
                let lease = store.leases.last().filter(|_| rng.below(3) > 0).unwrap_or(&0);
                let value = if rng.below(4) == 0 { 0 } else { serial }.to_string();
                json!({"Type": "put-operation", "Put": {"Key": key, "Value": {"Value": value}, "LeaseID": lease}})
            }
        };
        keys[..count].iter().map(operation).collect::<Vec<_>>()
    };
    let mut txn = json!({"OperationsOnSuccess": branch(1), "OperationsOnFailure": branch(0)});
    let key = *rng.pick(&KEYS);
    let (version, modified) = store.get(key).map_or((0, 0), |pair| (pair.version, pair.modified));
    txn["Conditions"] = match rng.below(4) {
        0 => json!([{"Key": key, "ExpectedRevision": modified}]),
        1 => json!([{"Key": key, "ExpectedVersion": version}]),
        _ => Value::Null,
    };
    txn
}

impl Model for Etcd {
    type State = Store;
    type Call = Value;
    type Answer = Value;

    fn draw(&self, rng: &mut Stream, store: &Store, serial: u32) -> Value {
        let revision = rng.within(1..=store.revision() as u64 + 1);
        match (rng.below(12), store.leases.first()) {
            (0..3, _) => {
                let mut range = draw_range(rng);
                range["Revision"] = json!(if rng.below(3) == 0 { revision } else { 0 });
                json!({"Type": "range", "Range": range})
            }
            (3, _) => json!({"Type": "compact", "Compact": {"Revision": revision}}),
            (4 | 5, Some(lease)) => {
                json!({"Type": "leaseRevoke", "LeaseRevoke": {"LeaseID": lease}})
            }
            (4 | 5, None) => json!({"Type": "leaseGrant", "LeaseGrant": {"LeaseID": serial}}),
            _ => json!({"Type": "txn", "Txn": draw_txn(rng, store, serial)}),
        }
    }

    fn apply(&self, store: &mut Store, call: &Value) -> Value {
        let newest = store.revision();
        match text(&call["Type"]) {
            "txn" => store.txn(&call["Txn"]),
            "leaseRevoke" => store.revoke(number(&call["LeaseRevoke"]["LeaseID"])),
            "leaseGrant" => {
                store.leases.insert(number(&call["LeaseGrant"]["LeaseID"]));
                json!({"LeaseGrant": {}, "Revision": newest})
            }
            "compact" => match number(&call["Compact"]["Revision"]) {
                revision if revision <= store.compacted => json!({"ClientError": COMPACTED}),
                revision if revision > newest => json!({"ClientError": FUTURE}),
                revision => {
                    store.compacted = revision;
                    json!({"Compact": {}, "Revision": -1})
                }
            },
            _ => match number(&call["Range"]["Revision"]) {
                0 => json!({"Range": store.range(&call["Range"], newest), "Revision": newest}),
                revision if revision < store.compacted => json!({"Error": COMPACTED}),
                revision if revision > newest => json!({"Error": FUTURE}),
                revision => {
                    json!({"Range": store.range(&call["Range"], revision), "Revision": newest})
                }
            },
        }
    }

    fn recorded(&self, answer: Value) -> End<Value> {
        if answer["Error"].is_string() { End::Unknown } else { End::Answered(answer) }
    }

    fn rejected(&self) -> End<Value> {
        End::Unknown
    }

    /// Each watch gets its events at some of the states, and ends at any.
    fn observe(&mut self, rng: &mut Stream, states: &[(u64, Store)]) {
        for _ in 0..rng.below(3) {
            let (key, is_prefix) =
                *rng.pick(&[("", true), ("b", true), ("a", false), ("b1", false)]);
            let mut next = rng.within(1..=4) as i64;
            let has_previous = rng.below(2) == 0;
            let requested = if rng.below(3) == 0 { 0 } else { next };
            let request = json!({"Key": key, "Revision": requested, "WithPrefix": is_prefix, "WithPrevKV": has_previous});
            let mut responses = Vec::new();
            let mut times = Vec::new();
            let length = rng.within(1..=2 * states.len() as u64) as usize;
            for (since, store) in states.iter().take(length) {
                if rng.below(3) == 0 || store.revision() + 1 < next {
                    continue;
                }
                let mut events: Vec<Value> =
                    store.watched(&request, next).map(Change::event).collect();
                for event in events.iter_mut().filter(|_| !has_previous) {
                    event["PrevValue"] = Value::Null;
                }
                next = store.revision() + 1;
                responses.push(match events[..] {
                    [] => json!({"IsProgressNotify": true, "Revision": store.revision()}),
                    _ => json!({"Events": events, "Revision": store.revision()}),
                });
                times.push(since + 1);
            }
            self.watches.push((request, responses, times));
        }
    }

    fn explains(&self, store: &Store) -> bool {
        self.watches.iter().all(|(request, responses, _)| is_served(store, request, responses))
    }

    fn falsify(&mut self, rng: &mut Stream, run: &mut Run<Self>) -> bool {
        // The brute force does not model when events arrive.
        self.watches.iter_mut().for_each(|(.., times)| times.clear());
        let nth = rng.below(2 * self.watches.len() as u64 + 1) as usize;
        if let Some((_, responses, _)) = self.watches.get_mut(nth).filter(|it| !it.1.is_empty()) {
            let before = responses.clone();
            let at = rng.below(responses.len() as u64) as usize;
            match (rng.below(8), responses[at].get_mut("Events")) {
                (0, _) => drop(responses.remove(at)),
                (1, Some(Value::Array(events))) if events.len() > 1 => {
                    let rest = json!({"Events": events.split_off(1)});
                    responses.insert(at + 1, rest);
                }
                (_, Some(events)) => distort(rng, events),
                (_, None) => distort(rng, &mut responses[at]["Revision"]),
            }
            return *responses != before;
        }
        let nth = rng.below(run.operations.len() as u64) as usize;
        let Operation { call, end: End::Answered(answer), .. } = &mut run.operations[nth] else {
            return false;
        };
        let before = answer.clone();
        let elsewhere = self.apply(&mut rng.pick(&run.states).1.clone(), call);
        match rng.below(2) {
            0 if !elsewhere["Error"].is_string() => *answer = elsewhere,
            _ => distort(rng, answer),
        }
        *answer != before
    }

    fn import(&self, rng: &mut Stream, operations: &[Operation<Self>]) -> (String, Imported) {
        // The tests begin with a read that shows an empty store.
        let empty = json!({
            "ClientId": 99, "Call": 1, "Return": 2,
            "Input": {"Type": "range", "Range": {"Start": "a"}}, "Output": {"Range": {}, "Revision": 1},
        });
        let operation = |operation: &Operation<Self>| {
            let output = match &operation.end {
                End::Answered(answer) => answer.clone(),
                _ => json!({"Error": "context deadline exceeded"}),
            };
            json!({
                "ClientId": operation.process, "Input": operation.call, "Call": operation.invoked,
                "Output": output, "Return": operation.returned,
            })
        };
        let watch = |(request, responses, times): &(Value, Vec<Value>, Vec<u64>)| {
            let mut responses = responses.clone();
            for (nth, response) in responses.iter_mut().enumerate() {
                response["Time"] = json!(times.get(nth).unwrap_or(&100_000));
            }
            json!({"Request": request, "Responses": responses})
        };
        let operations = go_json(rng, operations.iter().map(operation).chain([empty]).collect());
        let watches = go_json(rng, self.watches.iter().map(watch).collect());
        let file = |text: &str| {
            let path = PathBuf::from("client-1/file.json");
            let records = json::records(&path, text).expect("it is JSON");
            [(path, records)]
        };
        let imported =
            robustness::import(&file(&operations), &file(&watches), &Assumptions::default());
        (format!("{operations}\n{watches}"), imported.expect("it is well formed"))
    }
}

/// Whether the responses of a watch meet etcd's guarantees, given all changes.
fn is_served(store: &Store, request: &Value, responses: &[Value]) -> bool {
    let mut next = Some(number(&request["Revision"])).filter(|first| *first != 0);
    let start = next.unwrap_or(0);
    let mut covered = 1;
    responses.iter().all(|response| {
        let events = items(&response["Events"]);
        let revision = number(&response["Revision"]);
        let (first, last) = match events {
            [] if response["IsProgressNotify"] != true || revision + 1 < start => return true,
            [] => (revision + 1, revision),
            [first, ..] => {
                (number(&first["Revision"]), number(&events[events.len() - 1]["Revision"]))
            }
        };
        let due = store.watched(request, next.unwrap_or(first)).filter(|it| it.revision <= last);
        let due: Vec<Value> = due.map(Change::event).collect();
        let is_same = |(due, event): (&Value, &Value)| {
            let mut due = due.clone();
            if event["PrevValue"].is_null() {
                due["PrevValue"] = Value::Null;
            }
            due == *event
        };
        let is_ordered = (covered..=store.revision()).contains(&last);
        (next, covered) = (Some(last + 1), last);
        is_ordered && due.len() == events.len() && due.iter().zip(events).all(is_same)
    })
}

/// Changes one number, flag, key or value, or drops, repeats or moves one item of a list.
fn distort(rng: &mut Stream, value: &mut Value) {
    match value {
        Value::Bool(is) => *is ^= true,
        Value::Number(_) if number(value) >= 0 => {
            *value = json!((number(value) + *rng.pick(&[-1, 1, 2])).max(0));
        }
        Value::String(text) if KEYS.contains(&text.as_str()) => {
            *text = (*rng.pick(&KEYS)).to_owned()
        }
        Value::String(text) if text.len() < 3 => *text = rng.below(9).to_string(),
        Value::Array(items) if !items.is_empty() => {
            let at = rng.below(items.len() as u64) as usize;
            match rng.below(8) {
                0 => drop(items.remove(at)),
                1 => items.insert(at, items[at].clone()),
                2 => items.swap(0, at),
                _ => distort(rng, &mut items[at]),
            }
        }
        Value::Object(fields) if !fields.is_empty() => {
            let at = rng.below(fields.len() as u64) as usize;
            distort(rng, fields.values_mut().nth(at).expect("it is one of them"));
        }
        _ => {}
    }
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn reports_with_watches() {
    agree("etcd", |_| Etcd::default());
}
