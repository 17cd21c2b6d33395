//! Reads the names, variables and volumes of one pod of a Kubernetes workload.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::Path;

use serde_json::Value;

use super::objects::{Object, named};
use crate::access::{Access, ReadOnly};
use crate::container::{Container, Network, Volume, bytes};
use crate::files::Text;
use crate::formats::images::{items, plain, strings};
use crate::formats::variables::{Syntax, expand};
use crate::formats::{THIS_HOST, shell};
use crate::{Guess, Setting, Topic};

/// One replica of the workload `owner`. `all` holds all objects in the user's files.
pub struct Pod<'a> {
    pub all: &'a [Object],
    pub owner: &'a Object,
    /// The container that runs etcd.
    pub container: &'a Value,
    pub name: String,
    /// An invented address, because the real one is assigned at run time.
    pub address: Ipv4Addr,
}

impl Pod<'_> {
    pub fn spec(&self) -> &Value {
        &self.owner.pod()["spec"]
    }

    pub fn has_host_network(&self) -> bool {
        self.spec()["hostNetwork"] == true
    }

    /// The pod's namespace. If the manifest does not set one, it is taken from the `*.svc` names in
    /// the manifest's own URLs. A match with a `$`, a space or a line break is not a literal name.
    pub fn namespace(&self) -> &str {
        let text = &self.owner.text.text;
        let in_url = text
            .match_indices(".svc")
            .filter_map(|(at, _)| text[..at].rsplit('.').next())
            .find(|name| !name.contains(['$', ' ', '\n']));
        self.owner.value["metadata"]["namespace"].as_str().or(in_url).unwrap_or("default")
    }

    /// The pod's DNS name within its governing Service, as `pod.service`, if it has such a Service.
    pub fn subdomain_name(&self) -> Option<String> {
        let service = self.owner.value["spec"]["serviceName"]
            .as_str()
            .or(self.spec()["subdomain"].as_str())?;
        Some(format!("{}.{service}", self.spec()["hostname"].as_str().unwrap_or(&self.name)))
    }

    /// Whether an object is a Service whose selector matches this pod's labels.
    pub fn is_selected_by(&self, service: &Object) -> bool {
        let has = |(label, value): (&String, &Value)| {
            self.field(&format!("metadata.labels['{label}']")) == Some(plain(value))
        };
        service.is("Service")
            && service.value["spec"]["selector"].as_object().is_some_and(|all| all.iter().all(has))
    }

    /// The value of a field of the downward API, or `None` if it is not known.
    fn field(&self, path: &str) -> Option<String> {
        Some(match path {
            "metadata.name" | "metadata.labels['statefulset.kubernetes.io/pod-name']" => {
                self.name.clone()
            }
            "metadata.labels['apps.kubernetes.io/pod-index']" => {
                self.name.rsplit('-').next()?.to_owned()
            }
            "metadata.namespace" => self.namespace().to_owned(),
            "status.podIP" => self.address.to_string(),
            "status.hostIP" if self.has_host_network() => self.address.to_string(),
            "spec.nodeName" if self.owner.is("Pod") => THIS_HOST.to_owned(),
            _ => {
                let (kind, key) =
                    path.strip_prefix("metadata.")?.strip_suffix("']")?.split_once("['")?;
                plain(self.owner.pod()["metadata"][kind].get(key)?)
            }
        })
    }

    /// The host names and the address that a shell in the pod can find out by itself.
    pub fn shell_variables(&self) -> Vec<Setting> {
        if self.has_host_network() {
            return Vec::new();
        }
        let full = self
            .subdomain_name()
            .map(|name| format!("{name}.{}.svc.cluster.local", self.namespace()));
        let known = [
            ("HOSTNAME", self.name.clone()),
            (shell::ADDRESS, self.address.to_string()),
            (shell::FULL_NAME, full.unwrap_or(self.name.clone())),
        ];
        known.map(|(name, value)| Setting::variable(self.owner.at("kind"), name, &value)).into()
    }

    /// The container's environment variables. Values from Secrets are not read, and are marked as
    /// unknown. A source of `envFrom` that is not among the files adds a guess.
    pub fn variables(&self, guesses: &mut Vec<Guess>) -> Vec<Setting> {
        let mut all = Vec::new();
        for source in items(&self.container["envFrom"]) {
            let (kind, reference) = match source.get("secretRef") {
                Some(secret) => ("Secret", secret),
                None => ("ConfigMap", &source["configMapRef"]),
            };
            let Some(object) = named(self.all, kind, &reference["name"]) else {
                let name = plain(&reference["name"]);
                let what = format!("The variables of the {kind} {name} are not known.");
                guesses.push(self.owner.at("envFrom").guess(
                    Topic::Everything,
                    &what,
                    &format!("Pass the {kind} {name} too."),
                ));
                continue;
            };
            for (key, value) in ["data", "stringData"]
                .iter()
                .filter_map(|field| object.value[field].as_object())
                .flatten()
            {
                let name = format!("{}{key}", source["prefix"].as_str().unwrap_or_default());
                let value =
                    if kind == "Secret" { shell::unknown("a Secret") } else { plain(value) };
                all.push(Setting::variable(object.at(key), &name, &value));
            }
        }
        // The variables of `env` override those of `envFrom`.
        for item in items(&self.container["env"]) {
            let variable = self.variable(item, &all);
            all.retain(|earlier| earlier.name != variable.name);
            all.push(variable);
        }
        all
    }

    /// Reads one item of `env`, whose value may refer to the `earlier` variables.
    fn variable(&self, item: &Value, earlier: &[Setting]) -> Setting {
        let name = plain(&item["name"]);
        let from = &item["valueFrom"];
        let mut place =
            self.owner.text.find(&format!("name: {name}"), self.owner.at("containers").line);
        let value = if let Some(reference) = from.get("configMapKeyRef") {
            let map = named(self.all, "ConfigMap", &reference["name"]);
            let key = plain(&reference["key"]);
            place = map.map_or(place, |map| map.at(&key));
            match map.and_then(|map| map.value["data"].get(&key)) {
                Some(value) => plain(value),
                None => shell::unknown(&format!("the ConfigMap {}", plain(&reference["name"]))),
            }
        } else if let Some(path) = from["fieldRef"]["fieldPath"].as_str() {
            self.field(path).unwrap_or_else(|| shell::unknown(path))
        } else if from.is_null() {
            let written = strings(&item["value"]).next().unwrap_or_default();
            shell::bounded(expand(&written, Syntax::Kubernetes, earlier, &mut Vec::new()))
        } else {
            shell::unknown("a Secret or a resource")
        };
        Setting::variable(place, &name, &value)
    }

    /// Pairs each volume mount with its volume or its volume claim template. A mount that has
    /// neither is left out.
    fn mounts(&self) -> impl Iterator<Item = (&Value, &Value)> {
        items(&self.container["volumeMounts"]).iter().filter_map(|mount| {
            let claims = items(&self.owner.value["spec"]["volumeClaimTemplates"]).iter();
            let mut volumes = claims.chain(items(&self.spec()["volumes"]));
            let volume = volumes.find(|volume| {
                volume["name"] == mount["name"] || volume["metadata"]["name"] == mount["name"]
            })?;
            Some((mount, volume))
        })
    }

    /// The name of the volume claim that holds a path, if all replicas share the same directory
    /// there.
    pub fn shared_claim(&self, path: &str) -> Option<&str> {
        let directory = |mount: &Value| plain(&mount["mountPath"]);
        let holding =
            self.mounts().filter(|(mount, _)| Path::new(path).starts_with(directory(mount)));
        let (mount, volume) = holding.max_by_key(|(mount, _)| directory(mount).len())?;
        // With `subPathExpr`, each replica can have its own directory within the claim.
        if !mount["subPathExpr"].is_null() {
            return None;
        }
        volume["persistentVolumeClaim"]["claimName"].as_str()
    }

    /// The files that ConfigMaps provide, by their paths in the container.
    pub fn files(&self) -> BTreeMap<String, Text> {
        let mut files = BTreeMap::new();
        for (mount, volume) in self.mounts() {
            let Some(map) = named(self.all, "ConfigMap", &volume["configMap"]["name"]) else {
                continue;
            };
            let selected = items(&volume["configMap"]["items"]);
            for (key, _) in map.value["data"].as_object().into_iter().flatten() {
                let item = selected.iter().find(|item| item["key"] == **key);
                // A volume that has `items` contains only the keys that it lists there.
                if item.is_none() && !selected.is_empty() {
                    continue;
                }
                let at = plain(&mount["mountPath"]);
                let name = item.map_or(key.clone(), |item| plain(&item["path"]));
                let path = if mount["subPath"] == name {
                    at
                } else {
                    format!("{}/{name}", at.trim_end_matches('/'))
                };
                files.insert(path, map.entry(key));
            }
        }
        files
    }

    /// The directories that the pod makes read-only for etcd.
    pub fn access(&self) -> Access {
        let key = "readOnlyRootFilesystem";
        let root = (self.container["securityContext"][key] == true)
            .then(|| ReadOnly { setting: key, place: self.owner.at(key) });
        Access::of_container(&self.to_container(), root, |directory| {
            let (mount, volume) =
                self.mounts().find(|(mount, _)| mount["mountPath"] == directory)?;
            let is_read_only = [mount, &volume["persistentVolumeClaim"]]
                .iter()
                .any(|object| object["readOnly"] == true);
            is_read_only.then(|| ReadOnly {
                setting: "a read-only mount",
                place: self.owner.at("volumeMounts"),
            })
        })
    }

    /// The volumes and the network of the container that runs etcd.
    pub fn to_container(&self) -> Container {
        let mounts = self.mounts().map(|(mount, spec)| {
            let volume = match (spec["hostPath"]["path"].as_str(), spec.get("emptyDir")) {
                (Some(path), _) => Volume::Host(path.into()),
                (_, Some(empty)) if empty["medium"] == "Memory" => Volume::Memory,
                (_, Some(_)) => Volume::Scratch,
                _ => {
                    let size = spec["spec"]["resources"]["requests"]["storage"].as_str();
                    size.and_then(bytes).map_or(Volume::Other, Volume::Claim)
                }
            };
            (plain(&mount["mountPath"]), volume)
        });
        Container {
            mounts: mounts.collect(),
            published: Vec::new(),
            // The kubelet creates a new container for each start.
            root: Volume::Memory,
            working_dir: self.container["workingDir"].as_str().unwrap_or("/").into(),
            network: if self.has_host_network() { Network::Host } else { Network::Pod },
            is_colocated: false,
            has_scripts: plain(&self.container["image"]).contains("bitnami")
                && self.container["command"].is_null(),
        }
    }
}
