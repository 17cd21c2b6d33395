//! Durable storage: the `Disk` abstraction, and etcd's file formats on top of it.
//!
//! Everything here is synchronous and does I/O only through `disk::Disk`.

pub mod backend;
pub mod bolt;
pub(crate) mod damage;
pub mod database;
pub mod directory;
pub mod disk;
pub mod log;
pub mod memory;
pub mod schema;
pub mod snap;
pub mod unsynced;
pub mod wal;
