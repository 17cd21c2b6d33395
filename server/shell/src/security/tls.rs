//! Loads the TLS files that etcd's flags name. As in etcd, certificates, keys and revocation lists
//! are reread for each connection, so rotating them needs no restart; trusted CAs are read once.

use std::cell::{OnceCell, RefCell};
use std::io;
use std::sync::{Arc, LazyLock};

use detcd::config::Config;
use detcd_tls::{
    CipherPolicy, CredentialError, File, Identity, Names, Revoked, Roots, Session, Trust,
};
use detcd_wire::node::Port;

use crate::clock;
use crate::files;
use crate::security::self_signed;
use crate::security::side::{KeyPaths, Side};

/// The system's root certificates, for servers only. There are many, so they are loaded only if
/// they are needed.
static SYSTEM_ROOTS: LazyLock<Arc<Roots>> =
    LazyLock::new(|| Arc::new(Roots::of_system(&rustls_native_certs::load_native_certs().certs)));

/// The contents of some files when they were last parsed, with the result. Validating a key or a
/// long revocation list costs more than reading it, so that is done only when the files change.
struct Parsed<T, const N: usize>(RefCell<Option<([File; N], T)>>);

impl<T: Clone, const N: usize> Parsed<T, N> {
    fn new() -> Parsed<T, N> {
        Parsed(RefCell::new(None))
    }

    fn get_or_parse(
        &self,
        files: [File; N],
        parse: impl FnOnce(&[File; N]) -> Result<T, CredentialError>,
    ) -> io::Result<T> {
        if let Some((_, parsed)) = self.0.borrow().as_ref().filter(|(last, _)| *last == files) {
            return Ok(parsed.clone());
        }
        let parsed = parse(&files).map_err(io::Error::other)?;
        self.0.replace(Some((files, parsed.clone())));
        Ok(parsed)
    }
}

/// The files of a certificate and its key, and what they last contained.
struct IdentityFiles {
    paths: KeyPaths,
    last: Parsed<Identity, 2>,
}

impl IdentityFiles {
    fn new(paths: KeyPaths) -> IdentityFiles {
        IdentityFiles { paths, last: Parsed::new() }
    }

    /// Loads the identity from the current contents of the files.
    fn load(&self) -> io::Result<Identity> {
        let files = [read(&self.paths.certificate)?, read(&self.paths.key)?];
        self.last.get_or_parse(files, |[chain, key]| Identity::parse(chain, key))
    }

    fn load_if_named(&self) -> io::Result<Option<Identity>> {
        if self.paths.certificate.is_empty() { Ok(None) } else { self.load().map(Some) }
    }
}

/// The TLS configuration of the client side or the peer side.
pub struct Tls {
    side: Side,
    /// The certificate and key for inbound connections.
    served: IdentityFiles,
    /// The certificate and key for outbound connections.
    outbound: IdentityFiles,
    /// The path of the trusted certificates; empty if servers are verified with the system's.
    ca_path: String,
    /// The name that servers' certificates must have instead of the one that is dialed.
    server_name: Option<String>,
    roots: OnceCell<Arc<Roots>>,
    /// Servers are not verified, typically because members generate their own certificates.
    skips_verification: bool,
    /// Inbound connections must present a certificate.
    requires_client_cert: bool,
    /// The names allowed in remote certificates.
    names: Names,
    /// The path of the certificate revocation list; empty for none.
    crl_path: String,
    last_revoked: Parsed<Revoked, 1>,
    policy: CipherPolicy,
}

impl Tls {
    /// Reads the server's flags.
    pub fn of(config: &Config, side: Side) -> Tls {
        let flags = &config.flags;
        let generated = self_signed::paths(config, side);
        let skips_verification = generated.is_some();
        let served = generated.unwrap_or_else(|| KeyPaths::of(config, side.prefix()));
        let outbound = KeyPaths::of(config, side.client_prefix());
        let outbound = if outbound.certificate.is_empty() { served.clone() } else { outbound };
        // The flags that restrict remote certificates begin with the side's name.
        let restrictions_prefix = format!("{}-", side.name());
        Tls {
            side,
            served: IdentityFiles::new(served),
            outbound: IdentityFiles::new(outbound),
            ca_path: side.ca_path(config).to_owned(),
            server_name: None,
            roots: OnceCell::new(),
            skips_verification,
            requires_client_cert: side.requires_client_cert(config),
            names: Names::of(flags, &restrictions_prefix),
            crl_path: flags.text(&format!("{restrictions_prefix}crl-file")).to_owned(),
            last_revoked: Parsed::new(),
            policy: CipherPolicy::of(flags),
        }
    }

