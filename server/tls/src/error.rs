//! The error type for reading and verifying keys and certificates.

/// An error in a key, a certificate or a file of them, often with advice on how to fix it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CredentialError(pub(crate) String);
