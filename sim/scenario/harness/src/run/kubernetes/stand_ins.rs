//! Stands in for the kubelets, and for the garbage collector unless the real one runs. Both change the
//! objects in etcd, where the API server's watches see it.

use std::time::Duration;

use detsim_record::kubernetes::{Object, REGISTRY};
use detsim_record::{Blob, Call, Compare, DeleteRange, KeyValue, Put, Range, Target, TxnOp};
use serde_json::{Value, json};

use crate::run::runner::Runner;
use crate::stop::Stop;

/// The objects are read at least this often, because the API server does not log its own writes.
const READ_INTERVAL: Duration = Duration::from_secs(20);

/// Reads the objects if they may have changed, and does one round of the stand-ins' work. Returns
/// whether it has read them.
pub fn tend(runner: &mut Runner<'_>) -> Result<bool, Stop> {
    let now = runner.world.now();
    let is_old = runner.kubernetes.read.is_none_or(|(_, at)| now.since(at) >= READ_INTERVAL);
    if !std::mem::take(&mut runner.kubernetes.is_outdated) && !is_old {
        return Ok(false);
    }
    let via = runner.control().any_ready(None);
    let range = Call::Range(Range::with_prefix(&Blob::text(REGISTRY)));
    let ended = runner.ask(via, range, runner.traffic.timeout())?;
    let Some(read) = ended.op.filter(|_| ended.outcome.is_ok()) else {
        let why = "the Kubernetes objects cannot be checked, because etcd does not respond";
        return Err(Stop::CutShort(why.to_owned()));
    };
    let keys = runner.history.registry_read(read).to_vec();
    let state = &mut runner.kubernetes;
    (state.read, state.objects) = (Some((read, now)), state.scope.objects(&keys));
    if state.lease.is_zero() {
        state.lease = runner.history.election_lease().unwrap_or_default();
    }
    let garbage = if state.scope.has_built_in { Vec::new() } else { Object::garbage(&keys) };
    for key in &keys {
        let change = match garbage.contains(&key) {
            true => collect(key),
            false => run_pod(key),
        };
        if let Some(change) = change {
            let unchanged = Compare::equal(key.key.clone(), Target::Mod(key.mod_revision));
            runner.query(via, Call::txn(vec![unchanged], vec![change], Vec::new()))?;
            (runner.kubernetes.is_outdated, runner.kubernetes.last_write) =
                (true, runner.world.now());
        }
    }
    Ok(true)
}

fn put(key: &KeyValue, object: &Value) -> TxnOp {
    TxnOp::Put(Put::new(key.key.clone(), Blob::text(&object.to_string())))
}

/// Deletes an object whose owners are gone. If it has finalizers, that only begins its deletion.
fn collect(key: &KeyValue) -> Option<TxnOp> {
    let mut object = Object::read(key).filter(|object| !object.is_being_deleted())?;
    if object.metadata("finalizers").is_null() {
        return Some(TxnOp::DeleteRange(DeleteRange::key(key.key.clone())));
    }
    let metadata = &mut object.0["metadata"];
    metadata["deletionTimestamp"] = metadata["creationTimestamp"].clone();
    metadata["deletionGracePeriodSeconds"] = 0.into();
    metadata["generation"] = metadata["generation"].as_u64().map(|it| it + 1).into();
    Some(put(key, &object.0))
}

/// Makes a pending pod ready, or lets it succeed if it belongs to a Job. Removes a pod whose deletion
/// waits for nothing else.
fn run_pod(key: &KeyValue) -> Option<TxnOp> {
    let mut pod =
        Some(key).filter(|key| key.key.0.starts_with(b"/registry/pods/")).and_then(Object::read)?;
    if pod.is_being_deleted() {
        return pod
            .metadata("finalizers")
            .is_null()
            .then(|| TxnOp::DeleteRange(DeleteRange::key(key.key.clone())));
    } else if pod.0["status"]["phase"] != "Pending" {
        return None;
    }
    let runs = pod.owners().iter().all(|owner| owner["kind"] != "Job");
    let at = pod.metadata("creationTimestamp").clone();
    let ended = json!({"terminated": {"exitCode": 0, "reason": "Completed", "startedAt": at, "finishedAt": at}});
    let statuses = |field: &str, runs: bool| {
        let state = if runs { json!({"running": {"startedAt": at}}) } else { ended.clone() };
        let containers = pod.0["spec"][field].as_array().into_iter().flatten();
        Value::from_iter(containers.map(|container| {
            json!({
                "name": container["name"], "image": container["image"], "imageID": "",
                "ready": runs, "started": runs, "restartCount": 0, "state": state,
            })
        }))
    };
    let conditions = [("PodScheduled", true), ("Initialized", true), ("ContainersReady", runs), ("Ready", runs)]
        .map(|(name, holds)| json!({"type": name, "status": if holds { "True" } else { "False" }, "lastTransitionTime": at}));
    let [.., high, low] = key.create_revision.to_be_bytes();
    let address = format!("10.244.{high}.{low}");
    pod.0["status"] = json!({
        "phase": if runs { "Running" } else { "Succeeded" }, "conditions": conditions, "startTime": at,
        "podIP": address, "podIPs": [{"ip": address}], "qosClass": pod.0["status"]["qosClass"],
        "initContainerStatuses": statuses("initContainers", false),
        "containerStatuses": statuses("containers", runs),
    });
    Some(put(key, &pod.0))
}
