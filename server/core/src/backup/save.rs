//! Saves a snapshot to a file atomically.

use super::{BackupError, NamedPath, has_hash};
use crate::proto::etcdserverpb::SnapshotResponse;
use crate::storage::disk::{Disk, parent};

/// The result of saving a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Saved {
    /// The file size.
    pub size_bytes: u64,
    /// The storage version reported by the server; empty before 3.6.
    pub version: String,
}

/// Writes a snapshot to a temporary `.part` file, which is renamed on success and removed on
/// failure. Only the length shows whether the snapshot ends in a hash. A restore verifies the hash.
///
/// # Errors
///
/// If the stream fails or ends without a hash, or the file cannot be written, synced or renamed.
/// If only the final sync of the directory fails, the complete snapshot stays under its final name.
pub fn save(
    disk: &dyn Disk,
    file: &NamedPath,
    messages: impl Iterator<Item = Result<SnapshotResponse, BackupError>>,
) -> Result<Saved, BackupError> {
    let part = file.beside(".part");
    let saved = save_through(disk, &part, file, messages);
    if saved.is_err() {
        disk.discard(&part.path);
    }
    saved
}

/// Writes the messages to the temporary file `part`, syncs it, and renames it to `target`.
fn save_through(
    disk: &dyn Disk,
    part: &NamedPath,
    target: &NamedPath,
    messages: impl Iterator<Item = Result<SnapshotResponse, BackupError>>,
) -> Result<Saved, BackupError> {
    // An earlier attempt may have left the file. If it cannot be removed, `create` fails below.
    let _ = disk.remove(&part.path);
    let opened = disk.create(&part.path).map_err(BackupError::io("open", part));
    let mut file =
        opened.map_err(|cause| BackupError::Part { path: part.clone(), cause: Box::new(cause) })?;
    let failed = |error| BackupError::Write(Box::new(error));
    let mut saved = Saved { size_bytes: 0, version: String::new() };
    for message in messages {
        let message = message.map_err(failed)?;
        let written = file.write_at(saved.size_bytes, &message.blob);
        written.map_err(BackupError::io("write", part)).map_err(failed)?;
        saved.size_bytes += message.blob.len() as u64;
        saved.version = message.version;
    }
    if !has_hash(saved.size_bytes) {
        return Err(BackupError::HashNotFound(saved.size_bytes));
    }
    let synced = file.sync_data().map_err(BackupError::io("fsync", part));
    synced.map_err(|error| BackupError::Sync(Box::new(error)))?;
    drop(file);
    let renamed = disk.rename(&part.path, &target.path).map_err(BackupError::io("rename", part));
    renamed.map_err(|cause| BackupError::Rename {
        from: part.clone(),
        to: target.clone(),
        cause: Box::new(cause),
    })?;
    disk.sync_dir(parent(&target.path)).map_err(BackupError::io("fsync", target))?;
    Ok(saved)
}
