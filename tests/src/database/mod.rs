//! Database and snapshot interoperability: we read etcd's files, and etcd and its tools accept
//! ours.

mod directories;
mod fixtures;
mod handover;
mod killed;
mod received;
mod start;
mod tools;
mod written;
