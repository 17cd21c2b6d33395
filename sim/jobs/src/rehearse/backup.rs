//! Opens the user's backup, and lists what may surprise an operator who restores it. The backup is
//! never changed.

use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use crate::engine::{Store, shown};
use detsim_record::Imported;
use detsim_reports::rehearsal::{Content, Flaw};

use super::file::{self, Integrity};

/// The path of the database, relative to a data directory and to its subdirectories `member` and
/// `member/snap`.
const DATABASE: [&str; 3] = ["member/snap/db", "snap/db", "db"];

/// A backup that can be read.
pub struct Backup {
    /// The file that the runs read.
    pub path: PathBuf,
    /// What the backup contains. Its history of key changes is cleared, to save memory.
    pub held: Imported,
    pub integrity: Integrity,
    /// The figures that the report shows.
    pub content: Content,
    /// Sentences on how the file that the runs read differs from the one that the user named.
    pub changes: Vec<String>,
}

impl Backup {
    /// Reads a backup from a file or a data directory. A pipe or the database of a running member
    /// is first copied to `directory`, because it would have changed by the time the runs read it.
    ///
    /// The outer error means that the file cannot be read. The inner error means that it is not a
    /// usable backup.
    pub fn open(named: &Path, directory: &Store) -> io::Result<Result<Backup, Flaw>> {
        let mut path = named.to_owned();
        let mut changes = Vec::new();
        if named.is_dir() {
            // A directory that cannot be read is an error, and not a directory without a database.
            std::fs::read_dir(named)?;
            let found = DATABASE.iter().map(|place| named.join(place)).find(|path| path.is_file());
            let Some(database) = found else {
                return Ok(Err(file::foreign(format!("a directory without {}", DATABASE[0]))));
            };
            changes.push(format!("Only the database file {} is restored.", shown(&database)));
            path = database;
        }
        let mut opened = File::open(&path)?;
        // bbolt holds an exclusive lock on the file for as long as its member runs.
        let is_in_use = matches!(opened.try_lock_shared(), Err(TryLockError::WouldBlock));
        if is_in_use || !opened.metadata()?.is_file() {
            path = directory.path().join("backup.db");
            // The backup holds the cluster's secrets, so only the user may read the copy.
            let mut copy =
                OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
            io::copy(&mut opened, &mut copy)?;
            let why = if is_in_use { "A running member has it open" } else { "It is a pipe" };
            changes.push(format!("The backup is copied to {}. {why}.", shown(&path)));
        }
        let bytes = detcd_os::read(&path)?;
        let (mut held, integrity) = match file::examine(&bytes) {
            Ok(examined) => examined,
            Err(flaw) if is_in_use => {
                let advice =
                    "A running member is writing to this file: use `etcdctl snapshot save`."
                        .to_owned();
                return Ok(Err(Flaw { advice, ..flaw }));
            }
            Err(flaw) => return Ok(Err(flaw)),
        };
        let content = Content::of(&held, bytes.len() as u64);
        held.changes = Default::default();
        Ok(Ok(Backup { path: path.canonicalize()?, held, integrity, content, changes }))
    }

    /// Returns sentences on what may surprise an operator who restores this backup.
    pub fn risks(&self) -> Vec<String> {
        let mut risks = Vec::new();
        if self.integrity == Integrity::Unhashed {
            risks.push(
                "The backup is a copy of a member's database, so restoring it needs \
                --skip-hash-check. It has no hash, so a changed value would go unnoticed, and it \
                lacks the writes that were only in the WAL. Use `etcdctl snapshot save`."
                    .to_owned(),
            );
        }
        if !self.held.alarms.is_empty() {
            risks.push(
                "The backup has an active alarm, so a restored cluster refuses writes \
                until you run `etcdctl alarm disarm`."
                    .to_owned(),
            );
        }
        if let Some(version) = &self.held.downgrade {
            risks.push(format!(
                "The backup was saved during a downgrade to {version}, and a \
                restored cluster goes on with that downgrade. End it with `etcdctl downgrade \
                cancel` unless you want it."
            ));
        }
        if self.content.live_keys == 0 {
            risks.push(
                "The backup has no keys. Check that it is from the right cluster.".to_owned(),
            );
        }
        risks
    }
}
