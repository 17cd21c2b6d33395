//! Tests of members among peers: finding, joining and replacing each other.

mod discovery;
mod membership;
mod names;
pub(super) mod peer_port;
mod replacement;
