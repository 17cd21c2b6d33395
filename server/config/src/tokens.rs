//! `--auth-token`: the kind of token that a member issues, and how it is signed. Source:
//! contract-api.md, section 6.4.

use std::fmt;
use std::sync::Arc;

use super::value::parse_duration;
use crate::report::LogLine;

/// The methods of RFC 7518 and RFC 8037 that etcd knows.
const METHODS: [&str; 13] = [
    "ES256", "ES384", "ES512", "EdDSA", "HS256", "HS384", "HS512", "PS256", "PS384", "PS512",
    "RS256", "RS384", "RS512",
];

/// The lifetime of a signed token without the `ttl` option.
const LIFETIME: &str = "5m";

/// The flag is invalid. As in etcd, only the log says why.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("auth: invalid auth options")]
pub struct InvalidAuthOptions;

/// Creates and verifies signatures. The driver implements this, because it reads the key files and
/// has the entropy that some methods need.
pub trait Signatures: Send + Sync {
    /// The method as a token's header names it, such as `RS256`.
    fn method(&self) -> &str;
    /// Signs a message; `None` if there is only a verification key.
    fn sign(&self, message: &[u8]) -> Option<Vec<u8>>;
    /// Whether the signature is valid for the message.
    fn verify(&self, message: &[u8], signature: &[u8]) -> bool;
}

/// The signing keys and the lifetime of a member's tokens.
#[derive(Clone)]
pub struct Signer {
    /// The signing method and its keys.
    pub signatures: Arc<dyn Signatures>,
    /// How long a token is valid.
    pub lifetime_nanos: i64,
}

impl Signer {
    /// A signer that issues no token and accepts none.
    pub fn disabled() -> Signer {
        Signer { signatures: Arc::new(NoSignatures), lifetime_nanos: 0 }
    }
}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let method = self.signatures.method();
        f.debug_struct("Signer").field("method", &method).finish_non_exhaustive()
    }
}

impl PartialEq for Signer {
    fn eq(&self, other: &Signer) -> bool {
        Arc::ptr_eq(&self.signatures, &other.signatures)
            && self.lifetime_nanos == other.lifetime_nanos
    }
}

/// The signatures of `Signer::disabled`.
struct NoSignatures;

impl Signatures for NoSignatures {
    fn method(&self) -> &str {
        ""
    }

    fn sign(&self, _: &[u8]) -> Option<Vec<u8>> {
        None
    }

    fn verify(&self, _: &[u8], _: &[u8]) -> bool {
        false
    }
}

/// The token type.
#[derive(Clone, PartialEq, Eq)]
#[cfg_attr(test, derive(Debug))]
pub enum TokenKind {
    /// Random strings, replicated through the log.
    Simple,
    /// JSON web tokens.
    Signed(SigningOptions),
    /// None, if the flag is empty. Clients can then authenticate only by certificate.
    Disabled,
}

/// How tokens are to be signed. Only tests have `Debug`, because it prints the signing key.
#[derive(Clone, PartialEq, Eq)]
#[cfg_attr(test, derive(Debug))]
pub struct SigningOptions {
    /// A signing method that etcd supports.
    pub method: String,
    /// The contents of the verification key file; empty if none was given.
    pub public_key: Vec<u8>,
    /// The contents of the signing key file, which may be a shared secret; empty if none was given.
    pub private_key: Vec<u8>,
    lifetime_nanos: i64,
}

impl SigningOptions {
    /// Builds a signer from the loaded keys.
    pub fn signer(&self, signatures: Arc<dyn Signatures>) -> Signer {
        Signer { signatures, lifetime_nanos: self.lifetime_nanos }
    }
}

/// Parses the flag, loading key files with `read`. Details of an error are logged to `lines`.
///
/// # Errors
///
/// If an option is malformed or repeated, the token type is unknown, or the JWT options cannot be
/// loaded.
pub fn parse(
    text: &str,
    read: impl Fn(&str) -> Result<Vec<u8>, String>,
    lines: &mut Vec<LogLine>,
) -> Result<TokenKind, InvalidAuthOptions> {
    let mut parts = text.split(',');
    let kind = parts.next().expect("even an empty text has one part");
    let mut options: Vec<(&str, &str)> = Vec::new();
    for part in parts {
        let line = LogLine::error("invalid token option").with("option", text);
        let Some((name, value)) = part.split_once('=').filter(|(_, value)| !value.contains('='))
        else {
            lines.push(line);
            return Err(InvalidAuthOptions);
        };
        if options.iter().any(|(known, _)| *known == name) {
            lines.push(line.with("duplicate-parameter", name));
            return Err(InvalidAuthOptions);
        }
        options.push((name, value));
    }
    match kind {
        "simple" => {
            lines.push(LogLine::warn("simple token is not cryptographically signed"));
            Ok(TokenKind::Simple)
        }
        "" => Ok(TokenKind::Disabled),
        "jwt" => match signing_options(&options, read, lines) {
            Ok(options) => Ok(TokenKind::Signed(options)),
            Err(error) => {
                lines.push(LogLine::error("problem loading JWT options").with("error", error));
                Err(InvalidAuthOptions)
            }
        },
        other => {
            let line = LogLine::warn("unknown token type");
            lines.push(line.with("type", other).with("error", InvalidAuthOptions));
            Err(InvalidAuthOptions)
        }
    }
}

