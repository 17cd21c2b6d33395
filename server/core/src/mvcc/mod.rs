//! The multi-version store: every key's versions by revision, the log of changes that watchers
//! read, compaction, and the hashes that members compare.
//!
//! A `Store` changes only by applying entries, identically on every member. Its state consists of
//! persistent maps, so a `View` pins a revision in constant time, and a write while one is held
//! copies only the modified paths. `Store::take_written` returns the changes to persist, and
//! `Restore` rebuilds a store from the `key` bucket. The only I/O here is the reading of
//! archived values (`log`, `crate::stored`).

mod apply;
mod change;
mod compaction;
mod cost;
mod counts;
mod file_hash;
mod fork;
mod hash;
mod history_digest;
mod index;
mod keys;
mod log;
mod pins;
mod range;
mod ranking;
mod restore;
mod revision;
mod state;
mod store;
mod txn;
mod view;
mod written;

#[cfg(test)]
mod tests;

pub use change::Change;
pub use change::fields::RowFields;
pub use compaction::CompactionBudget;
pub use cost::units_of;
pub use file_hash::FileHasher;
pub use fork::LeaseMove;
pub use hash::CompactionHash;
pub use keys::KeyRange;
pub use range::Counting;
pub use restore::{Restore, RestoreError};
pub use revision::Revision;
pub use store::Store;
pub use view::View;
pub use written::Written;
