//! Corruption checks: once before a member serves, and periodically on the leader
//! (contract-cluster.md, section 8.6).
//!
//! Each check compares all members' hashes of the key space at a revision. A member that does not
//! respond is not blamed. The leader raises a CORRUPT alarm on a mismatch; nothing is repaired.

mod compact;
mod initial;
mod periodic;
mod survey;

pub(in crate::member) use compact::CompactCheck;
pub(in crate::member) use initial::{InitialCheck, Progress};
pub(in crate::member) use periodic::PeriodicCheck;