/// Reads the options of `jwt`, in the order in which etcd reports their errors. An empty option
/// counts as missing.
fn signing_options(
    options: &[(&str, &str)],
    read: impl Fn(&str) -> Result<Vec<u8>, String>,
    lines: &mut Vec<LogLine>,
) -> Result<SigningOptions, String> {
    let option = |name: &str| {
        let found = options.iter().find(|(known, _)| *known == name);
        found.map_or("", |(_, value)| value)
    };
    let lifetime = match option("ttl") {
        "" => LIFETIME,
        given => given,
    };
    let lifetime_nanos = parse_duration(lifetime).map_err(|error| error.to_string())?;
    let key = |name| match option(name) {
        "" => Ok(Vec::new()),
        path => read(path),
    };
    let public_key = key("pub-key")?;
    let private_key = key("priv-key")?;
    let method = option("sign-method");
    if !METHODS.contains(&method) {
        return Err("auth: invalid auth signature method".to_owned());
    }
    let known = ["sign-method", "pub-key", "priv-key", "ttl"];
    let unknown: Vec<String> = options
        .iter()
        .filter(|(name, _)| !known.contains(name))
        .map(|(name, _)| super::quote::quote(name))
        .collect();
    if !unknown.is_empty() {
        let keys = format!("[{}]", unknown.join(","));
        lines.push(LogLine::warn("unknown JWT options").with("keys", keys));
    }
    Ok(SigningOptions { method: method.to_owned(), public_key, private_key, lifetime_nanos })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected messages are those of etcd 3.6 for the same inputs.
    #[test]
    fn the_flag_is_parsed_and_rejected_as_in_etcd() {
        let check = |text: &str, lines: &[&str]| {
            let mut log_lines = Vec::new();
            let file = |path: &str| match path {
                "a.pem" => Ok(b"a key".to_vec()),
                _ => Err(format!("open {path}: no such file or directory")),
            };
            let read = parse(text, file, &mut log_lines);
            let render = |line: &LogLine| {
                let fields = line.fields.iter().map(|(name, value)| format!("; {name} {value}"));
                format!("{}{}", line.message, fields.collect::<String>())
            };
            assert_eq!(log_lines.iter().map(render).collect::<Vec<_>>(), lines, "{text}");
            read
        };
        let unsigned = ["simple token is not cryptographically signed"];
        assert_eq!(check("simple", &unsigned), Ok(TokenKind::Simple));
        assert_eq!(check("simple,a=b", &unsigned), Ok(TokenKind::Simple));
        let signed = |lifetime_nanos| {
            let private_key = b"a key".to_vec();
            let method = "RS256".to_owned();
            let options =
                SigningOptions { method, private_key, public_key: Vec::new(), lifetime_nanos };
            Ok(TokenKind::Signed(options))
        };
        assert_eq!(check("jwt,sign-method=RS256,priv-key=a.pem", &[]), signed(300_000_000_000));
        let unknown = ["unknown JWT options; keys [\"foo\"]"];
        let text = "jwt,sign-method=RS256,priv-key=a.pem,ttl=1s,foo=bar";
        assert_eq!(check(text, &unknown), signed(1_000_000_000));
        for (text, line) in [
            ("jwt,x", "invalid token option; option jwt,x"),
            ("jwt,a=b=c", "invalid token option; option jwt,a=b=c"),
            ("jwt,a=1,a=1", "invalid token option; option jwt,a=1,a=1; duplicate-parameter a"),
            ("jwt", "problem loading JWT options; error auth: invalid auth signature method"),
            (
                "jwt,sign-method=RS256,ttl=5x",
                "problem loading JWT options; error time: unknown unit \"x\" in duration \"5x\"",
            ),
            (
                "jwt,sign-method=RS256,priv-key=b.pem",
                "problem loading JWT options; error open b.pem: no such file or directory",
            ),
            ("foo", "unknown token type; type foo; error auth: invalid auth options"),
        ] {
            assert_eq!(check(text, &[line]), Err(InvalidAuthOptions));
        }
    }
}
