//! What `etcdutl` does: snapshots as files, and data directories of members that do not run.
//! Sources: contract-api.md, section 11.4; contract-cluster.md, section 7.

use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;
use detcd::backup::{self, BackupError, HashCheck, RestoreSettings};
use detcd::config::CompatVersion;
use detcd::planted::Planted;
use detcd::report::LogLine;

use crate::files::{disk, place};
use crate::log::{Log, LogFormat};

/// The command line.
#[derive(Debug, Parser)]
#[command(name = "detcdutl", about = "Inspects and restores snapshots and data directories")]
pub struct Arguments {
    /// Output format.
    #[arg(short, long, global = true, value_enum, default_value_t = WriteOut::Simple)]
    write_out: WriteOut,
    /// The etcd version whose file formats and messages to use: 3.5, 3.6 or 3.7.
    #[arg(long, global = true, value_parser = version,
          default_value = CompatVersion::NEWEST.name())]
    compat_version: CompatVersion,
    #[command(subcommand)]
    command: Command,
}

fn version(text: &str) -> Result<CompatVersion, String> {
    match text {
        "3.5" => Ok(CompatVersion::V3_5),
        "3.6" => Ok(CompatVersion::V3_6),
        "3.7" => Ok(CompatVersion::V3_7),
        _ => Err("expected 3.5, 3.6 or 3.7".to_owned()),
    }
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum WriteOut {
    Simple,
    Json,
    Fields,
    Table,
}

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
        file: String,
        /// The revision to hash at; 0 means the latest.
        #[arg(long, default_value_t = 0)]
        rev: i64,
    },
    /// Print the version.
    Version,
    /// Print a shell completion script.
    Completion {
        /// The shell.
        shell: Shell,
    },
}

#[derive(Debug, Subcommand)]
enum Snapshot {
    /// Print a snapshot's hash, revision, key count and size.
    Status {
        /// The file.
        file: String,
    },
    /// Restore a data directory from a snapshot.
    Restore(Restore),
}

#[derive(Debug, clap::Args)]
struct Restore {
    /// The snapshot.
    file: String,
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
    /// Accept a file without an integrity hash, such as a copy of a member's database.
    #[arg(long)]
    skip_hash_check: bool,
    /// Increase the revision by this amount, so that no watcher sees it decrease.
    #[arg(long, default_value_t = 0)]
    bump_revision: u64,
    /// Mark earlier revisions compacted, so that watchers resync. Use with --bump-revision.
    #[arg(long)]
    mark_compacted: bool,
}

impl Arguments {
    /// Does what the command line asks for.
    pub fn run(self) -> ExitCode {
        let (form, compat) = (self.write_out, self.compat_version);
        let printed = match self.command {
            Command::Snapshot(Snapshot::Status { file }) => {
                backup::status(&disk(), &place(&file), compat).map(|status| match form {
                    WriteOut::Simple => status.simple(),
                    WriteOut::Json => status.json(),
                    WriteOut::Fields => status.fields(),
                    WriteOut::Table => status.table(),
                })
            }
            Command::Hashkv { file, rev } => backup::hash_keys(&disk(), &place(&file), rev, compat)
                .map(|hash| match form {
                    WriteOut::Simple => hash.simple(),
                    WriteOut::Json => hash.json(),
                    WriteOut::Fields => hash.fields(),
                    WriteOut::Table => hash.table(),
                }),
            Command::Snapshot(Snapshot::Restore(restore)) => restore.run(compat),
            Command::Defrag { data_dir } => {
                telling(|lines| backup::defragment(&disk(), &place(&data_dir), lines))
                    .map(|()| String::new())
            }
            Command::Migrate { data_dir, target_version, force } => telling(|lines| {
                let target = backup::target_version(&target_version)?;
                backup::migrate(&disk(), &place(&data_dir), &target, force, compat, lines)
            })
            .map(|()| String::new()),
            Command::Version => Ok(format!(
                "etcdutl version: {}\nAPI version: {}",
                compat.server_version(),
                compat.name(),
            )),
            Command::Completion { shell } => {
                let mut command = Arguments::command();
                clap_complete::generate(shell, &mut command, "detcdutl", &mut std::io::stdout());
                return ExitCode::SUCCESS;
            }
        };
        match printed {
            Ok(text) if text.is_empty() => ExitCode::SUCCESS,
            Ok(text) => {
                println!("{text}");
                ExitCode::SUCCESS
            }
            Err(error) => {
                eprintln!("Error: {error}");
                ExitCode::from(error.exit_code())
            }
        }
    }
}

/// Does something, and logs what it has to say.
fn telling(
    work: impl FnOnce(&mut Vec<LogLine>) -> Result<(), BackupError>,
) -> Result<(), BackupError> {
    let mut lines = Vec::new();
    let done = work(&mut lines);
    let mut log = Log::new(LogFormat::Console);
    lines.iter().for_each(|line| log.write(line));
    done
}

impl Restore {
    fn run(self, compat: CompatVersion) -> Result<String, BackupError> {
        let data_dir = self.data_dir.unwrap_or_else(|| format!("{}.etcd", self.name));
        let settings = RestoreSettings {
            snapshot: place(&self.file),
            data_dir: place(&data_dir),
            wal_dir: self.wal_dir.as_deref().map(place),
            name: self.name,
            initial_cluster: self.initial_cluster,
            token: self.initial_cluster_token,
            advertise_peer_urls: self.initial_advertise_peer_urls,
            hash_check: match self.skip_hash_check {
                true => HashCheck::Skipped,
                false => HashCheck::Required,
            },
            bump_revision: self.bump_revision,
            is_marked_compacted: self.mark_compacted,
            map_bytes: 10 << 30,
            compat,
            planted: Planted::NONE,
        };
        let mut log = Log::new(LogFormat::Console);
        backup::warnings(&disk(), &settings).iter().for_each(|line| log.write(line));
        telling(|lines| backup::restore(&disk(), &settings, lines)).map(|()| String::new())
    }
}
