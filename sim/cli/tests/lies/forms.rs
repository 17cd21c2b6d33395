//! Sends every form of request to a cluster without faults, including forms that no sweep
//! generates.
//!
//! A form is a request with a combination of its options. The tables below must name every field
//! of a request, so a new field fails the job until it has a form.

use std::time::Duration;

use detsim::language::value::{Entry, Settings, ValueType};
use detsim::workload::{Clients, Workload, parameter};
use detsim_record::{Blob, Call, DeleteRange, Operation, Outcome, Put, Range, Watch};
use serde_json::{Value, json};

/// How many forms one run sends. Short records are checked quickly.
const PER_RUN: usize = 12;

/// The workload that sends the forms.
pub const FORMS: Entry = Entry {
    name: "forms",
    meaning: "one client after another sends one form of request",
    parameters: &[parameter(
        "skip",
        ValueType::Count,
        "0",
        "how many forms earlier runs have sent",
    )],
    needs: &[],
};

/// The statements before the forms. The keys have ties in every field by which a range can be
/// sorted, and the revisions 2 to 5. They have no lease, which etcd 3.7 would leave out of some
/// ranges (the known bug `22209`).
const BEFORE: &str = "cluster n1; start all; expect all ready
    lease-grant 7 ttl=60s
    txn then put k/c x and put k/a y and put k/e x
    put k/d z
    txn then put k/b w and put k/c y
    put k/a x";
/// These changes give the watches their events.
const AFTER: &str = "run 1s; put k/a y; delete k/b; put k/f y; run 6s; check all";

/// The requests that need a member or a user to be set up first, and that
/// `operations/every-answer` does not send.
const OTHERS: &str = r#"cluster n1 n2 n3 bcrypt-cost=4; member n4; start all; expect all ready
    wait 16s
    member-add n4 learner
    start n4 initial-cluster-state=existing; expect n4 ready
    member-promote n4
    member-update n4 urls=${n4.peer}
    wait 6s
    member-remove n4
    user add root password=root; user grant root root
    user add u password=a; user password u password=b
    role add r; role grant r write k to=l; user grant u r
    user get u; role list
    role revoke r k to=l; user revoke u r; role delete r; user delete u
    auth enable; login root password=root; auth disable
    check all"#;

/// The texts of the scenarios that send all forms. Above, a semicolon separates statements.
pub fn scenarios() -> Vec<String> {
    let skips = (0..all().len()).step_by(PER_RUN);
    let parts = skips.map(|skip| format!("{BEFORE}\nworkload forms skip={skip}\n{AFTER}"));
    parts.chain([OTHERS.to_owned()]).map(|text| text.replace("; ", "\n")).collect()
}

/// Returns the request `plain` with each combination of at most `most` options. An option is an
/// object of fields, and the options of one group exclude each other.
fn combine(plain: Value, groups: &Value, most: usize) -> Vec<Value> {
    for field in plain.as_object().unwrap().keys() {
        assert!(groups.to_string().contains(&format!("\"{field}\"")), "no form sets `{field}`");
    }
    let mut forms = vec![(0, plain)];
    for group in groups.as_array().unwrap() {
        for (count, form) in forms.clone().into_iter().filter(|(count, _)| *count < most) {
            for option in group.as_array().unwrap() {
                let mut form = form.clone();
                form.as_object_mut().unwrap().extend(option.as_object().unwrap().clone());
                forms.push((count + 1, form));
            }
        }
    }
    forms.into_iter().map(|(_, form)| form).collect()
}

/// Makes a request cover all keys under `k/`.
fn of_prefix(mut request: Value) -> Value {
    request["key"] = json!("k/");
    request["range_end"] = json!("k0");
    request
}

fn ranges(most: usize) -> Vec<Value> {
    let options = json!([
        [{"key": "k/a", "range_end": ""}, {"key": "k/x", "range_end": ""}, {"range_end": "\0"}],
        [{"limit": 2}],
        [{"sort_target": "Version"}, {"sort_target": "Create"}, {"sort_target": "Mod"},
            {"sort_target": "Value"}],
        [{"sort_order": "Ascend"}, {"sort_order": "Descend"}],
        [{"keys_only": true}, {"count_only": true}],
        [{"min_mod_revision": 3}, {"max_mod_revision": 4}, {"min_create_revision": 3},
            {"max_create_revision": 3}],
        [{"revision": 4}],
        [{"serializable": true}, {"streamed": true}],
    ]);
    combine(of_prefix(json!(Range::default())), &options, most)
}

