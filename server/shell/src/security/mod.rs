//! Keys and certificates: TLS files, admission of TLS connections, and signatures of tokens.

pub(super) mod admission;
pub(super) mod self_signed;
pub(super) mod side;
pub(super) mod signatures;
pub(super) mod tls;
