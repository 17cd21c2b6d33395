//! TLS between clients and members, and among members. `--tls` gives all of them one certificate.
//! A scenario can issue its own instead, which `issued` creates.

mod issued;
mod session;
mod trust;

pub use issued::{Client, pem};
pub use session::{Session, Tls};

/// Why a world with TLS lacks the capability `http`.
pub const NO_HTTP: &str = "with TLS, its clients negotiate HTTP/2";

/// How a client reaches a cluster that it has not started. The names are those of etcdctl's flags.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientFiles {
    /// The authorities that it trusts, as PEM; by default, those of the system.
    pub cacert: Option<std::path::PathBuf>,
    /// Its certificate and its key, as PEM, if it presents one.
    pub identity: Option<(std::path::PathBuf, std::path::PathBuf)>,
    /// It accepts any certificate.
    pub insecure_skip_tls_verify: bool,
}

const AUTHORITY: &str = "ca.pem";
const CERTIFICATE: &str = "certificate.pem";
const KEY: &str = "key.pem";

/// The flags with which a member requires certificates on both ports, if it finds [`Tls::files`] in
/// this directory.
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
