//! The latencies, rates and outages that the clients of one run observed.

use std::time::Duration;

use detsim_record::OutageSummary;

use crate::latencies::{Latencies, WHOLE};
use crate::resources::{DiskRates, Utilization};

/// A cluster has not kept up if it serves less than this percentage of the load, as in `etcdctl
/// check perf`.
pub const SERVED_PERCENT_MIN: u64 = 90;
/// This many requests may still be in flight at the end of a period without counting as a
/// shortfall. Without this chosen margin, a load of a few requests would fail by chance.
const IN_FLIGHT: u64 = 5;

/// The requests of one kind that were due in a period.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Requests {
    /// The latencies, measured from the time at which each request was due. A request that is still
    /// in flight or unsent counts with the time that it has waited so far.
    pub latencies: Latencies,
    /// The number of requests that have completed.
    pub ended: u64,
    /// The number of completed requests that did not succeed.
    pub failed: u64,
    /// How many requests were served within the period, whenever they were due.
    pub served: u64,
    /// The length of the period; zero if no workload offered requests at a rate.
    pub lasts: Duration,
}

impl Requests {
    /// Adds the requests of another run.
    pub fn add(&mut self, other: &Requests) {
        self.latencies.add(&other.latencies);
        self.ended += other.ended;
        self.failed += other.failed;
        self.served += other.served;
        self.lasts += other.lasts;
    }

    /// The number of requests that were due.
    pub fn count(&self) -> u64 {
        self.latencies.len()
    }

    /// The share of completed requests that did not succeed, in hundredths of a percent. It is
    /// `None` if no request has completed.
    pub fn errors(&self) -> Option<u32> {
        Some((self.failed * u64::from(WHOLE)).checked_div(self.ended)? as u32)
    }

    fn per_second(&self, count: u64) -> Option<f64> {
        (!self.lasts.is_zero()).then(|| count as f64 / self.lasts.as_secs_f64())
    }

    /// The offered rate: requests that were due, per second.
    pub fn offered(&self) -> Option<f64> {
        self.per_second(self.count())
    }

    /// The achieved rate: requests that were served, per second.
    pub fn achieved(&self) -> Option<f64> {
        self.per_second(self.served)
    }

    /// Whether the cluster, or its clients, did not keep up with the load.
    pub fn falls_short(&self) -> bool {
        let is_short = self.served * 100 < self.count() * SERVED_PERCENT_MIN;
        is_short && self.served + IN_FLIGHT < self.count() && !self.lasts.is_zero()
    }
}

/// The measurements of a short interval of a run, over all kinds of request.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Interval {
    /// The middle of the interval, in nanoseconds since the run began.
    pub at: u64,
    /// The requests that were due, per second.
    pub offered: f64,
    /// The requests that were served, per second.
    pub achieved: f64,
    /// The median latency of the requests that were due, in nanoseconds. In a [`Measurement`], the
    /// harness raises it to the median of the writes, so that quick reads hide no slow writes.
    pub p50: u64,
    /// The 99th percentile of the latency, in nanoseconds.
    pub p99: u64,
}

impl Interval {
    /// Summarizes requests. Returns `None` if none was due, or if the period has no length.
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
    /// The requests by kind, such as `put`, `write` or `all`. Kinds without requests are left out.
    pub requests: Vec<(&'static str, Requests)>,
    /// The outages of the cluster.
    pub outage: Option<OutageSummary>,
    /// The outages of each kind of request.
    pub outages: Vec<(&'static str, OutageSummary)>,
    /// When the measured period began, in nanoseconds since the run began.
    pub begins: u64,
    /// When the measured period ended, in nanoseconds since the run began.
    pub ends: u64,
    /// The measured period, divided into equal intervals.
    pub timeline: Vec<Interval>,
    /// The period in which the rate rises, divided into equal intervals. It is empty for a constant
    /// load.
    pub ramp: Vec<Interval>,
    /// How busy the hardware was, if it is simulated.
    pub utilizations: Option<Vec<Utilization>>,
    /// The nanoseconds that each of [`crate::resources::PARTS`] adds to the median write, if the
    /// hardware is simulated.
    pub latency_parts: Option<[u64; 4]>,
    /// How much the busiest disk wrote, if the hardware is simulated.
    pub busiest_disk: Option<DiskRates>,
    /// Whether the period had a fault, an operator's request or a failed request. If not, a long
    /// wait counts as latency and not as an outage.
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
            [of(400, 360), of(400, 359), of(8, 4)].map(|load| load.falls_short()),
            [false, true, false]
        );
    }
}
