//! Whether a certificate is valid for a host, and whether the flags allow its names.

use std::net::IpAddr;

use detcd::config::flags::Settings;

use crate::certificate::{Certificate, common_name, describe, hosts, quote};
use crate::error::CredentialError;

/// A certificate may list any number of names, so an error shows only this many.
const SHOWN_NAMES_MAX: usize = 16;

/// The names allowed in the remote certificate. If empty, any name is allowed.
#[derive(Clone, Debug, Default)]
pub struct Names {
    /// The common prefix of the two flags that list the names.
    flag_prefix: String,
    common: Vec<String>,
    hosts: Vec<String>,
}

impl Names {
    /// Reads the `cert-allowed-*` flags with this prefix.
    pub fn of(flags: &Settings, prefix: &str) -> Names {
        let list = |name: &str| flags.list(&format!("{prefix}cert-allowed-{name}")).to_vec();
        let flag_prefix = format!("--{prefix}cert-allowed");
        Names { flag_prefix, common: list("cn"), hosts: list("hostname") }
    }

    /// Checks that the flags list common names or host names, but not both, as etcd requires.
    ///
    /// # Errors
    ///
    /// If both are given.
    pub fn validate(&self) -> Result<(), CredentialError> {
        let Names { common, hosts, .. } = self;
        if common.is_empty() || hosts.is_empty() {
            return Ok(());
        }
        Err(CredentialError(format!(
            "AllowedCNs and AllowedHostnames are mutually exclusive \
             (cns={common:?}, hostnames={hosts:?})"
        )))
    }

    /// Checks that a certificate has an allowed name.
    pub(crate) fn check(&self, certificate: &Certificate<'_>) -> Result<(), String> {
        let Names { flag_prefix, common, hosts } = self;
        let own = common_name(&certificate.subject).unwrap_or_default();
        let is_valid_for = |host: &String| check_host(certificate, host).is_ok();
        let (flag, allowed) = if !common.is_empty() && !common.contains(&own) {
            ("cn", common)
        } else if !hosts.is_empty() && !hosts.iter().any(is_valid_for) {
            ("hostname", hosts)
        } else {
            return Ok(());
        };
        Err(format!(
            "client certificate authentication failed: {} has none of the names {allowed:?}; issue \
             it with one, or add its name to {flag_prefix}-{flag}",
            describe(certificate)
        ))
    }
}

/// Checks that a certificate is valid for a host name or an address (RFC 9525). The common name
/// never counts.
///
/// # Errors
///
/// If no alternative name of the certificate matches `host`.
pub fn check_host(certificate: &Certificate<'_>, host: &str) -> Result<(), CredentialError> {
    let (addresses, names) = hosts(certificate);
    let bare = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
    let is_valid = match bare.parse::<IpAddr>() {
        Ok(address) => addresses.contains(&address.to_canonical()),
        Err(_) => names.iter().any(|pattern| matches(pattern, host)),
    };
    if is_valid {
        return Ok(());
    }
    let listed = addresses.iter().map(IpAddr::to_string).chain(names.into_iter().map(quote));
    let listed = listed.take(SHOWN_NAMES_MAX).collect::<Vec<_>>().join(", ");
    Err(CredentialError(format!(
        "x509: certificate is valid for {}, not {host}; add that to the subjectAltName of {}",
        if listed.is_empty() { "no host" } else { &listed },
        describe(certificate)
    )))
}

/// Whether a DNS name in a certificate stands for a host. `*` stands for the first label. A `host`
/// that is not a valid host name matches only a pattern that is equal but for case.
fn matches(pattern: &str, host: &str) -> bool {
    let relative = host.strip_suffix('.').unwrap_or(host);
    if pattern.eq_ignore_ascii_case(host) {
        return !relative.is_empty();
    }
    if !relative.split('.').all(is_label) {
        return false;
    }
    match (pattern.strip_prefix("*."), relative.split_once('.')) {
        (Some(domain), Some((_, parent))) => domain.eq_ignore_ascii_case(parent),
        _ => pattern.eq_ignore_ascii_case(relative),
    }
}

/// Whether a text is a label of a host name. Like Go, this allows underscores.
fn is_label(label: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    !label.is_empty() && !label.starts_with('-') && label.bytes().all(is_allowed)
}
