//! Performance expectations: limits on the latency, outages, errors and throughput that clients
//! see.

use std::time::Duration;

pub use detsim_record::RequestClass;

/// The percentile that `max` stands for, in hundredths of a percent.
pub const PERCENTILE_MAX: u32 = 10_000;

/// A limit, and the part of the run to which it applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PerformanceExpectation {
    /// What is limited.
    pub limit: Limit,
    /// Only this much of the recent past counts; by default, the whole run so far.
    pub last: Option<Duration>,
}

/// A measure with its exclusive bound. Shares are in hundredths of a percent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Limit {
    /// `p99 put < 20ms`.
    Latency { percentile: u32, of: RequestClass, below: Duration },
    /// `stddev put < 100ms`.
    Deviation { of: RequestClass, below: Duration },
    /// `outage < 2s`.
    Outage { below: Duration },
    /// `errors put < 1%`.
    Errors { of: RequestClass, below: u32 },
    /// `throughput put > 500/s`.
    Throughput { of: RequestClass, above: u64 },
}
