//! Describes another version of the user's files, such as that of an earlier commit.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::container::clean;

/// The files that differ from those on disk. The default replaces none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replaced(BTreeMap<PathBuf, Option<PathBuf>>);

/// The absolute path of a file that need not exist, without links to directories.
fn identity(path: &Path) -> PathBuf {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let resolved = absolute.ancestors().skip(1).find_map(|above| {
        Some(above.canonicalize().ok()?.join(absolute.strip_prefix(above).ok()?))
    });
    clean(&resolved.unwrap_or(absolute))
}

impl Replaced {
    /// Gives a path the content of another file. With `None`, there is no file at that path.
    pub fn insert(&mut self, path: &Path, content: Option<PathBuf>) {
        self.0.insert(identity(path), content);
    }

    /// The file on disk that has the content of a path. `None` if this version lacks the path.
    pub fn locate(&self, path: &Path) -> Option<PathBuf> {
        if self.0.is_empty() {
            return Some(path.to_owned());
        }
        let linked = || self.0.get(&path.canonicalize().ok()?);
        self.0.get(&identity(path)).or_else(linked).cloned().unwrap_or(Some(path.to_owned()))
    }

    /// The entries of a directory in this version, given those on disk.
    pub(crate) fn list(&self, directory: &Path, mut on_disk: Vec<PathBuf>) -> Vec<PathBuf> {
        let own = identity(&directory.join("_"));
        let others = self.0.keys().filter(|path| path.parent() == own.parent());
        on_disk.extend(others.filter_map(|path| Some(directory.join(path.file_name()?))));
        on_disk.retain(|path| self.locate(path).is_some());
        crate::distinct(on_disk)
    }
}
