//! The contents of the files that etcd's flags name: certificates, keys and revocation lists. Each
//! error names the file and a remedy.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{
    CertificateDer, CertificateRevocationListDer, PrivateKeyDer, SubjectPublicKeyInfoDer,
};
use rustls::sign::CertifiedKey;
use x509_parser::prelude::{CertificateRevocationList, FromDer, SubjectPublicKeyInfo};
use x509_parser::public_key::RSAPublicKey;

use crate::certificate::{self, Certificate};
use crate::error::CredentialError;
use crate::policy::provider;
use crate::signature::{KeyType, RSA_BITS_MAX, RSA_BITS_MIN};

/// The private keys that can be used, for error messages. The sizes are `RSA_BITS_MIN` and
/// `RSA_BITS_MAX`.
pub const SUPPORTED_KEYS: &str =
    "RSA of 2048 to 8192 bits, ECDSA on P-256, P-384 or P-521, or Ed25519";

/// A file that has been read. It has no `Debug`, because it may hold a private key.
#[derive(Clone, PartialEq, Eq)]
pub struct File {
    /// The file's path, for error messages.
    pub path: String,
    /// The file's contents.
    pub content: Vec<u8>,
}

impl File {
    /// The content, with these PEM labels replaced by one that the parser knows.
    fn relabeled(&self, others: &[&str], label: &str) -> Vec<u8> {
        let text = String::from_utf8_lossy(&self.content).into_owned();
        others.iter().fold(text, |text, other| text.replace(other, label)).into_bytes()
    }

    /// All certificates of a PEM file, including those under OpenSSL's two other labels, which the
    /// parser would skip.
    pub(crate) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, CredentialError> {
        let text = self.relabeled(&["TRUSTED CERTIFICATE", "X509 CERTIFICATE"], "CERTIFICATE");
        CertificateDer::pem_slice_iter(&text).collect::<Result<_, _>>().map_err(|_| {
            CredentialError(format!(
                "{}: a PEM block is cut off or is not base64; write the file again",
                self.path
            ))
        })
    }

    /// The first private key of a PEM file. As in Go, the key's format is detected from its
    /// encoding, and the PEM label is ignored.
    ///
    /// # Errors
    ///
    /// If the file has no private key in a known encoding, or an encrypted one.
    pub fn private_key(&self) -> Result<PrivateKeyDer<'static>, CredentialError> {
        let text = self.relabeled(&["ECDSA PRIVATE KEY", "ED25519 PRIVATE KEY"], "PRIVATE KEY");
        let labeled = PrivateKeyDer::from_pem_slice(&text).ok();
        let key = labeled.and_then(|key| PrivateKeyDer::try_from(key.secret_der().to_vec()).ok());
        key.ok_or_else(|| {
            let why = if String::from_utf8_lossy(&text).contains("ENCRYPTED") {
                "the private key is encrypted; remove its passphrase with `openssl pkey`"
            } else {
                "failed to find a private key in PEM; name a file with a PKCS #1, PKCS #8 or \
                 SEC 1 key"
            };
            CredentialError(format!("{}: {why}", self.path))
        })
    }

    /// The type and the raw bytes of the public key in a PEM file, which may be a certificate.
    ///
    /// # Errors
    ///
    /// If the file has neither a readable public key nor a certificate.
    pub fn public_key(&self) -> Result<(KeyType, Vec<u8>), CredentialError> {
        self.find_public_key().ok_or_else(|| {
            CredentialError(format!(
                "{}: failed to find a public key in PEM; name a file with a public key or a \
                 certificate",
                self.path
            ))
        })
    }

    fn find_public_key(&self) -> Option<(KeyType, Vec<u8>)> {
        let split = |key: &SubjectPublicKeyInfo<'_>| {
            Some((KeyType::of(key).ok()?, key.subject_public_key.data.to_vec()))
        };
        let text = self.relabeled(&["RSA PUBLIC KEY"], "PUBLIC KEY");
        let Ok(der) = SubjectPublicKeyInfoDer::from_pem_slice(&text) else {
            let certificates = self.certificates().ok()?;
            let leaf = certificate::parse(certificates.first()?).ok()?;
            return split(leaf.public_key());
        };
        // A key without a certificate is a SubjectPublicKeyInfo, or an RSA key in PKCS #1.
        if let Ok((_, key)) = SubjectPublicKeyInfo::from_der(&der) {
            return split(&key);
        }
        let (_, key) = RSAPublicKey::from_der(&der).ok()?;
        Some((KeyType::of_rsa(&key), der.to_vec()))
    }
}

