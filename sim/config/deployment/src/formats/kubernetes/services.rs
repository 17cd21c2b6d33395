//! Finds what keeps the pods of a StatefulSet from being created or from finding each other.
//! Sources: "DNS for Services and Pods" and "StatefulSets" in the documentation of Kubernetes.

use super::objects::{Object, named};
use super::pod::Pod;
use crate::formats::Reader;
use crate::formats::images::plain;
use crate::{Edit, Member, Remedy, Topic};
use detsim_outcomes::advice::Advice;

/// The edit that sets a key in an object's `spec`. A missing key is inserted next to the key
/// `beside`.
fn set(object: &Object, key: &str, value: &str, beside: &'static str) -> Edit {
    match object.value["spec"].get(key) {
        Some(old) => object.at(key).replace(&plain(old), value),
        None => object
            .text
            .find(&format!("{beside}:"), object.at("spec").line)
            .insert(beside, &format!("{key}: {value}")),
    }
}

impl Reader<'_> {
    /// Checks that the other members can resolve this pod's name before the cluster has a quorum.
    /// `host` is the name that they dial.
    pub(super) fn check_discovery(&mut self, pod: &Pod<'_>, member: &Member, host: &str) {
        let owner = pod.owner;
        let readiness = self.check_probe(pod, "readinessProbe", member);
        // A member that waits for a quorum does not answer on its client port.
        let readiness_needs_quorum =
            readiness.is_some_and(|probe| probe.needs_quorum() || !probe.is_on_metrics_port);
        if readiness_needs_quorum && owner.value["spec"]["podManagementPolicy"] != "Parallel" {
            let what = "If all pods are recreated, the second is created only when the first is \
                ready, which needs a quorum.";
            let remedy = Remedy::new(
                Advice::set("podManagementPolicy", "Parallel"),
                [set(owner, "podManagementPolicy", "Parallel", "serviceName")],
            );
            let recreate = format!(
                "That field is immutable. Run `kubectl delete statefulset {} --cascade=orphan`, \
                 and apply the file again.",
                owner.name()
            );
            self.reject(&owner.at("readinessProbe"), what, remedy.then(recreate));
        }
        let Some(own) = pod.subdomain_name() else { return };
        // The checks below apply only if peers find the pod through its governing Service.
        let has_own_service = named(pod.all, "Service", &pod.name.as_str().into()).is_some();
        if has_own_service || host.split('.').next() != Some(&pod.name) {
            return;
        }
        let full = format!("{own}.{}.svc", pod.namespace());
        if !host.contains('.')
            || !host.split('.').zip(full.split('.')).all(|(one, other)| one == other)
        {
            let what = format!("Peers dial {host}, but the pod's name in DNS is {full}.");
            let remedy = Remedy::new(Advice::UseServiceName, []);
            self.reject(&member.place_of("initial-cluster"), what, remedy);
        }
        self.check_service(pod, readiness_needs_quorum);
    }

    /// Checks the StatefulSet's governing Service.
    fn check_service(&mut self, pod: &Pod<'_>, readiness_needs_quorum: bool) {
        let owner = pod.owner;
        let name = &owner.value["spec"]["serviceName"];
        let Some(service) = named(pod.all, "Service", name) else {
            let name = plain(name);
            let what = format!("The Service {name} is assumed to publish the pods' names.");
            return self.guess(
                &owner.at("serviceName"),
                Topic::FirstStart,
                &what,
                &format!("Pass the Service {name} too."),
            );
        };
        if !pod.is_selected_by(service) {
            let remedy = Remedy::new(Advice::UseSelector, []);
            let what = "This Service selects none of the pods, so their names do not resolve.";
            self.reject(&service.at("selector"), what, remedy);
        }
        if service.value["spec"]["clusterIP"] != "None" {
            let remedy =
                Remedy::new(Advice::MakeHeadless, [set(service, "clusterIP", "None", "selector")])
                    .then("That field is immutable, so delete the Service and create it again.");
            self.found.problems.push(service.at("spec").warn(
                "Kubernetes guarantees DNS names for pods only with a headless Service.",
                remedy,
            ));
        }
        if readiness_needs_quorum && service.value["spec"]["publishNotReadyAddresses"] != true {
            let what = "A pod's name resolves only once the pod is ready, but it becomes ready \
                only after its peers have resolved that name.";
            let edit = set(service, "publishNotReadyAddresses", "true", "selector");
            let remedy = Remedy::new(Advice::set("publishNotReadyAddresses", true), [edit]);
            self.reject(&service.at("spec"), what, remedy);
        }
    }
}
