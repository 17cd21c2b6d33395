//! Certificate identities: their names, and whether the flags allow them (contract-cluster.md,
//! section 1.2).

use std::sync::Arc;

use detcd::config::flags::Settings;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use x509_cert::Certificate;
use x509_cert::crl::CertificateList;
use x509_cert::der::Decode;
use x509_cert::der::asn1::ObjectIdentifier;
use x509_cert::serial_number::SerialNumber;

use super::policy::provider;

/// The attribute `commonName` (RFC 4519, section 2.3).
const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");

/// The subject's common name, which serves as the client's user name. If there are several, the
/// last one counts, as in etcd.
pub fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let certificate = Certificate::from_der(certificate).ok()?;
    let parts = certificate.tbs_certificate.subject.0.iter().flat_map(|part| part.0.iter());
    let name = parts.rev().find(|part| part.oid == COMMON_NAME)?;
    String::from_utf8(name.value.value().to_vec()).ok()
}

/// The revoked serial numbers in one DER or several PEM revocation lists. As in etcd, their
/// signatures are not verified, since the operator configured the file.
pub fn revoked_serials(file: &[u8]) -> Result<Vec<SerialNumber>, String> {
    let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(file).collect();
    let mut lists = lists.map_err(|error| error.to_string())?;
    if lists.is_empty() {
        lists.push(file.to_vec().into());
    }
    let mut serials = Vec::new();
    for list in lists {
        let list = CertificateList::from_der(&list).map_err(|error| error.to_string())?;
        let entries = list.tbs_cert_list.revoked_certificates.into_iter().flatten();
        serials.extend(entries.map(|entry| entry.serial_number));
    }
    Ok(serials)
}

/// The names allowed in the remote certificate. If empty, any name is allowed.
#[derive(Clone, Debug, Default)]
pub struct Names {
    common: Vec<String>,
    hosts: Vec<String>,
}

impl Names {
    /// Reads the `cert-allowed-*` flags with this prefix.
    pub fn of(flags: &Settings, prefix: &str) -> Names {
        let list = |name: &str| match flags.get(&format!("{prefix}cert-allowed-{name}")) {
            Some(_) => flags.list(&format!("{prefix}cert-allowed-{name}")).to_vec(),
            None => Vec::new(),
        };
        Names { common: list("cn"), hosts: list("hostname") }
    }

    /// etcd takes common names or host names, but not both.
    pub fn validate(&self) -> Result<(), String> {
        let Names { common, hosts } = self;
        if common.is_empty() || hosts.is_empty() {
            return Ok(());
        }
        Err(format!(
            "AllowedCNs and AllowedHostnames are mutually exclusive \
             (cns={common:?}, hostnames={hosts:?})"
        ))
    }

    /// Checks that a certificate has an allowed name.
    pub fn check(&self, certificate: &CertificateDer<'_>) -> Result<(), Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        let has = |host: &String| {
            let name = ServerName::try_from(host.as_str());
            name.is_ok_and(|name| verify_server_name(&parsed, &name).is_ok())
        };
        let is_common = || common_name(certificate).is_some_and(|name| self.common.contains(&name));
        let hosts_fit = self.hosts.is_empty() || self.hosts.iter().any(has);
        match hosts_fit && (self.common.is_empty() || is_common()) {
            true => Ok(()),
            false => Err(Error::General("client certificate authentication failed".to_owned())),
        }
    }
}

/// Accepts only client certificates that have an allowed name and are not revoked.
#[derive(Debug)]
pub struct Named {
    /// Verifies the certificate chain.
    pub inner: Arc<dyn ClientCertVerifier>,
    /// The allowed names.
    pub names: Names,
    /// The serial numbers of revoked certificates.
    pub revoked: Vec<SerialNumber>,
}

impl Named {
    fn refuse_revoked(&self, shown: &CertificateDer<'_>) -> Result<(), Error> {
        if self.revoked.is_empty() {
            return Ok(());
        }
        let shown = Certificate::from_der(shown).map_err(|_| CertificateError::BadEncoding)?;
        match self.revoked.contains(&shown.tbs_certificate.serial_number) {
            true => Err(CertificateError::Revoked.into()),
            false => Ok(()),
        }
    }
}

impl ClientCertVerifier for Named {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.inner.verify_client_cert(end_entity, intermediates, now)?;
        intermediates
            .iter()
            .chain([end_entity])
            .try_for_each(|shown| self.refuse_revoked(shown))?;
        self.names.check(end_entity).map(|()| verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

/// Accepts any server. Self-signed member certificates cannot be verified, and neither can
/// signatures on the curve that etcd uses for them (P-521).
#[derive(Debug)]
pub struct NoServerVerification;

impl ServerCertVerifier for NoServerVerification {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = provider().signature_verification_algorithms.supported_schemes();
        schemes.push(SignatureScheme::ECDSA_NISTP521_SHA512);
        schemes
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair};

    use super::*;

    #[test]
    fn of_two_common_names_the_last_counts() {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "first");
        // A second `DnType::CommonName` would replace the first.
        params.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 3]), "last");
        let signed = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        assert_eq!(common_name(signed.der()).as_deref(), Some("last"));
    }
}
