//! A member's own file system, which can be filled. Only Linux has one.

#[cfg(target_os = "linux")]
mod linux;

#[cfg(target_os = "linux")]
pub use linux::SmallDisk;

#[cfg(not(target_os = "linux"))]
#[derive(Debug)]
pub enum SmallDisk {}

#[cfg(not(target_os = "linux"))]
impl SmallDisk {
    pub fn new() -> std::io::Result<SmallDisk> {
        Err(std::io::ErrorKind::Unsupported.into())
    }

    pub fn path(&self) -> std::path::PathBuf {
        match *self {}
    }

    pub fn fill(&self) -> std::io::Result<()> {
        match *self {}
    }

    pub fn restore_capacity(&self) -> std::io::Result<()> {
        match *self {}
    }
}
