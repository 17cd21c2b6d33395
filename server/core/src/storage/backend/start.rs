//! Startup recovery (contract-cluster.md, sections 6.3 and 6.5): chooses the newest snapshot that
//! has both a log record and a file, and the database that covers it.

use std::sync::Arc;

use super::engine::{BoltEngine, Database};
use super::error::{Cause, Failure, OPEN_FAILED, START_FAILED};
use super::files::{self, Broken, Chosen, DATABASE};
use super::{Backend, Layout, LogStore, defragment, replace, take_received};
use crate::config::CompatVersion;
use crate::membership::Membership;
use crate::planted::{Defect, Planted};
use crate::report::LogLine;
use crate::storage::database::DatabaseNumber;
use crate::storage::disk::{Disk, Path, join};
use crate::storage::log::{EntryKind, LogImage};
use crate::storage::schema::DatabaseImage;
use crate::storage::snap::V2Store;
use crate::storage::wal::{self, LogWriter, WalSettings};

/// A member's opened storage and its recovered content.
#[derive(Debug)]
pub struct Opened {
    /// The log's files.
    pub store: LogStore,
    /// The log, if there is one, from the chosen snapshot on.
    pub log: Option<LogImage>,
    /// The database's files.
    pub backend: Backend,
    /// The database's content.
    pub database: DatabaseImage,
    /// The membership in the snapshot's v2 store, or an empty one if the log has no snapshot. It is
    /// `None` if there is no log, if the database has a storage version (3.6 and later), or if the
    /// snapshot's file is missing.
    pub v2_members: Option<Membership>,
}

/// Opens a member's log, snapshots and database, creating an empty database if there is none. Log
/// lines are appended to `lines`, even on failure.
///
/// # Errors
///
/// If a file is locked, unreadable or damaged, or the log, the snapshots and the database do not
/// fit together.
pub fn open(
    disk: &Arc<dyn Disk>,
    engine: &BoltEngine,
    layout: Layout,
    settings: WalSettings,
    lines: &mut Vec<LogLine>,
) -> Result<Opened, Failure> {
    let wal_dir = layout.wal_dir.clone();
    let database_path = layout.logged_database_path();
    let opened = recover_storage(disk, engine, layout, settings, lines);
    opened.map_err(|failure| failure.opening(&wal_dir, &database_path))
}

/// Does the work of [`open`], which adds the path to an error.
fn recover_storage(
    disk: &Arc<dyn Disk>,
    engine: &BoltEngine,
    layout: Layout,
    settings: WalSettings,
    lines: &mut Vec<LogLine>,
) -> Result<Opened, Failure> {
    let dir = &*layout.snap_dir;
    let wal_dir = &*layout.wal_dir;
    let defect = settings.planted;
    let engine = &engine.with_defect(defect);
    // Planted defect: a partly written temporary file becomes the database.
    if defect.is(Defect::SnapTmpUsed) {
        let taken =
            files::make_dir(&**disk, dir).and_then(|()| files::take_temporary(&**disk, dir));
        taken.map_err(Failure::fatal(START_FAILED))?;
    }
    let Survey { database, has_log, chosen, v2_members } =
        survey(disk, engine, &layout, defect, lines)?;
    let had_database = database.is_some();
    let mark = chosen.mark;
    prepare(&**disk, dir, &chosen.broken, lines).map_err(Failure::fatal(START_FAILED))?;
    let database = database.map_or_else(|| create_database(disk, engine, dir), Ok)?;

    // Find the database that covers the snapshot.
    let mut database = defragment::at_start(disk, engine, &layout, database, lines)?;
    let mut image = read(&database)?;
    if mark.index > 0 {
        let recovery = Recovery { disk, engine, layout: &layout, had_database, index: mark.index };
        (database, image) = recovery.recover(database, image, lines)?;
    } else if has_log {
        lines.push(LogLine::info("No snapshot found. Recovering WAL from scratch!"));
    }
    // As in etcd, a member whose cluster has a version must have had a database file. A new
    // database has no version, so this happens only if a `.snap.db` took the place of a lost one.
    let version = image.cluster_version().map_err(Failure::fatal(START_FAILED))?;
    if !had_database && version.is_some() {
        // etcd removes that file too. If it stayed, the next start would not notice the loss.
        files::remove(&**disk, &join(dir, DATABASE)).map_err(Failure::fatal(START_FAILED))?;
        let path = layout.logged_database_path();
        return Err(Failure::fatal(START_FAILED)(Cause::Missing { path }));
    }

    // Open the log at the snapshot, and check that it reaches the database's index.
    let (writer, mut log, notes) = LogWriter::open_at(Arc::clone(disk), wal_dir, settings, &mark)?;
    if let Some(log) = &mut log {
        log.snapshot.conf_state.clone_from(&mark.conf_state);
        assert_eq!(log.snapshot.index, mark.index, "the log follows the chosen snapshot");
    }
    // Without a log, the member either gets its state from peers or refuses to bootstrap again.
    let consistent = consistent_index(&image)?;
    if let Some(last) = log.as_ref().map(LogImage::last_index)
        && last < consistent
        && !defect.is(Defect::BootDatabaseAhead)
    {
        let cause = Cause::Ahead { path: layout.logged_database_path(), consistent, last };
        return Err(Failure::panic("database is ahead of the raft log")(cause));
    }
    lines.extend(notes.into_iter().map(|note| LogLine::warn(note)));
    let store = LogStore::new(Arc::clone(disk), layout.clone(), writer, mark.index, defect);
    let backend = Backend {
        disk: Arc::clone(disk),
        engine: *engine,
        layout,
        database,
        pins: Default::default(),
        arriving: Default::default(),
        awaiting_install: Default::default(),
        received: Default::default(),
        temporary_count: 0,
        committed: DatabaseNumber(0),
        defect,
        lines: Vec::new(),
    };
    Ok(Opened { store, log, backend, database: image, v2_members })
}

