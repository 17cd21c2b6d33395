//! Public keys and signatures: the algorithms that Go's `crypto/x509` knows, verified by AWS-LC.
//! Its C interface is used because `aws-lc-rs` exposes neither P-224 nor RSA above 8,192 bits, and
//! etcd accepts CAs with such keys.
#![allow(unsafe_code, reason = "AWS-LC has a C interface")]

use std::ptr::null_mut;

use aws_lc_sys as sys;
use rustls::SignatureScheme;
use x509_parser::asn1_rs::{Any, Oid, Tag, oid};
use x509_parser::oid_registry as oids;
use x509_parser::prelude::{AlgorithmIdentifier, SubjectPublicKeyInfo};
use x509_parser::public_key::{PublicKey, RSAPublicKey};
use x509_parser::signature_algorithm::RsaSsaPssParams;

/// Shorter RSA keys are rejected, although etcd accepts them from 1,024 bits.
pub const RSA_BITS_MIN: usize = 2048;

/// The longest RSA key that may be presented, as in Go. A trusted CA's may be longer.
pub const RSA_BITS_MAX: usize = 8192;

/// Describes a signature algorithm that is not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct UnsupportedAlgorithm(&'static str);

/// The type of a public key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyType {
    /// RSA, with the length of the modulus in bits.
    Rsa(usize),
    /// ECDSA on P-224, P-256, P-384 or P-521.
    Ecdsa,
    /// Ed25519.
    Ed25519,
    /// Any other type. A certificate may have such a key, but nothing that it signs is accepted.
    Unsupported,
}

impl KeyType {
    /// Classifies a public key. Fails for the keys that Go cannot parse.
    pub(crate) fn of(key: &SubjectPublicKeyInfo<'_>) -> Result<KeyType, &'static str> {
        let AlgorithmIdentifier { algorithm, parameters } = &key.algorithm;
        let bytes = &*key.subject_public_key.data;
        if *algorithm == oids::OID_PKCS1_RSAENCRYPTION {
            // The parameters of an RSA key must be NULL.
            let has_null = parameters.as_ref().is_some_and(|value| value.tag() == Tag::Null);
            match key.parsed() {
                Ok(PublicKey::RSA(key)) if has_null => Ok(KeyType::of_rsa(&key)),
                _ => Err("invalid RSA public key"),
            }
        } else if *algorithm == oids::OID_KEY_TYPE_EC_PUBLIC_KEY {
            // Each curve has its OID and its bytes per coordinate. The first one is P-224.
            let curves = [
                (oid!(1.3.132.0.33), 28),
                (oids::OID_EC_P256, 32),
                (oids::OID_NIST_EC_P384, 48),
                (oids::OID_NIST_EC_P521, 66),
            ];
            let named = parameters.as_ref().and_then(|value| value.as_oid().ok());
            let curve = curves.iter().find(|(curve, _)| Some(curve) == named.as_ref());
            let (_, size) = curve.ok_or("unsupported elliptic curve, or one that is not named")?;
            // An uncompressed point is the byte 4 and two coordinates.
            let is_uncompressed = bytes.len() == 1 + 2 * size && bytes[0] == 4;
            is_uncompressed.then_some(KeyType::Ecdsa).ok_or("compressed or invalid ECDSA key")
        } else if *algorithm == oids::OID_SIG_ED25519 {
            let is_valid = parameters.is_none() && bytes.len() == 32;
            is_valid.then_some(KeyType::Ed25519).ok_or("invalid Ed25519 public key")
        } else {
            Ok(KeyType::Unsupported)
        }
    }

    pub(crate) fn of_rsa(key: &RSAPublicKey<'_>) -> KeyType {
        let bits = |number: &[u8]| {
            let first = number.iter().position(|byte| *byte != 0);
            first.map_or(0, |at| 8 * (number.len() - at) - number[at].leading_zeros() as usize)
        };
        // Go accepts only exponents that fit into 31 bits.
        if bits(key.exponent) < 32 { KeyType::Rsa(bits(key.modulus)) } else { KeyType::Unsupported }
    }
}

/// The hash of a signature algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

/// A signature algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    RsaPkcs1(Hash),
    /// With MGF1 over the same hash, and a salt as long as the hash.
    RsaPss(Hash),
    Ecdsa(Hash),
    Ed25519,
}

