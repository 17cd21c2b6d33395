//! The options that describe the members' disks, for benchmarks and rehearsals.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use detsim::fault::{DiskModel, OperationTime, SyncTime, Throttling};
use detsim::language::ast::{Action, Statement, Target};
use detsim::language::value::{Value, ValueType, meant};
use detsim::measure::disk::{self, Syncs};
use detsim_campaign::Usage;
use detsim_campaign::paths::shown;

use crate::args::value;

/// What a sync takes unless an option says otherwise.
const USUAL_SYNC: Value = Value::Span(Duration::from_micros(300), Duration::from_micros(1_500));

/// The command line.
#[derive(Args, Clone, Debug, Default, PartialEq)]
pub struct DiskArgs {
    /// Disk sync latency: `2ms`, or a range like `1ms..8ms`. Default: 0.3 to 1.5 ms.
    #[arg(long, value_name = "TIME", value_parser = value(ValueType::Span))]
    sync: Option<Value>,
    /// Take the sync latency from fio's JSON, or from a saved page of etcd's `/metrics`.
    #[arg(long, value_name = "FILE", conflicts_with = "sync")]
    disk: Option<PathBuf>,
    /// Limit each disk to so many write requests per second.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    iops: Option<u64>,
    /// Limit each disk to so many bytes per second: `125MB`.
    #[arg(long, value_name = "SIZE", value_parser = value(ValueType::Size))]
    bandwidth: Option<Value>,
    /// How disks enforce these limits: `smooth` like a cloud volume, or in slices of 100 ms like
    /// Linux's `blk-throttle`. Default: smooth.
    #[arg(long, value_name = "KIND", value_parser = throttling)]
    throttle: Option<Throttling>,
    /// How many of the IOPS the sync of a small write takes. Default: 2, or 3 with `blk-throttle`.
    #[arg(long, value_name = "N", requires = "iops",
          value_parser = clap::value_parser!(u64).range(1..=100))]
    requests_per_sync: Option<u64>,
}

fn throttling(text: &str) -> Result<Throttling, &'static str> {
    meant(&Throttling::WORDS, text).ok_or("expected `smooth` or `blk-throttle`")
}

impl DiskArgs {
    /// The disk that they describe. `tail` is the percentage of syncs whose latency doubles.
    ///
    /// # Errors
    ///
    /// If a file of measurements cannot be read.
    pub fn model(&self, tail: Option<&Value>) -> Result<DiskModel, Usage> {
        let tail_per_10k = if let Some(Value::Percent(share)) = tail { *share } else { 0 };
        let sync = match (&self.disk, self.sync.clone().or(tail.map(|_| USUAL_SYNC))) {
            (Some(file), _) => Some(SyncTime::Percentiles(read_syncs(file)?.percentiles)),
            (None, Some(Value::Span(low, high))) => {
                let min_ns = low.as_nanos() as u64;
                let max_ns = high.as_nanos() as u64;
                Some(SyncTime::Between(OperationTime {
                    min_ns,
                    max_ns,
                    tail_per_10k,
                    ns_per_kib: 0,
                }))
            }
            (None, _) => None,
        };
        let bandwidth =
            if let Some(Value::Size(bytes)) = self.bandwidth { Some(bytes) } else { None };
        let DiskArgs { iops, throttle, requests_per_sync, .. } = *self;
        if bandwidth == Some(0) {
            return Err(Usage("--bandwidth: it must be more than 0".to_owned()));
        } else if throttle.is_some() && iops.or(bandwidth).is_none() {
            return Err(Usage("--throttle: it needs --iops or --bandwidth".to_owned()));
        }
        Ok(DiskModel { sync, bandwidth, iops, throttle, requests_per_sync })
    }
}

/// Reads the measurements of a real disk.
///
/// # Errors
///
/// If the file is neither fio's JSON nor a page of etcd's metrics.
pub fn read_syncs(file: &Path) -> Result<Syncs, Usage> {
    let text = std::fs::read_to_string(file).map_err(|error| error.to_string());
    text.and_then(|text| disk::read(&text)).map_err(|why| Usage(format!("{}: {why}", shown(file))))
}

/// The statement that gives all members such a disk; `None` if the model says nothing.
pub fn usual_disks(model: DiskModel) -> Option<String> {
    let is_described = model != DiskModel::default();
    is_described.then(|| Statement::Do(Action::UsualDisk(vec![Target::All], model)).to_string())
}
