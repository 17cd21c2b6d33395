//! JSON Web Tokens (RFC 7519): a token carries its user and expiry, and is signed. Every member
//! with the same keys accepts it, even after a restart (contract-api.md, section 6.4).
//!
//! Each token carries the auth revision at which it was issued. A client that reads or writes with
//! an outdated revision must authenticate again.
//! Calls that need the root role do not check the revision, as in etcd.
//!
//! Unlike etcd, a member also refuses a user's earlier tokens after a password change, but it keeps
//! that fact only in memory. After a restart, root's earlier tokens can serve for those calls
//! again until they expire.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use serde_json::{Value, json};

use super::{Caller, KEPT_MIN};
use crate::api::ApiError;
use crate::config::tokens::Signer;
use crate::time::Wall;

/// Why a signed token is rejected. The text goes to the log; the client is not told.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The token does not have three parts.
    #[error("token is malformed: token contains an invalid number of segments")]
    Segments,
    /// The first part cannot be decoded.
    #[error("token is malformed: its header is not JSON in base64")]
    Header,
    /// The second part cannot be decoded.
    #[error("token is malformed: its claims are not JSON in base64")]
    Claims,
    /// The header names another algorithm than the configured one.
    #[error("token is unverifiable: error while executing keyfunc: invalid signing method")]
    Method,
    /// Another key signed it, or it was altered.
    #[error("token signature is invalid")]
    Signature,
    /// The claims lack the user or the auth revision.
    #[error("failed to obtain user or revision claims")]
    NoCaller,
    /// `nbf` or `exp` has another type.
    #[error("token has invalid claims: a date is not a number")]
    Date,
    /// `exp` has passed.
    #[error("token has invalid claims: token is expired")]
    Expired,
    /// `nbf` is in the future.
    #[error("token has invalid claims: token is not valid yet")]
    NotYetValid,
}

/// Issues and verifies tokens. Verified tokens are cached, because checking a signature costs more
/// than serving the request. This type has no `Debug`, because that would print the live tokens.
pub struct SignedTokens {
    signer: Signer,
    verified: BTreeMap<Vec<u8>, Claims>,
    /// The cache size that triggers the next sweep of expired tokens.
    sweep_at: usize,
    /// The oldest auth revision that a user's tokens may carry.
    revision_min: BTreeMap<String, u64>,
}

/// A token's claims.
struct Claims {
    caller: Caller,
    /// The claim `nbf`, in seconds since the epoch.
    not_before: Option<i64>,
    /// The claim `exp`, in seconds since the epoch.
    expires: Option<i64>,
}

impl Claims {
    fn check_dates(&self, now: Wall) -> Result<(), TokenError> {
        let now = now.unix_seconds();
        if self.expires.is_some_and(|expires| expires <= now) {
            return Err(TokenError::Expired);
        }
        if self.not_before.is_some_and(|start| start > now) {
            return Err(TokenError::NotYetValid);
        }
        Ok(())
    }
}

impl SignedTokens {
    /// Starts with an empty cache.
    pub fn new(signer: Signer) -> SignedTokens {
        SignedTokens {
            signer,
            verified: BTreeMap::new(),
            sweep_at: KEPT_MIN,
            revision_min: BTreeMap::new(),
        }
    }

    /// Issues a token to an authenticated user.
    ///
    /// # Errors
    ///
    /// `VerifyOnly` if this member has no key to sign with.
    pub fn issue(&self, caller: &Caller, now: Wall) -> Result<String, ApiError> {
        let part = |value: Value| BASE64.encode(value.to_string());
        let header = json!({"alg": self.signer.signatures.method(), "typ": "JWT"});
        let end = now.unix_nanos().saturating_add(self.signer.lifetime_nanos);
        let claims = json!({
            "exp": Wall::from_unix_nanos(end).unix_seconds(),
            "revision": caller.revision,
            "username": caller.user,
        });
        let message = format!("{}.{}", part(header), part(claims));
        let signature = self.signer.signatures.sign(message.as_bytes());
        let signature = signature.ok_or(ApiError::VerifyOnly)?;
        Ok(format!("{message}.{}", BASE64.encode(signature)))
    }

