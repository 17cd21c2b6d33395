//! Opens the user's backup, which is only ever read, and says what may surprise whoever restores
//! it.

use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use detsim_campaign::{OutputDirectory, shown};
use detsim_record::Imported;
use detsim_reports::rehearsal::{Content, Flaw};

use super::file::{self, Integrity};

/// Where the database is, from a data directory and from the directories in it.
const DATABASE: [&str; 3] = ["member/snap/db", "snap/db", "db"];

/// A backup that can be read.
pub struct Backup {
    /// The file that the runs read.
    pub path: PathBuf,
    /// Without its changes.
    pub held: Imported,
    pub integrity: Integrity,
    pub content: Content,
    /// How the file that the runs read differs from what the user named, in sentences.
    pub changes: Vec<String>,
}

impl Backup {
    /// Reads a file or a data directory. What would not be the same when the runs read it, a pipe
    /// or a running member's database, is copied to `directory`.
    pub fn open(named: &Path, directory: &OutputDirectory) -> io::Result<Result<Backup, Flaw>> {
        let mut path = named.to_owned();
        let mut changes = Vec::new();
        if named.is_dir() {
            std::fs::read_dir(named)?;
            let found = DATABASE.iter().map(|it| named.join(it)).find(|it| it.is_file());
            let Some(database) = found else {
                return Ok(Err(file::foreign(format!("a directory without {}", DATABASE[0]))));
            };
            changes.push(format!("Only the database file {} is restored.", shown(&database)));
            path = database;
        }
        let mut opened = File::open(&path)?;
        // bbolt holds the lock for as long as its member runs.
        let is_in_use = matches!(opened.try_lock_shared(), Err(TryLockError::WouldBlock));
        if is_in_use || !opened.metadata()?.is_file() {
            path = directory.path().join("backup.db");
            let mut options = OpenOptions::new();
            io::copy(
                &mut opened,
                &mut options.write(true).create_new(true).mode(0o600).open(&path)?,
            )?;
            let why = if is_in_use { "A running member has it open" } else { "It is a pipe" };
            changes.push(format!("The backup is copied to {}. {why}.", shown(&path)));
        }
        let bytes = detcd_os::read(&path)?;
        let (mut held, integrity) = match file::examine(&bytes) {
            Ok(examined) => examined,
            Err(flaw) if is_in_use => {
                let advice = "A running member is writing to this file: use `etcdctl snapshot save`.".to_owned();
                return Ok(Err(Flaw { advice, ..flaw }));
            }
            Err(flaw) => return Ok(Err(flaw)),
        };
        let content = Content::of(&held, bytes.len() as u64);
        held.changes = Default::default();
        Ok(Ok(Backup { path: path.canonicalize()?, held, integrity, content, changes }))
    }

    /// What may surprise somebody who restores it, in sentences.
    pub fn risks(&self) -> Vec<String> {
        let mut risks = Vec::new();
        if self.integrity == Integrity::Unhashed {
            risks.push("The backup is a copy of a member's database, so restoring it needs --skip-hash-check. It has no \
             hash, so a changed value would go unnoticed, and it lacks the writes that were \
             only in the WAL. Use `etcdctl snapshot save`.".to_owned());
        }
        if !self.held.alarms.is_empty() {
            risks.push("The backup has an active alarm, so a restored cluster refuses writes until you run \
             `etcdctl alarm disarm`.".to_owned());
        }
        if let Some(version) = &self.held.downgrade {
            risks.push(format!("The backup was saved during a downgrade to {version}, and a restored cluster goes on with that \
             downgrade. End it with `etcdctl downgrade cancel` unless you want it."));
        }
        if self.content.live_keys == 0 {
            risks.push(
                "The backup has no keys. Check that it is from the right cluster.".to_owned(),
            );
        }
        risks
    }
}
