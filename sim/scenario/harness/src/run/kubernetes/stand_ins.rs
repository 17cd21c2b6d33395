//! Stands in for the kubelets, and for the garbage collector and the protection of volume claims unless
//! the real ones run. They change the objects in etcd, where the API server's watches see it.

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
    // `expect objects` cannot tell a claim from its replacement, so there a deleted one stays.
    let releases_claims = state.scope.has_reference && !state.scope.has_built_in;
    for key in &keys {
        let change = if garbage.contains(&key) { collect(key) } else { run_pod(key) };
        let change = change.or_else(|| releases_claims.then(|| release_claim(key, &keys))?);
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

/// The object under a key, if it is of that resource.
fn read_of(resource: &str, key: &KeyValue) -> Option<Object> {
    let rest = key.key.0.strip_prefix(REGISTRY.as_bytes())?.strip_prefix(resource.as_bytes())?;
    rest.starts_with(b"/").then(|| Object::read(key))?
}

/// Removes Kubernetes' own finalizer from a volume claim that is being deleted, once no pod uses it.
fn release_claim(key: &KeyValue, keys: &[KeyValue]) -> Option<TxnOp> {
    let mut claim = read_of("persistentvolumeclaims", key).filter(Object::is_being_deleted)?;
    let uses_it = |pod: Object| {
        let mut volumes = pod.0["spec"]["volumes"].as_array().into_iter().flatten();
        pod.metadata("namespace") == claim.metadata("namespace")
            && volumes.any(|it| it["persistentVolumeClaim"]["claimName"] == *claim.metadata("name"))
    };
    if keys.iter().filter_map(|key| read_of("pods", key)).any(uses_it) {
        return None;
    }
    let finalizers = claim.0["metadata"]["finalizers"].as_array_mut()?;
    finalizers.remove(finalizers.iter().position(|it| it == "kubernetes.io/pvc-protection")?);
    Some(match finalizers.is_empty() {
        true => TxnOp::DeleteRange(DeleteRange::key(key.key.clone())),
        false => put(key, &claim.0),
    })
}

/// Makes a pending pod ready, or lets it succeed if it belongs to a Job. Removes a pod whose deletion
/// waits for nothing else.
fn run_pod(key: &KeyValue) -> Option<TxnOp> {
    let mut pod = read_of("pods", key)?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deleted_claim_goes_once_no_pod_and_no_other_finalizer_holds_it() {
        let stored = |resource: &str, object: Value| KeyValue {
            key: Blob::text(&format!("{REGISTRY}{resource}/n/x")),
            value: Blob::text(&object.to_string()),
            ..KeyValue::default()
        };
        let claim = |deleted: Option<&str>, finalizers: &[&str]| {
            let metadata = json!({"name": "c", "namespace": "n", "uid": "1", "deletionTimestamp": deleted, "finalizers": finalizers});
            stored(
                "persistentvolumeclaims",
                json!({"kind": "PersistentVolumeClaim", "metadata": metadata}),
            )
        };
        let pod = |namespace: &str| {
            let spec = json!({"volumes": [{"persistentVolumeClaim": {"claimName": "c"}}]});
            let metadata = json!({"name": "p", "namespace": namespace, "uid": "2"});
            [stored("pods", json!({"kind": "Pod", "metadata": metadata, "spec": spec}))]
        };
        let own = "kubernetes.io/pvc-protection";
        let deleted = claim(Some("now"), &[own]);
        assert!(matches!(release_claim(&deleted, &pod("other")), Some(TxnOp::DeleteRange(_))));
        assert!(release_claim(&deleted, &pod("n")).is_none());
        assert!(release_claim(&claim(None, &[own]), &[]).is_none());
        assert!(release_claim(&claim(Some("now"), &["a/b"]), &[]).is_none());
        assert!(matches!(
            release_claim(&claim(Some("now"), &[own, "a/b"]), &[]),
            Some(TxnOp::Put(_))
        ));
    }
}
