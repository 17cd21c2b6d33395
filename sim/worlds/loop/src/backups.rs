//! Runs the offline tools on a host's simulated disk: `snapshot restore`, `snapshot status` and
//! `defrag`, with the code of `detcdutl`. It also imports snapshots from outside the run.

use std::sync::Arc;

use detcd::auth::ROOT;
use detcd::backup::{self, BackupError, HashCheck, NamedPath, RestoreSettings};
use detcd::config::{CompatVersion, Config};
use detcd::member::io::Credentials;
use detcd::planted::Planted;
use detcd::report::LogLine;
use detcd::storage::bolt::BoltOptions;
use detcd::storage::disk::Disk;
use detsim_hosts::backup::{Snapshot, disk_with, put_file};
use detsim_hosts::{host_of, path};
use detsim_language::ast::Origin;
use detsim_language::fault::BackupDamage;
use detsim_record::{Imported, MemberIndex};
use detsim_world::{BackupStatus, Backups, Exit, Restore, WorldError};

use super::LoopWorld;
use super::process::{Process, parse};

/// The lane of the disk that a tool uses. It runs alone on its host, so any lane would do.
const TOOL_LANE: usize = 0;

/// The exit status of a failed tool.
fn exit_of(error: BackupError) -> Exit {
    Exit { code: error.exit_code().into(), reason: error.to_string() }
}

/// Builds the restore settings from the tool's flags.
fn restore_settings(config: &Config, restore: &Restore, planted: Planted) -> RestoreSettings {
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
        self.need_ready_for_tool(index)?;
        let Snapshot { file, is_imported } = self.shared.testbed.snapshots.get(&restore.from)?;
        self.shared.testbed.fact(("restore", index, format!("{restore:?}")));
        if restore.wipe {
            self.shared.testbed.kernel.wipe_disk(host_of(index));
        }
        if is_imported {
            self.shared.disk(index).share_pages_with(file.clone());
        }
        // Except for these three, the tool's flags mean the same as the server's, so the server's
        // parser reads them.
        let mut server_flags = restore.flags.clone();
        server_flags.retain(|(name, _)| {
            !["bump-revision", "mark-compacted", "skip-hash-check"].contains(&name.as_str())
        });
        let planted = self.shared.options.planted;
        let names = self.shared.testbed.kernel.names().clone();
        self.run_tool(index, |disk, lines| {
            let config = parse(&server_flags).map_err(|failed| failed.exit)?;
            let settings = restore_settings(&config, restore, planted);
            let copied = put_file(&**disk, &settings.snapshot.path, &file);
            copied.map_err(|error| exit_of(BackupError::io("write", &settings.snapshot)(error)))?;
            backup::restore(disk, &settings, &names, lines).map_err(exit_of)
        });
        Ok(())
    }

    /// Defragments the database in a data directory.
    fn defragment_offline(&mut self, index: MemberIndex, data_dir: &str) -> Result<(), WorldError> {
        self.need_ready_for_tool(index)?;
        self.shared.testbed.fact(("defragment", index, data_dir));
        let dir = NamedPath::new(path(data_dir), data_dir);
        self.run_tool(index, |disk, lines| backup::defragment(disk, &dir, lines).map_err(exit_of));
        Ok(())
    }

    /// Imports an external snapshot. If it has auth enabled, clients present root's certificate
    /// from now on.
    fn import(&mut self, name: &str, origin: &Origin) -> Result<(Imported, u64), WorldError> {
        let (imported, size) = self.shared.testbed.import(name, origin)?;
        if imported.is_guarded {
            // The snapshot has only password hashes, so clients cannot log in by password.
            self.shared.testbed.clients.credentials = Credentials::Certificate(ROOT.to_owned());
        }
        self.shared.observer.imported(self.shared.now(), imported.clone());
        Ok((imported, size))
    }

    /// The content of a saved snapshot; `None` if it cannot be read.
    fn backup_content(&mut self, name: &str) -> Option<Imported> {
        self.shared.testbed.snapshots.content(name)
    }

    fn backup_status(&mut self, name: &str) -> Result<Result<BackupStatus, Exit>, WorldError> {
        let disk = disk_with(name, &self.shared.testbed.snapshots.get(name)?.file);
        let file = NamedPath::new(name, format!("{name}.db"));
        // The tool belongs to no member, so it ignores the members' `compat-version`.
        let status = backup::status(&disk, &file, CompatVersion::default());
        Ok(status.map_err(exit_of).map(|status| BackupStatus {
            hash: status.hash,
            revision: status.revision,
            keys: status.total_keys,
            size_bytes: status.size_bytes,
        }))
    }

    /// Damages a snapshot that was saved.
    fn corrupt_backup(&mut self, name: &str, damage: BackupDamage) -> Result<(), WorldError> {
        self.shared.testbed.fact(("corrupt_backup", name, format!("{damage:?}")));
        self.shared.testbed.snapshots.corrupt(name, damage)
    }
}

impl LoopWorld {
    /// Fails unless an offline tool can run on a host.
    fn need_ready_for_tool(&self, index: MemberIndex) -> Result<(), WorldError> {
        self.shared.testbed.need_idle(index)?;
        if self.shared.disk(index).is_hung() {
            let predicate = "has a hung disk, so no tool can run: recover the disk first";
            return Err(self.shared.testbed.error(index, predicate));
        }
        Ok(())
    }

    /// Starts a tool. Its code runs at once, but its process exits only when the simulated disk has
    /// completed its operations. The caller must have called `need_ready_for_tool`.
    fn run_tool(
        &mut self,
        index: MemberIndex,
        tool: impl FnOnce(&Arc<dyn Disk>, &mut Vec<LogLine>) -> Result<(), Exit>,
    ) {
        self.spawn(index);
        let has_begun = self.shared.testbed.kernel.begin_io(host_of(index), TOOL_LANE);
        assert!(has_begun, "the disk does not hang");
        let disk: Arc<dyn Disk> = Arc::new(self.shared.disk(index));
        let mut lines = Vec::new();
        let result = tool(&disk, &mut lines);
        self.shared.testbed.kernel.end_io(host_of(index), TOOL_LANE);
        if let Err(exit) = &result {
            lines.push(LogLine::error(format!("Error: {}", exit.reason)));
        }
        for line in lines {
            self.shared.log(index, line);
        }
        self.processes[index] = Some(Process::Tool(result));
    }
}
