//! The `etcdutl` commands, for snapshot files and the data directories of stopped members. Sources:
//! contract-api.md, section 11; contract-cluster.md, section 7.

mod usage;

use std::fs::{File, TryLockError};
use std::process::ExitCode;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;
use detcd::backup::{self, BackupError, HashCheck, RestoreSettings};
use detcd::config::CompatVersion;
use detcd::config::value::parse_duration;
use detcd::planted::Planted;
use detcd::report::LogLine;

use self::usage::{EXIT_BAD_FEATURE, Failure};
use crate::files::{disk, named_path};
use crate::net::resolver;
use crate::telemetry::log::{Log, LogFormat};

/// etcd's default for the initial size of the database's memory map.
const MAP_BYTES: u64 = 10 << 30;

/// How often a locked database is tried again, as in bbolt.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The command line.
#[derive(Debug, Parser)]
#[command(name = "detcdutl", about = "Inspects and restores snapshots and data directories")]
struct Arguments {
    /// Output format: simple, json, fields or table.
    #[arg(short, long, global = true, default_value = "simple")]
    write_out: String,
    /// How long to wait for the lock of a database file; 0 waits indefinitely.
    #[arg(long, global = true, value_parser = parse_duration, default_value = "10s")]
    timeout: i64,
    /// The etcd version whose file formats and messages to use: 3.5, 3.6 or 3.7.
    #[arg(long, global = true, value_parser = parse_version,
          default_value = CompatVersion::NEWEST.name())]
    compat_version: CompatVersion,
    #[command(subcommand)]
    command: Command,
}

fn parse_version(text: &str) -> Result<CompatVersion, &'static str> {
    CompatVersion::from_name(text).ok_or("expected 3.5, 3.6 or 3.7")
}

/// The value of `--write-out`. Only the commands that print a result parse it, and a bad value has
/// an exit code of its own, so clap does not check it.
#[derive(Clone, Copy, Debug)]
enum WriteOut {
    Simple,
    Json,
    Fields,
    Table,
}

impl WriteOut {
    fn parse(name: &str) -> Result<WriteOut, Failure> {
        match name {
            "simple" => Ok(WriteOut::Simple),
            "json" => Ok(WriteOut::Json),
            "fields" => Ok(WriteOut::Fields),
            "table" => Ok(WriteOut::Table),
            "protobuf" => {
                Err(Failure::new(EXIT_BAD_FEATURE, "protobuf not supported as output format"))
            }
            _ => Err(Failure::new(EXIT_BAD_FEATURE, "unsupported output format")),
        }
    }
}

// Positional arguments are lists even where exactly one is needed, so that `usage` can report a
// wrong count with the text and exit code of `etcdutl`.
#[derive(Debug, Subcommand)]
enum Command {
    /// Manage snapshot files.
    #[command(subcommand)]
    Snapshot(Snapshot),
    /// Defragment the database of a stopped member.
    Defrag {
        /// The member's data directory.
        #[arg(long)]
        data_dir: String,
    },
    /// Migrate a stopped member's data directory to another version.
    Migrate {
        /// The member's data directory.
        #[arg(long)]
        data_dir: String,
        /// The target version, such as 3.5.
        #[arg(long)]
        target_version: String,
        /// Migrate even if the WAL has entries that the target version does not support.
        #[arg(long)]
        force: bool,
    },
    /// Hash the keys of a snapshot or a database.
    Hashkv {
        /// The file.
        file: Vec<String>,
        /// The revision to hash at; 0 means the latest.
        #[arg(long, default_value_t = 0, value_parser = usage::signed)]
        rev: i64,
    },
    /// Print the version.
    Version,
    /// Print a shell completion script.
    Completion {
        /// The shell.
        shell: Vec<Shell>,
    },
}

#[derive(Debug, Subcommand)]
enum Snapshot {
    /// Print a snapshot's hash, revision, key count and size.
    Status {
        /// The file.
        file: Vec<String>,
    },
    /// Restore a data directory from a snapshot.
    Restore(Restore),
}

