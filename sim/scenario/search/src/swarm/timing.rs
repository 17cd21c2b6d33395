//! Draws a seed's link latency and timeouts, so that a cluster without faults is stable.

use std::time::Duration;

use detsim_kernel::seed::{Draw, Streams};
use detsim_language::ast::Flag;
use detsim_language::value::{Settings, Value};
use detsim_spec::deadlines::REQUEST_TIMEOUT_MIN;

use super::Scale;

/// Fault-free message latency in microseconds, by weight: within a host, rack, region, country.
const LATENCIES_US: [(u64, (u64, u64)); 4] =
    [(2, (50, 200)), (4, (100, 1_000)), (2, (500, 5_000)), (1, (5_000, 20_000))];
/// etcd's default heartbeat interval and election timeout.
const DEFAULTS_MS: (u64, u64) = (100, 1_000);
/// etcd refuses to start with an election timeout of fewer heartbeat intervals than this.
const HEARTBEATS_MIN: u64 = 5;
/// Longer timeouts only make runs longer.
const ELECTION_MS_MAX: u64 = 2_000;
/// The recovery deadline is this plus `RECOVERY_ELECTIONS` election timeouts. Many elections can be
/// needed: if a quorum needs all three survivors and only one has the whole log, only one election
/// in four succeeds.
pub const RECOVERY: Duration = Duration::from_secs(10);
const RECOVERY_ELECTIONS: u64 = 30;

/// The link latency, and timeouts and bounds that fit it.
pub struct Timing {
    /// The lowest and the highest latency of a message.
    pub latency_us: (u64, u64),
    pub heartbeat_ms: u64,
    pub election_ms: u64,
    /// Whether the seed keeps etcd's defaults for the timeouts that no profile sets, so that it
    /// needs no flags of its own.
    is_usual: bool,
    /// The clients' timeout.
    pub timeout_ms: u64,
}

impl Timing {
    /// Chooses the latency and the timeouts at random, except for those that a profile's flags set.
    /// A profile's values are taken as they are, even if they do not fit the latency. If a flag
    /// leaves the runner a choice, as in `election-timeout=500|1000`, only its first value counts.
    pub fn draw(streams: &Streams, scale: &Scale, given: &[Flag]) -> Timing {
        let latency_us = *streams.stream("swarm/latency").weigh(&LATENCIES_US);
        let (_, slowest_us) = latency_us;
        let pairs = stable_timeouts_ms(scale, 2 * slowest_us);
        let mut stream = streams.stream("swarm/timeouts");
        let is_usual = stream.one_in(scale.usual_one_in);
        let drawn = *stream.pick(&pairs);
        let (heartbeat_ms, election_ms) = if is_usual { DEFAULTS_MS } else { drawn };
        // A value that is not a number is left to the members, which refuse it.
        let set = |name: &str| given.iter().find(|flag| flag.name == name)?.choices[0].parse().ok();
        let given_heartbeat_ms: Option<u64> = set("heartbeat-interval");
        // If a profile sets only one of the two flags, the other must keep etcd's minimum ratio.
        let election_ms_min = HEARTBEATS_MIN * given_heartbeat_ms.unwrap_or(0);
        let election_ms = set("election-timeout").unwrap_or(election_ms.max(election_ms_min));
        let heartbeat_ms =
            given_heartbeat_ms.unwrap_or(heartbeat_ms.min(election_ms / HEARTBEATS_MIN));
        let timeout_ms = *streams.stream("swarm/client-timeout").pick(scale.timeouts_ms);
        Timing { latency_us, heartbeat_ms, election_ms, is_usual, timeout_ms }
    }

    /// The members' flags that set the timeouts.
    pub fn flags(&self) -> Vec<Flag> {
        if self.is_usual {
            return Vec::new();
        }
        vec![
            Flag::new("heartbeat-interval", &self.heartbeat_ms.to_string()),
            Flag::new("election-timeout", &self.election_ms.to_string()),
        ]
    }

    /// How long the cluster may take to serve again after the faults.
    pub fn recovery(&self) -> Duration {
        RECOVERY + Duration::from_millis(RECOVERY_ELECTIONS * self.election_ms)
    }

    /// Extra recovery time for the initial corruption check, in which a starting member waits for
    /// each unresponsive peer in turn.
    pub fn corruption_check_delay(&self, unresponsive: usize) -> Duration {
        // This is etcd's request timeout.
        let each = REQUEST_TIMEOUT_MIN + Duration::from_millis(2 * self.election_ms);
        each * unresponsive as u32
    }

    /// The options of the run that follow from the timing.
    pub fn options(&self) -> Settings {
        let micros = Duration::from_micros;
        let (low, high) = self.latency_us;
        let timeout = Value::Duration(Duration::from_millis(self.timeout_ms));
        Settings::of([
            ("client-timeout", timeout),
            ("latency", Value::Span(micros(low), micros(high))),
            ("recovery", Value::Duration(self.recovery())),
        ])
    }
}

/// The scale's pairs of a heartbeat interval and an election timeout that suit a round trip. etcd's
/// tuning guide asks for a heartbeat interval of about one round trip, and for an election timeout
/// of at least ten.
fn stable_timeouts_ms(scale: &Scale, round_trip_us: u64) -> Vec<(u64, u64)> {
    let mut pairs = Vec::new();
    for &heartbeat in scale.heartbeats_ms {
        for multiple in scale.elections {
            let election = heartbeat * multiple;
            if heartbeat * 1_000 >= round_trip_us
                && election * 1_000 >= 10 * round_trip_us
                && election <= ELECTION_MS_MAX
            {
                pairs.push((heartbeat, election));
            }
        }
    }
    pairs
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swarm::LONG;

    #[test]
    fn a_random_timeout_fits_the_one_that_a_profile_sets() {
        for flag in [Flag::new("election-timeout", "500"), Flag::new("heartbeat-interval", "100")] {
            for seed in 0..200 {
                let timing = Timing::draw(&Streams::new(seed), &LONG, std::slice::from_ref(&flag));
                assert!(timing.election_ms >= HEARTBEATS_MIN * timing.heartbeat_ms, "{seed}");
            }
        }
    }
}
