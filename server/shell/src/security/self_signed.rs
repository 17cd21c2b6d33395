//! Self-signed certificates (`--auto-tls`, `--peer-auto-tls`). They provide encryption but no
//! authentication.

use std::fs::{DirBuilder, OpenOptions, rename};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use detcd::config::Config;
use detcd::config::url::Url;
use detcd::report::LogLine;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use time::{Duration, OffsetDateTime};

use crate::clock;
use crate::security::side::{KeyPaths, Side};
use crate::telemetry::log::Log;

/// etcd counts the validity in years of 365 days.
const YEAR_SECONDS: u64 = 365 * 86_400;

/// The paths of the generated certificate and key, if auto TLS applies. Explicitly configured files
/// take precedence.
pub fn paths(config: &Config, side: Side) -> Option<KeyPaths> {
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
        let prefix = side.prefix();
        let Some(paths) = paths(config, side) else {
            if config.flags.is_on(&format!("{prefix}auto-tls")) {
                let text = format!("ignoring {} auto TLS since certs given", side.name());
                log.write(&LogLine::warn(text));
            }
            continue;
        };
        if side.requires_client_cert(config) && side.uses_tls(config) {
            // The flags promise a verification that cannot be made.
            return Err(io::Error::other(format!(
                "--{prefix}auto-tls generates certificates that cannot be verified: omit \
                 --{}cert-auth and --{prefix}trusted-ca-file, or provide certificates",
                side.client_prefix()
            )));
        }
        if !Path::new(&paths.certificate).exists() || !Path::new(&paths.key).exists() {
            make(config, side, &paths, log)?;
        }
    }
    Ok(())
}

/// Generates a key and a certificate for the hosts that a side listens on, and writes both.
fn make(config: &Config, side: Side, paths: &KeyPaths, log: &mut Log) -> io::Result<()> {
    let KeyPaths { certificate, key } = paths;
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
        // The spelling is etcd's.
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
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        file.write_all(text.as_bytes())?;
        log.write(&LogLine::info(format!("created {what} file")).with("path", path));
    }
    Ok(())
}
