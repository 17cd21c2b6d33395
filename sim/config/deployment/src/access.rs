//! Models where a unit or a container lets etcd write. The sandbox has no read-only mounts, so a
//! run would not reveal that the data directory is read-only.

use std::path::{Path, PathBuf};

use crate::Place;
use crate::container::{Container, Volume};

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
    /// The access rules of a container. `root` is the setting that makes its root file system
    /// read-only, and `mount` returns the setting that does so for the mount at a directory.
    pub fn of_container(
        container: &Container,
        root: Option<ReadOnly>,
        mount: impl Fn(&str) -> Option<ReadOnly>,
    ) -> Access {
        let mounts = container.mounts.iter().map(|(at, _)| (at.into(), mount(at)));
        // With `volumes_from`, unknown writable volumes may be mounted anywhere, so ignore a
        // read-only root.
        let root = ("/".into(), root.filter(|_| container.root != Volume::Other));
        Access {
            working_dir: container.working_dir.clone(),
            directories: mounts.chain([root]).collect(),
        }
    }

    /// The setting that makes an absolute path read-only, or `None` if the path is writable.
    pub fn denial(&self, path: &Path) -> Option<&ReadOnly> {
        let holding = self.directories.iter().filter(|(directory, _)| path.starts_with(directory));
        let (_, denial) = holding.max_by_key(|(directory, _)| directory.components().count())?;
        denial.as_ref()
    }
}
