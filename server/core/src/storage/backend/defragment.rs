//! Defragmentation: copies the database into a compact temporary file, which then replaces it. Runs
//! on request, and at startup if it would free enough space (contract-cluster.md, section 8.4).

use std::sync::Arc;

use super::engine::{BoltEngine, Database};
use super::error::{Failure, OPEN_FAILED, START_FAILED};
use super::files::{self, DATABASE};
use super::{Layout, replace};
use crate::config::quote::size;
use crate::report::LogLine;
use crate::storage::database::DatabaseSize;
use crate::storage::disk::{Disk, Path, join};

/// The log line for the start of a defragmentation.
pub(crate) fn begun_line(path: &str, now: DatabaseSize) -> LogLine {
    with_size(LogLine::info("defragmenting").with("path", path), now)
}

/// The log line for the end of a defragmentation.
pub(crate) fn finished_line(path: &str, before: DatabaseSize, now: DatabaseSize) -> LogLine {
    let change = |before: u64, now: u64| (i128::from(now) - i128::from(before)).to_string();
    LogLine::info("finished defragmenting directory")
        .with("path", path)
        .with("current-db-size-bytes-diff", change(before.total_bytes, now.total_bytes))
        .with("current-db-size-bytes", now.total_bytes)
        .with("current-db-size", size(now.total_bytes))
        .with("current-db-size-in-use-bytes-diff", change(before.in_use_bytes, now.in_use_bytes))
        .with("current-db-size-in-use-bytes", now.in_use_bytes)
        .with("current-db-size-in-use", size(now.in_use_bytes))
}

/// Adds the fields with the current size to a log line.
fn with_size(line: LogLine, now: DatabaseSize) -> LogLine {
    line.with("current-db-size-bytes", now.total_bytes)
        .with("current-db-size", size(now.total_bytes))
        .with("current-db-size-in-use-bytes", now.in_use_bytes)
        .with("current-db-size-in-use", size(now.in_use_bytes))
}

/// Replaces the database, whose size was `before`, with `copy` and opens the copy.
pub(super) fn switch_to_copy(
    disk: &Arc<dyn Disk>,
    engine: &BoltEngine,
    layout: &Layout,
    before: DatabaseSize,
    copy: &Path,
    lines: &mut Vec<LogLine>,
) -> Result<Database, Failure> {
    let path = join(&layout.snap_dir, DATABASE);
    replace(&**disk, &layout.snap_dir, copy, &path)
        .inspect_err(|_| disk.discard(copy))
        .map_err(Failure::fatal("failed to rename tmp database"))?;
    let database = engine.open(disk, &path).map_err(Failure::fatal(OPEN_FAILED))?;
    lines.push(finished_line(&layout.logged_database_path(), before, database.size()));
    Ok(database)
}

/// Defragments at startup, if that would free at least the configured threshold.
pub(super) fn at_start(
    disk: &Arc<dyn Disk>,
    engine: &BoltEngine,
    layout: &Layout,
    database: Database,
    lines: &mut Vec<LogLine>,
) -> Result<Database, Failure> {
    let now = database.size();
    let threshold = layout.defragment_from_bytes;
    if threshold == 0 {
        return Ok(database);
    }
    if now.total_bytes - now.in_use_bytes < threshold {
        let line = with_size(LogLine::info("Skipping defragmentation"), now);
        lines.push(
            line.with("experimental-bootstrap-defrag-threshold-bytes", threshold)
                .with("experimental-bootstrap-defrag-threshold", size(threshold)),
        );
        return Ok(database);
    }
    let copy = join(&layout.snap_dir, &format!("{}0", files::DEFRAGMENTING));
    lines.push(begun_line(&layout.logged_database_path(), now));
    database.copy_into(&copy).map_err(Failure::fatal(START_FAILED))?;
    drop(database);
    switch_to_copy(disk, engine, layout, now, &copy, lines)
}
