//! Verification of certificate chains, with the verdicts of Go's `crypto/x509`.
//!
//! `x509-validator` builds the paths: it tries every issuer, trusted or presented, and checks the
//! signatures. This module has the conditions that a path must meet. As in Go, a trusted
//! certificate is the last link of a path like any other: its dates, usages and constraints apply,
//! and it may be the leaf itself.

mod name_constraints;
mod policies;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};

use detcd::time::Wall;
use rustls::{CertificateError, DistinguishedName};
use x509_parser::asn1_rs::Oid;
use x509_parser::prelude::{ASN1Time, AlgorithmIdentifier, SubjectPublicKeyInfo, X509Version};
use x509_validator::unverified_chain::UnverifiedCertificateChain;
use x509_validator::{
    CryptoError, PolicyEvaluationResult, PolicyFailureReason, SignatureVerifier, ValidationPolicy,
    Validator,
};

use crate::certificate::{
    self, Certificate, UNDERSTOOD, describe, describe_extension, describe_name, extension,
    is_self_issued, unhandled_extension,
};
use crate::error::CredentialError;
use crate::files::File;
use crate::signature::{Algorithm, KeyType, RSA_BITS_MAX, RSA_BITS_MIN};

/// How many signatures are checked in search of a path, as in Go.
const SIGNATURES_MAX: usize = 100;

/// The trusted certificates.
#[derive(Debug)]
pub struct Roots {
    /// The file that the certificates come from; `None` for the system's.
    path: Option<String>,
    /// Certificates in DER by their subjects.
    by_subject: BTreeMap<Vec<u8>, Vec<Vec<u8>>>,
}

/// The purpose for which the remote end uses its certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    Client,
    Server,
}

/// Why a certificate is not accepted.
#[derive(Debug)]
pub struct Rejection {
    /// Selects the alert that the remote end gets.
    pub alert: CertificateError,
    /// The cause and its remedy.
    pub text: String,
}

impl From<String> for Rejection {
    /// A rejection with the general alert `bad_certificate`, which `rustls` sends for
    /// `BadEncoding`.
    fn from(text: String) -> Rejection {
        Rejection { alert: CertificateError::BadEncoding, text }
    }
}

impl From<CredentialError> for Rejection {
    fn from(error: CredentialError) -> Rejection {
        error.to_string().into()
    }
}

impl Roots {
    /// Reads a PEM file.
    ///
    /// # Errors
    ///
    /// If the PEM or one of the certificates is malformed: as in etcd, that makes the whole file
    /// unusable.
    pub fn parse(file: &File) -> Result<Roots, CredentialError> {
        let mut roots = Roots { path: Some(file.path.clone()), by_subject: BTreeMap::new() };
        for der in file.certificates()? {
            let fail = |why| {
                CredentialError(format!(
                    "{}: {why}; remove it from the file or replace it",
                    file.path
                ))
            };
            roots.add(&der).map_err(fail)?;
        }
        Ok(roots)
    }

    /// Takes the system's root certificates, in DER, and skips malformed ones.
    pub fn of_system(certificates: &[impl AsRef<[u8]>]) -> Roots {
        let mut roots = Roots { path: None, by_subject: BTreeMap::new() };
        for der in certificates {
            // One malformed certificate of the system must not make the others unusable.
            let _ = roots.add(der.as_ref());
        }
        roots
    }

    fn add(&mut self, der: &[u8]) -> Result<(), CredentialError> {
        let subject = certificate::parse(der)?.subject.as_raw().to_vec();
        self.by_subject.entry(subject).or_default().push(der.to_vec());
        Ok(())
    }

    /// Where the trusted certificates come from, for the log.
    pub(crate) fn origin(&self) -> &str {
        self.path.as_deref().unwrap_or("the system's trust store")
    }

    /// The CAs that a server names to its clients. As in Go, the system's CAs are not named.
    pub(crate) fn hints(&self) -> Vec<DistinguishedName> {
        if self.path.is_none() {
            return Vec::new();
        }
        self.by_subject.keys().map(|subject| subject.clone().into()).collect()
    }

