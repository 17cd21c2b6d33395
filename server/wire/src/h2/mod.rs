//! HTTP/2 (RFC 9113) as state machines without sockets or clocks: bytes in, events and bytes out.
//!
//! `Connection` is the server's side. It bounds the header blocks, streams and unproductive frames
//! of a client. `Caller`, the client's side, and `Frames`, which captures use too, trust their peer
//! and have no such bounds.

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
