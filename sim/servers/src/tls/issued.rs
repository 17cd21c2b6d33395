//! Creates the certificates that a scenario describes, and the TLS sessions of clients that use
//! them. The same description always yields the same bytes.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use detsim_language::fault::Certificate;
use detsim_world::tls::{Connector, Encryption};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer,
};
use rustls::client::Resumption;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, RootCertStore};
use time::OffsetDateTime;

use super::session::{Session, key, provider};
use super::trust::AcceptAnyCertificate;

/// A certificate with its private key.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The certificate as PEM.
    pub certificate: String,
    /// The private key as PEM.
    pub key: String,
}

/// Returns a certificate and its private key as PEM. `began_s` is the start of the run as a Unix
/// time in seconds, from which the validity is counted.
///
/// # Panics
///
/// Panics if a name is not ASCII, or if the validity is outside the years that X.509 can express.
pub fn pem(certificate: &Certificate, began_s: i64) -> Identity {
    let encode = || -> Result<Identity, Box<dyn Error>> {
        let subject = parameters(certificate, began_s)?;
        let key_pair = key(&certificate.key)?;
        let signed = match &certificate.issuer {
            None => subject.self_signed(&key_pair)?,
            Some(issuer) => subject.signed_by(
                &key_pair,
                &Issuer::new(parameters(issuer, began_s)?, key(&issuer.key)?),
            )?,
        };
        Ok(Identity { certificate: signed.pem(), key: key_pair.serialize_pem() })
    };
    encode().expect("the names and the validity fit into a certificate")
}

fn parameters(
    certificate: &Certificate,
    began_s: i64,
) -> Result<CertificateParams, Box<dyn Error>> {
    let mut parameters = CertificateParams::new(certificate.names.clone())?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::OrganizationName, "detsim");
    if !certificate.common_name.is_empty() {
        parameters.distinguished_name.push(DnType::CommonName, &certificate.common_name);
    }
    let (from_s, until_s) = certificate.valid;
    parameters.not_before = OffsetDateTime::from_unix_timestamp(began_s + from_s)?;
    parameters.not_after = OffsetDateTime::from_unix_timestamp(began_s + until_s)?;
    if certificate.issuer.is_none() {
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    }
    for usage in &certificate.usages {
        parameters.extended_key_usages.push(match usage.as_str() {
            "server" => ExtendedKeyUsagePurpose::ServerAuth,
            // The only other usage is `client`.
            _ => ExtendedKeyUsagePurpose::ClientAuth,
        });
    }
    Ok(parameters)
}

/// The TLS credentials that a scenario has given its clients, as PEM.
#[derive(Clone, Debug, Default)]
pub struct Client {
    /// The certificate that clients present, and its key.
    pub identity: Option<Identity>,
    /// The authorities that clients trust. If this is empty, they accept every certificate.
    pub trusted: String,
}

/// A wall clock that stands still, which is close enough for one handshake.
#[derive(Debug)]
struct StoppedClock(Duration);

impl TimeProvider for StoppedClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(self.0))
    }
}

impl Connector for Client {
    /// Panics if a field was not made by [`pem`].
    fn connect(&self, host: &str, now: Duration, protocol: &str) -> Box<dyn Encryption> {
        let config = self.config(now, protocol).expect("these are our own certificates");
        Box::new(Session::new(Arc::new(config), host))
    }
}

impl Client {
    fn config(&self, now: Duration, protocol: &str) -> Result<ClientConfig, Box<dyn Error>> {
        let mut roots = RootCertStore::empty();
        for authority in CertificateDer::pem_slice_iter(self.trusted.as_bytes()) {
            roots.add(authority?)?;
        }
        let builder = ClientConfig::builder_with_details(provider(), Arc::new(StoppedClock(now)));
        let builder = builder.with_safe_default_protocol_versions()?.with_root_certificates(roots);
        let mut config = match &self.identity {
            Some(Identity { certificate, key }) => builder.with_client_auth_cert(
                vec![CertificateDer::from_pem_slice(certificate.as_bytes())?],
                PrivateKeyDer::from_pem_slice(key.as_bytes())?,
            )?,
            None => builder.with_no_client_auth(),
        };
        if self.trusted.is_empty() {
            let verifier = AcceptAnyCertificate(provider().signature_verification_algorithms);
            config.dangerous().set_certificate_verifier(Arc::new(verifier));
        }
        config.alpn_protocols = vec![protocol.into()];
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}
