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

/// Collects items into a vector without spare capacity, because the history keeps it for the whole
/// run. `collect` would reuse the decoder's buffer, which has room for at least four of the
/// decoder's larger items.
fn exact<T>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut all = Vec::with_capacity(items.size_hint().1.unwrap_or(0));
    all.extend(items);
    all
}
