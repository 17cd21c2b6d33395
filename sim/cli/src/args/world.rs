//! The options that select a world, its servers and its disks.

use std::time::Duration;

use clap::Args;
use detsim::language::value::{Value, ValueType};
use detsim_campaign::{Context, Usage};
use detsim_jobs::disks::Disk;

use super::Configure;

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
    /// option for members that start with `server=2`. Default: the `detcd` beside `detsim`.
    #[arg(long, value_name = "NAME=PATH")]
    server: Vec<String>,
    /// Use mutual TLS with real servers.
    #[arg(long)]
    tls: bool,
    /// The trace hash also covers the memory of real servers, as in a check of determinism.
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
    /// A file has the output of the fio command that `detsim bench disk` prints. A saved page of
    /// etcd's `/metrics` gives only the latency of syncs.
    ///
    /// The limits are those of the statement `disk`, as in `iops=3000,bandwidth=125MB`. That
    /// bandwidth is the default.
    /// `throttle=smooth` enforces them like a cloud volume, and is the default.
    /// `throttle=blk-throttle` does so in slices of 100 ms, like Linux. `requests-per-sync=N` says
    /// how many of the IOPS the sync of a small write takes: by default 2, or 3 with
    /// `blk-throttle`.
    #[arg(long, value_name = "SETTINGS")]
    disk: Vec<String>,
}

fn span(text: &str) -> Result<(Duration, Duration), String> {
    match ValueType::Span.read(text) {
        Some(Value::Span(low, high)) => Ok((low, high)),
        _ => Err(format!("expected {}, found `{text}`", ValueType::Span.describe())),
    }
}

impl DiskArgs {
    pub fn disk(&self) -> Disk {
        let words = self.disk.iter().flat_map(|list| {
            let is_one_name = std::path::Path::new(list).is_file();
            list.split(move |letter| letter == ',' && !is_one_name)
        });
        Disk { sync: self.sync, settings: words.map(str::to_owned).collect() }
    }
}
