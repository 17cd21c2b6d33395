//! Reads the pods that run etcd: static ones, and those of StatefulSets and Deployments with their
//! Services and ConfigMaps.

mod environment;
pub mod objects;
mod others;
mod pod;
mod probes;
mod services;
mod volumes;

use std::net::Ipv4Addr;

use detsim_outcomes::advice::Advice;

use self::objects::{Object, Objects};
use self::pod::{Pod, invocation};
use super::tree::Node;
use super::unread::WITHOUT_IT;
use super::variables::Variables;
use super::{MEMBERS_MAX, Reader};
use crate::container::Volume;
use crate::{Member, Origin, Remedy, Topic, Unreadable, initial_cluster, url};

/// The kinds of object that can run a member, each with its API version.
const WORKLOADS: [(&str, &str); 4] = [
    ("Pod", "v1"),
    ("StatefulSet", "apps/v1"),
    ("Deployment", "apps/v1"),
    ("ReplicationController", "v1"),
];

/// More replicas than this are refused, because no real etcd cluster is that large.
const REPLICAS_MAX: u64 = 9;

/// The first container of a workload that may run etcd. One that is named `etcd` is preferred.
fn etcd_container(workload: &Object) -> Option<&Node> {
    let containers = workload.pod().get("spec").get("containers").items();
    // Reading a copy leaves the parts of the container unread.
    let running =
        containers.filter(|it| invocation(&(*it).clone(), &Variables::default()).may_run_etcd());
    running.min_by_key(|container| container.peek("name").raw() != Some("etcd"))
}

/// The numbers of a workload's pods. Fails unless there are from 1 to `REPLICAS_MAX`.
fn ordinals(workload: &Object) -> Result<std::ops::Range<u64>, Unreadable> {
    if workload.is("Pod") {
        return Ok(0..1);
    }
    let given = workload.spec().get("replicas");
    let start =
        workload.is("StatefulSet").then(|| workload.spec().get("ordinals").get("start").count());
    let start = start.flatten().unwrap_or(0).min(i32::MAX as u64);
    match given.count() {
        Some(count @ 1..=REPLICAS_MAX) => Ok(start..start + count),
        None if given.is_null() => Ok(start..start + 1),
        _ => workload.at(given).refuse(format!("expected 1 to {REPLICAS_MAX} replicas")),
    }
}

