//! TLS without sockets, files or clocks: converts between ciphertext and plaintext and identifies
//! the remote end. Key exchanges use system entropy, so ciphertext is not deterministic.

mod address;
mod certificate;
mod chain;
mod error;
mod files;
mod names;
mod policy;
mod signature;
#[cfg(test)]
mod tests;
mod verifier;

use std::io::{self, ErrorKind, Read, Write};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use detcd::config::flags::Settings;
use detcd::time::Wall;
use detcd_wire::client::PortRole;
use detcd_wire::node::Port;
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::sign::SingleCertAndKey;
use rustls::time_provider::TimeProvider;
use rustls::{
    AlertDescription, ClientConfig, ClientConnection, Connection, Error, InvalidMessage,
    ServerConfig, ServerConnection,
};

pub use self::address::{Lookup, check as check_address};
pub use self::chain::{Rejection, Roots};
pub use self::error::CredentialError;
pub use self::files::{File, Identity, Revoked, SUPPORTED_KEYS};
pub use self::names::Names;
pub use self::policy::{CipherPolicy, lacks_ciphers, provider};
pub use self::signature::{KeyType, RSA_BITS_MAX, RSA_BITS_MIN};
pub use self::verifier::Trust;
use self::verifier::Verifier;

/// ALPN protocol ids (RFC 7301).
const HTTP: &[u8] = b"http/1.1";
const HTTP2: &[u8] = b"h2";

/// Encryption pauses while this much ciphertext is buffered. A higher value allows larger writes to
/// the socket, and a lower one holds less memory for a remote end that reads slowly.
const CIPHERTEXT_MAX: usize = 1 << 18;

/// The plaintext of one record, a little less than TLS allows. `rustls` copies the plaintext to
/// offset 5 of a new buffer. If this size were a multiple of the page size, source and target would
/// always be five bytes apart within their pages, which makes `memmove` several times slower on AMD
/// processors.
const RECORD_BYTES: usize = (16 << 10) - 192;

/// The first byte that a TLS client sends: the type of a handshake record. No HTTP request begins
/// with it.
pub const FIRST_BYTE: u8 = 22;

/// The session's start time, which stands in for a clock.
#[derive(Debug)]
struct StartTime(Wall);

impl TimeProvider for StartTime {
    fn current_time(&self) -> Option<UnixTime> {
        let nanos = u64::try_from(self.0.unix_nanos()).ok()?;
        Some(UnixTime::since_unix_epoch(Duration::from_nanos(nanos)))
    }
}

/// The ALPN protocols of a port, in order of preference.
fn protocols(port: Port) -> &'static [&'static [u8]] {
    match port {
        // A client that offers both, such as curl, wants plain HTTP and not gRPC.
        Port::Clients(PortRole::All | PortRole::Http | PortRole::Metrics) => &[HTTP, HTTP2],
        Port::Clients(PortRole::Grpc) => &[HTTP2],
        Port::Peers => &[HTTP],
    }
}

/// Whether connections to a port must pass `Session::check_address`. As in etcd, the check applies
/// to the peer ports and the metrics ports, but not to the ordinary client ports.
pub fn checks_address(flags: &Settings, port: Port) -> bool {
    match port {
        Port::Peers => !flags.is_on(flags.effective_flag("peer-skip-client-san-verification")),
        Port::Clients(role) => {
            role == PortRole::Metrics && !flags.is_on("client-skip-client-san-verification")
        }
    }
}

/// One end of a connection. Sessions share nothing, so none is ever resumed.
#[derive(Debug)]
pub struct Session {
    connection: Connection,
    verifier: Arc<Verifier>,
    /// The file of the certificate that this end presents.
    identity_path: Option<String>,
}

