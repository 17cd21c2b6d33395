//! Opens a data directory, which yields the member's initial state and the workers that own the
//! files (contract-cluster.md, sections 6.3 to 6.5).

use std::sync::Arc;

use super::workers::DatabaseWorker;
use crate::config::Config;
use crate::member::DiskImage;
use crate::report::{LogLine, Stop};
use crate::state::{RaftRecord, Repair};
use crate::storage::backend::{self, BoltEngine, Failure, Layout, LogStore};
use crate::storage::directory;
use crate::storage::disk::Disk;
use crate::storage::unsynced::UnsyncedDisk;
use crate::storage::wal::WalSettings;

/// How a data directory is opened.
#[derive(Clone, Debug)]
pub struct OpenSettings {
    /// The database's storage engine.
    pub engine: BoltEngine,
    /// How the log is laid out.
    pub wal: WalSettings,
    /// Maps a configured path to a path on the disk.
    pub locate: fn(&str) -> String,
}

/// The contents of an opened data directory, and the workers that write to it.
#[derive(Debug)]
pub struct Opened {
    /// The member's initial state.
    pub image: DiskImage,
    /// The log's worker.
    pub log: LogStore,
    /// The database's worker.
    pub database: DatabaseWorker,
}

/// Why a data directory cannot be opened.
#[derive(Debug)]
pub enum OpenError {
    /// The directory is not a member's data directory.
    Refused(Stop),
    /// The directory is unreadable or inconsistent.
    Failed(Failure),
}

impl<F: Into<Failure>> From<F> for OpenError {
    fn from(failure: F) -> OpenError {
        OpenError::Failed(failure.into())
    }
}

/// Where a member's files are.
pub fn layout(config: &Config, locate: fn(&str) -> String) -> Layout {
    let snap_dir_named = config.snap_dir();
    Layout {
        wal_dir: locate(&config.wal_dir()),
        snap_dir: locate(&snap_dir_named),
        snap_dir_named,
        max_wals: config.max_wals,
        max_snapshots: config.max_snapshots,
        defragment_from_bytes: config.bootstrap_defrag_bytes,
        compat: config.compat,
        v2_data: config.v2_data_policy(),
    }
}

/// Opens a member's data directory; a new one gets an empty database. Log messages are appended to
/// `lines`, even on failure.
///
/// # Errors
///
/// If the directory's content is refused, or its log or database is unreadable, damaged or cannot
/// be repaired.
pub fn open(
    disk: &Arc<dyn Disk>,
    config: &Config,
    settings: &OpenSettings,
    lines: &mut Vec<LogLine>,
) -> Result<Opened, OpenError> {
    let unsynced: Arc<dyn Disk> = Arc::new(UnsyncedDisk(Arc::clone(disk)));
    let disk = if config.unsafe_no_fsync { &unsynced } else { disk };
    let data_dir = &config.data_dir;
    let found = directory::inspect(&**disk, &(settings.locate)(data_dir), data_dir, config.compat);
    lines.extend(found.lines);
    if let Some(stop) = found.refusal {
        return Err(OpenError::Refused(stop));
    }
    let layout = layout(config, settings.locate);
    let wal = WalSettings { planted: config.planted, ..settings.wal };
    let mut opened = backend::open(disk, &settings.engine, layout, wal, lines)?;
    if let Some(log) = &opened.log {
        let v2_members = opened.v2_members.as_ref();
        let record = RaftRecord { snapshot: &log.snapshot, v2_members, entries: &log.entries };
        if let Some(repair) = Repair::of(&opened.database, record, config) {
            opened.database.apply(&repair.rows);
            opened.backend.repair(repair.rows)?;
            lines.extend(repair.lines);
        }
    }
    let database = DatabaseWorker::new(opened.backend, config.clone());
    let image =
        DiskImage { log: opened.log, database: opened.database, database_size: database.size() };
    Ok(Opened { image, log: opened.store, database })
}