impl Reader<'_> {
    /// Reads the members of all workloads among these objects. Fails if there are objects, but none
    /// runs etcd, or if the API server would refuse a workload.
    pub(super) fn kubernetes(&mut self, objects: &Objects) -> Result<Vec<Member>, Unreadable> {
        let is_workload = |object: &&Object| WORKLOADS.iter().any(|(kind, _)| object.is(kind));
        let mut owners = Vec::from_iter(
            objects.all.iter().filter(is_workload).filter_map(|it| Some((it, etcd_container(it)?))),
        );
        // If a controller runs etcd, a bare Pod is either one of its replicas or a client.
        if owners.iter().any(|(owner, _)| !owner.is("Pod")) {
            owners.retain(|(owner, _)| !owner.is("Pod"));
        }
        let mut members = Vec::new();
        for (owner, container) in &owners {
            if members.len() >= MEMBERS_MAX {
                return owner
                    .at(&owner.node)
                    .refuse(format!("expected at most {MEMBERS_MAX} members"));
            }
            let ordinals = ordinals(owner)?;
            let replicas = ordinals.clone().count();
            let pods = Vec::from_iter(ordinals.zip(10..).map(|(ordinal, host)| Pod {
                objects,
                owner,
                container,
                replicas,
                namespace: pod::namespace(owner),
                name: if owner.is("Pod") {
                    owner.name().to_owned()
                } else {
                    format!("{}-{ordinal}", owner.name())
                },
                // The addresses are invented, within 10.244.0.0/16, a common network for pods.
                address: Ipv4Addr::new(10, 244, members.len() as u8, host),
            }));
            let mut own = pods.iter().map(|pod| self.pod(pod)).collect::<Result<Vec<_>, _>>()?;
            // If a script computes `initial-cluster`, it is assumed to list all replicas.
            let listed = initial_cluster(&own);
            for member in &mut own {
                if member.origin("initial-cluster") == Origin::Assumed && !owner.is("Pod") {
                    member.set("initial-cluster", &listed);
                }
            }
            self.check_replicas(&pods, &own);
            self.read_workload(&pods[0], &own[0])?;
            members.extend(own);
        }
        let Some(first) = objects.all.first() else { return Ok(members) };
        self.found.is_flattened |= owners.iter().any(|(owner, _)| owner.is_printed());
        self.other_objects(objects, &Vec::from_iter(owners.iter().map(|it| it.0)), &mut members)?;
        if members.is_empty() {
            return first
                .text
                .at(0)
                .refuse("no StatefulSet, Deployment or Pod in these files runs etcd");
        }
        Ok(members)
    }

    /// Reads what a workload has besides its pods, and reports all that is then left of it.
    fn read_workload(&mut self, pod: &Pod<'_>, member: &Member) -> Result<(), Unreadable> {
        let owner = pod.owner;
        let (text, spec) = (&owner.text, owner.spec());
        let (_, version) =
            WORKLOADS.iter().find(|(kind, _)| owner.is(kind)).expect("it is a workload");
        let given = owner.node.get("apiVersion");
        if given.is_null() {
            return owner.at(given).refuse("Kubernetes refuses an object without `apiVersion`");
        }
        if given.text().is_some_and(|given| given != *version) {
            let what = format!(
                "Current releases of Kubernetes refuse this apiVersion for a {}.",
                owner.kind()
            );
            self.reject(
                &owner.at(given),
                what,
                Remedy::new(Advice::set("apiVersion", version), []),
            );
        }
        let metadata = owner.node.get("metadata");
        for (key, is_given) in [
            ("metadata.name", metadata.has("name") || metadata.has("generateName")),
            ("name for its container", pod.container.has("name")),
        ] {
            if !is_given {
                let what = format!("Kubernetes refuses this object, which has no {key}.");
                self.guess(&owner.at(&owner.node), Topic::Everything, &what, "Add it.");
            }
        }
        owner.node.skip_keys("kind status");
        self.read_metadata(owner, metadata);
        if !owner.is("Pod") {
            self.read_metadata(owner, owner.pod().get("metadata"));
            self.check_selector(pod)?;
            spec.skip_keys("minReadySeconds progressDeadlineSeconds revisionHistoryLimit");
        }
        if owner.is("StatefulSet") {
            spec.get("podManagementPolicy").one_of(&["OrderedReady", "Parallel"]);
            spec.get("serviceName").text();
            let retention = spec.get("persistentVolumeClaimRetentionPolicy");
            retention.entries().for_each(|(_, policy)| _ = policy.one_of(&["Retain"]));
            self.note_rest_of(text, spec, "persistentVolumeClaimRetentionPolicy", Topic::Data);
            let strategy = spec.get("updateStrategy");
            strategy.get("type").one_of(&["RollingUpdate", "OnDelete"]);
            if strategy.get("rollingUpdate").peek("partition").to_string() == "0" {
                strategy.get("rollingUpdate").skip_keys("partition");
            }
            self.note_rest_of(text, spec, "updateStrategy", Topic::Rollout);
        }
        if owner.is("Deployment") {
            let strategy = spec.get("strategy");
            let overlaps = strategy.peek("type").raw() != Some("Recreate")
                && strategy.peek("rollingUpdate").peek("maxSurge").to_string() != "0";
            strategy.skip();
            if overlaps && member.locate("data-dir").is_some_and(|it| it.volume.is_some()) {
                let what = "A Deployment starts the new pod while the old one still has the data.";
                self.guess(
                    &owner.at(strategy),
                    Topic::Rollout,
                    what,
                    "Set the strategy `Recreate`.",
                );
            }
        }
        self.note_leftovers(text, owner.node.leftovers("object"), Topic::Everything, WITHOUT_IT);
        Ok(())
    }

    /// Reads the metadata of a workload or of its pods. Of all that, only a request for a webhook to
    /// change the pod can matter.
    fn read_metadata(&mut self, owner: &Object, metadata: &Node) {
        metadata.skip_keys(
            "annotations creationTimestamp generateName generation labels managedFields name \
             namespace ownerReferences resourceVersion selfLink uid",
        );
        let entries =
            ["annotations", "labels"].iter().flat_map(|key| metadata.peek(key).peek_entries());
        for (key, value) in entries.filter(|(key, _)| key.contains("inject")) {
            if !["false", "disabled"].contains(&&*value.to_string()) {
                self.not_understood(
                    &owner.at(value),
                    Topic::Everything,
                    &format!("`{key}`"),
                    value,
                    WITHOUT_IT,
                );
            }
        }
    }

    /// Fails unless a controller's selector matches the labels of its pods.
    fn check_selector(&mut self, pod: &Pod<'_>) -> Result<(), Unreadable> {
        let owner = pod.owner;
        let selector = owner.spec().get("selector");
        let wanted =
            if owner.is("ReplicationController") { selector } else { selector.get("matchLabels") };
        let labels = owner.pod().peek("metadata").peek("labels");
        if !wanted
            .entries()
            .all(|(key, value)| value.text().is_some_and(|it| labels.peek(key).raw() == Some(it)))
        {
            return owner
                .at(selector)
                .refuse("Kubernetes refuses a selector that does not match the template's labels");
        }
        if selector.is_null() && owner.node.peek("apiVersion").raw() == Some("apps/v1") {
            let what = "Kubernetes refuses this object, which has no selector.";
            self.guess(&owner.at(selector), Topic::Everything, what, "Add it.");
        }
        Ok(())
    }

    /// Finds the problems that keep a workload's replicas from forming one cluster.
    fn check_replicas(&mut self, pods: &[Pod<'_>], members: &[Member]) {
        let first = &pods[0];
        let owner = first.owner;
        let replicas = pods.len();
        let wanted = members[0].listed().len();
        let place = owner.at(owner.spec().peek("replicas"));
        if owner.is("StatefulSet") && wanted > replicas {
            let edit = place.replace(
                Topic::Bootstrap,
                &format!("replicas: {replicas}"),
                &format!("replicas: {wanted}"),
            );
            let what = format!(
                "initial-cluster lists {wanted} members, but the StatefulSet runs {replicas}."
            );
            self.reject(&place, what, Remedy::new(Advice::set("replicas", wanted), [edit]));
        }
        let readiness = self.check_probe(first, "readinessProbe", &members[0]);
        // A member that waits for a quorum does not answer on its client port.
        let needs_quorum =
            readiness.is_some_and(|probe| probe.needs_quorum() || !probe.is_on_metrics_port);
        for (pod, member) in pods.iter().zip(members) {
            self.check_own_services(pod, member, needs_quorum);
        }
        let [one, other, ..] = members else { return };
        let volume = |member: &Member| member.locate("data-dir")?.volume;
        if let Some((Volume::Claim { name, .. }, _)) =
            volume(one).filter(|own| Some(own) == volume(other).as_ref())
        {
            let what = format!("All replicas have the same data directory, in the claim {name}.");
            self.reject(
                &owner.at(first.spec().peek("volumes")),
                what,
                Remedy::new(Advice::UseClaimTemplates, []),
            );
        }
        if !owner.is("StatefulSet") {
            let what = "These pods get new names whenever they are replaced, so they cannot list \
                each other.";
            return self.reject(&place, what, Remedy::new(Advice::UseStatefulSet, []));
        }
        for (pod, member) in pods.iter().zip(members) {
            if let Some(listed) = member.own_entry() {
                self.check_discovery(pod, member, url::host(&listed), needs_quorum);
            }
        }
    }
}
