//! Loads the TLS files that etcd's flags name. They are reread for each connection, so rotating
//! them needs no restart (contract-api.md, section 8.1; contract-cluster.md, section 1.2).

use std::fmt::Display;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, LazyLock};

use bytes::{Buf, BytesMut};
use detcd::config::Config;
use detcd::storage::disk::go_error_text;
use detcd_tls::{CipherPolicy, Identity, Names, Session, Trust, revoked_serials};
use detcd_wire::node::Port;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::clock;
use crate::self_signed::{self, Side};

/// The system's root certificates. There are many, so they are loaded only once.
static SYSTEM_ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(roots)
});

/// The TLS configuration of the client side or the peer side.
#[derive(Clone, Debug)]
pub struct Tls {
    certificate: String,
    key: String,
    /// The certificate and key for outbound connections.
    own: (String, String),
    trusted: String,
    /// Servers are not verified, typically because members generate their own certificates.
    skips_verification: bool,
    /// Inbound connections must present a certificate.
    asks_callers: bool,
    /// The names allowed in remote certificates.
    names: Names,
    /// The path of the certificate revocation list; empty for none.
    revoked: String,
    policy: CipherPolicy,
}

impl Tls {
    /// Reads the server's flags.
    pub fn of(config: &Config, port: Side) -> Tls {
        let (flags, prefix, callers) = (&config.flags, port.prefix(), port.callers());
        let text = |name: &str| flags.text(name).to_owned();
        let made = self_signed::files(config, port);
        let skips_verification = made.is_some();
        let named = || (text(&format!("{prefix}cert-file")), text(&format!("{prefix}key-file")));
        let (certificate, key) = made.unwrap_or_else(named);
        let own = (text(&format!("{callers}cert-file")), text(&format!("{callers}key-file")));
        let trusted = text(&format!("{prefix}trusted-ca-file"));
        let asks = flags.is_on(&format!("{callers}cert-auth"));
        let own = if own.0.is_empty() { (certificate.clone(), key.clone()) } else { own };
        // A trusted CA file alone makes client certificates mandatory.
        let asks_callers = asks || !trusted.is_empty();
        let (names, revoked) = match prefix {
            "" => (Names::of(flags, "client-"), text("client-crl-file")),
            _ => (Names::of(flags, prefix), text(&format!("{prefix}crl-file"))),
        };
        Tls {
            certificate,
            key,
            own,
            trusted,
            skips_verification,
            asks_callers,
            names,
            revoked,
            policy: CipherPolicy::of(flags),
        }
    }

    /// The configuration for connections to the discovery registry.
    pub fn of_registry(config: &Config) -> Tls {
        let text = |name: &str| config.flags.text(name).to_owned();
        Tls {
            own: (text("discovery-cert"), text("discovery-key")),
            trusted: text("discovery-cacert"),
            skips_verification: config.flags.is_on("discovery-insecure-skip-tls-verify"),
            names: Names::default(),
            ..Tls::of(config, Side::Client)
        }
    }

    /// Loads the files for outbound connections, so that a wrong path fails at startup.
    pub fn check_for_calls(&self) -> io::Result<()> {
        if !self.own.0.is_empty() {
            identity(&self.own.0, &self.own.1)?;
        }
        if !self.trusted.is_empty() {
            self.roots()?;
        }
        Ok(())
    }

    /// Like `check_for_calls`, but also checks what a listening port needs.
    pub fn check_for_port(&self, port: Port, address: &str) -> io::Result<()> {
        if self.certificate.is_empty() || self.key.is_empty() {
            return Err(io::Error::other(format!(
                "cannot listen on TLS for {address}: KeyFile and CertFile are not presented"
            )));
        }
        self.names.validate().map_err(io::Error::other)?;
        self.accept(port)?;
        self.check_for_calls()
    }

    /// Creates the server session for an accepted connection.
    pub fn accept(&self, port: Port) -> io::Result<Session> {
        let mut trust = self.asks_callers.then(|| self.trust()).transpose()?;
        if let Some(trust) = trust.as_mut().filter(|_| !self.revoked.is_empty()) {
            let path = &self.revoked;
            trust.revoked = revoked_serials(&read(path)?).map_err(unreadable(path))?;
        }
        let own = identity(&self.certificate, &self.key)?;
        Session::accept(port, own, trust, &self.policy, clock::wall())
    }

    /// Creates a client session to `host`.
    pub fn connect(&self, host: &str) -> io::Result<Session> {
        let trust = (!self.skips_verification).then(|| self.trust()).transpose()?;
        let (certificate, key) = &self.own;
        let own = (!certificate.is_empty()).then(|| identity(certificate, key)).transpose()?;
        Session::connect(host, own, trust, &self.policy, clock::wall())
    }

    fn trust(&self) -> io::Result<Trust> {
        Ok(Trust { roots: self.roots()?, names: self.names.clone(), revoked: Vec::new() })
    }

    fn roots(&self) -> io::Result<Arc<RootCertStore>> {
        if self.trusted.is_empty() {
            return Ok(Arc::clone(&SYSTEM_ROOTS));
        }
        let mut roots = RootCertStore::empty();
        for certificate in certificates(&self.trusted)? {
            roots.add(certificate).map_err(io::Error::other)?;
        }
        Ok(Arc::new(roots))
    }
}

fn read(path: &str) -> io::Result<Vec<u8>> {
    std::fs::read(path)
        .map_err(|error| io::Error::other(format!("open {path}: {}", go_error_text(&error))))
}

fn unreadable<E: Display>(path: &str) -> impl Fn(E) -> io::Error {
    move |error| io::Error::other(format!("{path}: {error}"))
}

fn certificates(path: &str) -> io::Result<Vec<CertificateDer<'static>>> {
    CertificateDer::pem_slice_iter(&read(path)?).collect::<Result<_, _>>().map_err(unreadable(path))
}

fn identity(certificate: &str, key: &str) -> io::Result<Identity> {
    let private = PrivateKeyDer::from_pem_slice(&read(key)?).map_err(unreadable(key))?;
    Ok((certificates(certificate)?, private))
}

/// A TLS session on a blocking socket.
pub struct BlockingStream {
    session: Session,
    socket: TcpStream,
    input: BytesMut,
}

impl BlockingStream {
    /// Completes the handshake.
    pub fn open(session: Session, socket: TcpStream) -> io::Result<BlockingStream> {
        let mut stream = BlockingStream { session, socket, input: BytesMut::new() };
        while stream.session.is_handshaking() {
            stream.flush()?;
            if !stream.receive()? {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(stream)
    }

    /// Reads and decrypts once. Returns false at EOF.
    fn receive(&mut self) -> io::Result<bool> {
        let mut buffer = [0; 4096];
        let size = self.socket.read(&mut buffer)?;
        self.session.decrypt(&buffer[..size], &mut self.input)?;
        Ok(size > 0)
    }
}

impl Read for BlockingStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.input.is_empty() && self.receive()? {}
        (&mut self.input).reader().read(buffer)
    }
}

impl Write for BlockingStream {
    fn write(&mut self, plaintext: &[u8]) -> io::Result<usize> {
        let mut ciphertext = Vec::new();
        let taken = self.session.encrypt(plaintext, &mut ciphertext)?;
        self.socket.write_all(&ciphertext).map(|()| taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.write(&[]).map(drop)
    }
}
