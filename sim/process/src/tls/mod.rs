//! Mutual TLS between clients and members, and among members. Only a build with the `tls` feature
//! has it, so that the usual `detsim` links no cryptography library.

#[cfg(not(feature = "tls"))]
mod absent;
#[cfg(feature = "tls")]
mod present;

#[cfg(not(feature = "tls"))]
pub use absent::{Session, Tls};
#[cfg(feature = "tls")]
pub use present::{Session, Tls};