    /// The configuration for connections to the discovery registry. It serves only `connect`, so of
    /// the fields that it takes from the client side, only the cipher policy has an effect.
    pub fn of_registry(config: &Config) -> Tls {
        let text = |name: &str| config.flags.text(name).to_owned();
        Tls {
            outbound: IdentityFiles::new(KeyPaths {
                certificate: text("discovery-cert"),
                key: text("discovery-key"),
            }),
            ca_path: text("discovery-cacert"),
            skips_verification: config.flags.is_on("discovery-insecure-skip-tls-verify"),
            names: Names::default(),
            ..Tls::of(config, Side::Client)
        }
    }

    /// Notes that the peers were found in this domain's SRV records. Anyone can get a certificate
    /// for a host of their own from the system's CAs, and forge a record that names this host. So
    /// without a CA file, the peers' certificates must be for the domain itself, as in etcd.
    pub fn expect_domain(&mut self, domain: &str) {
        if self.ca_path.is_empty() {
            self.server_name = Some(domain.to_owned());
        }
    }

    /// Loads the files for outbound connections, so that a wrong path fails at startup.
    ///
    /// # Errors
    ///
    /// If a configured certificate, key or CA file is unreadable or invalid.
    pub fn check_outbound(&self) -> io::Result<()> {
        self.outbound.load_if_named()?;
        if !self.ca_path.is_empty() {
            self.roots()?;
        }
        Ok(())
    }

    /// Like `check_outbound`, but also checks what a listening port needs.
    ///
    /// # Errors
    ///
    /// If no certificate or key is configured, a file is unreadable or invalid, both kinds of
    /// allowed names are given, or callers need certificates and no CA is configured.
    pub fn check_listener(&self, address: &str) -> io::Result<()> {
        if self.served.paths.certificate.is_empty() || self.served.paths.key.is_empty() {
            return Err(io::Error::other(format!(
                "cannot listen on TLS for {address}: KeyFile and CertFile are not presented"
            )));
        }
        self.names.validate().map_err(io::Error::other)?;
        self.served.load()?;
        if self.requires_client_cert {
            self.callers_roots()?;
        }
        self.check_outbound()
    }

    /// The revoked certificates. While this fails, no client certificate is accepted.
    ///
    /// # Errors
    ///
    /// If the revocation list is configured, but unreadable or malformed.
    pub fn revoked(&self) -> io::Result<Revoked> {
        // The list applies only to callers' certificates, so it is unused if none are required.
        if self.crl_path.is_empty() || !self.requires_client_cert {
            return Ok(Revoked::default());
        }
        let list = read(&self.crl_path).map_err(|error| {
            io::Error::other(format!("{error}; write the revocation list, or omit its flag"))
        })?;
        self.last_revoked.get_or_parse([list], |[list]| Revoked::parse(list))
    }

    /// Creates the server session for an accepted connection.
    ///
    /// # Errors
    ///
    /// If the certificate, its key, the CAs or the revocation list cannot be loaded.
    pub fn accept(&self, port: Port) -> io::Result<Session> {
        let trust = if self.requires_client_cert {
            Some(self.trust(self.callers_roots()?, self.revoked()?))
        } else {
            None
        };
        Session::accept(port, self.served.load()?, trust, &self.policy, clock::wall())
    }

    /// Creates a client session to `host`.
    ///
    /// # Errors
    ///
    /// If the certificate, its key or the CAs cannot be loaded, or `host` is no valid server name.
    pub fn connect(&self, host: &str) -> io::Result<Session> {
        let trust = if self.skips_verification {
            None
        } else {
            Some(self.trust(self.roots()?, Revoked::default()))
        };
        let host = self.server_name.as_deref().unwrap_or(host);
        Session::connect(host, self.outbound.load_if_named()?, trust, &self.policy, clock::wall())
    }

    fn trust(&self, roots: Arc<Roots>, revoked: Revoked) -> Trust {
        Trust { roots, names: self.names.clone(), revoked }
    }

    /// The CAs of callers' certificates. They are never the system's, which issue to anyone.
    fn callers_roots(&self) -> io::Result<Arc<Roots>> {
        if self.ca_path.is_empty() {
            return Err(io::Error::other(format!(
                "--{}cert-auth needs --{}trusted-ca-file (in a configuration file: trusted-ca-file \
                 under {}-transport-security); name the CA that issues the callers' certificates, \
                 because the system's root certificates would admit strangers",
                self.side.client_prefix(),
                self.side.prefix(),
                self.side.name()
            )));
        }
        self.roots()
    }

    fn roots(&self) -> io::Result<Arc<Roots>> {
        if self.ca_path.is_empty() {
            return Ok(Arc::clone(&SYSTEM_ROOTS));
        }
        if let Some(roots) = self.roots.get() {
            return Ok(Arc::clone(roots));
        }
        let roots = Roots::parse(&read(&self.ca_path)?).map_err(io::Error::other)?;
        Ok(Arc::clone(self.roots.get_or_init(|| Arc::new(roots))))
    }
}

fn read(path: &str) -> io::Result<File> {
    Ok(File { path: path.to_owned(), content: files::read(path)? })
}
