//! Verifies the remote certificate in a TLS handshake: the certificate must be acceptable, and the
//! remote end must prove that it has the private key.

use std::sync::{Arc, OnceLock};

use detcd::time::Wall;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, ProtocolVersion,
    SignatureScheme,
};

use crate::certificate::{self, describe};
use crate::chain::{Rejection, Roots, Usage};
use crate::files::Revoked;
use crate::names::{Names, check_host};
use crate::signature::SCHEMES;

/// The requirements on the remote certificate.
#[derive(Debug)]
pub struct Trust {
    /// The trusted certificates.
    pub roots: Arc<Roots>,
    /// The allowed names.
    pub names: Names,
    /// Revoked certificates.
    pub revoked: Revoked,
}

impl Trust {
    /// Verifies a chain of DER certificates, leaf first. `host` is the name that was dialed if the
    /// chain is a server's, and `None` if it is a client's.
    ///
    /// # Errors
    ///
    /// If a certificate is malformed or revoked, no valid path leads to a root, or the leaf's names
    /// are not the required ones.
    ///
    /// # Panics
    ///
    /// If the chain is empty.
    pub fn verify(&self, chain: &[&[u8]], host: Option<&str>, now: Wall) -> Result<(), Rejection> {
        let parsed: Result<Vec<_>, _> = chain.iter().map(|der| certificate::parse(der)).collect();
        let presented = parsed.map_err(|why| format!("{why}; issue it again"))?;
        let usage = if host.is_some() { Usage::Server } else { Usage::Client };
        self.roots.verify(&presented, usage, now)?;
        if let Some(host) = host {
            check_host(&presented[0], host)?;
        }
        for certificate in &presented {
            self.revoked
                .check(certificate)
                .map_err(|text| Rejection { alert: CertificateError::Revoked, text })?;
        }
        Ok(self.names.check(&presented[0])?)
    }
}

/// The verifier of one session.
#[derive(Debug)]
pub struct Verifier {
    /// `None` accepts any certificate, such as those that members generate for themselves.
    pub trust: Option<Trust>,
    /// Certificates must be valid at this time.
    now: Wall,
    /// The subjects of the trusted CAs, which a server sends so that a client can choose its
    /// certificate. They are stored here because `rustls` borrows them.
    hints: OnceLock<Vec<DistinguishedName>>,
    /// Why the remote end was rejected. An error of `rustls` has room for the alert only.
    pub rejection: OnceLock<String>,
}

impl Verifier {
    pub fn new(trust: Option<Trust>, now: Wall) -> Verifier {
        Verifier { trust, now, hints: OnceLock::new(), rejection: OnceLock::new() }
    }

    fn reject(&self, Rejection { alert, text }: Rejection) -> Error {
        let origin = match &self.trust {
            Some(trust) => format!(" (trusted certificates: {})", trust.roots.origin()),
            None => String::new(),
        };
        self.rejection.get_or_init(|| format!("tls: failed to verify certificate: {text}{origin}"));
        alert.into()
    }

    fn verify_chain(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        host: Option<&str>,
    ) -> Result<(), Error> {
        let Some(trust) = &self.trust else { return Ok(()) };
        let chain: Vec<&[u8]> = [leaf].into_iter().chain(others).map(AsRef::as_ref).collect();
        trust.verify(&chain, host, self.now).map_err(|rejection| self.reject(rejection))
    }

    fn verify_possession(
        &self,
        version: ProtocolVersion,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let leaf = certificate::parse(leaf).map_err(|why| self.reject(why.into()))?;
        let is_valid = SCHEMES.iter().any(|(scheme, algorithm)| {
            *scheme == signed.scheme
                && (version != ProtocolVersion::TLSv1_3
                    || algorithm.suits_tls_13(leaf.public_key()))
                && algorithm.verifies(leaf.public_key(), message, signed.signature())
        });
        if is_valid {
            return Ok(HandshakeSignatureValid::assertion());
        }
        let text = format!(
            "the handshake is not validly signed with the key of {}; present it with its own \
             key, which in TLS 1.3 cannot be on P-224",
            describe(&leaf)
        );
        Err(self.reject(Rejection { alert: CertificateError::BadSignature, text }))
    }
}

/// The methods that the verifiers of clients and of servers have in common.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.verify_possession(ProtocolVersion::TLSv1_2, message, leaf, signed)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.verify_possession(ProtocolVersion::TLSv1_3, message, leaf, signed)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            SCHEMES.map(|(scheme, _)| scheme).to_vec()
        }
    };
}

impl ClientCertVerifier for Verifier {
    fn offer_client_auth(&self) -> bool {
        self.trust.is_some()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.hints.get_or_init(|| self.trust.iter().flat_map(|trust| trust.roots.hints()).collect())
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify_chain(leaf, others, None).map(|()| ClientCertVerified::assertion())
    }

    handshake_signatures!();
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let host = host.to_str();
        self.verify_chain(leaf, others, Some(&host)).map(|()| ServerCertVerified::assertion())
    }

    handshake_signatures!();
}