#[derive(Debug, clap::Args)]
struct Restore {
    /// The snapshot.
    file: Vec<String>,
    /// The data directory to create. Default: `<name>.etcd`.
    #[arg(long)]
    data_dir: Option<String>,
    /// A separate directory for the WAL.
    #[arg(long)]
    wal_dir: Option<String>,
    /// The member's name.
    #[arg(long, default_value = "default")]
    name: String,
    /// All members of the new cluster.
    #[arg(long, default_value = "default=http://localhost:2380")]
    initial_cluster: String,
    /// The new cluster's token.
    #[arg(long, default_value = "etcd-cluster")]
    initial_cluster_token: String,
    /// The peer URLs that this member advertises.
    #[arg(long, default_value = "http://localhost:2380")]
    initial_advertise_peer_urls: String,
    /// The initial size of the database's memory map, in bytes; 0 means the default.
    #[arg(long, default_value_t = MAP_BYTES, value_parser = usage::unsigned)]
    initial_memory_map_size: u64,
    /// Accept a file without an integrity hash, such as a copy of a member's database.
    #[arg(long)]
    skip_hash_check: bool,
    /// Increase the revision by this amount, so that no watcher sees it decrease.
    #[arg(long, default_value_t = 0, value_parser = usage::unsigned)]
    bump_revision: u64,
    /// Mark earlier revisions compacted, so that watchers resync. Use with --bump-revision.
    #[arg(long)]
    mark_compacted: bool,
}

/// Parses the command line and runs the command.
pub fn run() -> ExitCode {
    crate::ignore_signals();
    crate::storage::prepare();
    let matches = with_go_syntax(Arguments::command()).try_get_matches();
    let printed = match matches.and_then(|matches| Arguments::from_arg_matches(&matches)) {
        Ok(arguments) => arguments.run(),
        Err(error) => match error.kind() {
            ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
                Ok(error.to_string().trim_end().to_owned())
            }
            ErrorKind::MissingSubcommand => Ok(Arguments::command().render_help().to_string()),
            _ => Err(error.into()),
        },
    };
    match printed {
        Ok(text) if text.is_empty() => ExitCode::SUCCESS,
        Ok(text) => {
            println!("{text}");
            ExitCode::SUCCESS
        }
        Err(Failure { code, message }) => {
            eprintln!("Error: {message}");
            ExitCode::from(code)
        }
    }
}

/// Makes clap parse flags as etcdutl does: a repeated flag keeps its last value, a value may be
/// negative, and a switch may have `=true`.
fn with_go_syntax(command: clap::Command) -> clap::Command {
    let adapt = |argument: Arg| match argument.get_action() {
        ArgAction::SetTrue => argument
            .action(ArgAction::Set)
            .num_args(0..=1)
            .require_equals(true)
            .default_value("false")
            .default_missing_value("true")
            .value_parser(usage::boolean),
        _ => argument.allow_negative_numbers(true),
    };
    command.args_override_self(true).mut_args(adapt).mut_subcommands(with_go_syntax)
}

