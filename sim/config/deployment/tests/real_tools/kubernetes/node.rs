//! Read, not run: what the controllers and the kubelet do with the API server's objects. The paths
//! are those of Kubernetes' repository.

use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use crate::reading::{Holder, Mount, Reading, Variables, in_image, items, text};

/// The pods of an object.
///
/// Read, not run: `newStatefulSetPod`, `initIdentity` and `updateStorage` in
/// `pkg/controller/statefulset/stateful_set_utils.go`, and `GetPodFromTemplate` in
/// `pkg/controller/controller_utils.go`.
pub fn pods(object: &Value) -> Vec<Value> {
    let (kind, spec) = (text(&object["kind"]), &object["spec"]);
    let pod = |ordinal: u64| {
        let mut pod = spec["template"].clone();
        let name = format!("{}-{ordinal}", text(&object["metadata"]["name"]));
        pod["metadata"]["name"] = json!(name);
        if kind == "StatefulSet" {
            let labels = &mut pod["metadata"]["labels"];
            labels["statefulset.kubernetes.io/pod-name"] = json!(name);
            labels["apps.kubernetes.io/pod-index"] = json!(ordinal.to_string());
            let claims = items(&spec["volumeClaimTemplates"]).iter().map(|template| {
                let volume = text(&template["metadata"]["name"]);
                let claim = json!({"claimName": format!("{volume}-{name}")});
                json!({"name": volume, "persistentVolumeClaim": claim})
            });
            let mut volumes = Vec::from_iter(claims);
            for volume in items(&pod["spec"]["volumes"]) {
                if volumes.iter().all(|claim| claim["name"] != volume["name"]) {
                    volumes.push(volume.clone());
                }
            }
            pod["spec"]["volumes"] = json!(volumes);
        }
        pod
    };
    let first = spec["ordinals"]["start"].as_u64().unwrap_or(0);
    match kind {
        "Pod" => vec![object.clone()],
        "StatefulSet" | "Deployment" => {
            (first..first + spec["replicas"].as_u64().unwrap_or(0)).map(pod).collect()
        }
        _ => Vec::new(),
    }
}

/// The member that a container of etcd's image is.
///
/// Read, not run: `ExpandContainerCommandAndArgs` in `pkg/kubelet/container/helpers.go`.
pub fn member(pod: &Value, container: &Value, objects: &[Value]) -> Result<Reading, String> {
    let variables = environment(pod, container, objects)?;
    let words = |key: &str| {
        items(&container[key]).iter().map(|word| expand(text(word), &variables)).collect()
    };
    let (arguments, working_dir) =
        in_image(words("command"), words("args"), &container["workingDir"])?;
    let mounts = items(&container["volumeMounts"]).iter().map(|it| mount(pod, it, &variables));
    let mut mounts = Vec::from_iter(mounts);
    let is_read_only = container["securityContext"]["readOnlyRootFilesystem"] == true;
    mounts.push(Mount { target: "/".into(), holder: Holder::Nothing, is_read_only });
    let restart = match text(&pod["spec"]["restartPolicy"]) {
        "Never" => "no",
        "OnFailure" => "on-failure",
        _ => "always",
    };
    Reading::of_process(&arguments, variables, &working_dir, &mounts, restart)
}

/// Read, not run: `makeEnvironmentVariables` in `pkg/kubelet/kubelet_pods.go`.
fn environment(pod: &Value, container: &Value, objects: &[Value]) -> Result<Variables, String> {
    let mut variables = Variables::new();
    for source in items(&container["envFrom"]) {
        for (kind, key) in [("ConfigMap", "configMapRef"), ("Secret", "secretRef")] {
            let Some(reference) = source.get(key) else { continue };
            for (name, value) in data(kind, reference, objects)? {
                variables.insert(format!("{}{name}", text(&source["prefix"])), value);
            }
        }
    }
    for variable in items(&container["env"]) {
        let source = variable["valueFrom"].as_object().and_then(|source| source.iter().next());
        let value = match source.map(|(key, reference)| (key.as_str(), reference)) {
            None => Some(expand(text(&variable["value"]), &variables)),
            Some(("fieldRef", reference)) => Some(field(pod, text(&reference["fieldPath"]))),
            Some((key, reference)) => {
                let kind = if key == "secretKeyRef" { "Secret" } else { "ConfigMap" };
                let value = data(kind, reference, objects)?.remove(text(&reference["key"]));
                if value.is_none() && reference["optional"] != true {
                    return Err(format!("the kubelet finds no key for {reference}"));
                }
                value
            }
        };
        variables.extend(value.map(|value| (text(&variable["name"]).to_owned(), value)));
    }
    Ok(variables)
}

