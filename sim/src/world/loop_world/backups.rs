//! Snapshot save and restore: the operations of etcdctl and etcdutl, run on the clients' own disk
//! and on the hosts' disks.
//!
//! A snapshot arrives over its client's link, and is kept only if it is complete.

use bytes::Bytes;
use detcd::auth::ROOT;
use detcd::backup::{self, BackupError, HashCheck, NamedPath, RestoreSettings};
use detcd::config::{CompatVersion, Config};
use detcd::member::io::Credentials;
use detcd::planted::Planted;
use detcd::proto::etcdserverpb::SnapshotResponse;
use detcd::report::{Level, LogLine};
use detcd::storage::bolt::BoltOptions;
use detsim_reports::record::{Body, Header, Imported, OpId, Outcome, Reply};

use super::device;
use super::exchange::FRAME_BYTES;
use super::packet::{Event, Packet};
use super::{DatabaseKind, LoopWorld};
use crate::fault::BackupDamage;
use crate::world::backup::{Content, content, corrupt_backup, disk_with, import};
use crate::world::{BackupStatus, Exit, Restore, WorldError, WorldEvent};

fn place(name: &str) -> NamedPath {
    NamedPath::new(name, format!("{name}.db"))
}

/// The exit status of a failed tool.
fn exit(error: BackupError) -> Exit {
    Exit { code: error.exit_code().into(), reason: error.to_string() }
}

