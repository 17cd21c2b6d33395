//! Name constraints (RFC 5280, section 4.2.1.10) as etcd applies them: to subject alternative names
//! only, never to the subject. A domain covers its subdomains in email addresses and URIs too.

use std::net::IpAddr;

use detcd::config::url::Url;
use x509_parser::prelude::{GeneralName, GeneralSubtree};

use crate::certificate::{
    Certificate, address, alternative_names, describe, extension, is_domain, mailbox, quote,
};
use crate::error::CredentialError;

/// A subject alternative name, reduced to what constraints look at.
enum Name<'a> {
    Dns(&'a str),
    Email {
        local: &'a str,
        domain: &'a str,
    },
    /// The host.
    Uri(String),
    Ip(&'a [u8]),
    /// A malformed name, a URI without a domain, or an IPv4-mapped IPv6 address. Any name
    /// constraints reject it.
    Unmatchable,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum List {
    Permitted,
    Excluded,
}

/// Checks the names of each certificate against the constraints of all CAs above it.
///
/// # Errors
///
/// If a name is excluded, is not permitted, or cannot be matched against the constraints.
pub fn check(chain: &[&Certificate<'_>]) -> Result<(), CredentialError> {
    for (at, authority) in chain.iter().enumerate() {
        let Some(constraints) = extension!(authority, NameConstraints) else { continue };
        let permitted = constraints.permitted_subtrees.as_deref().unwrap_or_default();
        let excluded = constraints.excluded_subtrees.as_deref().unwrap_or_default();
        for certificate in &chain[..at] {
            for listed in alternative_names(certificate) {
                let Some((text, name)) = Name::of(listed) else { continue };
                let permits = name.compare(permitted, List::Permitted);
                // Without a permitted subtree of its type, every name is permitted.
                let why = if let Name::Unmatchable = name {
                    "cannot be matched against"
                } else if !permits.is_empty() && !permits.contains(&true) {
                    "is not permitted by"
                } else if name.compare(excluded, List::Excluded).contains(&true) {
                    "is excluded by"
                } else {
                    continue;
                };
                return Err(CredentialError(format!(
                    "the name {} in {} {why} the name constraints of {}; issue it without that \
                     name, or from another CA",
                    quote(&text),
                    describe(certificate),
                    describe(authority)
                )));
            }
        }
    }
    Ok(())
}

impl<'a> Name<'a> {
    /// The text for the log and the reduced form of a name, if its type can be constrained.
    fn of(listed: &GeneralName<'a>) -> Option<(String, Name<'a>)> {
        let (text, name) = match *listed {
            GeneralName::DNSName(text) => (text.into(), is_domain(text).then_some(Name::Dns(text))),
            GeneralName::RFC822Name(text) => {
                (text.into(), mailbox(text).map(|(local, domain)| Name::Email { local, domain }))
            }
            GeneralName::URI(text) => (text.into(), domain_of_uri(text).map(Name::Uri)),
            GeneralName::IPAddress(bytes) => {
                // This skips no name: `certificate::parse` refuses an address of another length.
                let address = address(bytes)?;
                let is_mapped = address.is_ipv4() && bytes.len() > 4;
                (address.to_string(), (!is_mapped).then_some(Name::Ip(bytes)))
            }
            _ => return None,
        };
        Some((text, name.unwrap_or(Name::Unmatchable)))
    }

    /// For each subtree of this name's type, whether it contains the name.
    fn compare(&self, subtrees: &[GeneralSubtree<'_>], list: List) -> Vec<bool> {
        subtrees.iter().filter_map(|subtree| self.is_in(&subtree.base, list)).collect()
    }

    /// Whether the subtree at `base` contains this name; `None` if their types differ.
    fn is_in(&self, base: &GeneralName<'_>, list: List) -> Option<bool> {
        Some(match (self, base) {
            (Name::Dns(name), GeneralName::DNSName(base)) => is_under(name, base, list),
            (Name::Uri(host), GeneralName::URI(base)) => is_under(host, base, list),
            (Name::Email { local, domain }, GeneralName::RFC822Name(base)) => match mailbox(base) {
                Some((base_local, base_domain)) => {
                    base_local == *local && base_domain.eq_ignore_ascii_case(domain)
                }
                None => is_under(domain, base, list),
            },
            (Name::Ip(address), GeneralName::IPAddress(range)) => {
                let (network, mask) = range.split_at(range.len() / 2);
                let mut bytes = address.iter().zip(network).zip(mask);
                address.len() == mask.len() && bytes.all(|((a, b), mask)| (a ^ b) & mask == 0)
            }
            _ => return None,
        })
    }
}

/// The host of a URI, if it is a domain.
fn domain_of_uri(text: &str) -> Option<String> {
    let url = Url::parse(text).ok()?;
    let host = url.host_port().map_or(&*url.host, |(host, _)| host);
    let is_address = url.host.starts_with('[') || host.parse::<IpAddr>().is_ok();
    (!host.is_empty() && !is_address && is_domain(host)).then(|| host.to_owned())
}

/// Whether a name is `base` or a subdomain of it. A `base` with a leading dot matches only
/// subdomains, and an empty one matches every name. On the excluded list, a wildcard also matches
/// if it could stand for `base`: excluding `a.example.com` also excludes `*.example.com`.
fn is_under(name: &str, base: &str, list: List) -> bool {
    let name = name.to_ascii_lowercase();
    let base = base.to_ascii_lowercase();
    let is_boundary = |rest: &str| rest.is_empty() || rest.ends_with('.') || base.starts_with('.');
    let may_stand_for = match (name.split_once('.'), base.split_once('.')) {
        (Some((_, parent)), Some((_, base_parent))) => {
            name.starts_with('*') && parent == base_parent
        }
        _ => false,
    };
    base.is_empty()
        || name.strip_suffix(&base).is_some_and(is_boundary)
        || (list == List::Excluded && may_stand_for)
}
