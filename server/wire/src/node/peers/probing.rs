//! Probes peers every few seconds for round-trip time and clock drift, as etcd does. The results
//! are used only for metrics and logs. Source: contract-cluster.md, section 5.6.

use std::time::Duration;

use detcd::config::quote::span;
use detcd::id::MemberId;
use detcd::report::LogLine;
use detcd::time::{Monotonic, Now};
use jiff::Timestamp;
use litemap::LiteMap;
use serde_json::Value;

use super::{Outbound, PeerConnections, PeerContext, Purpose, host_of};
use crate::h1::{self, Message};
use crate::node::NodeAction;
use crate::node::metrics::Histogram;

/// How often each peer is probed.
const PROBE_INTERVAL: Duration = Duration::from_secs(4);

/// How often problems are logged, and round-trip times are considered for sampling.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// The round-trip time of a peer that answers is sampled once in this many `LOG_INTERVAL`s. Other
/// peers are sampled in every interval.
const HEALTHY_INTERVALS: u32 = 6;

/// A new probe has the weight 1 / `SMOOTHING` in the average round-trip time.
const SMOOTHING: u32 = 8;

/// The probe timeout.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Clock drift above this is logged.
const DRIFT_MAX: Duration = Duration::from_secs(1);

/// etcd probes through two round trippers, which its log names.
const ROUND_TRIPPERS: [&str; 2] = ["ROUND_TRIPPER_RAFT_MESSAGE", "ROUND_TRIPPER_SNAPSHOT"];

/// A probe in flight.
#[derive(Clone, Copy, Debug)]
pub struct Probe {
    peer: MemberId,
    /// An index into `ROUND_TRIPPERS`.
    round_tripper: usize,
    sent_at: Monotonic,
}

/// The results of the probes of one round tripper.
#[derive(Debug, Default)]
struct ProbeResults {
    /// The moving average of the round-trip times of successful probes; zero until one succeeds.
    round_trip: Duration,
    /// Why the latest probe failed, if it did.
    error: Option<String>,
    /// How many `LOG_INTERVAL`s are left until the next sample.
    intervals_left: u32,
    /// The difference between the peer's clock and the local one.
    drift: Duration,
}

/// The probe state of all peers.
#[derive(Debug, Default)]
pub struct Prober {
    next_at: Monotonic,
    next_warning_at: Monotonic,
    /// The results, by peer and index into `ROUND_TRIPPERS`.
    health: LiteMap<(MemberId, usize), ProbeResults>,
    /// Samples of the average round-trip time, by peer.
    pub round_trips: LiteMap<MemberId, Histogram>,
}

impl Prober {
    /// When to next probe or log. Relevant only while there are peers.
    pub fn next_deadline(&self) -> Monotonic {
        self.next_at.min(self.next_warning_at)
    }

    fn record_result(&mut self, probe: Probe, now: Now, answer: Result<Timestamp, String>) {
        let health = self.health.entry((probe.peer, probe.round_tripper)).or_default();
        health.error = answer.as_ref().err().cloned();
        let Ok(there) = answer else { return };
        let took = now.monotonic.since(probe.sent_at);
        let before = if health.round_trip.is_zero() { took } else { health.round_trip };
        health.round_trip = (before * (SMOOTHING - 1) + took) / SMOOTHING;
        // Assume that the peer read its clock halfway through the round trip.
        let here = now.wall.unix_nanos() - (took / 2).as_nanos() as i64;
        let drift = (there.as_nanosecond() - i128::from(here)).unsigned_abs();
        health.drift = Duration::from_nanos(u64::try_from(drift).unwrap_or(u64::MAX));
    }

    /// Ends a `LOG_INTERVAL`. Alerts on the histogram's tail are tuned to etcd, which samples
    /// averages and not single probes.
    fn sample(&mut self) {
        for ((peer, _), health) in &mut self.health {
            health.intervals_left = health.intervals_left.saturating_sub(1);
            if health.intervals_left == 0 {
                health.intervals_left = if health.error.is_none() { HEALTHY_INTERVALS } else { 1 };
                let empty = || Histogram::new(Duration::from_micros(100), 16);
                self.round_trips.entry(*peer).or_insert_with(empty).add(health.round_trip);
            }
        }
    }

    fn warnings(&self) -> Vec<LogLine> {
        let mut lines = Vec::new();
        for ((peer, round_tripper), health) in &self.health {
            let about = |text| {
                let round_trip = span(health.round_trip);
                LogLine::warn(text)
                    .with("round-tripper-name", ROUND_TRIPPERS[*round_tripper])
                    .with("remote-peer-id", peer)
                    .with("rtt", round_trip)
            };
            if let Some(error) = &health.error {
                lines.push(about("prober detected unhealthy status").with("error", error));
            }
            if health.drift > DRIFT_MAX {
                let drift = span(health.drift);
                lines.push(about("prober found high clock drift").with("clock-drift", drift));
            }
        }
        lines
    }
}

