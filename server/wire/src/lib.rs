//! A member's wire protocols, without I/O: decodes received bytes into member inputs and encodes
//! member outputs. The real process and the simulator share this implementation.

pub mod capture;
pub mod client;
pub mod grpc;
pub mod h1;
pub mod h2;
mod http;
pub mod ids;
pub mod nesting;
pub mod node;
pub mod peer;
mod sizes;
mod tally;
mod target;

pub use self::http::gateway_request;