    /// Verifies the leaf, which is first in `presented`. The other certificates are possible
    /// intermediates, in any order.
    ///
    /// # Panics
    ///
    /// If `presented` is empty.
    pub(crate) fn verify(
        &self,
        presented: &[Certificate<'_>],
        usage: Usage,
        now: Wall,
    ) -> Result<(), Rejection> {
        let (leaf, intermediates) = presented.split_first().expect("a leaf is presented");
        let reject = |alert, why| Rejection { alert, text: format!("x509: {why}") };
        // `rustls` answers `BadEncoding` with the general alert `bad_certificate`.
        let bad_certificate = |why| reject(CertificateError::BadEncoding, why);
        presented.iter().try_for_each(check_key_length).map_err(bad_certificate)?;
        check_dates(leaf, now).map_err(|why| reject(CertificateError::Expired, why))?;
        check_alone(leaf, now).map_err(bad_certificate)?;

        // Parse only the trusted certificates that could end a path, and search for one.
        let issuers: BTreeSet<_> = presented.iter().map(|link| link.issuer.as_raw()).collect();
        let mut subjects = issuers.clone();
        // The leaf itself may be trusted.
        subjects.insert(leaf.subject.as_raw());
        let roots = self.parse_named(subjects);
        let store = roots.iter().cloned().collect();
        let signatures = SignatureChecker::default();
        let validator =
            Validator::with_policy_and_backend(store, Rules { usage, now }, &signatures);
        let Err(failures) = validator.validate(leaf, &intermediates.iter().cloned().collect())
        else {
            return Ok(());
        };

        // No path is valid. A broken rule is the most specific cause, then an unusable issuer, and
        // then a missing issuer.
        if let Some(failure) = failures.first() {
            return Err(bad_certificate(failure.policy_failure_reason.to_string()));
        }
        for candidate in roots.iter().chain(intermediates) {
            if issuers.contains(candidate.subject.as_raw())
                && let Err(why) = check_alone(candidate, now)
            {
                return Err(reject(CertificateError::UnknownIssuer, why));
            }
        }
        Err(reject(CertificateError::UnknownIssuer, self.explain_missing_path(presented)))
    }

    /// Parses the trusted certificates that have one of these subjects.
    fn parse_named(&self, subjects: BTreeSet<&[u8]>) -> Vec<Certificate<'_>> {
        let named = subjects.into_iter().filter_map(|name| self.by_subject.get(name)).flatten();
        named.map(|der| certificate::parse(der).expect("`add` has parsed it")).collect()
    }

    /// The likeliest reason why no signatures lead from the leaf to a trusted certificate.
    fn explain_missing_path(&self, presented: &[Certificate<'_>]) -> String {
        let issued = || presented.iter().filter(|link| !is_self_issued(link));
        for certificate in issued() {
            if let Err(algorithm) = Algorithm::of(&certificate.signature_algorithm) {
                return format!(
                    "{} is signed with {algorithm}; sign it again with SHA-256, and for RSA-PSS \
                     with a salt as long as the hash",
                    describe(certificate)
                );
            }
        }
        // Chains are usually presented in order, so the last link is the one that lacks an issuer.
        let top = issued().next_back().unwrap_or(&presented[0]);
        let cause = match self.by_subject.get(top.issuer.as_raw()) {
            Some(_) => {
                "the trusted certificate of that name has another key, or the chain is broken"
            }
            None => "no trusted certificate has that name",
        };
        format!(
            "certificate signed by unknown authority: {} names {} as its issuer, but {cause}; add \
             the CA to the trusted ones and restart, or present the missing intermediate \
             certificates with the leaf",
            describe(top),
            describe_name(&top.issuer),
        )
    }
}

/// Checks signatures for the path builder, up to `SIGNATURES_MAX`, which bounds its search.
#[derive(Debug, Default)]
struct SignatureChecker {
    /// How many checks the path builder has asked for.
    attempts: AtomicUsize,
}

impl SignatureVerifier for SignatureChecker {
    fn verify_signature(
        &self,
        algorithm: &AlgorithmIdentifier<'_>,
        key: &SubjectPublicKeyInfo<'_>,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), CryptoError> {
        let earlier_attempts = self.attempts.fetch_add(1, Ordering::Relaxed);
        let is_valid = earlier_attempts < SIGNATURES_MAX
            && Algorithm::of(algorithm).is_ok_and(|known| known.verifies(key, message, signature));
        if is_valid { Ok(()) } else { Err(CryptoError::VerificationFailed) }
    }
}

/// The conditions on a path whose signatures are valid.
struct Rules {
    usage: Usage,
    now: Wall,
}

impl ValidationPolicy for Rules {
    fn verifying_critical_extensions(&self) -> Vec<Oid<'static>> {
        UNDERSTOOD.to_vec()
    }

    fn chain_meets_policy_requirements(
        &self,
        chain: &UnverifiedCertificateChain<'_>,
    ) -> PolicyEvaluationResult {
        self.check(&chain.iter().collect::<Vec<_>>()).map_err(PolicyFailureReason::new)
    }
}

