//! The sizes of generated scenarios. `LONG` is for worlds in which a simulated second is cheap.
//! `SHORT` is for real servers in the sandbox, where a simulated second costs much more CPU time.

use std::sync::LazyLock;
use std::time::Duration;

use super::profiles::{Part, SwarmProfile, built_in};

/// The durations, rates and sizes from which generated scenarios are chosen. In a list of
/// weighted choices, each pair has the weight first.
#[derive(Debug)]
pub struct Scale {
    /// The default duration of the fault phase.
    pub faults: Duration,
    /// The pause between two fault phases.
    pub(super) between: Duration,
    /// The values of `option linger`, each with its weight. Without it, a run waits until the
    /// recovery deadline, which costs as much as the faults.
    pub(super) lingers: &'static [(u64, Option<Duration>)],
    /// Whether clients start only when the cluster serves, and stop soon after the faults. That
    /// keeps the CPU time of real servers for the requests that overlap with faults.
    pub(super) saves_requests: bool,
    /// How all members are stopped for the final restart after convergence, by weight.
    pub(super) last_stops: &'static [(u64, &'static str)],
    /// The most requests that all members together handle in the fault phase of a seed that
    /// combines parts. Every member handles every write, so the clients may send this number
    /// divided by the number of members. A higher limit allows denser load, but a seed costs more.
    pub(super) member_requests_max: u64,
    /// The share of seeds, per 10,000, in which real servers get HTTP requests and varied dialects.
    pub(super) http_per_10k: u32,
    /// The built-in profiles.
    pub(super) profiles: LazyLock<Vec<SwarmProfile>>,
    /// The cluster sizes of the seeds with overlapping faults, each with its weight.
    pub(super) sizes: &'static [(u32, usize)],
    /// The cluster sizes of the seeds that test an unusual size, each with its weight.
    pub(super) other_sizes: &'static [(u32, usize)],
    /// The possible numbers of workloads, each with its weight.
    pub(super) workloads: &'static [(u64, usize)],
    /// The possible heartbeat intervals in milliseconds.
    pub(super) heartbeats_ms: &'static [u64],
    /// The possible election timeouts in heartbeat intervals. etcd requires at least 5.
    pub(super) elections: &'static [u64],
    /// One seed in this many keeps etcd's default timeouts.
    pub(super) usual_one_in: u64,
    /// Client timeouts in milliseconds.
    pub(super) timeouts_ms: &'static [u64],
    /// The upper limit of `option patient-timeout`, with which some clients wait until a response
    /// is overdue.
    pub(super) patience: Duration,
    /// The values of `option bursts` in milliseconds. A real server handles requests that arrive
    /// together at a fraction of the cost.
    pub(super) bursts_ms: &'static [Option<u64>],
    /// Flags that every seed has, with their values.
    pub(super) flags: &'static [(&'static str, &'static [&'static str])],
    /// Flags that half of the seeds have, beside those of all scales.
    pub(super) more_flags: &'static [(&'static str, &'static [&'static str])],
    /// Parameters that every seed sets, by name or by `kind.name`, with their possible values.
    pub(super) parameters: &'static [(&'static str, &'static [&'static str])],
    /// Nemeses that run beside the others, each with its share of 10,000 seeds.
    pub(super) background: &'static [(&'static str, u32)],
}

impl Scale {
    /// The profiles that seeds rotate through.
    pub fn profiles(&self) -> impl Iterator<Item = &SwarmProfile> {
        self.profiles.iter()
    }

    /// The profiles that contribute one kind of part.
    pub(super) fn parts(&self, part: Part) -> impl Iterator<Item = &SwarmProfile> {
        self.profiles().filter(move |profile| profile.part == Some(part))
    }
}

