//! Offline defragmentation of a member's database: `etcdutl defrag`.

use std::sync::Arc;

use super::{BackupError, NamedPath, SNAP_DIR};
use crate::report::LogLine;
use crate::storage::backend::defragment;
use crate::storage::bolt::{Bolt, BoltOptions};
use crate::storage::disk::Disk;

/// Rewrites the database of a data directory. The copy replaces the original once it is complete.
///
/// # Errors
///
/// If the database is missing or damaged, or its copy cannot be written.
pub fn defragment(
    disk: &Arc<dyn Disk>,
    data_dir: &NamedPath,
    lines: &mut Vec<LogLine>,
) -> Result<(), BackupError> {
    let refuse = |cause: BackupError| BackupError::Defragment {
        data_dir: data_dir.clone(),
        cause: Box::new(cause),
    };
    rewrite(disk, data_dir, lines).map_err(refuse)
}

fn rewrite(
    disk: &Arc<dyn Disk>,
    data_dir: &NamedPath,
    lines: &mut Vec<LogLine>,
) -> Result<(), BackupError> {
    let snap_dir = data_dir.below(SNAP_DIR);
    let file = snap_dir.below("db");
    let copy = snap_dir.below("db.tmp.0");
    // etcdutl reports a missing database as a failed `stat`.
    disk.open(&file.path).map_err(BackupError::io("stat", &file))?;
    let database = Bolt::open(Arc::clone(disk), &file.path, BoltOptions::ETCD)?;
    let before = database.size();
    lines.push(defragment::begun_line(&file.named, before));
    disk.remove_if_exists(&copy.path).map_err(BackupError::io("remove", &copy))?;
    database.compact_into(Arc::clone(disk), &copy.path, BoltOptions::ETCD)?;
    drop(database);
    if let Err(error) = disk.rename(&copy.path, &file.path) {
        disk.discard(&copy.path);
        return Err(BackupError::io("rename", &copy)(error));
    }
    disk.sync_dir(&snap_dir.path).map_err(BackupError::io("fsync", &snap_dir))?;
    let database = Bolt::open(Arc::clone(disk), &file.path, BoltOptions::ETCD)?;
    lines.push(defragment::finished_line(&file.named, before, database.size()));
    Ok(())
}