/// The schemes for handshake signatures, in order of preference.
pub const SCHEMES: [(SignatureScheme, Algorithm); 10] = [
    (SignatureScheme::ECDSA_NISTP256_SHA256, Algorithm::Ecdsa(Hash::Sha256)),
    (SignatureScheme::ECDSA_NISTP384_SHA384, Algorithm::Ecdsa(Hash::Sha384)),
    (SignatureScheme::ECDSA_NISTP521_SHA512, Algorithm::Ecdsa(Hash::Sha512)),
    (SignatureScheme::ED25519, Algorithm::Ed25519),
    (SignatureScheme::RSA_PSS_SHA256, Algorithm::RsaPss(Hash::Sha256)),
    (SignatureScheme::RSA_PSS_SHA384, Algorithm::RsaPss(Hash::Sha384)),
    (SignatureScheme::RSA_PSS_SHA512, Algorithm::RsaPss(Hash::Sha512)),
    (SignatureScheme::RSA_PKCS1_SHA256, Algorithm::RsaPkcs1(Hash::Sha256)),
    (SignatureScheme::RSA_PKCS1_SHA384, Algorithm::RsaPkcs1(Hash::Sha384)),
    (SignatureScheme::RSA_PKCS1_SHA512, Algorithm::RsaPkcs1(Hash::Sha512)),
];

