//! Snapshot save and restore: the operations of etcdctl and etcdutl, run on the clients' own disk
//! and on the hosts' disks.
//!
//! A snapshot arrives over its client's link, and is kept only if it is complete.

use std::sync::Arc;

use bytes::Bytes;
use detcd::auth::ROOT;
use detcd::backup::{self, BackupError, HashCheck, NamedPath, RestoreSettings};
use detcd::config::{CompatVersion, Config};
use detcd::member::io::Credentials;
use detcd::planted::Planted;
use detcd::proto::etcdserverpb::SnapshotResponse;
use detcd::report::{Level, LogLine};
use detcd::storage::bolt::BoltOptions;
use detcd::storage::disk::Disk;
use detsim_harness::world::{BackupStatus, Backups, Exit, Restore, WorldError};
use detsim_hosts::backup::{assemble, corrupt_backup, disk_with, import, put_file};
use detsim_hosts::path;
use detsim_language::fault::BackupDamage;
use detsim_record::{Imported, MemberIndex, Outcome};

use super::process::{Process, parse};
use super::{LoopWorld, host_of};

fn location(name: &str) -> NamedPath {
    NamedPath::new(name, format!("{name}.db"))
}

/// The exit status of a failed tool.
fn exit(error: BackupError) -> Exit {
    Exit { code: error.exit_code().into(), reason: error.to_string() }
}

/// Builds the restore settings from the tool's flags.
fn settings(config: &Config, restore: &Restore, planted: Planted) -> RestoreSettings {
    let dir = |named: &str| NamedPath::new(path(named), named);
    let file = &restore.from;
    RestoreSettings {
        snapshot: NamedPath::new(format!("backups/{file}"), format!("{file}.db")),
        data_dir: dir(&config.data_dir),
        wal_dir: restore.flag("wal-dir").map(dir),
        name: config.name.clone(),
        initial_cluster: config.initial_cluster.clone(),
        token: config.initial_cluster_token.clone(),
        advertise_peer_urls: config.initial_advertise_peer_urls.join(","),
        hash_check: match restore.flag("skip-hash-check") {
            Some(_) => HashCheck::Skipped,
            None => HashCheck::Required,
        },
        bump_revision: restore.bumped(),
        is_marked_compacted: restore.flag("mark-compacted").is_some(),
        map_bytes: BoltOptions::ETCD.map_bytes,
        compat: config.compat,
        planted,
    }
}

impl Backups for LoopWorld {
    /// Copies a snapshot to a host, and restores a data directory from it.
    fn restore(&mut self, index: MemberIndex, restore: &Restore) -> Result<(), WorldError> {
        self.need_tools(index)?;
        let file = self.saved(&restore.from)?;
        self.shared.fact(("restore", index, format!("{restore:?}")));
        if restore.wipe {
            self.shared.kernel.wipe_disk(host_of(index));
        }
        if let Some(imported) = self.imports.get(&restore.from) {
            self.shared.disk(index).share_pages_with(imported.clone());
        }
        // The flags that the tool shares with the server have the same meaning.
        let known = restore.flags.iter().filter(|(name, _)| {
            !["bump-revision", "mark-compacted", "skip-hash-check"].contains(&name.as_str())
        });
        let known: Vec<(String, String)> = known.cloned().collect();
        let (planted, names) = (self.shared.options.planted, self.shared.kernel.names().clone());
        self.run_tool(index, |disk, lines| {
            let config = parse(&known).map_err(|(exit, _)| exit)?;
            let settings = settings(&config, restore, planted);
            let copied = put_file(&**disk, &settings.snapshot.path, &file);
            copied.map_err(|error| exit(BackupError::io("write", &settings.snapshot)(error)))?;
            backup::restore(disk, &settings, &names, lines).map_err(exit)
        });
        Ok(())
    }

    /// Defragments the database in a data directory.
    fn defragment_offline(&mut self, index: MemberIndex, data_dir: &str) -> Result<(), WorldError> {
        self.need_tools(index)?;
        self.shared.fact(("defragment", index, data_dir));
        let dir = NamedPath::new(path(data_dir), data_dir);
        self.run_tool(index, |disk, lines| backup::defragment(disk, &dir, lines).map_err(exit));
        Ok(())
    }

