//! detcd: an etcd-compatible server around a member that is a deterministic state machine.
//!
//! The member (`member`) reads no clock, entropy, socket or file: it turns inputs into outputs.
//! Storage code (`storage`) is synchronous over the `Disk` and `File` traits. The other modules are
//! the member's components and supporting code.
#![forbid(unsafe_code)]

pub mod api;
pub mod auth;
pub mod backup;
pub mod crc;
pub mod digest;
pub mod driver;
mod exit;
pub mod id;
pub mod lease;
pub mod member;
pub mod membership;
pub mod message;
pub mod mvcc;
pub mod proto;
pub mod state;
pub mod storage;
pub mod stored;
mod table;
pub mod time;
mod varint;

pub use detcd_config::{self as config, planted, report, version};
