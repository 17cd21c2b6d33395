//! The server's access to the operating system: files, memory mappings and resource usage. It is a
//! separate crate so that the core crate, `detcd`, is portable and has no `unsafe`.

#[cfg(target_os = "linux")]
pub mod disk;
#[cfg(target_os = "linux")]
mod mapping;
pub mod usage;
