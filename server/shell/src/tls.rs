//! TLS: certificates as etcd's flags name them, read anew for each connection, so that new ones
//! need no restart (contract-api.md, section 8.1; contract-cluster.md, section 1.2).

use std::fmt::Display;
use std::io::{self, ErrorKind, Read, Write};
use std::sync::{Arc, LazyLock};

use bytes::BytesMut;
use detcd::config::Config;
use detcd::config::flags::Settings;
use detcd::storage::disk::words;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, ClientConnection, Connection, ProtocolVersion, RootCertStore, ServerConfig,
    ServerConnection, SupportedProtocolVersion,
};

use crate::certificate::{Named, Names, revoked_serials};
use crate::self_signed::{self, Anybody, Side};
use crate::socket::Outbox;

/// The names of protocols (RFC 7301).
pub const HTTP: &[u8] = b"http/1.1";
/// That of HTTP/2, and so of gRPC.
pub const HTTP2: &[u8] = b"h2";

/// What may wait for a socket that has no room.
const SEALED_MAX: usize = 1 << 18;

/// Whom the system trusts. These are many, and are read once.
static SYSTEM_ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(roots)
});

/// The files of one port.
#[derive(Clone, Debug)]
pub struct Tls {
    certificate: String,
    key: String,
    /// Shown to others that this member calls.
    own: (String, String),
    trusted: String,
    /// Members make their certificates themselves, and take each other without one that they know.
    is_self_signed: bool,
    /// Callers must show a certificate.
    asks_callers: bool,
    /// Whom it may name.
    names: Names,
    /// The list of certificates that are worth nothing any more; empty for none.
    revoked: String,
    strength: Strength,
}

/// Which versions and ciphers are spoken, whoever calls.
#[derive(Clone, Debug)]
struct Strength {
    versions: Vec<&'static SupportedProtocolVersion>,
    provider: Arc<CryptoProvider>,
}

impl Strength {
    /// `--tls-min-version`, `--tls-max-version` and `--cipher-suites`. As in Go, the list is one of
    /// ciphers for TLS 1.2 and leaves those of TLS 1.3 as they are.
    fn of(flags: &Settings) -> Strength {
        let mut provider = provider();
        let wanted = flags.list("cipher-suites");
        if !wanted.is_empty() {
            provider.cipher_suites.retain(|suite| {
                let name = suite.suite().as_str().unwrap_or_default();
                let is_wanted = |wanted: &String| {
                    name.strip_prefix(wanted.as_str())
                        .is_some_and(|end| matches!(end, "" | "_SHA256"))
                };
                suite.tls13().is_some() || wanted.iter().any(is_wanted)
            });
        }
        let mut versions = vec![&TLS12, &TLS13];
        versions.retain(|version| {
            let is_newest = version.version == ProtocolVersion::TLSv1_3;
            match is_newest {
                true => flags.text("tls-max-version") != "TLS1.2",
                false => flags.text("tls-min-version") != "TLS1.3",
            }
        });
        Strength { versions, provider: Arc::new(provider) }
    }
}

/// Whether clients of TLS 1.2 are let in, and none of the ciphers that were chosen is there.
pub fn lacks_ciphers(flags: &Settings) -> bool {
    let Strength { versions, provider } = Strength::of(flags);
    versions.contains(&&TLS12) && provider.cipher_suites.iter().all(|suite| suite.tls13().is_some())
}

