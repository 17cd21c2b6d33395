//! TLS without sockets, files or clocks: converts between ciphertext and plaintext and identifies
//! the remote end. Key exchanges use system entropy, so ciphertext is not deterministic. Sources:
//! contract-api.md, section 8.1; contract-cluster.md, section 1.2.

mod address;
mod certificate;
mod policy;
#[cfg(test)]
mod tests;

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
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::time_provider::TimeProvider;
use rustls::{
    ClientConfig, ClientConnection, Connection, RootCertStore, ServerConfig, ServerConnection,
};
use x509_cert::serial_number::SerialNumber;

pub use self::address::{Lookup, check as check_address};
use self::certificate::{Named, NoServerVerification};
pub use self::certificate::{Names, common_name, revoked_serials};
pub use self::policy::{CipherPolicy, lacks_ciphers, provider};

/// ALPN protocol ids (RFC 7301).
const HTTP: &[u8] = b"http/1.1";
const HTTP2: &[u8] = b"h2";

/// Encryption pauses while this much ciphertext is buffered.
const CIPHERTEXT_MAX: usize = 1 << 18;

/// A certificate chain, leaf first, and its private key.
pub type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// The requirements on the remote certificate.
#[derive(Debug)]
pub struct Trust {
    /// The trusted CAs.
    pub roots: Arc<RootCertStore>,
    /// The allowed names.
    pub names: Names,
    /// Revoked certificates. As in etcd, only client certificates are checked against them.
    pub revoked: Vec<SerialNumber>,
}

/// The session's start time, at which certificates must be valid.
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

/// Whether connections to a port must pass `Session::check_address`.
pub fn checks_address(flags: &Settings, port: Port) -> bool {
    match port {
        Port::Peers => !flags.is_on(flags.effective_flag("peer-skip-client-san-verification")),
        Port::Clients(offer) => offer == PortRole::Metrics,
    }
}

/// One end of a connection. Sessions share nothing, so none is ever resumed.
#[derive(Debug)]
pub struct Session {
    connection: Connection,
    /// The allowed server names, until the server's certificate has matched one.
    unproven: Option<Names>,
}

impl Session {
    /// Creates a server session. Without `trust`, no client certificate is requested.
    pub fn accept(
        port: Port,
        (chain, key): Identity,
        trust: Option<Trust>,
        policy: &CipherPolicy,
        now: Wall,
    ) -> io::Result<Session> {
        let CipherPolicy { versions, provider } = policy;
        let builder =
            ServerConfig::builder_with_details(provider.clone(), Arc::new(StartTime(now)))
                .with_protocol_versions(versions)
                .map_err(io::Error::other)?;
        let builder = match trust {
            Some(Trust { roots, names, revoked }) => {
                let inner = WebPkiClientVerifier::builder_with_provider(roots, provider.clone());
                let inner = inner.build().map_err(io::Error::other)?;
                builder.with_client_cert_verifier(Arc::new(Named { inner, names, revoked }))
            }
            None => builder.with_no_client_auth(),
        };
        let mut config = builder.with_single_cert(chain, key).map_err(io::Error::other)?;
        config.alpn_protocols = protocols(port).iter().map(|name| name.to_vec()).collect();
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        let connection = ServerConnection::new(Arc::new(config)).map_err(io::Error::other)?;
        Ok(Session { connection: connection.into(), unproven: None })
    }

    /// Creates a client session to `host`. Without `trust`, the server is not verified.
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
        let (roots, unproven) = trust.map(|trust| (trust.roots, trust.names)).unzip();
        let builder = match roots {
            Some(roots) => builder.with_root_certificates(roots),
            None => {
                builder.dangerous().with_custom_certificate_verifier(Arc::new(NoServerVerification))
            }
        };
        let mut config = match own {
            Some((chain, key)) => {
                builder.with_client_auth_cert(chain, key).map_err(io::Error::other)?
            }
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let connection = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;
        Ok(Session { connection: connection.into(), unproven })
    }

    /// Whether the handshake or name check is incomplete. No plaintext passes until both are done.
    pub fn is_handshaking(&self) -> bool {
        self.connection.is_handshaking() || self.unproven.is_some()
    }

    /// Decrypts received bytes, split at any boundary. An error ends the session; `encrypt` may
    /// then have an alert to send.
    pub fn decrypt(&mut self, mut ciphertext: &[u8], plaintext: &mut BytesMut) -> io::Result<()> {
        while !ciphertext.is_empty() {
            if self.connection.read_tls(&mut ciphertext)? == 0 {
                // The remote end has sent close_notify.
                return Err(ErrorKind::ConnectionAborted.into());
            }
            let state = self.connection.process_new_packets().map_err(io::Error::other)?;
            if let (Some(names), Some(shown)) = (&self.unproven, self.certificate()) {
                names.check(shown).map_err(io::Error::other)?;
                self.unproven = None;
            }
            let start = plaintext.len();
            plaintext.resize(start + state.plaintext_bytes_to_read(), 0);
            self.connection.reader().read_exact(&mut plaintext[start..])?;
        }
        Ok(())
    }

    /// Appends pending TLS records and encrypts as much plaintext as fits. Returns the number of
    /// plaintext bytes consumed.
    pub fn encrypt(&mut self, plaintext: &[u8], ciphertext: &mut Vec<u8>) -> io::Result<usize> {
        let mut taken = 0;
        while ciphertext.len() < CIPHERTEXT_MAX {
            if !self.is_handshaking() && taken < plaintext.len() {
                taken += self.connection.writer().write(&plaintext[taken..])?;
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
        self.connection.peer_certificates()?.first().filter(|_| !self.connection.is_handshaking())
    }

    /// The common name of the remote certificate, if one was presented; empty if it has no name.
    pub fn common_name(&self) -> Option<String> {
        Some(common_name(self.certificate()?).unwrap_or_default())
    }

    /// After the handshake, checks the client's certificate against its address. Returns the DNS
    /// lookup still needed, if any.
    pub fn check_address(&self, address: IpAddr) -> Result<Option<Lookup>, String> {
        self.certificate().map_or(Ok(None), |shown| address::check(shown, address))
    }
}
