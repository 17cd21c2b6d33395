//! Size-based log rotation (contract-cluster.md, section 1.2). Backups are named as by etcd's
//! lumberjack library: `etcd-2026-01-02T03-04-05.678.log`, plus `.gz` if compressed.
#![allow(clippy::disallowed_methods, reason = "old files are compressed beside the loop")]

use std::collections::BTreeSet;
use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, chown};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};

use detcd::config::rotation::Rotation;
use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp};

const DATE: &str = "%Y-%m-%dT%H-%M-%S%.3f";
const COMPRESSED: &str = ".gz";

/// The current log file.
#[derive(Debug)]
pub struct RotatedFile {
    file: File,
    size: u64,
    rotation: Rotation,
    names: Names,
    /// Wakes the thread that prunes and compresses backups.
    cleanup: SyncSender<()>,
}

/// The naming scheme of a log file and its backups.
#[derive(Clone, Debug)]
struct Names {
    directory: PathBuf,
    stem: String,
    extension: String,
}

/// A rotated file. Backups sort by age, oldest first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Backup {
    date: DateTime,
    is_compressed: bool,
    path: PathBuf,
}

impl RotatedFile {
    /// Opens a file for appending, creating it if necessary.
    ///
    /// # Errors
    ///
    /// If the directory or the file cannot be created, or the thread that prunes old files cannot
    /// start.
    pub fn open(path: &Path, rotation: Rotation) -> io::Result<RotatedFile> {
        let names = Names::of(path);
        fs::create_dir_all(&names.directory)?;
        let file = open_for_append(path, None)?;
        let size = file.metadata()?.len();
        let (cleanup, cleanup_requests) = sync_channel(1);
        let backups = names.clone();
        std::thread::Builder::new().name("old logs".to_owned()).spawn(move || {
            while cleanup_requests.recv().is_ok() {
                // There is nowhere to report a logging failure.
                let _ = backups.prune_backups(&rotation, now(rotation));
            }
        })?;
        // Backups of earlier processes are cleaned up too. The channel is still empty.
        let _ = cleanup.try_send(());
        Ok(RotatedFile { file, size, rotation, names, cleanup })
    }

    /// Writes a line, rotating first if the file would exceed its limit.
    ///
    /// # Errors
    ///
    /// If the line cannot be written; a failed rotation is ignored.
    pub fn write(&mut self, line: &[u8]) -> io::Result<()> {
        let length = line.len() as u64;
        if self.size > 0 && self.size + length > self.rotation.bytes_max {
            // If rotation fails, an oversized file is better than a lost line.
            let _ = self.rotate();
        }
        self.file.write_all(line)?;
        self.size += length;
        Ok(())
    }

    fn rotate(&mut self) -> io::Result<()> {
        let before = self.file.metadata()?;
        let path = self.names.current();
        match fs::rename(&path, self.names.backup(now(self.rotation))) {
            // Another program has moved the file.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            renamed => renamed?,
        }
        self.file = open_for_append(&path, Some(&before))?;
        self.size = 0;
        // If a cleanup is running, this queues one more.
        let _ = self.cleanup.try_send(());
        Ok(())
    }
}

/// The current time in the zone used for backup names.
fn now(rotation: Rotation) -> DateTime {
    let zone = if rotation.is_local { TimeZone::system() } else { TimeZone::UTC };
    zone.to_datetime(Timestamp::now())
}

/// Opens a file for appending. A new file gets the mode and, if possible, the owner of `like`, or
/// else is private to this user.
fn open_for_append(path: &Path, like: Option<&Metadata>) -> io::Result<File> {
    let mode = like.map_or(0o600, Metadata::mode);
    let file = OpenOptions::new().append(true).create(true).mode(mode).open(path)?;
    if let Some(like) = like {
        // Only root can change the owner.
        let _ = chown(path, Some(like.uid()), Some(like.gid()));
    }
    Ok(file)
}

impl Names {
    fn of(path: &Path) -> Names {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let (stem, extension) = name.split_at(name.rfind('.').unwrap_or(name.len()));
        let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty());
        Names {
            directory: directory.unwrap_or(Path::new(".")).to_owned(),
            stem: stem.to_owned(),
            extension: extension.to_owned(),
        }
    }

    fn current(&self) -> PathBuf {
        self.directory.join(format!("{}{}", self.stem, self.extension))
    }

    /// The path of a backup. Of two rotations in one millisecond, the second replaces the first.
    fn backup(&self, date: DateTime) -> PathBuf {
        self.directory.join(format!("{}-{}{}", self.stem, date.strftime(DATE), self.extension))
    }

    /// The rotation time in a file name, if the file is a backup of this log.
    fn date(&self, name: &str) -> Option<DateTime> {
        let name = name.strip_suffix(COMPRESSED).unwrap_or(name);
        let date = name.strip_prefix(&self.stem)?.strip_prefix('-')?;
        DateTime::strptime(DATE, date.strip_suffix(&self.extension)?).ok()
    }

    /// Removes backups beyond the count or age limit, and compresses the rest if configured. A
    /// limit of 0 is no limit. The first failure ends the pass, and the next rotation tries again.
    fn prune_backups(&self, rotation: &Rotation, now: DateTime) -> io::Result<()> {
        let mut backups = Vec::new();
        for file in fs::read_dir(&self.directory)? {
            let file = file?;
            let name = file.file_name().to_string_lossy().into_owned();
            if let Some(date) = self.date(&name) {
                let is_compressed = name.ends_with(COMPRESSED);
                backups.push(Backup { date, is_compressed, path: file.path() });
            }
        }
        backups.sort();
        // An age that reaches back beyond the calendar is no limit, just like 0.
        let oldest = match i64::try_from(rotation.days_max) {
            Ok(days @ 1..) => Span::new().try_days(days).and_then(|age| now.checked_sub(age)).ok(),
            _ => None,
        };
        // A backup and its compressed copy count as one.
        let mut dates_seen = BTreeSet::new();
        for Backup { date, is_compressed, path } in backups.into_iter().rev() {
            dates_seen.insert(date);
            let exceeds_count =
                rotation.files_max > 0 && dates_seen.len() as u64 > rotation.files_max;
            if exceeds_count || oldest.is_some_and(|oldest| date < oldest) {
                fs::remove_file(path)?;
            } else if rotation.is_compressed && !is_compressed {
                compress(&path)?;
            }
        }
        Ok(())
    }
}

