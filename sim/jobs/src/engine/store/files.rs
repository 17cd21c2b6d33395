//! Writes files atomically, and copies directories.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use detsim::Json;

use crate::engine::{About, Usage};

/// Copies a directory recursively, except for the top-level entries that are named in `left_out`.
/// Symlinks and special files are not copied. Unlike `detsim_process::copy_directory`, this does
/// not copy the permissions of directories, so files can be added to the copy of a read-only one.
///
/// # Errors
///
/// If a file cannot be read or written.
pub fn copy_tree(from: &Path, to: &Path, left_out: &[&str]) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let name = entry.file_name();
        let kind = entry.file_type()?;
        if left_out.iter().any(|other| name == *other) {
            continue;
        }
        if kind.is_dir() {
            copy_tree(&entry.path(), &to.join(name), &[])?;
        } else if kind.is_file() {
            fs::copy(entry.path(), to.join(name))?;
        }
    }
    Ok(())
}

/// The names of a directory's entries. A missing directory has none.
///
/// # Errors
///
/// If the directory cannot be listed.
pub fn names_in(directory: &Path) -> io::Result<Vec<String>> {
    match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => {
            entries?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
        }
    }
}

/// Writes a file atomically, creating its parent directories. Readers see the old or the new
/// content, but the file is not synced. A pipe or a device is written in place.
///
/// # Errors
///
/// If a file cannot be written.
pub fn write(path: &Path, contents: impl AsRef<[u8]>) -> Result<(), Usage> {
    write_atomically(path, |file| file.write_all(contents.as_ref()), |_| Ok(())).in_file(path)
}

/// Like [`write`], for a record, which may be too large to be built in memory first.
pub(super) fn write_json(path: &Path, record: &impl Json) -> Result<(), Usage> {
    write_atomically(path, |file| record.write_json(file), |_| Ok(())).in_file(path)
}

/// Like [`write`], but the new content has reached the disk on return. After a power loss at any
/// earlier time, the file has its old or its new content.
///
/// # Errors
///
/// If a file cannot be written or synced.
pub fn write_durably(path: &Path, contents: impl AsRef<[u8]>) -> Result<(), Usage> {
    write_atomically(path, |file| file.write_all(contents.as_ref()), File::sync_all)
        .and_then(|()| sync_name(path))
        .in_file(path)
}

/// Syncs the directory that holds a file or a directory, so that its name survives a power loss.
///
/// # Errors
///
/// If the path does not exist, or its directory cannot be synced.
pub fn sync_name(path: &Path) -> io::Result<()> {
    fs::canonicalize(path)?.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}

/// If `name` is that of a file which a killed [`write`] has left behind, returns the name of the
/// file that it was to become.
pub fn target_of_partial(name: &str) -> Option<&str> {
    let (target, process) = name.strip_suffix(".part")?.rsplit_once('.')?;
    process.parse::<u32>().is_ok().then_some(target)
}

/// `sync` gets the new file before that replaces the old one.
fn write_atomically(
    path: &Path,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
    sync: fn(&File) -> io::Result<()>,
) -> io::Result<()> {
    // Write through a symlink instead of replacing it. A path that leads to no file, such as a
    // dangling symlink, cannot be resolved and is used as it is.
    let path = &fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let before = fs::metadata(path).ok();
    if before.as_ref().is_some_and(|found| !found.is_file()) {
        // A pipe or a terminal cannot be replaced by a rename.
        return fill(&mut File::create(path)?);
    }
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    let mut partial = path.as_os_str().to_owned();
    partial.push(format!(".{}.part", std::process::id()));
    let written = File::create(&partial)
        .and_then(|mut file| {
            fill(&mut file)?;
            if let Some(before) = &before {
                file.set_permissions(before.permissions())?;
            }
            sync(&file)
        })
        .and_then(|()| fs::rename(&partial, path));
    if written.is_err() {
        // The first error is the one to report, and the partial file may not exist.
        let _ = fs::remove_file(&partial);
    }
    written
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_atomic_and_preserve_the_file_mode() {
        use std::os::unix::fs::PermissionsExt;
        let location = std::env::temp_dir().join(format!("detsim-files-{}", std::process::id()));
        let _ = fs::remove_dir_all(&location);
        let file = location.join("script");
        write(&file, "one").unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o750)).unwrap();
        write(&file, "two").unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), "two");
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o750);
        assert!(write(&file.join("below"), "three").is_err());
        assert_eq!(fs::read_dir(&location).unwrap().count(), 1);
        fs::remove_dir_all(location).unwrap();
    }
}
