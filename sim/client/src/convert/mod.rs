//! Conversions between the record's types and etcd's protobuf types: calls to requests and back,
//! responses to replies, log entries to commands.
//!
//! Conversions never add, default or repair anything, because the checkers examine their results.

mod call;
mod entry;
mod reply;
mod request;

#[cfg(test)]
mod tests;

pub use call::{Inexpressible, call, range_call, watch_call};
pub use entry::{Decoded, decode_conf_change, decode_normal};
pub use reply::{alarms, header, keep_alive, key_value, page, reply, watch_message};
pub use request::{Shape, shape};
