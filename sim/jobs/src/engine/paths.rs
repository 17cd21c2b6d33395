//! How paths are shown and compared, and what kind of file they name.

use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf, absolute};

/// The default parent of all output directories, except inside detsim's own repository.
pub(crate) const DEFAULT_OUTPUT: &str = "detsim-out";
/// The file of results in the output directory of a sweep or a nightly run.
pub const SWEEP_LOG: &str = "sweep.jsonl";
/// The first file that a resumable command writes to its output directory.
pub(crate) const UNFINISHED: &str = "unfinished.json";

/// The first bytes of a gzip file (RFC 1952).
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// A path for display, relative to the current directory if it is below it. The current
/// directory itself is shown as `.`.
pub fn shown(path: &Path) -> String {
    // If the current directory is gone, the empty prefix leaves the path as it is.
    let here = std::env::current_dir().unwrap_or_default();
    let text = path.strip_prefix(&here).unwrap_or(path).display().to_string();
    if text.is_empty() { ".".to_owned() } else { text }
}

/// Normalizes a path for use as a scenario's name, so that `./a.scenario` and `a.scenario` are the
/// same.
pub fn tidy_path(name: &str) -> String {
    let parts = Path::new(name).components();
    shown(&parts.filter(|part| *part != Component::CurDir).collect::<PathBuf>())
}

/// The file that a path will name once its missing directories are created. A path that enters
/// such a directory and leaves it again with `..` can lead to an existing file.
pub fn destination(path: &Path) -> PathBuf {
    let mut resolved = PathBuf::new();
    for part in path.components() {
        let leaves_missing = part == Component::ParentDir && !resolved.exists();
        if !(leaves_missing && resolved.pop()) {
            resolved.push(part);
        }
    }
    resolved
}

/// Whether two paths name one file or directory, or would if it existed. Paths that do not exist
/// are compared as absolute paths, without following symlinks.
pub fn is_same(one: &Path, other: &Path) -> bool {
    let one = destination(one);
    let other = destination(other);
    match (one.metadata(), other.metadata()) {
        (Ok(one), Ok(other)) => (one.dev(), one.ino()) == (other.dev(), other.ino()),
        _ => absolute(one).ok() == absolute(other).ok(),
    }
}

/// Whether a path names a file that the shell has opened for this process, such as `/dev/stdout`.
pub fn is_inherited(path: &Path) -> bool {
    ["/dev/stdout", "/dev/stderr", "/dev/fd"].iter().any(|device| path.starts_with(device))
}

/// Whether a file is meant to be a bundle: its name ends in `.bundle`, or it begins with gzip's
/// magic number.
pub fn is_bundle(path: &Path) -> bool {
    if path.extension().is_some_and(|extension| extension == "bundle") {
        return true;
    }
    let mut head = [0; 2];
    // Reading from a pipe would take bytes away from its real reader.
    path.is_file()
        && std::fs::File::open(path).and_then(|mut file| file.read_exact(&mut head)).is_ok()
        && head == GZIP_MAGIC
}

/// Whether a path has the extension of a scenario or a plan.
pub(crate) fn has_script_extension(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "scenario" || extension == "plan")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_current_directory_is_shown_as_a_dot() {
        let here = std::env::current_dir().unwrap();
        assert_eq!(shown(&here), ".");
        assert_eq!(shown(&here.join("a/b")), "a/b");
    }
}
