//! Opening a log: choosing the snapshot to start from, reading, and repairing a torn tail.

use std::io;
use std::sync::Arc;

use super::error::WalError;
use super::read::{Reader, Source};
use super::replay::{self, End, LogRecord, replay};
use super::segment::{self, Listing, SegmentName, Tail};
use super::{Wal, WalSettings, sync_ancestors};
use crate::message::SnapshotMark;
use crate::planted::Defect;
use crate::storage::disk::{Disk, File, Path, join};
use crate::storage::log::{HardState, LogEntry, LogImage, LogNumber};

/// The size of the blocks in which a torn segment is backed up.
const COPY_BYTES: usize = 64 * 1024;

/// etcd's log message at the end of a repair. The simulator counts repairs by it.
pub const REPAIRED: &str = "repaired WAL";

/// etcd's log messages when it cannot start from a log.
const UNOPENED: &str = "failed to open WAL";
const UNREADABLE: &str = "failed to read WAL, cannot be repaired";

/// Whether a directory holds a log.
///
/// # Errors
///
/// If the directory exists but cannot be listed.
pub fn exists(disk: &dyn Disk, dir: &Path) -> Result<bool, WalError> {
    match disk.list(dir) {
        Ok(names) => Ok(names.iter().any(|name| name.ends_with(".wal"))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(WalError::io("readdir", dir)(error)),
    }
}

/// The snapshots that a log can start from, oldest first: those at or below its commit index.
///
/// # Errors
///
/// If there is no log, or a segment is unreadable or damaged.
pub fn snapshots(disk: &dyn Disk, dir: &Path) -> Result<Vec<SnapshotMark>, WalError> {
    let names = segment::list(disk, dir)?.segments;
    replay::committed_snapshots(&open_read_only(disk, dir, &names)?)
}

/// The newest snapshot that a log may be started from; {0, 0} where there is none.
pub(super) fn newest(disk: &dyn Disk, dir: &Path) -> Result<SnapshotMark, WalError> {
    let marks = snapshots(disk, dir).map_err(WalError::refused("discovery failed"))?;
    Ok(marks.last().cloned().unwrap_or_default())
}

/// Every record of a log in order, up to the end or a torn tail, without opening it for appending.
///
/// # Errors
///
/// If there is no log, or a segment is unreadable or damaged.
pub fn records(disk: &dyn Disk, dir: &Path) -> Result<Vec<LogRecord>, WalError> {
    let names = segment::list(disk, dir)?.segments;
    replay::records(&open_read_only(disk, dir, &names)?)
}

/// The entries after one of a log's `snapshots`, and its hard state. Unlike opening the log, this
/// changes no file.
///
/// # Errors
///
/// If the segments do not reach back to the snapshot, or one is unreadable or damaged.
pub fn entries(
    disk: &dyn Disk,
    dir: &Path,
    snapshot: &SnapshotMark,
) -> Result<(Vec<LogEntry>, HardState), WalError> {
    let names = segment::list(disk, dir)?.segments;
    let sources = following(&names, snapshot.index)
        .and_then(|names| open_read_only(disk, dir, names))
        .map_err(WalError::refused(UNOPENED))?;
    replay::entries(&sources, snapshot).map_err(WalError::refused(UNREADABLE))
}

impl Wal {
    /// Opens a log at its newest usable snapshot. Also returns its content, and warnings about
    /// ignored files and repairs.
    ///
    /// # Errors
    ///
    /// If a segment is missing, locked or unreadable, or has damage other than a torn tail.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        settings: WalSettings,
    ) -> Result<(Wal, LogImage, Vec<String>), WalError> {
        let newest = newest(&*disk, dir)?;
        Wal::open_at(disk, dir, settings, &newest)
    }

    /// Opens a log at one of its `snapshots`.
    ///
    /// # Errors
    ///
    /// If the log lacks the snapshot, or a segment is missing, locked or unreadable, or has damage
    /// other than a torn tail.
    pub fn open_at(
        disk: Arc<dyn Disk>,
        dir: &Path,
        settings: WalSettings,
        snapshot: &SnapshotMark,
    ) -> Result<(Wal, LogImage, Vec<String>), WalError> {
        let Listing { segments, ignored } = segment::list(&*disk, dir)?;
        let mut notes: Vec<String> = ignored
            .iter()
            .map(|name| format!("ignored file in WAL directory: {}", join(dir, name)))
            .collect();
        let names = following(&segments, snapshot.index).map_err(WalError::refused(UNOPENED))?;
        let open = || open_locked(&*disk, dir, names).map_err(WalError::refused(UNOPENED));
        let mut sources = open()?;
        let mut replayed = replay(&sources, snapshot);
        if let Err(error @ WalError::UnexpectedEof { .. }) = &replayed
            && !settings.planted.is(Defect::WalFatalOnHole)
        {
            // The repair takes the lock of the last segment itself.
            drop(sources);
            repair(&*disk, dir, names, error, &mut notes)
                .map_err(WalError::refused("failed to repair WAL"))?;
            sources = open()?;
            replayed = replay(&sources, snapshot);
        }
        let (image, end) = replayed.map_err(WalError::refused(UNREADABLE))?;
        let wal = Wal::resume(disk, dir, settings, names, sources, &image, &end)?;
        Ok((wal, image, notes))
    }

    /// Prepares a log that has been replayed for appending.
    fn resume(
        disk: Arc<dyn Disk>,
        dir: &Path,
        settings: WalSettings,
        names: &[SegmentName],
        sources: Vec<Source>,
        image: &LogImage,
        end: &End,
    ) -> Result<Wal, WalError> {
        assert_eq!(names.len(), sources.len(), "every segment that was read stays locked");
        assert!(image.last_index() <= end.last_index, "appending resumes after all entries");
        let mut held: Vec<_> =
            names.iter().copied().zip(sources.into_iter().map(|source| source.file)).collect();
        let (tail_name, mut file) = held.pop().expect("a log that was read has a segment");
        let path = join(dir, &tail_name.to_string());
        let length = file.len().map_err(WalError::io("stat", &path))?;
        if end.offset < length {
            // Zero any remains of a power loss, so they cannot be read after the next record.
            file.set_len(end.offset).map_err(WalError::io("ftruncate", &path))?;
            file.allocate(length).map_err(WalError::io("fallocate", &path))?;
        }
        // The member treats what it read as durable, but the previous process may have been killed
        // before syncing the last records or the directory.
        file.sync_data().map_err(WalError::io("fdatasync", &path))?;
        disk.sync_dir(dir).map_err(WalError::io("fsync", dir))?;
        // That process may also have been killed between the rename that created the log and the
        // sync of that rename. The log then holds only its first write, which has no snapshot above
        // index 0, and a term of 1 for a founding member or 0 for a joining one.
        if image.hard_state.term <= 1 && image.snapshot.index == 0 {
            sync_ancestors(&*disk, dir)?;
        }
        Ok(Wal {
            disk,
            dir: dir.to_owned(),
            settings,
            metadata: image.metadata.clone(),
            state: image.hard_state,
            last_index: end.last_index,
            snapshot_index: image.snapshot.index,
            held,
            tail_name,
            tail: Tail::new(file, path, end.offset, end.chain),
            appended: LogNumber(0),
            needs_sync: false,
            has_failed: false,
            lines: Vec::new(),
        })
    }
}

