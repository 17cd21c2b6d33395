//! The checks that etcd defers until it starts, after the flags are verified. Source:
//! contract-cluster.md, sections 1.1 and 1.4.

use std::time::Duration;

use super::Settings;
use crate::AutoCompaction;
use crate::quote::quote;
use crate::url::{is_secure, strip_scheme};
use crate::value::{Value, parse_duration};

/// The names that `--cipher-suites` accepts. The two that end in `POLY1305` are short forms of
/// those that end in `POLY1305_SHA256`.
const SUITES: [&str; 27] = [
    "TLS_AES_128_GCM_SHA256",
    "TLS_AES_256_GCM_SHA384",
    "TLS_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_RSA_WITH_RC4_128_SHA",
];

/// The flags of the certificate and key for outbound calls to peers.
const PEER_OUTBOUND: [&str; 2] = ["peer-client-cert-file", "peer-client-key-file"];

/// For the client side and the peer side: the flag of the serving certificate, and the flags of the
/// certificate and key for outbound calls.
const OWN_CERTIFICATES: [(&str, [&str; 2]); 2] =
    [("cert-file", ["client-cert-file", "client-key-file"]), ("peer-cert-file", PEER_OUTBOUND)];

/// etcd reads a certificate for outbound calls only if the side has a certificate of its own.
pub(super) fn clear_unused_certificates(settings: &mut Settings) {
    for (own, outbound) in OWN_CERTIFICATES {
        if settings.text(own).is_empty() {
            for name in outbound {
                settings.store(name, Value::Text(String::new()));
            }
        }
    }
}

/// Runs the checks that etcd defers until it starts listening, and returns the auto-compaction
/// policy. Parsing the policy is one of those checks, and their order decides which error is shown.
pub(super) fn check_and_parse_compaction(settings: &Settings) -> Result<AutoCompaction, String> {
    for [certificate, key] in [["peer-cert-file", "peer-key-file"], PEER_OUTBOUND] {
        if settings.text(certificate).is_empty() != settings.text(key).is_empty() {
            return Err(format!("--{certificate} and --{key} must both be present or both absent"));
        }
    }
    let suites = settings.list("cipher-suites");
    if let Some(suite) = suites.iter().find(|suite| !SUITES.contains(&suite.as_str())) {
        return Err(format!("unexpected TLS cipher suite {}", quote(suite)));
    }
    // As in etcd, either of the two files is enough to pass the checks below.
    let has_certificate = settings.is_on("auto-tls")
        || !settings.text("cert-file").is_empty()
        || !settings.text("key-file").is_empty();
    let clients = settings.list("listen-client-urls");
    let http = settings.list("listen-client-http-urls");
    for url in clients.iter().chain(http) {
        if is_secure(url) && !has_certificate {
            return Err(format!(
                "TLS key/cert (--cert-file, --key-file) must be provided for client url {url} \
                 with HTTPS scheme"
            ));
        }
    }
    let metrics = settings.list("listen-metrics-urls");
    if !has_certificate && metrics.iter().any(|url| is_secure(url)) {
        return Err("client TLS key/cert (--cert-file, --key-file) must be provided for metrics \
                    secure url"
            .to_owned());
    }
    if let Some(url) =
        http.iter().find(|http| clients.iter().any(|url| strip_scheme(url) == strip_scheme(http)))
    {
        return Err(format!(
            "cannot bind both --listen-client-urls and --listen-client-http-urls on the same \
             url {url}"
        ));
    }
    let compaction = retention(
        settings.text("auto-compaction-mode"),
        settings.text("auto-compaction-retention"),
    )?;
    if settings.get("max-learners").is_some() && settings.int("max-learners") < 0 {
        return Err(crate::TOO_MANY_LEARNERS.to_owned());
    }
    Ok(compaction)
}

/// Parses the retention. An integer means hours or revisions, depending on the mode. Anything else
/// is a duration; revision mode uses its nanoseconds as the number of revisions. An amount that is
/// zero or negative, such as `-1h`, turns compaction off.
fn retention(mode: &str, text: &str) -> Result<AutoCompaction, String> {
    const HOUR: i64 = 3_600_000_000_000;
    let text = if text.is_empty() { "0" } else { text };
    let number: Option<i64> = text.parse().ok().filter(|number| *number >= 0);
    let amount = match (number, mode) {
        // Only 3.5 gets here without a mode.
        (Some(_), "") => 0,
        (Some(revisions), "revision") => revisions,
        // etcd multiplies in a Go `time.Duration`, which wraps above 292 years.
        (Some(hours), _) => hours.wrapping_mul(HOUR),
        (None, _) => parse_duration(text)
            .map_err(|error| format!("error parsing CompactionRetention: {error}"))?,
    };
    Ok(match (amount, mode) {
        (..=0, _) => AutoCompaction::Off,
        (_, "") => {
            return Err("unsupported compaction mode: auto-compaction-mode is not set".into());
        }
        (revisions, "revision") => AutoCompaction::Revisions(revisions),
        (nanos, _) => AutoCompaction::Periodic(Duration::from_nanos(nanos.unsigned_abs())),
    })
}
