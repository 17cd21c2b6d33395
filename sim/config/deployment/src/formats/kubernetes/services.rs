//! Finds what keeps the pods of a StatefulSet from being created or from finding each other.
//! Sources: "DNS for Services and Pods" and "StatefulSets" in the documentation of Kubernetes.

use super::objects::Object;
use super::pod::Pod;
use crate::formats::Reader;
use crate::{Edit, Member, Remedy, Topic, url};
use detsim_outcomes::advice::Advice;

/// The edit that sets a key in an object's `spec`. A missing key is inserted next to the key
/// `beside`.
fn set(object: &Object, key: &str, value: &str, beside: &'static str) -> Edit {
    match object.spec().peek(key) {
        old if old.is_null() => object.at(object.spec().peek(beside)).insert(
            Topic::FirstStart,
            beside,
            &format!("{key}: {value}"),
        ),
        old => object.at(old).replace(Topic::FirstStart, &old.to_string(), value),
    }
}

impl Reader<'_> {
    /// Gives a member the address and the DNS names of its pod, which has its own network namespace.
    /// The DNS names stay unknown if the files have no Service.
    pub(super) fn set_address_and_names(&mut self, member: &mut Member, pod: &Pod<'_>) {
        member.addresses = vec![pod.address];
        member.hostname = Some(pod.hostname().to_owned());
        let all = &pod.objects.all;
        // A name without a dot resolves only if it is that of a Service.
        let services =
            all.iter().filter(|object| pod.is_selected_by(object)).map(|it| it.name().to_owned());
        let hosts = member.hosts();
        let used = services.filter(|name| pod.replicas == 1 || hosts.contains(name));
        let own = (pod.replicas == 1).then(|| pod.hostname().to_owned());
        let names = own.into_iter().chain(used).chain(pod.subdomain_name()).collect();
        member.aliases = all.iter().any(|object| object.is("Service")).then_some(names);
    }

    /// Reads the Services that select a pod, and checks the one through which its peers dial it.
    pub(super) fn check_own_services(
        &mut self,
        pod: &Pod<'_>,
        member: &Member,
        readiness_needs_quorum: bool,
    ) {
        let peer_url = member.peer_url();
        let dialed = url::host(&peer_url).split('.').next().unwrap_or_default();
        let has_peers = member.listed().len() > 1 || pod.replicas > 1;
        let mut is_found =
            pod.has_host_network() || (dialed == pod.hostname() && pod.subdomain_name().is_some());
        for service in pod.objects.all.iter().filter(|object| pod.is_selected_by(object)) {
            let spec = service.spec();
            let publishes = spec.get("publishNotReadyAddresses").flag() == Some(true);
            spec.get("type").one_of(&["ClusterIP", "NodePort", "LoadBalancer"]);
            spec.skip_keys(
                "allocateLoadBalancerNodePorts clusterIP clusterIPs externalIPs externalTrafficPolicy \
                 ipFamilies ipFamilyPolicy loadBalancerIP ports selector sessionAffinity",
            );
            spec.get("internalTrafficPolicy").one_of(&["Cluster"]);
            self.note_rest_of(&service.text, &service.node, "spec", Topic::FirstStart);
            if service.name() != dialed || !has_peers {
                continue;
            }
            is_found = true;
            let keeps_port = spec.peek("ports").items().any(|it| {
                let target = if it.has("targetPort") {
                    pod.port(it.peek("targetPort"))
                } else {
                    it.peek("port").to_string()
                };
                Some(&*target) == url::port(&peer_url) && target == it.peek("port").to_string()
            });
            if !keeps_port && spec.peek("clusterIP").raw() != Some("None") {
                let what =
                    format!("It is not known where this Service leads the port of {peer_url}.");
                self.guess(
                    &service.at(spec),
                    Topic::FirstStart,
                    &what,
                    "Forward that port to the same port of the pod.",
                );
            }
            if readiness_needs_quorum && !publishes {
                self.reject_unpublished(service);
            }
        }
        if has_peers
            && !is_found
            && url::has_routable_host(&peer_url)
            && dialed.parse::<u8>().is_err()
        {
            let what = format!("No Service in the files leads {peer_url} to this pod.");
            self.guess(&member.place, Topic::FirstStart, &what, "Pass that Service too.");
        }
    }

    fn reject_unpublished(&mut self, service: &Object) {
        let what = "A pod's name resolves only once the pod is ready, but it becomes ready only after \
            its peers have resolved that name.";
        let edit = set(service, "publishNotReadyAddresses", "true", "selector");
        let remedy = Remedy::new(Advice::set("publishNotReadyAddresses", true), [edit]);
        self.reject(&service.at(service.spec()), what, remedy);
    }

    /// Checks that the other members can resolve this pod's name before the cluster has a quorum.
    /// `host` is the name that they dial.
    pub(super) fn check_discovery(
        &mut self,
        pod: &Pod<'_>,
        member: &Member,
        host: &str,
        readiness_needs_quorum: bool,
    ) {
        let owner = pod.owner;
        if readiness_needs_quorum
            && owner.spec().peek("podManagementPolicy").raw() != Some("Parallel")
        {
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
            self.reject(
                &owner.at(pod.container.peek("readinessProbe")),
                what,
                remedy.then(recreate),
            );
        }
        let Some(own) = pod.subdomain_name() else { return };
        // The checks below apply only if peers find the pod through its governing Service.
        let has_own_service = pod.named("Service", &pod.name).is_some();
        if has_own_service || host.split('.').next() != Some(&pod.name) {
            return;
        }
        let full = format!("{own}.{}.svc", pod.namespace);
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
        let name = owner.spec().peek("serviceName");
        let Some(service) = pod.named("Service", &name.to_string()) else {
            let what = format!("The Service {name} is assumed to publish the pods' names.");
            return self.guess(
                &owner.at(name),
                Topic::FirstStart,
                &what,
                &format!("Pass the Service {name} too."),
            );
        };
        if !pod.is_selected_by(service) {
            let remedy = Remedy::new(Advice::UseSelector, []);
            let what = "This Service selects none of the pods, so their names do not resolve.";
            self.reject(&service.at(service.spec().peek("selector")), what, remedy);
        }
        if service.spec().peek("clusterIP").raw() != Some("None") {
            let remedy =
                Remedy::new(Advice::MakeHeadless, [set(service, "clusterIP", "None", "selector")])
                    .then("That field is immutable, so delete the Service and create it again.");
            self.found.problems.push(service.at(service.spec()).warn(
                "Kubernetes guarantees DNS names for pods only with a headless Service.",
                remedy,
            ));
        }
        if readiness_needs_quorum
            && service.spec().peek("publishNotReadyAddresses").flag() != Some(true)
        {
            self.reject_unpublished(service);
        }
    }
}