/// The contents of a data directory, before anything in it is changed.
struct Survey {
    database: Option<Database>,
    has_log: bool,
    chosen: Chosen,
    v2_members: Option<Membership>,
}

/// Chooses the snapshot, and refuses a directory with v2 data. It only reads, so that etcd finds a
/// refused directory as it left it. The exception is an empty database file, which is initialized.
fn survey(
    disk: &Arc<dyn Disk>,
    engine: &BoltEngine,
    layout: &Layout,
    defect: Planted,
    lines: &mut Vec<LogLine>,
) -> Result<Survey, Failure> {
    let path = join(&layout.snap_dir, DATABASE);
    let exists = disk.exists(&path).map_err(Cause::io("stat", &*path));
    let mut database = None;
    if exists.map_err(Failure::fatal(START_FAILED))? {
        database = Some(engine.open(disk, &path).map_err(Failure::panic(OPEN_FAILED))?);
    }
    let has_log = wal::exists(&**disk, &layout.wal_dir)?;
    if !has_log {
        return Ok(Survey { database, has_log, chosen: Chosen::default(), v2_members: None });
    }
    let meta = match &database {
        Some(database) => database.meta().map_err(Failure::panic(OPEN_FAILED))?,
        None => DatabaseImage::new(),
    };
    let chosen = choose(&**disk, layout, &meta, defect)?;
    let v2_members = if meta.has_storage_version() {
        None
    } else {
        read_v2_store(&**disk, layout, &chosen, consistent_index(&meta)?, lines)?
    };
    Ok(Survey { database, has_log, chosen, v2_members })
}

/// Checks the snapshot's v2 store and the entries after it for v2 data. Returns the membership at
/// the snapshot, unless its file is missing.
fn read_v2_store(
    disk: &dyn Disk,
    layout: &Layout,
    chosen: &Chosen,
    consistent_index: u64,
    lines: &mut Vec<LogLine>,
) -> Result<Option<Membership>, Failure> {
    let store = chosen.v2_store.as_deref().map(V2Store::parse).transpose();
    let store = store.map_err(Failure::panic("failed to recover from snapshot"))?;
    // Without a snapshot, the replay starts from an empty membership, which needs no file.
    let has_membership = store.is_some() || chosen.mark.index == 0;
    let V2Store { membership, mut data } = store.unwrap_or_default();
    let (entries, hard_state) = wal::entries(disk, &layout.wal_dir, &chosen.mark)?;
    for entry in entries.iter().filter(|entry| entry.kind == EntryKind::Normal) {
        // The log's commit index can lag behind, but whatever the database covers was committed.
        if entry.index <= hard_state.commit.max(consistent_index) {
            data.apply(&entry.data);
        } else {
            data.apply_uncommitted(&entry.data);
        }
    }
    let checked = data.check("the data directory", layout.v2_data);
    lines.extend(checked.map_err(Failure::fatal("illegal v2store content"))?);
    Ok(has_membership.then_some(membership))
}

/// Creates the directory if needed, and clears it of temporary and broken files.
fn prepare(
    disk: &dyn Disk,
    dir: &Path,
    broken: &[Broken],
    lines: &mut Vec<LogLine>,
) -> Result<(), Cause> {
    files::make_dir(disk, dir)?;
    files::remove_temporary(disk, dir, lines)?;
    files::set_aside(disk, broken, lines)?;
    // The previous process may have been killed before it synced the directory.
    disk.sync_dir(dir).map_err(Cause::io("fsync", dir))
}

