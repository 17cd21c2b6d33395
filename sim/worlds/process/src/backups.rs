//! Saved snapshots, and the real tools that read them: `etcdutl` or `detcdutl`.

use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::time::Instant;

use detcd::proto::etcdserverpb::SnapshotResponse;
use detsim_hosts::backup;
use detsim_language::ast::Origin;
use detsim_language::fault::BackupDamage;
use detsim_record::{Imported, MemberIndex, Outcome};
use detsim_servers::tool;
use detsim_world::{BackupStatus, Backups, Exit, Restore, WorldError, WorldEvent};

use super::{ProcessWorld, confine, io_error, server_error};

/// Runs a tool to completion.
fn run(command: &mut Command) -> Result<Output, WorldError> {
    let ran = command.env_clear().stdin(Stdio::null()).output();
    ran.map_err(io_error(command.get_program().as_ref()))
}

/// The exit status of a failed tool. The code is -1 if a signal has ended it.
fn failure_of(output: &Output) -> Exit {
    Exit { code: output.status.code().unwrap_or(-1), reason: tool::exit_reason(&output.stderr) }
}

impl Backups for ProcessWorld {
    /// Restores a data directory, synchronously.
    fn restore(&mut self, member: MemberIndex, restore: &Restore) -> Result<(), WorldError> {
        let mut restore = restore.clone();
        self.refuse_links()?;
        self.addresses.localize_flags(&mut restore.flags);
        confine::move_paths(&mut restore.flags, |path| self.place_for_tool(member, path));
        let file = self.backup_file(&restore.from);
        let arguments =
            tool::restore_arguments(&self.servers[0], &file, &restore).map_err(server_error)?;
        let host = &mut self.members[member].host;
        if restore.wipe {
            host.wipe()?;
        }
        self.run_tool(member, self.tool().args(arguments))
    }

    /// Defragments the database in a data directory, synchronously.
    fn defragment_offline(
        &mut self,
        member: MemberIndex,
        data_dir: &str,
    ) -> Result<(), WorldError> {
        self.refuse_links()?;
        let data_dir = self.place_for_tool(member, data_dir).display().to_string();
        self.run_tool(member, self.tool().args(tool::defragment_arguments(&data_dir)))
    }

    /// The content of a saved snapshot; `None` if it cannot be read.
    fn backup_content(&mut self, name: &str) -> Option<Imported> {
        backup::import(&std::fs::read(self.backup_file(name)).ok()?.into()).ok()
    }

    fn backup_status(&mut self, name: &str) -> Result<Result<BackupStatus, Exit>, WorldError> {
        let output = run(self.tool().args(tool::status_arguments(&self.backup_file(name))))?;
        if !output.status.success() {
            return Ok(Err(failure_of(&output)));
        }
        tool::parse_status(&output.stdout).map(Ok).map_err(server_error)
    }

    fn corrupt_backup(&mut self, name: &str, damage: BackupDamage) -> Result<(), WorldError> {
        let file = self.backup_file(name);
        let mut bytes = std::fs::read(&file).map_err(io_error(&file))?;
        backup::corrupt_backup(&mut bytes, damage);
        std::fs::write(&file, bytes).map_err(io_error(&file))
    }

    fn import(&mut self, name: &str, origin: &Origin) -> Result<(Imported, u64), WorldError> {
        let (bytes, imported) = backup::obtain(origin)?;
        let file = self.backup_file(name);
        std::fs::write(&file, &bytes).map_err(io_error(&file))?;
        Ok((imported, bytes.len() as u64))
    }
}

impl ProcessWorld {
    /// Saves a fully received snapshot under its name.
    pub(super) fn save_backup(&self, name: &str, chunks: Vec<SnapshotResponse>) -> Outcome {
        let (file, outcome) = backup::assemble(name, chunks);
        let path = self.backup_file(name);
        let Some(file) = file else { return outcome };
        match std::fs::write(&path, file) {
            Ok(()) => outcome,
            Err(error) => Outcome::Fail(format!("{}: {error}", path.display())),
        }
    }

    /// The path of the snapshot with this name, which may look like a path itself.
    fn backup_file(&self, name: &str) -> PathBuf {
        self.directory.join(format!("{}.db", name.replace('%', "%25").replace('/', "%2F")))
    }

    /// The command that runs the tool of the first server, which serves for all members.
    fn tool(&self) -> Command {
        Command::new(self.servers[0].utility())
    }

    /// Runs a tool on a member's disk, and queues the event that reports its result.
    fn run_tool(&mut self, member: MemberIndex, command: &mut Command) -> Result<(), WorldError> {
        let disk = self.members[member].host.data("");
        std::fs::create_dir_all(&disk).map_err(io_error(&disk))?;
        let started = Instant::now();
        let output = run(command.current_dir(&disk))?;
        self.members[member].host.log_tool(started, &output.stderr).map_err(io_error(&disk))?;
        let result = if output.status.success() { Ok(()) } else { Err(failure_of(&output)) };
        self.waiting.push_back(WorldEvent::Restored { member, result });
        Ok(())
    }
}