/// The segments from the last one that begins at or below `index`.
fn following(names: &[SegmentName], index: u64) -> Result<&[SegmentName], WalError> {
    let from = names.iter().rposition(|name| name.first_index <= index);
    let from = from.ok_or(WalError::NoSegment { index })?;
    let chosen = &names[from..];
    let follows = |two: &[SegmentName]| two[0].sequence.checked_add(1) == Some(two[1].sequence);
    let is_continuous = chosen.windows(2).all(follows);
    if is_continuous { Ok(chosen) } else { Err(WalError::Sequence { from }) }
}

/// Opens segments only for reading, without locking them.
fn open_read_only(
    disk: &dyn Disk,
    dir: &Path,
    names: &[SegmentName],
) -> Result<Vec<Source>, WalError> {
    open_with(dir, names, |path| disk.open_read_only(path))
}

fn open_with(
    dir: &Path,
    names: &[SegmentName],
    open_file: impl Fn(&Path) -> io::Result<Box<dyn File>>,
) -> Result<Vec<Source>, WalError> {
    let open = |name: &SegmentName| {
        let name = name.to_string();
        let path = join(dir, &name);
        let file = open_file(&path).map_err(WalError::io("open", &path))?;
        Ok(Source { name, file })
    };
    names.iter().map(open).collect()
}

