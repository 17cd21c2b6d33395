//! The error type for reading and verifying keys and certificates.

/// What is wrong with a key, a certificate or a file of them, and often how to put it right.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CredentialError(pub(crate) String);