impl Session {
    /// Creates a server session. Without `trust`, no client certificate is requested.
    ///
    /// # Errors
    ///
    /// If the policy leaves no cipher suite for its TLS versions.
    pub fn accept(
        port: Port,
        own: Identity,
        trust: Option<Trust>,
        policy: &CipherPolicy,
        now: Wall,
    ) -> io::Result<Session> {
        let CipherPolicy { versions, provider } = policy;
        let builder =
            ServerConfig::builder_with_details(provider.clone(), Arc::new(StartTime(now)))
                .with_protocol_versions(versions)
                .map_err(io::Error::other)?;
        let verifier = Arc::new(Verifier::new(trust, now));
        let mut config = builder
            .with_client_cert_verifier(verifier.clone())
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(own.certified)));
        config.alpn_protocols = protocols(port).iter().map(|name| name.to_vec()).collect();
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        let connection = ServerConnection::new(Arc::new(config)).map_err(io::Error::other)?;
        Ok(Session { connection: connection.into(), verifier, identity_path: Some(own.path) })
    }

    /// Creates a client session to `host`. Without `trust`, the server is not verified.
    ///
    /// # Errors
    ///
    /// If the policy leaves no cipher suite for its TLS versions, or `host` is no valid server
    /// name.
    pub fn connect(
        host: &str,
        own: Option<Identity>,
        trust: Option<Trust>,
        policy: &CipherPolicy,
        now: Wall,
    ) -> io::Result<Session> {
        let CipherPolicy { versions, provider } = policy;
        let builder =
            ClientConfig::builder_with_details(provider.clone(), Arc::new(StartTime(now)))
                .with_protocol_versions(versions)
                .map_err(io::Error::other)?;
        let verifier = Arc::new(Verifier::new(trust, now));
        let builder = builder.dangerous().with_custom_certificate_verifier(verifier.clone());
        let (identity_path, certified) = own.map(|own| (own.path, own.certified)).unzip();
        let mut config = match certified {
            Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let connection = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;
        Ok(Session { connection: connection.into(), verifier, identity_path })
    }

    /// Whether the handshake is incomplete. No plaintext passes until it is done.
    pub fn is_handshaking(&self) -> bool {
        self.connection.is_handshaking()
    }

    /// Decrypts received bytes, split at any boundary.
    ///
    /// # Errors
    ///
    /// If the remote end violates TLS, sends a fatal alert or is rejected. That ends the session;
    /// `encrypt` may then have an alert to send. A close_notify is no error by itself, but further
    /// bytes after it fail with `ConnectionAborted` once they are read.
    pub fn decrypt(&mut self, mut ciphertext: &[u8], plaintext: &mut BytesMut) -> io::Result<()> {
        while !ciphertext.is_empty() {
            if self.connection.read_tls(&mut ciphertext)? == 0 {
                // `rustls` reads nothing more after close_notify.
                return Err(ErrorKind::ConnectionAborted.into());
            }
            let state = self.connection.process_new_packets();
            let state = state.map_err(|error| io::Error::other(self.explain(&error)))?;
            let start = plaintext.len();
            plaintext.resize(start + state.plaintext_bytes_to_read(), 0);
            self.connection.reader().read_exact(&mut plaintext[start..])?;
        }
        Ok(())
    }

    /// Says what went wrong and how to fix it, beginning with Go's words where it has any.
    fn explain(&self, error: &Error) -> String {
        if let Some(rejection) = self.verifier.rejection.get() {
            return rejection.clone();
        }
        match (error, &self.verifier.trust) {
            (Error::NoCertificatesPresented, Some(trust)) => format!(
                "tls: client didn't provide a certificate; give it one from a CA in {}",
                trust.roots.origin()
            ),
            (Error::AlertReceived(alert), _) => {
                let Some(words) = certificate_alert_text(*alert) else {
                    return format!(
                        "remote error: tls: {error}; the remote end's log has the cause"
                    );
                };
                let remedy = match &self.identity_path {
                    Some(path) => format!(
                        "the remote end rejects {path}: make it trust that certificate's CA, and \
                         check the certificate's dates, names and usages"
                    ),
                    None => "the remote end requires a certificate, and none is set".to_owned(),
                };
                format!("remote error: tls: {words}; {remedy}")
            }
            (Error::InvalidMessage(InvalidMessage::InvalidContentType), _)
                if self.is_handshaking() =>
            {
                "tls: first record does not look like a TLS handshake; the remote end speaks plain \
                 text: use the same scheme in the URLs of both ends"
                    .to_owned()
            }
            (Error::PeerIncompatible(what), _) => format!(
                "tls: no protocol version, cipher suite or signature algorithm in common \
                 ({what:?}); compare --tls-min-version, --tls-max-version and --cipher-suites with \
                 what the remote end offers"
            ),
            _ => format!("tls: {error}"),
        }
    }

    /// Appends pending TLS records and encrypts as much plaintext as fits. Returns the number of
    /// plaintext bytes consumed.
    ///
    /// # Errors
    ///
    /// If `rustls` refuses the plaintext or cannot hand over its records.
    pub fn encrypt(&mut self, plaintext: &[u8], ciphertext: &mut Vec<u8>) -> io::Result<usize> {
        let mut taken = 0;
        // Growing step by step would copy the records once more. Their overhead is below 1%.
        let bytes = plaintext.len().min(CIPHERTEXT_MAX + RECORD_BYTES);
        ciphertext.reserve(bytes + bytes / 100);
        while ciphertext.len() < CIPHERTEXT_MAX {
            if !self.is_handshaking() && taken < plaintext.len() {
                let record = &plaintext[taken..plaintext.len().min(taken + RECORD_BYTES)];
                taken += self.connection.writer().write(record)?;
            }
            if !self.wants_write() {
                break;
            }
            self.connection.write_tls(ciphertext)?;
        }
        Ok(taken)
    }

    /// Whether `encrypt` has something to send even without plaintext.
    pub fn wants_write(&self) -> bool {
        self.connection.wants_write()
    }

    /// Queues close_notify for `encrypt`, so that the remote end can rule out truncation.
    pub fn close(&mut self) {
        self.connection.send_close_notify();
    }

    /// The remote certificate, once the handshake has proven possession of its key.
    fn certificate(&self) -> Option<&CertificateDer<'static>> {
        if self.is_handshaking() {
            return None;
        }
        self.connection.peer_certificates()?.first()
    }

    /// The common name of the remote certificate, if one was presented; empty if it has no name.
    pub fn common_name(&self) -> Option<String> {
        // The proof of possession has parsed the certificate before, so this does not fail.
        let leaf = certificate::parse(self.certificate()?).ok()?;
        Some(certificate::common_name(&leaf.subject).unwrap_or_default())
    }

    /// After the handshake, checks the client's certificate against its address. Returns the DNS
    /// lookup still needed, if any. A client without a certificate passes, as does any client
    /// before the handshake is done.
    ///
    /// # Errors
    ///
    /// If the certificate is malformed, or lists only addresses and not the caller's.
    pub fn check_address(&self, address: IpAddr) -> Result<Option<Lookup>, CredentialError> {
        let Some(leaf) = self.certificate() else { return Ok(None) };
        address::check(leaf, address)
    }
}

/// Go's text for an alert by which the remote end rejects a certificate.
fn certificate_alert_text(alert: AlertDescription) -> Option<&'static str> {
    Some(match alert {
        AlertDescription::BadCertificate => "bad certificate",
        AlertDescription::UnsupportedCertificate => "unsupported certificate",
        AlertDescription::CertificateRevoked => "revoked certificate",
        AlertDescription::CertificateExpired => "expired certificate",
        AlertDescription::CertificateUnknown => "unknown certificate",
        AlertDescription::UnknownCA => "unknown certificate authority",
        AlertDescription::CertificateRequired => "certificate required",
        _ => return None,
    })
}