fn open_locked(
    disk: &dyn Disk,
    dir: &Path,
    names: &[SegmentName],
) -> Result<Vec<Source>, WalError> {
    let mut sources = open_with(dir, names, |path| disk.open(path))?;
    for source in &mut sources {
        segment::lock(&mut *source.file, &join(dir, &source.name))?;
    }
    Ok(sources)
}

/// Backs up the last segment, then truncates its torn record. If `error` arose in an earlier
/// segment and the last one is intact, nothing changes, and the next replay fails again.
fn repair(
    disk: &dyn Disk,
    dir: &Path,
    names: &[SegmentName],
    error: &WalError,
    notes: &mut Vec<String>,
) -> Result<(), WalError> {
    let mut sources = open_locked(disk, dir, &names[names.len() - 1..])?;
    let path = join(dir, &sources[0].name);
    notes.push(format!("repairing: {path}"));
    let mut reader = Reader::new(&sources)?;
    // This is the offset at which the torn record begins, if there is one.
    let torn = loop {
        match reader.next() {
            Ok(Some(_)) => {}
            Ok(None) => break None,
            Err(WalError::UnexpectedEof { .. }) => break Some(reader.offset()),
            Err(error) => return Err(error),
        }
    };
    if let Some(end) = torn {
        let file = &mut sources[0].file;
        let broken = format!("{path}.broken");
        copy(disk, &**file, &path, &broken).inspect_err(|_| disk.discard(&broken))?;
        file.set_len(end).map_err(WalError::io("ftruncate", &path))?;
        file.sync_data().map_err(WalError::io("fsync", &path))?;
        notes.push(format!("repaired: {path}: {error} at {end}"));
    }
    notes.push(REPAIRED.to_owned());
    Ok(())
}

/// Copies an open file whose path is `from`, leaving out blocks of zeros.
fn copy(disk: &dyn Disk, file: &dyn File, from: &Path, to: &Path) -> Result<(), WalError> {
    disk.remove_if_exists(to).map_err(WalError::io("remove", to))?;
    let mut copy = disk.create(to).map_err(WalError::io("open", to))?;
    let mut buffer = vec![0; COPY_BYTES];
    let mut at = 0;
    loop {
        let read = file.read_at(at, &mut buffer).map_err(WalError::io("read", from))?;
        if read == 0 {
            return copy.set_len(at).map_err(WalError::io("ftruncate", to));
        }
        if buffer[..read].iter().any(|&byte| byte != 0) {
            copy.write_at(at, &buffer[..read]).map_err(WalError::io("write", to))?;
        }
        at += read as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::memory::MemoryDisk;

    #[derive(Debug)]
    struct Unreadable;

    impl File for Unreadable {
        fn read_at(&self, _: u64, _: &mut [u8]) -> io::Result<usize> {
            Err(io::Error::other("bad sector"))
        }

        fn write_at(&mut self, _: u64, _: &[u8]) -> io::Result<()> {
            Ok(())
        }

        fn sync_data(&mut self) -> io::Result<()> {
            Ok(())
        }

        fn set_len(&mut self, _: u64) -> io::Result<()> {
            Ok(())
        }

        fn len(&self) -> io::Result<u64> {
            Ok(1)
        }

        fn try_lock(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_failed_backup_names_the_file_that_cannot_be_read() {
        let error = copy(&MemoryDisk::new(), &Unreadable, "0.wal", "0.wal.broken").unwrap_err();
        assert_eq!(error.to_string(), "read 0.wal: bad sector");
    }
}