    /// Validates a token presented by a client.
    ///
    /// # Errors
    ///
    /// If the token is malformed, is not signed with the configured method and key, or is not valid
    /// at `now`.
    pub fn verify(&mut self, token: &[u8], now: Wall) -> Result<(), TokenError> {
        if let Some(claims) = self.verified.get(token) {
            let validity = claims.check_dates(now);
            if validity.is_err() {
                self.verified.remove(token);
            }
            return validity;
        }
        let claims = self.signed_claims(token)?;
        claims.check_dates(now)?;
        if self.verified.len() >= self.sweep_at {
            self.verified.retain(|_, claims| claims.check_dates(now).is_ok());
            self.sweep_at = KEPT_MIN.max(self.verified.len() * 2);
        }
        self.verified.insert(token.to_owned(), claims);
        Ok(())
    }

    /// The token's owner.
    ///
    /// # Errors
    ///
    /// If the token was invalid at the last `verify`, or is revoked.
    pub fn caller(&self, token: &[u8]) -> Result<Caller, ApiError> {
        let caller = &self.verified.get(token).ok_or(ApiError::InvalidAuthToken)?.caller;
        if self.revision_min.get(&caller.user).is_some_and(|min| caller.revision < *min) {
            return Err(ApiError::AuthRevisionOld);
        }
        Ok(caller.clone())
    }

    /// Revokes the tokens that a user was issued before this auth revision. The revocation is not
    /// persisted.
    pub fn revoke(&mut self, user: &str, revision: u64) {
        self.revision_min.insert(user.to_owned(), revision);
    }

    /// Decodes a token and verifies its signature, but not its dates.
    fn signed_claims(&self, token: &[u8]) -> Result<Claims, TokenError> {
        let token = str::from_utf8(token).map_err(|_| TokenError::Segments)?;
        let parts: Vec<&str> = token.split('.').collect();
        let [header, claims, signature] = parts[..] else {
            return Err(TokenError::Segments);
        };
        let decode = |part| serde_json::from_slice::<Value>(&BASE64.decode(part).ok()?).ok();
        let header = decode(header).ok_or(TokenError::Header)?;
        let claims = decode(claims).ok_or(TokenError::Claims)?;
        // The configuration determines the algorithm; the client must not choose it.
        if header["alg"] != self.signer.signatures.method() {
            return Err(TokenError::Method);
        }
        let message = &token[..token.len() - signature.len() - 1];
        let signature = BASE64.decode(signature).map_err(|_| TokenError::Signature)?;
        if !self.signer.signatures.verify(message.as_bytes(), &signature) {
            return Err(TokenError::Signature);
        }
        let user = claims["username"].as_str();
        // etcd reads every number of a token as a float, so `7.0` is a revision too.
        let revision = claims["revision"].as_f64();
        let (Some(user), Some(revision)) = (user, revision) else {
            return Err(TokenError::NoCaller);
        };
        let caller = Caller { user: user.to_owned(), revision: revision as u64 };
        Ok(Claims {
            caller,
            not_before: seconds(&claims["nbf"])?,
            expires: seconds(&claims["exp"])?,
        })
    }
}

