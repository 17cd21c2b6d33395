//! The server's access to the operating system: files, memory mappings and resource usage. It is a
//! separate crate so that the core crate, `detcd`, is portable and has no `unsafe`.

#[cfg(target_os = "linux")]
pub mod disk;
#[cfg(target_os = "linux")]
mod mapping;
#[cfg(target_os = "linux")]
mod shared;
pub mod usage;

/// The content of a file. On Linux, a large file is mapped if possible, so that the kernel can drop
/// its pages and read them again. The file must not be changed while its content is in use: the
/// bytes could change, and reading past a new end raises `SIGBUS`.
///
/// # Errors
///
/// If it cannot be read.
pub fn read(path: &std::path::Path) -> std::io::Result<bytes::Bytes> {
    #[cfg(target_os = "linux")]
    {
        /// A smaller file is simply copied. The size is a chosen trade-off: a copy takes memory
        /// that the kernel cannot reclaim, but stays valid if the file changes.
        const MAPPED_BYTES_MIN: u64 = 64 << 20;
        let metadata = path.metadata()?;
        if metadata.is_file()
            && metadata.len() >= MAPPED_BYTES_MIN
            && let Some(content) = mapping::whole(&std::fs::File::open(path)?, metadata.len())
        {
            return Ok(content);
        }
    }
    std::fs::read(path).map(Into::into)
}
