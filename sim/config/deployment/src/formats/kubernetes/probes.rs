//! Reads the probes of a container, with the defaults of Kubernetes.

use std::time::Duration;

use super::pod::Pod;
use crate::formats::Reader;
use crate::formats::containers::needs;
use crate::formats::tree::Node;
use crate::images::Shell;
use crate::{Member, Probe, Remedy, Side, Topic, url};
use detsim_outcomes::advice::Advice;

/// The first path components of etcd's HTTP endpoints, without the leading slash.
const ENDPOINTS: [&str; 6] = ["health", "livez", "readyz", "metrics", "version", "debug"];

/// Caps the seconds and the failure threshold of a probe, so that their product cannot overflow.
/// The value is a chosen bound, far above those of real probes.
const NUMBER_MAX: u64 = 3_600;

impl Reader<'_> {
    /// Reads the probe under `key`, such as `livenessProbe`. Returns `None` if there is none, or if
    /// it only opens a TCP connection. It also returns `None`, after recording a problem or a
    /// guess, if the probe always fails or is not understood.
    pub(super) fn check_probe(
        &mut self,
        pod: &Pod<'_>,
        key: &str,
        member: &Member,
    ) -> Option<Probe> {
        let written = pod.container.get(key);
        if !written.is_map() {
            return None;
        }
        let probe = self.check_handler(pod, key, member);
        let topic = if key == "readinessProbe" { Topic::FirstStart } else { Topic::Probes };
        self.note_rest_of(&pod.owner.text, pod.container, key, topic);
        probe
    }

    fn check_handler(&mut self, pod: &Pod<'_>, key: &str, member: &Member) -> Option<Probe> {
        let written = pod.container.get(key);
        let is_tcp = written.has("tcpSocket");
        let request = written.get(if is_tcp { "tcpSocket" } else { "httpGet" });
        let command = Vec::from_iter(
            written.get("exec").get("command").items().filter_map(Node::text).map(str::to_owned),
        );
        written.skip_keys("grpc");
        request.skip_keys("httpHeaders");
        if let Some(container) =
            member.container.as_ref().filter(|_| needs(&command) != Shell::Missing)
        {
            self.check_shell(&pod.owner.at(written), &container.image, &command);
        }
        let dialed = dialed_url(pod, request);
        let serves = |flag: &str| reaches(request, &dialed, &member.list(flag), is_tcp);
        let probe =
            read_probe(pod, key, is_health_check(&command, member), serves("listen-metrics-urls"));
        let Probe { place, path, .. } = &probe;
        let is_served = probe.is_on_metrics_port
            || serves("listen-client-urls")
            || serves("listen-client-http-urls");
        if is_tcp
            && (is_served || reaches(request, &dialed, &member.list("listen-peer-urls"), true))
        {
            return None;
        }
        // With trusted authorities, etcd requires a certificate of every client that uses TLS.
        let needs_certificate =
            dialed.starts_with("https") && member.get("trusted-ca-file").is_some();
        if request.is_map() && knows_all_ports(pod, member) && (!is_served || needs_certificate) {
            let why = if is_served {
                "the kubelet has no client certificate"
            } else {
                "etcd does not serve it there"
            };
            let what = format!(
                "The {key} on port {} always fails, since {why}.",
                url::port(&dialed).unwrap_or("80")
            );
            let host = request.get("host").text().unwrap_or("0.0.0.0");
            self.reject(place, what, plain_port_remedy(member, &dialed, host));
        } else if !is_served && !probe.is_command {
            let topic = if key == "readinessProbe" { Topic::FirstStart } else { Topic::Probes };
            let what = format!("detsim cannot determine what the {key} checks.");
            self.guess(place, topic, &what, "Write the probe as an httpGet on a port of etcd.");
        } else if is_served
            && !ENDPOINTS.contains(&path.split(['/', '?']).nth(1).unwrap_or_default())
        {
            let suitable = if key == "livenessProbe" { "/livez" } else { "/readyz" };
            let remedy = Remedy::new(
                Advice::ProbePath { probe: key.to_string(), path: suitable.to_string() },
                request.has("path").then(|| place.replace(Topic::Probes, path, suitable)),
            );
            self.reject(place, format!("etcd has no endpoint {path}."), remedy);
        } else {
            if probe.is_command && key != "readinessProbe" {
                self.change(place, &format!("The {key} asks /health in place of its command."));
            }
            return Some(probe);
        }
        None
    }
}

/// Whether the member's settings name every port on which its pod listens. A sidecar, an unread
/// configuration file or an image's script may open further ports.
fn knows_all_ports(pod: &Pod<'_>, member: &Member) -> bool {
    pod.spec().peek("containers").items().count() == 1
        && (member.file_path().is_none() || member.file.is_some())
        && member.container.iter().all(|container| !container.has_scripts)
}

/// The scheme and the port of an `httpGet` request, as a URL without a host. The request may name a
/// port of the container. If the probe has no such request, the URL matches no listen URL.
fn dialed_url(pod: &Pod<'_>, request: &Node) -> String {
    let scheme = request.get("scheme").one_of(&["HTTP", "HTTPS"]).unwrap_or("http");
    format!("{}://:{}", scheme.to_lowercase(), pod.port(request.get("port")))
}

