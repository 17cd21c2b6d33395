//! Reads the variables of a pod's container. What the kubelet does was read in `makeEnvironmentVariables`
//! of its `kubelet_pods.go`, and not run.

use super::objects::Object;
use super::pod::Pod;
use crate::formats::tree::Node;
use crate::formats::variables::{Variables, for_kubernetes};
use crate::formats::{Reader, THIS_HOST, shell};
use crate::{Setting, Topic, Unreadable};

/// The fields of the downward API whose values only a running pod has.
const UNKNOWN_FIELDS: [&str; 6] = [
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIPs",
];

impl Pod<'_> {
    /// The value of one of the pod's labels.
    pub fn label(&self, key: &str) -> Option<String> {
        match key {
            "statefulset.kubernetes.io/pod-name" if self.owner.is("StatefulSet") => {
                Some(self.name.clone())
            }
            "apps.kubernetes.io/pod-index" if self.owner.is("StatefulSet") => {
                self.name.rsplit('-').next().map(str::to_owned)
            }
            _ => {
                self.owner.pod().peek("metadata").peek("labels").peek(key).raw().map(str::to_owned)
            }
        }
    }

    /// The value of a field of the downward API, or `None` if there is no such field.
    fn field(&self, path: &str) -> Option<String> {
        let key_of = |map| path.strip_prefix(map)?.strip_prefix("['")?.strip_suffix("']");
        Some(match path {
            // A Deployment gives each new pod another name, and the kubelet adds its node's name to
            // that of a static pod.
            "metadata.name" if self.owner.is("StatefulSet") || self.replicas > 1 => {
                self.name.clone()
            }
            "metadata.name" if self.owner.is("Pod") && !self.has_host_network() => {
                self.name.clone()
            }
            "metadata.name" => shell::unknown(path),
            "metadata.namespace" => self.namespace.clone(),
            "status.podIP" => self.address.to_string(),
            "status.hostIP" if self.has_host_network() => self.address.to_string(),
            "spec.nodeName" if self.owner.is("Pod") => THIS_HOST.to_owned(),
            _ if UNKNOWN_FIELDS.contains(&path) => shell::unknown(path),
            _ => match key_of("metadata.labels") {
                Some(key) => self.label(key).unwrap_or_else(|| shell::unknown(path)),
                None => {
                    let value = self
                        .owner
                        .pod()
                        .peek("metadata")
                        .peek("annotations")
                        .peek(key_of("metadata.annotations")?);
                    value.raw().map_or_else(|| shell::unknown(path), str::to_owned)
                }
            },
        })
    }

    /// The host names and the address that a shell in the pod can find out by itself.
    pub fn shell_variables(&self) -> Vec<Setting> {
        if self.has_host_network() {
            return Vec::new();
        }
        let full = self
            .subdomain_name()
            .map(|name| format!("{name}.{}.svc.cluster.local", self.namespace));
        let known = [
            ("HOSTNAME", self.hostname().to_owned()),
            (shell::ADDRESS, self.address.to_string()),
            (shell::FULL_NAME, full.unwrap_or(self.hostname().to_owned())),
        ];
        known
            .map(|(name, value)| Setting::variable(self.owner.at(&self.owner.node), name, &value))
            .into()
    }
}

/// The entries of a ConfigMap or a Secret. Fails if one is not a string.
fn entries(object: &Object) -> Result<Vec<(&str, &Node)>, Unreadable> {
    let all = Vec::from_iter(
        ["data", "stringData"].iter().flat_map(|key| object.node.peek(key).peek_entries()),
    );
    match all.iter().find(|(_, value)| value.raw().is_none() && !value.is_null()) {
        Some((key, value)) => object
            .at(value)
            .refuse(format!("Kubernetes needs a string for {key}: put it in quotes")),
        None => Ok(all),
    }
}

impl Reader<'_> {
    /// The container's environment variables. Values from Secrets are not read, and are marked as
    /// unknown.
    pub(super) fn pod_variables(&mut self, pod: &Pod<'_>) -> Result<Variables, Unreadable> {
        let mut all = Variables::default();
        for source in pod.container.get("envFrom").items() {
            let (kind, key) = if source.has("secretRef") {
                ("Secret", "secretRef")
            } else {
                ("ConfigMap", "configMapRef")
            };
            let name = source.get(key).get("name").text().unwrap_or_default();
            source.get(key).get("optional").flag();
            let prefix = source.get("prefix").text().unwrap_or_default();
            let Some(object) = pod.named(kind, name) else {
                let what = format!("The variables of the {kind} {name} are not known.");
                self.guess(
                    &pod.owner.at(source),
                    Topic::Everything,
                    &what,
                    &format!("Pass the {kind} {name} too."),
                );
                continue;
            };
            for (key, value) in entries(object)? {
                let text =
                    if kind == "Secret" { shell::unknown("a Secret") } else { value.to_string() };
                all.set(Setting::variable(object.at(value), &format!("{prefix}{key}"), &text));
            }
        }
        // The variables of `env` override those of `envFrom`, and may refer to all earlier ones.
        for item in pod.container.get("env").items() {
            let Some(name) = item.get("name").text() else { continue };
            let written = item.get("value").text().unwrap_or_default();
            let place = pod.owner.at(item.peek("name"));
            let from = item.get("valueFrom");
            if from.is_null() {
                all.set(Setting::variable(place, name, &for_kubernetes(written, &all)));
            } else if !written.is_empty() {
                return place
                    .refuse("Kubernetes refuses a variable with both `value` and `valueFrom`");
            } else if from.has("configMapKeyRef") {
                from_config_map(pod, name, from.get("configMapKeyRef"))?
                    .into_iter()
                    .for_each(|it| all.set(it));
            } else {
                from.skip_keys("secretKeyRef resourceFieldRef");
                from.get("fieldRef").get("apiVersion").one_of(&["v1"]);
                let value = from.get("fieldRef").get("fieldPath").parse(|path| pod.field(path));
                all.set(Setting::variable(
                    place,
                    name,
                    &value.unwrap_or_else(|| shell::unknown("a Secret or a resource")),
                ));
            }
        }
        Ok(all)
    }
}

/// The variable that a `configMapKeyRef` sets, if it sets one. Fails if the pod cannot start for
/// lack of the key.
fn from_config_map(
    pod: &Pod<'_>,
    name: &str,
    reference: &Node,
) -> Result<Option<Setting>, Unreadable> {
    let [map_name, key] = ["name", "key"].map(|key| reference.get(key).text().unwrap_or_default());
    let is_optional = reference.get("optional").flag() == Some(true);
    let place = pod.owner.at(reference);
    let Some(map) = pod.named("ConfigMap", map_name) else {
        return Ok(Some(Setting::variable(
            place,
            name,
            &shell::unknown(&format!("the ConfigMap {map_name}")),
        )));
    };
    let value = map.node.peek("data").peek(key);
    match value.raw() {
        Some(text) => Ok(Some(Setting::variable(map.at(value), name, text))),
        None if is_optional && !map.node.peek("data").has(key) => Ok(None),
        None => place.refuse(format!(
            "the pod cannot start, because the ConfigMap {map_name} has no string {key}"
        )),
    }
}
