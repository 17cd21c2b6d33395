//! Reads the pods that run etcd: static ones, and those of StatefulSets and Deployments with their
//! Services and ConfigMaps.

pub mod objects;
mod pod;
mod probes;
mod services;

use std::net::Ipv4Addr;
use std::time::Duration;

use serde_json::Value;

use self::objects::Object;
use self::pod::Pod;
use super::images::{is_etcd, items, release, strings, with_program};
use super::script::{WITHOUT_SCRIPT, manages_members};
use super::variables::{Syntax, expand};
use super::{Reader, locate};
use crate::{
    LauncherKind, Member, Origin, Remedy, Restart, Topic, Unreadable, initial_cluster, url,
};
use detsim_outcomes::advice::Advice;

/// The kinds of object that can run etcd.
const WORKLOADS: [&str; 4] = ["Pod", "StatefulSet", "Deployment", "ReplicationController"];

/// More replicas than this are refused, because no real etcd cluster is that large.
const REPLICAS_MAX: u64 = 9;

/// The first container of a workload that runs etcd. One that is named `etcd` is preferred.
fn etcd_container(workload: &Object) -> Option<&Value> {
    items(&workload.pod()["spec"]["containers"])
        .iter()
        .filter(|container| is_etcd(container))
        .min_by_key(|container| container["name"] != "etcd")
}

/// The number of pods of a workload. Fails unless it is from 1 to `REPLICAS_MAX`.
fn replica_count(workload: &Object) -> Result<u64, Unreadable> {
    let given = &workload.value["spec"]["replicas"];
    match given.as_u64() {
        Some(count @ 1..=REPLICAS_MAX) => Ok(count),
        None if given.is_null() => Ok(1),
        _ => workload.at("replicas").refuse(format!("expected 1 to {REPLICAS_MAX} replicas")),
    }
}

/// Gives a member the address and the DNS names of its pod, which has its own network namespace.
/// The DNS names stay unknown if the files have no Service.
fn set_address_and_names(member: &mut Member, pod: &Pod<'_>, replicas: u64) {
    member.addresses = vec![pod.address];
    member.hostname = Some(pod.name.clone());
    // A name without a dot resolves only if it is that of a Service.
    let services = pod.all.iter().filter(|object| pod.is_selected_by(object)).map(Object::name);
    let used = services.filter(|name| replicas == 1 || member.hosts().contains(name));
    let has_services = pod.all.iter().any(|object| object.is("Service"));
    let own = (replicas == 1).then(|| pod.name.clone());
    member.aliases =
        has_services.then(|| own.into_iter().chain(used).chain(pod.subdomain_name()).collect());
}

