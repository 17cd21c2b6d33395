//! The files in a member's `snap` directory other than the database: `.snap` files, received
//! `.snap.db` files, and leftover temporary files (contract-cluster.md, sections 6.1 and 6.4).

use bytes::Bytes;

use super::error::Cause;
use crate::message::SnapshotMark;
use crate::report::LogLine;
use crate::storage::disk::{Disk, File, Path, join, sync_ancestors};
use crate::storage::snap::{self, MembersImage};

/// The database's name.
pub(super) const DATABASE: &str = "db";
/// File name prefix of a database that is being created or received.
pub(super) const BUILDING: &str = "tmp";
/// File name prefix of a defragmentation's temporary copy.
pub(super) const DEFRAGMENTING: &str = "db.tmp.";
const SNAPSHOT: &str = ".snap";
const RECEIVED: &str = ".snap.db";

/// The file name of the database received with the snapshot at `index`.
pub(super) fn received(index: u64) -> String {
    format!("{index:016x}{RECEIVED}")
}

/// The snapshot index in the name of a `.snap.db` file.
fn received_index(name: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_suffix(RECEIVED)?, 16).ok()
}

/// Names in a directory, sorted.
fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<String>, Cause> {
    disk.list(dir).map_err(Cause::io("readdir", dir))
}

/// Removes a file if it exists.
pub(super) fn remove(disk: &dyn Disk, path: &Path) -> Result<(), Cause> {
    disk.remove_if_exists(path).map_err(Cause::io("remove", path))
}

/// Makes a directory and its parents, durably.
pub(super) fn make_dir(disk: &dyn Disk, dir: &Path) -> Result<(), Cause> {
    if disk.exists(dir).map_err(Cause::io("stat", dir))? {
        return Ok(());
    }
    disk.create_dir_all(dir).map_err(Cause::io("mkdir", dir))?;
    sync_ancestors(disk, dir).map_err(|(dir, error)| Cause::io("fsync", dir)(error))
}

/// Removes temporary files left by interrupted snapshot transfers and defragmentations.
pub(super) fn remove_temporary(
    disk: &dyn Disk,
    dir: &Path,
    lines: &mut Vec<LogLine>,
) -> Result<(), Cause> {
    for name in list(disk, dir)? {
        let path = join(dir, &name);
        if name.starts_with(DEFRAGMENTING) {
            let text = "found orphaned defragmentation file; deleting";
            lines.push(LogLine::info(text).with("path", &*name));
        } else if !name.starts_with(BUILDING) {
            continue;
        }
        remove(disk, &path)?;
    }
    Ok(())
}

/// For a planted defect: installs partly written temporary files as the member's database.
pub(super) fn take_temporary(disk: &dyn Disk, dir: &Path) -> Result<(), Cause> {
    for name in list(disk, dir)? {
        if name.starts_with(BUILDING) {
            let path = join(dir, &name);
            disk.rename(&path, &join(dir, DATABASE)).map_err(Cause::io("rename", path))?;
        }
    }
    Ok(())
}

/// A file that is written sequentially.
#[derive(Debug)]
pub(super) struct NewFile {
    path: String,
    file: Box<dyn File>,
    size_bytes: u64,
}

