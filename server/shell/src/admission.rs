//! Callers over TLS, until they are let in. A member has to call from where its certificate says
//! that it is, so that one which was made for another host is of no use.

use std::net::{IpAddr, SocketAddr};

use detcd::config::flags::Settings;
use detcd::report::{Level, LogLine};
use dns_lookup::{lookup_addr, lookup_host};
use rustls::pki_types::CertificateDer;
use x509_cert::Certificate;
use x509_cert::der::{Decode, Tag};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use crate::self_signed::Side;

/// Somebody who is not let in yet.
#[derive(Debug)]
pub struct Caller {
    side: Side,
    /// None through a file.
    address: Option<SocketAddr>,
    checks_address: bool,
    /// Name servers are being asked.
    pub is_waiting: bool,
}

/// What only name servers know: whether an address has one of these names.
#[derive(Debug)]
pub struct Lookup {
    address: IpAddr,
    names: Vec<String>,
}

impl Caller {
    /// Somebody came from there.
    pub fn new(flags: &Settings, side: Side, address: Option<SocketAddr>) -> Caller {
        let skips = flags.is_on(flags.heir("peer-skip-client-san-verification"));
        Caller { side, address, checks_address: side == Side::Peer && !skips, is_waiting: false }
    }

    /// After a good handshake: what is still to be asked, or why the caller stays out.
    pub fn judge(&self, shown: Option<&CertificateDer<'_>>) -> Result<Option<Lookup>, String> {
        let (true, Some(address), Some(shown)) = (self.checks_address, self.address, shown) else {
            return Ok(None);
        };
        let address = address.ip().to_canonical();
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

    /// What the log says of a caller who stayed out.
    pub fn rejection(&self, why: &str) -> LogLine {
        // Balancers look all day whether the port is open.
        let level = if why == "EOF" { Level::Debug } else { Level::Warn };
        let address = self.address.map(|address| address.to_string()).unwrap_or_default();
        LogLine::new(level, format!("rejected connection on {} endpoint", self.side.name()))
            .with("remote-addr", address)
            .with("error", why)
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
    /// Asks, which may take long. The address's own name is all that a wildcard can be held to.
    pub fn run(&self) -> Result<(), String> {
        let Lookup { address, names } = self;
        let leads_there = |name: &String| {
            !name.starts_with('*')
                && lookup_host(name).into_iter().flatten().any(|found| found == *address)
        };
        let is_listed = |own: String| names.iter().any(|name| covers(name, &own));
        match lookup_addr(address).is_ok_and(is_listed) || names.iter().any(leads_there) {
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
