//! The server's side of HTTP/2 (RFC 9113) as a state machine: bytes in, requests and bytes out.
//!
//! This module uses no sockets or clocks. Everything a peer can inflate is bounded: header blocks,
//! streams and unproductive frames.

mod caller;
mod connection;
mod event;
mod frame;
mod frames;
mod hpack;
mod huffman;
mod request;
mod sending;
mod stream;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

pub use caller::{Answer, Caller, Framer};
pub use connection::{Connection, PREFACE};
pub use event::{Event, Limits};
pub use frame::ErrorCode;
pub(crate) use frame::Kind;
pub use frames::Broken;
pub(crate) use frames::{Frame, Frames};
pub use hpack::{Field, Fields};
pub use request::Head;
pub use stream::Later;
