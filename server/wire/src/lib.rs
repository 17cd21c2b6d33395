//! What passes a member's sockets, without the sockets: bytes in, the member's inputs out; its
//! outputs in, bytes out. One implementation serves the process and the simulation.

pub mod client;
pub mod grpc;
pub mod h1;
pub mod h2;
mod http;
pub mod ids;
pub mod node;
pub mod peer;
mod tally;
#[cfg(feature = "tls")]
pub mod tls;