impl Rules {
    /// Checks a path, leaf first.
    fn check(&self, chain: &[&Certificate<'_>]) -> Result<(), String> {
        for (at, certificate) in chain.iter().enumerate() {
            check_alone(certificate, self.now)?;
            if at > 0 {
                check_issuer(chain, at)?;
            }
            check_usage(certificate, self.usage)?;
        }
        name_constraints::check(chain).map_err(|error| error.to_string())?;
        if policies::are_met(chain) {
            return Ok(());
        }
        Err(format!(
            "no certificate policy is valid for the whole chain of {}, as its policy \
             constraints require; issue it with a policy of its CAs",
            describe(chain[0])
        ))
    }
}

/// Refuses an RSA key that is too long, before any signature is checked with it. A key that cannot
/// be read does not get here, because `certificate::parse` refuses it.
fn check_key_length(certificate: &Certificate<'_>) -> Result<(), String> {
    match KeyType::of(certificate.public_key()) {
        Ok(KeyType::Rsa(bits)) if bits > RSA_BITS_MAX => Err(format!(
            "{} has an RSA key of {bits} bits, and at most {RSA_BITS_MAX} may be presented; issue \
             it with a shorter key, or leave it out if it is the trusted CA",
            describe(certificate)
        )),
        _ => Ok(()),
    }
}

fn check_dates(certificate: &Certificate<'_>, now: Wall) -> Result<(), String> {
    let nanos = |time: ASN1Time| time.to_datetime().unix_timestamp_nanos();
    let from = certificate.validity.not_before;
    let until = certificate.validity.not_after;
    if (nanos(from)..=nanos(until)).contains(&now.unix_nanos().into()) {
        return Ok(());
    }
    Err(format!(
        "certificate has expired or is not yet valid: {} is valid from {} until {}; renew it, or \
         correct the clock",
        describe(certificate),
        rfc_3339(from),
        rfc_3339(until)
    ))
}

fn rfc_3339(time: ASN1Time) -> String {
    let time = time.to_datetime();
    let (hour, minute, second) = time.to_hms();
    format!("{}T{hour:02}:{minute:02}:{second:02}Z", time.date())
}

/// The conditions that do not depend on a certificate's position in a path.
fn check_alone(certificate: &Certificate<'_>, now: Wall) -> Result<(), String> {
    check_dates(certificate, now)?;
    let why = match (unhandled_extension(certificate), KeyType::of(certificate.public_key())) {
        (Some(extension), _) => format!(
            "has the unhandled critical {}; issue it without the extension, or do not mark that \
             critical",
            describe_extension(extension)
        ),
        (_, Ok(KeyType::Rsa(bits))) if bits < RSA_BITS_MIN => format!(
            "has an RSA key of {bits} bits, which is too weak; issue it with a key of \
             {RSA_BITS_MIN} bits or more"
        ),
        (_, Ok(KeyType::Unsupported)) => {
            "has a key of an unsupported type; issue it with an RSA, ECDSA or Ed25519 key"
                .to_owned()
        }
        _ => return Ok(()),
    };
    Err(format!("{} {why}", describe(certificate)))
}

/// Checks that the certificate at `at` may sign the one before it.
fn check_issuer(chain: &[&Certificate<'_>], at: usize) -> Result<(), String> {
    let issuer = chain[at];
    // These are the CAs between the issuer and the leaf. Go counts self-issued ones too.
    let intermediates = at - 1;
    let basic = extension!(issuer, BasicConstraints);
    // Before version 3, nothing could mark a CA: being trusted is enough.
    let is_old_root = issuer.version != X509Version::V3 && at == chain.len() - 1;
    // As in Go, a key usage with none of the nine defined bits set restricts nothing.
    let usages = extension!(issuer, KeyUsage).filter(|usages| usages.flags & 0x1ff != 0);
    let limit = basic.and_then(|basic| basic.path_len_constraint);
    let why = if !is_old_root && !basic.is_some_and(|basic| basic.ca) {
        "it is not a CA; use an issuer with basicConstraints=CA:TRUE".to_owned()
    } else if usages.is_some_and(|usages| !usages.key_cert_sign()) {
        "its key usage forbids that; use an issuer with keyUsage=keyCertSign".to_owned()
    } else if let Some(limit) = limit.filter(|limit| intermediates > *limit as usize) {
        format!(
            "its path length constraint allows {limit} intermediate CAs below it, not \
             {intermediates}; use a shorter chain"
        )
    } else {
        return Ok(());
    };
    Err(format!(
        "{} is not authorized to sign {}: {why}",
        describe(issuer),
        describe(chain[at - 1])
    ))
}

/// Extended key usages restrict a certificate and, in a CA, all certificates below it.
fn check_usage(certificate: &Certificate<'_>, usage: Usage) -> Result<(), String> {
    let Some(listed) = extension!(certificate, ExtendedKeyUsage) else { return Ok(()) };
    let (is_listed, name) = match usage {
        Usage::Client => (listed.client_auth, "clientAuth"),
        Usage::Server => (listed.server_auth, "serverAuth"),
    };
    let known = [
        listed.client_auth,
        listed.server_auth,
        listed.code_signing,
        listed.email_protection,
        listed.time_stamping,
        listed.ocsp_signing,
    ];
    // An empty list restricts nothing.
    let is_empty = !known.contains(&true) && listed.other.is_empty();
    if is_listed || listed.any || is_empty {
        return Ok(());
    }
    Err(format!(
        "{} specifies an incompatible key usage; issue it with {name} in its extendedKeyUsage",
        describe(certificate)
    ))
}
