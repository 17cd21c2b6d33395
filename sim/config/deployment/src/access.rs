//! Models where a unit or a container lets etcd write. The sandbox has no read-only mounts, so a
//! run would not reveal that the data directory is read-only.

use std::path::{Path, PathBuf};

use crate::Place;

/// The directories that a unit or a container makes writable or read-only.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// The directory against which relative paths are resolved. An empty path means `/`.
    pub working_dir: PathBuf,
    /// Directories, each with the setting that makes it read-only, or `None` if it is writable. For
    /// a given path, the deepest enclosing directory applies, and of equal ones the last.
    pub directories: Vec<(PathBuf, Option<ReadOnly>)>,
}

/// A setting that makes a directory read-only.
#[derive(Clone, Debug)]
pub struct ReadOnly {
    /// The setting's name, or a phrase such as `a read-only mount`.
    pub setting: &'static str,
    pub place: Place,
}

impl Access {
    /// The setting that makes an absolute path read-only, or `None` if the path is writable.
    pub fn denial(&self, path: &Path) -> Option<&ReadOnly> {
        let holding = self.directories.iter().filter(|(directory, _)| path.starts_with(directory));
        let (_, denial) = holding.max_by_key(|(directory, _)| directory.components().count())?;
        denial.as_ref()
    }
}