/// A certificate chain with its private key.
#[derive(Clone, Debug)]
pub struct Identity {
    pub(crate) path: String,
    pub(crate) certified: Arc<CertifiedKey>,
}

impl Identity {
    /// Reads a chain, leaf first, and the leaf's key. Both may be in the same file.
    ///
    /// # Errors
    ///
    /// If the leaf or the key is missing, malformed or of an unsupported type, or they do not
    /// match.
    pub fn parse(chain: &File, key: &File) -> Result<Identity, CredentialError> {
        let certificates = chain.certificates()?;
        let path = chain.path.clone();
        let leaf = certificates.first().ok_or_else(|| {
            CredentialError(format!(
                "{path}: failed to find a certificate in PEM; convert it with `openssl x509`"
            ))
        })?;
        let leaf = certificate::parse(leaf)
            .map_err(|why| CredentialError(format!("{path}: {why}; issue it again")))?;
        // AWS-LC gathers entropy when it first needs some, which would stall the first handshake.
        provider().secure_random.fill(&mut [0]).expect("AWS-LC aborts if it finds no entropy");
        let Ok(signer) = provider().key_provider.load_private_key(key.private_key()?) else {
            let why = match KeyType::of(leaf.public_key()) {
                Ok(KeyType::Rsa(bits)) if !(RSA_BITS_MIN..=RSA_BITS_MAX).contains(&bits) => {
                    format!("an RSA key of {bits} bits is not supported")
                }
                _ => "the private key is damaged, or of an unsupported type".to_owned(),
            };
            return Err(CredentialError(format!(
                "{}: {why}; issue {path} again with a new key: {SUPPORTED_KEYS}",
                key.path
            )));
        };
        if signer.public_key().is_none_or(|public| *public != *leaf.public_key().raw) {
            return Err(CredentialError(format!(
                "{}: private key does not match public key of the first certificate in {path}; \
                 name that certificate's key, and put its CAs after it",
                key.path
            )));
        }
        Ok(Identity { path, certified: Arc::new(CertifiedKey::new(certificates, signer)) })
    }
}

/// The serial numbers of revoked certificates. As in etcd, issuers are not compared, so an entry
/// also revokes a certificate of another CA that has the same serial number.
#[derive(Clone, Debug, Default)]
pub struct Revoked {
    path: String,
    serials: Arc<BTreeSet<Vec<u8>>>,
}

impl Revoked {
    /// Reads one revocation list in DER or several in PEM. As in etcd, their signatures and dates
    /// are not verified, since the operator configured the file.
    ///
    /// # Errors
    ///
    /// If the file is no revocation list in either encoding.
    pub fn parse(file: &File) -> Result<Revoked, CredentialError> {
        let fail = || {
            CredentialError(format!(
                "{}: not a revocation list; write one in DER or PEM",
                file.path
            ))
        };
        let lists = CertificateRevocationListDer::pem_slice_iter(&file.content);
        let mut lists = lists.collect::<Result<Vec<_>, _>>().map_err(|_| fail())?;
        if lists.is_empty() {
            lists.push(file.content.as_slice().into());
        }
        let mut serials = BTreeSet::new();
        for list in &lists {
            let (_, list) = CertificateRevocationList::from_der(list).map_err(|_| fail())?;
            serials
                .extend(list.iter_revoked_certificates().map(|entry| entry.serial().to_bytes_be()));
        }
        Ok(Revoked { path: file.path.clone(), serials: Arc::new(serials) })
    }

    /// Fails if the certificate is listed.
    pub(crate) fn check(&self, certificate: &Certificate<'_>) -> Result<(), String> {
        if !self.serials.contains(&certificate.serial.to_bytes_be()) {
            return Ok(());
        }
        Err(format!(
            "certificate serial {:x} revoked: {} is listed in {}; issue a new one",
            certificate.serial,
            certificate::describe(certificate),
            self.path
        ))
    }
}
