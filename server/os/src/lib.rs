//! What the server needs of the operating system: files, mappings and resource usage. The member's
//! crate has none of this, so it builds anywhere and has no `unsafe`.

#[cfg(target_os = "linux")]
pub mod disk;
#[cfg(target_os = "linux")]
mod mapping;
pub mod usage;
