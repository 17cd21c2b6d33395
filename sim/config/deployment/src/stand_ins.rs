//! The properties of a member's certificate files, from which a scenario issues stand-in
//! certificates.

/// One of the two kinds of traffic for which etcd has separate TLS settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The traffic between clients and a member.
    Client,
    /// The traffic between members.
    Peer,
}

impl Side {
    /// This side's form of a TLS flag, such as `peer-cert-file` for `cert-file`.
    pub(crate) fn flag(self, name: &str) -> String {
        match self {
            Side::Client => name.to_owned(),
            Side::Peer => format!("peer-{name}"),
        }
    }
}

/// When a certificate that was read expires.
#[derive(Clone, Debug)]
pub struct Expiry {
    /// The local file that contains the certificate.
    pub file: String,
    /// The seconds until the certificate expires. This is negative if it has expired.
    pub left_s: i64,
}

/// A certificate that a member presents. Its paths are those that the member's flags name.
#[derive(Clone, Debug, Default)]
pub struct Certificate {
    pub path: String,
    pub key_path: String,
    pub common_name: String,
    /// The DNS names and IP addresses among the subject alternative names.
    pub names: Vec<String>,
    /// The extended key usages, as a scenario spells them. An empty list allows every usage. A
    /// certificate that lists only usages other than those of TLS is treated the same way.
    pub usages: Vec<&'static str>,
    /// This is `None` if the certificate was not found, and is assumed.
    pub expiry: Option<Expiry>,
    /// The index of the issuer among the deployment's authorities.
    pub issuer: usize,
    /// A flaw of the real file that the stand-in does not reproduce, as the predicate of a
    /// sentence.
    pub flaw: Option<&'static str>,
    pub has_rsa_key: bool,
}

/// A file of trusted certificate authorities, with their indices among the deployment's
/// authorities.
#[derive(Clone, Debug, Default)]
pub struct Trusted {
    pub path: String,
    /// The list is never empty.
    pub authorities: Vec<usize>,
}

impl Certificate {
    /// Whether the certificate is valid for a host, by an exact name or by a wildcard.
    pub fn covers(&self, host: &str) -> bool {
        let wildcard = host.split_once('.').map(|(_, domain)| format!("*.{domain}"));
        self.names
            .iter()
            .any(|name| name.eq_ignore_ascii_case(host) || Some(name) == wildcard.as_ref())
    }
}
