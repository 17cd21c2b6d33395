//! Checks a client's address against the subject alternative names of its certificate.

use std::net::IpAddr;

use crate::certificate::{self, hosts};
use crate::error::CredentialError;
use crate::names::check_host;

/// A pending DNS check of whether an address belongs to one of these names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lookup {
    address: IpAddr,
    names: Vec<String>,
}

/// Checks an address against a certificate in DER. Returns the DNS lookup still needed, if any. As
/// in etcd, a certificate with neither addresses nor DNS names is valid for every address.
///
/// # Errors
///
/// If the certificate is malformed, or lists only addresses and not the caller's.
pub fn check(der: &[u8], address: IpAddr) -> Result<Option<Lookup>, CredentialError> {
    let address = address.to_canonical();
    let certificate = certificate::parse(der)?;
    let (addresses, names) = hosts(&certificate);
    if addresses.contains(&address) || (addresses.is_empty() && names.is_empty()) {
        Ok(None)
    } else if names.is_empty() {
        // This fails, with an error that lists the certificate's addresses.
        check_host(&certificate, &address.to_string()).map(|()| None)
    } else {
        Ok(Some(Lookup { address, names: names.into_iter().map(str::to_owned).collect() }))
    }
}

impl Lookup {
    /// Completes the check with a resolver. Wildcards can match only the reverse lookup.
    ///
    /// # Errors
    ///
    /// If no DNS name of the certificate leads to the caller's address, or back from it.
    pub fn decide(
        &self,
        reverse: impl FnOnce(IpAddr) -> Option<String>,
        forward: impl Fn(&str) -> Vec<IpAddr>,
    ) -> Result<(), CredentialError> {
        let Lookup { address, names } = self;
        if let Some(host) = reverse(*address)
            && names.iter().any(|name| covers(name, &host))
        {
            return Ok(());
        }
        if names.iter().any(|name| !name.starts_with('*') && forward(name).contains(address)) {
            return Ok(());
        }
        Err(CredentialError(format!(
            "tls: \"{address}\" does not match any of DNSNames {names:?}; make one of them resolve \
             to that address, or add it to the certificate's subjectAltName"
        )))
    }
}

/// Whether a certificate name matches a host. As in etcd, `*` matches any number of labels.
fn covers(name: &str, host: &str) -> bool {
    match name.strip_prefix('*') {
        Some(domain) if domain.starts_with('.') => host.ends_with(domain),
        _ => name == host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_matches_subdomains_at_any_depth() {
        let hosts = ["a.etcd.test", "a.b.etcd.test", "etcd.test", "notetcd.test"];
        assert_eq!(hosts.map(|host| covers("*.etcd.test", host)), [true, true, false, false]);
        assert_eq!(hosts.map(|host| covers("etcd.test", host)), [false, false, true, false]);
    }
}