impl Arguments {
    /// Runs the command, and returns what to print. A completion script is printed at once.
    fn run(self) -> Result<String, Failure> {
        let compat = self.compat_version;
        let wait_for_member = |data_dir: &str| {
            wait_for_lock(&format!("{data_dir}/member/snap/db"), File::try_lock, self.timeout)
        };
        match self.command {
            Command::Snapshot(Snapshot::Status { file }) => {
                let file = usage::snapshot_file("status", &file)?;
                wait_for_lock(file, File::try_lock_shared, self.timeout);
                let status = backup::status(&disk(), &named_path(file), compat)?;
                Ok(match WriteOut::parse(&self.write_out)? {
                    WriteOut::Simple => status.simple(),
                    WriteOut::Json => status.json(),
                    WriteOut::Fields => status.fields(),
                    WriteOut::Table => status.table(),
                })
            }
            Command::Hashkv { file, rev } => {
                let file = usage::only(&file)?;
                wait_for_lock(file, File::try_lock_shared, self.timeout);
                let hash = backup::hash_keys(&disk(), &named_path(file), rev, compat)?;
                Ok(match WriteOut::parse(&self.write_out)? {
                    WriteOut::Simple => hash.simple(),
                    WriteOut::Json => hash.json(),
                    WriteOut::Fields => hash.fields(),
                    WriteOut::Table => hash.table(),
                })
            }
            Command::Snapshot(Snapshot::Restore(restore)) => restore.run(compat),
            Command::Defrag { data_dir } => {
                wait_for_member(&data_dir);
                with_logging(|lines| backup::defragment(&disk(), &named_path(&data_dir), lines))?;
                Ok(String::new())
            }
            Command::Migrate { data_dir, target_version, force } => {
                let target = backup::target_version(&target_version)?;
                wait_for_member(&data_dir);
                with_logging(|lines| {
                    backup::migrate(&disk(), &named_path(&data_dir), &target, force, compat, lines)
                })?;
                Ok(String::new())
            }
            Command::Version => Ok(format!(
                "etcdutl version: {}\nAPI version: {}",
                compat.server_version(),
                compat.name(),
            )),
            Command::Completion { shell } => {
                let shell = *usage::only(&shell)?;
                let mut command = Arguments::command();
                clap_complete::generate(shell, &mut command, "detcdutl", &mut std::io::stdout());
                Ok(String::new())
            }
        }
    }
}

/// Waits until `lock` can lock a database or the timeout expires. A timeout of 0 never expires, and
/// a negative one does at once. The lock is not kept, and errors are ignored: the command reports
/// them when it opens the database.
#[allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "waits for a real process")]
fn wait_for_lock(path: &str, lock: fn(&File) -> Result<(), TryLockError>, timeout_nanos: i64) {
    let is_locked = |file: File| matches!(lock(&file), Err(TryLockError::WouldBlock));
    let began = std::time::Instant::now();
    let timeout = Duration::from_nanos(timeout_nanos.max(0) as u64);
    while File::open(path).is_ok_and(is_locked) && (timeout_nanos == 0 || began.elapsed() < timeout)
    {
        std::thread::sleep(LOCK_RETRY_INTERVAL);
    }
}

/// Runs `work` and writes the log lines that it produces.
fn with_logging(
    work: impl FnOnce(&mut Vec<LogLine>) -> Result<(), BackupError>,
) -> Result<(), BackupError> {
    let mut lines = Vec::new();
    let done = work(&mut lines);
    Log::new(LogFormat::Console).write_all(&lines);
    done
}

impl Restore {
    fn run(self, compat: CompatVersion) -> Result<String, Failure> {
        // As in etcdutl, an empty directory name selects the default. Scripts pass one for a
        // variable that is not set.
        let given = |dir: Option<String>| dir.filter(|dir| !dir.is_empty());
        let data_dir = given(self.data_dir).unwrap_or_else(|| format!("{}.etcd", self.name));
        let settings = RestoreSettings {
            snapshot: named_path(usage::snapshot_file("restore", &self.file)?),
            data_dir: named_path(&data_dir),
            wal_dir: given(self.wal_dir).as_deref().map(named_path),
            name: self.name,
            initial_cluster: self.initial_cluster,
            token: self.initial_cluster_token,
            advertise_peer_urls: self.initial_advertise_peer_urls,
            hash_check: if self.skip_hash_check { HashCheck::Skipped } else { HashCheck::Required },
            bump_revision: self.bump_revision,
            is_marked_compacted: self.mark_compacted,
            map_bytes: match self.initial_memory_map_size {
                0 => MAP_BYTES,
                bytes => bytes,
            },
            compat,
            planted: Planted::NONE,
        };
        Log::new(LogFormat::Console).write_all(&backup::warnings(&disk(), &settings));
        with_logging(|lines| backup::restore(&disk(), &settings, &resolver::System, lines))?;
        Ok(String::new())
    }
}
