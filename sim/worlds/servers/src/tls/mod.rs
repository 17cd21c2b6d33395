//! TLS between clients and members, and among members. `--tls` gives all of them one certificate.
//! A scenario can issue its own instead, which `issued` creates.

mod issued;
mod session;
mod trust;

pub use issued::pem;
pub use session::{Client, Identity, Session, Tls};

/// Why a world with TLS lacks the capability `http`.
pub const NO_HTTP: &str = "with TLS, its clients negotiate HTTP/2";

/// The TLS settings for connecting to a cluster that detsim did not start. The fields are named
/// after etcdctl's flags.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientFiles {
    /// The PEM file of trusted authorities. The default is the system's trust store.
    pub cacert: Option<std::path::PathBuf>,
    /// The PEM files of the client's certificate and key, if it presents a certificate.
    pub identity: Option<(std::path::PathBuf, std::path::PathBuf)>,
    /// Whether the client accepts any server certificate.
    pub insecure_skip_tls_verify: bool,
}

/// The file of [`Tls::files`] with the authority's certificate.
pub const AUTHORITY: &str = "ca.pem";
/// The file with the shared certificate.
pub const CERTIFICATE: &str = "certificate.pem";
/// The file with that certificate's key.
pub const KEY: &str = "key.pem";

/// The flags that make a member require certificates from clients and peers. `directory` must
/// contain the files of [`Tls::files`].
pub fn flags(directory: &std::path::Path) -> [(&'static str, String); 8] {
    let file = |name| directory.join(name).display().to_string();
    [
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
