//! Where a launcher lets etcd write. The sandbox has no read-only mounts, so no run would show it.

use std::path::{Path, PathBuf};

use crate::Place;
use crate::container::{Container, Volume};

/// The directories that a unit or a container makes writable or read-only.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// What relative paths count from; empty for `/`.
    pub working_dir: PathBuf,
    /// Each directory with the setting that makes it read-only, if one does. The deepest counts.
    pub directories: Vec<(PathBuf, Option<ReadOnly>)>,
}

/// A setting that makes a directory read-only, as it is spelled, with its place.
pub type ReadOnly = (&'static str, Place);

impl Access {
    /// That of a container, from what makes its root, and its mount at a directory, read-only.
    pub fn of(
        container: &Container,
        root: Option<ReadOnly>,
        mount: impl Fn(&str) -> Option<ReadOnly>,
    ) -> Access {
        let mounts = container.mounts.iter().map(|(at, _)| (at.into(), mount(at)));
        // Volumes that cannot be seen may be mounted anywhere.
        let root = ("/".into(), root.filter(|_| container.root != Volume::Other));
        Access {
            working_dir: container.working_dir.clone(),
            directories: mounts.chain([root]).collect(),
        }
    }

    /// What makes an absolute path read-only.
    pub fn denial(&self, path: &Path) -> Option<&ReadOnly> {
        let holding = self.directories.iter().filter(|(directory, _)| path.starts_with(directory));
        holding.max_by_key(|(directory, _)| directory.components().count())?.1.as_ref()
    }
}
