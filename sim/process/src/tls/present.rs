//! A world's own certificate authority, and the client side of its sessions.

use std::fs;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, SanType,
};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::PrivateKeyDer;
use rustls::{ClientConfig, ClientConnection, RootCertStore};

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const AUTHORITY: &str = "ca.pem";
const CERTIFICATE: &str = "certificate.pem";
const KEY: &str = "key.pem";

/// One certificate for all members and clients. It has no common name, so it logs nobody in.
#[derive(Debug)]
pub struct Tls {
    folder: PathBuf,
    config: Arc<ClientConfig>,
}

/// The client side of a connection.
#[derive(Debug)]
pub struct Session(Box<ClientConnection>);

fn subject(organization: &str) -> CertificateParams {
    let mut subject = CertificateParams::default();
    subject.distinguished_name = DistinguishedName::new();
    subject.distinguished_name.push(DnType::OrganizationName, organization);
    subject
}

impl Tls {
    /// Writes a new authority's certificate, and one that it has signed, into a folder.
    pub(crate) fn generate(folder: &Path) -> io::Result<Tls> {
        let (mut authority, mut leaf) = (subject("detsim CA"), subject("detsim"));
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        leaf.subject_alt_names = vec![SanType::IpAddress(LOOPBACK)];
        leaf.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let (signer, key) = (KeyPair::generate(), KeyPair::generate());
        let (signer, key) = (signer.map_err(io::Error::other)?, key.map_err(io::Error::other)?);
        let root = authority.self_signed(&signer).map_err(io::Error::other)?;
        let leaf =
            leaf.signed_by(&key, &Issuer::new(authority, signer)).map_err(io::Error::other)?;
        fs::create_dir_all(folder)?;
        fs::write(folder.join(AUTHORITY), root.pem())?;
        fs::write(folder.join(CERTIFICATE), leaf.pem())?;
        fs::write(folder.join(KEY), key.serialize_pem())?;

        let mut roots = RootCertStore::empty();
        roots.add(root.der().clone()).map_err(io::Error::other)?;
        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        let config = ClientConfig::builder_with_provider(aws_lc_rs::default_provider().into());
        let config = config.with_safe_default_protocol_versions().map_err(io::Error::other)?;
        let config = config.with_root_certificates(roots);
        let config = config.with_client_auth_cert(vec![leaf.der().clone()], key);
        let mut config = config.map_err(io::Error::other)?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Tls { folder: folder.to_owned(), config: Arc::new(config) })
    }

    /// The flags with which a member requires certificates on both ports.
    pub fn flags(&self) -> Vec<(&'static str, String)> {
        let file = |name| self.folder.join(name).display().to_string();
        vec![
            ("trusted-ca-file", file(AUTHORITY)),
            ("cert-file", file(CERTIFICATE)),
            ("key-file", file(KEY)),
            ("client-cert-auth", "true".to_owned()),
            ("peer-trusted-ca-file", file(AUTHORITY)),
            ("peer-cert-file", file(CERTIFICATE)),
            ("peer-key-file", file(KEY)),
            ("peer-client-cert-auth", "true".to_owned()),
        ]
    }

    /// A session that has not begun its handshake.
    pub fn session(&self) -> Session {
        let session = ClientConnection::new(Arc::clone(&self.config), LOOPBACK.into());
        let mut session = session.expect("the configuration is valid");
        session.set_buffer_limit(None);
        Session(Box::new(session))
    }
}

impl Session {
    /// Appends the records for `plain`, and those of the handshake, to `records`.
    pub(crate) fn encrypt(&mut self, plain: &[u8], records: &mut Vec<u8>) -> io::Result<()> {
        self.0.writer().write_all(plain)?;
        while self.0.wants_write() {
            self.0.write_tls(records)?;
        }
        Ok(())
    }

    /// Appends what `records` carry to `plain`. An alert is an error, and so is `close_notify`.
    pub(crate) fn decrypt(&mut self, mut records: &[u8], plain: &mut Vec<u8>) -> io::Result<()> {
        while !records.is_empty() {
            self.0.read_tls(&mut records)?;
            self.0.process_new_packets().map_err(io::Error::other)?;
            match self.0.reader().read_to_end(plain) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                ended => return ended.and(Err(ErrorKind::UnexpectedEof.into())),
            }
        }
        Ok(())
    }
}