/// Builds the restore settings from the tool's flags.
fn settings(config: &Config, restore: &Restore, planted: Planted) -> RestoreSettings {
    let dir = |named: &str| NamedPath::new(device::path(named), named);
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

impl LoopWorld {
    /// Consumes a snapshot chunk at the client, and sends a window update if one is due.
    pub(super) fn snapshot_piece(&mut self, op: OpId, piece: SnapshotResponse, bytes: u64) {
        let enough = self.window_update_threshold();
        let Some(pending) = self.clients.get(op) else { return };
        let Some(snapshot) = &mut pending.snapshot else { return };
        snapshot.pieces.push(piece);
        snapshot.unacknowledged_bytes += bytes;
        if snapshot.unacknowledged_bytes >= enough {
            let window_update = std::mem::take(&mut snapshot.unacknowledged_bytes);
            self.send_up(op, FRAME_BYTES, Packet::Window(op, window_update));
        }
    }

    /// Saves a fully received snapshot under its name.
    pub(super) fn snapshot_ended(&mut self, op: OpId) {
        let Some(pending) = self.clients.get(op) else { return };
        let Some(snapshot) = pending.snapshot.take() else { return };
        let (file, pieces) = (place(&snapshot.into), snapshot.pieces.into_iter().map(Ok));
        let kept = backup::save(&self.backups, &file, pieces);
        if kept.is_ok() {
            self.imports.remove(&file.path);
        }
        let file = self.backups.read(&file.path).unwrap_or_default();
        let read = kept.and_then(|saved| Ok((saved, content(file)?)));
        self.complete(
            op,
            match read {
                Ok((saved, Content { revision, index })) => {
                    let (size_bytes, version) = (saved.size_bytes, saved.version);
                    let body = Body::Snapshot { size_bytes, version, revision, index };
                    Outcome::Ok(Reply { header: Header::default(), body })
                }
                Err(error) => Outcome::Fail(error.to_string()),
            },
        );
    }

    /// The error to return if this world's database kind does not support snapshot files.
    pub(super) fn lacks_pages(&self) -> Option<WorldError> {
        (self.options.database != DatabaseKind::Pages).then(|| WorldError::Unsupported {
            world: "loop",
            what:
                "save, restore or defragment files unless `option database=` is `pages` or left out"
                    .to_owned(),
        })
    }

    /// Imports an external snapshot. If it has auth enabled, clients present root's certificate
    /// from now on.
    pub(super) fn import_backup(
        &mut self,
        name: &str,
        file: &str,
    ) -> Result<(Imported, u64), WorldError> {
        if let Some(lacking) = self.lacks_pages() {
            return Err(lacking);
        }
        let fail = |what: &dyn std::fmt::Display| WorldError::Harness(format!("{file}: {what}"));
        let bytes = Bytes::from(std::fs::read(file).map_err(|error| fail(&error))?);
        let size = bytes.len() as u64;
        let imported = import(&bytes).map_err(|what| fail(&what))?;
        self.trace.fact(self.now, ("import", name, size, imported.revision));
        self.imports.insert(name.to_owned(), bytes);
        if imported.is_guarded {
            // The snapshot has only password hashes, so clients cannot log in by password.
            self.credentials = Credentials::Certificate(ROOT.to_owned());
        }
        self.observer.imported(self.now, imported.clone());
        Ok((imported, size))
    }

    /// The `snapshot status` of a saved snapshot.
    pub(super) fn inspect_backup(
        &self,
        name: &str,
    ) -> Result<Result<BackupStatus, Exit>, WorldError> {
        let disk = disk_with(name, &self.saved(name)?);
        let status = backup::status(&disk, &place(name), CompatVersion::default());
        Ok(status.map_err(exit).map(|status| BackupStatus {
            hash: status.hash,
            revision: status.revision,
            keys: status.total_keys,
            size_bytes: status.size_bytes,
        }))
    }

    /// Damages a snapshot that was saved.
    pub(super) fn damage_backup(
        &mut self,
        name: &str,
        damage: BackupDamage,
    ) -> Result<(), WorldError> {
        self.trace.fact(self.now, ("corrupt_backup", name, format!("{damage:?}")));
        let mut bytes = self.saved(name)?.to_vec();
        corrupt_backup(&mut bytes, damage);
        self.imports.remove(name);
        self.backups.put(name, bytes);
        Ok(())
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

    /// Restores a data directory from a snapshot.
    pub(super) fn restore_host(
        &mut self,
        member: usize,
        restore: &Restore,
    ) -> Result<(), WorldError> {
        if let Some(lacking) = self.lacks_pages() {
            return Err(lacking);
        }
        let file = self.saved(&restore.from)?;
        self.tool_begins(member)?;
        self.trace.fact(self.now, ("restore", member, format!("{restore:?}")));
        let host = &mut self.hosts[member];
        if restore.wipe {
            host.device.wipe();
        }
        if let Some(imported) = self.imports.get(&restore.from) {
            host.device.share_pages_with(imported.clone());
        }
        // The flags that the tool shares with the server have the same meaning.
        let known = restore.flags.iter().filter(|(name, _)| {
            !["bump-revision", "mark-compacted", "skip-hash-check"].contains(&name.as_str())
        });
        let known: Vec<(String, String)> = known.cloned().collect();
        let planted = self.options.planted;
        let result = match (self.options.parse)(&known) {
            Err((exit, _)) => Err(exit),
            Ok(config) => {
                let host = &mut self.hosts[member];
                let mut lines = Vec::new();
                let settings = settings(&config, restore, planted);
                let names = &self.network.names;
                let restored = host.device.restore(self.now, &file, &settings, names, &mut lines);
                self.tool_says(member, lines, restored)
            }
        };
        self.tool_ends(member, result);
        Ok(())
    }

    /// Defragments the database in a data directory.
    pub(super) fn defragment_host(
        &mut self,
        member: usize,
        data_dir: &str,
    ) -> Result<(), WorldError> {
        if let Some(lacking) = self.lacks_pages() {
            return Err(lacking);
        }
        self.tool_begins(member)?;
        self.trace.fact(self.now, ("defragment", member, data_dir.to_owned()));
        let mut lines = Vec::new();
        let dir = NamedPath::new(device::path(data_dir), data_dir);
        let rewritten = self.hosts[member].device.defragment_offline(self.now, &dir, &mut lines);
        let result = self.tool_says(member, lines, rewritten);
        self.tool_ends(member, result);
        Ok(())
    }

    /// Starts a tool on a host. Fails if a process runs there or the disk is hung.
    fn tool_begins(&mut self, member: usize) -> Result<(), WorldError> {
        let host = &mut self.hosts[member];
        if host.process.is_some() || host.device.is_hung() {
            let what =
                format!("{} is running or its disk hangs: offline tools cannot run", host.name.0);
            return Err(WorldError::Harness(what));
        }
        host.is_powered = true;
        host.incarnation += 1;
        host.lines.begin_process();
        Ok(())
    }

    /// Logs a tool's output and converts its result to an exit status.
    fn tool_says(
        &mut self,
        member: usize,
        lines: Vec<LogLine>,
        result: Result<(), BackupError>,
    ) -> Result<(), Exit> {
        let host = &mut self.hosts[member];
        for line in lines {
            host.log(self.now, line);
        }
        result.map_err(|error| {
            let text = format!("Error: {error}");
            host.log(self.now, LogLine::new(Level::Error, text));
            exit(error)
        })
    }

    /// Schedules the tool's exit for when its disk operations complete, or its kill by a trap.
    fn tool_ends(&mut self, member: usize, result: Result<(), Exit>) {
        let incarnation = self.hosts[member].incarnation;
        let device = &mut self.hosts[member].device;
        let ends = device.tool_ends().max(self.now);
        let (at, result) = match device.take_trigger_time() {
            Some(moment) => (moment.max(self.now), None),
            None => (ends, Some(result)),
        };
        self.queue.push(at, Event::ToolExit { place: member, incarnation, result });
    }

    /// Handles the tool's exit, or fires the trap if there is no `result`.
    pub(super) fn restore_ended(
        &mut self,
        place: usize,
        incarnation: u32,
        result: Option<Result<(), Exit>>,
    ) {
        let host = &mut self.hosts[place];
        if host.incarnation != incarnation || host.process.is_some() {
            return;
        }
        match result {
            Some(result) => {
                host.device.kill(self.now);
                self.happened.push_back(WorldEvent::Restored { member: place, result });
            }
            None => self.fire_trap(place),
        }
    }
}
