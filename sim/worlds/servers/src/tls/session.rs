//! A certificate authority for tests, and the client side of its sessions.
//!
//! Nothing here is secret or random, so that a handshake has the same bytes in every run. The one
//! exception is [`Tls::of_client`], which is for clusters that detsim did not start.

use std::error::Error;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use aws_lc_rs::agreement::{self, PrivateKey, PublicKey, UnparsedPublicKey, X25519};
use aws_lc_rs::signature::Ed25519KeyPair;
use detsim_record::MemberIndex;
use detsim_world::host_address;
use detsim_world::tls::{Connector, Encryption};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, SanType,
};
use rustls::client::Resumption;
use rustls::crypto::{
    ActiveKeyExchange, CryptoProvider, GetRandomFailed, SecureRandom, SharedSecret,
    SupportedKxGroup,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::time_provider::{DefaultTimeProvider, TimeProvider};
use rustls::{ClientConfig, ClientConnection, NamedGroup, PeerMisbehaved, RootCertStore};

use super::trust::AcceptAnyCertificate;
use super::{AUTHORITY, CERTIFICATE, KEY};

/// The shared certificate is valid for the addresses of this many simulated hosts.
const HOSTS: usize = 64;

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// The TLS settings of clients, with the files that members need to accept them.
#[derive(Debug)]
pub struct Tls {
    files: Vec<(&'static str, String)>,
    config: Arc<ClientConfig>,
}

/// A certificate with its private key.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The certificate as PEM.
    pub certificate: String,
    /// The private key as PEM.
    pub key: String,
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

/// The client side of a connection.
#[derive(Debug)]
pub struct Session(Box<ClientConnection>);

/// Cryptography that uses no random numbers.
fn provider() -> Arc<CryptoProvider> {
    let usual = rustls::crypto::aws_lc_rs::default_provider();
    CryptoProvider { secure_random: &Fixed, kx_groups: vec![&Fixed], ..usual }.into()
}

fn subject(organization: &str) -> CertificateParams {
    let mut subject = CertificateParams::default();
    subject.distinguished_name = DistinguishedName::new();
    subject.distinguished_name.push(DnType::OrganizationName, organization);
    subject
}

/// An Ed25519 key, whose signatures need no random numbers (RFC 8032).
pub(super) fn key(seed: &[u8; 32]) -> Result<KeyPair, Box<dyn Error>> {
    Ok(Ed25519KeyPair::from_seed_unchecked(seed)?.to_pkcs8v1()?.as_ref().try_into()?)
}

/// Replaces the client's random numbers and ephemeral keys with constants. Any values would do.
#[derive(Debug)]
struct Fixed;

impl SecureRandom for Fixed {
    fn fill(&self, bytes: &mut [u8]) -> Result<(), GetRandomFailed> {
        bytes.fill(0x5a);
        Ok(())
    }
}

impl SupportedKxGroup for Fixed {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, rustls::Error> {
        let private =
            PrivateKey::from_private_key(&X25519, &[3; 32]).expect("any 32 bytes are a valid key");
        let public = private.compute_public_key().expect("each private key has a public key");
        Ok(Box::new(Exchange { private, public }))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::X25519
    }
}

/// The client's half of a key exchange.
struct Exchange {
    private: PrivateKey,
    public: PublicKey,
}

impl ActiveKeyExchange for Exchange {
    fn complete(self: Box<Self>, theirs: &[u8]) -> Result<SharedSecret, rustls::Error> {
        let theirs = UnparsedPublicKey::new(&X25519, theirs);
        let invalid = PeerMisbehaved::InvalidKeyShare;
        agreement::agree(&self.private, theirs, invalid.into(), |secret| Ok(secret.into()))
    }

    fn pub_key(&self) -> &[u8] {
        self.public.as_ref()
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::X25519
    }
}

impl Tls {
    /// The shared certificate and client configuration, which are generated on first use. All
    /// members and clients use that certificate. It has no common name, so etcd does not
    /// authenticate a user by it.
    pub fn get() -> &'static Tls {
        static TLS: LazyLock<Tls> =
            LazyLock::new(|| Tls::generate().expect("the inputs are valid constants"));
        &TLS
    }

    fn generate() -> Result<Tls, Box<dyn Error>> {
        let mut authority = subject("detsim CA");
        let mut leaf = subject("detsim");
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let addresses = MemberIndex::below(HOSTS).map(host_address).chain([LOOPBACK]);
        leaf.subject_alt_names = addresses.map(SanType::IpAddress).collect();
        leaf.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        // Any two different seeds would do.
        let authority_key = key(&[1; 32])?;
        let leaf_key = key(&[2; 32])?;
        let root = authority.self_signed(&authority_key)?;
        let leaf = leaf.signed_by(&leaf_key, &Issuer::new(authority, authority_key))?;
        let files =
            [(AUTHORITY, root.pem()), (CERTIFICATE, leaf.pem()), (KEY, leaf_key.serialize_pem())];

        let identity = Identity { certificate: leaf.pem(), key: leaf_key.serialize_pem() };
        let client = Client { identity: Some(identity), trusted: root.pem() };
        let config = client.config(Arc::new(DefaultTimeProvider), "h2")?;
        Ok(Tls { files: files.into(), config: Arc::new(config) })
    }

    /// A client configuration with the user's certificates and real random numbers. Its `files` are
    /// empty.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read, or holds no valid certificate or key.
    pub fn of_client(files: &super::ClientFiles) -> Result<Tls, String> {
        Ok(Tls { files: Vec::new(), config: Arc::new(super::trust::config(files)?) })
    }

    /// The name and the content of each file that [`flags`](super::flags) names.
    pub fn files(&self) -> &[(&'static str, String)] {
        &self.files
    }

    /// A session with the loopback address, which has not begun its handshake.
    pub fn session(&self) -> Session {
        self.session_with(&LOOPBACK.to_string())
    }

    /// Like [`Tls::session`], for a server with this name or address.
    pub fn session_with(&self, host: &str) -> Session {
        Session::new(Arc::clone(&self.config), host)
    }
}

impl Connector for Tls {
    /// All members have the same certificate, so the host is ignored. The session uses the real
    /// clock, and offers only HTTP/2: see [`NO_HTTP`](super::NO_HTTP). A configuration from
    /// [`Tls::of_client`] must use [`Tls::session_with`] instead, which verifies the host's name.
    fn connect(&self, _host: &str, _now: Duration, _protocol: &str) -> Box<dyn Encryption> {
        Box::new(self.session())
    }
}

impl Connector for Client {
    /// Panics if a field was not made by [`pem`](super::pem).
    fn connect(&self, host: &str, now: Duration, protocol: &str) -> Box<dyn Encryption> {
        let clock = Arc::new(StoppedClock(now));
        let config = self.config(clock, protocol).expect("these are our own certificates");
        Box::new(Session::new(Arc::new(config), host))
    }
}

impl Client {
    fn config(
        &self,
        clock: Arc<dyn TimeProvider>,
        protocol: &str,
    ) -> Result<ClientConfig, Box<dyn Error>> {
        let mut roots = RootCertStore::empty();
        for authority in CertificateDer::pem_slice_iter(self.trusted.as_bytes()) {
            roots.add(authority?)?;
        }
        let builder = ClientConfig::builder_with_details(provider(), clock);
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
        // Runs may share a configuration, so session tickets would leak from one into the next.
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}

impl Session {
    /// Creates a session with `host`. A malformed name is replaced by `0.0.0.0`, so that verifying
    /// the certificate fails.
    pub(super) fn new(config: Arc<ClientConfig>, host: &str) -> Session {
        let name = ServerName::try_from(host.to_owned());
        let name = name.unwrap_or_else(|_| IpAddr::V4(Ipv4Addr::UNSPECIFIED).into());
        let mut session = ClientConnection::new(config, name).expect("the configuration is valid");
        session.set_buffer_limit(None);
        Session(Box::new(session))
    }
}

impl Encryption for Session {
    fn alert(&mut self) -> Vec<u8> {
        let mut records = Vec::new();
        while self.0.wants_write() && self.0.write_tls(&mut records).is_ok() {}
        records
    }

    fn encrypt(&mut self, plain: &[u8], records: &mut Vec<u8>) -> io::Result<()> {
        self.0.writer().write_all(plain)?;
        while self.0.wants_write() {
            self.0.write_tls(records)?;
        }
        Ok(())
    }

    fn decrypt(&mut self, mut records: &[u8], plain: &mut Vec<u8>) -> io::Result<()> {
        while !records.is_empty() {
            self.0.read_tls(&mut records)?;
            self.0.process_new_packets().map_err(io::Error::other)?;
            match self.0.reader().read_to_end(plain) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
                // The reader ends only if the server has closed the session.
                Ok(_) => return Err(ErrorKind::UnexpectedEof.into()),
            }
        }
        Ok(())
    }
}
