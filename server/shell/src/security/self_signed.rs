//! Self-signed certificates (`--auto-tls`, `--peer-auto-tls`). They provide encryption but no
//! authentication.

use std::fs::{DirBuilder, OpenOptions, rename};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use detcd::config::Config;
use detcd::config::url::{Url, is_secure};
use detcd::report::LogLine;
use detcd_wire::node::Port;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use time::{Duration, OffsetDateTime};

use crate::clock;
use crate::telemetry::log::Log;

/// etcd counts the validity in years of 365 days.
const YEAR_SECONDS: u64 = 365 * 86_400;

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
    pub fn callers(self) -> &'static str {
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

    fn urls(self, config: &Config) -> Vec<&String> {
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

/// The paths of the generated certificate and key, if auto TLS applies. Explicitly configured files
/// take precedence.
pub fn files(config: &Config, side: Side) -> Option<KeyPaths> {
    let named = KeyPaths::of(config, side.prefix());
    let is_named = !named.certificate.is_empty() || !named.key.is_empty();
    if is_named || !config.flags.is_on(&format!("{}auto-tls", side.prefix())) {
        return None;
    }
    let path = |file: &str| format!("{}/fixtures/{}/{file}", config.data_dir, side.name());
    Some(KeyPaths { certificate: path("cert.pem"), key: path("key.pem") })
}

/// Generates missing certificates. Runs before the listeners are bound.
///
/// # Errors
///
/// If generated certificates are combined with flags that verify callers, or cannot be created or
/// written.
pub fn make_missing(config: &Config, log: &mut Log) -> io::Result<()> {
    for side in [Side::Client, Side::Peer] {
        let made = files(config, side);
        let prefix = side.prefix();
        let callers = side.callers();
        let verifies_callers = config.flags.is_on(&format!("{callers}cert-auth"))
            || !config.flags.text(&format!("{prefix}trusted-ca-file")).is_empty();
        if made.is_some() && verifies_callers && side.uses_tls(config) {
            // The flags promise a verification that cannot be made.
            return Err(io::Error::other(format!(
                "--{prefix}auto-tls generates certificates that cannot be verified: omit \
                 --{callers}cert-auth and --{prefix}trusted-ca-file, or provide certificates"
            )));
        }
        match made {
            Some(KeyPaths { certificate, key })
                if !Path::new(&certificate).exists() || !Path::new(&key).exists() =>
            {
                make(config, side, &certificate, &key, log)?;
            }
            None if config.flags.is_on(&format!("{prefix}auto-tls")) => {
                let text = format!("ignoring {} auto TLS since certs given", side.name());
                log.write(&LogLine::warn(text));
            }
            _ => {}
        }
    }
    Ok(())
}

fn make(
    config: &Config,
    side: Side,
    certificate: &str,
    key: &str,
    log: &mut Log,
) -> io::Result<()> {
    // The path of a Unix socket names no host.
    let hosts = side.urls(config).into_iter().filter_map(|url| {
        let url = Url::parse(url).ok()?;
        let (host, _) = url.host_port()?;
        Some(host.to_owned())
    });
    let mut params = CertificateParams::new(hosts.collect::<Vec<_>>()).map_err(io::Error::other)?;
    let now = i128::from(clock::wall().unix_nanos());
    params.not_before = OffsetDateTime::from_unix_timestamp_nanos(now).map_err(io::Error::other)?;
    let years = config.flags.uint("self-signed-cert-validity");
    if years == 0 {
        let text = "selfSignedCertValidity is invalid,it should be greater than 0";
        return Err(io::Error::other(text));
    }
    let seconds = i64::try_from(years.saturating_mul(YEAR_SECONDS)).unwrap_or(i64::MAX);
    let end = params.not_before.checked_add(Duration::seconds(seconds));
    params.not_after =
        end.ok_or_else(|| io::Error::other("--self-signed-cert-validity is too long"))?;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let line = LogLine::warn("automatically generate certificates");
    log.write(&line.with("certificate-validity-bound-not-after", params.not_after));
    let pair = KeyPair::generate().map_err(io::Error::other)?;
    let signed = params.self_signed(&pair).map_err(io::Error::other)?;
    if let Some(directory) = Path::new(certificate).parent() {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    }
    for (what, path, text) in
        [("cert", certificate, signed.pem()), ("key", key, pair.serialize_pem())]
    {
        // If only one of the two files exists, keep a backup of it: clients may already trust the
        // old certificate.
        if Path::new(path).exists() {
            rename(path, format!("{path}.old"))?;
        }
        let mut options = OpenOptions::new();
        let mut file = options.write(true).create_new(true).mode(0o600).open(path)?;
        file.write_all(text.as_bytes())?;
        let text = format!("created {what} file");
        log.write(&LogLine::info(text).with("path", path));
    }
    Ok(())
}
