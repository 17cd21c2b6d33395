//! The process's access to files: the host's `Disk`, absolute paths, and the limit on open files.

use std::io;
use std::path::absolute;
use std::sync::Arc;

use detcd::backup::NamedPath;
use detcd::storage::disk::{Disk, go_error_text};
use detcd_os::disk::OsDisk;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The host's entire file system.
pub fn disk() -> Arc<dyn Disk> {
    Arc::new(OsDisk::host())
}

/// Reads a whole file. The error has Go's text, which names the path.
pub fn read(path: &str) -> io::Result<Vec<u8>> {
    std::fs::read(path)
        .map_err(|error| io::Error::other(format!("open {path}: {}", go_error_text(&error))))
}

/// Raises the open file limit to the hard limit and returns the limit in effect.
pub fn raise_limit() -> usize {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    let current = match setrlimit(Resource::Nofile, raised) {
        Ok(()) => raised.current,
        Err(_) => limit.current,
    };
    current.map_or(usize::MAX, |files| files as usize)
}

/// Makes a user-supplied path absolute, as it appears in errors. If that fails, because the path is
/// empty or the working directory is gone, opening the unchanged path reports the error.
pub fn locate(path: &str) -> String {
    absolute(path).unwrap_or_else(|_| path.into()).to_string_lossy().into_owned()
}

/// Like `locate`, but also keeps the original path for messages.
pub fn named_path(path: &str) -> NamedPath {
    NamedPath::new(locate(path), path)
}
