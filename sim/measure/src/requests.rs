//! What the clients of one run saw.

use std::time::Duration;

use detsim_record::OutageSummary;

use crate::latencies::{Latencies, WHOLE};
use crate::resources::Utilization;

/// Load falls short if less than this percentage of it is served, as in `etcdctl check perf`.
pub const SERVED_PERCENT_MIN: u64 = 90;
/// So many requests may be in flight at the end of even the shortest period.
const IN_FLIGHT: u64 = 5;

/// The requests of one kind that were due in a period.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Requests {
    /// Each counts from when its request was due. One that is in flight, or was not sent yet, has
    /// the time that it has waited.
    pub latencies: Latencies,
    /// How many have ended.
    pub ended: u64,
    /// How many of these have not succeeded.
    pub failed: u64,
    /// How many requests were served within the period, whenever they were due.
    pub served: u64,
    /// The length of the period; zero if no workload offered requests at a rate.
    pub lasts: Duration,
}

impl Requests {
    /// Adds those of another run.
    pub fn add(&mut self, other: &Requests) {
        self.latencies.add(&other.latencies);
        self.ended += other.ended;
        self.failed += other.failed;
        self.served += other.served;
        self.lasts += other.lasts;
    }

    /// How many were due.
    pub fn count(&self) -> u64 {
        self.latencies.len()
    }

    /// The share that has not succeeded, in hundredths of a percent.
    pub fn errors(&self) -> Option<u32> {
        Some((self.failed * u64::from(WHOLE)).checked_div(self.ended)? as u32)
    }

    fn per_second(&self, count: u64) -> Option<f64> {
        (!self.lasts.is_zero()).then(|| count as f64 / self.lasts.as_secs_f64())
    }

    /// The requests that were due in a second.
    pub fn offered(&self) -> Option<f64> {
        self.per_second(self.count())
    }

    /// The requests that were served in a second.
    pub fn achieved(&self) -> Option<f64> {
        self.per_second(self.served)
    }

    /// Whether the cluster, or its clients, did not keep up with the load.
    pub fn falls_short(&self) -> bool {
        let is_short = self.served * 100 < self.count() * SERVED_PERCENT_MIN;
        is_short && self.served + IN_FLIGHT < self.count() && !self.lasts.is_zero()
    }
}

/// A short part of a run, with all kinds of requests together.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Interval {
    /// Its middle, in nanoseconds since the run began.
    pub at: u64,
    /// Requests per second that were due in it.
    pub offered: f64,
    /// Requests per second that were served in it.
    pub achieved: f64,
    /// The median latency of those that were due, or of their writes if that is higher, in
    /// nanoseconds.
    pub p50: u64,
    /// Their 99th percentile.
    pub p99: u64,
}

impl Interval {
    /// Summarizes requests; `None` if none was due.
    pub fn of(at: u64, requests: &Requests) -> Option<Interval> {
        Some(Interval {
            at,
            offered: requests.offered()?,
            achieved: requests.achieved()?,
            p50: requests.latencies.median()?,
            p99: requests.latencies.p99()?,
        })
    }
}

/// One run's figures.
#[derive(Clone, Debug, Default)]
pub struct Measurement {
    /// By the name of their kind, such as `put`, `write` or `all`.
    pub requests: Vec<(&'static str, Requests)>,
    /// The outages of the cluster.
    pub outage: Option<OutageSummary>,
    /// The outages of each kind of request.
    pub outages: Vec<(&'static str, OutageSummary)>,
    /// When the measured period began, in nanoseconds since the run began.
    pub begins: u64,
    /// When it ended.
    pub ends: u64,
    /// The measured period in equal parts.
    pub timeline: Vec<Interval>,
    /// The same for the time in which a rate ramps, if one does.
    pub ramp: Vec<Interval>,
    /// How busy the hardware was, if it is simulated.
    pub utilizations: Option<Vec<Utilization>>,
    /// See [`crate::resources::split`].
    pub parts: Option<[u64; 4]>,
    /// See [`crate::resources::written`].
    pub written: Option<[f64; 2]>,
    /// Whether the period had a fault, an operator's request or a failed request. Otherwise a wait
    /// is latency, and no outage.
    pub is_disturbed: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_falls_short_below_nine_tenths() {
        let of = |due: u64, served| Requests {
            latencies: (0..due).collect(),
            served,
            lasts: Duration::from_secs(2),
            ..Requests::default()
        };
        assert_eq!((of(400, 360).offered(), of(400, 360).achieved()), (Some(200.0), Some(180.0)));
        assert_eq!(
            [of(400, 360), of(400, 359), of(8, 4)].map(|it| it.falls_short()),
            [false, true, false]
        );
    }
}
