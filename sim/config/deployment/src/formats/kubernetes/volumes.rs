//! Reads the volumes of a pod.

use std::collections::BTreeMap;
use std::path::{Component, Path};

use super::pod::Pod;
use crate::Unreadable;
use crate::access::ReadOnly;
use crate::container::{Mount, Volume, bytes, clean};
use crate::files::Text;
use crate::formats::tree::Node;
use crate::formats::variables::{Variables, for_kubernetes};

/// More mounts, volumes or claim templates than this in one list are refused.
const VOLUMES_MAX: usize = 1_000;

fn has_parent_dir(path: &str) -> bool {
    Path::new(path).components().any(|part| part == Component::ParentDir)
}

fn requested_bytes(claim: &Node) -> Option<u64> {
    bytes(&claim.peek("spec").peek("resources").peek("requests").peek("storage").to_string())
}

impl Pod<'_> {
    fn claim_templates(&self) -> impl Iterator<Item = &Node> + Clone {
        let key = if self.owner.is("StatefulSet") { "volumeClaimTemplates" } else { "" };
        self.owner.spec().get(key).items()
    }

    fn volume(&self, name: Option<&str>) -> Option<&Node> {
        self.spec().get("volumes").items().find(|volume| volume.get("name").text() == name)
    }

    /// The mounts of one of the pod's containers. Fails if Kubernetes refuses one.
    pub fn mounts(
        &self,
        container: &Node,
        variables: &Variables,
    ) -> Result<Vec<Mount>, Unreadable> {
        let volumes = self.spec().get("volumes").items();
        let items = container.get("volumeMounts").items();
        if volumes.clone().chain(items.clone()).chain(self.claim_templates()).count() > VOLUMES_MAX
        {
            return self
                .owner
                .at(container)
                .refuse(format!("expected at most {VOLUMES_MAX} volumes and mounts"));
        }
        for volume in volumes {
            if volume.peek_entries().filter(|(key, it)| *key != "name" && !it.is_null()).count() > 1
            {
                return self
                    .owner
                    .at(volume)
                    .refuse("Kubernetes refuses a volume with two sources");
            }
            // A volume that etcd does not mount cannot matter to it.
            let mut own = self.container.peek("volumeMounts").items();
            if !own.any(|item| item.peek("name").raw() == volume.peek("name").raw()) {
                volume.skip();
            }
        }
        for template in self.claim_templates() {
            template.skip();
            if template.peek("spec").peek("volumeMode").raw() == Some("Block") {
                return self
                    .owner
                    .at(template)
                    .refuse("etcd needs a file system, and not a block device");
            }
            if requested_bytes(template).is_none() {
                return self.owner.at(template).refuse("Kubernetes needs the size of this claim");
            }
        }
        let mut all: Vec<Mount> = Vec::new();
        for item in items {
            let place = self.owner.at(item);
            let Some(at) = item.get("mountPath").text() else {
                return place.refuse("Kubernetes needs the mountPath of this mount");
            };
            let name = item.get("name").text();
            let Some(mut mount) = self.mount(at, name) else {
                return place.refuse(
                    "Kubernetes refuses this mount, because it has no volume, or a path with `..`",
                );
            };
            let sub_path = sub_path(item, variables);
            if sub_path.starts_with('/')
                || has_parent_dir(&sub_path)
                || all.iter().any(|it| it.at == mount.at)
            {
                return place
                    .refuse("Kubernetes refuses this subPath, or a second mount at this path");
            }
            mount.sub_path = sub_path.into();
            item.skip_keys("mountPropagation");
            if item.get("readOnly").flag() == Some(true) || mount.volume == Volume::Provided {
                mount.read_only = Some(ReadOnly { setting: "a read-only mount", place });
            }
            all.push(mount);
        }
        Ok(all)
    }

    /// The mount of a whole volume. A claim template hides a volume of the same name.
    fn mount(&self, at: &str, name: Option<&str>) -> Option<Mount> {
        let namespace = self.owner.namespace().unwrap_or_default().to_owned();
        let volume = self.volume(name);
        if let Some(template) =
            self.claim_templates().find(|it| it.peek("metadata").peek("name").raw() == name)
        {
            volume.inspect(|volume| volume.skip());
            let claim = Volume::Claim { namespace, name: format!("{}-{}", name?, self.name) };
            return Some(Mount { bytes: requested_bytes(template), ..Mount::new(at, claim) });
        }
        let source = volume?.peek_entries().find(|(key, it)| *key != "name" && !it.is_null());
        // A volume without a source is an `emptyDir`.
        let (kind, _) = source.unwrap_or(("emptyDir", volume?));
        let source = volume?.get(kind);
        let stored = match kind {
            "hostPath" => {
                source.get("type").one_of(&[
                    "",
                    "Directory",
                    "DirectoryOrCreate",
                    "File",
                    "FileOrCreate",
                ]);
                Volume::Host(clean(
                    source.get("path").text().filter(|it| !has_parent_dir(it))?.as_ref(),
                ))
            }
            "persistentVolumeClaim" => {
                let name = source.get("claimName").text()?;
                let denial =
                    ReadOnly { setting: "a read-only mount", place: self.owner.at(source) };
                return Some(Mount {
                    read_only: (source.get("readOnly").flag() == Some(true)).then_some(denial),
                    bytes: self
                        .named("PersistentVolumeClaim", name)
                        .and_then(|it| requested_bytes(&it.node)),
                    ..Mount::new(at, Volume::Claim { namespace, name: name.to_owned() })
                });
            }
            "emptyDir" | "ephemeral" | "csi" => Volume::Scratch,
            "configMap" | "secret" | "projected" | "downwardAPI" => Volume::Provided,
            // Any other source is left over, and so is reported.
            _ => {
                if kind == "nfs" {
                    source.skip_keys("server path");
                }
                return Some(Mount::new(at, Volume::Remote(format!("{kind}: {source}"))));
            }
        };
        if kind != "hostPath" {
            source.skip();
        }
        Some(Mount::new(at, stored))
    }

    /// The files that ConfigMaps provide, by their paths in the container.
    pub fn files(&self, variables: &Variables) -> BTreeMap<String, Text> {
        let mut files = BTreeMap::new();
        for mount in self.container.peek("volumeMounts").items() {
            let Some(source) = self.volume(mount.peek("name").raw()).map(|it| it.peek("configMap"))
            else {
                continue;
            };
            let Some(map) =
                source.peek("name").raw().and_then(|name| self.named("ConfigMap", name))
            else {
                continue;
            };
            let data = map.node.peek("data");
            // A volume that has `items` contains only the keys that it lists there.
            let selected = source
                .peek("items")
                .items()
                .filter_map(|it| Some((it.peek("path").raw()?, data.peek(it.peek("key").raw()?))));
            let entries = selected.chain(data.peek_entries().filter(|_| !source.has("items")));
            let at = Path::new("/").join(mount.peek("mountPath").to_string());
            let sub_path = sub_path(mount, variables);
            for (name, value) in entries.take(VOLUMES_MAX) {
                if let Ok(rest) = Path::new(name).strip_prefix(&sub_path) {
                    files.insert(
                        clean(&at.join(rest)).to_string_lossy().into_owned(),
                        map.entry(value),
                    );
                }
            }
        }
        files
    }
}

/// The directory of its volume that a mount shows.
fn sub_path(mount: &Node, variables: &Variables) -> String {
    let expanded = mount
        .get("subPathExpr")
        .parse(|it| Some(for_kubernetes(it, variables)).filter(|it| !it.contains(['$', '\u{1}'])));
    expanded.or(mount.get("subPath").text().map(str::to_owned)).unwrap_or_default()
}
