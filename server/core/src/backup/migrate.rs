//! Offline migration of a data directory's storage version: `etcdutl migrate` (contract-cluster.md,
//! section 6.8; contract-api.md, section 11).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{BackupError, NamedPath, SNAP_DIR, WAL_DIR};
use crate::config::CompatVersion;
use crate::report::LogLine;
use crate::state::Proposal;
use crate::storage::bolt::{Bolt, BoltOptions};
use crate::storage::disk::Disk;
use crate::storage::schema::{self, DatabaseImage, UNWRITTEN_VERSION, bucket};
use crate::storage::wal::{self, LogRecord};
use crate::version::Version;

/// Parses the target version.
///
/// # Errors
///
/// If the text is not of the form `X.Y`, or names a version before 3.5.
pub fn target_version(text: &str) -> Result<Version, BackupError> {
    let wrong = |text: String| Err(BackupError::Target(text));
    if text.matches('.').count() != 1 {
        return wrong(format!("wrong target version format, expected \"X.Y\", got {text:?}"));
    }
    match Version::parse(&format!("{text}.0")) {
        Err(error) => wrong(format!("failed to parse target version: {error}")),
        Ok(version) if version < UNWRITTEN_VERSION => {
            wrong(format!("target version {text:?} not supported. Minimal \"3.5\""))
        }
        Ok(version) => Ok(version),
    }
}

/// Migrates a data directory to `target`. The log must be in that directory. With `is_forced`, a
/// refused migration still sets the storage version, whatever the reason for the refusal was.
///
/// # Errors
///
/// If the database or the log cannot be read or written, its version cannot be detected, or the
/// migration is unsupported and not forced.
pub fn migrate(
    disk: &Arc<dyn Disk>,
    data_dir: &NamedPath,
    target: &Version,
    is_forced: bool,
    compat: CompatVersion,
    lines: &mut Vec<LogLine>,
) -> Result<(), BackupError> {
    let file = data_dir.below(SNAP_DIR).below("db");
    // A missing database is reported here, as a failed `stat`, and so is never created.
    disk.open(&file.path).map_err(BackupError::io("stat", &file))?;
    let mut database = Bolt::open(Arc::clone(disk), &file.path, BoltOptions::ETCD)?;
    let meta = DatabaseImage::read_buckets(&database.read(), &[bucket::META])?;
    // As in etcd, a version that cannot be parsed counts as missing.
    let current = match meta.storage_version().ok().flatten() {
        Some(version) => version.major_minor(),
        // etcd 3.5 stores a term but no storage version, and older releases store neither.
        None if meta.mark()?.term > 0 => UNWRITTEN_VERSION,
        None => {
            let text = "failed to detect storage version. Please make sure you are using data dir \
                        from etcd v3.5 and older";
            lines.push(LogLine::error(text));
            return Err(BackupError::Migrate("missing term information".to_owned()));
        }
    };
    if current == *target {
        let line = LogLine::info("storage version up-to-date");
        lines.push(line.with("storage-version", current.short()));
        return Ok(());
    }
    let wal_dir = data_dir.below(WAL_DIR);
    let needed = needed_version(&**disk, &wal_dir)?;
    if current.major != target.major {
        let text = "Changing major storage version is not supported";
        let line = LogLine::error(text).with("storage-version", &current);
        lines.push(line.with("target-storage-version", target));
    }
    if let Some(text) = refusal(&current, target, needed, compat) {
        if !is_forced {
            return Err(BackupError::Migrate(text));
        }
        lines.push(LogLine::info("normal migrate failed, trying with force").with("error", text));
        let is_written = *target > UNWRITTEN_VERSION;
        lines.push(if is_written {
            LogLine::warn("forcefully set storage version").with("storage-version", target.short())
        } else {
            LogLine::warn("forcefully cleared storage version")
        });
        database.commit([schema::storage_version(is_written.then_some(target))])?;
        return Ok(());
    }
    for (version, change) in schema::migration(&current, target) {
        database.commit([change])?;
        lines.push(LogLine::info("updated storage version").with("new-storage-version", version));
    }
    Ok(())
}

/// Why the migration is refused unless it is forced.
fn refusal(
    current: &Version,
    target: &Version,
    needed: Option<Version>,
    compat: CompatVersion,
) -> Option<String> {
    let plan = |text: String| Some(format!("cannot create migration plan: {text}"));
    if current.major != target.major {
        return plan("changing major storage version is not supported".to_owned());
    }
    let newest = Version::parse(compat.cluster_version()).expect("the constant is a version");
    let highest = current.max(target);
    if *highest > newest {
        // A migration moves one minor version at a time, and the message names the first unknown
        // version on the way. Each step needs the schema of the higher of its two versions.
        let unknown =
            if target > current { current.max(&newest).next_minor() } else { current.clone() };
        return plan(format!("version {:?} is not supported", unknown.to_string()));
    }
    if target < current { schema::downgrade_refusal(target, needed) } else { None }
}

/// The oldest version that can read the log entries after the last snapshot.
fn needed_version(disk: &dyn Disk, dir: &NamedPath) -> Result<Option<Version>, BackupError> {
    let last = wal::snapshots(disk, &dir.path)?.last().map_or(0, |mark| mark.index);
    let mut entries = BTreeMap::new();
    for record in wal::records(disk, &dir.path)? {
        if let LogRecord::Entry(entry) = record {
            // An entry replaces all earlier records at or above its index.
            entries.split_off(&entry.index);
            entries.insert(entry.index, entry);
        }
    }
    let after_snapshot = entries.into_values().filter(|entry| entry.index > last);
    Ok(after_snapshot.filter_map(|entry| Proposal::min_version(&entry)).max())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_first_unknown_version_on_the_way() {
        let version = |minor| Version::new(3, minor, 0);
        for (current, target, unknown) in [(5, 9, 7), (8, 10, 9), (8, 5, 8)] {
            let text = refusal(&version(current), &version(target), None, CompatVersion::V3_6);
            let expected =
                format!("cannot create migration plan: version \"3.{unknown}.0\" is not supported");
            assert_eq!(text, Some(expected));
        }
    }
}
