//! The server's access to the operating system: files, memory mappings and resource usage. It is a
//! separate crate so that the core crate, `detcd`, is portable and has no `unsafe`.

#[cfg(target_os = "linux")]
pub mod disk;
#[cfg(target_os = "linux")]
mod mapping;
pub mod usage;

/// The content of a file. A file of 64 MiB or more is mapped, so that the kernel can drop its pages
/// and read them again. Such a file must not be changed while its content is in use.
///
/// # Errors
///
/// If it cannot be read.
pub fn read(path: &std::path::Path) -> std::io::Result<bytes::Bytes> {
    #[cfg(target_os = "linux")]
    if let Some(len @ 0x400_0000..) =
        path.metadata().ok().filter(|it| it.is_file()).map(|it| it.len())
        && let Some(content) = mapping::whole(&std::fs::File::open(path)?, len)
    {
        return Ok(content);
    }
    std::fs::read(path).map(Into::into)
}