/// Several seconds of faults, at up to hundreds of requests per second. A bug that a configuration
/// can show mostly shows in its first faults, so more seeds find more than longer ones.
pub static LONG: Scale = Scale {
    faults: Duration::from_secs(8),
    between: Duration::from_secs(2),
    lingers: &[(1, None), (4, Some(Duration::from_secs(1)))],
    saves_requests: false,
    last_stops: &[(2, "power-loss"), (1, "kill")],
    // This allows 150 requests per second with three members.
    member_requests_max: 3_600,
    http_per_10k: 0,
    profiles: LazyLock::new(|| built_in(|scale| scale != Some("short"))),
    sizes: &[(3, 3), (2, 5)],
    other_sizes: &[(2, 1), (1, 2), (1, 4), (1, 6), (1, 7)],
    workloads: &[(5, 1), (3, 2), (2, 3)],
    heartbeats_ms: &[10, 20, 50, 100, 200],
    elections: &[5, 10, 20],
    usual_one_in: 2,
    // Some of these exceed the member's own request timeout.
    timeouts_ms: &[500, 1_000, 2_000, 5_000, 10_000],
    patience: Duration::MAX,
    bursts_ms: &[None, Some(20)],
    flags: &[],
    more_flags: &[],
    parameters: &[
        ("every", &["100ms..1s", "200ms..2s", "500ms..3s", "1s..5s"]),
        ("for", &["50ms..500ms", "300ms..3s", "1s..4s", "3s..10s"]),
        ("rate", &["5/s", "20/s", "50/s", "100/s"]),
    ],
    background: &[],
};

/// A few seconds of dense faults, for a world in which a request costs milliseconds. Short election
/// timeouts and frequent snapshots make the most of them.
pub static SHORT: Scale = Scale {
    faults: Duration::from_secs(4),
    between: Duration::from_secs(1),
    lingers: &[(1, None)],
    saves_requests: true,
    // `ETCD_VERIFY` compares the WAL with the database only at a graceful stop.
    last_stops: &[(3, "power-loss"), (1, "kill"), (2, "restart")],
    // This allows 1,250 requests per second with three members. Unlike the limit of `LONG`, which
    // gives up density for more seeds, it leaves most profiles the rates that they ask for.
    member_requests_max: 15_000,
    http_per_10k: 2_000,
    profiles: LazyLock::new(|| built_in(|scale| scale != Some("long"))),
    sizes: &[(6, 3), (1, 5)],
    other_sizes: &[(2, 1), (1, 2), (2, 4)],
    workloads: &[(2, 1), (1, 2)],
    // With a heartbeat every 50 ms, a quarter of the CPU time would go into heartbeats.
    heartbeats_ms: &[60, 80],
    elections: &[5, 5, 6],
    usual_one_in: 12,
    // These are short, because a client that waits for a dead member makes no requests.
    timeouts_ms: &[300, 500, 1_000],
    patience: Duration::from_secs(2),
    bursts_ms: &[Some(40), Some(80)],
    flags: &[
        // Only profiles turn this on.
        ("auto-compaction-retention", &["0"]),
        ("snapshot-count", &["50", "200", "1000"]),
        ("snapshot-catchup-entries", &["20", "5000"]),
    ],
    more_flags: &[
        ("backend-batch-interval", &["5ms", "1s", "10s"]),
        ("backend-batch-limit", &["2", "7", "1000"]),
        ("backend-bbolt-freelist-type", &["array"]),
        ("compaction-sleep-interval", &["1ms", "50ms"]),
    ],
    parameters: &[
        ("monitor.every", &["100ms..300ms", "100ms..500ms"]),
        ("clients", &["2", "4", "8"]),
        ("every", &["100ms..500ms", "200ms..1s", "500ms..2s", "1s..3s"]),
        ("for", &["20ms..200ms", "100ms..1s", "500ms..2s", "1s..3s"]),
        ("rate", &["10/s", "20/s", "50/s"]),
        ("kubernetes.compact", &["200ms..1s", "2s..3s"]),
        ("lease.ttl", &["1s..2s", "2s..5s"]),
        ("power", &["0%", "50%", "100%"]),
        ("stall.sites", &["lines,unlocks", "lines,unlocks,functions", "all,call-sites,functions"]),
        ("stall.every", &["10ms..100ms"]),
        ("stall.for", &["500ms..1500ms", "1s..4s"]),
    ],
    background: &[("stall", 5_000)],
};
