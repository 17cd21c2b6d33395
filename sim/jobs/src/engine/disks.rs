//! Describes the members' disks, for benchmarks and rehearsals.

use std::path::Path;
use std::time::Duration;

use crate::engine::{About, Usage};
use detsim::fault::{DiskModel, OperationTime, SyncTime, Throttling};
use detsim::language::ast::{Action, Statement, Target};
use detsim::language::value::{ValueType, value_for, words};
use detsim::measure::disk::{self, Measurements};
use detsim_record::text::{self, bytes_max};

use crate::engine::settings::{self, ANY, Legal};

/// The default bandwidth of a disk in bytes per second, which is that of Amazon's gp3 volumes.
pub(crate) const USUAL_BANDWIDTH: u64 = 125 << 20;

/// The default range of a sync's latency.
const USUAL_SYNC: (Duration, Duration) = (Duration::from_micros(300), Duration::from_micros(1_500));

const LIMITS: [Legal; 4] = [
    ("iops", ValueType::Count, 1..=u64::MAX),
    ("bandwidth", ValueType::Size, 1..=u64::MAX),
    ("throttle", ValueType::Words(&words(&Throttling::WORDS)), ANY),
    ("requests-per-sync", ValueType::Count, 1..=100),
];

/// The disk of each member. The default is a fast disk without limits.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Disk {
    /// The least and the greatest latency of a sync.
    pub sync: Option<(Duration, Duration)>,
    /// The limits of the statement `disk ... usual`, such as `iops=3000`. Any other word is the
    /// name of a file for [`read_disk`].
    pub settings: Vec<String>,
}

impl Disk {
    /// This disk with the properties of `old` that it does not set itself.
    pub fn over(self, mut old: Disk) -> Disk {
        // A file and a range both give the latency of syncs.
        if self.sync.is_some() || self.has_file() {
            old.settings.retain(|word| !Path::new(word).is_file());
            old.sync = self.sync;
        }
        Disk { sync: old.sync, settings: [old.settings, self.settings].concat() }
    }

    /// Whether one of the settings names a file of measurements.
    pub(crate) fn has_file(&self) -> bool {
        self.settings.iter().any(|word| Path::new(word).is_file())
    }

    /// Builds the disk's model. `tail` is the probability, in parts of 10,000, that a sync takes
    /// twice as long.
    pub(crate) fn model(&self, tail: Option<u32>) -> Result<DiskModel, Usage> {
        let wrong = |why: &str| Err(Usage(format!("--disk: {why}")));
        let (file, limits) = settings::read("--disk", &self.settings, &LIMITS)?;
        if file.is_some() && self.sync.is_some() {
            return wrong("give either a file or --sync");
        }
        let measured = file.map(|file| read_disk(Path::new(file))).transpose()?;
        let sync = match (self.sync, tail) {
            // A tail needs a range to start from. A file has a tail of its own.
            (None, Some(_)) if file.is_none() => Some(USUAL_SYNC),
            (given, _) => given,
        };
        let sync = sync.map(|(low, high)| {
            SyncTime::Between(OperationTime {
                min_ns: low.as_nanos() as u64,
                max_ns: high.as_nanos() as u64,
                tail_per_10k: tail.unwrap_or(0),
                ns_per_kib: 0,
            })
        });
        let given = DiskModel {
            sync,
            bandwidth: limits.number("bandwidth"),
            iops: limits.number("iops"),
            throttle: limits
                .words("throttle")
                .first()
                .and_then(|word| value_for(&Throttling::WORDS, word)),
            requests_per_sync: limits.number("requests-per-sync"),
        };
        let model = given.over(&measured.unwrap_or_default());
        if model.throttle.is_some() && model.iops.or(model.bandwidth).is_none() {
            return wrong("`throttle=` needs `iops=` or `bandwidth=`");
        }
        if model.requests_per_sync.is_some() && model.iops.is_none() {
            return wrong("`requests-per-sync=` needs `iops=`");
        }
        Ok(model)
    }
}

/// Reads the measurements of a real disk.
///
/// # Errors
///
/// If the file is neither fio's JSON output nor a copy of etcd's `/metrics`.
pub fn read_disk(file: &Path) -> Result<DiskModel, Usage> {
    let text = text::read(file, bytes_max::SETTINGS).in_file(file)?;
    let Measurements { percentiles, bandwidth, iops, .. } = disk::read(&text).in_file(file)?;
    let sync = Some(SyncTime::Percentiles(percentiles));
    Ok(DiskModel { sync, bandwidth, iops, ..DiskModel::default() })
}

/// The statement that gives all members such a disk. `None` if the model is the default.
pub fn usual_disks(model: DiskModel) -> Option<String> {
    let is_described = model != DiskModel::default();
    is_described.then(|| Statement::Do(Action::UsualDisk(vec![Target::All], model)).to_string())
}
