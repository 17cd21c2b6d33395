//! Snapshots through real tools: `etcdctl` saves them, and `etcdutl` or `detcdutl` restores them.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use detsim_reports::record::{Body, Header, OpId, Outcome, Reply};
use serde_json::Value;

use super::ProcessWorld;
use crate::fault::BackupDamage;
use crate::world::{BackupStatus, Exit, Restore, WorldError, WorldEvent, backup};

/// The paths of `etcdctl` and of the server's own utility. Fails if either is missing.
///
/// Both are looked for next to the server. detcd comes without a client, so `etcdctl` may also be
/// in `PATH`.
pub fn tools(program: &Path) -> Result<(PathBuf, PathBuf), WorldError> {
    let missing = |what: &str| WorldError::Unsupported {
        world: "process",
        what: format!("save and restore snapshots: there is no {what} {}", program.display()),
    };
    let path = std::env::var_os("PATH").unwrap_or_default();
    let in_path = std::env::split_paths(&path).map(|folder| folder.join("etcdctl"));
    let mut clients = [program.with_file_name("etcdctl")].into_iter().chain(in_path);
    let ctl =
        clients.find(|it| it.is_file()).ok_or_else(|| missing("etcdctl in PATH or beside"))?;
    let name = if program.ends_with("detcd") { "detcdutl" } else { "etcdutl" };
    let utl = program.with_file_name(name);
    if utl.is_file() { Ok((ctl, utl)) } else { Err(missing(&format!("{name} beside"))) }
}

/// The last error message of a failed tool.
fn exit_reason(stderr: &[u8]) -> String {
    let said = String::from_utf8_lossy(stderr);
    let mut errors = said.lines().filter_map(|line| line.strip_prefix("Error: "));
    match errors.next_back() {
        Some(error) => error.to_owned(),
        None => said.trim_end().lines().next_back().unwrap_or_default().to_owned(),
    }
}

/// Runs a tool to completion.
fn run(command: &mut Command) -> Result<Output, WorldError> {
    let ran = command.env_clear().stdin(Stdio::null()).output();
    ran.map_err(|error| {
        let tool = Path::new(command.get_program());
        WorldError::Harness(format!("{}: {error}", tool.display()))
    })
}

/// The exit status of a failed tool.
fn exit(output: &Output) -> Exit {
    Exit { code: output.status.code().unwrap_or(-1), reason: exit_reason(&output.stderr) }
}

/// Saves a snapshot of the member at `endpoint`. It is renamed to `file` only when complete,
/// because concurrent saves may target the same file.
pub fn save(ctl: &Path, endpoint: &str, (file, op): (&Path, OpId), timeout: Duration) -> Outcome {
    let arriving = file.with_extension(format!("db.{}", op.0));
    let ran = Command::new(ctl)
        .arg(format!("--endpoints=http://{endpoint}"))
        .arg(format!("--command-timeout={}ms", timeout.as_millis()))
        .args(["snapshot", "save"])
        .arg(&arriving)
        .env_clear()
        .stdin(Stdio::null())
        .output();
    match ran {
        Ok(output) if output.status.success() => {}
        Ok(output) => return Outcome::Fail(exit_reason(&output.stderr)),
        Err(error) => return Outcome::Fail(error.to_string()),
    }
    let kept = std::fs::rename(&arriving, file).and_then(|()| std::fs::read(file));
    let read = kept.map_err(|error| error.to_string()).and_then(|bytes| {
        let size_bytes = bytes.len() as u64;
        let content = backup::content(bytes).map_err(|error| error.to_string())?;
        Ok((size_bytes, content))
    });
    match read {
        Ok((size_bytes, backup::Content { revision, index })) => {
            let body = Body::Snapshot { size_bytes, version: String::new(), revision, index };
            Outcome::Ok(Reply { header: Header::default(), body })
        }
        Err(error) => Outcome::Fail(error),
    }
}

impl ProcessWorld {
    /// The path of the snapshot with this name.
    pub(super) fn backup_file(&self, name: &str) -> PathBuf {
        self.directory.join(format!("{name}.db"))
    }

    /// Runs `etcdutl snapshot status` on a saved snapshot.
    pub(super) fn inspect_file(
        &self,
        name: &str,
    ) -> Result<Result<BackupStatus, Exit>, WorldError> {
        let (_, utl) = self.tools()?;
        let mut command = Command::new(&utl);
        command.args(["snapshot", "status", "--write-out=json"]).arg(self.backup_file(name));
        let output = run(&mut command)?;
        if !output.status.success() {
            return Ok(Err(exit(&output)));
        }
        let printed: Value = serde_json::from_slice(&output.stdout)
            .map_err(|error| WorldError::Harness(format!("{}: {error}", utl.display())))?;
        let number = |name: &str| printed[name].as_u64().unwrap_or_default();
        Ok(Ok(BackupStatus {
            hash: number("hash") as u32,
            revision: number("revision") as i64,
            keys: number("totalKey"),
            size_bytes: number("totalSize"),
        }))
    }

    pub(super) fn damage_backup_file(
        &self,
        name: &str,
        damage: BackupDamage,
    ) -> Result<(), WorldError> {
        let file = self.backup_file(name);
        let harness = |error| WorldError::Harness(format!("{}: {error}", file.display()));
        let mut bytes = std::fs::read(&file).map_err(harness)?;
        backup::corrupt_backup(&mut bytes, damage);
        std::fs::write(&file, bytes).map_err(harness)
    }

    /// Restores a data directory, synchronously.
    pub(super) fn restore_host(
        &mut self,
        member: usize,
        restore: &Restore,
    ) -> Result<(), WorldError> {
        let (_, utl) = self.tools()?;
        let is_switch = |name: &str| ["mark-compacted", "skip-hash-check"].contains(&name);
        let flags = self.servers[0].translate(restore.flags.clone())?;
        let arguments = flags.iter().map(|(name, value)| match is_switch(name) {
            true => format!("--{name}"),
            false => format!("--{name}={}", self.addresses.localize(value)),
        });
        let arguments: Vec<String> = arguments.collect();
        let file = self.backup_file(&restore.from);
        let host = &mut self.members[member].host;
        if restore.wipe {
            host.wipe()?;
        }
        let mut command = Command::new(&utl);
        command.args(["snapshot", "restore"]).arg(&file).args(arguments);
        self.run_tool(member, command)
    }

    /// Defragments the database in a data directory, synchronously.
    pub(super) fn defragment_host(
        &mut self,
        member: usize,
        data_dir: &str,
    ) -> Result<(), WorldError> {
        let (_, utl) = self.tools()?;
        let mut command = Command::new(utl);
        command.arg("defrag").arg(format!("--data-dir={data_dir}"));
        self.run_tool(member, command)
    }

    /// Runs a tool on a member's disk.
    fn run_tool(&mut self, member: usize, mut command: Command) -> Result<(), WorldError> {
        let disk = self.members[member].host.data("");
        let harness = |error| WorldError::Harness(format!("{}: {error}", disk.display()));
        std::fs::create_dir_all(&disk).map_err(harness)?;
        let started = Instant::now();
        let output = run(command.current_dir(&disk))?;
        self.members[member].host.log_tool(started, &output.stderr).map_err(harness)?;
        let result = if output.status.success() { Ok(()) } else { Err(exit(&output)) };
        self.waiting.push_back(WorldEvent::Restored { member, result });
        Ok(())
    }
}