impl PeerConnections {
    /// Sends probes and logs problems when they are due.
    pub(super) fn probe(&mut self, context: &mut PeerContext<'_>) {
        let now = context.now.monotonic;
        if self.prober.next_at <= now {
            self.prober.next_at = now.after(PROBE_INTERVAL);
            self.send_probes(context);
        }
        if self.prober.next_warning_at <= now {
            self.prober.next_warning_at = now.after(LOG_INTERVAL);
            self.prober.sample();
            context.actions.extend(self.prober.warnings().into_iter().map(NodeAction::LogLine));
        }
    }

    /// Probes each peer through each round tripper, and forgets the peers that have been removed.
    fn send_probes(&mut self, context: &mut PeerContext<'_>) {
        self.prober.health.retain(|(peer, _), _| self.peers.knows(*peer));
        let addresses =
            Vec::from_iter(self.peers.addresses().map(|(peer, url)| (peer, url.to_owned())));
        for (peer, url) in addresses {
            for round_tripper in 0..ROUND_TRIPPERS.len() {
                let probe = Probe { peer, round_tripper, sent_at: context.now.monotonic };
                let mut bytes = Vec::new();
                h1::request(&mut bytes, "GET", "/raft/probing", host_of(&url), &[], b"");
                let request = Outbound {
                    purpose: Purpose::Probe(probe),
                    bytes,
                    database: None,
                    timeout: TIMEOUT,
                    answer_timeout: None,
                };
                self.send_request(context, &url, request);
            }
        }
    }

    /// Records the response to a probe, or its failure.
    pub(super) fn probed(
        &mut self,
        context: &PeerContext<'_>,
        probe: Probe,
        answer: Result<&Message, &str>,
    ) {
        let read = |message: &Message| {
            let body: Value = serde_json::from_slice(&message.body).ok()?;
            body["Now"].as_str()?.parse().ok()
        };
        // Any body without a timestamp is logged in Go's words for a truncated one.
        let answer = match answer {
            Ok(message) => read(message).ok_or_else(|| "unexpected end of JSON input".to_owned()),
            Err(error) => Err(error.to_owned()),
        };
        self.prober.record_result(probe, context.now, answer);
    }
}

#[cfg(test)]
mod tests {
    use detcd::time::{Monotonic, Wall};

    use super::*;

    fn at(seconds: i64) -> Now {
        let nanos = seconds * 1_000_000_000;
        let wall = Wall::from_unix_nanos(1_700_000_000_000_000_000 + nanos);
        Now { monotonic: Monotonic::from_nanos(nanos as u64), wall }
    }

    #[test]
    fn unreachable_peers_and_clock_drift_are_logged() {
        let mut prober = Prober::default();
        let probe = |peer| Probe {
            peer: MemberId(peer),
            round_tripper: 0,
            sent_at: Monotonic::from_nanos(1_000_000_000),
        };
        prober.record_result(probe(1), at(1), Ok(Timestamp::new(1_700_000_001, 0).unwrap()));
        assert!(prober.warnings().is_empty());
        prober.record_result(probe(2), at(3), Ok(Timestamp::new(1_700_000_005, 0).unwrap()));
        prober.record_result(probe(3), at(1), Err("connection refused".to_owned()));
        let logged: Vec<String> =
            prober.warnings().iter().map(|line| format!("{line:?}")).collect();
        assert_eq!(logged.len(), 2, "{logged:?}");
        assert!(logged[0].contains("high clock drift") && logged[0].contains("3s"), "{logged:?}");
        assert!(logged[1].contains("unhealthy") && logged[1].contains("refused"), "{logged:?}");
    }

    #[test]
    fn the_histogram_samples_an_average_that_failures_leave_alone() {
        let mut prober = Prober::default();
        let probe = Probe { peer: MemberId(1), round_tripper: 0, sent_at: Monotonic::ZERO };
        let mut expected = Histogram::new(Duration::from_micros(100), 16);
        // Each row lasts a minute.
        for (took, answer, samples, average_ms) in [
            (1, Ok(Timestamp::UNIX_EPOCH), 2, 1000),
            (3, Ok(Timestamp::UNIX_EPOCH), 2, 1250),
            (5, Err("i/o timeout".to_owned()), 12, 1250),
        ] {
            prober.record_result(probe, at(took), answer);
            (0..12).for_each(|_| prober.sample());
            (0..samples).for_each(|_| expected.add(Duration::from_millis(average_ms)));
            assert_eq!(format!("{:?}", prober.round_trips[&probe.peer]), format!("{expected:?}"));
        }
    }

    #[test]
    fn a_drift_beyond_64_bits_of_nanoseconds_does_not_wrap_around() {
        let mut prober = Prober::default();
        let probe = Probe { peer: MemberId(1), round_tripper: 0, sent_at: Monotonic::ZERO };
        let there = i128::from(at(0).wall.unix_nanos()) + (1 << 64);
        prober.record_result(probe, at(0), Ok(Timestamp::from_nanosecond(there).unwrap()));
        assert_eq!(prober.warnings().len(), 1);
    }
}
