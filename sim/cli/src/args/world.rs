//! The options that select a world, its servers and its disks.

use std::time::Duration;

use clap::Args;
use detsim::language::value::{Value, ValueType};
use detsim_jobs::disks::Disk;
use detsim_jobs::engine::hardware::Hardware;
use detsim_jobs::engine::{Context, Usage};

use super::{Configure, time};

/// Options that select the world.
#[derive(Args, Debug)]
pub struct WorldArgs {
    /// Where the cluster runs.
    ///
    /// `loop` simulates detcd. `sandbox` runs real binaries in simulated time. `process` runs them
    /// in real time. `turmoil` and `madsim` use the networks of those simulators. Default: the
    /// file's `# World:` line, or else `sandbox` with `--server`, or else `loop`.
    #[arg(long, value_name = "WORLD")]
    world: Option<String>,
    /// Run a real server: `etcd=3.7` or `etcd=PATH`.
    ///
    /// It can also be a patch release such as `etcd=3.5.4`, or `detcd=PATH`. If this machine lacks
    /// a release, detsim builds it with Go, or downloads it if Go is not installed. Repeat the
    /// option for members that start with `server=2`. Default: the file's `# Server:` lines, or
    /// else the `detcd` beside `detsim`.
    #[arg(long, value_name = "NAME=PATH")]
    server: Vec<String>,
    /// Use mutual TLS with real servers.
    #[arg(long)]
    tls: bool,
    /// Include the memory of real servers in the trace hash, as a determinism check does.
    #[arg(long, hide = true)]
    hash_memory: bool,
}

impl Configure for WorldArgs {
    fn configure(&self, context: &mut Context) -> Result<(), Usage> {
        context.world.clone_from(&self.world);
        context.server.clone_from(&self.server);
        context.tls = self.tls;
        context.hash_memory = self.hash_memory;
        Ok(())
    }
}

/// Options that describe the members' disks.
#[derive(Args, Debug)]
pub struct DiskArgs {
    /// The latency of a disk sync: `2ms` or `1ms..8ms`.
    ///
    /// Default: 0.3 to 1.5 ms.
    #[arg(long, value_name = "TIME", value_parser = span)]
    sync: Option<(Duration, Duration)>,
    /// Measurements and limits of the disks.
    ///
    /// You can name a file with the output of the fio command that `detsim bench disk` prints. A
    /// saved copy of etcd's `/metrics` also works, but gives only the latency of syncs.
    ///
    /// You can also give limits, as in the statement `disk`: `iops=3000,bandwidth=125MB`. The
    /// default bandwidth is 125MB. `throttle=smooth`, the default, enforces the limits like a cloud
    /// volume. `throttle=blk-throttle` enforces them in slices of 100 ms, like Linux.
    /// `requests-per-sync=N` is the number of I/O operations for syncing a small write: by default
    /// 2, or 3 with `blk-throttle`.
    #[arg(long, value_name = "SETTINGS")]
    disk: Vec<String>,
}

/// Options that give every scenario the links and disks of a real cluster.
#[derive(Args, Debug)]
#[command(next_help_heading = "Links and disks")]
pub struct HardwareArgs {
    /// The round-trip time between members, as `ping` shows it. Default: 0.4 to 2 ms.
    #[arg(long, value_name = "TIME", value_parser = time)]
    rtt: Option<Duration>,
    #[command(flatten)]
    disks: DiskArgs,
}

impl Configure for HardwareArgs {
    fn configure(&self, context: &mut Context) -> Result<(), Usage> {
        context.hardware = Hardware::new(self.disks.disk(), self.rtt)?;
        Ok(())
    }
}

fn span(text: &str) -> Result<(Duration, Duration), String> {
    match ValueType::Span.read(text) {
        Some(Value::Span(low, high)) => Ok((low, high)),
        _ => Err(format!("expected {}, found `{text}`", ValueType::Span.describe())),
    }
}

impl DiskArgs {
    /// Splits each value of `--disk` at its commas, unless the whole value names a file.
    pub fn disk(&self) -> Disk {
        let mut settings = Vec::new();
        for value in &self.disk {
            if std::path::Path::new(value).is_file() {
                settings.push(value.clone());
            } else {
                settings.extend(value.split(',').map(str::to_owned));
            }
        }
        Disk { sync: self.sync, settings }
    }
}
