//! The defaults that depend on other flags or on the host: the advertised URLs and the initial
//! cluster. Source: contract-cluster.md, sections 1.1 and 1.4.

use super::{DefaultHost, Settings};
use crate::url::Url;
use crate::{DEFAULT_CLIENT_URL, DEFAULT_CLUSTER, DEFAULT_NAME, DEFAULT_PEER_URL};

/// The URLs and the initial cluster after all derived defaults.
#[derive(Debug)]
pub(super) struct Derived {
    pub advertise_peer_urls: Vec<String>,
    /// `None` if `--listen-client-urls` was set without `--advertise-client-urls`.
    pub advertise_client_urls: Option<Vec<String>>,
    pub initial_cluster: String,
}

impl Derived {
    /// Clears the defaults that other flags rule out.
    pub fn of_flags(settings: &Settings) -> Derived {
        let mut derived = Derived::as_given(settings);
        let is_set = |name| !settings.text(name).is_empty();
        // A v2 proxy is not a member, and so needs no advertised client URLs.
        let may_be_proxy = matches!(settings.text("proxy"), "on" | "readonly")
            || (is_set("discovery") && settings.text("discovery-fallback") == "proxy");
        if settings.is_explicit("listen-client-urls")
            && !settings.is_explicit("advertise-client-urls")
            && !may_be_proxy
        {
            derived.advertise_client_urls = None;
        }
        // etcd counts `discovery-srv-name` as discovery only among flags, and not in a file.
        let is_discovering = discovers(settings) || is_set("discovery-srv-name");
        if is_discovering && !settings.is_explicit("initial-cluster") {
            derived.initial_cluster.clear();
        }
        derived
    }

    /// Like `of_flags`. A file may set the client listen URLs without the advertised ones, and may
    /// spell out the default initial cluster next to discovery.
    pub fn of_file(settings: &Settings) -> Derived {
        let mut derived = Derived::as_given(settings);
        if discovers(settings) && derived.initial_cluster == DEFAULT_CLUSTER {
            derived.initial_cluster.clear();
        }
        derived
    }

    fn as_given(settings: &Settings) -> Derived {
        Derived {
            advertise_peer_urls: settings.list("initial-advertise-peer-urls").to_vec(),
            advertise_client_urls: Some(settings.list("advertise-client-urls").to_vec()),
            initial_cluster: settings.text("initial-cluster").to_owned(),
        }
    }

    /// Derives defaults from the member's name and the host's address.
    pub fn fill_in(&mut self, settings: &Settings, host: DefaultHost) {
        let peers = settings.list("listen-peer-urls");
        replace_host(&mut self.advertise_peer_urls, DEFAULT_PEER_URL, peers, host);
        let name = settings.text("name");
        if name != DEFAULT_NAME && self.initial_cluster == DEFAULT_CLUSTER {
            let name = if name.is_empty() { DEFAULT_NAME } else { name };
            let pairs: Vec<String> =
                self.advertise_peer_urls.iter().map(|url| format!("{name}={url}")).collect();
            self.initial_cluster = pairs.join(",");
        }
        if let Some(urls) = &mut self.advertise_client_urls {
            let clients = settings.list("listen-client-urls");
            replace_host(urls, DEFAULT_CLIENT_URL, clients, host);
        }
    }
}

fn discovers(settings: &Settings) -> bool {
    ["discovery", "discovery-srv"].iter().any(|name| !settings.text(name).is_empty())
        || !settings.list("discovery-endpoints").is_empty()
}

/// If the advertised URL is the default and the member listens on 0.0.0.0, advertises the host's
/// address on its default route instead.
fn replace_host(advertised: &mut [String], default: &str, listened: &[String], host: DefaultHost) {
    let [only] = advertised else { return };
    let first = listened.first().and_then(|url| Url::parse(url).ok());
    if only == default
        && let Some(("0.0.0.0", port)) = first.as_ref().and_then(Url::host_port)
        && let Some(host) = host()
    {
        *only = format!("http://{host}:{port}");
    }
}
