//! The signatures of JSON web tokens (RFC 7518, section 3; RFC 8037), with keys from files.

use std::sync::Arc;

use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED,
    ECDSA_P384_SHA384_FIXED_SIGNING, ECDSA_P521_SHA512_FIXED, ECDSA_P521_SHA512_FIXED_SIGNING,
    ED25519, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair, ParsedPublicKey,
    RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512,
    RSA_PKCS1_SHA256, RSA_PKCS1_SHA384, RSA_PKCS1_SHA512, RSA_PSS_2048_8192_SHA256,
    RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512, RSA_PSS_SHA256, RSA_PSS_SHA384,
    RSA_PSS_SHA512, RsaEncoding, RsaKeyPair, VerificationAlgorithm,
};
use detcd::config::tokens::{InvalidAuthOptions, Signatures, Signer, TokenKind, parse};
use detcd::report::LogLine;
use detcd_tls::{File, KeyType, RSA_BITS_MAX, RSA_BITS_MIN};

use crate::files;

const MISSING_KEY: &str = "auth: missing key data";
const KEY_MISMATCH: &str = "auth: public and private keys don't match";

/// Why `--auth-token` configures no usable signer.
#[derive(Debug, thiserror::Error)]
pub enum SignerError {
    #[error(transparent)]
    Options(#[from] InvalidAuthOptions),
    /// The keys are unreadable, or do not suit the method or each other.
    #[error("{0}")]
    Keys(String),
}

/// A signing method with its keys.
struct Keys {
    method: String,
    scheme: SignatureScheme,
}

enum SignatureScheme {
    /// A symmetric key for both signing and verifying.
    Shared(hmac::Key),
    Pair {
        private: Option<PrivateKey>,
        public: ParsedPublicKey,
    },
}

enum PrivateKey {
    Rsa(Box<RsaKeyPair>, &'static dyn RsaEncoding),
    Ecdsa(Box<EcdsaKeyPair>),
    Ed25519(Box<Ed25519KeyPair>),
}

/// An asymmetric key type and its signing parameters.
#[derive(Clone, Copy)]
enum Family {
    Rsa(&'static dyn RsaEncoding),
    /// The signing algorithm and the name of its curve.
    Ecdsa(&'static EcdsaSigningAlgorithm, &'static str),
    Ed25519,
}

impl Signatures for Keys {
    fn method(&self) -> &str {
        &self.method
    }

    fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        let private = match &self.scheme {
            SignatureScheme::Shared(key) => {
                return Some(hmac::sign(key, message).as_ref().to_vec());
            }
            SignatureScheme::Pair { private, .. } => private.as_ref()?,
        };
        let entropy = SystemRandom::new();
        match private {
            PrivateKey::Rsa(key, padding) => {
                let mut signature = vec![0; key.public_modulus_len()];
                key.sign(*padding, &entropy, message, &mut signature).ok()?;
                Some(signature)
            }
            PrivateKey::Ecdsa(key) => {
                key.sign(&entropy, message).ok().map(|signature| signature.as_ref().to_vec())
            }
            PrivateKey::Ed25519(key) => Some(key.sign(message).as_ref().to_vec()),
        }
    }

    fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        match &self.scheme {
            SignatureScheme::Shared(key) => hmac::verify(key, message, signature).is_ok(),
            SignatureScheme::Pair { public, .. } => public.verify_sig(message, signature).is_ok(),
        }
    }
}

/// The token signer that `--auth-token` configures, if any. The error matches etcd's final message;
/// details go to `lines` as log lines.
///
/// # Errors
///
/// If the flag is invalid, or its keys are unreadable or do not suit the signing method.
pub fn signer(flag: &str, lines: &mut Vec<LogLine>) -> Result<Option<Signer>, SignerError> {
    let read = |path: &str| files::read(path).map_err(|error| error.to_string());
    let options = match parse(flag, read, lines)? {
        TokenKind::Simple => return Ok(None),
        TokenKind::Disabled => return Ok(Some(Signer::disabled())),
        TokenKind::Signed(options) => options,
    };
    // The path is only for errors. Without the option, the content is empty and causes none.
    let file = |option: &str, content: &[u8]| {
        let path = flag.split(',').find_map(|part| part.strip_prefix(option)).unwrap_or_default();
        File { path: path.to_owned(), content: content.to_vec() }
    };
    let private = file("priv-key=", &options.private_key);
    let public = file("pub-key=", &options.public_key);
    let keys = Keys::new(&options.method, &private, &public).map_err(SignerError::Keys)?;
    Ok(Some(options.signer(Arc::new(keys))))
}

impl Keys {
    /// Parses key files. An empty one means no key.
    fn new(method: &str, private: &File, public: &File) -> Result<Keys, String> {
        let shared = |algorithm| match &*private.content {
            [] => Err(MISSING_KEY.to_owned()),
            secret => Ok(SignatureScheme::Shared(hmac::Key::new(algorithm, secret))),
        };
        let rsa = |padding, verification| pair(Family::Rsa(padding), verification, private, public);
        let ecdsa = |signing, verification, curve| {
            pair(Family::Ecdsa(signing, curve), verification, private, public)
        };
        let scheme = match method {
            "HS256" => shared(hmac::HMAC_SHA256),
            "HS384" => shared(hmac::HMAC_SHA384),
            "HS512" => shared(hmac::HMAC_SHA512),
            "RS256" => rsa(&RSA_PKCS1_SHA256, &RSA_PKCS1_2048_8192_SHA256),
            "RS384" => rsa(&RSA_PKCS1_SHA384, &RSA_PKCS1_2048_8192_SHA384),
            "RS512" => rsa(&RSA_PKCS1_SHA512, &RSA_PKCS1_2048_8192_SHA512),
            "PS256" => rsa(&RSA_PSS_SHA256, &RSA_PSS_2048_8192_SHA256),
            "PS384" => rsa(&RSA_PSS_SHA384, &RSA_PSS_2048_8192_SHA384),
            "PS512" => rsa(&RSA_PSS_SHA512, &RSA_PSS_2048_8192_SHA512),
            "ES256" => ecdsa(&ECDSA_P256_SHA256_FIXED_SIGNING, &ECDSA_P256_SHA256_FIXED, "P-256"),
            "ES384" => ecdsa(&ECDSA_P384_SHA384_FIXED_SIGNING, &ECDSA_P384_SHA384_FIXED, "P-384"),
            "ES512" => ecdsa(&ECDSA_P521_SHA512_FIXED_SIGNING, &ECDSA_P521_SHA512_FIXED, "P-521"),
            "EdDSA" => pair(Family::Ed25519, &ED25519, private, public),
            _ => Err(format!("unknown signing method: {method}")),
        }?;
        Ok(Keys { method: method.to_owned(), scheme })
    }
}

/// Loads a key pair. A public key alone is enough; if both are given, they must match.
fn pair(
    family: Family,
    verification: &'static dyn VerificationAlgorithm,
    private: &File,
    public: &File,
) -> Result<SignatureScheme, String> {
    let signing = if private.content.is_empty() { None } else { Some(family.private(private)?) };
    let given = if public.content.is_empty() { None } else { Some(family.public(public)?) };
    let own = signing.as_ref().map(PrivateKey::public);
    if own.is_some() && given.is_some() && own != given {
        return Err(format!("{KEY_MISMATCH}: {} and {}; omit pub-key", public.path, private.path));
    }
    let parsed = ParsedPublicKey::new(verification, own.or(given).ok_or(MISSING_KEY)?);
    Ok(SignatureScheme::Pair {
        private: signing,
        public: parsed.map_err(|_| family.refusal(public, "public"))?,
    })
}

impl PrivateKey {
    /// The public key, encoded as in certificates.
    fn public(&self) -> Vec<u8> {
        match self {
            PrivateKey::Rsa(key, _) => key.public_key().as_ref().to_vec(),
            PrivateKey::Ecdsa(key) => key.public_key().as_ref().to_vec(),
            PrivateKey::Ed25519(key) => key.public_key().as_ref().to_vec(),
        }
    }
}

impl Family {
    /// The error for a file whose `half` of a key pair does not suit the signing method.
    fn refusal(self, file: &File, half: &str) -> String {
        let (name, expected) = match self {
            Family::Rsa(_) => ("RSA", format!("one of {RSA_BITS_MIN} to {RSA_BITS_MAX} bits")),
            Family::Ecdsa(_, curve) => ("ECDSA", format!("one on the curve {curve}")),
            Family::Ed25519 => ("Ed25519", "one".to_owned()),
        };
        format!(
            "{}: key is not a valid {name} {half} key; generate {expected}, or choose the \
             sign-method that suits this key",
            file.path
        )
    }

    fn private(self, file: &File) -> Result<PrivateKey, String> {
        let key = file.private_key().map_err(|error| error.to_string())?;
        let der = key.secret_der();
        let read = match self {
            Family::Rsa(padding) => RsaKeyPair::from_pkcs8(der)
                .or_else(|_| RsaKeyPair::from_der(der))
                .map(|key| PrivateKey::Rsa(Box::new(key), padding)),
            Family::Ecdsa(signing, _) => EcdsaKeyPair::from_private_key_der(signing, der)
                .map(Box::new)
                .map(PrivateKey::Ecdsa),
            Family::Ed25519 => {
                Ed25519KeyPair::from_pkcs8(der).map(Box::new).map(PrivateKey::Ed25519)
            }
        };
        read.map_err(|_| self.refusal(file, "private"))
    }

    fn public(self, file: &File) -> Result<Vec<u8>, String> {
        match (self, file.public_key().map_err(|error| error.to_string())?) {
            (Family::Rsa(_), (KeyType::Rsa(RSA_BITS_MIN..=RSA_BITS_MAX), key))
            | (Family::Ecdsa(..), (KeyType::Ecdsa, key))
            | (Family::Ed25519, (KeyType::Ed25519, key)) => Ok(key),
            _ => Err(self.refusal(file, "public")),
        }
    }
}

#[cfg(test)]
mod tests;