    /// Imports an external snapshot. If it has auth enabled, clients present root's certificate
    /// from now on.
    fn import(&mut self, name: &str, file: &str) -> Result<(Imported, u64), WorldError> {
        let fail = |what: &dyn std::fmt::Display| WorldError::Harness(format!("{file}: {what}"));
        let bytes = Bytes::from(std::fs::read(file).map_err(|error| fail(&error))?);
        let size = bytes.len() as u64;
        let imported = import(&bytes).map_err(|what| fail(&what))?;
        self.shared.fact(("import", name, size, imported.revision));
        self.imports.insert(name.to_owned(), bytes);
        if imported.is_guarded {
            // The snapshot has only password hashes, so clients cannot log in by password.
            self.shared.clients.credentials = Credentials::Certificate(ROOT.to_owned());
        }
        self.shared.observer.imported(self.shared.now(), imported.clone());
        Ok((imported, size))
    }

    /// The `snapshot status` of a saved snapshot.
    fn backup_status(&mut self, name: &str) -> Result<Result<BackupStatus, Exit>, WorldError> {
        let disk = disk_with(name, &self.saved(name)?);
        let status = backup::status(&disk, &location(name), CompatVersion::default());
        Ok(status.map_err(exit).map(|status| BackupStatus {
            hash: status.hash,
            revision: status.revision,
            keys: status.total_keys,
            size_bytes: status.size_bytes,
        }))
    }

    /// Damages a snapshot that was saved.
    fn corrupt_backup(&mut self, name: &str, damage: BackupDamage) -> Result<(), WorldError> {
        self.shared.fact(("corrupt_backup", name, format!("{damage:?}")));
        let mut bytes = self.saved(name)?.to_vec();
        corrupt_backup(&mut bytes, damage);
        self.imports.remove(name);
        self.backups.put(name, bytes);
        Ok(())
    }
}

impl LoopWorld {
    /// Saves a fully received snapshot under its name.
    pub(super) fn save_backup(&mut self, name: &str, chunks: Vec<SnapshotResponse>) -> Outcome {
        let (file, outcome) = assemble(name, chunks);
        if let Some(file) = file {
            let path = location(name).path;
            self.imports.remove(&path);
            self.backups.put(&path, file);
        }
        outcome
    }

    fn saved(&self, name: &str) -> Result<Bytes, WorldError> {
        let none = || WorldError::Harness(format!("no snapshot {name} was saved"));
        let saved = || self.backups.read(name).map(Bytes::from);
        self.imports
            .get(name)
            .cloned()
            .or_else(saved)
            .filter(|bytes| !bytes.is_empty())
            .ok_or_else(none)
    }

    /// Fails unless an offline tool can run on a host.
    fn need_tools(&self, index: MemberIndex) -> Result<(), WorldError> {
        self.need_member(index)?;
        if self.processes[index].is_some() || self.shared.disk(index).is_hung() {
            let name = &self.names[index].0;
            let what = format!("{name} is running or its disk hangs: offline tools cannot run");
            return Err(WorldError::Harness(what));
        }
        Ok(())
    }

    /// Starts a tool, which exits when its disk operations are complete.
    fn run_tool(
        &mut self,
        index: MemberIndex,
        tool: impl FnOnce(&Arc<dyn Disk>, &mut Vec<LogLine>) -> Result<(), Exit>,
    ) {
        self.spawn(index);
        assert!(self.shared.kernel.begin_io(host_of(index), 0), "the disk does not hang");
        let (disk, mut lines): (Arc<dyn Disk>, _) = (Arc::new(self.shared.disk(index)), Vec::new());
        let result = tool(&disk, &mut lines);
        self.shared.kernel.end_io(host_of(index), 0);
        let error = result.as_ref().err().map(|exit| format!("Error: {}", exit.reason));
        lines.extend(error.map(|text| LogLine::new(Level::Error, text)));
        lines.into_iter().for_each(|line| self.shared.log(index, line));
        self.processes[index] = Some(Process::Tool(result));
    }
}
