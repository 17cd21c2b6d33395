//! WAL tests on failing disks: no acknowledged write is silently lost, and a power loss never
//! prevents a restart. Also interoperability with etcd, in both directions.

mod crash;
mod damage;
mod fixtures;
#[cfg(target_os = "linux")]
mod reader;
mod script;
