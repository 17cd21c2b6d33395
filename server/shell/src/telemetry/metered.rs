//! Wraps the disk to time individual writes and syncs for the metrics. They are timed here because
//! storage code has no clock, and a worker's job spans many operations. Only WAL segments and
//! databases received from a leader are timed.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use detcd::storage::disk::{Disk, File, Mapped, Path};
use detcd::stored::Reader;
use detcd_wire::node::{Histogram, Page};

use crate::clock::Clock;

/// The bytes written to the log.
static LOG_BYTES: AtomicU64 = AtomicU64::new(0);

/// How long writes to the log took, without their syncs.
static LOG_WRITES: LazyLock<Mutex<Histogram>> = LazyLock::new(Mutex::default);

/// How long the syncs of incoming databases took.
static INCOMING_SYNCS: LazyLock<Mutex<Histogram>> = LazyLock::new(Mutex::default);

/// How long incoming databases took from the opening of their file to the end of a sync. The
/// buckets are etcd's: ten of them, which double from 100 ms.
static INCOMING_SAVES: LazyLock<Mutex<Histogram>> =
    LazyLock::new(|| Mutex::new(Histogram::new(Duration::from_millis(100), 10)));

/// A histogram stays usable after a panic, which ends the process anyway.
fn lock(histogram: &Mutex<Histogram>) -> MutexGuard<'_, Histogram> {
    histogram.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Wraps a disk to record its metrics.
pub fn disk(inner: Arc<dyn Disk>) -> Arc<dyn Disk> {
    Arc::new(MeteredDisk(inner))
}

/// Adds the measurements to a page.
pub fn write(page: &mut Page) {
    let bytes = LOG_BYTES.load(Ordering::Relaxed);
    // Despite its name, this metric is a gauge in etcd too.
    page.gauge("etcd_disk_wal_write_bytes_total", "Bytes written to the log.", bytes);
    let writes = lock(&LOG_WRITES);
    page.timed("etcd_disk_wal_write_duration_seconds", "Time to write to the log.", &writes);
    let syncs = lock(&INCOMING_SYNCS);
    let saves = lock(&INCOMING_SAVES);
    page.timed("etcd_snap_db_fsync_duration_seconds", "Time to sync a peer's database.", &syncs);
    page.timed(
        "etcd_snap_db_save_total_duration_seconds",
        "Time to save a peer's database.",
        &saves,
    );
}

#[derive(Debug)]
struct MeteredDisk(Arc<dyn Disk>);

#[derive(Debug)]
enum FileKind {
    Segment,
    /// A database received from a leader, with a clock started when its file was opened.
    Incoming(Clock),
}

#[derive(Debug)]
struct MeteredFile {
    file: Box<dyn File>,
    kind: FileKind,
}

/// Wraps a file if it is a WAL segment or an incoming database. New segments are created as
/// `<n>.tmp`, and incoming databases as `tmp<n>`, counting from 1. `tmp0` is the empty database
/// that a new member creates for itself, and is not timed.
fn wrap(file: Box<dyn File>, path: &Path) -> Box<dyn File> {
    let name = path.rsplit_once('/').map_or(path, |(_, name)| name);
    let number = |digits: Option<&str>| digits?.parse::<u64>().ok();
    let kind = if name.ends_with(".wal") || number(name.strip_suffix(".tmp")).is_some() {
        FileKind::Segment
    } else if number(name.strip_prefix("tmp")).is_some_and(|number| number > 0) {
        FileKind::Incoming(Clock::start())
    } else {
        return file;
    };
    Box::new(MeteredFile { file, kind })
}

impl Disk for MeteredDisk {
    fn open(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(wrap(self.0.open(path)?, path))
    }

    fn open_read_only(&self, path: &Path) -> io::Result<Box<dyn File>> {
        self.0.open_read_only(path)
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(wrap(self.0.create(path)?, path))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.create_dir_all(path)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.remove(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.0.sync_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.0.list(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.0.exists(path)
    }
}

impl File for MeteredFile {
    fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        let began = Clock::start();
        self.file.write_at(offset, data)?;
        if let FileKind::Segment = self.kind {
            lock(&LOG_WRITES).add(began.elapsed());
            LOG_BYTES.fetch_add(data.len() as u64, Ordering::Relaxed);
        }
        Ok(())
    }

    fn sync_data(&mut self) -> io::Result<()> {
        let FileKind::Incoming(age) = self.kind else { return self.file.sync_data() };
        let began = Clock::start();
        self.file.sync_data()?;
        lock(&INCOMING_SYNCS).add(began.elapsed());
        lock(&INCOMING_SAVES).add(age.elapsed());
        Ok(())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(offset, buffer)
    }

    fn set_len(&mut self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn allocate(&mut self, len: u64) -> io::Result<()> {
        self.file.allocate(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn try_lock(&mut self) -> io::Result<()> {
        self.file.try_lock()
    }

    fn map(&mut self, len: u64) -> Option<Box<dyn Mapped>> {
        self.file.map(len)
    }

    fn reader(&self) -> Option<Box<dyn Reader>> {
        self.file.reader()
    }
}

#[cfg(test)]
mod tests {
    use detcd::storage::log::{LogNumber, LogWrite};
    use detcd::storage::wal::{Wal, WalSettings};

    use super::*;
    use crate::files;

    #[test]
    fn later_segments_are_counted_like_the_first() {
        let dir =
            format!("{}/detcd-metered-{}", std::env::temp_dir().display(), std::process::id());
        let settings = WalSettings { segment_bytes: 4096, ..WalSettings::ETCD };
        // Each segment begins with the metadata, which alone fills it.
        let mut wal =
            Wal::create(disk(files::disk()), &dir, settings, vec![1; 5_000].into()).unwrap();
        let save = LogWrite::Save { entries: Vec::new(), hard_state: None, sync: true };
        wal.append(LogNumber(1), &save).unwrap();
        std::fs::remove_dir_all(dir).unwrap();
        assert!((10_000..10_200).contains(&LOG_BYTES.load(Ordering::Relaxed)));
    }
}
