//! Chooses the flags and feature gates of a generated scenario's members.

use detsim_kernel::seed::{Draw, Streams};
use detsim_language::ast::Flag;
use detsim_language::value::value_for;

use super::Swarm;
use super::profiles::{ProfileLines, add_flag};
use super::timing::Timing;

/// Feature gates that real servers get beside those in `FLAGS`, each in a quarter of the seeds.
const GATES: [&str; 5] = [
    "FastLeaseKeepAlive=false",
    "LeaseCheckpoint=true,LeaseCheckpointPersist=true",
    "PriorityRequest=true",
    "StopGRPCServiceOnDefrag=true",
    "TxnModeWriteWithSharedBuffer=false",
];

/// Cluster-wide flags and their possible values; each is set in half of the seeds. Auto-compaction
/// is periodic, because revision mode runs only every five minutes.
pub(super) const FLAGS: &[(&str, &[&str])] = &[
    ("auto-compaction-retention", &["1s", "5s", "20s"]),
    ("bootstrap-defrag-threshold-megabytes", &["1"]),
    ("compact-hash-check-time", &["500ms", "5s"]),
    ("compaction-batch-limit", &["10", "100", "1000"]),
    ("compat-version", &["3.6"]),
    ("corrupt-check-time", &["1s", "10s"]),
    // The initial check is rare, because with it a member that restarts during a partition waits,
    // and misses the other faults.
    ("feature-gates", &[HASH_CHECK, HASH_CHECK, "InitialCorruptCheck=false", ALL_CHECKS]),
    ("initial-election-tick-advance", &["false"]),
    ("max-request-bytes", &["98304"]),
    ("max-snapshots", &["1", "2"]),
    ("max-txn-ops", &["16", "128"]),
    ("max-wals", &["1", "2"]),
    ("pre-vote", &["false"]),
    ("snapshot-catchup-entries", &["10", "100", "5000"]),
    ("snapshot-count", &["10", "50", "100", "1000", "10000"]),
    ("watch-progress-notify-interval", &["100ms", "1s"]),
];

const HASH_CHECK: &str = "CompactHashCheck=true";
const ALL_CHECKS: &str = "InitialCorruptCheck=true,CompactHashCheck=true";

impl Swarm {
    /// The profile's flags, together with random flags that the servers accept. The profile's take
    /// precedence.
    pub(super) fn flags(
        &self,
        streams: &Streams,
        timing: &Timing,
        given: &ProfileLines,
    ) -> Vec<Flag> {
        // etcd 3.6 has no streamed ranges, so members must not act as that version.
        let needs_newest = given.workloads.iter().any(|load| load.settings.has("streams"));
        let mut drawn = timing.flags();
        for &(name, values) in FLAGS.iter().chain(self.scale.more_flags) {
            if has_old_flags(&given.flags) || (needs_newest && name == "compat-version") {
                continue;
            }
            let mut stream = streams.stream(&format!("swarm/flag/{name}"));
            let values = match value_for(self.scale.flags, name) {
                Some(fixed) => fixed,
                None if stream.one_in(2) => values,
                None => continue,
            };
            drawn.push(Flag::new(name, stream.pick::<&str>(values)));
        }
        for gate in GATES {
            if self.has_sandboxed_etcd() && streams.stream(&format!("swarm/gate/{gate}")).one_in(4)
            {
                drawn.push(Flag::new("feature-gates", gate));
            }
        }
        let mut flags = given.flags.clone();
        for flag in drawn.into_iter().filter(|flag| self.has_flag(flag)) {
            add_flag(&mut flags, flag);
        }
        flags
    }
}

/// Whether a flag turns on the feature gate `InitialCorruptCheck`.
pub(super) fn enables_initial_check(flag: &Flag) -> bool {
    flag.choices.iter().any(|gates| gates.contains("InitialCorruptCheck=true"))
}

/// Whether members act as etcd 3.5, which has other names for most of the flags in `FLAGS`.
pub(super) fn has_old_flags(flags: &[Flag]) -> bool {
    flags.contains(&Flag::new("compat-version", "3.5"))
}
