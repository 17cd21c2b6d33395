//! Checks a client's address against the subject alternative names of its certificate.

use std::net::IpAddr;

use x509_cert::Certificate;
use x509_cert::der::{Decode, Tag};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

/// A pending DNS check of whether an address belongs to one of these names.
#[derive(Debug)]
pub struct Lookup {
    address: IpAddr,
    names: Vec<String>,
}

/// Checks an address. Returns the DNS lookup still needed, if any, or the reason for rejection.
pub fn check(shown: &[u8], address: IpAddr) -> Result<Option<Lookup>, String> {
    let address = address.to_canonical();
    let (addresses, names) = places(shown).map_err(|error| error.to_string())?;
    if addresses.contains(&address) || addresses.is_empty() && names.is_empty() {
        Ok(None)
    } else if names.is_empty() {
        let valid: Vec<String> = addresses.iter().map(IpAddr::to_string).collect();
        Err(format!("x509: certificate is valid for {}, not {address}", valid.join(", ")))
    } else {
        Ok(Some(Lookup { address, names }))
    }
}

/// The IP and DNS subject alternative names of a certificate.
fn places(certificate: &[u8]) -> x509_cert::der::Result<(Vec<IpAddr>, Vec<String>)> {
    let listed = Certificate::from_der(certificate)?.tbs_certificate.get::<SubjectAltName>()?;
    let (mut addresses, mut names) = (Vec::new(), Vec::new());
    for place in listed.into_iter().flat_map(|(_, listed)| listed.0) {
        match place {
            GeneralName::DnsName(name) => names.push(name.to_string()),
            GeneralName::IpAddress(octets) => addresses.push(match *octets.as_bytes() {
                [a, b, c, d] => IpAddr::from([a, b, c, d]),
                ref long => {
                    let long =
                        <[u8; 16]>::try_from(long).map_err(|_| Tag::OctetString.length_error())?;
                    IpAddr::from(long).to_canonical()
                }
            }),
            _ => {}
        }
    }
    Ok((addresses, names))
}

impl Lookup {
    /// Completes the check with a resolver. Wildcards can match only the reverse lookup.
    pub fn decide(
        &self,
        reverse: impl FnOnce(IpAddr) -> Option<String>,
        forward: impl Fn(&str) -> Vec<IpAddr>,
    ) -> Result<(), String> {
        let Lookup { address, names } = self;
        let leads_there = |name: &String| !name.starts_with('*') && forward(name).contains(address);
        let is_listed = |own: String| names.iter().any(|name| covers(name, &own));
        match reverse(*address).is_some_and(is_listed) || names.iter().any(leads_there) {
            true => Ok(()),
            false => Err(format!("tls: \"{address}\" does not match any of DNSNames {names:?}")),
        }
    }
}

/// Whether a certificate name matches a host. As in etcd, `*` matches any number of labels.
fn covers(name: &str, host: &str) -> bool {
    let domain = name.strip_prefix('*').filter(|domain| domain.starts_with('.'));
    domain.map_or(name == host, |domain| host.ends_with(domain))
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