fn writes() -> Vec<Value> {
    let put = json!([
        [{"key": "k/new"}],
        [{"value": "v"}, {"ignore_value": true}],
        [{"lease": 7}, {"ignore_lease": true}],
        [{"prev_kv": true}],
    ]);
    let delete = json!([[{"key": "k/b", "range_end": ""}, {"key": "k/d"}], [{"prev_kv": true}]]);
    let puts = combine(json!(Put { key: Blob::text("k/a"), ..Put::default() }), &put, 4);
    let deletes = combine(of_prefix(json!(DeleteRange::default())), &delete, 2);
    let puts = puts.into_iter().map(|put| json!({"Put": put}));
    puts.chain(deletes.into_iter().map(|delete| json!({"DeleteRange": delete}))).collect()
}

fn transaction(compare: &[Value], then: &Value) -> Value {
    json!({"Txn": {"compare": compare, "success": [then], "failure": [then]}})
}

fn all() -> Vec<Call> {
    let read = |range| json!({"Range": range});
    // etcd sorts each chunk of a stream separately (docs/findings/etcd/stream-repeats-keys.sh).
    let is_answered = |range: &Value| range["streamed"] == false || range["sort_target"] == "Key";
    let mut forms = Vec::from_iter(ranges(3).into_iter().filter(is_answered).map(read));

    let compare = json!({"key": "k/a", "range_end": "", "operator": "Equal", "target": {"Mod": 5}});
    let comparisons = json!([
        [{"range_end": "k0"}, {"key": "k/x"}],
        [{"operator": "Greater"}, {"operator": "Less"}, {"operator": "NotEqual"}],
        [{"target": {"Version": 2}}, {"target": {"Create": 2}}, {"target": {"Value": "x"}},
            {"target": {"Lease": 7}}],
    ]);
    let get = read(json!({"key": "k/a"}));
    let comparisons = combine(compare, &comparisons, 3);
    forms.extend(comparisons.into_iter().map(|compare| transaction(&[compare], &get)));
    let unary = ranges(2).into_iter().filter(|range| range["streamed"] == false);
    forms.extend(unary.map(|range| transaction(&[], &read(range))));

    for write in writes() {
        // Each write needs keys to change, and the previous write may have deleted them.
        let refill = json!({"Txn": {"compare": [], "failure": [], "success": [
            {"Put": {"key": "k/a", "value": "x", "lease": 7}},
            {"Put": {"key": "k/b", "value": "y"}},
            {"Put": {"key": "k/d", "value": "z"}},
        ]}});
        let inside = transaction(&[], &write);
        for form in [transaction(&[], &inside), inside, write] {
            forms.extend([refill.clone(), form]);
        }
    }

    let watches = json!([
        [{"key": "k/a", "range_end": ""}],
        [{"start_revision": 3}, {"start_revision": 7}],
        [{"no_put": true}, {"no_delete": true}],
        [{"prev_kv": true}],
        [{"fragment": true}],
        [{"progress_notify": true}, {"request_progress_ms": 500}],
        [{"drain_bytes_per_s": 100_000}, {"stream": 1}, {"require_leader": true}],
    ]);
    let watches = combine(of_prefix(json!(Watch::default())), &watches, 2);
    forms.extend(watches.into_iter().map(|watch| json!({"Watch": watch})));
    forms.extend([
        json!({"LeaseGrant": {"id": 0, "ttl_s": 60}}),
        json!({"LeaseGrant": {"id": 9, "ttl_s": 0}}),
        json!({"LeaseKeepAlive": {"id": 404}}),
        json!({"LeaseTimeToLive": {"id": 7, "keys": false}}),
        json!({"LeaseTimeToLive": {"id": 404, "keys": true}}),
        json!({"MemberList": {"linearizable": false}}),
        json!({"MemberList": {"linearizable": true}}),
        json!({"HashKv": {"revision": 0}}),
        json!({"Compact": {"revision": 3, "physical": false}}),
    ]);
    forms.into_iter().map(|form| serde_json::from_value(form).unwrap()).collect()
}

struct Forms(Vec<Call>);

/// Creates the workload.
pub fn build(settings: &Settings) -> Box<dyn Workload> {
    let skip = settings.number("skip").unwrap() as usize;
    Box::new(Forms(all().into_iter().skip(skip).take(PER_RUN).collect()))
}

impl Workload for Forms {
    fn slots(&self) -> usize {
        self.0.len()
    }

    fn begin(&mut self, clients: &mut dyn Clients) {
        for slot in 0..self.slots() {
            clients.wake(slot, clients.now().after(Duration::from_millis(50) * slot as u32));
        }
    }

    fn woken(&mut self, slot: usize, clients: &mut dyn Clients) {
        clients.invoke(slot, clients.member(0), self.0[slot].clone());
    }

    fn completed(&mut self, _: usize, _: &Operation, _: &Outcome, _: &mut dyn Clients) {}
}
