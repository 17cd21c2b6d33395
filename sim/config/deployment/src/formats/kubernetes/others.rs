//! Looks at the objects and the files beside the workloads that run etcd.

use super::objects::{Object, Objects};
use crate::container::Volume;
use crate::formats::Reader;
use crate::formats::script::{WITHOUT_SCRIPT, manages_members};
use crate::formats::tree::{Dialect, documents};
use crate::formats::unread::WITHOUT_IT;
use crate::{Member, Topic, Unreadable};

/// The kinds that cannot change a member by themselves. A pod that uses one reads it.
const HARMLESS: &str = "APIService Certificate ClusterIssuer ClusterRole ClusterRoleBinding ConfigMap \
    CustomResourceDefinition Ingress Issuer Namespace PersistentVolumeClaim PodDisruptionBudget \
    PodMonitor PriorityClass PrometheusRule Role RoleBinding Secret Service ServiceAccount \
    ServiceMonitor StorageClass";

/// The kinds that run containers.
const RUNNING: &str =
    "CronJob DaemonSet Deployment Job Pod ReplicaSet ReplicationController StatefulSet";

impl Reader<'_> {
    /// Reports the objects besides `owners` that may affect the members.
    pub(super) fn other_objects(
        &mut self,
        objects: &Objects,
        owners: &[&Object],
        members: &mut [Member],
    ) -> Result<(), Unreadable> {
        for object in &objects.all {
            let is_among = |kinds: &str| kinds.split(' ').any(|kind| object.is(kind));
            if owners.iter().any(|owner| std::ptr::eq(*owner, object)) || is_among(HARMLESS) {
                continue;
            }
            let place = object.at(&object.node);
            let what = format!(
                "what this {} does to the members",
                Some(object.kind()).filter(|it| !it.is_empty()).unwrap_or("object")
            );
            let content = object.node.to_string();
            if object.is("PersistentVolume") {
                let what = "Does this volume outlast a reboot, and follow its pod?";
                self.guess(&place, Topic::Storage, what, "Check its source and its node affinity.");
            } else if object.is("NetworkPolicy") {
                self.not_understood(&place, Topic::FirstStart, &what, content, WITHOUT_IT);
            } else if !is_among(RUNNING) {
                self.not_understood(&place, Topic::Everything, &what, content, WITHOUT_IT);
            } else if object.node.peek("metadata").has("ownerReferences") {
                // This is a replica or a revision of a controller.
            } else if content.contains("etcd") && manages_members(&content) {
                self.not_understood(&place, Topic::Starts, &what, content, WITHOUT_SCRIPT);
            } else {
                let volumes = object.pod().peek("spec").peek("volumes").items();
                for name in volumes
                    .filter_map(|it| it.peek("persistentVolumeClaim").peek("claimName").raw())
                {
                    let namespace = object.namespace().unwrap_or_default().to_owned();
                    let shared =
                        (Volume::Claim { namespace, name: name.to_owned() }, place.clone());
                    members
                        .iter_mut()
                        .flat_map(|it| &mut it.container)
                        .for_each(|it| it.shared.push(shared.clone()));
                }
            }
        }
        owners.iter().try_for_each(|owner| self.note_kustomization(owner))
    }

    /// Reports a kustomization that lists the workload's file, unless it does nothing else.
    fn note_kustomization(&mut self, owner: &Object) -> Result<(), Unreadable> {
        let own = &owner.text.path;
        for path in ["kustomization.yaml", "kustomization.yml"].map(|name| own.with_file_name(name))
        {
            if !self.files.exists(&path) {
                continue;
            }
            let text = self.files.read(&path)?;
            if !text.text.contains(&*own.file_name().unwrap_or_default().to_string_lossy()) {
                continue;
            }
            let directory = path.with_file_name(".");
            let how = format!(
                "Run `(echo '# Source: kustomize'; kubectl kustomize {}) > flat.yaml`, or the same for your \
                 overlay, and pass flat.yaml.",
                shlex::try_quote(&directory.to_string_lossy()).unwrap_or_default()
            );
            for document in documents(&text, Dialect::Kubernetes)? {
                document.skip_keys("apiVersion kind resources");
                self.note_leftovers(
                    &text,
                    document.leftovers("kustomization"),
                    Topic::Everything,
                    &how,
                );
            }
        }
        Ok(())
    }
}