/// Creates an empty database atomically, and opens it.
fn create_database(
    disk: &Arc<dyn Disk>,
    engine: &BoltEngine,
    dir: &Path,
) -> Result<Database, Failure> {
    let building = join(dir, &format!("{}0", files::BUILDING));
    let path = join(dir, DATABASE);
    let created = engine.create(disk, &building).map_err(Cause::from);
    let created = created.and_then(|()| replace(&**disk, dir, &building, &path));
    created.inspect_err(|_| disk.discard(&building)).map_err(Failure::panic(OPEN_FAILED))?;
    engine.open(disk, &path).map_err(Failure::panic(OPEN_FAILED))
}

fn read(database: &Database) -> Result<DatabaseImage, Failure> {
    database.image().map_err(Failure::panic(OPEN_FAILED))
}

/// The consistent index stored in a database, or 0.
fn consistent_index(image: &DatabaseImage) -> Result<u64, Failure> {
    let index = image.consistent_index().map_err(Failure::fatal(START_FAILED))?;
    Ok(index.unwrap_or(0))
}

/// The snapshot to start from. `meta` has the database's metadata.
fn choose(
    disk: &dyn Disk,
    layout: &Layout,
    meta: &DatabaseImage,
    defect: Planted,
) -> Result<Chosen, Failure> {
    let mut marks = wal::snapshots(disk, &layout.wal_dir).map_err(Failure::fatal(START_FAILED))?;
    let last = marks.last().cloned().unwrap_or_default();
    // Planted defect: only the last snapshot is tried, and the start fails below if it has no file.
    if defect.is(Defect::SnapOrder) {
        marks.retain(|mark| mark.index == last.index);
    }
    let newest_file = || {
        files::newest_snapshot(disk, &layout.snap_dir, &marks).map_err(Failure::fatal(START_FAILED))
    };
    let without_file = Chosen { mark: last.clone(), ..Chosen::default() };
    let chosen = match layout.compat {
        CompatVersion::V3_5 | CompatVersion::V3_6 => newest_file()?,
        CompatVersion::V3_7 if meta.has_storage_version() => without_file,
        // 3.7 can start without a `.snap` file. But if an older version wrote the database, its
        // membership may need a repair from the v2 store in that file, so the file is read if the
        // last snapshot has one.
        CompatVersion::V3_7 => {
            let file = newest_file()?;
            if file.mark.index == last.index { file } else { without_file }
        }
    };
    if chosen.mark.index < last.index && defect.is(Defect::SnapOrder) {
        return Err(Failure::fatal(START_FAILED)(Cause::NoSnapshotDatabase { index: last.index }));
    }
    Ok(chosen)
}

/// Recovery from a snapshot.
struct Recovery<'a> {
    disk: &'a Arc<dyn Disk>,
    engine: &'a BoltEngine,
    layout: &'a Layout,
    /// Whether the database file existed at startup.
    had_database: bool,
    /// The snapshot's index.
    index: u64,
}

impl Recovery<'_> {
    /// Returns the database that covers the snapshot: the member's own, or else the received one.
    fn recover(
        &self,
        own: Database,
        image: DatabaseImage,
        lines: &mut Vec<LogLine>,
    ) -> Result<(Database, DatabaseImage), Failure> {
        let consistent = consistent_index(&image)?;
        let index_line = |text: &str| {
            LogLine::info(text)
                .with("consistent-index", consistent)
                .with("snapshot-index", self.index)
        };
        let (database, image) = if self.index <= consistent {
            lines.push(index_line("Skipping snapshot backend"));
            (own, image)
        } else {
            lines.push(index_line("Recovering from snapshot backend"));
            drop(own);
            let Recovery { disk, engine, layout, index, .. } = *self;
            let taken = take_received(disk, engine, &layout.snap_dir, index, None);
            if matches!(taken, Err(Cause::NoSnapshotDatabase { .. })) {
                let line = LogLine::warn("failed to find [SNAPSHOT-INDEX].snap.db");
                let path = format!("{}/{}", layout.snap_dir_named, files::received(index));
                let line = line.with("snapshot-index", index);
                let line = line.with("snapshot-file-path", path);
                lines.push(line.with("error", "snap: snapshot file doesn't exist"));
            }
            let failed = "failed to recover v3 backend from snapshot";
            let database = taken.map_err(Failure::panic(failed))?;
            let image = read(&database)?;
            (database, image)
        };
        let consistent = consistent_index(&image)?;
        // Only a received database can still be behind here. Like etcd, check it only if the member
        // had a database, and tolerate one that has never saved its index.
        if self.had_database && consistent < self.index {
            if consistent != 0 {
                let path = self.layout.logged_database_path();
                let cause = Cause::Mismatch { path, consistent, snapshot: self.index };
                return Err(Failure::fatal(START_FAILED)(cause));
            }
            let line = LogLine::warn("consistent index was never saved");
            lines.push(line.with("snapshot-index", self.index));
        }
        Ok((database, image))
    }
}