impl Tls {
    /// As a server's flags say.
    pub fn of(config: &Config, port: Side) -> Tls {
        let (flags, prefix, callers) = (&config.flags, port.prefix(), port.callers());
        let text = |name: &str| flags.text(name).to_owned();
        let made = self_signed::files(config, port);
        let is_self_signed = made.is_some();
        let named = || (text(&format!("{prefix}cert-file")), text(&format!("{prefix}key-file")));
        let (certificate, key) = made.unwrap_or_else(named);
        let own = (text(&format!("{callers}cert-file")), text(&format!("{callers}key-file")));
        let trusted = text(&format!("{prefix}trusted-ca-file"));
        let asks = flags.is_on(&format!("{callers}cert-auth"));
        let own = if own.0.is_empty() { (certificate.clone(), key.clone()) } else { own };
        // A list of those who are trusted is enough for that.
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
            is_self_signed,
            asks_callers,
            names,
            revoked,
            strength: Strength::of(flags),
        }
    }

    /// For calls to a registry of those who found a cluster.
    pub fn of_registry(config: &Config) -> Tls {
        let text = |name: &str| config.flags.text(name).to_owned();
        Tls {
            own: (text("discovery-cert"), text("discovery-key")),
            trusted: text("discovery-cacert"),
            is_self_signed: config.flags.is_on("discovery-insecure-skip-tls-verify"),
            ..Tls::of(config, Side::Client)
        }
    }

    /// Reads what calls to others need, so that a wrong path shows at the start.
    pub fn check_for_calls(&self) -> io::Result<()> {
        if !self.own.0.is_empty() {
            identity(&self.own.0, &self.own.1)?;
        }
        if !self.trusted.is_empty() {
            self.roots()?;
        }
        Ok(())
    }

    /// The same for a port that is listened on.
    pub fn check_for_port(&self, address: &str) -> io::Result<()> {
        if self.certificate.is_empty() || self.key.is_empty() {
            return Err(io::Error::other(format!(
                "cannot listen on TLS for {address}: KeyFile and CertFile are not presented"
            )));
        }
        self.accept(&[])?;
        self.check_for_calls()
    }

    /// The side that is called, and speaks these protocols, the best first.
    pub fn accept(&self, protocols: &[&[u8]]) -> io::Result<Connection> {
        let builder = ServerConfig::builder_with_provider(self.strength.provider.clone())
            .with_protocol_versions(&self.strength.versions)
            .map_err(io::Error::other)?;
        let builder = if self.asks_callers {
            builder.with_client_cert_verifier(self.verifier()?)
        } else {
            builder.with_no_client_auth()
        };
        let (chain, key) = identity(&self.certificate, &self.key)?;
        let mut config = builder.with_single_cert(chain, key).map_err(io::Error::other)?;
        config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
        let connection = ServerConnection::new(Arc::new(config)).map_err(io::Error::other)?;
        Ok(connection.into())
    }

    /// The side that calls a host.
    pub fn connect(&self, host: &str) -> io::Result<Connection> {
        let builder = ClientConfig::builder_with_provider(self.strength.provider.clone())
            .with_protocol_versions(&self.strength.versions)
            .map_err(io::Error::other)?;
        let builder = match self.is_self_signed {
            true => builder.dangerous().with_custom_certificate_verifier(Arc::new(Anybody)),
            false => builder.with_root_certificates(self.roots()?),
        };
        let config = if self.own.0.is_empty() {
            builder.with_no_client_auth()
        } else {
            let (chain, key) = identity(&self.own.0, &self.own.1)?;
            builder.with_client_auth_cert(chain, key).map_err(io::Error::other)?
        };
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let connection = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;
        Ok(connection.into())
    }

    /// Who judges the certificates of callers.
    fn verifier(&self) -> io::Result<Arc<dyn ClientCertVerifier>> {
        let provider = self.strength.provider.clone();
        let builder = WebPkiClientVerifier::builder_with_provider(self.roots()?, provider);
        let inner = builder.build().map_err(io::Error::other)?;
        let revoked = match &*self.revoked {
            "" => Vec::new(),
            path => revoked_serials(&read(path)?).map_err(unreadable(path))?,
        };
        Ok(Arc::new(Named { inner, names: self.names.clone(), revoked }))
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

/// The ciphers and curves of this server.
#[allow(deprecated, reason = "the other one takes minutes to compile; it has newer key exchanges")]
pub fn provider() -> CryptoProvider {
    ring::default_provider()
}

fn read(path: &str) -> io::Result<Vec<u8>> {
    std::fs::read(path).map_err(|error| io::Error::other(format!("open {path}: {}", words(&error))))
}

fn unreadable<E: Display>(path: &str) -> impl Fn(E) -> io::Error {
    move |error| io::Error::other(format!("{path}: {error}"))
}

fn certificates(path: &str) -> io::Result<Vec<CertificateDer<'static>>> {
    CertificateDer::pem_slice_iter(&read(path)?).collect::<Result<_, _>>().map_err(unreadable(path))
}