impl NewFile {
    /// Creates the file, replacing any leftover from an earlier attempt.
    pub fn create(disk: &dyn Disk, path: String) -> Result<NewFile, Cause> {
        remove(disk, &path)?;
        let file = disk.create(&path).map_err(Cause::io("open", &*path))?;
        Ok(NewFile { path, file, size_bytes: 0 })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn write(&mut self, bytes: &[u8]) -> Result<(), Cause> {
        self.file.write_at(self.size_bytes, bytes).map_err(Cause::io("write", &*self.path))?;
        self.size_bytes += bytes.len() as u64;
        Ok(())
    }

    /// Syncs the file, but not its directory.
    pub fn sync(&mut self) -> Result<(), Cause> {
        self.file.sync_data().map_err(Cause::io("fsync", &*self.path))
    }
}

/// Writes and syncs a `.snap` file. The caller must sync the directory.
pub(super) fn write_snapshot(
    disk: &dyn Disk,
    dir: &Path,
    mark: &SnapshotMark,
    members: &MembersImage,
) -> Result<(), Cause> {
    let path = join(dir, &snap::file_name(mark));
    // A file left by an earlier attempt was never recorded in the log, so it can be replaced.
    let mut file = NewFile::create(disk, path)?;
    let written = file.write(&snap::encode(mark, members)).and_then(|()| file.sync());
    written.inspect_err(|_| disk.discard(file.path()))
}

/// A snapshot to start from.
#[derive(Debug, Default)]
pub(super) struct Chosen {
    /// The snapshot's position in the log; index 0 if there is no snapshot.
    pub mark: SnapshotMark,
    /// The JSON of its v2 store, if its `.snap` file was read.
    pub v2_store: Option<Bytes>,
    /// The newer `.snap` files that are unreadable.
    pub broken: Vec<Broken>,
}

/// A `.snap` file that cannot be read.
#[derive(Debug)]
pub(super) struct Broken {
    path: String,
    error: String,
}

/// The newest of `marks` (sorted oldest first) that has a readable `.snap` file, or else the mark
/// of an empty log. As in etcd, a file counts as broken whatever the reason that it cannot be read.
pub(super) fn newest_snapshot(
    disk: &dyn Disk,
    dir: &Path,
    marks: &[SnapshotMark],
) -> Result<Chosen, Cause> {
    let mut chosen = Chosen::default();
    if !disk.exists(dir).map_err(Cause::io("stat", dir))? {
        return Ok(chosen);
    }
    for name in list(disk, dir)?.iter().rev().filter(|name| name.ends_with(SNAPSHOT)) {
        let path = join(dir, name);
        let (in_file, v2_store) = match read_snapshot(disk, &path) {
            Ok(content) => content,
            Err(error) => {
                chosen.broken.push(Broken { path, error });
                continue;
            }
        };
        let is_same =
            |mark: &&SnapshotMark| (mark.index, mark.term) == (in_file.index, in_file.term);
        if let Some(mark) = marks.iter().rev().find(is_same) {
            // Before 3.5, only the file has the configuration.
            let conf_state = mark.conf_state.clone().or(in_file.conf_state);
            chosen.mark = SnapshotMark { conf_state, ..in_file };
            chosen.v2_store = Some(v2_store);
            break;
        }
    }
    Ok(chosen)
}

/// Renames unreadable `.snap` files to `.broken`.
pub(super) fn set_aside(
    disk: &dyn Disk,
    broken: &[Broken],
    lines: &mut Vec<LogLine>,
) -> Result<(), Cause> {
    for Broken { path, error } in broken {
        let broken_path = format!("{path}.broken");
        let line = LogLine::warn("failed to read a snap file");
        lines.push(line.with("path", path).with("error", error));
        disk.rename(path, &broken_path).map_err(Cause::io("rename", path))?;
        let line = LogLine::warn("renamed to a broken snap file");
        lines.push(line.with("path", path).with("broken-path", broken_path));
    }
    Ok(())
}

/// The position and the v2 store in a `.snap` file, or the error's text for the log.
fn read_snapshot(disk: &dyn Disk, path: &Path) -> Result<(SnapshotMark, Bytes), String> {
    let bytes = read(disk, path).map_err(|error| error.to_string())?;
    snap::decode(&bytes).map_err(|error| error.to_string())
}

/// All bytes of a file.
fn read(disk: &dyn Disk, path: &Path) -> Result<Vec<u8>, Cause> {
    let file = disk.open_read_only(path).map_err(Cause::io("open", path))?;
    let mut bytes = vec![0; file.len().map_err(Cause::io("stat", path))? as usize];
    let read = file.read_at(0, &mut bytes).map_err(Cause::io("read", path))?;
    bytes.truncate(read);
    Ok(bytes)
}

/// Removes `.snap.db` files below `index`, which recovery no longer needs.
pub(super) fn remove_orphans(
    disk: &dyn Disk,
    dir: &Path,
    index: u64,
    lines: &mut Vec<LogLine>,
) -> Result<(), Cause> {
    for name in list(disk, dir)? {
        if received_index(&name).is_some_and(|received| received < index) {
            let path = join(dir, &name);
            let text = "found orphaned .snap.db file; deleting";
            lines.push(LogLine::info(text).with("path", &*path));
            remove(disk, &path)?;
        }
    }
    Ok(())
}

/// Removes the oldest `.snap` files until `keep` remain; zero keeps all. Snapshots that are not
/// recorded in the log are removed first, because recovery cannot use them.
pub(super) fn purge_snapshots(
    disk: &dyn Disk,
    dir: &Path,
    keep: usize,
    is_recorded: impl Fn(u64) -> bool,
    lines: &mut Vec<LogLine>,
) -> Result<(), Cause> {
    let names = list(disk, dir)?;
    let mut files: Vec<&String> = names.iter().filter(|name| name.ends_with(SNAPSHOT)).collect();
    // The sort is stable, so both groups stay in the order of their age.
    files.sort_by_key(|name| snapshot_index(name).is_none_or(&is_recorded));
    purge(disk, dir, files, keep, lines)
}

/// The index in a file name of the form `<term>-<index>.snap`.
fn snapshot_index(name: &str) -> Option<u64> {
    let (_, index) = name.strip_suffix(SNAPSHOT)?.split_once('-')?;
    u64::from_str_radix(index, 16).ok()
}

/// Removes the oldest `.snap.db` files until `keep` remain, not counting those that await
/// installation; zero keeps all.
pub(super) fn purge_received(
    disk: &dyn Disk,
    dir: &Path,
    keep: usize,
    is_awaited: impl Fn(u64) -> bool,
    lines: &mut Vec<LogLine>,
) -> Result<(), Cause> {
    let names = list(disk, dir)?;
    let is_purgeable =
        |name: &&String| received_index(name).is_some_and(|index| !is_awaited(index));
    let files = names.iter().filter(is_purgeable).collect();
    purge(disk, dir, files, keep, lines)
}

/// Removes all but the last `keep` of these files; zero keeps all.
fn purge(
    disk: &dyn Disk,
    dir: &Path,
    files: Vec<&String>,
    keep: usize,
    lines: &mut Vec<LogLine>,
) -> Result<(), Cause> {
    let excess = if keep == 0 { 0 } else { files.len().saturating_sub(keep) };
    for name in &files[..excess] {
        let path = join(dir, name);
        remove(disk, &path)?;
        lines.push(LogLine::info("purged").with("path", path));
    }
    Ok(())
}
