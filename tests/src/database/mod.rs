//! Database and snapshot interoperability: we read etcd's files, and etcd and its tools accept
//! ours.

mod directories;
mod fixtures;

// These use real files through `OsDisk`, which only Linux has.
#[cfg(target_os = "linux")]
mod handover;
#[cfg(target_os = "linux")]
mod killed;
#[cfg(target_os = "linux")]
mod received;
#[cfg(target_os = "linux")]
mod start;
#[cfg(target_os = "linux")]
mod tools;
#[cfg(target_os = "linux")]
mod written;
