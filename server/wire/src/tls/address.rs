//! Whether a caller comes from an address that the alternative names of its certificate cover.

use std::net::IpAddr;

use x509_cert::Certificate;
use x509_cert::der::{Decode, Tag};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

/// What only name servers know: whether an address has one of these names.
#[derive(Debug)]
pub struct Lookup {
    address: IpAddr,
    names: Vec<String>,
}

/// What is still to be looked up, or why the caller stays out.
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

/// The addresses and the names of hosts in a certificate.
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
    /// Decides with a resolver's answers. A wildcard can only be held to the reverse lookup.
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

/// Whether a name in a certificate stands for a host. For etcd a star is any number of labels.
fn covers(name: &str, host: &str) -> bool {
    let domain = name.strip_prefix('*').filter(|domain| domain.starts_with('.'));
    domain.map_or(name == host, |domain| host.ends_with(domain))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_covers_what_is_below_its_domain() {
        let hosts = ["a.etcd.test", "a.b.etcd.test", "etcd.test", "notetcd.test"];
        assert_eq!(hosts.map(|host| covers("*.etcd.test", host)), [true, true, false, false]);
        assert_eq!(hosts.map(|host| covers("etcd.test", host)), [false, false, true, false]);
    }
}
