//! The two sets of TLS flags: one for the client ports, and one for the peer ports.

use detcd::config::Config;
use detcd::config::url::is_secure;
use detcd_wire::node::Port;

/// Which set of TLS flags applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The client ports.
    Client,
    /// The peer ports.
    Peer,
}

impl Side {
    /// The side that a port belongs to.
    pub fn of(port: Port) -> Side {
        if port == Port::Peers { Side::Peer } else { Side::Client }
    }

    /// The name used in directories and logs.
    pub fn name(self) -> &'static str {
        match self {
            Side::Client => "client",
            Side::Peer => "peer",
        }
    }

    /// The prefix of the flags for the server certificate.
    pub fn prefix(self) -> &'static str {
        match self {
            Side::Client => "",
            Side::Peer => "peer-",
        }
    }

    /// The prefix of the flags for client certificates.
    pub fn client_prefix(self) -> &'static str {
        match self {
            Side::Client => "client-",
            Side::Peer => "peer-client-",
        }
    }

    /// Whether any port of this side has TLS.
    pub fn uses_tls(self, config: &Config) -> bool {
        let metrics =
            config.flags.list("listen-metrics-urls").iter().filter(|_| self == Side::Client);
        let mut urls = self.urls(config).into_iter().chain(metrics);
        urls.any(|url| is_secure(url))
    }

    /// Whether inbound connections must present a certificate. A trusted CA file alone makes it
    /// mandatory.
    pub fn requires_client_cert(self, config: &Config) -> bool {
        config.flags.is_on(&format!("{}cert-auth", self.client_prefix()))
            || !self.ca_path(config).is_empty()
    }

    /// The path of the trusted certificates; empty if there is none.
    pub fn ca_path(self, config: &Config) -> &str {
        config.flags.text(&format!("{}trusted-ca-file", self.prefix()))
    }

    /// The URLs that this side listens on, except those for metrics.
    pub fn urls(self, config: &Config) -> Vec<&String> {
        match self {
            Side::Client => {
                let http_urls = config.flags.list("listen-client-http-urls");
                config.listen_client_urls.iter().chain(http_urls).collect()
            }
            Side::Peer => config.listen_peer_urls.iter().collect(),
        }
    }
}

/// The paths of a certificate and of its key; empty if there is none.
#[derive(Clone)]
pub struct KeyPaths {
    pub certificate: String,
    pub key: String,
}

impl KeyPaths {
    /// Reads the flags `cert-file` and `key-file` with this prefix.
    pub fn of(config: &Config, prefix: &str) -> KeyPaths {
        let path = |name: &str| config.flags.text(&format!("{prefix}{name}")).to_owned();
        KeyPaths { certificate: path("cert-file"), key: path("key-file") }
    }
}
