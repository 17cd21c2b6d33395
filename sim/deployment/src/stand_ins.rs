//! What a scenario must know of a member's certificate files, to issue stand-ins for them.

#[derive(Clone, Debug, Default)]
pub struct Certificate {
    pub path: String,
    pub key_path: String,
    pub common_name: String,
    pub names: Vec<String>,
    pub usages: Vec<&'static str>,
    /// The file that it was read from, and the seconds until it expires; `None` if it is assumed.
    pub read: Option<(String, i64)>,
    /// The index of its authority.
    pub issuer: usize,
    /// What is wrong with its file that a stand-in lacks, as the rest of a sentence about it.
    pub flaw: Option<&'static str>,
    pub has_rsa_key: bool,
}

/// A file of trusted authorities, with their indices.
#[derive(Clone, Debug, Default)]
pub struct Trusted {
    pub path: String,
    pub authorities: Vec<usize>,
}

impl Certificate {
    pub fn covers(&self, host: &str) -> bool {
        let wildcard = host.split_once('.').map(|(_, domain)| format!("*.{domain}"));
        self.names
            .iter()
            .any(|name| name.eq_ignore_ascii_case(host) || Some(name) == wildcard.as_ref())
    }
}