type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

fn identity(certificate: &str, key: &str) -> io::Result<Identity> {
    let private = PrivateKeyDer::from_pem_slice(&read(key)?).map_err(unreadable(key))?;
    Ok((certificates(certificate)?, private))
}

/// Takes what a socket received; what it says is added to `input`.
pub fn decrypt(tls: &mut Connection, mut sealed: &[u8], input: &mut BytesMut) -> io::Result<()> {
    while !sealed.is_empty() {
        if tls.read_tls(&mut sealed)? == 0 {
            // The other end has said that nothing more comes.
            return Err(ErrorKind::ConnectionAborted.into());
        }
        let state = tls.process_new_packets().map_err(io::Error::other)?;
        let start = input.len();
        input.resize(start + state.plaintext_bytes_to_read(), 0);
        tls.reader().read_exact(&mut input[start..])?;
    }
    Ok(())
}

/// Seals what there is room for, and what the handshake has to say.
pub fn encrypt(tls: &mut Connection, output: &mut Outbox, sealed: &mut Vec<u8>) -> io::Result<()> {
    while sealed.len() < SEALED_MAX {
        if !tls.is_handshaking() && !output.is_empty() {
            let taken = tls.writer().write(output.rest())?;
            output.take(taken);
        }
        if !tls.wants_write() {
            break;
        }
        tls.write_tls(sealed)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use detcd::config::flags::parse;
    use rcgen::generate_simple_self_signed;

    use super::*;

    /// What one side has to say, taken by the other.
    fn pass(from: &mut Connection, to: &mut Connection) -> io::Result<BytesMut> {
        let (mut sealed, mut plain) = (Vec::new(), BytesMut::new());
        encrypt(from, &mut Outbox::default(), &mut sealed)?;
        decrypt(to, &sealed, &mut plain).map(|()| plain)
    }

    #[test]
    fn versions_and_ciphers_are_those_of_the_flags() {
        let strength = |flags: &[(&str, &str)]| {
            let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
            let flags: Vec<_> = flags.iter().map(owned).collect();
            Strength::of(&parse(&flags).expect("good flags").flags)
        };
        let older = |strength: &Strength| {
            let suites = strength.provider.cipher_suites.iter();
            suites.filter(|suite| suite.tls13().is_none()).count()
        };
        let usual = strength(&[]);
        assert!(usual.versions.len() == 2 && older(&usual) > 2);
        let suites = "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
        let chosen = strength(&[("cipher-suites", suites), ("tls-max-version", "TLS1.2")]);
        assert_eq!((older(&chosen), chosen.versions), (2, vec![&TLS12]));
        assert_eq!(strength(&[("tls-min-version", "TLS1.3")]).versions, [&TLS13]);
    }

    #[test]
    fn what_follows_a_goodbye_ends_the_connection() {
        let made = generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
        let path = |name: &str| {
            let file = format!("detcd-tls-{}-{name}", std::process::id());
            std::env::temp_dir().join(file).to_string_lossy().into_owned()
        };
        let (certificate, key) = (path("cert"), path("key"));
        std::fs::write(&certificate, made.cert.pem()).unwrap();
        std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();
        let own = (String::new(), String::new());
        let trusted = certificate.clone();
        let tls = Tls {
            certificate,
            key,
            own,
            trusted,
            is_self_signed: false,
            asks_callers: false,
            names: Names::default(),
            revoked: String::new(),
            strength: Strength::of(&Config::default().flags),
        };
        let (mut server, mut client) =
            (tls.accept(&[HTTP]).unwrap(), tls.connect("localhost").unwrap());
        while client.is_handshaking() || server.is_handshaking() {
            pass(&mut client, &mut server).unwrap();
            pass(&mut server, &mut client).unwrap();
        }
        client.writer().write_all(b"hello").unwrap();
        assert_eq!(pass(&mut client, &mut server).unwrap(), "hello");
        client.send_close_notify();
        pass(&mut client, &mut server).unwrap();
        let error = decrypt(&mut server, b"more", &mut BytesMut::new()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionAborted);
        std::fs::remove_file(&tls.certificate).unwrap();
        std::fs::remove_file(&tls.key).unwrap();
    }
}