/// The algorithms without parameters (RFC 4055, RFC 5758), and insecure ones by their names.
const ALGORITHMS: [(Oid<'static>, Result<Algorithm, &str>); 9] = [
    (oids::OID_PKCS1_SHA256WITHRSA, Ok(Algorithm::RsaPkcs1(Hash::Sha256))),
    (oids::OID_PKCS1_SHA384WITHRSA, Ok(Algorithm::RsaPkcs1(Hash::Sha384))),
    (oids::OID_PKCS1_SHA512WITHRSA, Ok(Algorithm::RsaPkcs1(Hash::Sha512))),
    (oids::OID_SIG_ECDSA_WITH_SHA256, Ok(Algorithm::Ecdsa(Hash::Sha256))),
    (oids::OID_SIG_ECDSA_WITH_SHA384, Ok(Algorithm::Ecdsa(Hash::Sha384))),
    (oids::OID_SIG_ECDSA_WITH_SHA512, Ok(Algorithm::Ecdsa(Hash::Sha512))),
    (oids::OID_PKCS1_MD5WITHRSAENC, Err("the insecure algorithm MD5-RSA")),
    (oids::OID_PKCS1_SHA1WITHRSA, Err("the insecure algorithm SHA1-RSA")),
    (oid!(1.2.840.10045.4.1), Err("the insecure algorithm ECDSA-SHA1")),
];

impl Algorithm {
    /// The algorithm of a certificate's signature.
    ///
    /// # Errors
    ///
    /// If the algorithm, or its parameters, are not accepted.
    pub fn of(identifier: &AlgorithmIdentifier<'_>) -> Result<Algorithm, UnsupportedAlgorithm> {
        let AlgorithmIdentifier { algorithm, parameters } = identifier;
        if *algorithm == oids::OID_PKCS1_RSASSAPSS {
            let hash = parameters.as_ref().and_then(pss_hash);
            hash.map(Algorithm::RsaPss)
                .ok_or(UnsupportedAlgorithm("RSA-PSS with an unsupported hash or salt length"))
        } else if *algorithm == oids::OID_SIG_ED25519 && parameters.is_none() {
            Ok(Algorithm::Ed25519)
        } else {
            let known = ALGORITHMS.into_iter().find(|(known, _)| known == algorithm);
            let (_, known) = known.ok_or(UnsupportedAlgorithm("an unsupported algorithm"))?;
            known.map_err(UnsupportedAlgorithm)
        }
    }

    /// Whether TLS 1.3 lets `key` sign a handshake this way (RFC 8446, section 4.2.3): not with
    /// PKCS #1 padding, and each curve with one hash. P-224 has none.
    pub fn suits_tls_13(self, key: &SubjectPublicKeyInfo<'_>) -> bool {
        // The size of a point, which is one byte and two coordinates, identifies its curve.
        let coordinate_bytes = key.subject_public_key.data.len() / 2;
        match self {
            Algorithm::RsaPkcs1(_) => false,
            Algorithm::RsaPss(_) | Algorithm::Ed25519 => true,
            Algorithm::Ecdsa(hash) => matches!(
                (hash, coordinate_bytes),
                (Hash::Sha256, 32) | (Hash::Sha384, 48) | (Hash::Sha512, 66)
            ),
        }
    }

    /// Whether `signature` over `message` was made with `key`. A key of another type than the
    /// algorithm's, and any failure within AWS-LC, count as an invalid signature.
    pub fn verifies(
        self,
        key: &SubjectPublicKeyInfo<'_>,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        let hash = match (self, KeyType::of(key)) {
            (Algorithm::RsaPkcs1(hash) | Algorithm::RsaPss(hash), Ok(KeyType::Rsa(_)))
            | (Algorithm::Ecdsa(hash), Ok(KeyType::Ecdsa)) => Some(hash),
            (Algorithm::Ed25519, Ok(KeyType::Ed25519)) => None,
            _ => return false,
        };
        // SAFETY: each pointer comes with the length of a slice that outlives the block. The key
        // and the context are checked for null before their use and freed once, after it; both
        // `free` functions accept null. `options` belongs to the context.
        unsafe {
            let digest = hash.map_or(std::ptr::null(), |hash| match hash {
                Hash::Sha256 => sys::EVP_sha256(),
                Hash::Sha384 => sys::EVP_sha384(),
                Hash::Sha512 => sys::EVP_sha512(),
            });
            let mut encoded = sys::CBS { data: key.raw.as_ptr(), len: key.raw.len() };
            let key = sys::EVP_parse_public_key(&mut encoded);
            let context = sys::EVP_MD_CTX_new();
            let mut options = null_mut();
            // Each call returns 1 on success, and runs only if all before it have succeeded.
            let is_valid = !key.is_null()
                && !context.is_null()
                && sys::EVP_DigestVerifyInit(context, &mut options, digest, null_mut(), key) == 1
                && (!matches!(self, Algorithm::RsaPss(_))
                    || sys::EVP_PKEY_CTX_set_rsa_padding(options, sys::RSA_PKCS1_PSS_PADDING) == 1
                        && sys::EVP_PKEY_CTX_set_rsa_pss_saltlen(
                            options,
                            sys::RSA_PSS_SALTLEN_DIGEST,
                        ) == 1)
                && sys::EVP_DigestVerify(
                    context,
                    signature.as_ptr(),
                    signature.len(),
                    message.as_ptr(),
                    message.len(),
                ) == 1;
            sys::EVP_MD_CTX_free(context);
            sys::EVP_PKEY_free(key);
            sys::ERR_clear_error();
            is_valid
        }
    }
}

/// The hash in RSA-PSS parameters, if they are of the only form that Go accepts: MGF1 over the same
/// hash, a salt as long as the hash, and the default trailer field.
fn pss_hash(parameters: &Any<'_>) -> Option<Hash> {
    let parameters = RsaSsaPssParams::try_from(parameters).ok()?;
    let named = parameters.hash_algorithm_oid();
    let mask = parameters.mask_gen_algorithm().ok()?;
    // Each hash has its OID and its size in bytes.
    let hashes = [
        (oids::OID_NIST_HASH_SHA256, 32, Hash::Sha256),
        (oids::OID_NIST_HASH_SHA384, 48, Hash::Sha384),
        (oids::OID_NIST_HASH_SHA512, 64, Hash::Sha512),
    ];
    let (_, size, hash) = hashes.into_iter().find(|(known, ..)| known == named)?;
    // The OID is id-mgf1.
    let has_usual_mask = mask.mgf == oid!(1.2.840.113549.1.1.8) && mask.hash == *named;
    (has_usual_mask && parameters.salt_length() == size && parameters.trailer_field() == 1)
        .then_some(hash)
}