/// Replaces a file with a gzipped copy, overwriting any partial copy from an earlier attempt.
fn compress(path: &Path) -> io::Result<()> {
    let mut file = File::open(path)?;
    let mut name = path.as_os_str().to_owned();
    name.push(COMPRESSED);
    let compressed_file = open_for_append(Path::new(&name), Some(&file.metadata()?))?;
    compressed_file.set_len(0)?;
    let mut encoder = GzEncoder::new(compressed_file, Compression::default());
    io::copy(&mut file, &mut encoder)?;
    encoder.finish()?;
    fs::remove_file(path)
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use flate2::read::GzDecoder;

    use super::*;

    fn rotation(bytes_max: u64) -> Rotation {
        Rotation { bytes_max, ..Rotation::parse("{}").unwrap() }
    }

    fn scratch(test: &str) -> PathBuf {
        let path = std::env::temp_dir().join(format!("detcd-{test}-{}", std::process::id()));
        let _ = fs::remove_dir_all(&path);
        path
    }

    fn names(directory: &Path) -> Vec<String> {
        let name =
            |file: io::Result<fs::DirEntry>| file.unwrap().file_name().into_string().unwrap();
        let mut names: Vec<String> = fs::read_dir(directory).unwrap().map(name).collect();
        names.sort();
        names
    }

    #[test]
    fn a_full_file_is_rotated_and_no_line_is_lost() {
        let directory = scratch("rotation");
        let path = directory.join("logs/etcd.log");
        let mut file = RotatedFile::open(&path, rotation(10)).unwrap();
        file.write(b"first\n").unwrap();
        drop(file);
        let mut file = RotatedFile::open(&path, rotation(10)).unwrap();
        file.write(b"2nd\n").unwrap();
        assert_eq!(names(&directory.join("logs")), ["etcd.log"]);
        file.write(b"a line that is too long\n").unwrap();
        let names = names(&directory.join("logs"));
        let [old, new] = &names[..] else { panic!("{names:?}") };
        assert!(Names::of(&path).date(old).is_some() && new == "etcd.log", "{names:?}");
        let read = |name: &str| fs::read_to_string(directory.join("logs").join(name)).unwrap();
        assert_eq!(read(old), "first\n2nd\n");
        assert_eq!(read(new), "a line that is too long\n");
        fs::remove_dir_all(directory).unwrap();
    }

    #[test]
    fn backups_are_pruned_by_count_and_age_and_compressed() {
        let directory = scratch("old-logs");
        fs::create_dir_all(&directory).unwrap();
        let others = ["etcd.log", "etcd-notes.log", "other-2026-01-09T00-00-00.000.log"];
        let old = |day: u32| format!("etcd-2026-01-0{day}T00-00-00.000.log");
        for name in others.map(str::to_owned).into_iter().chain((1..=8).map(old)) {
            fs::write(directory.join(&name), name).unwrap();
        }
        let all = Names::of(&directory.join("etcd.log"));
        let now = DateTime::constant(2026, 1, 9, 0, 0, 0, 0);
        let prune_backups = |rotation: Rotation| {
            all.prune_backups(&rotation, now).unwrap();
            names(&directory)
                .into_iter()
                .filter(|name| !others.contains(&&**name))
                .collect::<Vec<_>>()
        };
        assert_eq!(prune_backups(rotation(1)).len(), 8);
        let week = Rotation { days_max: 7, ..rotation(1) };
        assert_eq!(prune_backups(week), (2..=8).map(old).collect::<Vec<_>>());
        let three = Rotation { files_max: 3, is_compressed: true, ..rotation(1) };
        let compressed = (6..=8).map(|day| old(day) + COMPRESSED).collect::<Vec<_>>();
        assert_eq!(prune_backups(three), compressed);
        assert_eq!(prune_backups(three), compressed);
        let mut text = String::new();
        let file = File::open(directory.join(&compressed[0])).unwrap();
        GzDecoder::new(file).read_to_string(&mut text).unwrap();
        assert_eq!(text, old(6));
        assert_eq!(names(&directory).len(), 3 + others.len());
        fs::remove_dir_all(directory).unwrap();
    }
}
