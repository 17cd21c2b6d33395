//! TLS without sockets, files or clocks: ciphertext and plaintext in and out, and who is at the
//! other end. Key exchanges draw on the system's entropy, so ciphertext does not repeat.
//! Sources: contract-api.md, section 8.1; contract-cluster.md, section 1.2.

mod address;
mod certificate;
mod strength;
#[cfg(test)]
mod tests;

use std::io::{self, ErrorKind, Read, Write};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use detcd::config::flags::Settings;
use detcd::time::Wall;
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::time_provider::TimeProvider;
use rustls::{
    ClientConfig, ClientConnection, Connection, RootCertStore, ServerConfig, ServerConnection,
};
use x509_cert::serial_number::SerialNumber;

pub use self::address::{Lookup, check as check_address};
use self::certificate::{Anybody, Named};
pub use self::certificate::{Names, common_name, revoked_serials};
pub use self::strength::{Strength, lacks_ciphers, provider};
use crate::client::PortRole;
use crate::node::Port;

/// The names of protocols (RFC 7301).
const HTTP: &[u8] = b"http/1.1";
const HTTP2: &[u8] = b"h2";

/// No more is encrypted while so much waits for a socket.
const CIPHERTEXT_MAX: usize = 1 << 18;

/// A chain of certificates, the own one first, and its key.
pub type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// What the certificate of the other end is held to.
#[derive(Debug)]
pub struct Trust {
    /// Who may have signed it.
    pub roots: Arc<RootCertStore>,
    /// Whom it may name.
    pub names: Names,
    /// Revoked certificates. As in etcd, only those of callers are looked up here.
    pub revoked: Vec<SerialNumber>,
}

/// When a session began: certificates must be valid then.
#[derive(Debug)]
struct Began(Wall);

impl TimeProvider for Began {
    fn current_time(&self) -> Option<UnixTime> {
        let nanos = u64::try_from(self.0.unix_nanos()).ok()?;
        Some(UnixTime::since_unix_epoch(Duration::from_nanos(nanos)))
    }
}

/// What is spoken on a port, the best first.
fn protocols(port: Port) -> &'static [&'static [u8]] {
    match port {
        // Who can do both, such as curl, wants pages and not gRPC.
        Port::Clients(PortRole::All | PortRole::Http | PortRole::Metrics) => &[HTTP, HTTP2],
        Port::Clients(PortRole::Grpc) => &[HTTP2],
        Port::Peers => &[HTTP],
    }
}

/// Whether callers of a port must pass `Session::check_address`.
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
    /// The names that a server must have, until it has shown one of them.
    unproven: Option<Names>,
}

impl Session {
    /// The end that is called. Without `trust` it asks for no certificate.
    pub fn accept(
        port: Port,
        (chain, key): Identity,
        trust: Option<Trust>,
        strength: &Strength,
        now: Wall,
    ) -> io::Result<Session> {
        let Strength { versions, provider } = strength;
        let builder = ServerConfig::builder_with_details(provider.clone(), Arc::new(Began(now)))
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

    /// The end that calls a host. Without `trust` it takes whoever answers.
    pub fn connect(
        host: &str,
        own: Option<Identity>,
        trust: Option<Trust>,
        strength: &Strength,
        now: Wall,
    ) -> io::Result<Session> {
        let Strength { versions, provider } = strength;
        let builder = ClientConfig::builder_with_details(provider.clone(), Arc::new(Began(now)))
            .with_protocol_versions(versions)
            .map_err(io::Error::other)?;
        let (roots, unproven) = trust.map(|trust| (trust.roots, trust.names)).unzip();
        let builder = match roots {
            Some(roots) => builder.with_root_certificates(roots),
            None => builder.dangerous().with_custom_certificate_verifier(Arc::new(Anybody)),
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

    /// Whether the other end is not accepted yet: no plaintext passes.
    pub fn is_handshaking(&self) -> bool {
        self.connection.is_handshaking() || self.unproven.is_some()
    }

    /// Takes what was received, however it is cut. An error ends the session; `encrypt` may then
    /// have an alert for the other end.
    pub fn decrypt(&mut self, mut ciphertext: &[u8], plaintext: &mut BytesMut) -> io::Result<()> {
        while !ciphertext.is_empty() {
            if self.connection.read_tls(&mut ciphertext)? == 0 {
                // The other end has said that nothing more comes.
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

    /// Adds what the session itself has to send, and as much plaintext as there is room for;
    /// returns how much that was.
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

    /// Has `encrypt` tell the other end that the plaintext ends here, and was not cut off.
    pub fn close(&mut self) {
        self.connection.send_close_notify();
    }

    /// The certificate of the other end, once that has proven to hold its key.
    fn certificate(&self) -> Option<&CertificateDer<'static>> {
        self.connection.peer_certificates()?.first().filter(|_| !self.connection.is_handshaking())
    }

    /// The common name of the other end, if it has shown a certificate; empty if that has none.
    pub fn common_name(&self) -> Option<String> {
        Some(common_name(self.certificate()?).unwrap_or_default())
    }

    /// After the handshake: whether the caller's certificate fits its address, or what has to be
    /// looked up to know.
    pub fn check_address(&self, address: IpAddr) -> Result<Option<Lookup>, String> {
        self.certificate().map_or(Ok(None), |shown| address::check(shown, address))
    }
}
