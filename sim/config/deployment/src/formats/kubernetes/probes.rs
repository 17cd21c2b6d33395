//! Reads the probes of a container, with the defaults of Kubernetes.

use std::time::Duration;

use serde_json::Value;

use super::pod::Pod;
use crate::formats::Reader;
use crate::formats::images::{items, plain, strings};
use crate::{Member, Probe, Remedy, Topic, url};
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
        let written = &pod.container[key];
        if !written.is_object() || !written["tcpSocket"].is_null() {
            return None;
        }
        let request = &written["httpGet"];
        let dialed = dialed_url(pod, request);
        let serves = |flag: &str| reaches(request, &dialed, &member.list(flag));
        let probe = read_probe(pod, key, serves("listen-metrics-urls"));
        let Probe { place, path, .. } = &probe;
        let is_served = probe.is_on_metrics_port
            || serves("listen-client-urls")
            || serves("listen-client-http-urls");
        // With trusted authorities, etcd requires a certificate of every client that uses TLS.
        let needs_certificate =
            dialed.starts_with("https") && member.get("trusted-ca-file").is_some();
        if request.is_object() && knows_all_ports(pod, member) && (!is_served || needs_certificate)
        {
            let why = if is_served {
                "the kubelet has no client certificate"
            } else {
                "etcd does not serve it there"
            };
            let what = format!(
                "The {key} on port {} always fails, since {why}.",
                url::port(&dialed).unwrap_or("80")
            );
            let host = request["host"].as_str().unwrap_or("0.0.0.0");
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
                request["path"].is_string().then(|| place.replace(path, suitable)),
            );
            self.reject(place, format!("etcd has no endpoint {path}."), remedy);
        } else {
            return Some(probe);
        }
        None
    }
}

/// Whether the member's settings name every port on which its pod listens. A sidecar, an unread
/// configuration file or an image's script may open further ports.
fn knows_all_ports(pod: &Pod<'_>, member: &Member) -> bool {
    items(&pod.spec()["containers"]).len() == 1
        && (member.file_path().is_none() || member.file.is_some())
        && !pod.to_container().has_scripts
}

/// The scheme and the port of an `httpGet` request, as a URL without a host. The request may name a
/// port of the container. If the probe has no such request, the URL matches no listen URL.
fn dialed_url(pod: &Pod<'_>, request: &Value) -> String {
    let mut ports = items(&pod.container["ports"]).iter();
    let named = ports.find(|port| port.get("name") == Some(&request["port"]));
    let port = plain(named.map_or(&request["port"], |named| &named["containerPort"]));
    format!("{}://:{port}", request["scheme"].as_str().unwrap_or("http").to_lowercase())
}

/// Whether a probe's `request`, which dials the scheme and port in `dialed`, reaches one of the
/// listen URLs.
fn reaches(request: &Value, dialed: &str, listening: &[String]) -> bool {
    // Without a host, the kubelet dials the address of the pod.
    let is_local = request["host"].as_str().is_some_and(url::is_loopback);
    listening.iter().filter(|own| url::is_alike(own, dialed)).any(|own| {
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
fn read_probe(pod: &Pod<'_>, key: &str, is_on_metrics_port: bool) -> Probe {
    let probe = &pod.container[key];
    let command = Vec::from_iter(strings(&probe["exec"]["command"])).join(" ");
    // `etcdctl endpoint health` and the script of Bitnami's image both count as `/health`.
    let is_command =
        command.contains("endpoint health") || command.ends_with("etcd/healthcheck.sh");
    let default_path = if is_command { "health" } else { "" };
    // Kubernetes replaces 0 with the default.
    let number = |key: &str, default| {
        probe[key].as_u64().filter(|value| *value > 0).unwrap_or(default).min(NUMBER_MAX)
    };
    Probe {
        place: pod.owner.at(key),
        is_command,
        path: without_secrets(probe["httpGet"]["path"].as_str().unwrap_or(default_path)),
        has_threshold: probe.get("failureThreshold").is_some(),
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