impl Reader<'_> {
    /// Reads the members of all workloads among these objects. Fails if there are objects, but none
    /// runs etcd, or if a workload has no replicas or too many.
    pub(super) fn kubernetes(&mut self, all: &[Object]) -> Result<Vec<Member>, Unreadable> {
        let mut members = Vec::new();
        let has_controller = all.iter().any(|object| {
            (object.is("StatefulSet") || object.is("Deployment"))
                && etcd_container(object).is_some()
        });
        for owner in all.iter().filter(|object| WORKLOADS.iter().any(|kind| object.is(kind))) {
            let Some(container) = etcd_container(owner) else { continue };
            // If a controller runs etcd, a bare Pod is either one of its replicas or a client.
            if has_controller && owner.is("Pod") {
                continue;
            }
            let replicas = replica_count(owner)?;
            let pods = Vec::from_iter((0..replicas).map(|ordinal| Pod {
                all,
                owner,
                container,
                name: if owner.is("Pod") {
                    owner.name()
                } else {
                    format!("{}-{ordinal}", owner.name())
                },
                // The addresses are invented, within 10.244.0.0/16, a common network for pods.
                address: Ipv4Addr::new(10, 244, members.len() as u8, 10 + ordinal as u8),
            }));
            let mut own =
                pods.iter().map(|pod| self.pod(pod, replicas)).collect::<Result<Vec<_>, _>>()?;
            // If a script computes `initial-cluster`, it is assumed to list all replicas.
            let listed = initial_cluster(&own);
            for member in &mut own {
                if member.origin("initial-cluster") == Origin::Assumed && !owner.is("Pod") {
                    member.set("initial-cluster", &listed);
                }
            }
            self.check_replicas(&pods, &own);
            members.extend(own);
        }
        match all.first() {
            Some(first) if members.is_empty() => first
                .text
                .at(0)
                .refuse("no StatefulSet, Deployment or Pod in these files runs etcd"),
            _ => Ok(members),
        }
    }

    /// Reads the member that one of a workload's `replicas` pods runs.
    fn pod(&mut self, pod: &Pod<'_>, replicas: u64) -> Result<Member, Unreadable> {
        let variables = pod.variables(&mut self.found.guesses);
        let place = pod.owner.at("containers");
        let words = strings(&pod.container["command"]).chain(strings(&pod.container["args"]));
        let words =
            words.map(|word| expand(&word, Syntax::Kubernetes, &variables, &mut Vec::new()));
        let words = with_program(words.collect());
        self.mounted = pod.files();
        let environment = [pod.shell_variables(), variables.clone()].concat();
        let read = self.member(&pod.owner.text, place.line, &words, environment)?;
        let mut member = Member {
            place,
            release: release(pod.container),
            container: Some(pod.to_container()),
            access: pod.access(),
            ..read
        };
        let is_found = |path: String| {
            self.mounted.contains_key(&path) || locate(self.files, &member, &path).is_some()
        };
        // A ConfigMap's file can be read only now. `read_all` reports a file that is missing.
        if member.file_path().is_some_and(is_found) {
            self.read_config_file(&mut member)?;
        }
        self.mounted.clear();

        self.read_pod_launcher(pod, &mut member);
        if !pod.has_host_network() {
            set_address_and_names(&mut member, pod, replicas);
        }
        // A patch must refer to the pod's name by a variable, because the replicas share one text.
        if pod.owner.is("StatefulSet") || replicas > 1 {
            let named = variables.iter().find(|variable| variable.value == pod.name);
            member.references = vec![(
                pod.name.clone(),
                named.map_or("${HOSTNAME}".to_owned(), |variable| format!("$({})", variable.name)),
            )];
        }
        self.check_pod(pod, &member);
        Ok(member)
    }

    /// Reads how the kubelet restarts, stops and probes the member.
    fn read_pod_launcher(&mut self, pod: &Pod<'_>, member: &mut Member) {
        // A manifest does not say that its Pod is static. Like kubeadm's, such a Pod is expected to
        // use the host's network, and to come without other kinds of object.
        let is_static = pod.owner.is("Pod")
            && pod.all.iter().all(|object| object.is("Pod"))
            && pod.has_host_network();
        member.launcher.kind = if is_static { LauncherKind::StaticPod } else { LauncherKind::Pod };
        member.launcher.restart = match pod.spec()["restartPolicy"].as_str() {
            Some("Never") => None,
            Some("OnFailure") => Some(Restart::OnFailure),
            _ => Some(Restart::Always),
        };
        member.launcher.stop_timeout =
            pod.spec()["terminationGracePeriodSeconds"].as_u64().map(Duration::from_secs);
        member.launcher.probes = ["livenessProbe", "startupProbe"]
            .into_iter()
            .filter_map(|key| self.check_probe(pod, key, member))
            .collect();
    }

    /// Records the hooks of a pod that detsim does not run, and the variables that Kubernetes
    /// cannot expand.
    fn check_pod(&mut self, pod: &Pod<'_>, member: &Member) {
        self.note_container(&pod.owner.text, pod.container, pod.spec());
        for (key, parent) in [("initContainers", pod.spec()), ("lifecycle", pod.container)] {
            let hooks = parent[key].to_string();
            // A script file, or the default command of an init container, may do anything.
            let is_opaque = hooks.contains(".sh")
                || items(&pod.spec()[key]).iter().any(|container| container["command"].is_null());
            if is_opaque || manages_members(&hooks) {
                let what = format!(
                    "{key} may change the data or the membership, but detsim does not run it."
                );
                self.guess(&pod.owner.at(key), Topic::Starts, &what, WITHOUT_SCRIPT);
            }
        }
        for setting in member.written().iter().filter(|setting| setting.value.contains("$(")) {
            let what = format!("etcd gets {} with its `$(...)` unexpanded.", setting.spelled());
            let remedy = Remedy::new(Advice::DefineVariables, []);
            self.reject(&setting.place, what, remedy);
        }
    }

    /// Finds the problems that keep a workload's replicas from forming one cluster.
    fn check_replicas(&mut self, pods: &[Pod<'_>], members: &[Member]) {
        let first = &pods[0];
        let owner = first.owner;
        let replicas = pods.len();
        let wanted = members[0].listed().len();
        if owner.is("StatefulSet") && wanted > replicas {
            let place = owner.at("replicas");
            let edit =
                place.replace(&format!("replicas: {replicas}"), &format!("replicas: {wanted}"));
            let what = format!(
                "initial-cluster lists {wanted} members, but the StatefulSet runs {replicas}."
            );
            self.reject(&place, what, Remedy::new(Advice::set("replicas", wanted), [edit]));
        }
        if replicas == 1 {
            // A single pod has no peers to discover, so only the probe's own problems matter.
            self.check_probe(first, "readinessProbe", &members[0]);
            return;
        }
        if let Some(data) = members[0].get("data-dir")
            && members[1].get("data-dir").as_ref() == Some(&data)
            && let Some(claim) = first.shared_claim(&data)
        {
            let what = format!("All replicas have the same data directory, in the claim {claim}.");
            let remedy = Remedy::new(Advice::UseClaimTemplates, []);
            self.reject(&owner.at("claimName"), what, remedy);
        }
        if !owner.is("StatefulSet") {
            let what = "These pods get new names whenever they are replaced, so they cannot list \
                each other.";
            let remedy = Remedy::new(Advice::UseStatefulSet, []);
            return self.reject(&owner.at("replicas"), what, remedy);
        }
        for (pod, member) in pods.iter().zip(members) {
            if let Some(listed) = member.own_entry() {
                self.check_discovery(pod, member, url::host(&listed));
            }
        }
    }
}