/// The data of a ConfigMap or a Secret in the pod's namespace.
fn data(kind: &str, reference: &Value, objects: &[Value]) -> Result<Variables, String> {
    let object = objects.iter().find(|object| {
        let metadata = &object["metadata"];
        object["kind"] == kind
            && metadata["name"] == reference["name"]
            && metadata["namespace"] == "default"
    });
    if object.is_none() && reference["optional"] != true {
        return Err(format!("the kubelet finds no {kind} for {reference}"));
    }
    let decode = |value: &str| match kind {
        "Secret" => {
            let bytes = BASE64_STANDARD.decode(value).expect("the API server has checked it");
            String::from_utf8_lossy(&bytes).into_owned()
        }
        _ => value.to_owned(),
    };
    let entries = object.and_then(|object| object["data"].as_object()).into_iter().flatten();
    Ok(entries.map(|(key, value)| (key.clone(), decode(text(value)))).collect())
}

/// Read, not run: `ExtractFieldPathAsString` in `pkg/fieldpath/fieldpath.go`.
fn field(pod: &Value, path: &str) -> String {
    let (path, key) = path.split_once("['").unwrap_or((path, ""));
    let value = path.split('.').fold(pod, |value, part| &value[part]);
    text(key.strip_suffix("']").map_or(value, |key| &value[key])).to_owned()
}

/// Read, not run: `Expand` in `third_party/forked/golang/expansion/expand.go`.
fn expand(mut rest: &str, variables: &Variables) -> String {
    let mut expanded = String::new();
    while let Some((before, after)) = rest.split_once('$') {
        expanded += before;
        rest = match after.strip_prefix('(').and_then(|inner| inner.split_once(')')) {
            Some((name, after)) => {
                expanded += variables.get(name).unwrap_or(&format!("$({name})"));
                after
            }
            None => {
                expanded.push('$');
                after.strip_prefix('$').unwrap_or(after)
            }
        };
    }
    expanded + rest
}

/// Read, not run: `makeMounts` in `pkg/kubelet/kubelet_pods.go`, and the plugins in `pkg/volume`.
fn mount(pod: &Value, mount: &Value, variables: &Variables) -> Mount {
    let volume = items(&pod["spec"]["volumes"]).iter().find(|it| it["name"] == mount["name"]);
    let volume = volume.and_then(Value::as_object).expect("the API server has checked the name");
    let (kind, source) =
        volume.iter().find(|(key, _)| *key != "name").expect("the default source is an emptyDir");
    let within = match mount["subPathExpr"].as_str() {
        Some(expression) => PathBuf::from(expand(expression, variables)),
        None => PathBuf::from(text(&mount["subPath"])),
    };
    let holder = match kind.as_str() {
        "hostPath" => Holder::Host(Path::new(text(&source["path"])).join(within)),
        "persistentVolumeClaim" => Holder::Claim(text(&source["claimName"]).to_owned(), within),
        // These belong to the pod. Even an emptyDir in memory survives a restart of the container.
        "emptyDir" | "ephemeral" | "csi" => Holder::Scratch,
        _ => Holder::Other,
    };
    let is_provided = ["configMap", "secret", "projected", "downwardAPI"].contains(&kind.as_str());
    let is_read_only = is_provided || mount["readOnly"] == true || source["readOnly"] == true;
    Mount { target: text(&mount["mountPath"]).into(), holder, is_read_only }
}
