//! Conversions between the record's types and etcd's protobuf types: calls to requests and back,
//! responses to replies, log entries to commands.
//!
//! Conversions never repair anything, because the checkers examine their results. As in protobuf, a
//! missing message, such as a header, reads as one whose fields are all zero. An enum value
//! that the API does not define reads as the enum's first value, and an empty operation or response
//! within a transaction is left out, because the record's types can express neither.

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
    let (_, upper_bound) = items.size_hint();
    let mut all = Vec::with_capacity(upper_bound.expect("the items come from a vector"));
    all.extend(items);
    all
}
