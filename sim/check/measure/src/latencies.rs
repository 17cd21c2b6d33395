//! A distribution of latencies, in which requests without an answer rank as the slowest.

use hdrhistogram::Histogram;

/// The value that stands for the latency of a request that was not served.
pub const NEVER: u64 = u64::MAX;

/// The 100th percentile. Percentiles are given in hundredths of a percent.
pub const WHOLE: u32 = 10_000;

/// A histogram of latencies in nanoseconds, with three significant digits.
#[derive(Clone, Debug, PartialEq)]
pub struct Latencies {
    served: Histogram<u32>,
    unserved: u64,
}

impl Default for Latencies {
    fn default() -> Latencies {
        Latencies {
            served: Histogram::new(3).expect("a histogram allows up to five digits"),
            unserved: 0,
        }
    }
}

impl FromIterator<u64> for Latencies {
    fn from_iter<I: IntoIterator<Item = u64>>(all: I) -> Latencies {
        let mut latencies = Latencies::default();
        all.into_iter().for_each(|nanos| latencies.record(nanos));
        latencies
    }
}

impl Latencies {
    /// Adds a latency in nanoseconds, or [`NEVER`].
    pub fn record(&mut self, nanos: u64) {
        match nanos {
            NEVER => self.unserved += 1,
            _ => self.served.record(nanos).expect("the histogram grows as needed"),
        }
    }

    /// Adds all samples of another distribution.
    pub fn add(&mut self, other: &Latencies) {
        self.served.add(&other.served).expect("the histogram grows as needed");
        self.unserved += other.unserved;
    }

    /// The number of samples, including requests that were not served.
    pub fn len(&self) -> u64 {
        self.served.len() + self.unserved
    }

    /// Whether there are no samples.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The latency at a percentile (in hundredths of a percent), by nearest rank. It is rounded up
    /// by at most 0.1%. Returns `None` if there are no samples.
    pub fn at(&self, percentile: u32) -> Option<u64> {
        if self.is_empty() {
            return None;
        }
        let rank = (self.len() * u64::from(percentile)).div_ceil(WHOLE.into()).max(1);
        if rank > self.served.len() {
            return Some(NEVER);
        }
        // The histogram rounds a quantile up to a rank. Aiming half a rank lower keeps the rounding
        // errors of floats from selecting the next one.
        Some(self.served.value_at_quantile((rank as f64 - 0.5) / self.served.len() as f64))
    }

    /// The median.
    pub fn median(&self) -> Option<u64> {
        self.at(WHOLE / 2)
    }

    /// The 99th percentile.
    pub fn p99(&self) -> Option<u64> {
        self.at(WHOLE / 100 * 99)
    }

    /// The mean latency. Like etcd's `benchmark` tool, it ignores requests that were not served.
    pub fn mean(&self) -> Option<u64> {
        (!self.served.is_empty()).then(|| self.served.mean() as u64)
    }

    /// The standard deviation; [`NEVER`] if a request was not served.
    pub fn deviation(&self) -> Option<u64> {
        let deviation = if self.unserved > 0 { NEVER } else { self.served.stdev() as u64 };
        (!self.is_empty()).then_some(deviation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_nearest_ranks_and_the_unserved_come_last() {
        let mut latencies: Latencies = (1..=98).rev().collect();
        assert_eq!([0, 5_000, WHOLE].map(|share| latencies.at(share)), [1, 49, 98].map(Some));
        latencies.add(&Latencies::from_iter([NEVER, 1_000_000_000]));
        assert_eq!((latencies.median(), latencies.at(9_901)), (Some(50), Some(NEVER)));
        assert!(latencies.p99().unwrap().abs_diff(1_000_000_000) < 1_000_000);
        assert_eq!((latencies.deviation(), Latencies::default().median()), (Some(NEVER), None));
    }
}
