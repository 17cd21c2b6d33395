//! How far a load can grow before its latency breaks a limit.

use std::time::Duration;

use crate::benchmark::Subject;
use crate::saturation::Saturation;

/// Why a search has no result if it was not allowed to end.
pub const INTERRUPTED: &str = "The search was interrupted.";

/// The headroom of one cluster under one load.
#[derive(Clone, Debug)]
pub struct Headroom {
    /// The limit on the p99 latency.
    pub limit: Duration,
    /// The kind of request that has this limit, such as `write`.
    pub kind: &'static str,
    /// The requests per second of the load itself.
    pub rate: u64,
    /// The size of the Kubernetes cluster that sends the load, if one does.
    pub size: Option<Size>,
    /// The zone in which the leader was placed, if the zones differ.
    pub leader_zone: Option<String>,
    /// The result for the healthy cluster, and then one for each disturbance.
    pub rows: Vec<Row>,
}

/// The size of a Kubernetes cluster, whose database grows with its load.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// The number of its nodes.
    pub nodes: u64,
    /// The bytes of its database.
    pub database_bytes: u64,
    /// The bytes that etcd allows the database.
    pub quota_bytes: u64,
}

/// The headroom under one condition.
#[derive(Clone, Debug)]
pub struct Row {
    /// A phrase such as `during a backup`.
    pub condition: &'static str,
    /// The rates between which the limit breaks, or a sentence on why they are not known.
    pub found: Result<Saturation, String>,
    /// The p99 latency at the highest rate that has kept the limit, in nanoseconds.
    pub held_ns: Option<f64>,
    /// The trial at the lowest rate that has broken the limit, and its p99 latency.
    pub broken: Option<(Subject, f64)>,
}

impl Row {
    /// A row before any trial.
    pub fn new(condition: &'static str) -> Row {
        Row { condition, found: Err(INTERRUPTED.to_owned()), held_ns: None, broken: None }
    }

    /// Notes a trial. A search only narrows its bounds, so the last trial on each side is the nearest.
    pub fn note(&mut self, trial: Subject, p99_ns: f64, is_broken: bool) {
        if is_broken {
            self.broken = Some((trial, p99_ns));
        } else {
            self.held_ns = Some(p99_ns);
        }
    }

    /// The highest rate that has kept the limit.
    pub fn sustained(&self) -> Option<u64> {
        match self.found {
            Ok(Saturation::Above(sustained) | Saturation::Between { sustained, .. }) => {
                Some(sustained)
            }
            Ok(Saturation::Below(_)) | Err(_) => None,
        }
    }
}

impl Headroom {
    /// The factor by which the load can grow. `None` if it breaks the limit itself.
    pub fn factor(&self, row: &Row) -> Option<f64> {
        Some(row.sustained()? as f64 / self.rate as f64)
    }
}