/// Parses a time claim. A missing or zero claim sets no limit.
fn seconds(date: &Value) -> Result<Option<i64>, TokenError> {
    match date {
        Value::Null => Ok(None),
        Value::Number(date) => Ok(date.as_f64().map(|date| date as i64).filter(|date| *date != 0)),
        _ => Err(TokenError::Date),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Arc;

    use sha2::{Digest, Sha256};

    use super::*;
    use crate::config::tokens::{Signatures, TokenKind, parse};

    /// A shared secret, and whether signing is allowed.
    struct Secret(&'static str, bool);

    impl Signatures for Secret {
        fn method(&self) -> &str {
            "HS256"
        }

        fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
            let signature = Sha256::new().chain_update(self.0).chain_update(message).finalize();
            self.1.then(|| signature.to_vec())
        }

        fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
            Secret(self.0, true).sign(message).as_deref() == Some(signature)
        }
    }

    /// A signer whose tokens are valid for one minute.
    pub fn signer(secret: &'static str, can_sign: bool) -> Signer {
        let options = parse("jwt,sign-method=HS256,ttl=1m", |_| Ok(Vec::new()), &mut Vec::new());
        let Ok(TokenKind::Signed(options)) = options else { panic!("the flag is valid") };
        options.signer(Arc::new(Secret(secret, can_sign)))
    }

    fn tokens(secret: &'static str, can_sign: bool) -> SignedTokens {
        SignedTokens::new(signer(secret, can_sign))
    }

    fn at(second: i64) -> Wall {
        Wall::from_unix_nanos(second * 1_000_000_000)
    }

    fn anna() -> Caller {
        Caller { user: "anna".to_owned(), revision: 7 }
    }

    #[test]
    fn a_token_is_valid_until_expiry_on_any_member_with_the_key() {
        let token = tokens("a", true).issue(&anna(), at(100)).unwrap();
        let token = token.as_bytes();
        for mut other in [tokens("a", true), tokens("a", false)] {
            assert_eq!(other.caller(token).ok(), None, "nobody has brought it");
            assert_eq!(other.verify(token, at(159)), Ok(()));
            assert_eq!(other.caller(token).ok(), Some(anna()));
            let expired = Err(TokenError::Expired);
            assert_eq!(other.verify(token, at(160)), expired, "use does not make it last longer");
            assert_eq!(other.verify(token, at(161)), expired);
            assert_eq!(other.caller(token).ok(), None);
        }
        let mut stranger = tokens("b", true);
        assert_eq!(stranger.verify(token, at(100)), Err(TokenError::Signature));
        assert_eq!(tokens("a", false).issue(&anna(), at(100)), Err(ApiError::VerifyOnly));
    }

    #[test]
    fn external_tokens_need_valid_claims_and_the_configured_algorithm() {
        let mut tokens = tokens("a", true);
        let mut check = |header: &str, claims: &str, expected: Result<(), TokenError>| {
            let message = format!("{}.{}", BASE64.encode(header), BASE64.encode(claims));
            let signature = BASE64.encode(Secret("a", true).sign(message.as_bytes()).unwrap());
            let token = format!("{message}.{signature}");
            assert_eq!(tokens.verify(token.as_bytes(), at(100)), expected, "{header}{claims}");
            tokens.caller(token.as_bytes()).ok()
        };
        let header = r#"{"alg":"HS256"}"#;
        let whole = r#"{"username":"anna","revision":7}"#;
        assert_eq!(check(header, whole, Ok(())), Some(anna()));
        let invalid = TokenError::Method;
        check(r#"{"alg":"none"}"#, whole, Err(invalid));
        check("{}", whole, Err(invalid));
        check(header, r#"{"revision":7}"#, Err(TokenError::NoCaller));
        let early = r#"{"username":"anna","revision":7,"nbf":101}"#;
        check(header, early, Err(TokenError::NotYetValid));
        let odd = r#"{"username":"anna","revision":7,"exp":"101"}"#;
        check(header, odd, Err(TokenError::Date));
        let segments = TokenError::Segments;
        assert_eq!(tokens.verify(b"word.17", at(0)), Err(segments));
        assert_eq!(tokens.verify(b"\xff", at(0)), Err(segments));
    }

    #[test]
    fn expired_tokens_are_evicted() {
        let mut tokens = tokens("a", true);
        for second in 1..3_000 {
            let token = tokens.issue(&anna(), at(second)).unwrap();
            tokens.verify(token.as_bytes(), at(second)).unwrap();
        }
        assert!(tokens.verified.len() <= KEPT_MIN, "{}", tokens.verified.len());
    }
}
