//! Compares the workloads `control-plane` and `caches` with a real control plane, at a size from which
//! their figures were not derived.

use detsim::loop_world;
use detsim::run::{Registry, Setup, run};
use detsim_record::{Body, Call, History, KeyValue, TxnOp, Verdict};
use serde_json::Value;

const HELD_OUT: &str = include_str!("../../../../tests/benches/kubernetes/held-out.json");

fn simulate(load: &str) -> History {
    let text = format!("cluster n1\npreload 32MB size=4300\nstart n1\nexpect all ready\n{load}");
    let script = &Registry::BUILT_IN.parse("", &text).expect("it is legal");
    let record = run(&Setup { scenario: "k8s", script, seed: 1 }, &mut loop_world(script, 1));
    assert_eq!(record.verdict, Verdict::Passed, "{}", record.reason);
    record.observed.history
}

fn bytes(kv: &KeyValue) -> usize {
    kv.key.0.len() + kv.value.0.len()
}

/// The bytes of the keys and values that all ranges have returned.
fn read_bytes(history: &History) -> usize {
    let ranges = history.operations.iter().filter_map(|it| match it.body()? {
        Body::Range(found) => Some(&found.kvs),
        _ => None,
    });
    ranges.flatten().map(bytes).sum()
}

fn real() -> Value {
    let all: Value = serde_json::from_str(HELD_OUT).expect("it is JSON");
    all[0].clone()
}

#[track_caller]
fn assert_near(what: &str, simulated: usize, real: &Value) {
    let ratio = simulated as f64 / real.as_f64().expect("it was measured");
    println!("{what}: {ratio:.2}");
    assert!((0.75..=1.25).contains(&ratio), "{what}: {simulated} against {real}");
}

const CACHES: &str = "workload caches key=/preloaded/ to=/preloaded/000004051 prev-kv";

#[test]
fn the_requests_and_the_bytes_agree_with_a_real_control_plane() {
    let real = real();
    assert_eq!((&real["nodes"], &real["pods"]), (&120.into(), &2_400.into()));
    let history = simulate(&format!(
        "workload control-plane nodes=120 pods=2400 pod-life=40m api-servers=1\n{CACHES}\n\
         workload caches key=/registry/leases/ prev-kv\nrun 120s\nexpect errors all < 1%\n"
    ));
    let (kinds, metrics) = (&real["window"]["kinds"], &real["window"]["metrics"]);
    let calls = || history.operations.iter().map(|it| &it.call);
    let writes = || {
        calls()
            .filter_map(|call| if let Call::Txn(txn) = call { txn.success.first() } else { None })
    };
    let puts =
        || writes().filter_map(|write| if let TxnOp::Put(put) = write { Some(put) } else { None });
    let below = |prefix: &str| puts().filter(|it| it.key.0.starts_with(prefix.as_bytes())).count();
    let grants = calls().filter(|it| matches!(it, Call::LeaseGrant { .. })).count();
    assert_near("Txn", writes().count(), &metrics["started"]["Txn"]);
    assert_near("Range", calls().filter(|it| it.is_read()).count(), &metrics["started"]["Range"]);
    assert_near("LeaseGrant", grants, &metrics["started"]["LeaseGrant"]);
    assert_near("deletes", writes().count() - puts().count(), &metrics["deletes"]);
    assert_near("leases", below("/registry/leases/"), &kinds["leases"]["update"]["count"]);
    assert_near("events", below("/registry/events/"), &kinds["events"]["create"]["count"]);
    let received = puts().map(|it| 3 * it.key.0.len() + it.value.0.len()).sum();
    assert_near("bytes received", received, &metrics["received_bytes"]);
    let events = history.watched.iter().flat_map(|it| &it.message.events);
    let watched: usize =
        events.map(|it| bytes(&it.kv) + it.prev_kv.iter().map(bytes).sum::<usize>()).sum();
    assert_near("bytes sent", watched + read_bytes(&history), &metrics["sent_bytes"]);
}

#[test]
fn a_restart_lists_as_much_as_a_real_api_server_and_watches_again() {
    let history = simulate(&format!("{CACHES} restart=1s page=1000\nrun 3s\nput a 1\n"));
    assert_near(
        "bytes listed",
        read_bytes(&history),
        &real()["restart"]["until_ready"]["metrics"]["sent_bytes"],
    );
    let watches = history.operations.iter().filter(|it| matches!(it.call, Call::Watch(_)));
    assert_eq!(watches.count(), 2);
}
