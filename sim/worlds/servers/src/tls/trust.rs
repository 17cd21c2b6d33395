//! Configures a TLS client from the files that a user would give to etcdctl.

use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use super::ClientFiles;

/// Reads the certificates in a PEM file, which must have one. Errors name the `flag`.
fn certificates(flag: &str, file: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let wrong = |what: &dyn std::fmt::Display| format!("{flag}: {}: {what}", file.display());
    let all = CertificateDer::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let all = all.map_err(|error| wrong(&error))?;
    if all.is_empty() {
        return Err(wrong(&"the file contains no certificate in PEM format"));
    }
    Ok(all)
}

/// Builds the configuration of a gRPC client. The error is a message that names the invalid file.
pub fn config(files: &ClientFiles) -> Result<ClientConfig, String> {
    let mut roots = RootCertStore::empty();
    // An authority that rustls cannot use is left out, because a bundle of many may well have one.
    // The same goes for unreadable parts of the system's store. If such an authority was needed,
    // the handshake fails with an unknown issuer.
    roots.add_parsable_certificates(match &files.cacert {
        Some(file) => certificates("--cacert", file)?,
        None => rustls_native_certs::load_native_certs().certs,
    });
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    let verifier = AcceptAnyCertificate(provider.signature_verification_algorithms);
    let builder =
        ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions();
    let builder =
        builder.expect("the provider supports the default versions").with_root_certificates(roots);
    let mut config = match &files.identity {
        Some((cert, key)) => {
            let wrong = |what: &dyn std::fmt::Display| format!("--key: {}: {what}", key.display());
            let key = PrivateKeyDer::from_pem_file(key).map_err(|error| wrong(&error))?;
            builder
                .with_client_auth_cert(certificates("--cert", cert)?, key)
                .map_err(|error| wrong(&error))?
        }
        None => builder.with_no_client_auth(),
    };
    if files.insecure_skip_tls_verify {
        config.dangerous().set_certificate_verifier(Arc::new(verifier));
    }
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

/// Accepts any certificate, provided that the server has its key. This implements
/// `--insecure-skip-tls-verify`.
#[derive(Debug)]
pub(super) struct AcceptAnyCertificate(pub WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AcceptAnyCertificate {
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
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