impl Pod<'_> {
    /// The number of a port, which may be given by its name in the container.
    pub fn port(&self, given: &Node) -> String {
        let port = given.scalar().unwrap_or_default();
        let named =
            self.container.peek("ports").items().find(|it| it.peek("name").raw() == Some(&port));
        named.map_or(port.clone(), |named| named.peek("containerPort").to_string())
    }
}

/// Whether a probe's command is `etcdctl endpoint health` with options that reach the member, or is
/// the script of Bitnami's image. Both count as `/health`.
fn is_health_check(command: &[String], member: &Member) -> bool {
    let text = command.join(" ");
    let words = Vec::from_iter(text.split([' ', '=', '\n']).filter(|word| !word.is_empty()));
    let has_tool = |name: &str| {
        member.launcher.tool_variables.iter().rfind(|it| it.name == format!("ETCDCTL_{name}"))
    };
    let given = words.iter().skip_while(|word| **word != "--endpoints").nth(1).copied();
    let endpoint = given.or(has_tool("ENDPOINTS").map(|it| &*it.value)).unwrap_or("127.0.0.1:2379");
    let endpoint =
        if endpoint.contains("://") { endpoint.to_owned() } else { format!("http://{endpoint}") };
    let is_served = member.list("listen-client-urls").iter().any(|own| {
        url::port(own) == url::port(&endpoint)
            && url::has_loopback_host(&endpoint)
            && !url::has_routable_host(own)
    });
    let has_authority = words.contains(&"--cacert") || has_tool("CACERT").is_some();
    let is_plain = !text.contains([';', '&', '|', '$'])
        && text.contains("etcdctl")
        && text.contains("endpoint health");
    (is_plain && is_served && has_authority == member.has_tls(Side::Client))
        || text.ends_with("etcd/healthcheck.sh")
}

/// Whether a probe's `request`, which dials the scheme and port in `dialed`, reaches one of the
/// listen URLs.
fn reaches(request: &Node, dialed: &str, listening: &[String], is_tcp: bool) -> bool {
    // Without a host, the kubelet dials the address of the pod.
    let is_local = request.get("host").text().is_some_and(url::is_loopback);
    let matches = |own: &&String| {
        if is_tcp { url::port(own) == url::port(dialed) } else { url::is_alike(own, dialed) }
    };
    listening.iter().filter(matches).any(|own| {
        if is_local { !url::has_routable_host(own) } else { !url::has_loopback_host(own) }
    })
}

/// The remedy for a probe that cannot reach etcd: serve metrics and health checks on the probe's
/// port. It has no edit if the probe uses TLS or etcd already uses that port.
fn plain_port_remedy(member: &Member, dialed: &str, host: &str) -> Remedy {
    let flag = "listen-metrics-urls";
    let port = format!(":{}", url::port(dialed).unwrap_or("80"));
    // The port is searched as text. A longer port that begins alike only withholds the edit.
    let is_free = dialed.starts_with("http:")
        && port[1..].parse::<u16>().is_ok()
        && member
            .written()
            .iter()
            .all(|setting| setting.flag() == flag || !setting.value.contains(&port));
    // Keep the existing URLs, because other clients may use them, unless the new wildcard address
    // would collide with them.
    let mut urls = if url::is_loopback(host) { member.list(flag) } else { Vec::new() };
    urls.push(url::with_host(dialed, host));
    let edit = is_free.then(|| member.edit(flag, &urls.join(",")));
    Remedy::new(Advice::ProbePlainPort { flag: flag.to_string() }, edit)
}

/// Reads the probe under `key` as an HTTP request, with the timing of the manifest or Kubernetes'
/// defaults. It does not check that etcd would answer the request.
fn read_probe(pod: &Pod<'_>, key: &str, is_command: bool, is_on_metrics_port: bool) -> Probe {
    let probe = pod.container.get(key);
    // Kubernetes requires 1 of the probes that restart a container.
    probe.get("successThreshold").count();
    let default_path = if is_command { "health" } else { "" };
    // Kubernetes replaces 0 with the default.
    let number = |key: &str, default| {
        probe.get(key).count().filter(|value| *value > 0).unwrap_or(default).min(NUMBER_MAX)
    };
    Probe {
        place: pod.owner.at(probe),
        is_command,
        path: without_secrets(probe.get("httpGet").get("path").text().unwrap_or(default_path)),
        has_threshold: probe.has("failureThreshold"),
        is_startup: key == "startupProbe",
        is_on_metrics_port,
        delay: Duration::from_secs(number("initialDelaySeconds", 0)),
        period: Duration::from_secs(number("periodSeconds", 10)),
        timeout: Duration::from_secs(number("timeoutSeconds", 1)),
        failures: number("failureThreshold", 3) as u32,
    }
}

/// Removes the query parameters that etcd does not read from a path, because they may be secret.
/// The result always begins with a slash.
fn without_secrets(written: &str) -> String {
    let (endpoint, query) = written.split_once('?').unwrap_or((written, ""));
    let known = query.split('&').filter(|parameter| {
        ["exclude=", "serializable=", "verbose"].iter().any(|name| parameter.starts_with(name))
    });
    format!("/{}?{}", endpoint.trim_start_matches('/'), Vec::from_iter(known).join("&"))
        .trim_end_matches('?')
        .to_owned()
}
