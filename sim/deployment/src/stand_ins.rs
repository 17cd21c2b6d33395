//! The properties of a member's certificate files, from which a scenario issues stand-in
//! certificates.

#[derive(Clone, Debug, Default)]
pub struct Certificate {
    pub path: String,
    pub key_path: String,
    pub common_name: String,
    pub names: Vec<String>,
    pub usages: Vec<&'static str>,
    /// The file that the certificate was read from, and the seconds until it expires. This is
    /// `None` if the certificate is assumed.
    pub read: Option<(String, i64)>,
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
