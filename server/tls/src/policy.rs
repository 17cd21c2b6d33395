//! Protocol versions and cipher suites.

use std::sync::Arc;

use detcd::config::flags::Settings;
use rustls::SupportedProtocolVersion;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::version::{TLS12, TLS13};

/// The enabled versions and cipher suites, for both inbound and outbound connections.
#[derive(Clone, Debug)]
pub struct CipherPolicy {
    pub(super) versions: Vec<&'static SupportedProtocolVersion>,
    pub(super) provider: Arc<CryptoProvider>,
}

impl CipherPolicy {
    /// Reads `--tls-min-version`, `--tls-max-version` and `--cipher-suites`. As in Go, the cipher
    /// list applies to TLS 1.2 only.
    pub fn of(flags: &Settings) -> CipherPolicy {
        let mut provider = provider();
        let requested = flags.list("cipher-suites");
        if !requested.is_empty() {
            provider.cipher_suites.retain(|suite| {
                let name =
                    suite.suite().as_str().expect("rustls names the suites that it implements");
                // Go also accepts the names of the ChaCha20 suites without their `_SHA256`. Other
                // shortened names do not occur, because a member rejects unknown suites at startup.
                let is_selected = |requested: &String| {
                    name.strip_prefix(requested.as_str())
                        .is_some_and(|end| matches!(end, "" | "_SHA256"))
                };
                suite.tls13().is_some() || requested.iter().any(is_selected)
            });
        }
        // The flags are validated, so each is empty, `TLS1.2` or `TLS1.3`.
        let mut versions = Vec::new();
        if flags.text("tls-min-version") != "TLS1.3" {
            versions.push(&TLS12);
        }
        if flags.text("tls-max-version") != "TLS1.2" {
            versions.push(&TLS13);
        }
        CipherPolicy { versions, provider: Arc::new(provider) }
    }
}

/// Whether TLS 1.2 is enabled but none of the configured cipher suites is supported.
pub fn lacks_ciphers(flags: &Settings) -> bool {
    let CipherPolicy { versions, provider } = CipherPolicy::of(flags);
    versions.contains(&&TLS12) && provider.cipher_suites.iter().all(|suite| suite.tls13().is_some())
}

/// The ciphers and curves of this server.
pub fn provider() -> CryptoProvider {
    aws_lc_rs::default_provider()
}

#[cfg(test)]
mod tests {
    use detcd::config::flags::parse;

    use super::*;

    #[test]
    fn versions_and_ciphers_are_those_of_the_flags() {
        let policy = |flags: &[(&str, &str)]| {
            let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
            let flags: Vec<_> = flags.iter().map(owned).collect();
            CipherPolicy::of(&parse(&flags).expect("good flags").flags)
        };
        let older = |policy: &CipherPolicy| {
            let suites = policy.provider.cipher_suites.iter();
            suites.filter(|suite| suite.tls13().is_none()).count()
        };
        let usual = policy(&[]);
        assert!(usual.versions.len() == 2 && older(&usual) > 2);
        let suites = "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
        let chosen = policy(&[("cipher-suites", suites), ("tls-max-version", "TLS1.2")]);
        assert_eq!((older(&chosen), chosen.versions), (2, vec![&TLS12]));
        assert_eq!(policy(&[("tls-min-version", "TLS1.3")]).versions, [&TLS13]);
    }
}
