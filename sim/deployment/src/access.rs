//! Where a launcher lets etcd write. The sandbox has no read-only mounts, so no run would show it.

use std::path::{Path, PathBuf};

use crate::Place;
use crate::container::{Container, Volume};

/// The folders that a unit or a container makes writable or read-only.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// What relative paths count from; empty for `/`.
    pub working_dir: PathBuf,
    /// Each folder with the setting that makes it read-only, if one does. The deepest counts.
    pub folders: Vec<(PathBuf, Option<ReadOnly>)>,
}

/// A setting that makes a folder read-only, as it is spelled, with its place.
pub type ReadOnly = (&'static str, Place);

impl Access {
    /// That of a container, from what makes its root, and its mount at a folder, read-only.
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
            folders: mounts.chain([root]).collect(),
        }
    }

    /// What makes an absolute path read-only.
    pub fn denial(&self, path: &Path) -> Option<&ReadOnly> {
        let holding = self.folders.iter().filter(|(folder, _)| path.starts_with(folder));
        holding.max_by_key(|(folder, _)| folder.components().count())?.1.as_ref()
    }
}
